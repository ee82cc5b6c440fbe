//! The threads that wait for the disk, so that cold reads overlap and nobody else waits for them.
//! They only save time: without them, the reader and the worker wait for the disk themselves.

use std::sync::{Arc, Weak};
use std::time::Duration;

use plimsoll_engine::engine::{DiskJob, Input, Question, Reader, Worker, use_disk_threads};

use super::event_loop::thread_of;
use super::stack::{Purpose, StackPermit, check_address_space, evaluating};
use super::worker::{AskCold, Outlets, loud};
use crate::blocking::Threads;
use crate::runtime::mail::calls::Caller;
use plimsoll_core::id::NodeId;
use plimsoll_engine::replica::ReplicaState;

/// About as many reads as a cloud disk serves at once.
const THREADS_MAX: usize = 64;

pub(super) struct DiskThreads<S> {
    readers: Arc<Threads>,
    /// These run thunks, so they need large stacks.
    prefetchers: Arc<Threads>,
    _reader: Arc<Reader<S, Caller>>,
}

impl<S: ReplicaState + 'static> DiskThreads<S> {
    pub(super) fn beside(worker: &Worker<S>, node: NodeId, may_prefetch: bool) -> (Self, AskCold) {
        let readers = Arc::new(Threads::new(THREADS_MAX, move |serve| {
            check_address_space()?;
            thread_of(node, "disk").spawn(serve).map(drop)
        }));
        let prefetchers = Arc::new(Threads::new(THREADS_MAX, move |serve| {
            let permit = StackPermit::take(Purpose::Speed)?;
            let started = evaluating(thread_of(node, "prefetch")).spawn(move || {
                let _permit = permit;
                serve();
            });
            started.map(drop)
        }));
        let (for_reads, for_prefetches) = (Arc::clone(&readers), Arc::clone(&prefetchers));
        use_disk_threads(worker, may_prefetch, move |job| match job {
            DiskJob::Read(job) => for_reads.spawn(job).is_ok(),
            DiskJob::Prefetch(job) => for_prefetches.spawn(job).is_ok(),
        });
        let reader = Arc::new(Reader::beside(worker));
        // A reader keeps the replica's files open.
        let weak = Arc::downgrade(&reader);
        let for_questions = Arc::clone(&readers);
        let ask = move |question, outlets| {
            let reader = Weak::clone(&weak);
            let job = Box::new(move || answer(&reader, question, &outlets));
            for_questions.spawn(job).unwrap_or_else(|job| job());
        };
        let threads = Self {
            readers,
            prefetchers,
            _reader: reader,
        };
        (threads, Arc::new(ask))
    }
}

impl<S> DiskThreads<S> {
    /// Drops the jobs that wait, and waits some time for those that have begun.
    pub(super) fn end(&self, timeout: Duration) {
        self.readers.end(timeout);
        self.prefetchers.end(timeout);
    }
}

impl<S> Drop for DiskThreads<S> {
    fn drop(&mut self) {
        self.end(Duration::ZERO);
    }
}

fn answer<S: ReplicaState>(reader: &Weak<Reader<S, Caller>>, question: Question<Caller>, outlets: &Outlets) {
    loud(&outlets.engine, "a reader's thread", || {
        let mut done = Vec::new();
        match reader.upgrade().map(|reader| reader.run_cold(question, &mut done)) {
            Some(Err(error)) => drop(outlets.engine.send(Input::Failed(error.to_string()))),
            _ => outlets.pass_on(&mut done),
        }
    });
}
