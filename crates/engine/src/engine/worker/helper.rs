//! A helper of the worker: it evaluates records before their turn while the worker is held up.
//!
//! It does not change the state. Its results wait in the
//! [`Pipeline`](crate::engine::state::pipeline::Pipeline) until the worker takes them in. The
//! helper holds no lock while a thunk runs.

use std::cell::Cell;

use std::sync::Arc;

use crate::engine::state::pipeline::Task;
use crate::engine::state::shared::Shared;
use crate::engine::state::snapshot::Snapshot;
use crate::engine::state::speculation::{Read, Speculation};
use crate::executor::{Computed, Decision, Release, Source};
use crate::replica::ReplicaState;
use plimsoll_core::id::GroupId;
use plimsoll_core::key::{Direction, Key, KeyRange};
use plimsoll_core::thunk::{View, protected};
use plimsoll_core::time::{Hlc, Timestamp};
use plimsoll_core::transaction::{Footprint, Versioned};
use plimsoll_store::{History, Portion, Versions, hurry};

/// Evaluates records beside a [worker](crate::engine::Worker). There may be several helpers.
#[derive(Debug)]
pub struct Helper<S> {
    shared: Arc<Shared<S>>,
}

impl<S: ReplicaState> Helper<S> {
    pub(crate) fn new(shared: Arc<Shared<S>>) -> Self {
        Self { shared }
    }

    /// Evaluates records as long as the replica runs, and waits while there is nothing to do.
    pub fn run(&self) {
        self.run_with(|| {});
    }

    /// The same, with a call of `after_each` after each record.
    pub fn run_with(&self, mut after_each: impl FnMut()) {
        let _told = hurry::tell_of_waits(Arc::clone(self.shared.pipeline()) as _);
        while let Some(task) = self.shared.pipeline().take(true) {
            self.evaluate(task);
            after_each();
        }
    }

    /// Evaluates one record, if one can be evaluated now. Returns whether there was one.
    pub fn step(&self) -> bool {
        let task = self.shared.pipeline().take(false);
        task.map(|task| self.evaluate(task)).is_some()
    }

    fn evaluate(&self, task: Task<'_>) {
        self.shared.pipeline().notes().begin_ahead(task.upto);
        match self.shared.group(task.group) {
            Some(shared) => evaluate(&shared, task, || {}),
            None if task.group == GroupId::ROOT => evaluate(&self.shared, task, || {}),
            // The worker has yet to create the replica.
            None => {}
        }
    }
}

/// Evaluates a record before its turn, and calls `announce` before its thunk. If it turns out that
/// the record needs its turn, it is left to the worker.
pub(crate) fn evaluate<S: ReplicaState>(shared: &Shared<S>, mut task: Task<'_>, announce: impl FnOnce()) {
    // Held results are computed in order, but the group's contribution need not wait for that.
    let release = shared
        .pipeline()
        .release_of(task.group, task.at, &task.record.transaction);
    let is_held = release == Release::AfterMajority;
    if is_held && (task.case.is_none() || task.speculation.is_some()) {
        return;
    }
    if task.unfetched.len() > 1 {
        shared.look(|state| state.executor().fetch(task.unfetched.iter()));
    }
    let (mut case, journal) = (task.case.take(), shared.pipeline().journal());
    let (at, transaction) = (task.at, &task.record.transaction);
    // A failure shows only while the state stays locked.
    let has_failed = Cell::new(false);
    let is_failed = |state: &S| state.executor().versions().failure().is_some();
    let decide = || {
        shared.look(|state| {
            let decision = state.executor().decide(at, transaction, journal, release);
            has_failed.set(is_failed(state));
            decision
        })
    };
    if let Some(speculation) = &task.speculation {
        let own = Speculative { shared, speculation };
        let whole = case.as_ref().map(|case| case.view(transaction, &own));
        let view: &dyn View = whole.as_ref().map_or(&own, |whole| whole);
        if let Decision::Ready(Source::Thunk) = decide()
            && let Ok(effects) = task.registry.evaluate_tentatively(transaction, at, view)
        {
            speculation.end(effects);
        }
        return;
    }
    let own = Ahead {
        snapshot: Snapshot::of_record(shared, case.as_ref().map_or(at, |case| case.reads_at())),
        footprint: &transaction.footprint,
        is_beyond: Cell::new(false),
    };
    // A result is useless if a read has failed. The worker will notice the failure.
    let is_sound = || !own.is_beyond.get() && !has_failed.get() && own.snapshot.checked(()).is_ok();
    let effects_of = |decision, view: &dyn View| match decision {
        Decision::Discarded(effects) | Decision::Ready(Source::Journal(effects)) => Some(effects),
        Decision::Ready(Source::Thunk) => {
            announce();
            let effects = task.registry.evaluate(transaction, at, view).ok()?;
            if view.is_abandoned() || !is_sound() || !task.is_current() {
                return None;
            }
            journal.note(at, transaction, &effects);
            Some(effects)
        }
        // The worker waits for other replicas, and stands in for other builds.
        Decision::Awaited(_) | Decision::Held(_) | Decision::Ready(Source::StandIn) => None,
        Decision::Settled(_) => unreachable!("R-4: {at} gets no second outcome"),
    };
    let result = match &mut case {
        Some(case) => {
            shared.look(|state| {
                case.look_up(transaction, state.executor());
                has_failed.set(is_failed(state));
            });
            // A case shows only what the schedule has waited for.
            case.attempt(transaction, &own.snapshot, |view| {
                if is_held {
                    return None;
                }
                let decision = shared
                    .read()
                    .executor()
                    .decide_after_id(at, transaction, journal, release);
                effects_of(decision, view)
            })
        }
        None => match decide() {
            Decision::Settled(computed) => Some(computed),
            decision => effects_of(decision, &own).map(|effects| Computed::of_effects(at, transaction, effects)),
        },
    };
    if is_sound() {
        task.end(case, result);
    }
}

