//! Entries that a table keeps in other tables together with its rows: secondary indexes, unique
//! indexes, and ends of rows.
//! Tests: `tests/table/index.rs`, and under faults `sim/tests/found.rs`.

use std::fmt;
use std::marker::PhantomData;

use super::entries::{Derived, EntriesOf};
pub use super::entries::{Index, IndexEntries, Taken};
use super::share::Share;
use super::{Table, TableKey};
use crate::key::Key;

/// A table whose rows have entries in other tables. [`Table::indexed`] makes it.
///
/// An index is a table like any other, and is read like one. The table of the rows maintains it.
/// Each write of a row deletes the entries of the old row and writes those of the new row, in the
/// same transaction. So a snapshot never shows a row without its entries, or an entry without its
/// row. Entries [expire](IndexEntries::ends) with their row.
///
#[cfg_attr(not(doctest), doc = include_str!("examples/index.md"))]
pub type IndexedTable<K, V> = Table<K, V, Indexes<K, V>>;

/// The rule of an [`IndexedTable`].
pub struct Indexes<K: TableKey, V>(EntriesOf<K, V>);

/// What a table does with its rows: nothing more, or it keeps entries in other tables.
pub trait Indexing<K: TableKey, V>: Copy + sealed::Sealed {
    /// Whether a row can have entries.
    const HAS_ENTRIES: bool;

    /// The entries of a row.
    fn entries(self, key: K::Borrowed<'_>, value: &V) -> IndexEntries {
        let mut entries = IndexEntries::default();
        self.rule().inspect(|rule| rule(key, value, &mut entries));
        entries
    }

    /// The function that adds them.
    #[doc(hidden)]
    fn rule(self) -> Option<EntriesOf<K, V>>;
}

mod sealed {
    /// Only the two types below implement the trait.
    pub trait Sealed {}

    impl Sealed for () {}
    impl<K: super::TableKey, V> Sealed for super::Indexes<K, V> {}
}

impl<K: TableKey, V> Table<K, V> {
    /// The same table, which also keeps entries in other tables for its rows: see [the
    /// module](self).
    ///
    /// `entries` adds the entries of one row. They must follow from the row alone. To have
    /// them built for rows that exist, and again when the function changes,
    /// [declare](Table::declaring) the indexes and register the table.
    pub const fn indexed(self, entries: EntriesOf<K, V>) -> IndexedTable<K, V> {
        Table {
            name: self.name,
            indexes: Indexes(entries),
            own_rule: self.own_rule,
            declared: self.declared,
            key_type: self.key_type,
            key_fields: self.key_fields,
            key_enums: self.key_enums,
            row_fields: self.row_fields,
            key_row_fields: self.key_row_fields,
            encode_own_key: self.encode_own_key,
            version: self.version,
            history_s: self.history_s,
            older: self.older,
            partition: self.partition,
            types: PhantomData,
        }
    }
}

impl<K, V> Table<K, V> {
    /// This table as an index of another one. Raise `version` whenever the rule for its entries
    /// changes, so that they are built again.
    pub const fn index(&self, version: u32) -> Index {
        Index {
            name: self.name,
            version,
            is_online: false,
            type_names: std::any::type_name::<(K, V)>,
            key_type: self.key_type,
            key_fields: self.key_fields,
            key_enums: self.key_enums,
            derived: None,
            summed: None,
        }
    }
}

#[doc(hidden)]
impl<K, V> Table<K, V> {
    /// The table of a derived row, of whose fields these make the key.
    pub const fn keyed_by(
        self,
        key: &'static [&'static str],
        all: &'static [&'static str],
        encode_own_key: fn(&V, &mut Vec<u8>),
    ) -> Self {
        Self {
            row_fields: all,
            key_row_fields: key,
            encode_own_key: Some(encode_own_key),
            ..self
        }
    }

    /// Whether a field of a derived row says when it expires.
    pub const fn has_expiring_rows(&self) -> bool {
        let mut rest = self.declared;
        while let [index, others @ ..] = rest {
            if matches!(index.derived, Some(Derived { expires: true, .. })) {
                return true;
            }
            rest = others;
        }
        false
    }

    /// The table of a derived row with these indexes.
    pub const fn with_own_rule(self, rule: fn(&V, &mut IndexEntries), declared: &'static [Index]) -> Self {
        Self {
            own_rule: Some(rule),
            declared,
            ..self
        }
    }
}

impl<K: TableKey, V> IndexedTable<K, V> {
    /// The same table, which names all tables in which it keeps entries, that of the ends too. Only
    /// then can it be registered.
    #[must_use]
    pub const fn declaring(self, indexes: &'static [Index]) -> Self {
        Self {
            declared: indexes,
            ..self
        }
    }

    /// The key of a row and the keys of its entries. A thunk that declares its keys needs them to
    /// write a row where there was none. To change or delete a row, a thunk also needs the entries
    /// of the old row: let the keys of such a thunk be [found](crate::thunk::Thunk::FINDS_KEYS).
    pub fn keys(&self, key: K::Borrowed<'_>, value: &V) -> Vec<Key> {
        let entries = self.entries(key, value);
        with_keys_of(self.key(key), &entries)
    }
}

fn with_keys_of(row: Key, entries: &IndexEntries) -> Vec<Key> {
    let keys = entries
        .iter()
        .map(|(link, _)| Share::of(link).map_or(link, |share| share.key));
    [row].into_iter().chain(keys.map(Key::new)).collect()
}

impl<K: TableKey, V> Indexing<K, V> for () {
    const HAS_ENTRIES: bool = false;

    fn rule(self) -> Option<EntriesOf<K, V>> {
        None
    }
}

impl<K: TableKey, V> Indexing<K, V> for Indexes<K, V> {
    const HAS_ENTRIES: bool = true;

    fn rule(self) -> Option<EntriesOf<K, V>> {
        Some(self.0)
    }
}

impl<K: TableKey, V> Clone for Indexes<K, V> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<K: TableKey, V> Copy for Indexes<K, V> {}

impl<K: TableKey, V> fmt::Debug for Indexes<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Indexes")
    }
}
