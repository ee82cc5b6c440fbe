//! Deletes the rows of a range in batches, by a job that schedules itself.
//!
//! The job is built in and uses none of the table's code, because a stored row and the catalog say
//! which entries it has. So it needs no registration, runs under any build, and removes the entries
//! of rules that the caller never knew. Tests: `tests/table/lists.rs`, and under faults
//! `sim/tests/boards.rs`.

mod pending;

pub(crate) use pending::{await_pass, release};

use std::ops::Range;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::catalog::{self, IndexState, Maintained, TableState};
use super::index_rules::{within, without_name};
use super::schema::{Schema, is_dead_link};
use super::walk::UNLINKED;
use super::writing::owner_of;
use super::{Indexing, NAME_END, Table, TableKey, name_in, range_of, removal};
use crate::codec::{self, Annexed};
use crate::key::{Key, KeyRange, Value};
use crate::limits::{DELETION_BATCH_COST, DELETION_BATCH_ROWS_MAX, EVALUATION_COST_MAX};
use crate::record::Rules;
use crate::thunk::job::{BACKDATED, OWN_PREFIX};
use crate::thunk::{Direction, Evaluation, Gathered, Portion, Thunk};
use crate::transaction::{Abort, ThunkId};

/// How much of its range a batch reads. With one more row of a megabyte, that is still well below
/// what a group may send to another.
const BATCH: Portion = Portion {
    entries: DELETION_BATCH_ROWS_MAX,
    bytes: DELETION_BATCH_COST as usize / 2,
};

/// From level 7 on, a batch without groups takes so many times the rows and the cost, because a
/// job's own work would be much of the time of a small one.
const UNGROUPED_TIMES: usize = 4;

/// A transaction that has cost so much deletes no more rows itself.
const INLINE_COST_MAX: u64 = EVALUATION_COST_MAX / 4;
/// It reads so many at a time, since each may have a megabyte.
const INLINE_ROWS_AT_ONCE: usize = 4;

impl<K: TableKey, V: DeserializeOwned, I: Indexing<K, V>> Table<K, V, I> {
    /// Deletes the rows of `range` with all their index entries, however many there are. The range
    /// is one of this table or of one of its indexes.
    ///
    /// This transaction deletes the first 256 rows or so, and a job the others, in batches. Those
    /// stay visible until the job reaches them. A call that writes a row into the rest of the range
    /// waits until the job has ended or is cancelled, and this transaction must not write there.
    ///
    /// # Errors
    ///
    /// The range is neither of this table nor of an index that is ready, or the transaction is not
    /// [open](Thunk::FINDS_KEYS).
    pub fn delete_later(&self, evaluation: &mut Evaluation<'_>, range: KeyRange) -> Result<(), Abort> {
        evaluation.check_readable(self.name)?;
        let mut job = DeleteLater {
            table: self.name.to_owned(),
            range,
            index: None,
            has_rule: self.has_rule(),
        };
        let source = job.source()?;
        removal::check_not_total(evaluation, source)?;
        if source != self.name {
            self.lookup(evaluation, job.range.start())?;
            let state = catalog::state_of(evaluation, self.name).unwrap_or_default();
            job.index = Some(job.shape_of(source, &state)?);
        } else if !job.has_rule && !catalog::is_registered(evaluation, self.name) {
            // This may be an index that was mistaken for its table, which the caller should learn.
            for (row, value) in evaluation.scan(&job.range, 1, Direction::Forward)? {
                job.annex_of(evaluation, (&row, &value), None)?;
            }
        }
        if codec::follows(Rules::Level7) {
            return job.begin(evaluation);
        }
        job.schedule(evaluation)
    }
}

/// Deletes one batch, and schedules the next.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct DeleteLater {
    table: String,
    /// What is left to do.
    range: KeyRange,
    /// The index as the caller knew it; `None` for a range of the table itself.
    index: Option<IndexShape>,
    /// Whether rows have entries, for a table that the catalog does not know.
    has_rule: bool,
}

/// What gives the keys of an index their meaning. Once a deploy has changed it, the same range may
/// hold rows that nobody wanted to delete.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct IndexShape {
    version: u32,
    key_type: Value,
    key_fields: Vec<String>,
}

/// What one transaction needs in order to delete row after row.
struct Pass<'a> {
    state: Option<&'a TableState>,
    maintained: &'a Maintained,
    /// Whether it need not see its own deletions, which may then be gathered.
    reads_only_stored: bool,
    gathered: Gathered,
    /// The keys to delete for the present row or entry, that of the row first.
    keys: KeyList,
}

