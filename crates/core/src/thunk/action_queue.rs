//! The actions that have not ended, as they are stored.
//!
//! Each has a row under its id, from which its other keys follow. All of them end like the keys of
//! a job with that id, so they lie in one shard of the schedule, and thus in one group (P-10).

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

use super::Evaluation;
use super::job::{
    ACTIONS, ACTIONS_COUNTED, ACTIONS_DUE, ACTIONS_FAILING, ACTIONS_KEPT, ACTIONS_LEASED, ATTEMPTS, JobId, key_in,
};
use crate::codec::{decode_value, encode_value};
use crate::key::{Key, KeyRange, Value};
use crate::time::Hlc;
use crate::transaction::Abort;

/// An action counts as failing from this lease on. Services fail now and then, and an alert for
/// each retry would never end.
const FAILING_FROM: u32 = 5;

/// Identifies an enqueued action. It is displayed as 32 hexadecimal digits.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ActionId(pub(crate) JobId);

impl ActionId {
    /// Removes the action unless a worker has begun it, and returns whether it did. After `true`
    /// neither the action nor its `then` runs, provided that this transaction commits. One that has
    /// begun may have had its effect, so it goes on to its result.
    ///
    /// # Errors
    ///
    /// The same as for [`enqueue`](crate::action::Action::enqueue).
    pub fn cancel(self, tx: &mut Evaluation<'_>) -> Result<bool, Abort> {
        tx.check_actions("cancels an action")?;
        tx.keeping_books(|tx| {
            let is_untouched = tx.action(self)?.is_some_and(|action| action.leases == 0);
            if is_untouched {
                tx.unbind(self.0, true)?;
                tx.set_action(self, None)?;
            }
            Ok(is_untouched)
        })
    }

    fn bytes(self) -> [u8; 16] {
        self.0.0.to_be_bytes()
    }

    fn of_bytes(bytes: [u8; 16]) -> Self {
        Self(JobId(u128::from_be_bytes(bytes)))
    }

    #[doc(hidden)]
    pub fn row_key(self) -> Key {
        key_in(ACTIONS, &[&self.bytes()])
    }

    fn kept_key(self) -> Key {
        key_in(ACTIONS_KEPT, &[&self.bytes()])
    }

    pub(super) fn of_row_key(key: &Key) -> Option<Self> {
        Some(Self::of_bytes(within(ACTIONS, key)?.try_into().ok()?))
    }
}

impl fmt::Display for ActionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, f)
    }
}

impl fmt::Debug for ActionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// An action whose result is not committed yet.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Pending {
    /// The name of the action.
    pub name: String,
    /// Its arguments, which [`decode_value`] reads as the action's type.
    pub arguments: Value,
    /// When the next attempt may begin; `None` if it has failed for good and waits for an operator.
    pub due: Option<Hlc>,
    /// Whether a worker has it until then.
    pub is_leased: bool,
    /// How many of its attempts have begun.
    pub attempts: u32,
    /// Why the last attempt that has ended gave no result.
    pub error: Option<String>,
    /// How often it was leased. Unlike `attempts` this never falls, so it identifies a lease.
    pub(crate) leases: u32,
}

/// What a worker must know of a leased action, to decide how to repeat it if the lease runs out.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Leased {
    /// How many attempts have begun.
    pub attempts: u32,
    /// Whether the attempt before this one has lost its worker.
    pub follows_loss: bool,
}

/// The error of an attempt whose lease has run out.
pub(crate) fn loss_of(attempt: u32) -> String {
    format!("the worker of attempt {attempt} has not reported")
}

impl Pending {
    /// Its key among the leased actions, if it is one.
    fn leased_key(&self, id: ActionId) -> Option<Key> {
        let until = self.due.filter(|_| self.is_leased)?.bits().to_be_bytes();
        Some(key_in(
            ACTIONS_LEASED,
            &[self.name.as_bytes(), &[0], &until, &id.bytes()],
        ))
    }

    fn leased(&self) -> Leased {
        Leased {
            attempts: self.attempts,
            follows_loss: self.error == Some(loss_of(self.attempts.saturating_sub(1))),
        }
    }

    /// Its keys in the order of time, and among the failing actions.
    fn entries(&self, id: ActionId) -> impl Iterator<Item = Key> + use<> {
        let (name, id) = (self.name.as_bytes(), id.bytes());
        let due = |due: Hlc| key_in(ACTIONS_DUE, &[name, &[0], &due.bits().to_be_bytes(), &id]);
        let failing = is_failing(self).then(|| key_in(ACTIONS_FAILING, &[name, &[0], &id]));
        self.due.map(due).into_iter().chain(failing)
    }

