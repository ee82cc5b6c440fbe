//! Rows of a table: within a thunk, and as arguments of the built-in thunks.

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::changing::{self, Changed, NewValue};
use super::recent::{Rule, RuleId, Source};
use super::remembered::Remembered;
use super::writing::Writer;
use super::{Index, IndexEntries, Indexing, RowError, Table, TableKey};
use crate::codec::{self, EncodeError};
use crate::key::{Key, KeyRange, Value};
use crate::thunk::{Delete, Direction, Evaluation, Put, catch};
use crate::time::Hlc;
use crate::transaction::Abort;

/// A stored row that is not of the table's types aborts the transaction, like any stored value of
/// another type.
impl From<RowError> for Abort {
    fn from(error: RowError) -> Self {
        Self::Malformed(error.to_string())
    }
}

/// Methods for use within a thunk. Each needs the same declared keys as the method of
/// [`Evaluation`] with the same name, and aborts in the same cases. A table with
/// [indexes](super::index) also needs the keys of the entries.
impl<K: TableKey, V: DeserializeOwned, I: Indexing<K, V>> Table<K, V, I> {
    /// Reads the row at `key`, including writes of this transaction. Returns `None` if there is no
    /// row.
    ///
    /// # Errors
    ///
    /// The footprint does not declare [`key`](Table::key), or the stored value is of another type:
    /// then the error is [`Abort::Malformed`], which names the table and the key.
    pub fn get(&self, evaluation: &mut Evaluation<'_>, key: K::Borrowed<'_>) -> Result<Option<V>, Abort> {
        let found = self.stored(evaluation, key)?;
        Ok(found.filter(|value| evaluation.sees(self.end_of(key, value))))
    }

    /// Whether there is a row at `key`, including writes of this transaction.
    ///
    /// # Errors
    ///
    /// The same as for [`get`](Table::get).
    pub fn contains(&self, evaluation: &mut Evaluation<'_>, key: K::Borrowed<'_>) -> Result<bool, Abort> {
        Ok(self.get(evaluation, key)?.is_some())
    }

    /// Writes `value` to the row at `key`.
    ///
    /// # Errors
    ///
    /// The footprint does not declare [`key`](Table::key) as written, the value is larger than
    /// [`VALUE_BYTES_MAX`](crate::limits::VALUE_BYTES_MAX), or the value could not be read back.
    /// For a table with indexes also: another row has an entry that only one row may have
    /// ([`Taken`](super::Taken)). Then nothing was written.
    pub fn put(&self, evaluation: &mut Evaluation<'_>, key: K::Borrowed<'_>, value: &V) -> Result<(), Abort>
    where
        V: Serialize,
    {
        let new = NewValue {
            table: self.erased(),
            value,
            entries: &|| self.entries(key, value),
        };
        changing::put(self, evaluation, self.key(key), &new)
    }

    /// Removes the row at `key`.
    ///
    /// # Errors
    ///
    /// The footprint does not declare [`key`](Table::key) as written.
    pub fn delete(&self, evaluation: &mut Evaluation<'_>, key: K::Borrowed<'_>) -> Result<(), Abort> {
        changing::delete(self, evaluation, self.key(key))
    }

    /// The first `limit` rows of `range` in this direction, including writes of this transaction.
    /// `range` is a range of this table: [`all`](Table::all), [`range`](Table::range) or
    /// [`prefix`](Table::prefix).
    ///
    /// # Errors
    ///
    /// No declared range covers `range`, or one of the rows does not belong to this table or is not
    /// of its types. A range of an index needs [`scan_by`](Table::scan_by).
    pub fn scan(
        &self,
        evaluation: &mut Evaluation<'_>,
        range: &KeyRange,
        limit: usize,
        direction: Direction,
    ) -> Result<Vec<(K, V)>, Abort> {
        evaluation.check_readable(self.name)?;
        // Below level 5 such a scan succeeds while it finds nothing, and logs may hold one.
        if let Err(error) = self.check_not_of_index(range)
            && codec::is_revised()
        {
            return Err(error.into());
        }
        let (mut rows, mut rest) = (Vec::new(), range.clone());
        loop {
            let missing = limit - rows.len();
            let found = evaluation.scan(&rest, missing, direction)?;
            rows.reserve(found.len());
            let mut last_annex = None;
            for (row, stored) in &found {
                let key = self.decode_key(row)?;
                let value = match self.read_own_after(&mut last_annex, stored) {
                    Some(value) => value,
                    None => self.reading(row, stored)?.0,
                };
                if evaluation.sees(self.end_of(key.borrowed(), &value)) {
                    rows.push((key, value));
                }
            }
            match found.last() {
                // Some of the rows that were found have ended.
                Some((last, _)) if found.len() == missing && rows.len() < limit => {
                    rest = rest.beyond(last, direction);
                }
                _ => return Ok(rows),
            }
        }
    }

    /// The row at `key`, even if the rule says that it has ended.
    fn stored(&self, evaluation: &mut Evaluation<'_>, key: K::Borrowed<'_>) -> Result<Option<V>, Abort> {
        evaluation.check_readable(self.name)?;
        let row = self.key(key);
        let Some(stored) = evaluation.get(&row)? else {
            return Ok(None);
        };
        let value = self.decode_value(&row, &stored)?;
        if self.has_rule()
            && !Index::need_no_code(self.declared)
            && evaluation.may_write(&row)
            && let Some(rule) = self.id()
        {
            // The thunk may never write the row, so a key whose encoding panics must not end it
            // here.
            let entries = catch(|| Some(self.entries(self.decode_key(&row).ok()?.borrowed(), &value)));
            let source = Source { rule, row, stored };
            evaluation.recent.get_mut().entries = entries.ok().flatten().map(|entries| (source, entries));
        }
        Ok(Some(value))
    }

