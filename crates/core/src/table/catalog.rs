//! What the database knows of its registered tables. It is stored and replicated as rows of
//! [`TABLES`], which programs may read and watch.

use std::cell::{Cell, OnceCell, RefCell};
use std::ops::Deref;
use std::rc::Rc;

use serde::{Deserialize, Serialize};

use super::entries::{Index, IndexEntries};
use super::index_rules::{IndexRules, TotalRule};
use super::rule_comparison::RuleComparison;
use super::{Table, range_of};
use crate::codec::{self, Annexed, Fields, decode_value, is_same_name};
use crate::key::{INDEXES_PREFIX, Key, KeyRange, Value};
use crate::thunk::Evaluation;
use crate::thunk::job::JobId;
use crate::transaction::Abort;

/// The registered tables by their names.
pub const TABLES: Table<String, TableState> = Table::new("~plimsoll.tables");

/// A copy of the indexes of each table that has any, or to which another one refers. Every write
/// reads it, so it is kept short. Clients of 0.5.0 refuse an [`IndexState`] with more fields, so
/// the rules of the indexes are stored as the row's link, which those pass over.
pub const INDEXES: Table<String, Vec<IndexState>> = Table::new("~plimsoll.indexes");

/// A registered table.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct TableState {
    /// The type of its keys, such as `(String, u64)`.
    pub key_type: String,
    /// Its indexes.
    pub indexes: Vec<IndexState>,
    /// The migrations that have run or are to run, in order.
    pub migrations: Vec<MigrationState>,
    /// How many rows and entries the present build has passed, while there is one.
    pub building: Option<u64>,
    /// The first rows over which the last build has failed: duplicates, and rows that cannot be
    /// read.
    pub problems: Vec<String>,
    /// Values of every type that its rows may have.
    #[doc(hidden)]
    pub samples: Vec<Value>,
    #[doc(hidden)]
    pub key_description: Vec<u8>,
    /// Whether all rows have been given an annex.
    pub(super) is_described: bool,
    /// The tables in which entries may be left that no row lists.
    pub(super) to_clean: Vec<String>,
    /// Where the present walk over rows or entries goes on.
    pub(super) next: Option<Key>,
    /// Whether the build has passed all rows.
    pub(super) is_cleaning: bool,
    /// The version of the thunk that maintains it.
    pub(super) definition: u32,
}

/// An index of a registered table.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct IndexState {
    /// The name of the table that holds its entries.
    pub name: String,
    /// The version of its rule.
    pub version: u32,
    /// Whether it has the entries of all rows. Until then, lookups through it fail.
    pub is_ready: bool,
}

/// A migration of a registered table.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct MigrationState {
    /// Its name.
    pub name: String,
    /// How many rows it has passed.
    pub rows: u64,
    /// Whether it has passed all of them.
    pub is_done: bool,
    /// Where it goes on.
    pub(super) next: Option<Key>,
}

/// A row of [`INDEXES`]: what the writes of a table must maintain.
#[derive(Debug, Default)]
pub(crate) struct Maintained {
    indexes: Vec<IndexState>,
    rules: IndexRules,
    has_rules: bool,
    /// Whether each index has a rule of fields, or is a total.
    pub(super) needs_no_code: bool,
    comparison: OnceCell<RuleComparison>,
    /// The last indexes of which `are_plain_for` was asked, and its answer.
    plain_for: Cell<(&'static [Index], bool)>,
}

impl Deref for Maintained {
    type Target = [IndexState];

    #[inline]
    fn deref(&self) -> &[IndexState] {
        &self.indexes
    }
}

impl Maintained {
    fn decode(stored: &Value) -> Option<Self> {
        let indexes: Vec<IndexState> = decode_value(stored).ok()?;
        let rules: IndexRules = match Annexed::of(stored.as_bytes()).and_then(|annex| annex.link_bytes().next()) {
            // Fields of later releases are skipped.
            Some(link) => codec::decode_row(&Value::new(link), codec::Unknown::Survey).ok()?.0,
            None => IndexRules::default(),
        };
        let is_declared = |index: &IndexState| rules.field_rule(&index.name).is_some() || rules.is_total(&index.name);
        Some(Self {
            needs_no_code: indexes.iter().all(is_declared),
            has_rules: !rules.is_empty(),
            indexes,
            rules,
            ..Self::default()
        })
    }

