//! Typed tables over raw keys.
//!
//! **Format**, of disk and wire: the key of a row is the table's name, the byte `00`, and the
//! encoding of its key ([`key`] lists all encodings). A name holds no zero byte, so the rows of one
//! table never lie among those of another. Raw keys that are used beside tables must not begin with
//! a table's name and `00`.
//!
//! [`key`] has the encodings, and [`mod@tuple`] their composition. [`rows`] has the methods for
//! thunks, and [`index`] the entries that are kept with the rows. [`number`] has numbers that a
//! thunk can add to without reading them. Tests: `tests/table/`.

mod added_fields;
mod audit;
pub mod catalog;
mod changing;
pub mod checking;
mod choice;
mod conversions;
mod cursor;
pub mod declaration;
mod definition;
pub mod deletion;
mod dropping;
mod entries;
mod enums;
mod evolution;
pub mod feed;
mod filling;
pub mod history;
pub mod index;
mod index_rules;
pub mod input;
mod iter;
pub mod key;
mod key_names;
mod key_notation;
pub mod key_scan;
pub mod key_type;
mod lookup;
mod maintenance;
pub(crate) mod migration;
mod named;
pub mod number;
pub mod own;
mod partition;
mod plain_writes;
pub mod put_rows;
pub(crate) mod recent;
pub(crate) mod references;
mod rehearsal;
mod remembered;
pub(crate) mod removal;
mod rewriting;
mod row_key;
mod row_kinds;
mod row_type;
pub mod rows;
mod rule_changes;
mod rule_comparison;
mod schema;
mod share;
mod summing;
mod sums;
pub mod text_start;
mod totals;
pub mod tuple;
pub mod walk;
pub mod writing;

pub use cursor::{Cursor, InvalidCursor, Page};
pub use definition::{Definition, Migration};
pub use entries::Derived;
pub use feed::{Feed, FeedMark, InvalidFeedMark};
pub use index::{Index, IndexEntries, IndexedTable, Indexes, Indexing, Taken};
pub use iter::Iter;
pub use key::{KeyEnums, KeyError, TableKey};
pub use key_type::KeyType;
pub use lookup::Lookup;
pub use named::Row;
pub use number::Number;
pub(crate) use partition::component;
#[cfg(feature = "macros")]
pub use plimsoll_macros::{Row, TableKey};
pub use references::BrokenReference;
pub use schema::{Variants, dropped_indexes_in, is_derived_in, outline_in, variants_in};
pub use sums::Total;
pub use text_start::StartOf;
pub use totals::{Summand, Totals};
pub use tuple::{ComponentOf, PrefixBounds, PrefixOf};

use std::cell::Cell;
use std::fmt;
use std::marker::PhantomData;
use std::ops::{Bound, RangeBounds};

use serde::Serialize;
use serde::de::DeserializeOwned;

use self::evolution::Older;
use crate::codec::{self, Annexed, DecodeError, Dialect, EncodeError, ExactAnnex, is_same_name};
use crate::key::{EnumRange, Key, KeyRange, Value, with_buffer};
use crate::limits::TABLE_NAME_BYTES_MAX;

/// The byte between a table's name and the keys of its rows.
const NAME_END: u8 = 0;

/// A table: rows of type `V` under keys of type `K`, in the order of the keys.
///
/// It is a name and two types, and costs nothing to make or to copy: define it as a constant. The
/// third type says whether the rows have entries in other tables, see [`IndexedTable`].
///
/// ```
/// # use plimsoll_core as plimsoll;
/// use plimsoll::table::Table;
/// use plimsoll::thunk::{Direction, Evaluation, Thunk};
/// use plimsoll::transaction::{Abort, Footprint};
/// use serde::{Deserialize, Serialize};
///
/// #[derive(Serialize, Deserialize)]
/// struct Post {
///     text: String,
/// }
///
/// /// The posts of a user by number.
/// const POSTS: Table<(String, u64), Post> = Table::new("posts");
///
/// /// Adds a post behind the last one of its user.
/// #[derive(Serialize, Deserialize)]
/// struct Publish {
///     user: String,
///     number: u64,
///     text: String,
/// }
///
/// impl Thunk for Publish {
///     const NAME: &'static str = "publish";
///     const VERSION: u32 = 1;
///     type Output = ();
///
///     fn footprint(&self) -> Footprint {
///         Footprint::new()
///             .scan(POSTS.prefix((&self.user,)))
///             .write(POSTS.key((&self.user, self.number)))
///     }
///
///     fn evaluate(&self, evaluation: &mut Evaluation<'_>) -> Result<(), Abort> {
///         let range = POSTS.prefix((&self.user,));
///         let last = POSTS.scan(evaluation, &range, 1, Direction::Backward)?;
///         if last.iter().any(|((_, number), _)| *number >= self.number) {
///             return Err(Abort::Refused(format!("{} has posted more already", self.user)));
///         }
///         let text = self.text.clone();
///         POSTS.put(evaluation, (&self.user, self.number), &Post { text })
///     }
/// }
/// ```
pub struct Table<K, V, I = ()> {
    name: &'static str,
    indexes: I,
    /// The rule of a derived row, whose table has no other type for having one.
    own_rule: Option<fn(&V, &mut IndexEntries)>,
    /// The tables in which the rule keeps entries, if they are declared.
    declared: &'static [Index],
    key_type: fn(&mut Vec<u8>),
    key_fields: fn(&mut Vec<&'static str>),
    key_enums: fn(&mut KeyEnums),
    /// The fields of a derived row, and those of them that make its key.
    row_fields: &'static [&'static str],
    key_row_fields: &'static [&'static str],
    /// Appends the encoding of a derived row's own key.
    encode_own_key: Option<fn(&V, &mut Vec<u8>)>,
    partition: Option<fn() -> partition::Component>,
    version: u32,
    /// For how many seconds its changes are kept; 0 without history.
    history_s: u32,
    older: Older<V>,
    /// The table takes keys and returns values, and holds neither.
    types: PhantomData<fn(K) -> V>,
}

