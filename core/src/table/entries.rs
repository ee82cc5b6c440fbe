//! The entries of one row, as the rule of its table gives them.

use std::sync::Arc;
use std::time::Duration;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::{KeyType, Table, TableKey, with_buffer};
use crate::codec::{Annexed, Dialect, EncodeError, empty_row, inexactly, without_annex};
use crate::key::{Key, Value};
use crate::thunk::Evaluation;
use crate::time::Hlc;
use crate::transaction::Abort;

/// The entry of an end holds the end rounded up to a multiple of this. So a thunk that computes the
/// end from its own time needs the same key for a while, and that key can be found.
const ENDS_EVERY: Duration = Duration::from_secs(8);

/// An index as its table [declares](Table::declaring) it.
#[derive(Clone, Copy, Debug)]
pub struct Index {
    pub(crate) name: &'static str,
    pub(super) version: u32,
    pub(super) is_retired: bool,
    pub(super) key_type: fn(&mut Vec<u8>),
    pub(super) key_fields: fn(&mut Vec<&'static str>),
    /// The names of the types of its keys and values.
    pub(super) type_names: fn() -> &'static str,
}

impl PartialEq for Index {
    fn eq(&self, other: &Self) -> bool {
        (self.name, self.version, self.is_retired) == (other.name, other.version, other.is_retired)
    }
}

impl Eq for Index {}

impl Index {
    /// The same index, to be dropped. It is kept up to date until every member has this definition.
    #[must_use]
    pub const fn retired(self) -> Self {
        Self {
            is_retired: true,
            ..self
        }
    }
}

/// Adds the entries of a row, from its key and its value.
pub(super) type EntriesOf<K, V> = fn(<K as TableKey>::Borrowed<'_>, &V, &mut IndexEntries);

/// The entries of one row.
#[derive(Debug, Default)]
pub struct IndexEntries {
    /// Ascending by key. A row has few, for which a tree would cost more than it saves.
    pub(super) all: Vec<(Key, Entry)>,
    ends: Option<Hlc>,
    /// Why one of the entries cannot be written.
    pub(super) fault: Option<Abort>,
    /// The indexes whose entries are wanted; `None` for all.
    only: Option<Arc<[&'static str]>>,
    is_end_only: bool,
}

#[derive(Debug, PartialEq)]
pub(super) struct Entry {
    pub(super) index: &'static str,
    pub(super) value: Value,
    pub(super) kind: Kind,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Kind {
    Plain,
    /// No other row may have the same key in this table.
    Unique,
    End,
    /// An end that lies beyond the range of timestamps. Only a record of the release before writes
    /// it, under a time that has wrapped around.
    Wrapped,
}

/// Another row already has an entry that only one row may have. A transaction that writes such a
/// row is refused with this reason, see
/// `SubmitError::reason`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("another row has the key {key}, which only one may have")]
pub struct Taken {
    /// The name of the table that holds the entry.
    pub table: String,
    /// The key of the entry.
    pub key: Key,
}

impl IndexEntries {
    /// Adds an entry: the row has this key in `index`.
    #[inline]
    pub fn add<K: TableKey>(&mut self, index: Table<K, ()>, key: K::Borrowed<'_>) {
        if self.wants(index.name()) {
            self.insert(&index, key, &(), Kind::Plain);
        }
    }

    /// Adds an entry that no other row may have: the row has this key in `index`. The entry holds
    /// `value`, which is mostly the key of the row.
    #[inline]
    pub fn unique<K: TableKey, V: Serialize + DeserializeOwned>(
        &mut self,
        index: Table<K, V>,
        key: K::Borrowed<'_>,
        value: &V,
    ) {
        if self.wants(index.name()) {
            self.insert(&index, key, value, Kind::Unique);
        }
    }

    /// Ends the row: from the timestamp `at` on, no reader sees it or its entries, and the
    /// database collects them soon after. [`Hlc::MAX`] never comes. `key` is the key of the row.
    ///
    /// `ends` is an index of the rows by their end, rounded up to eight seconds.
    pub fn ends<K: TableKey>(&mut self, ends: Table<(Hlc, K), ()>, at: Hlc, key: K::Borrowed<'_>) {
        self.ends = Some(self.ends.map_or(at, |end| end.min(at)));
        let after_ms = (at.unix_millis() + 1).next_multiple_of(ENDS_EVERY.as_millis() as u64);
        let (after, kind) = match after_ms.checked_sub(Hlc::MAX.unix_millis() + 1) {
            None => (Hlc::from_unix_millis(after_ms), Kind::End),
            Some(beyond_ms) => (Hlc::ZERO.plus(Duration::from_millis(beyond_ms)), Kind::Wrapped),
        };
        if self.wants(ends.name()) {
            self.insert(&ends, (after, key), &(), kind);
        }
    }

    #[inline]
    fn wants(&self, index: &'static str) -> bool {
        !self.is_end_only && self.only.as_ref().is_none_or(|only| only.contains(&index))
    }

    fn insert<K: TableKey, V: Serialize + DeserializeOwned>(
        &mut self,
        index: &Table<K, V>,
        key: K::Borrowed<'_>,
        value: &V,
        kind: Kind,
    ) {
        let key = index.key(key);
        // Entries are built again and never converted, so they need no details.
        let _inexact = inexactly();

        match index.encode_entry(value) {
            Ok(value) => {
                let entry = Entry {
                    index: index.name(),
                    value,
                    kind,
                };
                match self.position(key.as_bytes()) {
                    Ok(position) => self.all[position].1 = entry,
                    Err(position) => self.all.insert(position, (key, entry)),
                }
            }
            Err(error) => {
                let fault = Abort::Malformed(format!("the entry for {key}: {error}"));
                self.fault.get_or_insert(fault);
            }
        }
    }

    fn position(&self, key: &[u8]) -> Result<usize, usize> {
        self.all.binary_search_by(|(other, _)| other.as_bytes().cmp(key))
    }

    /// The entry with the key of these bytes.
    pub(super) fn get(&self, key: &[u8]) -> Option<&Entry> {
        Some(&self.all[self.position(key).ok()?].1)
    }

    pub(super) fn has(&self, key: &Key) -> bool {
        self.position(key.as_bytes()).is_ok()
    }

    /// Entries that note nothing but the end of the row.
    #[inline]
    pub(super) fn end_only() -> Self {
        Self {
            is_end_only: true,
            ..Self::default()
        }
    }

    /// Entries that note only those in these indexes.
    pub(super) fn only_in(indexes: &Arc<[&'static str]>) -> Self {
        Self {
            only: Some(Arc::clone(indexes)),
            ..Self::default()
        }
    }

    /// When the row ends, if it does.
    #[inline]
    pub(super) fn end(&self) -> Option<Hlc> {
        self.ends
    }

    pub(super) fn into_keys(self) -> impl Iterator<Item = Key> {
        self.all.into_iter().map(|(key, _)| key)
    }

    /// Replaces the entries `before` by these, as the release before did: it takes for granted that
    /// the row had exactly those, and that a unique entry with the right value is its own.
    pub(super) fn write_blindly(self, before: &Self, evaluation: &mut Evaluation<'_>) -> Result<(), Abort> {
        if let Some(fault) = self.fault {
            return Err(fault);
        }
        for (key, entry) in &self.all {
            if entry.kind == Kind::Unique
                && !before.has(key)
                && evaluation.get(key)?.is_some_and(|found| !entry.has_value_of(&found))
            {
                return Err(entry.taken(key));
            }
        }
        for (key, _) in before.all.iter().filter(|(key, _)| !self.has(key)) {
            evaluation.delete(key)?;
        }
        for (key, entry) in self.all {
            if before.get(key.as_bytes()) != Some(&entry) {
                evaluation.put(&key, Value::new(without_annex(entry.value.as_bytes())))?;
            }
        }
        Ok(())
    }
}

impl<K, V: Serialize + DeserializeOwned> Table<K, V> {
    fn encode_entry(&self, value: &V) -> Result<Value, EncodeError> {
        // Nearly all entries are empty, and that encoding needs no check.
        if std::any::type_name::<V>() == "()" && self.version == 1 {
            return Ok(with_buffer(|key_type| {
                (self.key_type)(key_type);
                empty_row(key_type)
            }));
        }
        // A record of level 2 fails for a value that has no plain encoding.
        let encoded = self.encode_value(value)?;
        match Dialect::spoken() {
            Dialect::Current => Ok(encoded),
            _ => Ok(self.encode_row(value)?.value),
        }
    }
}

impl Entry {
    /// Whether a stored entry has this entry's value, whatever its annex says.
    pub(super) fn has_value_of(&self, stored: &Value) -> bool {
        without_annex(stored.as_bytes()) == without_annex(self.value.as_bytes())
    }

    pub(super) fn taken(&self, key: &Key) -> Abort {
        let (table, key) = (self.index.to_owned(), key.clone());
        Abort::because(&Taken { table, key })
    }

    /// The same abort, with the typed key in its text. Records of the release before keep the raw
    /// one.
    pub(super) fn taken_in_words(&self, key: &Key) -> Abort {
        let mut abort = self.taken(key);
        if let (Abort::Declined { text, .. }, Some(entry)) = (&mut abort, Annexed::of(self.value.as_bytes())) {
            *text = text.replace(&key.to_string(), &KeyType(entry.key_type).show(key));
        }
        abort
    }
}