impl<'a> Pass<'a> {
    fn new(state: Option<&'a TableState>, maintained: &'a Maintained) -> Self {
        Self {
            state,
            maintained,
            reads_only_stored: false,
            gathered: Gathered::default(),
            keys: KeyList::default(),
        }
    }

    fn has_totals_or_children(&self) -> bool {
        let rules = self.maintained.rules();
        !rules.totals.is_empty() || !rules.children.is_empty()
    }
}

/// Keys that need no allocation each.
#[derive(Default)]
struct KeyList {
    bytes: Vec<u8>,
    keys: Vec<Range<usize>>,
}

impl KeyList {
    fn clear(&mut self) {
        self.bytes.clear();
        self.keys.clear();
    }

    fn push(&mut self, key: &[u8]) {
        self.keys.push(self.bytes.len()..self.bytes.len() + key.len());
        self.bytes.extend_from_slice(key);
    }

    fn iter(&self) -> impl Iterator<Item = &[u8]> {
        self.keys.iter().map(|key| &self.bytes[key.clone()])
    }

    /// Whether they may need the whole cost limit.
    fn are_many(&self) -> bool {
        self.keys.len() > DELETION_BATCH_ROWS_MAX
    }
}

impl Thunk for DeleteLater {
    const NAME: &'static str = "plimsoll.delete_later";
    const VERSION: u32 = 1;
    const FINDS_KEYS: bool = true;
    type Output = ();

    fn evaluate(&self, evaluation: &mut Evaluation<'_>) -> Result<(), Abort> {
        let Some(range) = self.delete_batch(evaluation)? else {
            return evaluation.parent().map_or(Ok(()), |job| release(evaluation, job));
        };
        Self { range, ..self.clone() }.schedule(evaluation)
    }
}