/// Why a stored row does not belong to a table.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RowError {
    /// The key belongs to another table, or is a raw key.
    // prose: keep, because this text is part of logged outcomes.
    #[error("the key {key} is none of table {table}")]
    OtherTable {
        /// The table.
        table: &'static str,
        /// The key.
        key: Key,
    },
    /// The key is not of the table's key type.
    // prose: keep, because this text is part of logged outcomes.
    #[error("the key {key} is none of its type, from byte {at} on: {error}")]
    Key {
        /// The table.
        table: &'static str,
        /// The key.
        key: Key,
        /// How many of its bytes were read.
        at: usize,
        /// What is wrong with the key.
        error: KeyError,
    },
    /// The value is not of the table's value type.
    #[error("{}", unreadable(key, error))]
    Value {
        /// The table.
        table: &'static str,
        /// The key.
        key: Key,
        /// What is wrong with the value.
        error: DecodeError,
    },
    /// The table's rows were written under another key type.
    #[error("table {table} has keys of type {stored}, not {own}; a new key type needs a new table")]
    KeyType {
        /// The table.
        table: &'static str,
        /// The type of the stored keys.
        stored: String,
        /// The type of this table's keys.
        own: String,
    },
    /// Rows cannot be looked up through this index.
    #[error("index {index} of table {table} cannot be read: {why}")]
    Index {
        /// The table.
        table: &'static str,
        /// The index.
        index: String,
        /// Why not.
        why: &'static str,
    },
    /// The history of a row cannot be read, or does not reach back far enough.
    #[error("the history of table {table} cannot answer this: {why}")]
    History {
        /// The table.
        table: String,
        /// Why not.
        why: String,
    },
    /// The bounds of the range are variants of an enum.
    #[error(transparent)]
    EnumRange(#[from] EnumRange),
    /// The cursor does not continue this scan.
    #[error(transparent)]
    Cursor(#[from] InvalidCursor),
}

fn unreadable(key: &Key, error: &DecodeError) -> String {
    match error {
        DecodeError::Row { .. } => error.to_string(),
        // prose: keep, because this text is part of logged outcomes.
        _ => format!(
            "the value at {key} is none of its type: {error}; the type of a table's values never changes: use the one that wrote it, or \
             another table"
        ),
    }
}

/// Whether `describe` gives exactly this description of a key type.
#[inline]
fn is_key_type(describe: fn(&mut Vec<u8>), stored: &[u8]) -> bool {
    thread_local! {
        // The last function that was asked, if it gave the single byte of a plain key. A scan
        // asks for each row.
        static LAST: Cell<(usize, u8)> = const { Cell::new((0, 0)) };
    }
    #[inline(never)]
    fn ask(describe: fn(&mut Vec<u8>), stored: &[u8]) -> bool {
        with_buffer(|own| {
            describe(own);
            if let [only] = own[..] {
                LAST.set((describe as usize, only));
            }
            is_same_name(own, stored)
        })
    }
    matches!(stored, [only] if LAST.try_with(Cell::get) == Ok((describe as usize, *only))) || ask(describe, stored)
}

/// Fails if a stored value of `table` was written under another key type than `describe` gives.
fn check_key_type(table: &'static str, describe: fn(&mut Vec<u8>), value: &Value) -> Result<(), RowError> {
    let Some(stored) = Annexed::of(value.as_bytes()).map(|annexed| KeyType(annexed.key_type)) else {
        return Ok(());
    };
    with_buffer(|own| {
        describe(own);
        stored
            .may_be(KeyType(own))
            .then_some(())
            .ok_or_else(|| RowError::KeyType {
                table,
                stored: stored.to_string(),
                own: KeyType(own).to_string(),
            })
    })
}

/// The key of a row of `table`. Like [`decode_key`], it is compiled once for each type of keys.
fn key_of<K: TableKey>(table: &str, key: K::Borrowed<'_>) -> Key {
    with_buffer(|bytes| {
        begin(table, bytes);
        K::encode(key, bytes);
        Key::new(bytes)
    })
}

/// Appends the bytes with which every key of a table begins.
#[inline(always)]
fn begin(table: &str, bytes: &mut Vec<u8>) {
    bytes.extend_from_slice(table.as_bytes());
    bytes.push(NAME_END);
}

#[inline]
fn decode_key<K: TableKey>(table: &'static str, key: &Key) -> Result<K, RowError> {
    if let Some((name, [NAME_END, encoded @ ..])) = key.as_bytes().split_at_checked(table.len())
        && is_same_name(name, table.as_bytes())
    {
        let mut rest = encoded;
        return match K::decode(&mut rest) {
            Ok(decoded) if rest.is_empty() => Ok(decoded),
            decoded => Err(malformed_key(table, key, rest.len(), decoded.err())),
        };
    }
    let key = key.clone();
    Err(RowError::OtherTable { table, key })
}

/// The error for a key of which so many bytes are `left`, after this `error` or after a whole key.
#[cold]
fn malformed_key(table: &'static str, key: &Key, left: usize, error: Option<KeyError>) -> RowError {
    RowError::Key {
        table,
        key: key.clone(),
        at: key.len().saturating_sub(left),
        error: error.unwrap_or(KeyError::TrailingBytes { bytes: left }),
    }
}

/// The range of all keys of the table with this name.
pub fn range_of(table: &str) -> KeyRange {
    KeyRange::prefix(Key::new([table.as_bytes(), &[NAME_END]].concat()))
}

/// Whether a key has the form of a row's key.
pub fn is_row(key: &Key) -> bool {
    name_in(key.as_bytes()).is_some()
}

/// The name of the table to which a row with this key belongs. None if it is no key of a table.
pub fn name_in(key: &[u8]) -> Option<&str> {
    codec::table_in(key)
}

impl<K, V> Table<K, V> {
    /// The table with this name. The name must never be used with other types: code that does so
    /// finds [malformed](RowError) rows.
    ///
    /// A name has 1 to [`TABLE_NAME_BYTES_MAX`] bytes, all of them visible ASCII. It begins the key
    /// of every row, so a short name saves space.
    ///
    /// # Panics
    ///
    /// The name is not of this form. For a constant this is an error of compilation:
    ///
    /// ```compile_fail,E0080
    /// # use plimsoll::table::Table;
    /// const NAMELESS: Table<u64, String> = Table::new("");
    /// # NAMELESS.name();
    /// ```
    pub const fn new(name: &'static str) -> Self
    where
        K: TableKey,
    {
        let bytes = name.as_bytes();
        assert!(!bytes.is_empty(), "a table has a name");
        assert!(
            bytes.len() <= TABLE_NAME_BYTES_MAX,
            "the name of a table has at most limits::TABLE_NAME_BYTES_MAX bytes"
        );
        let mut at = 0;
        while at < bytes.len() {
            assert!(bytes[at].is_ascii_graphic(), "the name of a table is visible ASCII");
            at += 1;
        }
        Self {
            name,
            indexes: (),
            own_rule: None,
            declared: &[],
            key_type: K::describe,
            key_fields: K::name_fields,
            key_enums: K::list_enums,
            row_fields: &[],
            key_row_fields: &[],
            encode_own_key: None,
            partition: None,
            version: 1,
            history_s: 0,
            older: Older::NONE,
            types: PhantomData,
        }
    }
}

impl<K, V, I> Table<K, V, I> {
    /// The name of the table.
    pub const fn name(&self) -> &'static str {
        self.name
    }

    /// The description of the type of its keys.
    pub(crate) fn key_type(&self) -> Vec<u8> {
        let mut described = Vec::new();
        (self.key_type)(&mut described);
        described
    }

    /// The range of all keys of the table.
    pub fn all(&self) -> KeyRange {
        KeyRange::prefix(self.first())
    }

    /// The first key of the table's range: no row has a lower one.
    fn first(&self) -> Key {
        let mut bytes = Vec::new();
        begin(self.name, &mut bytes);
        Key::new(bytes)
    }
}

#[doc(hidden)]
impl<K, V, I> Table<K, V, I> {
    /// Fails if a stored value was written under another key type.
    pub fn check_key_type(&self, value: &Value) -> Result<(), RowError> {
        check_key_type(self.name, self.key_type, value)
    }

    /// Fails for a range of one of the table's indexes, where a scan would find no rows.
    #[inline]
    pub fn check_not_of_index(&self, range: &KeyRange) -> Result<(), RowError> {
        let start = range.start().as_bytes();
        let has_start =
            |index: &&Index| start.get(index.name.len()) == Some(&NAME_END) && start.starts_with(index.name.as_bytes());
        self.declared.iter().find(has_start).map_or(Ok(()), |index| {
            Err(RowError::Index {
                table: self.name,
                index: index.name.to_owned(),
                why: "this method takes a range of the table itself; use `scan_by` in a thunk or query, and \
                      `rows_by` elsewhere",
            })
        })
    }
}

impl<K: TableKey, V, I> Table<K, V, I> {
    /// The key of a row. A transaction with a key of more than
    /// [`KEY_BYTES_MAX`](crate::limits::KEY_BYTES_MAX) bytes is refused when it is submitted.
    pub fn key(&self, key: K::Borrowed<'_>) -> Key {
        key_of::<K>(self.name, key)
    }

    /// The rows whose keys lie within these bounds. Any kind of bounds works: `3..7`, `"a"..="c"`,
    /// `(Bound::Excluded(3), Bound::Unbounded)`. If the start is above the end, the range is empty.
    ///
    /// Keys sort the variants of an enum by their names. So unless they are declared in that order,
    /// reading a range fails if it goes from one variant to another.
    pub fn range<'k>(&self, bounds: impl RangeBounds<K::Borrowed<'k>>) -> KeyRange {
        let start = match bounds.start_bound() {
            Bound::Included(start) => self.key(*start),
            Bound::Excluded(start) => self.after(*start),
            Bound::Unbounded => self.first(),
        };
        let end = match bounds.end_bound() {
            Bound::Included(end) => Some(self.after(*end)),
            Bound::Excluded(end) => Some(self.key(*end)),
            Bound::Unbounded => self.all().end().cloned(),
        };
        let range = match end {
            Some(end) => KeyRange::new(start, end),
            None => KeyRange::from(start),
        };
        if !K::HAS_ENUMS {
            return range;
        }
        let bounds = [bounds.start_bound(), bounds.end_bound()].map(|bound| bound.map(|key| self.key(*key)));
        range.misordered_by(KeyEnums::of(self.key_enums).misordering(self.key_type, bounds))
    }

    /// The rows whose keys begin with these components: `POSTS.prefix(("ann",))` of a
    /// `Table<(String, u64), _>`.
    pub fn prefix<P: PrefixOf<K>>(&self, components: P) -> KeyRange {
        let mut bytes = Vec::new();
        begin(self.name, &mut bytes);
        components.encode_prefix(&mut bytes);
        KeyRange::prefix(Key::new(bytes))
    }

    /// The rows whose first components lie within these bounds, whatever their other components
    /// are: `BY_DUE.between(..=(now,))` of a `Table<(Hlc, u64), _>`. Each bound is written as for
    /// [`prefix`](Table::prefix). With one component a bound may be missing, and is then that end
    /// of the table.
    pub fn between<P: PrefixOf<K> + Clone>(&self, bounds: impl PrefixBounds<P>) -> KeyRange {
        let end_of = |range: KeyRange| range.end().expect("the name of a table has a successor").clone();
        let start = match bounds.start_bound().map(|start| self.prefix(start.clone())) {
            Bound::Included(rows) => rows.start().clone(),
            Bound::Excluded(rows) => end_of(rows),
            Bound::Unbounded => self.first(),
        };
        let end = match bounds.end_bound().map(|end| self.prefix(end.clone())) {
            Bound::Included(rows) => end_of(rows),
            Bound::Excluded(rows) => rows.start().clone(),
            Bound::Unbounded => end_of(self.all()),
        };
        // Readers tell the table by the start, which lies outside it after the greatest component.
        let range = match self.all().contains(&start) {
            true => KeyRange::new(start, end),
            false => KeyRange::new(self.first(), self.first()),
        };
        if !K::HAS_ENUMS {
            return range;
        }
        let encoded = |components: &P| self.prefix(components.clone()).start().clone();
        let bounds = [bounds.start_bound(), bounds.end_bound()].map(|bound| bound.map(encoded));
        range.misordered_by(KeyEnums::of(self.key_enums).misordering(self.key_type, bounds))
    }

    /// The typed key of a row.
    ///
    /// # Errors
    ///
    /// `key` does not belong to this table, or is not of its key type.
    #[inline]
    pub fn decode_key(&self, key: &Key) -> Result<K, RowError> {
        decode_key(self.name, key)
    }

    /// The first key above that of a row. No encoding begins another one, so no row lies between
    /// the two.
    fn after(&self, key: K::Borrowed<'_>) -> Key {
        self.key(key).next()
    }
}