/// The state that a speculated record sees: one snapshot of what is applied.
struct Speculative<'a, S> {
    shared: &'a Shared<S>,
    speculation: &'a Speculation,
}

impl<S: ReplicaState> Speculative<'_, S> {
    /// One attempt at a read of the snapshot, which the first one chooses.
    fn read<T>(
        &self,
        snapshot: &Cell<Option<Timestamp>>,
        read: impl FnOnce(&S::Versions, Timestamp) -> T,
    ) -> Option<T> {
        let state = self.shared.read();
        let (executor, versions) = (state.executor(), state.executor().versions());
        let at = snapshot.get().unwrap_or_else(|| executor.applied());
        snapshot.set(Some(at));
        let found = (at.hlc >= versions.oldest()).then(|| read(versions, at));
        found.filter(|_| versions.failure().is_none())
    }
}

impl<S: ReplicaState> View for Speculative<'_, S> {
    fn announce(&self, keys: &[Key]) {
        self.shared.announce(keys);
    }

    fn get(&self, key: &Key) -> Option<Versioned> {
        self.speculation.read(|snapshot| {
            let snapshot = Cell::from_mut(snapshot);
            let found = hurry::patiently(|| self.read(snapshot, |versions, at| versions.get(key, at)))?;
            let read = Read::of_key(key, found.as_ref());
            Some((found, read))
        })
    }

    fn scan(&self, range: &KeyRange, portion: Portion, direction: Direction) -> Vec<(Key, Versioned)> {
        self.scan_skipping(range, portion, direction, None)
    }

    fn scan_skipping(
        &self,
        range: &KeyRange,
        portion: Portion,
        direction: Direction,
        expired_at: Option<Hlc>,
    ) -> Vec<(Key, Versioned)> {
        self.speculation.read(|snapshot| {
            let snapshot = Cell::from_mut(snapshot);
            let scan = |rest: &KeyRange, portion| {
                self.read(snapshot, |all, at| {
                    all.portion_skipping(rest, at, portion, direction, expired_at)
                })
                .ok_or(())
            };
            let found = hurry::scan_patiently((range, portion), scan).ok()?;
            let read = Read::of_range((range.clone(), portion, direction), expired_at, &found);
            Some((found, read))
        })
    }

    fn is_abandoned(&self) -> bool {
        self.speculation.is_abandoned()
    }
}

/// What a record sees before its turn.
struct Ahead<'a, S> {
    snapshot: Snapshot<'a, S>,
    footprint: &'a Footprint,
    /// Whether the thunk has read something undeclared, whose writers it has not waited for.
    is_beyond: Cell<bool>,
}

impl<S: ReplicaState> View for Ahead<'_, S> {
    fn get(&self, key: &Key) -> Option<Versioned> {
        // No record passes one that may write the catalog.
        let is_awaited = self.footprint.may_read(key) || protected::is_copied(key);
        self.is_beyond.update(|was| was || !is_awaited);
        self.snapshot.get(key)
    }

    fn scan(&self, range: &KeyRange, portion: Portion, direction: Direction) -> Vec<(Key, Versioned)> {
        self.scan_skipping(range, portion, direction, None)
    }

    fn scan_skipping(
        &self,
        range: &KeyRange,
        portion: Portion,
        direction: Direction,
        expired_at: Option<Hlc>,
    ) -> Vec<(Key, Versioned)> {
        self.is_beyond.update(|was| was || !self.footprint.may_scan(range));
        self.snapshot.scan_skipping(range, portion, direction, expired_at)
    }
}
