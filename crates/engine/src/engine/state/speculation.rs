//! Speculative evaluation: a helper runs a record whose inputs are not known yet.
//!
//! An open transaction may read and write anything, so nothing says whether it, or a record behind
//! it, depends on the records before. A helper evaluates it anyway, over one snapshot of the
//! applied state, and notes what it reads. In the record's turn the worker repeats these reads. If
//! they find the same versions, the thunk would do the same again, and the worker adopts the
//! result. Otherwise it evaluates the record itself. No caller and no other record sees a result
//! before it is adopted.

use std::collections::BTreeMap;
use std::sync::{Arc, PoisonError};

use super::sync::{AtomicU64, Condvar, Mutex, MutexGuard, Ordering};
use plimsoll_core::key::{Direction, Key, KeyRange};
use plimsoll_core::thunk::{Effects, Portion, View};
use plimsoll_core::time::{Hlc, Timestamp};
use plimsoll_core::transaction::Versioned;

/// How many speculations may wait for their turn: at first, and at most.
const DEPTH_AT_FIRST: usize = 16;
const DEPTH_MAX: usize = 128;

/// For how many records nothing is speculated once all speculations fail. One attempt after each
/// pause finds out whether the contention is over.
const PAUSE_RECORDS: u32 = 32;

/// A deliberate bug in validation, with which checkers show that they find bugs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SpeculationBug {
    /// A result is adopted whatever it has read.
    Unvalidated,
    /// A scan counts as unchanged while the entries that it found are.
    MissedInsert,
}

impl SpeculationBug {
    /// Every bug.
    pub const ALL: [Self; 2] = [Self::Unvalidated, Self::MissedInsert];

    /// Its name in a scenario.
    pub fn name(self) -> &'static str {
        match self {
            Self::Unvalidated => "unvalidated-speculation",
            Self::MissedInsert => "missed-insert",
        }
    }
}

/// The speculations of one replica, and how many are worth making.
#[derive(Debug)]
pub(crate) struct Speculations {
    waiting: BTreeMap<Timestamp, Arc<Speculation>>,
    /// How many may wait. It grows while they are adopted and shrinks while they fail, so that a
    /// contended key does not cost every transaction two evaluations.
    depth: usize,
    /// How many more records pass before the next attempt.
    pause: u32,
    pub(crate) bug: Option<SpeculationBug>,
}

/// The speculative evaluation of one record.
#[derive(Debug, Default)]
pub(crate) struct Speculation {
    state: Mutex<State>,
    ended: Condvar,
    /// The cost of the evaluation once it has ended, which bounds the bytes that are held here.
    cost: AtomicU64,
    bug: Option<SpeculationBug>,
}

#[derive(Debug, Default)]
struct State {
    /// What the thunk reads from; chosen at its first read.
    snapshot: Option<Timestamp>,
    reads: Vec<Read>,
    progress: Progress,
}

#[derive(Debug, Default)]
enum Progress {
    #[default]
    Running,
    Ended(Effects),
    Abandoned,
}

/// A read, with the versions that it found. A key and a timestamp determine a value.
#[derive(Debug)]
pub(crate) enum Read {
    Key(Key, Option<Timestamp>),
    /// With the time at which it has skipped expired rows.
    Range((KeyRange, Portion, Direction), Option<Hlc>, Vec<(Key, Timestamp)>),
}

impl Default for Speculations {
    fn default() -> Self {
        Self {
            waiting: BTreeMap::new(),
            depth: DEPTH_AT_FIRST,
            pause: 0,
            bug: None,
        }
    }
}

impl Speculations {
    pub(crate) fn get(&self, at: Timestamp) -> Option<&Arc<Speculation>> {
        self.waiting.get(&at)
    }

    /// Whether another one may begin.
    pub(crate) fn has_room(&self, bytes_max: usize) -> bool {
        let costs = self.waiting.values().map(|one| one.cost.load(Ordering::Relaxed));
        self.pause == 0 && self.waiting.len() < self.depth && costs.sum::<u64>() < bytes_max as u64
    }

    pub(crate) fn begin(&mut self, at: Timestamp) {
        let speculation = Speculation {
            bug: self.bug,
            ..Speculation::default()
        };
        let before = self.waiting.insert(at, Arc::new(speculation));
        assert!(before.is_none(), "{at} is speculated twice");
    }

    /// The record at `at` has its turn. Returns its speculation, if it has one.
    pub(crate) fn come_to(&mut self, at: Timestamp) -> Option<Arc<Speculation>> {
        self.pause = self.pause.saturating_sub(1);
        if self.waiting.is_empty() {
            return None;
        }
        while let Some(passed) = self.waiting.first_entry().filter(|first| *first.key() < at) {
            passed.remove().abandon();
        }
        self.waiting.remove(&at)
    }

    /// Keeps the speculation of a record that has had its turn, and waits.
    pub(crate) fn put_back(&mut self, at: Timestamp, speculation: Option<Arc<Speculation>>) {
        self.waiting.extend(speculation.map(|one| (at, one)));
    }

