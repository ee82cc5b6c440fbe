//! Dates, times and decimals as keys.
//!
//! Each kind has one encoding, whichever crate its type comes from, and tools read that without any
//! of the crates. All have a fixed width, so that a table can be partitioned by them. Tests:
//! `tests/table/dates.rs`.

use super::key::{KeyError, TableKey};
use crate::codec::notation::{
    DIGITS_MAX, Digits, MANTISSA_MAX, Moment, NANOS_PER_SECOND, Notation, SCALE_MAX, SECONDS_PER_DAY,
};

/// The key of a decimal is an integer, which has the position of the point above this unit and the
/// digits below it.
const POSITION_UNIT: u128 = 10_u128.pow(DIGITS_MAX);

impl Notation {
    const ALL: [Self; 5] = [
        Self::Date,
        Self::Time,
        Self::DateTime,
        Self::OffsetDateTime,
        Self::Decimal,
    ];

    /// What stands for it in the [description](TableKey::describe) of a key.
    pub(super) const fn letter(self) -> u8 {
        match self {
            Self::Date => b'D',
            Self::Time => b'C',
            Self::DateTime => b'L',
            Self::OffsetDateTime => b'T',
            Self::Decimal => b'N',
        }
    }

    pub(super) fn of_letter(letter: u8) -> Option<Self> {
        Self::ALL.into_iter().find(|notation| notation.letter() == letter)
    }

    /// How many bytes a key has.
    pub(super) fn width(self) -> usize {
        match self {
            Self::Date => 4,
            Self::Time => 8,
            Self::DateTime | Self::OffsetDateTime => 12,
            Self::Decimal => 16,
        }
    }

    /// Appends the key that a text means. Returns `None` if it is no value of this notation.
    pub(super) fn encode_text(self, text: &str, out: &mut Vec<u8>) -> Option<()> {
        match self {
            Self::Decimal => encode_decimal(Digits::parse(text).ok()?, out),
            _ => encode_moment(self, Moment::parse(self, text)?.0, out),
        }
        Some(())
    }

    /// Takes a key from the front of `bytes`, as text.
    pub(super) fn decode_text(self, bytes: &mut &[u8]) -> Result<String, KeyError> {
        match self {
            Self::Decimal => Ok(decode_decimal(bytes)?.to_string()),
            _ => Ok(decode_moment(self, bytes)?.text(self)),
        }
    }
}

fn out_of_range(notation: Notation) -> KeyError {
    KeyError::Refused(format!("the bytes are no {notation:?} that the type can hold"))
}

fn encode_moment(notation: Notation, Moment { seconds, nanos }: Moment, out: &mut Vec<u8>) {
    // Years have at most six digits, so their days fit into 32 bits.
    match notation {
        Notation::Date => i32::encode(seconds.div_euclid(SECONDS_PER_DAY) as i32, out),
        Notation::Time => <(u32, u32)>::encode((seconds as u32, nanos), out),
        _ => <(i64, u32)>::encode((seconds, nanos), out),
    }
}

fn decode_moment(notation: Notation, bytes: &mut &[u8]) -> Result<Moment, KeyError> {
    let seconds = match notation {
        Notation::Date => i64::from(i32::decode(bytes)?) * SECONDS_PER_DAY,
        Notation::Time => u32::decode(bytes)?.into(),
        _ => i64::decode(bytes)?,
    };
    let nanos = if notation == Notation::Date {
        0
    } else {
        u32::decode(bytes)?
    };
    if nanos >= 2 * NANOS_PER_SECOND || notation == Notation::Time && seconds >= SECONDS_PER_DAY {
        return Err(out_of_range(notation));
    }
    Ok(Moment { seconds, nanos })
}

/// Zeros fill the digits up to their greatest number, so 4.9 and 4.90 have the same key. Of two
/// positive numbers, the one with more digits before the point is greater, and then the digits
/// decide.
fn encode_decimal(Digits { mantissa, scale }: Digits, out: &mut Vec<u8>) {
    let magnitude = mantissa.unsigned_abs();
    let ordered = magnitude.checked_ilog10().map_or(0, |logarithm| {
        let digits = logarithm + 1;
        let position = digits + SCALE_MAX - scale;
        u128::from(position) * POSITION_UNIT + magnitude * 10_u128.pow(DIGITS_MAX - digits)
    });
    i128::encode(mantissa.signum() * ordered.cast_signed(), out);
}

/// The decimal with the fewest digits that has this key.
fn decode_decimal(bytes: &mut &[u8]) -> Result<Digits, KeyError> {
    let ordered = i128::decode(bytes)?;
    if ordered == 0 {
        return Ok(Digits { mantissa: 0, scale: 0 });
    }
    let position = ordered.unsigned_abs() / POSITION_UNIT;
    let mut magnitude = ordered.unsigned_abs() % POSITION_UNIT;
    let scale = u128::from(DIGITS_MAX + SCALE_MAX).checked_sub(position);
    let Some(mut scale) = scale.filter(|_| magnitude >= POSITION_UNIT / 10) else {
        return Err(out_of_range(Notation::Decimal));
    };
    while scale > 0 && magnitude.is_multiple_of(10) {
        magnitude /= 10;
        scale -= 1;
    }
    if scale > SCALE_MAX.into() || magnitude > MANTISSA_MAX {
        return Err(out_of_range(Notation::Decimal));
    }
    Ok(Digits {
        mantissa: ordered.signum() * magnitude.cast_signed(),
        scale: scale as u32,
    })
}

