//! A length of time as people write it: a number and its unit.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

/// The units, the longest first.
const UNITS: [(&str, u64); 4] = [("min", 60_000_000), ("s", 1_000_000), ("ms", 1_000), ("us", 1)];

/// A length of time in whole microseconds, as in `5ms`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Span(pub(crate) Duration);

impl FromStr for Span {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let digits = text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len());
        let (number, unit) = text.split_at(digits);
        let unit_us = UNITS.iter().find(|(name, _)| *name == unit).map(|(_, us)| us);
        let us = number.parse::<u64>().ok().zip(unit_us);
        match us.and_then(|(number, us)| number.checked_mul(*us)) {
            Some(us) => Ok(Self(Duration::from_micros(us))),
            None => Err(format!(
                "{text:?} is not a valid duration; use an integer and a unit (us, ms, s or min), as in 5ms"
            )),
        }
    }
}

impl fmt::Display for Span {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let us = self.0.as_micros() as u64;
        let exact = UNITS.iter().find(|(_, unit_us)| us > 0 && us.is_multiple_of(*unit_us));
        let (unit, unit_us) = exact.copied().unwrap_or(("us", 1));
        write!(f, "{}{unit}", us / unit_us)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_span_is_a_number_and_a_unit_and_is_shown_as_such() {
        for (text, us, shown) in [
            ("500us", 500, "500us"),
            ("5ms", 5_000, "5ms"),
            ("1500ms", 1_500_000, "1500ms"),
            ("2000ms", 2_000_000, "2s"),
            ("1min", 60_000_000, "1min"),
            ("0s", 0, "0us"),
        ] {
            let span: Span = text.parse().unwrap();
            assert_eq!(
                (span.0, span.to_string()),
                (Duration::from_micros(us), shown.to_owned())
            );
        }
        for text in [
            "",
            "5",
            "ms",
            "5 ms",
            "0.5ms",
            "-5ms",
            "5h",
            "99999999999999999999s",
            "999999999999999999min",
        ] {
            let error = text.parse::<Span>().unwrap_err();
            assert!(error.contains("as in 5ms"), "{error}");
        }
    }
}
