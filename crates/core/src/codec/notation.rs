//! Dates, times and decimals as text.
//!
//! `chrono`, `jiff` and `rust_decimal` serialize their types as text. This module knows that text
//! without those crates, because a tool must show and take the keys of any program, whichever
//! features it was built with. Tests: `tests/table/dates.rs`.

use std::fmt::{self, Write};

use serde::de::Expected;

pub(crate) const SECONDS_PER_DAY: i64 = 86_400;
pub(crate) const NANOS_PER_SECOND: u32 = 1_000_000_000;

/// What a decimal can hold: a mantissa of 96 bits, with so many digits in all and after the point.
pub(crate) const MANTISSA_MAX: u128 = (1 << 96) - 1;
pub(crate) const DIGITS_MAX: u32 = 29;
pub(crate) const SCALE_MAX: u32 = 28;

/// A kind of value that is text in rows and in JSON.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Notation {
    /// `2022-06-01`.
    Date,
    /// `12:00:00`.
    Time,
    /// `2022-06-01T12:00:00`, in no time zone.
    DateTime,
    /// `2022-06-01T12:00:00Z`, or the same with an offset.
    OffsetDateTime,
    /// `4.90`.
    Decimal,
}

/// Why a text is no value of a [`Notation`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NotationError {
    /// It has another form, or names a day or time that does not exist.
    #[error("expected a value like {}", .0.example())]
    Malformed(Notation),
    /// It is a number that a decimal would round.
    #[error("a decimal holds 28 digits, and this number would be rounded")]
    Inexact,
}

impl Notation {
    /// What a serde visitor reads, by the Rust names of the visitor and of its value. A visitor of
    /// the program's own may read the same type from any other text, so it has no notation.
    pub(crate) fn of_visitor(visitor: &str, value: &str) -> Option<Self> {
        let (library, _) = visitor.trim_start_matches('<').split_once("::")?;
        let path = value.strip_prefix("core::option::Option<").unwrap_or(value);
        let name = path.split(['<', '>']).next()?.rsplit("::").next()?;
        match (library, name) {
            ("chrono", "NaiveDate") | ("jiff", "Date") => Some(Self::Date),
            ("chrono", "NaiveTime") | ("jiff", "Time") => Some(Self::Time),
            ("chrono", "NaiveDateTime") | ("jiff", "DateTime") => Some(Self::DateTime),
            ("chrono", "DateTime") | ("jiff", "Timestamp") => Some(Self::OffsetDateTime),
            ("rust_decimal", "Decimal") => Some(Self::Decimal),
            _ => None,
        }
    }

    /// Whether a visitor whose type is erased reads a decimal.
    pub fn is_decimal(visitor: &dyn Expected) -> bool {
        expects(visitor, "a Decimal type representing a fixed-point number")
    }

    /// The [canonical](Self::canonical) form of a text, if it is meant for a visitor of `chrono`
    /// whose type is erased. Unlike `jiff`, that refuses some of what PostgreSQL writes.
    #[inline]
    pub fn for_chrono(text: &str, visitor: &dyn Expected) -> Option<String> {
        // Every text of a call passes here, and nearly none looks like this.
        let [_, _, _, _, b'-', _, _, b'-', _, _, b' ' | b'T', ..] = text.as_bytes() else {
            return None;
        };
        if expects(visitor, "an RFC 3339 formatted date and time string") {
            Self::OffsetDateTime.canonical(text).ok()
        } else if expects(visitor, "a formatted date and time string") {
            Self::DateTime.canonical(text).ok()
        } else {
            None
        }
    }

    /// A value in this notation.
    pub fn example(self) -> &'static str {
        match self {
            Self::Date => "2022-06-01",
            Self::Time => "12:00:00",
            Self::DateTime => "2022-06-01T12:00:00",
            Self::OffsetDateTime => "2022-06-01T12:00:00Z",
            Self::Decimal => "4.90",
        }
    }

    /// The same value in the form that all the crates read. The text may have a space for the `T`,
    /// no seconds, an offset such as `+00` or `+0530`, or an exponent.
    ///
    /// # Errors
    ///
    /// The text is no such value. An instant needs an offset, and no other value may have one.
    pub fn canonical(self, text: &str) -> Result<String, NotationError> {
        if self == Self::Decimal {
            return Ok(Digits::parse(text)?.to_string());
        }
        let (moment, offset) = Moment::parse(self, text).ok_or(NotationError::Malformed(self))?;
        // RFC 3339 has no seconds in an offset, which PostgreSQL writes for old local times.
        if offset == 0 || offset % 60 != 0 {
            return Ok(moment.text(self));
        }
        let local = Moment {
            seconds: moment.seconds + offset,
            ..moment
        };
        let sign = if offset < 0 { '-' } else { '+' };
        let minutes = offset.abs() / 60;
        let local = local.text(Self::DateTime);
        Ok(format!("{local}{sign}{:02}:{:02}", minutes / 60, minutes % 60))
    }
}