    pub(super) fn entries_of_stored(&self, row: &Key, stored: &Value) -> Result<IndexEntries, RowError> {
        let (key, value) = self.decode_row(row, stored)?;
        Ok(self.entries(key.borrowed(), &value))
    }
}

#[doc(hidden)]
impl<K: TableKey, V: DeserializeOwned, I: Indexing<K, V>> Table<K, V, I> {
    /// Whether reads show a stored row at `now`.
    #[inline]
    pub fn is_seen(&self, key: K::Borrowed<'_>, value: &V, now: Hlc) -> bool {
        self.end_of(key, value).is_none_or(|end| now < end)
    }

    /// When a row ends, if it does.
    #[inline]
    pub fn end_of(&self, key: K::Borrowed<'_>, value: &V) -> Option<Hlc> {
        // A derived rule gives an end only by a field that it has declared for that.
        let expires = |index: &Index| index.derived.as_ref().is_some_and(|derived| derived.expires);
        if !I::HAS_ENTRIES && !self.declared.iter().any(expires) {
            return None;
        }
        let mut entries = IndexEntries::end_only();
        self.add_to(&mut entries, key, value);
        entries.end()
    }
}

impl<K: TableKey, V: DeserializeOwned, I: Indexing<K, V>> Changed for Table<K, V, I> {
    fn name(&self) -> &'static str {
        self.name
    }

    fn has_entries(&self) -> bool {
        self.has_rule()
    }

    fn writer(&self, evaluation: &mut Evaluation<'_>) -> Writer<'_> {
        let (table, declared) = (self.name, self.declared);
        if let Some(rule) = self.indexes.rule() {
            Remembered::note::<K, V>(evaluation, (table, declared), rule);
        }
        let remembered = (!self.has_rule()).then(|| Remembered::of(evaluation, table)).flatten();
        Writer {
            table,
            declared: remembered.map_or(declared, |remembered| remembered.declared),
            own: self.has_rule().then_some(self),
            remembered,
        }
    }
}

impl<K: TableKey, V: DeserializeOwned, I: Indexing<K, V>> Rule for Table<K, V, I> {
    fn entries_of(&self, row: &Key, stored: &Value) -> Result<IndexEntries, RowError> {
        self.entries_of_stored(row, stored)
    }

    fn converts(&self) -> bool {
        !self.older.is_empty()
    }

    fn id(&self) -> Option<RuleId> {
        let decode: fn(&Self, &Key, &Value) -> _ = Self::entries_of_stored;
        (self.older.is_empty() && codec::takes_shortcuts()).then(|| RuleId {
            code: [
                decode as usize,
                self.key_type as usize,
                self.own_rule.map_or(0, |rule| rule as usize),
                self.indexes.rule().map_or(0, |rule| rule as usize),
            ],
            version: self.version,
        })
    }
}

impl<K: TableKey, V, I: Indexing<K, V>> Table<K, V, I> {
    pub(super) fn has_rule(&self) -> bool {
        I::HAS_ENTRIES || self.own_rule.is_some()
    }

    pub(super) fn entries(&self, key: K::Borrowed<'_>, value: &V) -> IndexEntries {
        let mut entries = IndexEntries::default();
        self.add_to(&mut entries, key, value);
        entries
    }

    #[inline]
    pub(super) fn add_to(&self, entries: &mut IndexEntries, key: K::Borrowed<'_>, value: &V) {
        self.own_rule.inspect(|rule| rule(value, entries));
        self.indexes.rule().inspect(|rule| rule(key, value, entries));
    }
}

/// Methods that need no thunk of the program's own. Tables with [indexes](super::index) do need
/// one, because code computes their entries.
impl<K: TableKey, V> Table<K, V> {
    /// A row in the form in which [`Put`] takes several, also of several tables:
    /// `Put { entries: vec![USERS.entry(..)?, POSTS.entry(..)?] }`.
    ///
    /// # Errors
    ///
    /// The value is larger than [`VALUE_BYTES_MAX`](crate::limits::VALUE_BYTES_MAX), or could not
    /// be read back.
    pub fn entry(&self, key: K::Borrowed<'_>, value: &V) -> Result<(Key, Value), EncodeError>
    where
        V: Serialize + DeserializeOwned,
    {
        if self.has_rule() {
            let reason = format!(
                "table {} has indexes, so its rows must be written in a thunk",
                self.name
            );
            return Err(EncodeError::Unsupported { reason });
        }
        Ok((self.key(key), self.encode_value(value)?))
    }

    /// A thunk that writes one row: `database.submit(&USERS.putting("ann", &ann)?)`.
    ///
    /// # Errors
    ///
    /// The same as for [`entry`](Table::entry).
    pub fn putting(&self, key: K::Borrowed<'_>, value: &V) -> Result<Put, EncodeError>
    where
        V: Serialize + DeserializeOwned,
    {
        let entries = vec![self.entry(key, value)?];
        Ok(Put { entries })
    }

    /// A thunk that removes one row, and returns how many rows it removed.
    pub fn deleting(&self, key: K::Borrowed<'_>) -> Delete {
        let keys = vec![self.key(key)];
        Delete { keys }
    }
}