    /// Notes whether a speculation was adopted.
    pub(crate) fn judge(&mut self, is_adopted: bool) {
        self.depth = match is_adopted {
            true => DEPTH_MAX.min(self.depth + 2),
            false => self.depth * 3 / 4,
        };
        if self.depth == 0 {
            (self.depth, self.pause) = (1, PAUSE_RECORDS);
        }
    }

    pub(crate) fn abandon_all(&mut self) {
        std::mem::take(&mut self.waiting).values().for_each(|one| one.abandon());
    }
}

impl Speculation {
    /// Makes a read for the thunk. `read` gets the snapshot, which it chooses if there is none yet,
    /// and returns `None` if that cannot be read any more. An abandoned thunk finds nothing.
    pub(crate) fn read<T: Default>(&self, read: impl FnOnce(&mut Option<Timestamp>) -> Option<(T, Read)>) -> T {
        // The lock is held during the read, so that validation misses none.
        let mut state = self.state();
        let is_running = matches!(state.progress, Progress::Running);
        match is_running.then(|| read(&mut state.snapshot)).flatten() {
            Some((found, read)) => {
                state.reads.push(read);
                found
            }
            None => {
                self.leave(state, Progress::Abandoned);
                T::default()
            }
        }
    }

    /// Notes the result of the thunk.
    pub(crate) fn end(&self, effects: Effects) {
        self.cost.store(effects.cost, Ordering::Relaxed);
        self.leave(self.state(), Progress::Ended(effects));
    }

    /// Gives up the evaluation, unless it has ended. The thunk gets an error at its next read.
    pub(crate) fn abandon(&self) {
        self.leave(self.state(), Progress::Abandoned);
    }

    pub(crate) fn is_abandoned(&self) -> bool {
        matches!(self.state().progress, Progress::Abandoned)
    }

    /// The effects that the record has in its turn, at `at` over `view`; `None` if the worker must
    /// evaluate it.
    ///
    /// If the thunk is still running and has read nothing stale, it goes on over `view` and this
    /// waits for it. It then does what the worker would do, so a thunk that never ends here is
    /// rightly blamed. One that runs on stale reads is never waited for.
    pub(crate) fn adopt(&self, at: Timestamp, view: &dyn View) -> Option<Effects> {
        let mut state = self.state();
        if !state.reads.iter().all(|read| read.holds(view, self.bug)) {
            self.leave(state, Progress::Abandoned);
            return None;
        }
        state.snapshot = Some(at);
        while matches!(state.progress, Progress::Running) {
            state = self.ended.wait(state).unwrap_or_else(PoisonError::into_inner);
        }
        match std::mem::replace(&mut state.progress, Progress::Abandoned) {
            Progress::Ended(effects) => Some(effects),
            Progress::Running | Progress::Abandoned => None,
        }
    }

    /// Ends the state of running, if it has not ended before.
    fn leave(&self, mut state: MutexGuard<'_, State>, progress: Progress) {
        if matches!(state.progress, Progress::Running) {
            state.progress = progress;
            drop(state);
            self.ended.notify_all();
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        // Thunks run without this lock, and every change is complete in one step.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Read {
    pub(crate) fn of_key(key: &Key, found: Option<&Versioned>) -> Self {
        Self::Key(key.clone(), found.map(|found| found.timestamp))
    }

    pub(crate) fn of_range(
        scan: (KeyRange, Portion, Direction),
        expired_at: Option<Hlc>,
        found: &[(Key, Versioned)],
    ) -> Self {
        let versions = found.iter().map(|(key, found)| (key.clone(), found.timestamp));
        Self::Range(scan, expired_at, versions.collect())
    }

    /// Whether the same read of `view` finds the same versions.
    fn holds(&self, view: &dyn View, bug: Option<SpeculationBug>) -> bool {
        let version = |key| view.get(key).map(|found| found.timestamp);
        match (self, bug) {
            (_, Some(SpeculationBug::Unvalidated)) => true,
            (Self::Key(key, found), _) => version(key) == *found,
            (Self::Range(_, _, found), Some(SpeculationBug::MissedInsert)) => {
                found.iter().all(|(key, found)| version(key) == Some(*found))
            }
            (Self::Range((range, portion, direction), expired_at, found), None) => {
                let again = view.scan_skipping(range, *portion, *direction, *expired_at).into_iter();
                again
                    .map(|(key, again)| (key, again.timestamp))
                    .eq(found.iter().cloned())
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::at;

    /// How many of 1,000 records are speculated, if `is_adopted` says which succeed.
    fn speculated(speculations: &mut Speculations, is_adopted: impl Fn(u64) -> bool) -> usize {
        let (mut next, mut count) = (0, 0);
        for turn in 0..1_000 {
            if speculations.come_to(at(turn)).is_some() {
                speculations.judge(is_adopted(turn));
                count += 1;
            }
            next = next.max(turn + 1);
            if speculations.has_room(usize::MAX) && next < 1_000 {
                speculations.begin(at(next));
                next += 1;
            }
        }
        count
    }

    #[test]
    fn speculation_pauses_under_contention_and_resumes_after_it() {
        let mut speculations = Speculations::default();
        assert!((10..50).contains(&speculated(&mut speculations, |_| false)));
        assert!(speculated(&mut speculations, |_| true) > 950);
        assert!(speculated(&mut speculations, |turn| turn % 4 > 0) > 950);
    }
}
