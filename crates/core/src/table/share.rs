//! What one row adds to one key of a total.
//!
//! A row lists its shares among its links, unless its bytes say them, so whoever replaces or
//! deletes it can take back exactly what was added, whatever rule or type has added it. The
//! arithmetic needs no crate for decimals, because every build must get the same sums from the
//! built-in thunks.
//!
//! ```text
//! 00 | scale | length | units, zigzag and little-endian | the key of the total
//! ```

use std::fmt;

use super::name_in;

/// Begins a share. No key of an entry does, because a table has a name.
const MARK: u8 = 0;

/// The limits of `rust_decimal`: a mantissa of 96 bits, and 28 digits behind the point.
const DECIMAL_UNITS_MAX: u128 = (1 << 96) - 1;
const DECIMAL_SCALE_MAX: u8 = 28;

/// The number `units / 10^scale`. An integer has the scale 0.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Amount {
    pub(super) units: i128,
    pub(super) scale: u8,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Share<'a> {
    /// The key of the total, with its name.
    pub(super) key: &'a [u8],
    pub(super) amount: Amount,
}

#[inline]
pub(super) fn is_share(link: &[u8]) -> bool {
    link.first() == Some(&MARK)
}

/// The name of the index or total into which a link of a row leads.
pub(super) fn index_of(link: &[u8]) -> Option<&str> {
    name_in(Share::of(link).map_or(link, |share| share.key))
}

impl<'a> Share<'a> {
    /// Returns `None` for the link to an entry.
    #[inline]
    pub(super) fn of(link: &'a [u8]) -> Option<Self> {
        let [MARK, scale, length, rest @ ..] = link else {
            return None;
        };
        let (digits, key) = rest.split_at_checked(usize::from(*length))?;
        let mut zigzag = [0; 16];
        zigzag.get_mut(..digits.len())?.copy_from_slice(digits);
        let zigzag = u128::from_le_bytes(zigzag);
        let amount = Amount {
            units: (zigzag >> 1).cast_signed() ^ -(zigzag & 1).cast_signed(),
            scale: *scale,
        };
        Some(Self { key, amount })
    }

    pub(super) fn append_to(self, out: &mut Vec<u8>) {
        let Amount { units, scale } = self.amount;
        let zigzag = ((units << 1) ^ (units >> 127)).cast_unsigned();
        let length = (u128::BITS - zigzag.leading_zeros()).div_ceil(8) as u8;
        out.extend_from_slice(&[MARK, scale, length]);
        out.extend_from_slice(&zigzag.to_le_bytes()[..length.into()]);
        out.extend_from_slice(self.key);
    }
}

impl Amount {
    /// Returns `None` if the sum needs more than 128 bits.
    pub(super) fn plus(self, other: Self) -> Option<Self> {
        self.combined(other, i128::checked_add)
    }

    pub(super) fn minus(self, other: Self) -> Option<Self> {
        self.combined(other, i128::checked_sub)
    }

    /// The result has the larger of the two scales, unless only a smaller one has room for it.
    fn combined(self, other: Self, combine: fn(i128, i128) -> Option<i128>) -> Option<Self> {
        let at_one_scale = |one: Self, other: Self| {
            let scale = one.scale.max(other.scale);
            let units = combine(one.units_at(scale)?, other.units_at(scale)?)?;
            Some(Self { units, scale })
        };
        at_one_scale(self, other).or_else(|| at_one_scale(self.normalized(), other.normalized()))
    }

    fn units_at(self, scale: u8) -> Option<i128> {
        match scale - self.scale {
            0 => Some(self.units),
            digits => self.units.checked_mul(10_i128.checked_pow(digits.into())?),
        }
    }

    /// The same number without zeros at the end of its fraction.
    pub(super) fn normalized(mut self) -> Self {
        while self.scale > 0 && self.units % 10 == 0 {
            self.units /= 10;
            self.scale -= 1;
        }
        self
    }

    /// The same number in a form that a decimal holds without rounding, if there is one.
    pub(super) fn as_decimal(self) -> Option<Self> {
        let fits = |form: &Self| form.units.unsigned_abs() <= DECIMAL_UNITS_MAX && form.scale <= DECIMAL_SCALE_MAX;
        Some(self).filter(fits).or_else(|| Some(self.normalized()).filter(fits))
    }

    /// The floor of a decimal and the rest in units of its last possible digit, which sort as it
    /// does.
    pub(super) fn floor_and_fraction(self) -> (i128, u128) {
        let one = 10_i128.pow(self.scale.into());
        let widening = 10_u128.pow((DECIMAL_SCALE_MAX - self.scale).into());
        let fraction = self.units.rem_euclid(one).cast_unsigned() * widening;
        (self.units.div_euclid(one), fraction)
    }

    /// Reads what `Display` has written.
    pub(super) fn parse(text: &str) -> Option<Self> {
        let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
        Some(Self {
            units: [whole, fraction].concat().parse().ok()?,
            scale: fraction.len().try_into().ok()?,
        })
    }
}

impl fmt::Display for Amount {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scale = usize::from(self.scale);
        let digits = format!("{:0width$}", self.units.unsigned_abs(), width = scale + 1);
        let (whole, fraction) = digits.split_at(digits.len() - scale);
        let sign = if self.units < 0 { "-" } else { "" };
        let point = if scale > 0 { "." } else { "" };
        write!(f, "{sign}{whole}{point}{fraction}")
    }
}