impl DeleteLater {
    /// Deletes the first rows in the caller's transaction, which ends most lists, and leaves any
    /// others to a job.
    fn begin(mut self, evaluation: &mut Evaluation<'_>) -> Result<(), Abort> {
        evaluation.check_open("calls `delete_later`")?;
        let state = catalog::state_of(evaluation, &self.table);
        let maintained = catalog::stored_indexes(evaluation, &self.table).unwrap_or_default();
        let (until, mut passed) = (INLINE_COST_MAX.min(evaluation.cost() + DELETION_BATCH_COST), 0);
        let mut pass = Pass::new(state.as_ref(), &maintained);
        'inline: loop {
            let is_spent = passed >= DELETION_BATCH_ROWS_MAX || evaluation.cost() >= until;
            let limit = if is_spent { 1 } else { INLINE_ROWS_AT_ONCE };
            let found = evaluation.scan(&self.range, limit, Direction::Forward)?;
            if is_spent && !found.is_empty() {
                break;
            }
            for (key, value) in &found {
                // The job reports a row that cannot be deleted, and goes on when that is corrected.
                if self.find_keys(evaluation, (key, value), &mut pass).is_err() || pass.keys.are_many() {
                    break 'inline;
                }
                match self.delete(evaluation, &mut pass) {
                    Err(abort) if abort.is_void() => return Err(evaluation.fail(abort)),
                    deleted => deleted?,
                }
                self.range = self.range.beyond(key, Direction::Forward);
                passed += 1;
            }
            if found.len() < limit {
                return Ok(());
            }
        }
        let job = evaluation.schedule(evaluation.now().hlc.minus(BACKDATED), &self)?;
        pending::note(evaluation, job, &self.range)
    }

    /// Returns what is left of the range, if anything.
    fn delete_batch(&self, evaluation: &mut Evaluation<'_>) -> Result<Option<KeyRange>, Abort> {
        let source = self.source()?;
        // `portion` neither checks the caller's scope nor notes the range in a dry run.
        evaluation.scan(&self.range, 0, Direction::Forward)?;
        if self.range.is_empty() {
            return Ok(None);
        }
        let state = catalog::state_of(evaluation, &self.table);
        if source != self.table {
            // The table was dropped, and its rows with it.
            let Some(state) = &state else { return Ok(None) };
            if self.index != Some(self.shape_of(source, state)?) {
                return Err(self.error(format!(
                    "index {source} has changed, so the range may now hold other rows; cancel this job, and call \
                     `delete_later` again"
                )));
            }
        }
        let maintained = catalog::stored_indexes(evaluation, &self.table).unwrap_or_default();
        let is_large = codec::follows(Rules::Level7) && !evaluation.has_groups();
        let times = if is_large { UNGROUPED_TIMES } else { 1 };
        let batch = Portion {
            entries: times * BATCH.entries,
            ..BATCH
        };
        let mut pass = Pass::new(state.as_ref(), &maintained);
        // The range of an index may name a row twice, and a row's child may have gone just before.
        pass.reads_only_stored =
            is_large && source == self.table && !pass.has_totals_or_children() && !evaluation.is_nested();
        let found = if pass.reads_only_stored {
            pass.gathered = evaluation.gathering();
            evaluation.portion_once(&self.range, batch)?
        } else {
            evaluation.portion(&self.range, batch)?
        };
        let mut passed = 0;
        for (key, stored) in &found {
            match self.find_keys(evaluation, (key, &stored.value), &mut pass) {
                // The rows before this one are deleted, and the next batch reports the error.
                Err(_) if passed > 0 => break,
                Err(abort) => return Err(abort),
                Ok(()) if passed > 0 && pass.keys.are_many() => break,
                Ok(()) => match self.delete(evaluation, &mut pass) {
                    Err(Abort::Declined { .. } | Abort::Void { .. }) if passed > 0 => break,
                    Err(Abort::Declined { text, .. }) => return Err(self.error(text)),
                    Err(Abort::Void { index: Some(index), .. }) => {
                        return Err(self.error(format!("the reference {index} is not built yet")));
                    }
                    deleted => deleted?,
                },
            }
            passed += 1;
            if evaluation.cost() >= times as u64 * DELETION_BATCH_COST {
                break;
            }
        }
        evaluation.write_gathered(&mut pass.gathered)?;
        if passed == found.len() && !batch.is_filled_by(&found) {
            return Ok(None);
        }
        // Starting at the beginning each time would pass all earlier deletions again.
        Ok(Some(self.range.beyond(&found[passed - 1].0, Direction::Forward)))
    }

    fn schedule(&self, evaluation: &mut Evaluation<'_>) -> Result<(), Abort> {
        let soon = evaluation.now().hlc.minus(BACKDATED);
        let call = (ThunkId::of::<Self>(), self);
        let (job, due) = match (evaluation.next_batch(), evaluation.parent()) {
            (Some(next), _) => (next.id, next.due),
            // The range is noted under the job's id.
            (None, Some(job)) if codec::follows(Rules::Level7) => (job, soon),
            (None, _) => return evaluation.schedule(soon, self).map(drop),
        };
        evaluation.schedule_as(job, due, call)?;
        evaluation.bind(job)
    }

    /// Deletes what [`find_keys`](Self::find_keys) has found. If the row has children, this fails
    /// without a write.
    fn delete(&self, evaluation: &mut Evaluation<'_>, pass: &mut Pass<'_>) -> Result<(), Abort> {
        if pass.has_totals_or_children()
            && let Some(row) = pass.keys.iter().next().map(Key::new)
            && name_in(row.as_bytes()) == Some(&self.table)
            && let Some(value) = evaluation.get(&row)?
        {
            removal::release(evaluation, pass.maintained, &row, &value)?;
        }
        for key in pass.keys.iter() {
            evaluation.gather(&mut pass.gathered, key, None)?;
        }
        Ok(())
    }

    /// Finds the keys to delete for a row or an entry of the range.
    fn find_keys(
        &self,
        evaluation: &mut Evaluation<'_>,
        found: (&Key, &Value),
        pass: &mut Pass<'_>,
    ) -> Result<(), Abort> {
        pass.keys.clear();
        if within(&self.table, found.0.as_bytes()).is_some() {
            self.add_keys_of(evaluation, found, pass)
        } else {
            self.add_keys_behind(evaluation, found, pass)
        }
    }

    /// The name of the table or index in which the range lies.
    fn source(&self) -> Result<&str, Abort> {
        if !codec::is_revised() {
            return Err(self.error("it needs level 5; finish the upgrade of all members first"));
        } else if self.table.starts_with(OWN_PREFIX) {
            return Err(self.error("that table belongs to Plimsoll"));
        }
        name_in(self.range.start().as_bytes())
            .filter(|name| range_of(name).covers(&self.range))
            .ok_or_else(|| self.error("the range must lie within the table, or within one of its indexes"))
    }

    fn shape_of(&self, index: &str, state: &TableState) -> Result<IndexShape, Abort> {
        let version = catalog::ready_version(Some(&state.indexes), index).map_err(|why| self.unreadable(index, why))?;
        let keys = Schema::of(state).and_then(|mut schema| schema.types.index_keys.remove(index));
        let (key_type, mut key_fields) = keys.unwrap_or_default();
        // Those are the variants of an enum. Keys hold their names, so a new one moves no row.
        key_fields.retain(|field| !field.contains('|'));
        Ok(IndexShape {
            version,
            key_type: Value::new(key_type),
            key_fields,
        })
    }

    /// Adds the keys to delete for an entry of the range.
    fn add_keys_behind(
        &self,
        evaluation: &mut Evaluation<'_>,
        (entry, value): (&Key, &Value),
        pass: &mut Pass<'_>,
    ) -> Result<(), Abort> {
        let index = name_in(entry.as_bytes()).unwrap_or_default();
        let row = owner_of(value).ok_or_else(|| self.unreadable(index, UNLINKED))?;
        // Another table keeps entries in the same index.
        if name_in(row.as_bytes()) != Some(&self.table) {
            return Ok(());
        }
        if let Some(value) = evaluation.get(&row)? {
            self.add_keys_of(evaluation, (&row, &value), pass)?;
        }
        if pass.keys.iter().all(|key| key != entry.as_bytes()) {
            pass.keys.push(entry.as_bytes());
        }
        Ok(())
    }

    /// Adds the key of a row, and those of the entries that are still its own.
    fn add_keys_of(
        &self,
        evaluation: &mut Evaluation<'_>,
        (row, value): (&Key, &Value),
        pass: &mut Pass<'_>,
    ) -> Result<(), Abort> {
        let state = pass.state;
        pass.keys.push(row.as_bytes());
        let Some(annex) = self.annex_of(evaluation, (row, value), state)? else {
            return Ok(());
        };
        // After a change of the rule, another row may have taken a unique key that this one lists.
        // Reading every entry to find out would make a long list dearer to delete than to write.
        let is_built = state.is_none_or(|state| state.indexes.iter().all(|index| index.is_ready));
        let row_key = without_name(row);
        let rules = pass.maintained.rules();
        rules.visit_entries(row, &annex, |entry| {
            // A dropped index has no rule, so only a link can lead into one.
            if annex.has_links() && !is_live(evaluation, state, row, entry) {
                return Ok(());
            }
            if !(is_built && has_fields_before(entry, row_key)) {
                let found = match pass.reads_only_stored {
                    true => evaluation.get_stored(&Key::new(entry))?,
                    false => evaluation.get(&Key::new(entry))?,
                };
                if found.as_ref().and_then(owner_of).is_some_and(|owner| owner != *row) {
                    return Ok(());
                }
            }
            pass.keys.push(entry);
            Ok(())
        })
    }

    /// The annex that says which entries a row has; `None` if it needs none.
    #[inline]
    fn annex_of<'v>(
        &self,
        evaluation: &Evaluation<'_>,
        (row, value): (&Key, &'v Value),
        state: Option<&TableState>,
    ) -> Result<Option<Annexed<'v>>, Abort> {
        let is_indexed = state.map_or(self.has_rule, |state| !state.indexes.is_empty());
        let has_live_link = |annex: &Annexed<'_>| annex.link_bytes().any(|link| is_live(evaluation, state, row, link));
        match Annexed::of(value.as_bytes()) {
            // Only rows have a version.
            Some(annex) if !is_indexed && annex.version().is_none() && has_live_link(&annex) => {
                Err(self.error("it is an index; call `delete_later` on the table of the rows, with the same range"))
            }
            None if is_indexed => Err(self.error(format!(
                "the row {row} does not list its index entries; delete it in a thunk, and this job will go on"
            ))),
            annex => Ok(annex),
        }
    }

    fn unreadable(&self, index: &str, why: &str) -> Abort {
        self.error(format!("index {index} cannot be read: {why}"))
    }

    /// A job that fails with this kind of abort is kept and tried again.
    fn error(&self, why: impl std::fmt::Display) -> Abort {
        Abort::Malformed(format!("`delete_later` on table {}: {why}", self.table))
    }
}

/// Whether a link of `row` leads elsewhere than into a dropped index.
fn is_live(evaluation: &Evaluation<'_>, state: Option<&TableState>, row: &Key, link: &[u8]) -> bool {
    let has_link = |index: &IndexState| within(&index.name, link).is_some();
    state.is_none_or(|state| state.indexes.iter().any(has_link)) || !is_dead_link(evaluation, row, &Key::new(link))
}

/// Whether the key of an entry is some fields and then `row_key`.
fn has_fields_before(entry: &[u8], row_key: &[u8]) -> bool {
    entry.strip_suffix(row_key).is_some_and(|start| {
        let name_end = entry.iter().position(|byte| *byte == NAME_END);
        start.len() > name_end.map_or(0, |end| end + 1)
    })
}
