//! Runs records before their turn only to bring their rows into the cache, as Calvin does.
//!
//! Nothing else is kept of such a run. So unlike a speculation it needs no validation, pays under
//! contention too, and may stop wherever it likes.

use std::sync::{Arc, Weak};

use super::Worker;
use crate::engine::state::pipeline::{DiskJob, DiskThreads, Prefetcher};
use crate::engine::state::shared::Shared;
use crate::groups::GroupMap;
use crate::id::GroupId;
use crate::key::{Direction, Key, KeyRange, Value};
use crate::record::Header;
use crate::record::marks::copy_of;
use crate::replica::ReplicaState;
use crate::store::{History, Portion, Versions, hurry};
use crate::thunk::unwind::{catch, stop};
use crate::thunk::{Level, View};
use crate::time::Timestamp;
use crate::transaction::Versioned;

/// Gives a worker's process threads that wait for the disk. `spawn` must start a job on another
/// thread without waiting. From now on the shell also gets
/// [`Done::Cold`](crate::engine::Done::Cold).
pub fn use_disk_threads<S: ReplicaState + 'static>(
    worker: &Worker<S>,
    may_prefetch: bool,
    spawn: impl Fn(DiskJob) + Send + Sync + 'static,
) {
    let shared = Arc::downgrade(&worker.shared);
    worker.shared.pipeline().disk_threads.get_or_init(|| DiskThreads {
        spawn: Box::new(spawn),
        // Only unwinding can stop a thunk without showing it a wrong row.
        may_prefetch: may_prefetch && cfg!(panic = "unwind"),
        prefetcher: Box::new(move || {
            let shared = Weak::clone(&shared);
            Box::new(move || shared.upgrade().iter().for_each(prefetch))
        }),
    });
}

fn prefetch<S: ReplicaState>(root: &Arc<Shared<S>>) {
    let (pipeline, map) = (root.pipeline(), root.layout().map(|layout| layout.map()));
    let prefetcher = Arc::new(Prefetcher(Arc::clone(pipeline)));
    let _told = hurry::tell_of_waits(Arc::clone(&prefetcher) as _);
    while let Some((group, (at, record), upto, registry)) = prefetcher.take() {
        let Some(own) = root
            .group(group)
            .or_else(|| (group == GroupId::ROOT).then(|| Arc::clone(root)))
        else {
            continue;
        };
        let header = &Header::tentative(&record.transaction);
        // A record that will not run in its turn may be one that crashes the process.
        let will_run = |state: &S| {
            let executor = state.executor();
            executor.compute_without_thunk(at, header).is_none()
                && executor.recall((at, header), pipeline.journal()).is_none()
        };
        if registry.foreign(&record.transaction).is_none() && own.look(will_run) {
            let snapshot = own.read().executor().applied();
            if snapshot < at {
                pipeline.notes().begin_ahead(upto);
                drop(catch(|| {
                    registry.evaluate_parsed(
                        header,
                        at,
                        &Applied {
                            own: &own,
                            map,
                            snapshot,
                        },
                    )
                }));
            }
        }
    }
}

/// One snapshot of a group. It stops the thunk at a read that it cannot answer.
struct Applied<'a, S> {
    own: &'a Shared<S>,
    map: Option<&'a GroupMap>,
    snapshot: Timestamp,
}

impl<S: ReplicaState> Applied<'_, S> {
    fn read<T>(&self, read: impl FnOnce(&S::Versions) -> T) -> Option<T> {
        let state = self.own.read();
        let versions = state.executor().versions();
        let found = (self.snapshot.hlc >= versions.oldest()).then(|| read(versions));
        found.filter(|_| versions.failure().is_none())
    }

    fn stored(&self, key: &Key) -> Option<Versioned> {
        hurry::patiently(|| self.read(|versions| versions.get(key, self.snapshot))).unwrap_or_else(|| stop())
    }
}

impl<S: ReplicaState> View for Applied<'_, S> {
    fn get(&self, key: &Key) -> Option<Versioned> {
        match self.map {
            Some(map) if map.is_shared(key) => self.stored(&copy_of(self.own.id, key)),
            Some(map) if map.owner(key) != self.own.id => stop(),
            _ => self.stored(key),
        }
    }

    fn scan(&self, range: &KeyRange, portion: Portion, direction: Direction) -> Vec<(Key, Versioned)> {
        let scan = |rest: &KeyRange, portion| {
            self.read(|all| all.portion(rest, self.snapshot, portion, direction))
                .ok_or(())
        };
        let is_own = self.map.is_none_or(|map| map.owners(range).iter().eq([self.own.id]));
        let found = hurry::scan_patiently((&range.of_users(), portion), scan).ok();
        found.filter(|_| is_own).unwrap_or_else(|| stop())
    }

    fn announce(&self, keys: &[Key]) {
        self.own.announce(keys);
    }

    fn catalog(&self, key: &Key) -> Option<Value> {
        let copy = (self.has_groups() && !Level::is_under(key)).then(|| copy_of(self.own.id, key));
        Some(self.stored(copy.as_ref().unwrap_or(key))?.value)
    }

    fn has_groups(&self) -> bool {
        self.map.is_some()
    }

    fn owner(&self, key: &Key) -> Option<GroupId> {
        Some(self.map?.owner(key))
    }
}
