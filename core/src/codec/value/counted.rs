//! The numbers and byte strings of which an annex consists.

/// Appends a number, seven bits to a byte, the lowest first.
#[inline]
pub(super) fn push_number(out: &mut Vec<u8>, mut number: usize) {
    while number >= 0x80 {
        out.push(number as u8 | 0x80);
        number >>= 7;
    }
    out.push(number as u8);
}

#[inline]
pub(super) fn take_number(bytes: &mut &[u8]) -> Option<usize> {
    if let [digit @ ..0x80, ref rest @ ..] = **bytes {
        *bytes = rest;
        return Some(digit.into());
    }
    let (number, rest) = long_number(bytes)?;
    *bytes = rest;
    Some(number)
}

#[cold]
fn long_number(bytes: &[u8]) -> Option<(usize, &[u8])> {
    let (digits, rest) = bytes.split_at(bytes.iter().take(4).position(|byte| *byte < 0x80)? + 1);
    let number = digits
        .iter()
        .rev()
        .fold(0, |number, digit| number << 7 | usize::from(digit & 0x7F));
    Some((number, rest))
}

#[inline]
pub(super) fn push_counted(out: &mut Vec<u8>, bytes: &[u8]) {
    push_number(out, bytes.len());
    out.extend_from_slice(bytes);
}

#[inline]
pub(super) fn take_counted<'a>(bytes: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = take_number(bytes)?;
    bytes.split_off(..length)
}
