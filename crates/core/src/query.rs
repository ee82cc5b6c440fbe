//! What is read, and at which snapshot.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use crate::encoding::{Decode, Encode};

use crate::key::{Direction, Key, KeyRange};
use crate::time::{Hlc, NoBound, NoTimestamp, Timestamp};

/// At which snapshot to read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub enum ReadMode {
    /// Sees everything that was answered anywhere before the read began.
    Strict,
    /// The snapshot at the evaluated bound, once that has passed this timestamp. So a caller that
    /// holds the timestamp of its write reads what it wrote.
    After(Timestamp),
    /// The snapshot at the evaluated bound, at once and without a message.
    Snapshot,
    /// The snapshot at this bound, as soon as it is evaluated.
    At(Hlc),
    /// The snapshot at the evaluated bound, as soon as that is at most this old by the wall clock.
    Bounded(Duration),
}

/// A text that names no snapshot.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum NoReadMode {
    /// The text begins like no mode.
    #[error("expected strict, snapshot, bounded:MS, after:TIMESTAMP or at:HLC")]
    Unknown,
    /// No time follows `bounded:`.
    #[error("`{0}` is not a number of milliseconds")]
    Bounded(String),
    /// No timestamp follows `after:`.
    #[error(transparent)]
    After(#[from] NoTimestamp),
    /// No bound follows `at:`.
    #[error(transparent)]
    At(#[from] NoBound),
}

/// Reads `strict`, `snapshot`, `bounded:MS`, `after:TIMESTAMP` or `at:HLC`.
impl FromStr for ReadMode {
    type Err = NoReadMode;

    fn from_str(text: &str) -> Result<Self, NoReadMode> {
        Ok(match text.split_once(':') {
            None if text == "strict" => Self::Strict,
            None if text == "snapshot" => Self::Snapshot,
            Some(("bounded", ms)) => {
                let ms = ms.parse().map_err(|_| NoReadMode::Bounded(ms.to_owned()))?;
                Self::Bounded(Duration::from_millis(ms))
            }
            Some(("after", place)) => Self::After(place.parse()?),
            Some(("at", place)) => Self::At(place.parse()?),
            _ => return Err(NoReadMode::Unknown),
        })
    }
}

/// In the form that [`FromStr`] reads.
impl fmt::Display for ReadMode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Strict => f.write_str("strict"),
            Self::Snapshot => f.write_str("snapshot"),
            Self::Bounded(age) => write!(f, "bounded:{}", age.as_millis()),
            Self::After(place) => write!(f, "after:{place}"),
            Self::At(place) => write!(f, "at:{place}"),
        }
    }
}

/// What to read at a snapshot.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Encode, Decode)]
pub struct Query {
    /// Single keys.
    pub keys: Vec<Key>,
    /// Ranges.
    pub ranges: Vec<Scan>,
}

impl PageEnd {
    /// Returns where two pages end together. `next` is the end of the second page, which belongs to
    /// the query that the first page left over.
    #[must_use]
    pub fn then(self, next: Self) -> Self {
        let is_same_range = next.ranges == 0;
        let within = match (self.within.filter(|_| is_same_range), next.within) {
            (Some((_, before)), Some((last, count))) => Some((last, before + count)),
            (before, next) => next.or(before),
        };
        Self {
            keys: self.keys + next.keys,
            ranges: self.ranges + next.ranges,
            within,
        }
    }
}

impl Query {
    /// Single keys and no ranges.
    pub fn keys(keys: impl IntoIterator<Item = Key>) -> Self {
        Self {
            keys: keys.into_iter().collect(),
            ranges: Vec::new(),
        }
    }

    /// One range and no single keys.
    pub fn scan(scan: Scan) -> Self {
        Self {
            keys: Vec::new(),
            ranges: vec![scan],
        }
    }

    /// The number of keys and ranges. It may be at most
    /// [`QUERY_PARTS_MAX`](crate::limits::QUERY_PARTS_MAX).
    pub fn parts(&self) -> usize {
        self.keys.len() + self.ranges.len()
    }

    /// Returns what is left to read behind a page. `end` must be the end of a page of this query.
    /// Any other end leaves nothing, or a wrong part of the query.
    #[must_use]
    #[doc(hidden)]
    pub fn behind(&self, end: &PageEnd) -> Self {
        let keys = self.keys.get(end.keys..).unwrap_or_default().to_vec();
        let mut ranges = self.ranges.get(end.ranges..).unwrap_or_default().to_vec();
        if let (Some(scan), Some((last, count))) = (ranges.first_mut(), &end.within) {
            scan.range = scan.range.beyond(last, scan.direction);
            scan.limit = scan.limit.saturating_sub(*count);
        }
        Self { keys, ranges }
    }
}

/// Where a page of an answer ended and the next one begins.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct PageEnd {
    /// How many of the query's keys were read.
    pub keys: usize,
    /// How many of its ranges were read whole.
    pub ranges: usize,
    /// The last key that was returned from the range behind those, and how many were returned. None
    /// if the page has nothing from it.
    pub within: Option<(Key, usize)>,
}

/// A range to read at a snapshot.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Encode, Decode)]
pub struct Scan {
    /// The keys.
    pub range: KeyRange,
    /// The maximal number of entries.
    pub limit: usize,
    /// From which end the entries are counted, and in which order they are returned.
    pub direction: Direction,
}

impl Scan {
    /// The first `limit` entries of `range`, ascending.
    pub fn forward(range: KeyRange, limit: usize) -> Self {
        let direction = Direction::Forward;
        Self {
            range,
            limit,
            direction,
        }
    }

    /// The last `limit` entries of `range`, descending.
    pub fn backward(range: KeyRange, limit: usize) -> Self {
        let direction = Direction::Backward;
        Self {
            range,
            limit,
            direction,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_mode_has_a_word() {
        assert_eq!("strict".parse(), Ok(ReadMode::Strict));
        assert_eq!("snapshot".parse(), Ok(ReadMode::Snapshot));
        assert_eq!("bounded:250".parse(), Ok(ReadMode::Bounded(Duration::from_millis(250))));
        assert!(matches!("after:5.1@n2".parse(), Ok(ReadMode::After(_))));
        assert!(matches!("at:5.1".parse(), Ok(ReadMode::At(_))));
        for text in [
            "strict",
            "snapshot",
            "bounded:250",
            "after:63158400025.1@n2",
            "at:63158400025.1",
        ] {
            assert_eq!(
                text.parse::<ReadMode>().map(|mode| mode.to_string()).as_deref(),
                Ok(text)
            );
        }
        for text in ["loose", "bounded", "bounded:x", "at:5", "after:5.1"] {
            assert!(text.parse::<ReadMode>().is_err(), "{text}");
        }
    }
}