/// Makes keys of types that convert to a [`Moment`], and back unless that is out of their range.
#[cfg(any(feature = "chrono", feature = "jiff"))]
macro_rules! moments {
    ($($type:ty as $notation:ident: $to:expr, $from:expr;)*) => {$(
        impl TableKey for $type {
            type Borrowed<'a> = Self;

            fn borrowed(&self) -> Self {
                *self
            }

            fn encode(key: Self, out: &mut Vec<u8>) {
                let to: fn(Self) -> Moment = $to;
                super::encode_moment(Notation::$notation, to(key), out);
            }

            fn decode(bytes: &mut &[u8]) -> Result<Self, KeyError> {
                let from: fn(Moment) -> Option<Self> = $from;
                let moment = super::decode_moment(Notation::$notation, bytes)?;
                from(moment).ok_or_else(|| super::out_of_range(Notation::$notation))
            }

            fn describe(out: &mut Vec<u8>) {
                out.push(Notation::$notation.letter());
            }
        }
    )*};
}

#[cfg(feature = "chrono")]
mod of_chrono {
    use chrono::{DateTime, FixedOffset, NaiveDate, NaiveDateTime, NaiveTime, Timelike, Utc};

    use super::{KeyError, Moment, Notation, TableKey};

    fn moment_of(instant: DateTime<Utc>) -> Moment {
        Moment {
            seconds: instant.timestamp(),
            nanos: instant.nanosecond(),
        }
    }

    /// `from_timestamp` takes a leap second only at the end of a minute, but a value may have one
    /// anywhere.
    fn instant_of(moment: Moment) -> Option<DateTime<Utc>> {
        DateTime::from_timestamp(moment.seconds, 0)?.with_nanosecond(moment.nanos)
    }

    moments! {
        DateTime<Utc> as OffsetDateTime: moment_of, instant_of;
        DateTime<FixedOffset> as OffsetDateTime:
            |key| moment_of(key.to_utc()),
            |moment| Some(instant_of(moment)?.fixed_offset());
        NaiveDateTime as DateTime:
            |key| moment_of(key.and_utc()),
            |moment| Some(instant_of(moment)?.naive_utc());
        NaiveDate as Date:
            |key| moment_of(key.and_time(NaiveTime::MIN).and_utc()),
            |moment| Some(instant_of(moment)?.date_naive());
        NaiveTime as Time:
            |key| Moment { seconds: key.num_seconds_from_midnight().into(), nanos: key.nanosecond() },
            |moment| Some(instant_of(moment)?.time());
    }
}

#[cfg(feature = "jiff")]
mod of_jiff {
    use jiff::Timestamp;
    use jiff::civil::{Date, DateTime, Time};

    use super::{KeyError, Moment, NANOS_PER_SECOND, Notation, SECONDS_PER_DAY, TableKey};
    use crate::codec::notation::{date_of, days_of};

    fn moment_of(date: Date, time: Time) -> Moment {
        let days = days_of(date.year().into(), date.month().into(), date.day().into());
        let minutes = i64::from(time.hour()) * 60 + i64::from(time.minute());
        Moment {
            seconds: days * SECONDS_PER_DAY + minutes * 60 + i64::from(time.second()),
            nanos: time.subsec_nanosecond().cast_unsigned(),
        }
    }

    fn civil_of(Moment { seconds, nanos }: Moment) -> Option<DateTime> {
        let (year, month, day) = date_of(seconds.div_euclid(SECONDS_PER_DAY));
        let date = Date::new(year.try_into().ok()?, month as i8, day as i8).ok()?;
        let of_day = seconds.rem_euclid(SECONDS_PER_DAY);
        let [hour, minute, second] = [of_day / 3_600, of_day / 60 % 60, of_day % 60].map(|part| part as i8);
        let time = Time::new(hour, minute, second, nanos.cast_signed()).ok()?;
        Some(DateTime::from_parts(date, time))
    }

    /// Before 1970 a timestamp counts its nanoseconds backward, and a moment still forward.
    fn moment_of_instant(instant: Timestamp) -> Moment {
        let nanos = instant.subsec_nanosecond();
        Moment {
            seconds: instant.as_second() - i64::from(nanos < 0),
            nanos: nanos.rem_euclid(NANOS_PER_SECOND.cast_signed()).cast_unsigned(),
        }
    }

    /// `jiff` has no leap seconds.
    fn instant_of(Moment { seconds, nanos }: Moment) -> Option<Timestamp> {
        if nanos >= NANOS_PER_SECOND {
            return None;
        }
        Timestamp::new(seconds, nanos.cast_signed()).ok()
    }

    moments! {
        Timestamp as OffsetDateTime: moment_of_instant, instant_of;
        DateTime as DateTime: |key| moment_of(key.date(), key.time()), civil_of;
        Date as Date: |key| moment_of(key, Time::MIN), |moment| Some(civil_of(moment)?.date());
        Time as Time: |key| moment_of(Date::constant(1970, 1, 1), key), |moment| Some(civil_of(moment)?.time());
    }
}

#[cfg(feature = "rust_decimal")]
impl TableKey for rust_decimal::Decimal {
    type Borrowed<'a> = Self;

    fn borrowed(&self) -> Self {
        *self
    }

    fn encode(key: Self, out: &mut Vec<u8>) {
        let digits = Digits {
            mantissa: key.mantissa(),
            scale: key.scale(),
        };
        encode_decimal(digits, out);
    }

    fn decode(bytes: &mut &[u8]) -> Result<Self, KeyError> {
        let Digits { mantissa, scale } = decode_decimal(bytes)?;
        Self::try_from_i128_with_scale(mantissa, scale).map_err(|_| out_of_range(Notation::Decimal))
    }

    fn describe(out: &mut Vec<u8>) {
        out.push(Notation::Decimal.letter());
    }
}
