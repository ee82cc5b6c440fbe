//! Threads for work that may wait. They start when they are needed, and end after some idle
//! seconds.
//!
//! tokio's `spawn_blocking` panics if the machine starts no thread. Here the job waits for a thread
//! that runs already, or goes back to its caller.

use std::collections::VecDeque;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;
use std::{io, thread};

use tokio::sync::oneshot;

const IDLE_MAX: Duration = Duration::from_secs(10);

/// Enough that name lookups which hang leave threads to everything else.
const SHARED_THREADS_MAX: usize = 512;

pub(crate) type Job = Box<dyn FnOnce() + Send>;

/// A pool of threads, which end with it.
pub(crate) struct Threads {
    queue: Arc<Queue>,
    threads_max: usize,
    /// Runs its argument on a new thread.
    start: Box<dyn Fn(Job) -> io::Result<()> + Send + Sync>,
}

#[derive(Default)]
struct Queue {
    state: Mutex<State>,
    /// Wakes an idle thread, and at the end the one that waits for all.
    changed: Condvar,
}

#[derive(Default)]
struct State {
    jobs: VecDeque<Job>,
    threads: usize,
    /// How many of the threads have no job.
    idle: usize,
    has_ended: bool,
}

impl Threads {
    pub(crate) fn new(threads_max: usize, start: impl Fn(Job) -> io::Result<()> + Send + Sync + 'static) -> Self {
        Self {
            queue: Arc::default(),
            threads_max,
            start: Box::new(start),
        }
    }

    /// The pool of [`run`] and [`try_run`]. It keeps idle threads only while somebody holds it.
    pub(crate) fn shared() -> Arc<Self> {
        static SHARED: Mutex<Weak<Threads>> = Mutex::new(Weak::new());
        let mut shared = SHARED.lock().unwrap_or_else(PoisonError::into_inner);
        shared.upgrade().unwrap_or_else(|| {
            let threads = Arc::new(Self::new(SHARED_THREADS_MAX, |serve| {
                thread::Builder::new()
                    .name("plimsoll-aside".to_owned())
                    .spawn(serve)
                    .map(drop)
            }));
            *shared = Arc::downgrade(&threads);
            threads
        })
    }

    /// Has a thread do the job. Returns the job if there is no thread, and none can be started.
    /// After the [end](Self::end) it drops the job.
    pub(crate) fn spawn(&self, job: Job) -> Result<(), Job> {
        let mut state = self.queue.state();
        if state.has_ended {
            return Ok(());
        }
        if state.jobs.len() >= state.idle && state.threads < self.threads_max {
            let queue = Arc::clone(&self.queue);
            if (self.start)(Box::new(move || queue.serve())).is_ok() {
                state.threads += 1;
                state.idle += 1;
            }
        }
        if state.threads == 0 {
            return Err(job);
        }
        state.jobs.push_back(job);
        drop(state);
        self.queue.changed.notify_one();
        Ok(())
    }

    /// Drops the jobs that wait, and waits some time for those that have begun.
    pub(crate) fn end(&self, timeout: Duration) {
        let mut state = self.queue.state();
        state.has_ended = true;
        let jobs = std::mem::take(&mut state.jobs);
        drop(state);
        drop(jobs);
        let changed = &self.queue.changed;
        changed.notify_all();
        drop(changed.wait_timeout_while(self.queue.state(), timeout, |state| state.threads > 0));
    }
}

impl Drop for Threads {
    fn drop(&mut self) {
        self.end(Duration::ZERO);
    }
}

impl Queue {
    fn state(&self) -> MutexGuard<'_, State> {
        // No job runs with this lock.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn serve(&self) {
        let mut state = self.state();
        loop {
            let is_idle = |state: &mut State| state.jobs.is_empty() && !state.has_ended;
            let waited = self.changed.wait_timeout_while(state, IDLE_MAX, is_idle);
            state = waited.unwrap_or_else(PoisonError::into_inner).0;
            state.idle -= 1;
            let Some(job) = state.jobs.pop_front() else { break };
            drop(state);
            // The panic hook has reported it, and other jobs count on this thread.
            drop(catch_unwind(AssertUnwindSafe(job)));
            state = self.state();
            state.idle += 1;
        }
        state.threads -= 1;
        if state.has_ended {
            self.changed.notify_all();
        }
    }
}

/// Does `work` on another thread, or on this one if there is no other. Its panic goes on here.
pub(crate) async fn run<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    let result = hand_over(work, |job| job()).await;
    result.expect("a job that is refused is done in place")
}

/// The same for work that must not hold up this thread. Returns `None` if there is no other.
pub(crate) async fn try_run<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Option<T> {
    hand_over(work, drop).await
}

async fn hand_over<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static, refused: fn(Job)) -> Option<T> {
    let (tell, result) = oneshot::channel();
    let threads = Threads::shared();
    // The job holds the pool, so that it is done even if nobody waits for it any more.
    let held = Arc::clone(&threads);
    let job = move || {
        drop(tell.send(catch_unwind(AssertUnwindSafe(work))));
        drop(held);
    };
    threads.spawn(Box::new(job)).unwrap_or_else(refused);
    Some(result.await.ok()?.unwrap_or_else(|panic| resume_unwind(panic)))
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};
    use std::sync::mpsc::channel;

    use super::*;

    #[test]
    fn without_a_new_thread_a_job_waits_for_a_running_one_or_comes_back() {
        static MAY_START: AtomicBool = AtomicBool::new(false);
        let threads = Threads::new(4, |serve| match MAY_START.swap(false, Ordering::Relaxed) {
            true => thread::Builder::new().spawn(serve).map(drop),
            false => Err(io::ErrorKind::WouldBlock.into()),
        });
        assert!(threads.spawn(Box::new(|| ())).is_err());

        MAY_START.store(true, Ordering::Relaxed);
        let (release, released) = channel::<()>();
        let (tell, done) = channel();
        assert!(threads.spawn(Box::new(move || released.recv().unwrap())).is_ok());
        assert!(threads.spawn(Box::new(move || tell.send(()).unwrap())).is_ok());
        // The first job panics.
        drop(release);
        done.recv().unwrap();
        threads.end(Duration::from_secs(60));
        assert_eq!(threads.queue.state().threads, 0);
    }
}
