//! Runs records before their turn only to bring their rows into the cache, as Calvin does.
//!
//! Nothing else is kept of such a run. So unlike a speculation it needs no validation, and pays
//! under contention too. The thunk sees real rows of one snapshot, and runs to its end.

use std::cell::Cell;
use std::sync::{Arc, Weak};

use super::Worker;
use crate::engine::state::pipeline::{DiskJob, DiskThreads, Prefetcher};
use crate::engine::state::shared::Shared;
use crate::executor::{Decision, Release, Source};
use crate::replica::ReplicaState;
use plimsoll_core::groups::GroupMap;
use plimsoll_core::groups::keys::copy_of;
use plimsoll_core::id::GroupId;
use plimsoll_core::key::{Direction, Key, KeyRange, Value};
use plimsoll_core::record::Route;
use plimsoll_core::thunk::unwind::catch;
use plimsoll_core::thunk::{Level, View};
use plimsoll_core::time::{Hlc, Timestamp};
use plimsoll_core::transaction::Versioned;
use plimsoll_store::{History, Portion, Versions, hurry};

/// Gives a worker's process threads that wait for the disk. `spawn` must start a job on another
/// thread without waiting, or else drop it and return `false`. It is called within thunks, so it
/// must not panic. From now on the shell also gets
/// [`Done::Cold`](crate::engine::Done::Cold).
pub fn use_disk_threads<S: ReplicaState + 'static>(
    worker: &Worker<S>,
    may_prefetch: bool,
    spawn: impl Fn(DiskJob) -> bool + Send + Sync + 'static,
) {
    let shared = Arc::downgrade(&worker.shared);
    worker.shared.pipeline().disk_threads.get_or_init(|| DiskThreads {
        spawn: Box::new(spawn),
        // On an older state a thunk may panic, although it does not in its turn.
        may_prefetch: may_prefetch && cfg!(panic = "unwind"),
        prefetcher: Box::new(move || {
            let shared = Weak::clone(&shared);
            DiskJob::Prefetch(Box::new(move || shared.upgrade().iter().for_each(prefetch)))
        }),
    });
}

fn prefetch<S: ReplicaState>(root: &Arc<Shared<S>>) {
    let pipeline = root.pipeline();
    let prefetcher = Arc::new(Prefetcher(Arc::clone(pipeline)));
    let _told = hurry::tell_of_waits(Arc::clone(&prefetcher) as _);
    while let Some((group, (at, record), upto, registry)) = prefetcher.take() {
        let Some(own) = root
            .group(group)
            .or_else(|| (group == GroupId::ROOT).then(|| Arc::clone(root)))
        else {
            continue;
        };
        let layout = pipeline.layout_at(at.hlc);
        let map = layout.as_ref().map(|layout| layout.map());
        // This group's state lacks the rows of the others.
        if map.is_some_and(|map| !Route::stays_in(&record.transaction, group, map)) {
            continue;
        }
        let transaction = &record.transaction;
        // A record that will not run in its turn may be one that crashes the process.
        let will_run = |state: &S| {
            // Nothing of this run is applied, so it does not matter whether the result is held.
            let decision = state
                .executor()
                .decide(at, transaction, pipeline.journal(), Release::AtOnce);
            matches!(decision, Decision::Ready(Source::Thunk))
        };
        // The thunk of another build never runs here, which saves the look-up of its id.
        if registry.foreign(&record.transaction).is_none() && own.look(will_run) {
            let state = own.read();
            let snapshot = state.executor().applied();
            let lease = state.executor().lease(snapshot.hlc);
            drop(state);
            if snapshot < at && lease.is_ok() {
                pipeline.notes().begin_ahead(upto);
                let view = Applied {
                    own: &own,
                    map,
                    snapshot,
                    is_abandoned: Cell::new(false),
                };
                drop(catch(|| registry.evaluate_tentatively(transaction, at, &view)));
            }
        }
    }
}

/// One snapshot of a group. A read fails only where it would in the record's turn: beyond the
/// group, or in a store that has failed.
struct Applied<'a, S> {
    own: &'a Shared<S>,
    map: Option<&'a GroupMap>,
    snapshot: Timestamp,
    is_abandoned: Cell<bool>,
}

impl<S: ReplicaState> Applied<'_, S> {
    fn read<T>(&self, read: impl FnOnce(&S::Versions) -> T) -> Option<T> {
        let state = self.own.read();
        let versions = state.executor().versions();
        let found = (self.snapshot.hlc >= versions.oldest()).then(|| read(versions));
        found.filter(|_| versions.failure().is_none())
    }

    fn abandon<T: Default>(&self) -> T {
        self.is_abandoned.set(true);
        T::default()
    }

    fn stored(&self, key: &Key) -> Option<Versioned> {
        hurry::patiently(|| self.read(|versions| versions.get(key, self.snapshot))).unwrap_or_else(|| self.abandon())
    }
}

impl<S: ReplicaState> View for Applied<'_, S> {
    fn get(&self, key: &Key) -> Option<Versioned> {
        match self.map {
            Some(map) if map.is_shared(key) => self.stored(&copy_of(self.own.id, key)),
            Some(map) if map.owner(key) != self.own.id => self.abandon(),
            _ => self.stored(key),
        }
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
        let scan = |rest: &KeyRange, portion| {
            self.read(|all| all.portion_skipping(rest, self.snapshot, portion, direction, expired_at))
                .ok_or(())
        };
        let is_own = self.map.is_none_or(|map| map.owners(range).iter().eq([self.own.id]));
        let found = hurry::scan_patiently((&range.of_users(), portion), scan).ok();
        found.filter(|_| is_own).unwrap_or_else(|| self.abandon())
    }

    fn announce(&self, keys: &[Key]) {
        self.own.announce(keys);
    }

    fn scan_catalog(&self, range: &KeyRange) -> Vec<(Key, Versioned)> {
        if self.has_groups() {
            return self.abandon();
        }
        self.scan(range, Portion::of_entries(usize::MAX), Direction::Forward)
    }

    fn catalog(&self, key: &Key) -> Option<Value> {
        let copy = (self.has_groups() && !Level::is_under(key)).then(|| copy_of(self.own.id, key));
        Some(self.stored(copy.as_ref().unwrap_or(key))?.value)
    }

    fn is_abandoned(&self) -> bool {
        self.is_abandoned.get()
    }

    fn has_groups(&self) -> bool {
        self.map.is_some()
    }

    fn owner(&self, key: &Key) -> Option<GroupId> {
        Some(self.map?.owner(key))
    }
}
