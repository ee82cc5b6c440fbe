//! The entries of one row, as the rule of its table gives them.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::share::{Amount, Share, is_share};
use super::{KeyEnums, KeyType, Table, TableKey};
use crate::codec::{
    Annexed, Dialect, EncodeError, Lent, Reusable, Spares, empty_row, inexactly, is_same_name, takes_shortcuts,
    without_annex,
};
use crate::key::{KEPT_BYTES_MAX, Key, Value};
use crate::thunk::Evaluation;
use crate::thunk::schema::probe::Probed;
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
    pub(super) is_online: bool,
    pub(super) key_type: fn(&mut Vec<u8>),
    pub(super) key_fields: fn(&mut Vec<&'static str>),
    pub(super) key_enums: fn(&mut KeyEnums),
    /// The names of the types of its keys and values.
    pub(super) type_names: fn() -> &'static str,
    /// `None` if its rule is handwritten.
    pub(super) derived: Option<Derived>,
    /// `None` unless it is a total, or the ranks of one.
    pub(super) summed: Option<Summed>,
}

/// What `#[derive(Row)]` knows of the rule of an index.
#[doc(hidden)]
#[derive(Clone, Copy, Debug)]
pub struct Derived {
    /// The fields of the key. Of an index that the catalog cannot declare, it has none.
    pub fields: &'static [&'static str],
    pub is_unique: bool,
    pub is_sparse: bool,
    pub expires: bool,
    /// Gives the name of the table to which the field refers, which may be the row's own.
    pub parent: Option<fn() -> &'static str>,
    /// Whether that field is an `Option` of the parent's key.
    pub is_optional: bool,
    /// Whether the key of a total begins with the same field as that of the row.
    pub begins_like_row: bool,
    /// The field that a total sums, unless it only counts.
    pub summed: Option<&'static str>,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Summed {
    /// The table in whose row of the catalog its readers look for it.
    pub(super) table: &'static str,
    pub(super) is_decimal: bool,
    pub(super) ranks: Option<&'static str>,
    pub(super) is_ranks: bool,
    pub(super) row_type: fn() -> Probed,
}

impl PartialEq for Index {
    fn eq(&self, other: &Self) -> bool {
        (self.name, self.version) == (other.name, other.version)
    }
}

impl Eq for Index {}

impl Index {
    /// The same index, for whose first build no write waits. If it is unique, a duplicate of a row
    /// that the build has not reached then commits, and the build fails.
    #[must_use]
    pub const fn online(self) -> Self {
        Self {
            is_online: true,
            ..self
        }
    }

    #[doc(hidden)]
    #[must_use]
    pub const fn derived(self, derived: Derived) -> Self {
        Self {
            derived: Some(derived),
            ..self
        }
    }

    /// Whether it is a total whose keys begin with the first component of the row's key.
    pub(super) fn begins_with_partition(&self) -> bool {
        self.derived.is_some_and(|derived| derived.begins_like_row)
    }

    /// Whether a stored row can say all that these indexes have of it, without the table's code.
    #[inline]
    pub(super) fn need_no_code(all: &[Self]) -> bool {
        let has_fields = |index: &Self| index.derived.as_ref().is_some_and(|derived| !derived.fields.is_empty());
        !all.is_empty() && all.iter().all(|index| has_fields(index) || index.summed.is_some())
    }
}