    /// The key that counts it, if it still waits for an attempt or a result.
    fn counter(&self, id: ActionId) -> Option<Key> {
        let key = |_| key_in(ACTIONS_COUNTED, &[self.name.as_bytes(), &[0, id.0.shard()]]);
        self.due.map(key)
    }
}

/// The id under which operators know the action, and which the job of its `then` gets.
pub fn job_id(action: ActionId) -> JobId {
    action.0
}

/// Whether an operator should look at this action.
pub fn is_failing(action: &Pending) -> bool {
    action.due.is_none() || action.leases.saturating_sub(action.is_leased.into()) >= FAILING_FROM
}

fn within<'a>(table: &str, key: &'a Key) -> Option<&'a [u8]> {
    key.as_bytes().strip_prefix(table.as_bytes())?.strip_prefix(&[0])
}

/// The name in a key of `table`, and the `N` bytes after it.
pub(super) fn named<'a, const N: usize>(table: &str, key: &'a Key) -> Option<(&'a str, [u8; N])> {
    let (name, rest) = within(table, key)?.split_last_chunk()?;
    Some((str::from_utf8(name.strip_suffix(&[0])?).ok()?, *rest))
}

/// The actions of this name, in the order in which they become due.
pub fn due_range(name: &str) -> KeyRange {
    KeyRange::prefix(key_in(ACTIONS_DUE, &[name.as_bytes(), &[0]]))
}

/// Reads a key of a [`due_range`].
pub fn due_entry(key: &Key) -> Option<(Hlc, ActionId)> {
    timed(ACTIONS_DUE, key)
}

fn timed(table: &str, key: &Key) -> Option<(Hlc, ActionId)> {
    let (_, rest) = named::<24>(table, key)?;
    let due = Hlc::from_bits(u64::from_be_bytes(*rest.first_chunk()?));
    Some((due, ActionId::of_bytes(*rest.last_chunk()?)))
}

/// Those of a [`due_range`] that were leased at level 6, in the same order. An attempt runs until
/// its time has come, and has lost its worker afterwards.
pub fn leased_range(name: &str) -> KeyRange {
    KeyRange::prefix(key_in(ACTIONS_LEASED, &[name.as_bytes(), &[0]]))
}

/// Reads an entry of a [`leased_range`].
pub fn leased_entry(key: &Key, value: &Value) -> Option<(Hlc, ActionId, Leased)> {
    let (until, id) = timed(ACTIONS_LEASED, key)?;
    Some((until, id, decode_value(value).ok()?))
}

/// The part of the [`failing_range`] with this name.
pub fn failing_range_of(name: &str) -> KeyRange {
    KeyRange::prefix(key_in(ACTIONS_FAILING, &[name.as_bytes(), &[0]]))
}

/// The actions that [are failing](is_failing).
pub fn failing_range() -> KeyRange {
    KeyRange::prefix(key_in(ACTIONS_FAILING, &[]))
}

/// The name and the id in a key of the [`failing_range`].
pub fn failing_entry(key: &Key) -> Option<(&str, ActionId)> {
    named(ACTIONS_FAILING, key).map(|(name, id)| (name, ActionId::of_bytes(id)))
}

/// The numbers of waiting actions, with at most one entry for each name and shard.
pub fn counted_range() -> KeyRange {
    KeyRange::prefix(key_in(ACTIONS_COUNTED, &[]))
}

/// Adds an entry of the [`counted_range`] to the counts by name.
pub fn add_count(counts: &mut BTreeMap<String, u64>, key: &Key, value: &Value) {
    if let Some(((name, [_shard]), count)) = named(ACTIONS_COUNTED, key).zip(decode_value::<u64>(value).ok()) {
        *counts.entry(name.to_owned()).or_default() += count;
    }
}

