//! The numbers and byte strings of which an annex consists.

/// Appends a number, seven bits to a byte, the lowest first.
#[inline]
pub(super) fn push_number(out: &mut Vec<u8>, number: usize) {
    match number {
        ..0x80 => out.push(number as u8),
        _ => push_long_number(out, number),
    }
}

fn push_long_number(out: &mut Vec<u8>, mut number: usize) {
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
    let (number, rest) = match **bytes {
        [low, high @ ..0x80, ref rest @ ..] => (usize::from(high) << 7 | usize::from(low & 0x7F), rest),
        [] => return None,
        _ => long_number(bytes)?,
    };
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

/// Like [`push_counted`] for the bytes that `fill` appends. Returns their number.
#[inline]
pub(super) fn push_counted_with(out: &mut Vec<u8>, fill: impl FnOnce(&mut Vec<u8>)) -> usize {
    // The length nearly always takes one byte.
    let start = out.len();
    out.push(0);
    fill(out);
    let length = out.len() - start - 1;
    match length {
        ..0x80 => out[start] = length as u8,
        _ => widen_length(out, start, length),
    }
    length
}

fn widen_length(out: &mut Vec<u8>, start: usize, length: usize) {
    let mut number = Vec::new();
    push_number(&mut number, length);
    out.splice(start..=start, number);
}

#[inline]
pub(super) fn take_counted<'a>(bytes: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = take_number(bytes)?;
    bytes.split_off(..length)
}

/// Compares two names. Most are so short that a call of `memcmp` would be most of the work.
#[inline(always)]
pub(crate) fn is_same_name(one: &[u8], other: &[u8]) -> bool {
    #[inline(always)]
    fn have_same_ends<const N: usize>(one: &[u8], other: &[u8]) -> bool {
        one.first_chunk::<N>() == other.first_chunk() && one.last_chunk::<N>() == other.last_chunk()
    }

    let length = one.len();
    if length != other.len() {
        false
    } else if (4..=8).contains(&length) {
        have_same_ends::<4>(one, other)
    } else if length > 8 {
        if length > 16 {
            one == other
        } else {
            have_same_ends::<8>(one, other)
        }
    } else if length >= 2 {
        have_same_ends::<2>(one, other)
    } else {
        one.first() == other.first()
    }
}

#[cfg(test)]
mod tests {
    use super::is_same_name;

    #[test]
    fn names_that_differ_in_any_byte_or_in_length_are_not_the_same() {
        for length in 0..20 {
            let name = vec![b'a'; length];
            assert!(is_same_name(&name, &name.clone()));
            assert!(!is_same_name(&name, &vec![b'a'; length + 1]));
            for position in 0..length {
                let mut other = name.clone();
                other[position] = b'b';
                assert!(!is_same_name(&name, &other), "byte {position} of {length}");
            }
        }
    }
}
