//! The two traits of everything that Plimsoll stores and sends, under names of its own. So another
//! codec of the same format can replace the one behind them.
//!
//! The code that uses them is in [`codec`](crate::codec), which also exports them. The functions
//! here are shortcuts for the parts of a record, and have the same format.

pub use bincode::{Decode, Encode};

use bincode::config::{Config, Endianness, IntEncoding};
use bincode::de::{Decoder, read::Reader};
use bincode::enc::{Encoder, write::Writer};
use bincode::error::{DecodeError, EncodeError};

/// Whether the encoder has the configuration that Plimsoll uses. A user may choose another.
#[inline(always)]
fn is_standard<E: Encoder>(encoder: &E) -> bool {
    encoder.config().int_encoding() == IntEncoding::Variable && encoder.config().endianness() == Endianness::Little
}

/// Encodes a number that is nearly always small. bincode's own code for this is never inlined, and
/// a record has a dozen of them.
#[inline(always)]
pub(crate) fn encode_small<N: Encode + Copy + Into<u64>, E: Encoder>(
    number: N,
    encoder: &mut E,
) -> Result<(), EncodeError> {
    match number.into() {
        small @ ..=250 if is_standard(encoder) => encoder.writer().write(&[small as u8]),
        _ => number.encode(encoder),
    }
}

/// The same for a number that nearly always takes all its bytes.
#[inline(always)]
pub(crate) fn encode_large<E: Encoder>(number: u64, encoder: &mut E) -> Result<(), EncodeError> {
    let [a, b, c, d, e, f, g, h] = number.to_le_bytes();
    match number > u32::MAX.into() && is_standard(encoder) {
        true => encoder.writer().write(&[253, a, b, c, d, e, f, g, h]),
        false => number.encode(encoder),
    }
}

/// The same for a number of 128 bits.
#[inline(always)]
pub(crate) fn encode_wide<E: Encoder>(number: u128, encoder: &mut E) -> Result<(), EncodeError> {
    let mut bytes = [254; 17];
    bytes[1..].copy_from_slice(&number.to_le_bytes());
    match number > u64::MAX.into() && is_standard(encoder) {
        true => encoder.writer().write(&bytes),
        false => number.encode(encoder),
    }
}

/// Encodes bytes as bincode encodes a slice or a string.
#[inline(always)]
pub(crate) fn encode_bytes<E: Encoder>(bytes: &[u8], encoder: &mut E) -> Result<(), EncodeError> {
    encode_small(bytes.len() as u64, encoder)?;
    encoder.writer().write(bytes)
}

/// Encodes a list that is nearly always short.
#[inline(always)]
pub(crate) fn encode_list<T: Encode, E: Encoder>(list: &[T], encoder: &mut E) -> Result<(), EncodeError> {
    encode_small(list.len() as u64, encoder)?;
    for item in list {
        item.encode(encoder)?;
    }
    Ok(())
}

/// Like [`str::from_utf8`], which takes a hundred instructions even for a word.
#[inline(always)]
#[allow(unsafe_code, reason = "ASCII is UTF-8")]
pub(crate) fn text_of(bytes: &[u8]) -> Result<&str, std::str::Utf8Error> {
    match is_ascii(bytes) {
        // SAFETY: every sequence of ASCII bytes is valid UTF-8.
        true => Ok(unsafe { str::from_utf8_unchecked(bytes) }),
        false => str::from_utf8(bytes),
    }
}

/// Like the method of slices, which looks at each of the last seven bytes alone. Two
/// pieces that overlap cover a short text.
#[inline(always)]
fn is_ascii(bytes: &[u8]) -> bool {
    if let (Some(first), Some(last)) = (bytes.first_chunk(), bytes.last_chunk()) {
        let mut bits = u64::from_ne_bytes(*first) | u64::from_ne_bytes(*last);
        if bytes.len() > 16 {
            let (Some(middle), ..=24) = (bytes[8..].first_chunk(), bytes.len()) else {
                return bytes.is_ascii();
            };
            bits |= u64::from_ne_bytes(*middle);
        }
        bits & u64::from_ne_bytes([0x80; 8]) == 0
    } else if let (Some(first), Some(last)) = (bytes.first_chunk(), bytes.last_chunk()) {
        (u32::from_ne_bytes(*first) | u32::from_ne_bytes(*last)) & u32::from_ne_bytes([0x80; 4]) == 0
    } else {
        bytes.iter().all(u8::is_ascii)
    }
}

