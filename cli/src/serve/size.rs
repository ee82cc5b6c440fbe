//! An amount of memory in settings, such as `512MiB`.

use std::fmt;
use std::str::FromStr;

use plimsoll::limits::MEMORY_BYTES_MIN;

/// A memory budget in whole mebibytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Size(usize);

impl Size {
    pub(crate) fn bytes(self) -> usize {
        self.0 << 20
    }
}

impl FromStr for Size {
    type Err = String;

    /// Every unit is binary, as for containers. A number alone counts bytes.
    fn from_str(text: &str) -> Result<Self, String> {
        let (number, unit) = text.split_at(text.find(char::is_alphabetic).unwrap_or(text.len()));
        let shift = match unit.trim().to_lowercase().trim_end_matches('b').trim_end_matches('i') {
            "" => Some(0),
            "k" => Some(10),
            "m" => Some(20),
            "g" => Some(30),
            "t" => Some(40),
            _ => None,
        };
        let number = number.trim().parse::<f64>().ok().zip(shift);
        let bytes = number.map(|(number, shift)| (number * f64::from(shift).exp2()) as usize);
        match bytes.ok_or("expected a size such as 512MiB or 4GiB")? {
            bytes @ MEMORY_BYTES_MIN.. => Ok(Self(bytes >> 20)),
            _ => Err(format!("a node needs at least {}MiB", MEMORY_BYTES_MIN >> 20)),
        }
    }
}

impl fmt::Display for Size {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}MiB", self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_read_as_people_and_containers_write_them() {
        for text in ["1536MiB", "1536 MB", "1536m", "1.5Gi", "1610612736"] {
            assert_eq!(text.parse(), Ok(Size(1_536)), "{text}");
        }
        for text in ["", "256", "64MiB", "-1G", "1 parsec", "GiB"] {
            assert!(text.parse::<Size>().is_err(), "{text}");
        }
    }
}