/// Compares what a visitor says that it expects, which is all that it shows of an erased type.
fn expects(visitor: &dyn Expected, words: &str) -> bool {
    struct Rest<'a>(&'a str);

    impl Write for Rest<'_> {
        fn write_str(&mut self, text: &str) -> fmt::Result {
            self.0 = self.0.strip_prefix(text).ok_or(fmt::Error)?;
            Ok(())
        }
    }

    let mut rest = Rest(words);
    write!(rest, "{visitor}").is_ok() && rest.0.is_empty()
}

/// A date, a time of day, or both.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Moment {
    /// Since 1970 began. A date is its midnight, and a time of day lies on that first day.
    pub(crate) seconds: i64,
    /// A leap second continues the second before it, so this then exceeds [`NANOS_PER_SECOND`].
    pub(crate) nanos: u32,
}

impl Moment {
    /// The moment, in UTC if it is an instant, and the offset that it was written with in seconds.
    pub(crate) fn parse(notation: Notation, text: &str) -> Option<(Self, i64)> {
        let rest = &mut text.as_bytes();
        let days = if notation == Notation::Time {
            0
        } else {
            take_date(rest)?
        };
        if matches!(notation, Notation::DateTime | Notation::OffsetDateTime) {
            take_one_of(rest, b"Tt ")?;
        }
        let mut moment = match notation {
            Notation::Date => Self { seconds: 0, nanos: 0 },
            _ => take_time(rest)?,
        };
        let offset = if notation == Notation::OffsetDateTime {
            take_offset(rest)?
        } else {
            0
        };
        moment.seconds += days * SECONDS_PER_DAY - offset;
        rest.is_empty().then_some((moment, offset))
    }

    /// The moment in ISO 8601, with three, six or nine digits for a part of a second.
    pub(crate) fn text(self, notation: Notation) -> String {
        let date = match date_of(self.seconds.div_euclid(SECONDS_PER_DAY)) {
            (year @ 0..=9_999, month, day) => format!("{year:04}-{month:02}-{day:02}"),
            (year, month, day) => format!("{year:+07}-{month:02}-{day:02}"),
        };
        let of_day = self.seconds.rem_euclid(SECONDS_PER_DAY);
        let second = of_day % 60 + i64::from(self.nanos / NANOS_PER_SECOND);
        let fraction = match self.nanos % NANOS_PER_SECOND {
            0 => String::new(),
            nanos if nanos.is_multiple_of(1_000_000) => format!(".{:03}", nanos / 1_000_000),
            nanos if nanos.is_multiple_of(1_000) => format!(".{:06}", nanos / 1_000),
            nanos => format!(".{nanos:09}"),
        };
        let time = format!("{:02}:{:02}:{second:02}{fraction}", of_day / 3_600, of_day / 60 % 60);
        match notation {
            Notation::Date => date,
            Notation::Time => time,
            Notation::OffsetDateTime => format!("{date}T{time}Z"),
            _ => format!("{date}T{time}"),
        }
    }
}

fn take_one_of(rest: &mut &[u8], letters: &[u8]) -> Option<u8> {
    rest.first().filter(|first| letters.contains(first))?;
    rest.split_off_first().copied()
}

fn leading_digits(bytes: &[u8]) -> usize {
    bytes.iter().take_while(|byte| byte.is_ascii_digit()).count()
}

/// Takes a number of exactly so many digits.
fn take_number(rest: &mut &[u8], digits: usize) -> Option<i64> {
    rest.split_off(..digits)?.iter().try_fold(0, |number, digit| {
        Some(number * 10 + i64::from(char::from(*digit).to_digit(10)?))
    })
}

/// Takes `2022-06-01`, as days since 1970. A year with a sign may have six digits.
fn take_date(rest: &mut &[u8]) -> Option<i64> {
    let year = match take_one_of(rest, b"+-") {
        None => take_number(rest, 4)?,
        Some(sign) => {
            let year = take_number(rest, leading_digits(rest).clamp(4, 6))?;
            if sign == b'-' { -year } else { year }
        }
    };
    take_one_of(rest, b"-")?;
    let month = take_number(rest, 2)?;
    take_one_of(rest, b"-")?;
    let day = take_number(rest, 2)?;
    let days = days_of(year, month, day);
    (date_of(days) == (year, month, day)).then_some(days)
}

/// Takes `12:00`, `12:00:00` or `12:00:00.123456789`.
fn take_time(rest: &mut &[u8]) -> Option<Moment> {
    let hour = take_number(rest, 2).filter(|hour| *hour < 24)?;
    take_one_of(rest, b":")?;
    let minute = take_number(rest, 2).filter(|minute| *minute < 60)?;
    let mut second = 0;
    let mut nanos = 0;
    if take_one_of(rest, b":").is_some() {
        second = take_number(rest, 2).filter(|second| *second <= 60)?;
        if take_one_of(rest, b".").is_some() {
            let digits = leading_digits(rest).clamp(1, 9);
            nanos = take_number(rest, digits)? as u32 * 10_u32.pow(9 - digits as u32);
        }
    }
    if second == 60 {
        second = 59;
        nanos += NANOS_PER_SECOND;
    }
    let seconds = hour * 3_600 + minute * 60 + second;
    Some(Moment { seconds, nanos })
}