/// Decodes a list as bincode does, and an empty one without its calls.
#[inline(always)]
pub(crate) fn decode_list<T: Decode<D::Context>, D: Decoder>(decoder: &mut D) -> Result<Vec<T>, DecodeError> {
    let length = decode_length(decoder)?;
    if length == 0 {
        return Ok(Vec::new());
    }
    // The claim keeps a hostile length from becoming an allocation. Each element claims for itself.
    decoder.claim_container_read::<T>(length)?;
    let mut list = Vec::with_capacity(length);
    for _ in 0..length {
        decoder.unclaim_bytes_read(size_of::<T>());
        list.push(T::decode(decoder)?);
    }
    Ok(list)
}

/// Decodes the length of a list or of bytes.
#[inline(always)]
pub(crate) fn decode_length<D: Decoder>(decoder: &mut D) -> Result<usize, DecodeError> {
    if decoder.config().int_encoding() == IntEncoding::Variable
        && let Some(&[small @ ..=250]) = decoder.reader().peek_read(1)
    {
        decoder.claim_bytes_read(size_of::<u64>())?;
        decoder.reader().consume(1);
        return Ok(small.into());
    }
    let length = u64::decode(decoder)?;
    usize::try_from(length).map_err(|_| DecodeError::OutsideUsizeRange(length))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    struct Quick(u32, u64, u128, Vec<u8>);

    impl Encode for Quick {
        fn encode<E: Encoder>(&self, encoder: &mut E) -> Result<(), EncodeError> {
            encode_small(self.0, encoder)?;
            encode_large(self.1, encoder)?;
            encode_wide(self.2, encoder)?;
            encode_bytes(&self.3, encoder)?;
            encode_list(&self.3, encoder)
        }
    }

    #[derive(Debug)]
    struct List(Vec<u32>);

    impl<Context> Decode<Context> for List {
        fn decode<D: Decoder<Context = Context>>(decoder: &mut D) -> Result<Self, DecodeError> {
            decode_list(decoder).map(Self)
        }
    }

    #[test]
    fn no_byte_of_a_text_of_any_length_passes_for_ascii() {
        for length in 0..40 {
            assert!(is_ascii(&vec![0x7F; length]));
            for position in 0..length {
                let mut bytes = vec![b'a'; length];
                bytes[position] = 0x80;
                assert!(!is_ascii(&bytes), "byte {position} of {length}");
            }
        }
    }

    proptest! {
        #[test]
        fn the_shortcuts_read_and_refuse_what_the_general_code_does(
            bytes in proptest::collection::vec(prop_oneof![4 => 0..9_u8, 1 => any::<u8>()], 0..12),
        ) {
            let config = bincode::config::standard().with_limit::<32>();
            let quick = bincode::decode_from_slice(&bytes, config).map(|(List(list), read)| (list, read));
            let general = bincode::decode_from_slice::<Vec<u32>, _>(&bytes, config);
            prop_assert_eq!(format!("{quick:?}"), format!("{general:?}"));
            prop_assert_eq!(text_of(&bytes), str::from_utf8(&bytes));
        }

        #[test]
        fn the_shortcuts_write_what_bincode_does_in_every_configuration(
            (number, shift) in (any::<u128>(), 0..128_u32),
            bytes in proptest::collection::vec(any::<u8>(), 0..300),
        ) {
            let number = number >> shift;
            let quick = Quick(number as u32, number as u64, number, bytes);
            let general = (quick.0, quick.1, quick.2, &quick.3, &quick.3);
            let standard = bincode::config::standard();
            macro_rules! agree {
                ($($config:expr),*) => {$(prop_assert_eq!(
                    bincode::encode_to_vec(&quick, $config).unwrap(),
                    bincode::encode_to_vec(general, $config).unwrap()
                );)*};
            }
            agree!(standard, standard.with_big_endian(), standard.with_fixed_int_encoding());
        }
    }
}
