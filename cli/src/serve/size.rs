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
        let bytes = parse_size::Config::new().with_binary().parse_size(text);
        let bytes = bytes.map_err(|error| format!("expected a size such as 512MiB or 4GiB ({error})"))?;
        match usize::try_from(bytes).unwrap_or(usize::MAX) {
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
        for text in [
            "1536MiB",
            "1536 MB",
            "1536m",
            "1.5Gi",
            "1.5GiB",
            "1572864k",
            "1610612736",
        ] {
            assert_eq!(text.parse(), Ok(Size(1_536)), "{text}");
        }
        for (text, cause) in [
            ("", "such as 512MiB"),
            ("-1G", "such as 512MiB"),
            ("1 parsec", "such as 512MiB"),
            ("GiB", "such as 512MiB"),
            ("99999999TiB", "too large"),
            ("256", "at least 128MiB"),
            ("64MiB", "at least 128MiB"),
        ] {
            let error = text.parse::<Size>().unwrap_err();
            assert!(error.contains(cause), "{text}: {error}");
        }
    }
}
