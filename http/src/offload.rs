//! Converts large results to JSON away from the async threads, which also answer health checks.

use std::num::NonZero;
use std::panic::resume_unwind;
use std::sync::LazyLock;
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
    let converted = spawn_blocking(move || (conversion(), permit).0).await;
    converted.unwrap_or_else(|error| match error.try_into_panic() {
        Ok(panic) => resume_unwind(panic),
        Err(_) => Err(Problem::busy("the server is shutting down")),
    })
}