impl<K, V: Serialize + DeserializeOwned, I> Table<K, V, I> {
    /// The bytes that are stored for a value.
    ///
    /// # Errors
    ///
    /// The value is larger than [`VALUE_BYTES_MAX`](crate::limits::VALUE_BYTES_MAX), or could not
    /// be read back; see [`encode_value`](codec::encode_value).
    pub fn encode_value(&self, value: &V) -> Result<Value, EncodeError> {
        match Dialect::spoken() {
            Dialect::Current => self.encode_row(value),
            _ => codec::encode_value(value),
        }
    }
}

impl<K, V: DeserializeOwned, I> Table<K, V, I> {
    /// The typed value of the bytes that are stored at `key`.
    ///
    /// # Errors
    ///
    /// The bytes are not of the table's value type.
    pub fn decode_value(&self, key: &Key, value: &Value) -> Result<V, RowError> {
        match self.read_own(value) {
            Some(value) => Ok(value),
            None => self.reading(key, value).map(|(value, _)| value),
        }
    }

    /// What [`reading`](Self::reading) gives for a row that this very definition could have
    /// written.
    #[inline]
    fn read_own(&self, value: &Value) -> Option<V> {
        let bytes = value.as_bytes();
        self.own_annex(bytes)?.decode(bytes)
    }

