//! A helper of the worker: it evaluates records before their turn while the worker is held up.
//!
//! It does not change the state. Its results wait in the [`Pipeline`](super::pipeline::Pipeline)
//! until the worker takes them in. The helper holds no lock while a thunk runs.

use std::cell::Cell;
use std::convert::Infallible;
use std::sync::Arc;

use super::pipeline::Task;
use super::shared::Shared;
use super::speculation::{Read, Speculation};
use crate::executor::Computed;
use crate::key::{Direction, Key, KeyRange};
use crate::replica::ReplicaState;
use crate::store::{History, Portion, Versions};
use crate::thunk::View;
use crate::time::Timestamp;
use crate::transaction::{Footprint, Versioned};

/// Evaluates records beside a [worker](super::Worker). There may be several helpers.
#[derive(Debug)]
pub struct Helper<S> {
    shared: Arc<Shared<S>>,
}

impl<S: ReplicaState> Helper<S> {
    pub(super) fn new(shared: Arc<Shared<S>>) -> Self {
        Self { shared }
    }

    /// Evaluates records as long as the replica runs, and waits while there is nothing to do.
    pub fn run(&self) {
        while let Some(task) = self.shared.pipeline().await_task() {
            evaluate(&self.shared, task);
        }
    }

    /// Evaluates one record, if one can be evaluated now. Returns whether there was one.
    pub fn step(&self) -> bool {
        let task = self.shared.pipeline().take();
        task.map(|task| evaluate(&self.shared, task)).is_some()
    }
}

/// Evaluates a record before its turn. If it turns out that the record needs its turn, it is left
/// to the worker.
pub(super) fn evaluate<S: ReplicaState>(shared: &Shared<S>, task: Task<'_>) {
    if task.unfetched.len() > 1 {
        shared.read().executor().fetch(task.unfetched.iter());
    }
    let (at, transaction) = (task.at, &task.record.transaction);
    let journal = shared.pipeline().journal();
    let known = shared.read().executor().compute_unevaluated(at, transaction);
    let known = known.or_else(|| Some(Computed::evaluated(at, transaction, journal.recall(at, transaction)?)));
    if let Some(speculation) = &task.speculation {
        let view = Speculative { shared, speculation };
        if known.is_none()
            && let Ok(effects) = task.registry.evaluate(transaction, at, &view)
        {
            speculation.end(effects);
        }
        return;
    }
    // A result is useless if a read has failed. The worker will notice the failure.
    let is_sound = || shared.read().executor().versions().failure().is_none();
    let computed = match known {
        Some(computed) if is_sound() => computed,
        Some(_) => return,
        None => {
            let view = Ahead {
                shared,
                at,
                footprint: &transaction.footprint,
                is_beyond: Cell::new(false),
            };
            match task.registry.evaluate(transaction, at, &view) {
                Ok(effects) if !view.is_beyond.get() && is_sound() => {
                    journal.note(at, transaction, &effects);
                    Computed::evaluated(at, transaction, effects)
                }
                _ => return,
            }
        }
    };
    task.end(computed);
}

/// The state that a speculated record sees: one snapshot of what is applied.
struct Speculative<'a, S> {
    shared: &'a Shared<S>,
    speculation: &'a Speculation,
}

impl<S: ReplicaState> Speculative<'_, S> {
    fn read<T: Default>(&self, read: impl FnOnce(&S::Versions, Timestamp) -> (T, Read)) -> T {
        self.speculation.read(|snapshot| {
            let state = self.shared.read();
            let (executor, versions) = (state.executor(), state.executor().versions());
            let at = *snapshot.get_or_insert_with(|| executor.applied());
            let found = (at.hlc >= versions.oldest()).then(|| read(versions, at));
            found.filter(|_| versions.failure().is_none())
        })
    }
}

impl<S: ReplicaState> View for Speculative<'_, S> {
    fn get(&self, key: &Key) -> Option<Versioned> {
        self.read(|versions, at| {
            let found = versions.get(key, at);
            let read = Read::of_key(key, found.as_ref());
            (found, read)
        })
    }

    fn scan(&self, range: &KeyRange, portion: Portion, direction: Direction) -> Vec<(Key, Versioned)> {
        self.read(|versions, at| {
            let found = versions.portion(range, at, portion, direction);
            let read = Read::of_range((range.clone(), portion, direction), &found);
            (found, read)
        })
    }

    fn is_abandoned(&self) -> bool {
        self.speculation.is_abandoned()
    }
}

/// The state that a record sees before its turn: the versions, and newer writes that are not taken
/// in yet.
struct Ahead<'a, S> {
    shared: &'a Shared<S>,
    at: Timestamp,
    footprint: &'a Footprint,
    /// The thunk has read something that its record does not declare, and whose writers it has not
    /// waited for.
    is_beyond: Cell<bool>,
}

impl<S: ReplicaState> View for Ahead<'_, S> {
    fn get(&self, key: &Key) -> Option<Versioned> {
        if !self.footprint.may_read(key) {
            self.is_beyond.set(true);
        }
        let stored = || Ok::<_, Infallible>(self.shared.read().executor().versions().get(key, self.at));
        let Ok(found) = self.shared.pipeline().value(key, self.at, stored);
        found
    }

    fn scan(&self, range: &KeyRange, portion: Portion, direction: Direction) -> Vec<(Key, Versioned)> {
        if !self.footprint.may_scan(range) {
            self.is_beyond.set(true);
        }
        let stored = |rest: &KeyRange| {
            let state = self.shared.read();
            Ok::<_, Infallible>(state.executor().versions().portion(rest, self.at, portion, direction))
        };
        let pipeline = self.shared.pipeline();
        let Ok(found) = pipeline.entries((range, portion, direction), self.at, stored);
        found
    }
}