    /// Whether the rules yield exactly these entries from these fields, shares aside. It may say no
    /// although they do.
    #[inline]
    pub(super) fn plainly_yields(&self, row: &Key, fields: Fields<'_>, entries: &IndexEntries) -> bool {
        let new = || RuleComparison::new(&self.rules.fields, fields);
        self.comparison.get_or_init(new).agrees(row, fields, entries)
    }

    /// Whether the rules yield the same entries from two rows with one key. It may say no although
    /// they do.
    #[inline]
    pub(super) fn yields_alike(&self, one: Fields<'_>, other: Fields<'_>) -> bool {
        let comparison = self.comparison.get();
        comparison.is_some_and(|comparison| comparison.yields_alike(one, other))
    }

    /// Whether these are exactly the indexes that a table has `declared`, all are ready and have a
    /// rule of fields, and none is a reference.
    #[inline]
    pub(super) fn are_plain_for(&self, declared: &'static [Index]) -> bool {
        if !std::ptr::eq(self.plain_for.get().0, declared) {
            self.compare_with(declared);
        }
        self.plain_for.get().1
    }

    #[cold]
    fn compare_with(&self, declared: &'static [Index]) {
        let rules = &self.rules;
        let is_usable = |state: &IndexState| state.is_ready && declared.iter().any(|index| state.is(index));
        let is_declared = |name: &str| declared.iter().any(|index| index.name == name);
        let are_plain = self.has_rules
            && self.needs_no_code
            && Index::need_no_code(declared)
            && rules.totals.is_empty()
            && rules.references.is_empty()
            && self.indexes.len() == declared.len()
            && self.indexes.iter().all(is_usable)
            && rules.fields.iter().all(|rule| is_declared(&rule.index));
        self.plain_for.set((declared, are_plain));
    }

    #[inline]
    pub(crate) fn has_rules(&self) -> bool {
        self.has_rules
    }

    #[inline]
    pub(crate) fn rules(&self) -> &IndexRules {
        &self.rules
    }

    pub(super) fn is_ready(&self, index: &str) -> bool {
        self.indexes.iter().any(|state| state.is_ready && state.name == index)
    }

    /// The total that has this key, unless its build has yet to add the share of `row`.
    pub(super) fn total_counting(&self, row: &Key, key: &[u8]) -> Option<&TotalRule> {
        let total = self.rules.totals.iter().find(|total| total.has_key(key))?;
        let is_passed = self.rules.summed_before.as_ref().is_some_and(|next| row < next);
        (is_passed || self.is_ready(&total.name)).then_some(total)
    }
}

impl IndexState {
    pub(super) fn is(&self, index: &Index) -> bool {
        is_same_name(self.name.as_bytes(), index.name.as_bytes()) && self.version == index.version
    }
}

impl TableState {
    /// Whether no build or migration is under way.
    pub fn is_settled(&self) -> bool {
        self.building.is_none() && self.migrations.iter().all(|migration| migration.is_done)
    }