    /// The same for the rows of a scan, most of which have the same annex as the `last` one.
    #[inline(always)]
    fn read_own_after<'a>(&self, last: &mut Option<ExactAnnex<'a>>, value: &'a Value) -> Option<V> {
        let bytes = value.as_bytes();
        if !last.as_ref().is_some_and(|annex| annex.ends(bytes)) {
            *last = self.own_annex(bytes);
        }
        last.as_ref()?.decode(bytes)
    }

    #[inline(always)]
    fn own_annex<'a>(&self, value: &'a [u8]) -> Option<ExactAnnex<'a>> {
        let row = Annexed::of(value).filter(|_| self.older.is_empty() && codec::takes_shortcuts())?;
        match is_key_type(self.key_type, row.key_type) {
            true => ExactAnnex::of(value, row, self.version),
            false => None,
        }
    }
}

impl<K: TableKey, V: DeserializeOwned, I> Table<K, V, I> {
    /// The typed row of a stored key and value.
    ///
    /// # Errors
    ///
    /// The key does not belong to this table, or the key or the value is not of the table's types.
    pub fn decode_row(&self, key: &Key, value: &Value) -> Result<(K, V), RowError> {
        Ok((self.decode_key(key)?, self.decode_value(key, value)?))
    }
}

impl<K, V, I: Copy> Clone for Table<K, V, I> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<K, V, I: Copy> Copy for Table<K, V, I> {}

