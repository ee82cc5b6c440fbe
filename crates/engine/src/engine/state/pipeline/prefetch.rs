//! The shell's threads that wait for the disk, and when they prefetch the rows of later records.
//!
//! Prefetching begins when evaluation has to wait for the disk. A prefetcher takes record after
//! record, and calls further ones only when it has to wait itself. So records whose rows are in
//! memory cost no thread.

use std::fmt;
use std::sync::Arc;

use super::lane::Stamped;
use super::{Line, MutexGuard, Pipeline};
use plimsoll_core::id::GroupId;
use plimsoll_core::thunk::Registry;
use plimsoll_core::time::Hlc;
use plimsoll_store::hurry::{self, Waiter};

/// After a wait for the disk, so many records are prefetched. That costs about as much as one wait.
const RECORDS_PER_WAIT: u32 = 128;

/// No further prefetcher is called while so many need a processor, or so many threads are taken.
const RUNNING_MAX: usize = 2;
const PREFETCHERS_MAX: usize = 48;

/// Work for a thread that may wait for the disk. It only saves time, so it may be dropped.
pub enum DiskJob {
    /// A read for a caller, who otherwise asks the node.
    Read(Box<dyn FnOnce() + Send>),
    /// It runs thunks, so it needs a stack that is fit for them.
    Prefetch(Box<dyn FnOnce() + Send>),
}

pub(crate) struct DiskThreads {
    /// Returns `false` if it has dropped the job, for lack of a thread.
    pub(crate) spawn: Box<dyn Fn(DiskJob) -> bool + Send + Sync>,
    pub(crate) may_prefetch: bool,
    /// Makes the job of a prefetcher.
    pub(crate) prefetcher: Box<dyn Fn() -> DiskJob + Send + Sync>,
}

impl fmt::Debug for DiskThreads {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DiskThreads").finish_non_exhaustive()
    }
}

#[derive(Debug, Default)]
pub(super) struct Prefetch {
    /// How many more records are prefetched, unless a thread has to wait again.
    records: u32,
    /// How many prefetchers have been called and have not ended, and how many of them wait.
    called: usize,
    waiting: usize,
}

/// A prefetcher that was called, until it is dropped.
pub(crate) struct Prefetcher(pub(crate) Arc<Pipeline>);

impl Prefetcher {
    /// Its next record, with the bound of the last batch.
    pub(crate) fn take(&self) -> Option<(GroupId, Stamped, Hlc, Arc<Registry>)> {
        let mut line = self.0.line();
        let (group, record) = line.next_to_prefetch().map(|(group, record)| (group, record.clone()))?;
        line.prefetch.records -= 1;
        line.lane(group).prefetched = Some(record.0);
        let upto = line.lane(group).batches.back()?.upto;
        Some((group, record, upto, Arc::clone(&line.registry)))
    }
}

impl Waiter for Prefetcher {
    fn set_waiting(&self, is_waiting: bool) {
        match is_waiting {
            true => self.0.line().prefetch.waiting += 1,
            false => self.0.line().prefetch.waiting -= 1,
        }
        self.0.set_waiting(is_waiting);
    }
}

impl Drop for Prefetcher {
    fn drop(&mut self) {
        self.0.line().prefetch.called -= 1;
    }
}

/// For the threads that evaluate.
impl Waiter for Pipeline {
    fn set_waiting(&self, is_waiting: bool) {
        if is_waiting && self.disk_threads.get().is_some_and(|threads| threads.may_prefetch) {
            let mut line = self.line();
            line.prefetch.records = RECORDS_PER_WAIT;
            self.call_prefetchers(line);
        }
    }
}

impl Pipeline {
    /// The result of `read`; `None` if it needs the disk, and `may_move` to a disk thread.
    #[inline]
    pub(crate) fn unless_cold<T>(&self, may_move: bool, read: impl FnOnce() -> T) -> Option<T> {
        match may_move && self.disk_threads.get().is_some() {
            true => hurry::from_memory(read),
            false => Some(read()),
        }
    }

    pub(super) fn call_prefetchers(&self, mut line: MutexGuard<'_, Line>) {
        let Some(threads) = line.next_to_prefetch().and(self.disk_threads.get()) else {
            return;
        };
        let Prefetch { called, waiting, .. } = &mut line.prefetch;
        let more = PREFETCHERS_MAX.min(*waiting + RUNNING_MAX).saturating_sub(*called);
        *called += more;
        drop(line);
        let started = (0..more)
            .take_while(|_| (threads.spawn)((threads.prefetcher)()))
            .count();
        if started < more {
            let mut line = self.line();
            line.prefetch.called -= more - started;
            // Only the next wait for the disk tries again.
            line.prefetch.records = 0;
        }
    }
}

impl Line {
    fn next_to_prefetch(&self) -> Option<(GroupId, &Stamped)> {
        if self.prefetch.records == 0 || self.has_ended || self.has_suspects() {
            return None;
        }
        let next = self
            .lanes
            .iter()
            .filter_map(|(group, lane)| Some((*group, lane.next_to_prefetch()?)));
        next.min_by_key(|(_, (at, _))| *at)
    }
}
