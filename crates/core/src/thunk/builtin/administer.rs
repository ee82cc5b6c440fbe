//! The one thunk through which tools change the catalog, the schedule and rows of unknown types.

use serde::{Deserialize, Serialize};

use super::restore;
pub use super::sorted::{BatchWriter, SortedBatch};
use crate::codec::{annex_at, decode_value};
use crate::key::{Key, Value, history};
use crate::record::Rules;
use crate::table::{catalog, name_in, removal};
use crate::thunk::action_queue::ActionId;
use crate::thunk::job::{self, JobId};
use crate::thunk::protected::{are_protected, is_protected};
use crate::thunk::{Evaluation, Level, Thunk};
use crate::transaction::{Abort, ThunkId};

/// It returns how many jobs or keys it has changed.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Administer {
    /// Writes or deletes protected keys of a backup or an export. The order and the counts of the
    /// jobs are derived from the jobs themselves, so those of several sources add up.
    Load(Vec<(Key, Option<Value>)>),
    /// Makes these jobs due that wait for another attempt.
    Wake(Vec<JobId>),
    /// The same, also for those that have failed for good, and for actions.
    Retry(Vec<JobId>),
    /// Cancels jobs or actions, and forgets their failures.
    Cancel(Vec<JobId>),
    /// Removes rows with their index entries.
    DeleteRows(Vec<Key>),
    /// Begins a restore with this fence.
    Fence(Value),
    /// Loads any keys, for the restore that holds this fence.
    Restore(Value, Vec<(Key, Option<Value>)>),
    /// Writes the history in an export, and the rows of tables that have one. From level 7, and a
    /// client must be an administrator.
    LoadHistory(Vec<(Key, Value)>),
    /// Like `Load`, but for no protected keys. From [`Administer::SORTED_FROM`].
    LoadSorted(SortedBatch),
    /// Like `Restore`, from the same level.
    RestoreSorted(Value, SortedBatch),
}

impl Administer {
    /// The first level at which batches may be sorted ones.
    pub const SORTED_FROM: Level = Level::new(7);

    /// Whether it writes keys and values that its caller has chosen.
    fn loads(&self) -> bool {
        self.is_of_level_7() || matches!(self, Self::Load(_) | Self::Restore(..))
    }

    fn is_of_level_7(&self) -> bool {
        matches!(
            self,
            Self::LoadHistory(_) | Self::LoadSorted(_) | Self::RestoreSorted(..)
        )
    }
}

impl Thunk for Administer {
    const NAME: &'static str = "plimsoll.administer";
    const VERSION: u32 = 1;
    const FINDS_KEYS: bool = true;
    type Output = u64;

    fn evaluate(&self, evaluation: &mut Evaluation<'_>) -> Result<u64, Abort> {
        if self.is_of_level_7() && evaluation.rules < Rules::Level7 {
            // A node of the release before cannot decode these arguments, and aborts in this way.
            let why = "a history or a sorted batch needs level 7; finish the upgrade of all members first";
            return Err(Abort::Malformed(why.to_owned()));
        }
        evaluation.check_open("changes the catalog or the schedule")?;
        if evaluation.is_confined() && self.loads() {
            // It could make up a job, which would run outside its scope.
            let why = "a client with a scope of keys cannot load the catalog or the schedule";
            return Err(Abort::Refused(why.to_owned()));
        }
        if let Self::Restore(fence, _) | Self::RestoreSorted(fence, _) = self {
            restore::check_holds(evaluation, fence)?;
        }
        match self {
            Self::Fence(fence) => restore::begin(evaluation, fence).map(|()| 1),
            Self::Load(entries) => count(entries, |(key, value)| {
                if history::contains(key) && evaluation.rules >= Rules::Level7 {
                    let why = "the input has a history of rows, which only the `import` of an administrator writes";
                    return Err(Abort::Refused(why.to_owned()));
                }
                load(evaluation, key, value.clone()).map(|()| true)
            }),
            Self::LoadSorted(batch) => batch.for_each(|key, value| {
                let key = Key::new(key);
                if is_protected(&key) {
                    // Admission does not look into the batch, for the marker or for a history.
                    let why = format!("a sorted batch has the key {key}, which belongs to Plimsoll");
                    return Err(Abort::Refused(why));
                }
                evaluation.write_own(&key, value.map(Value::new))
            }),
            // The backup has the entries of its rows.
            Self::Restore(_, entries) => evaluation.without_history(|evaluation| {
                count(entries, |(key, value)| {
                    load(evaluation, key, value.clone()).map(|()| true)
                })
            }),
            Self::RestoreSorted(_, batch) => evaluation.without_history(|evaluation| load_sorted(evaluation, batch)),
            Self::LoadHistory(entries) => count(entries, |(key, value)| {
                evaluation.import_with_history(key, value).map(|()| true)
            }),
            Self::Wake(jobs) => count(jobs, |id| evaluation.retry(*id, false)),
            Self::Retry(jobs) => count(jobs, |id| {
                Ok(evaluation.retry(*id, true)?
                    || evaluation.has_actions() && evaluation.retry_action(ActionId(*id))?)
            }),
            Self::Cancel(jobs) => count(jobs, |id| {
                let was_job = evaluation.get(&id.failure_key())?.is_some() | evaluation.cancel(*id)?;
                Ok(was_job || evaluation.has_actions() && evaluation.drop_action(ActionId(*id))?)
            }),
            Self::DeleteRows(rows) => count(rows, |row| delete_row(evaluation, row)),
        }
    }
}