impl<K, V, I> fmt::Debug for Table<K, V, I> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Table").field(&self.name).finish()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::sample::Index;
    use serde::{Deserialize, Serialize};

    use super::*;

    #[derive(Debug, Serialize, Deserialize)]
    struct Account {
        name: String,
        limit: Option<u32>,
        lines: Vec<(bool, i64)>,
    }

    proptest! {
        #[test]
        fn sound_and_damaged_rows_read_alike_without_shortcuts(
            (name, limit, lines) in any::<(String, Option<u32>, Vec<(bool, i64)>)>(),
            (written, read) in (1..3_u32, 1..3_u32),
            damage in any::<Option<(Index, u8)>>(),
        ) {
            let table = |version| Table::<u64, Account>::new("accounts").version(version);
            let mut bytes = table(written).encode_value(&Account { name, limit, lines }).unwrap().as_bytes().to_vec();
            if let Some((position, byte)) = damage {
                *position.get_mut(&mut bytes) = byte;
            }
            let (table, stored) = (table(read), Value::new(bytes));
            let decode = || format!("{:?}", table.decode_value(&table.key(1), &stored));
            let with_shortcuts = decode();
            let _general = codec::without_shortcuts();
            prop_assert_eq!(with_shortcuts, decode());
        }
    }
}