    /// The keys of the rows and entries of the table with this name.
    #[doc(hidden)]
    pub fn ranges(&self, table: &str) -> Vec<KeyRange> {
        let indexes = self.indexes.iter().map(|index| &index.name).chain(&self.to_clean);
        indexes.map(String::as_str).chain([table]).map(range_of).collect()
    }
}

/// The job that builds and migrates the table with this name. Its failures are listed under this
/// id.
pub fn job_of(table: &str) -> JobId {
    JobId::named(&format!("~plimsoll.tables\0{table}"))
}

/// The keys under which the database remembers the table with this name.
pub fn keys_of(table: &str) -> [Key; 4] {
    let job = job_of(table);
    [TABLES.key(table), INDEXES.key(table), job.job_key(), job.failure_key()]
}

/// The indexes that writes must maintain; `None` unless the table is registered with some.
pub(super) fn indexes_of(evaluation: &Evaluation<'_>, table: &'static str) -> Option<Rc<Maintained>> {
    if is_same_name(evaluation.unindexed.get().as_bytes(), table.as_bytes()) {
        return None;
    }
    let known = &mut evaluation.recent.borrow_mut().indexes;
    if known
        .as_ref()
        .is_none_or(|(known, _)| !is_same_name(known.as_bytes(), table.as_bytes()))
    {
        let Some(stored) = evaluation.catalog(&indexes_key(table)) else {
            evaluation.unindexed.set(table);
            return None;
        };
        *known = Some((table, decode_indexes(&stored)?));
    }
    known.as_ref().map(|(_, indexes)| Rc::clone(indexes))
}

/// Whether this is a row of the catalog without which the rows of a table would not say what
/// entries they have, or what they owe to totals and references.
#[doc(hidden)]
pub fn has_index_rules(key: &Key, value: &Value) -> bool {
    key.as_bytes().starts_with(INDEXES_PREFIX) && Annexed::of(value.as_bytes()).is_some_and(|row| row.has_links())
}

/// Like [`indexes_of`], for code that knows the table only from stored data.
pub(crate) fn stored_indexes(evaluation: &Evaluation<'_>, table: &str) -> Option<Rc<Maintained>> {
    decode_indexes(&evaluation.catalog(&INDEXES.key(table))?)
}

/// Writes the list of a table's indexes with their rules.
pub(super) fn store_indexes(
    evaluation: &mut Evaluation<'_>,
    table: &str,
    indexes: &[IndexState],
    rules: &IndexRules,
) -> Result<(), Abort> {
    let key = INDEXES.key(table);
    evaluation.unindexed.take();
    if indexes.is_empty() && rules.is_empty() {
        return evaluation.delete_in_table(&key);
    }
    let list = evaluation.encoded(&key, INDEXES.encode_row(&indexes.to_vec()))?;
    let link = evaluation.encoded(&key, codec::encode_row(rules, &[], 1))?;
    let links = (!rules.is_empty()).then_some(link.as_bytes());
    let annex = Annexed::of(list.as_bytes()).expect("a short row has an annex");
    evaluation.put_in_table(&key, annex.linked(None, links))
}

/// The key of a table's list of indexes. It is too long to lie in place, so a thread keeps the last
/// ones that it has made.
fn indexes_key(table: &'static str) -> Key {
    const KEPT: usize = 16;
    thread_local! {
        static MADE: RefCell<Vec<(&'static str, Key)>> = const { RefCell::new(Vec::new()) };
    }
    MADE.with_borrow_mut(|made| {
        if let Some((_, key)) = made.iter().find(|(known, _)| std::ptr::eq(*known, table)) {
            return key.clone();
        }
        // The name of a table has no zero byte, so its encoding only gains an end.
        let key = Key::joined([INDEXES_PREFIX, table.as_bytes(), &[0, 0]]);
        made.truncate(KEPT - 1);
        made.insert(0, (table, key.clone()));
        key
    })
}

/// Every write and lookup needs this row, so a thread remembers the last ones that it has decoded.
pub(crate) fn decode_indexes(stored: &Value) -> Option<Rc<Maintained>> {
    const KEPT: usize = 16;
    thread_local! {
        static DECODED: RefCell<Vec<(Value, Rc<Maintained>)>> = const { RefCell::new(Vec::new()) };
    }
    let decode = || Maintained::decode(stored).map(Rc::new);
    if !codec::takes_shortcuts() {
        return decode();
    }
    DECODED.with_borrow_mut(|decoded| {
        if let Some((_, indexes)) = decoded.iter().find(|(known, _)| known == stored) {
            return Some(Rc::clone(indexes));
        }
        let indexes = decode()?;
        decoded.truncate(KEPT - 1);
        decoded.insert(0, (stored.clone(), Rc::clone(&indexes)));
        Some(indexes)
    })
}

/// The version of an index, or why it cannot be read.
pub(super) fn ready_version(indexes: Option<&[IndexState]>, index: &str) -> Result<u32, &'static str> {
    match indexes.unwrap_or_default().iter().find(|state| state.name == index) {
        Some(state) if state.is_ready => Ok(state.version),
        Some(_) => Err("its build has not finished, or has failed; the catalog says which"),
        None => Err("the catalog does not have it; declare it, and register the table"),
    }
}

pub(crate) fn is_registered(evaluation: &Evaluation<'_>, table: &str) -> bool {
    evaluation.catalog(&TABLES.key(table)).is_some()
}

pub(super) fn state_of(evaluation: &Evaluation<'_>, table: &str) -> Option<TableState> {
    decode_value(&evaluation.catalog(&TABLES.key(table))?).ok()
}

/// Whether a lookup waits for an index that is not ready. From level 5 on it also waits for one
/// that has failed, whose build is repeated once the rows are corrected.
pub(super) fn is_awaited(evaluation: &Evaluation<'_>, table: &str, index: &str) -> bool {
    state_of(evaluation, table).is_some_and(|state| {
        (state.building.is_some() || codec::is_revised()) && state.indexes.iter().any(|known| known.name == index)
    })
}