impl Evaluation<'_> {
    /// Whether a restore leaves out this key, because it follows from the rows of the actions or
    /// is a statistic.
    pub(super) fn is_derived_from_actions(&self, key: &Key) -> bool {
        let is_in = |tables: &[&str]| tables.iter().any(|table| within(table, key).is_some());
        is_in(&[ACTIONS_DUE, ACTIONS_FAILING, ACTIONS_COUNTED])
            || self.has_short_leases() && is_in(&[ACTIONS_LEASED, ATTEMPTS])
    }

    /// Fails unless this transaction may change actions. Releases below level 5 would look for
    /// their keys in other groups.
    pub(crate) fn check_actions(&mut self, doing: &str) -> Result<(), Abort> {
        self.check_open(doing)?;
        if self.has_actions() {
            return Ok(());
        }
        let text = format!("this transaction {doing}, which needs level 5: upgrade every member to 0.4.0 first");
        Err(self.fail(Abort::Malformed(text)))
    }

    pub(crate) fn action(&mut self, id: ActionId) -> Result<Option<Pending>, Abort> {
        Ok(self.get(&id.row_key())?.and_then(|row| decode_value(&row).ok()))
    }

    /// Stores a new action, unless one of its name waits under the program's `key`. If it has a
    /// `then`, one that has failed for good has ended as far as the program knows, and is replaced.
    pub(crate) fn add_action(
        &mut self,
        action: &Pending,
        key: Option<&str>,
        has_then: bool,
    ) -> Result<ActionId, Abort> {
        let id = ActionId(match key {
            Some(key) => JobId::keyed(&action.name, key),
            None => self.next_job_id(&action.name, &action.arguments),
        });
        let replaces_failed = has_then && self.has_short_leases();
        let is_free = |found: Option<Pending>| found.is_none_or(|found| replaces_failed && found.due.is_none());
        if key.is_some() {
            let found = self.action(id)?;
            if !is_free(found.clone()) {
                return Ok(id);
            }
            self.unbind(id.0, found.is_some())?;
        }
        self.set_action(id, Some(action))?;
        self.bind(id.0)?;
        Ok(id)
    }

    /// Writes or removes the row of an action, with all keys that follow from it.
    pub(crate) fn set_action(&mut self, id: ActionId, action: Option<&Pending>) -> Result<(), Abort> {
        let before = self.action(id)?;
        match action {
            Some(action) => self.put_own(&id.row_key(), action)?,
            None => self.write_own(&id.row_key(), None)?,
        }
        // The times in these keys may differ from those in a dry run.
        for key in before.iter().flat_map(|before| before.entries(id)) {
            self.write_unchecked(&key, None)?;
        }
        for key in action.iter().flat_map(|action| action.entries(id)) {
            self.write_unchecked(&key, Some(Value::default()))?;
        }
        if self.has_short_leases() {
            if let Some(key) = before.as_ref().and_then(|before| before.leased_key(id)) {
                self.write_unchecked(&key, None)?;
            }
            if let Some(action) = action
                && let Some(key) = action.leased_key(id)
            {
                let leased = self.encoded(&key, encode_value(&action.leased()))?;
                self.write_unchecked(&key, Some(leased))?;
            }
        }
        let [old, new] = [before.as_ref(), action].map(|action| action?.counter(id));
        if old != new {
            old.map_or(Ok(()), |key| self.count_needed(key, -1))?;
            new.map_or(Ok(()), |key| self.count_needed(key, 1))?;
        }
        Ok(())
    }

    /// Sets an action aside while its unknown outcome waits for the job of its `then`, so that the
    /// action is never both pending and delivered.
    pub(crate) fn keep_action(&mut self, id: ActionId, action: &Pending) -> Result<(), Abort> {
        self.put_own(&id.kept_key(), action)
    }

    /// Removes the action that was kept for this job, if there is one.
    pub(super) fn take_kept_action(&mut self, job: JobId) -> Result<Option<Pending>, Abort> {
        if !self.has_short_leases() {
            return Ok(None);
        }
        let key = ActionId(job).kept_key();
        let Some(row) = self.get(&key)? else {
            return Ok(None);
        };
        self.write_own(&key, None)?;
        Ok(decode_value(&row).ok())
    }

    /// Whether the action with the id of this job has failed for good. If the job has failed too,
    /// its `then` has refused an unknown outcome.
    pub(super) fn has_failed_action(&mut self, job: JobId) -> Result<bool, Abort> {
        Ok(self.has_short_leases() && self.action(ActionId(job))?.is_some_and(|action| action.due.is_none()))
    }

    /// Removes the record that the `then` of this action has refused.
    pub(crate) fn forget_refusal(&mut self, id: ActionId) -> Result<(), Abort> {
        self.write_own(&id.0.failure_key(), None)
    }

    /// Makes an action due whose last attempt has failed, and returns whether there is one. If it
    /// had failed for good, it gets all its attempts again.
    pub(super) fn retry_action(&mut self, id: ActionId) -> Result<bool, Abort> {
        let has_failed = |action: &Pending| action.error.is_some() && !action.is_leased;
        let Some(mut action) = self.action(id)?.filter(has_failed) else {
            return Ok(false);
        };
        if action.due.replace(self.now().hlc).is_none() {
            action.attempts = 0;
        }
        self.set_action(id, Some(&action)).map(|()| true)
    }

    /// Removes an action even if it has begun, and returns whether there was one.
    pub(super) fn drop_action(&mut self, id: ActionId) -> Result<bool, Abort> {
        match self.action(id)? {
            Some(_) => {
                self.unbind(id.0, true)?;
                self.set_action(id, None).map(|()| true)
            }
            None => Ok(false),
        }
    }
}