/// Adds the entries of a row, from its key and its value.
pub(super) type EntriesOf<K, V> = fn(<K as TableKey>::Borrowed<'_>, &V, &mut IndexEntries);

/// The entries of one row.
#[derive(Debug, Default)]
pub struct IndexEntries {
    /// `None` until the first entry.
    list: Option<Lent<EntryList>>,
    ends: Option<Hlc>,
    /// Why one of the entries cannot be written.
    pub(super) fault: Option<Box<Abort>>,
    /// The indexes whose entries are wanted; `None` for all.
    only: Option<Arc<[&'static str]>>,
    is_end_only: bool,
}

/// Most writes leave the entries of their row as they are. So keys and values are allocated only
/// for the entries that are written.
#[derive(Debug, Default)]
struct EntryList {
    keys: Vec<u8>,
    /// With the position of each key, and ascending by key. A row has few, for which a tree would
    /// cost more than it saves.
    entries: Vec<(Range<usize>, Entry)>,
}

#[derive(Debug)]
pub(super) struct Entry {
    pub(super) index: &'static str,
    content: Content,
    pub(super) kind: Kind,
}

#[derive(Debug)]
enum Content {
    /// `()`, under keys of the type that this function describes.
    Empty(fn(&mut Vec<u8>)),
    Encoded(Value),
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
    /// No entry, but the link by which the row lists its [`Share`] of a total.
    Share,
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
    #[inline(always)]
    pub fn add<K: TableKey>(&mut self, index: Table<K, ()>, key: K::Borrowed<'_>) {
        if self.wants(index.name()) {
            self.insert(&index, key, &(), Kind::Plain);
        }
    }

    /// Adds an entry that no other row may have: the row has this key in `index`. The entry holds
    /// `value`, which is mostly the key of the row.
    #[inline(always)]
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
    #[inline]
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

    /// Adds `amount` to the row's share of the total with this key.
    pub(super) fn add_share(&mut self, index: &'static str, key: &[u8], amount: Amount) {
        let list = &mut **self.list.get_or_insert_default();
        let amount_at = |(link, _): &(Range<usize>, Entry)| {
            let share = Share::of(&list.keys[link.clone()])?;
            (share.key == key).then_some(share.amount)
        };
        let mut all = list.entries.iter().enumerate();
        let earlier = all.find_map(|(position, entry)| Some((position, amount_at(entry)?)));
        let mut sum = Some(amount);
        if let Some((position, earlier)) = earlier {
            list.entries.remove(position);
            sum = earlier.plus(amount);
        }
        let Some(amount) = sum else {
            let fault = Abort::Malformed(format!("the total {} would overflow", Key::new(key)));
            self.fault.get_or_insert(Box::new(fault));
            return;
        };
        let start = list.keys.len();
        Share { key, amount }.append_to(&mut list.keys);
        let entry = Entry {
            index,
            content: Content::Empty(<()>::describe),
            kind: Kind::Share,
        };
        list.insert(start, entry);
    }

    #[inline(always)]
    pub(super) fn wants(&self, index: &'static str) -> bool {
        !self.is_end_only && self.only.as_ref().is_none_or(|only| only.contains(&index))
    }

    /// In place, this needs only a few fields of the constant `index`, and no copy of it.
    #[inline(always)]
    fn insert<K: TableKey, V: Serialize + DeserializeOwned>(
        &mut self,
        index: &Table<K, V>,
        key: K::Borrowed<'_>,
        value: &V,
        kind: Kind,
    ) {
        let list = &mut **self.list.get_or_insert_default();
        let start = list.keys.len();
        super::begin(index.name, &mut list.keys);
        K::encode(key, &mut list.keys);
        // Nearly all entries are empty, and that encoding needs no check.
        let content = match std::any::type_name::<V>() == "()" && index.version == 1 && takes_shortcuts() {
            true => Ok(Content::Empty(index.key_type)),
            false => (*index).encode_entry(value).map(Content::Encoded),
        };
        match content {
            Ok(content) => {
                let index = index.name();
                list.insert(start, Entry { index, content, kind });
            }
            Err(error) => {
                let fault = unwritable(&list.keys[start..], error);
                self.fault.get_or_insert(fault);
            }
        }
    }

    /// The entries with their keys, ascending.
    #[inline]
    pub(super) fn iter(&self) -> impl ExactSizeIterator<Item = (&[u8], &Entry)> {
        let (keys, entries) = (self.list.as_ref()).map_or((&[][..], &[][..]), |list| (&list.keys, &list.entries));
        entries.iter().map(move |(key, entry)| (&keys[key.clone()], entry))
    }

    /// The entries without their keys.
    #[inline]
    pub(super) fn values(&self) -> impl Iterator<Item = &Entry> {
        let entries = self.list.as_ref().map_or(&[][..], |list| &list.entries);
        entries.iter().map(|(_, entry)| entry)
    }

    #[inline]
    pub(super) fn retain(&mut self, is_kept: impl Fn(&Entry) -> bool) {
        if !self.values().all(&is_kept)
            && let Some(list) = &mut self.list
        {
            list.entries.retain(|(_, entry)| is_kept(entry));
        }
    }

    pub(super) fn remove(&mut self, key: &[u8]) {
        if let Some(list) = &mut self.list
            && let Ok(position) = list.position(key)
        {
            list.entries.remove(position);
        }
    }

    /// The entry with the key of these bytes.
    pub(super) fn get(&self, key: &[u8]) -> Option<&Entry> {
        let list = self.list.as_ref()?;
        Some(&list.entries[list.position(key).ok()?].1)
    }

    pub(super) fn has(&self, key: &[u8]) -> bool {
        self.get(key).is_some()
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

    /// Replaces the entries `before` by these, as the release before did: it takes for granted that
    /// the row had exactly those, and that a unique entry with the right value is its own.
    pub(super) fn write_blindly(mut self, before: &Self, evaluation: &mut Evaluation<'_>) -> Result<(), Abort> {
        // No table that the catalog has with totals is written in this way.
        self.retain(|entry| entry.kind != Kind::Share);
        if let Some(fault) = self.fault {
            return Err(*fault);
        }
        for (key, entry) in self.iter() {
            if entry.kind == Kind::Unique
                && !before.has(key)
                && let key = Key::new(key)
                && evaluation.get(&key)?.is_some_and(|found| !entry.has_value_of(&found))
            {
                return Err(entry.taken(&key));
            }
        }
        for (key, _) in before.iter().filter(|(key, _)| !self.has(key) && !is_share(key)) {
            evaluation.delete_in_table(&Key::new(key))?;
        }
        for (key, entry) in self.iter() {
            if before.get(key) != Some(entry) {
                evaluation.put_in_table(&Key::new(key), Value::new(entry.plain()))?;
            }
        }
        Ok(())
    }
}

#[cold]
fn unwritable(key: &[u8], error: EncodeError) -> Box<Abort> {
    Box::new(Abort::Malformed(format!("the entry for {}: {error}", Key::new(key))))
}

thread_local! {
    static SPARES: Spares<EntryList> = const { Spares::new() };
}

impl Reusable for EntryList {
    #[inline]
    fn with_spares<R>(work: impl FnOnce(&Spares<Self>) -> R) -> Option<R> {
        SPARES.try_with(work).ok()
    }

    fn is_small(&self) -> bool {
        self.keys.len().max(size_of_val(&*self.entries)) <= KEPT_BYTES_MAX
    }

    fn clear(&mut self) {
        self.keys.clear();
        self.entries.clear();
    }
}

impl EntryList {
    /// Adds or replaces the entry whose key is the end of `keys` from `start` on.
    #[inline]
    fn insert(&mut self, start: usize, entry: Entry) {
        let key = start..self.keys.len();
        if self.entries.is_empty() {
            return self.entries.push((key, entry));
        }
        match self.position(&self.keys[start..]) {
            Ok(position) => self.entries[position].1 = entry,
            Err(position) => self.entries.insert(position, (key, entry)),
        }
    }

    #[inline]
    fn position(&self, key: &[u8]) -> Result<usize, usize> {
        self.entries
            .binary_search_by(|(other, _)| self.keys[other.clone()].cmp(key))
    }
}

impl<K, V: Serialize + DeserializeOwned> Table<K, V> {
    fn encode_entry(self, value: &V) -> Result<Value, EncodeError> {
        // Entries are built again and never converted, so they need no details.
        let _inexact = inexactly();
        // A record of level 2 fails for a value that has no plain encoding.
        let encoded = self.encode_value(value)?;
        match Dialect::spoken() {
            Dialect::Current => Ok(encoded),
            _ => self.encode_row(value),
        }
    }
}

impl PartialEq for Entry {
    #[inline]
    fn eq(&self, other: &Self) -> bool {
        // One function may have several addresses.
        let has_same_function = matches!(
            (&self.content, &other.content),
            (Content::Empty(one), Content::Empty(other)) if std::ptr::fn_addr_eq(*one, *other)
        );
        self.is_in(other.index) && self.kind == other.kind && (has_same_function || self.value() == other.value())
    }
}

impl Entry {
    #[inline]
    pub(super) fn is_in(&self, index: &str) -> bool {
        is_same_name(self.index.as_bytes(), index.as_bytes())
    }

    /// What describes the type of its key, if it has no value and neither ends nor sums the row.
    #[inline]
    pub(super) fn key_type_if_plain(&self) -> Option<fn(&mut Vec<u8>)> {
        match (&self.content, self.kind) {
            (Content::Empty(key_type), Kind::Plain | Kind::Unique) => Some(*key_type),
            _ => None,
        }
    }

    /// The value without a link to its row.
    pub(super) fn value(&self) -> Value {
        match &self.content {
            Content::Empty(key_type) => empty_row(*key_type, None, None),
            Content::Encoded(value) => value.clone(),
        }
    }

    /// The value that is stored for `row`; `None` if it has no annex in which to name that.
    pub(super) fn linked(&self, expiry: Option<Hlc>, row: &Key) -> Option<Value> {
        match &self.content {
            Content::Empty(key_type) => Some(empty_row(*key_type, expiry, Some(row.as_bytes()))),
            Content::Encoded(value) => Some(Annexed::of(value.as_bytes())?.with(expiry, [row])),
        }
    }

    fn plain(&self) -> &[u8] {
        match &self.content {
            Content::Empty(_) => &[],
            Content::Encoded(value) => without_annex(value.as_bytes()),
        }
    }

    /// Whether a stored entry has this entry's value, whatever its annex says.
    pub(super) fn has_value_of(&self, stored: &Value) -> bool {
        without_annex(stored.as_bytes()) == self.plain()
    }

    pub(super) fn taken(&self, key: &Key) -> Abort {
        let (table, key) = (self.index.to_owned(), key.clone());
        Abort::because(&Taken { table, key })
    }

    /// The same abort, with the typed key in its text. Records of the release before keep the raw
    /// one.
    pub(super) fn taken_in_words(&self, key: &Key) -> Abort {
        let (mut abort, value) = (self.taken(key), self.value());
        if let (Abort::Declined { text, .. }, Some(entry)) = (&mut abort, Annexed::of(value.as_bytes())) {
            *text = text.replace(&key.to_string(), &KeyType(entry.key_type).show(key));
        }
        abort
    }
}
