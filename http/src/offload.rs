//! Converts large results to JSON away from the async threads, which also answer health checks.

use std::num::NonZero;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::{Arc, LazyLock, Mutex, PoisonError};
use std::thread::available_parallelism;

use tokio::sync::Semaphore;
use tokio::task::spawn_blocking;

use crate::problem::Problem;

/// A smaller result is converted in less time than it takes to wake a thread.
const OFFLOADED_FROM: usize = 16 << 10;

/// A conversion takes many times the memory of its result, and should leave processors to others.
static THREADS: LazyLock<Semaphore> =
    LazyLock::new(|| Semaphore::new((available_parallelism().map_or(1, NonZero::get) / 2).clamp(2, 8)));

/// Runs the conversion of a result that has so many encoded bytes.
pub(crate) async fn convert<T: Send + 'static>(
    bytes: usize,
    conversion: impl FnOnce() -> Result<T, Problem> + Send + 'static,
) -> Result<T, Problem> {
    if bytes < OFFLOADED_FROM {
        return conversion();
    }
    let permit = THREADS.acquire().await.expect("it is never closed");
    // The conversion goes on if its client leaves, so the permit goes with it.
    let job = Arc::new(Mutex::new(Some(move || (conversion(), permit).0)));
    let run = move || {
        let job = job.lock().unwrap_or_else(PoisonError::into_inner).take();
        job.map(|job| job())
    };
    // tokio panics if the machine starts no thread. The result may be that of a commit, so it is
    // then converted here, unless a thread has turned up and taken the job meanwhile.
    let converted = match catch_unwind(AssertUnwindSafe(|| spawn_blocking(run.clone()))) {
        Ok(task) => task
            .await
            .unwrap_or_else(|error| error.try_into_panic().ok().map(|panic| resume_unwind(panic))),
        Err(_) => run(),
    };
    converted.unwrap_or_else(|| Err(Problem::busy("the server is shutting down, or cannot start a thread")))
}
