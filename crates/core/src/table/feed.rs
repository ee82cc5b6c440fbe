//! A feed of a table's changes as a program names it, and the mark of a batch.

use std::fmt;
use std::marker::PhantomData;
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::Table;
use crate::encoding::{Decode, Encode};
use crate::feed::keys::is_name;
use crate::feed::{BatchId, Progress, decoded, encoded};
use crate::key::{Key, Value};
use crate::thunk::{Registry, RegistryError};

/// A durable feed of a table's changes, for one consumer that may be away for days.
///
/// Define it as a constant, and read it with `Plimsoll::consume`. `guide::feeds` has an example.
pub struct Feed<K, V> {
    name: &'static str,
    /// Only for decoding: it lacks the rule of the indexes.
    pub(crate) table: Table<K, V>,
}

impl<K, V> Feed<K, V> {
    /// The feed with this name.
    ///
    /// # Panics
    ///
    /// The name is not of the form that [`Table::new`] demands.
    pub const fn new<I: Copy>(name: &'static str, table: Table<K, V, I>) -> Self {
        assert!(
            is_name(name),
            "the name of a feed is 1 to limits::TABLE_NAME_BYTES_MAX bytes of visible ASCII"
        );
        let table = Table {
            name: table.name,
            indexes: (),
            own_rule: None,
            declared: &[],
            key_type: table.key_type,
            key_fields: table.key_fields,
            key_enums: table.key_enums,
            row_fields: table.row_fields,
            key_row_fields: table.key_row_fields,
            encode_own_key: table.encode_own_key,
            partition: table.partition,
            version: table.version,
            history_s: table.history_s,
            older: table.older,
            types: PhantomData,
        };
        Self { name, table }
    }

    /// The name of the feed.
    pub const fn name(&self) -> &'static str {
        self.name
    }
}

impl<K, V> Clone for Feed<K, V> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<K, V> Copy for Feed<K, V> {}

impl<K, V> fmt::Debug for Feed<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Feed").field(&self.name).field(&self.table).finish()
    }
}

impl Registry {
    /// Adds a feed, which offers it to HTTP clients and generated types under its name. It costs
    /// nothing until it is first consumed.
    ///
    /// # Errors
    ///
    /// A feed of this name is registered already.
    pub fn feed<K, V>(&mut self, feed: Feed<K, V>) -> Result<&mut Self, RegistryError> {
        if self.feeds.contains_key(feed.name) {
            return Err(RegistryError::FeedTwice(feed.name));
        }
        self.feeds.insert(feed.name, (feed.table.name, feed.table.key_type()));
        Ok(self)
    }
}

/// Where a feed goes on after a batch. A consumer stores it with the batch's rows, as text or
/// through serde.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct FeedMark(#[doc(hidden)] pub MarkParts);

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MarkParts {
    pub batch: BatchId,
    pub groups: u8,
    pub upto: Progress,
    /// The last row of a walk over the table, until that is complete.
    pub copied: Option<Key>,
    pub sink: SinkHistory,
    /// Whether the feed's state was renewed after the batch's snapshot, and before its delivery.
    pub is_confirmed: bool,
}

/// What the marks of one sink pass on to each other.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SinkHistory {
    /// The outline of a type that has dropped fields of the sink's rows.
    pub partial_reader: Option<u64>,
    /// The position at which the sink has started over, if the feed itself has not.
    pub started_over_at: Option<u64>,
}

/// A mark's content. Notes follow it only if there are any, so that 0.4.0 reads the usual mark.
type Content = (BatchId, u8, Progress, Option<Key>);

/// The order of the variants is their format.
#[derive(Encode, Decode)]
enum Note {
    PartialReader(u64),
    StartedOverAt(u64),
    Confirmed,
}

impl MarkParts {
    fn to_bytes(&self) -> Value {
        let content: Content = (self.batch, self.groups, self.upto, self.copied.clone());
        let mut notes = Vec::from_iter(self.sink.partial_reader.map(Note::PartialReader));
        notes.extend(self.sink.started_over_at.map(Note::StartedOverAt));
        if self.is_confirmed {
            notes.push(Note::Confirmed);
        }
        if notes.is_empty() {
            encoded(&content)
        } else {
            encoded(&(content, notes))
        }
    }

    fn from_bytes(bytes: &Value) -> Option<Self> {
        let noted: Option<(Content, Vec<Note>)> = decoded(bytes);
        let ((batch, groups, upto, copied), notes) = noted.or_else(|| Some((decoded(bytes)?, Vec::new())))?;
        let mut sink = SinkHistory::default();
        let mut is_confirmed = false;
        for note in notes {
            match note {
                Note::PartialReader(outline) => sink.partial_reader = Some(outline),
                Note::StartedOverAt(position) => sink.started_over_at = Some(position),
                Note::Confirmed => is_confirmed = true,
            }
        }
        Some(Self {
            batch,
            groups,
            upto,
            copied,
            sink,
            is_confirmed,
        })
    }
}

/// A text that is not a [`FeedMark`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid or truncated feed mark; pass the whole `mark` of a batch, or none to start over")]
#[non_exhaustive]
pub struct InvalidFeedMark;

impl FeedMark {
    /// A random number that changes whenever the feed starts over.
    pub fn generation(&self) -> u64 {
        let generation = self.0.batch.generation;
        let started_over_at = self.0.sink.started_over_at;
        started_over_at.map_or(generation, |position| {
            xxh3_64_with_seed(&position.to_le_bytes(), generation)
        })
    }

    /// The number of the batch in its generation, from 1 on.
    pub fn position(&self) -> u64 {
        let position = self.0.batch.position;
        let started_over_at = self.0.sink.started_over_at;
        started_over_at.map_or(position, |first| position.saturating_sub(first).saturating_add(1))
    }
}

/// The generation, the position, the content and a checksum, in hexadecimal between dots.
impl fmt::Display for FeedMark {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (generation, position, content) = (self.generation(), self.position(), self.0.to_bytes());
        let checksum = xxh3_64(content.as_bytes()) as u32;
        write!(f, "{generation:x}.{position:x}.{}.{checksum:x}", content.hex())
    }
}

impl FromStr for FeedMark {
    type Err = InvalidFeedMark;

    fn from_str(text: &str) -> Result<Self, InvalidFeedMark> {
        let text = text.trim_start_matches('\u{feff}').trim();
        let content = text.split('.').nth(2).and_then(Value::from_hex);
        let mark = content.as_ref().and_then(MarkParts::from_bytes).map(Self);
        mark.filter(|mark| mark.to_string() == text).ok_or(InvalidFeedMark)
    }
}

impl From<FeedMark> for String {
    fn from(mark: FeedMark) -> Self {
        mark.to_string()
    }
}

impl TryFrom<String> for FeedMark {
    type Error = InvalidFeedMark;

    fn try_from(text: String) -> Result<Self, InvalidFeedMark> {
        text.parse()
    }
}