/// Takes `Z`, `UTC`, `+02`, `+0200`, `+02:00` or `+00:53:28`, as seconds.
fn take_offset(rest: &mut &[u8]) -> Option<i64> {
    take_one_of(rest, b" ");
    if matches!(*rest, b"Z" | b"z" | b"UTC") {
        *rest = &[];
        return Some(0);
    }
    let sign = take_one_of(rest, b"+-")?;
    let mut seconds = take_number(rest, 2).filter(|hours| *hours < 24)? * 3_600;
    for unit in [60, 1] {
        if rest.is_empty() {
            break;
        }
        take_one_of(rest, b":");
        seconds += take_number(rest, 2).filter(|number| *number < 60)? * unit;
    }
    Some(if sign == b'-' { -seconds } else { seconds })
}

/// The Gregorian calendar repeats after 400 years, which have so many days.
const DAYS_PER_ERA: i64 = 146_097;
/// The days from 1 March of the year 0 to 1970.
const DAYS_BEFORE_1970: i64 = 719_468;

/// The days from 1970 to a date. Years are counted from March, so that a leap day is their last,
/// and five months then always have 153 days.
pub(crate) fn days_of(year: i64, month: i64, day: i64) -> i64 {
    let year = year - i64::from(month <= 2);
    let year_of_era = year.rem_euclid(400);
    let day_of_year = (153 * ((month + 9) % 12) + 2) / 5 + day - 1;
    let day_of_era = year_of_era * 365 + year_of_era / 4 - year_of_era / 100 + day_of_year;
    year.div_euclid(400) * DAYS_PER_ERA + day_of_era - DAYS_BEFORE_1970
}

/// The inverse of [`days_of`]: the year, the month and the day.
pub(crate) fn date_of(days: i64) -> (i64, i64, i64) {
    let days = days + DAYS_BEFORE_1970;
    let day_of_era = days.rem_euclid(DAYS_PER_ERA);
    let year_of_era = (day_of_era - day_of_era / 1_460 + day_of_era / 36_524 - day_of_era / 146_096) / 365;
    let day_of_year = day_of_era - (year_of_era * 365 + year_of_era / 4 - year_of_era / 100);
    let months_since_march = (5 * day_of_year + 2) / 153;
    let day = day_of_year - (153 * months_since_march + 2) / 5 + 1;
    let month = (months_since_march + 2) % 12 + 1;
    let year = days.div_euclid(DAYS_PER_ERA) * 400 + year_of_era + i64::from(month <= 2);
    (year, month, day)
}

/// A decimal: its mantissa, divided by ten to the power of its scale.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Digits {
    pub(crate) mantissa: i128,
    pub(crate) scale: u32,
}

impl Digits {
    /// Reads `-4.90` or `49e-1`, and keeps the zeros at the end as far as they fit.
    pub(crate) fn parse(text: &str) -> Result<Self, NotationError> {
        let malformed = NotationError::Malformed(Notation::Decimal);
        let (number, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
        let exponent: i32 = exponent.parse().map_err(|_| malformed)?;
        let unsigned = number.strip_prefix(['+', '-']).unwrap_or(number);
        let (whole, fraction) = unsigned.split_once('.').unwrap_or((unsigned, ""));
        let all = [whole, fraction].concat();
        if all.is_empty() || leading_digits(all.as_bytes()) < all.len() {
            return Err(malformed);
        }
        let written_scale = fraction.len() as i64 - i64::from(exponent);
        let significant = all.trim_end_matches('0');
        let mut mantissa = 0;
        let mut scale = 0;
        if !significant.is_empty() {
            mantissa = significant.parse::<u128>().map_err(|_| NotationError::Inexact)?;
            scale = written_scale - (all.len() - significant.len()) as i64;
        }
        while scale < written_scale.clamp(0, SCALE_MAX.into()) && mantissa <= MANTISSA_MAX / 10 {
            mantissa *= 10;
            scale += 1;
        }
        if mantissa > MANTISSA_MAX || !(0..=i64::from(SCALE_MAX)).contains(&scale) {
            return Err(NotationError::Inexact);
        }
        let sign = if number.starts_with('-') { -1 } else { 1 };
        Ok(Self {
            mantissa: sign * mantissa.cast_signed(),
            scale: scale as u32,
        })
    }
}

impl fmt::Display for Digits {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let sign = if self.mantissa < 0 { "-" } else { "" };
        let magnitude = self.mantissa.unsigned_abs();
        let one = 10_u128.pow(self.scale);
        match self.scale as usize {
            0 => write!(f, "{sign}{magnitude}"),
            places => write!(f, "{sign}{}.{:0places$}", magnitude / one, magnitude % one),
        }
    }
}
