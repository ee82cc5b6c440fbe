//! The threads that wait for the disk, so that cold reads overlap and nobody else waits for them.
//! They start when they are needed, and end after some idle seconds.

use std::sync::{Arc, Weak};
use std::time::Duration;

use plimsoll_core::internal::cold::use_disk_threads;
use plimsoll_core::internal::engine::{Input, Question, RunReader};
use tokio::runtime::{Builder, Runtime};

use super::stack::EVALUATION_STACK_BYTES;
use super::worker::{AskCold, Outlets, loud};
use crate::driver::{Reader, Worker};
use crate::replica::ReplicaState;
use crate::runtime::mail::calls::Caller;

/// About as many reads as a cloud disk serves at once.
const THREADS_MAX: usize = 64;

pub(super) struct DiskThreads<S> {
    /// Only its pool of blocking threads is used.
    runtime: Option<Runtime>,
    _reader: Arc<Reader<S, Caller>>,
}

impl<S: ReplicaState + 'static> DiskThreads<S> {
    pub(super) fn beside(worker: &Worker<S>, name: String, may_prefetch: bool) -> std::io::Result<(Self, AskCold)> {
        let runtime = Builder::new_current_thread()
            .max_blocking_threads(THREADS_MAX)
            .thread_stack_size(EVALUATION_STACK_BYTES)
            .thread_name(name)
            .build()?;
        let (for_jobs, for_questions) = (runtime.handle().clone(), runtime.handle().clone());
        use_disk_threads(worker, may_prefetch, move |job| drop(for_jobs.spawn_blocking(job)));
        let (runtime, reader) = (Some(runtime), Arc::new(Reader::beside(worker)));
        // A reader keeps the replica's files open.
        let weak = Arc::downgrade(&reader);
        let ask = move |question, outlets| {
            let reader = Weak::clone(&weak);
            for_questions.spawn_blocking(move || answer(&reader, question, &outlets));
        };
        Ok((
            Self {
                runtime,
                _reader: reader,
            },
            Arc::new(ask),
        ))
    }

    /// Drops the jobs that wait, and waits some time for those that have begun.
    pub(super) fn end(mut self, timeout: Duration) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_timeout(timeout);
        }
    }
}

impl<S> Drop for DiskThreads<S> {
    /// A start may fail within a task, which must not wait for a runtime.
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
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
