//! The two traits of everything that Plimsoll stores and sends, under names of its own. So another
//! codec of the same format can replace the one behind them.
//!
//! The code that uses them is in [`codec`](crate::codec), which also exports them.

pub use bincode::{Decode, Encode};

use bincode::config::{Config, Endianness, IntEncoding};
use bincode::enc::{Encoder, write::Writer};
use bincode::error::EncodeError;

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
    list.iter().try_for_each(|item| item.encode(encoder))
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

    proptest! {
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
