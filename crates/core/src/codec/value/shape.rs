//! The shape of a value: which kinds of plain values its encoding consists of, in their order.
//!
//! The format does not describe itself. So a reader could read `(u32, u32)` as `(u32, i32)` and get
//! another number. The writer and the reader each hash the kinds that they meet. Two bytes of the
//! hash stand behind the value, and a reader that met other kinds refuses it.
//!
//! Kinds with the same bytes and the same meaning are one kind: a `u32` may be read as a `u64`, a
//! list of pairs as a map, a `Vec<u8>` as a byte string. How structs and tuples group their fields
//! is not part of the shape, because it is not part of the bytes.

/// What a plain value is. The numbers are part of the format.
#[derive(Clone, Copy, Debug)]
pub(super) enum Kind {
    /// One byte: `u8`.
    Byte = 1,
    /// One byte in two's complement: `i8`.
    SignedByte = 2,
    /// An unsigned integer of 16 bits or more.
    Unsigned = 3,
    /// A signed integer of 16 bits or more.
    Signed = 4,
    Bool = 5,
    Char = 6,
    Float32 = 7,
    Float64 = 8,
    Text = 9,
    /// The length of a list, a map or a byte string.
    Length = 10,
    Option = 11,
    Variant = 12,
}

/// The name of a newtype whose bytes are the whole value, with no shape behind them. It serves
/// values that are not written by a `Serialize` alone, such as the numbers of merge operators.
/// Within another value it is a newtype like any other.
pub(crate) const BARE: &str = "plimsoll::bare";

/// How many bytes the hash of a shape takes behind a value.
pub(super) const SHAPE_BYTES: usize = 2;

/// The multiplier of the hash: XXH64's first prime. It is odd, so that no kind is lost, however
/// many kinds follow.
const MULTIPLIER: u64 = 0x9E37_79B1_85EB_CA87;

/// Spreads the last kinds over the bits that are kept: XXH64's second prime.
const FINISH: u64 = 0xC2B2_AE3D_27D4_EB4F;

/// Byte strings below this length are hashed in one step.
const SHORT_BYTES: usize = 64;

/// For each short length, one step that equals as many steps of [`Kind::Byte`]: a hash `x` becomes
/// `factor * x + summand`.
const STEPS: [(u64, u64); SHORT_BYTES] = {
    let mut steps = [(1, 0); SHORT_BYTES];
    let mut count = 1;
    while count < SHORT_BYTES {
        let (factor, summand): (u64, u64) = steps[count - 1];
        let summand = summand.wrapping_mul(MULTIPLIER).wrapping_add(Kind::Byte as u64);
        steps[count] = (factor.wrapping_mul(MULTIPLIER), summand);
        count += 1;
    }
    steps
};

/// A polynomial hash over the kinds so far.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Shape(u64);

impl Shape {
    #[inline]
    pub(super) fn add(&mut self, kind: Kind) {
        self.0 = self.0.wrapping_mul(MULTIPLIER).wrapping_add(kind as u64);
    }

    /// Does the same as one [`Kind::Length`] and then `count` times [`Kind::Byte`]. The number of
    /// steps grows with the logarithm of `count`.
    pub(super) fn add_bytes(&mut self, mut count: usize) {
        self.add(Kind::Length);
        if let Some((factor, summand)) = STEPS.get(count) {
            self.0 = self.0.wrapping_mul(*factor).wrapping_add(*summand);
            return;
        }
        // One step is x -> factor * x + summand. Two steps together are another such step.
        let (mut factor, mut summand) = (MULTIPLIER, Kind::Byte as u64);
        while count > 0 {
            if count % 2 == 1 {
                self.0 = self.0.wrapping_mul(factor).wrapping_add(summand);
            }
            summand = summand.wrapping_mul(factor).wrapping_add(summand);
            factor = factor.wrapping_mul(factor);
            count /= 2;
        }
    }

    /// The bytes that stand behind the value.
    #[inline]
    pub(super) fn to_bytes(self) -> [u8; SHAPE_BYTES] {
        let mixed = (self.0 ^ (self.0 >> 32)).wrapping_mul(FINISH);
        ((mixed >> 48) as u16).to_le_bytes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_byte_string_has_the_shape_of_its_bytes_one_by_one() {
        for count in [0, 1, 2, 3, 7, 8, 63, 64, 65, 250, 1_000, 65_537] {
            let (mut at_once, mut one_by_one) = (Shape::default(), Shape::default());
            at_once.add(Kind::Bool);
            one_by_one.add(Kind::Bool);
            at_once.add_bytes(count);
            one_by_one.add(Kind::Length);
            (0..count).for_each(|_| one_by_one.add(Kind::Byte));
            assert_eq!(at_once.0, one_by_one.0, "{count} bytes");
        }
    }

    /// Compares all shapes of one or two kinds that differ in one kind. No two of them have the
    /// same bytes.
    #[test]
    fn one_exchanged_kind_is_always_noticed_in_short_shapes() {
        let kinds = [
            Kind::Byte,
            Kind::SignedByte,
            Kind::Unsigned,
            Kind::Signed,
            Kind::Bool,
            Kind::Char,
            Kind::Float32,
            Kind::Float64,
            Kind::Text,
            Kind::Length,
            Kind::Option,
            Kind::Variant,
        ];
        let shape = |kinds: &[Kind]| {
            let mut shape = Shape::default();
            kinds.iter().for_each(|kind| shape.add(*kind));
            shape.to_bytes()
        };
        for first in kinds {
            for second in kinds {
                for other in kinds.into_iter().filter(|other| *other as u64 != second as u64) {
                    assert_ne!(shape(&[second]), shape(&[other]));
                    assert_ne!(
                        shape(&[first, second]),
                        shape(&[first, other]),
                        "{first:?} {second:?} {other:?}"
                    );
                    assert_ne!(
                        shape(&[second, first]),
                        shape(&[other, first]),
                        "{first:?} {second:?} {other:?}"
                    );
                }
            }
        }
    }
}
