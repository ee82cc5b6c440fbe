//! Pages of rows, and the positions between them.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::codec::table_in;
use crate::key::{Direction, Key, Value};
use crate::limits::KEY_BYTES_MAX;
use crate::query::Scan;

/// Some rows of a scan.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Page<K, V> {
    /// The rows with their keys, in the order of the scan.
    pub rows: Vec<(K, V)>,
    /// Where the next page begins; `None` if no row follows.
    pub next: Option<Cursor>,
}

/// The position behind a row in a table or an index.
///
/// It names a key and no snapshot, so it never expires. As text it is safe in a URL, and it reveals
/// that key. No cursor takes a scan out of its range.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Cursor {
    pub(super) last: Key,
    pub(super) direction: Direction,
    /// That of the index; 0 in a table.
    pub(super) version: u32,
}

/// A text is no cursor, or a cursor is not one of the scan.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid cursor: {0}; start again without one")]
#[non_exhaustive]
pub struct InvalidCursor(&'static str);

impl Cursor {
    /// The rows of `scan` up to this position, however many there are. A live page that is pinned
    /// in this way neither overlaps the next one nor leaves a gap.
    #[must_use]
    pub fn ending(&self, scan: Scan) -> Scan {
        Scan {
            range: scan.range.through(&self.last, scan.direction).within(&scan.range),
            limit: usize::MAX,
            ..scan
        }
    }

    /// Takes what lies before this position out of `scan`.
    pub(super) fn resume(&self, scan: &mut Scan) -> Result<(), InvalidCursor> {
        if self.direction != scan.direction {
            return Err(InvalidCursor("it belongs to a scan in the other direction"));
        } else if table_in(self.last.as_bytes()) != table_in(scan.range.start().as_bytes()) {
            return Err(InvalidCursor("it belongs to another table or index"));
        }
        scan.range = scan.range.beyond(&self.last, scan.direction).within(&scan.range);
        Ok(())
    }

    pub(super) fn check_version(&self, version: u32) -> Result<(), InvalidCursor> {
        (self.version == version)
            .then_some(())
            .ok_or(InvalidCursor("the index has changed since"))
    }
}

impl fmt::Display for Cursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let direction = if self.direction == Direction::Forward { 'f' } else { 'b' };
        write!(
            f,
            "{direction}{}-{}",
            self.version,
            Value::new(self.last.as_bytes()).hex()
        )
    }
}

impl FromStr for Cursor {
    type Err = InvalidCursor;

    fn from_str(text: &str) -> Result<Self, InvalidCursor> {
        let parse = |letter: char, direction| {
            let (version, last) = text
                .strip_prefix(letter)?
                .split_once('-')
                .filter(|(_, last)| last.len() <= 2 * KEY_BYTES_MAX)?;
            Some(Self {
                last: Key::new(Value::from_hex(last)?.as_bytes()),
                direction,
                version: version.parse().ok()?,
            })
        };
        parse('f', Direction::Forward)
            .or_else(|| parse('b', Direction::Backward))
            .ok_or(InvalidCursor("it is not the `next` of a page"))
    }
}

impl Serialize for Cursor {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&self.to_string())
    }
}

impl<'de> Deserialize<'de> for Cursor {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer)?
            .parse()
            .map_err(serde::de::Error::custom)
    }
}