fn count<T>(all: &[T], mut change: impl FnMut(&T) -> Result<bool, Abort>) -> Result<u64, Abort> {
    all.iter().map(|one| change(one).map(u64::from)).sum()
}

/// Like [`load`] for each entry.
fn load_sorted(evaluation: &mut Evaluation<'_>, batch: &SortedBatch) -> Result<u64, Abort> {
    let mut gathered = evaluation.gathering();
    let count = batch.for_each(|key, value| {
        if are_protected(key) {
            // Loading a job reads no keys but protected ones, and those are not gathered.
            return load(evaluation, &Key::new(key), value.map(Value::new));
        }
        evaluation.with_privilege(true, |evaluation| evaluation.gather(&mut gathered, key, value))
    })?;
    evaluation.write_gathered(&mut gathered)?;
    Ok(count)
}

fn load(evaluation: &mut Evaluation<'_>, key: &Key, value: Option<Value>) -> Result<(), Abort> {
    if !is_protected(key) {
        return evaluation.write_own(key, value);
    }
    if evaluation.has_actions() {
        if let Some(id) = ActionId::of_row_key(key)
            && let Ok(action) = value.as_ref().map(decode_value).transpose()
        {
            return evaluation.set_action(id, action.as_ref());
        } else if evaluation.is_derived_from_actions(key) {
            return Ok(());
        }
    }
    if let Some(id) = JobId::of_job_key(key)
        && let Ok(job) = value.as_ref().map(decode_value).transpose()
    {
        return evaluation.set_job(id, job);
    }
    if job::is_derived(key) {
        return Ok(());
    }
    evaluation.write_own(key, value)
}

fn delete_row(evaluation: &mut Evaluation<'_>, row: &Key) -> Result<bool, Abort> {
    let Some(value) = evaluation.get(row)? else {
        return Ok(false);
    };
    let table = name_in(row.as_bytes());
    let maintained = table.and_then(|table| catalog::stored_indexes(evaluation, table));
    match (&maintained, table) {
        (Some(maintained), _) => removal::release(evaluation, maintained, row, &value)?,
        (None, Some(name)) => removal::check_not_total(evaluation, name)?,
        (None, None) => {}
    }
    let maintained = maintained.unwrap_or_default();
    let entries = annex_at(row, &value).map(|annex| maintained.rules().entries_of(row, &annex));
    for key in entries.unwrap_or_default() {
        let entry = evaluation.get(&key)?.unwrap_or_default();
        match annex_at(&key, &entry).filter(|entry| entry.links().any(|owner| owner == *row)) {
            // Only rows have a version.
            Some(linked) if linked.version().is_some() => {
                return Err(Abort::Refused(format!(
                    "{row} is an index entry; delete its row {key} instead"
                )));
            }
            Some(_) => evaluation.delete_in_table(&key)?,
            None => {}
        }
    }
    evaluation.delete_in_table(row).map(|()| true)
}

/// Whether a thunk exists only from level 4 on.
pub(crate) fn needs_stamp(thunk: &ThunkId) -> bool {
    thunk.name == Administer::NAME
        || thunk.name == restore::Erase::NAME
        || thunk
            .name
            .strip_prefix(job::MAINTENANCE_PREFIX)
            .is_some_and(|rest| rest.starts_with("s."))
}
