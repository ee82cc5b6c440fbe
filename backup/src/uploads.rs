//! Fits the number of large uploads to the speed of the link.
//!
//! A store gives each request a limited time, and uploads that run together share the link. So too
//! many of them all time out, where one after the other would succeed. As in TCP's congestion
//! control, the window begins at one upload, widens while they are quick, and narrows when not.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::Instant;

/// Smaller objects take no turn, so that the latest changes do not wait behind the parts of a base.
pub(crate) const LARGE_BYTES: usize = 64 << 10;

const WINDOW_MAX: usize = 32;

/// The window can double in one round of uploads, which then stay well within the 30 s that a store
/// allows by default.
const QUICK: Duration = Duration::from_secs(5);
const SLOW: Duration = Duration::from_secs(15);

/// The large uploads of an archive and its clones.
#[derive(Debug)]
pub(crate) struct Uploads {
    turns: Semaphore,
    /// The permits of `turns`, whether free or taken.
    window: Mutex<usize>,
}

impl Default for Uploads {
    fn default() -> Self {
        Self {
            turns: Semaphore::new(1),
            window: Mutex::new(1),
        }
    }
}

impl Uploads {
    /// Runs an upload when it is its turn.
    pub(crate) async fn run<T, E>(&self, upload: impl Future<Output = Result<T, E>>) -> Result<T, E> {
        let turn = self.turns.acquire().await.expect("the semaphore is never closed");
        let began = Instant::now();
        let result = upload.await;
        self.on_end(turn, result.is_ok().then(|| began.elapsed()));
        result
    }

    /// `took` is `None` after a failure.
    fn on_end(&self, turn: SemaphorePermit<'_>, took: Option<Duration>) {
        let mut window = self.window.lock().unwrap_or_else(PoisonError::into_inner);
        // An upload says nothing about a window that was not used up.
        let was_full = self.turns.available_permits() == 0;
        if took.is_some_and(|took| took < QUICK) && was_full && *window < WINDOW_MAX {
            *window += 1;
            self.turns.add_permits(1);
        } else if took.is_none_or(|took| took > SLOW) && *window > 1 {
            *window -= 1;
            turn.forget();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use super::*;

    /// Sends 200 objects over a link that takes `each` for one alone, and as much longer as others
    /// share it. Returns the longest upload, and the window at the end.
    fn send(uploads: &Uploads, each: Duration) -> (Duration, usize) {
        let mut running = VecDeque::new();
        let mut longest = Duration::ZERO;
        for _ in 0..200 {
            running.extend(std::iter::from_fn(|| uploads.turns.try_acquire().ok()));
            let took = each * running.len() as u32;
            longest = longest.max(took);
            uploads.on_end(running.pop_front().unwrap(), Some(took));
        }
        (longest, *uploads.window.lock().unwrap())
    }

    #[test]
    fn a_slow_link_gets_one_upload_at_a_time_and_a_fast_one_many() {
        for (each_ms, window) in [(25_000, 1), (6_700, 1), (700, 8), (30, WINDOW_MAX)] {
            let (longest, found) = send(&Uploads::default(), Duration::from_millis(each_ms));
            assert!(longest < Duration::from_secs(30), "{each_ms}: {longest:?}");
            assert_eq!(found, window, "{each_ms}");
        }
    }

    #[tokio::test]
    async fn the_window_narrows_when_uploads_slow_down_or_fail_and_widens_only_when_used() {
        let uploads = Uploads::default();
        assert_eq!(send(&uploads, Duration::from_millis(30)).1, WINDOW_MAX);
        assert_eq!(send(&uploads, Duration::from_secs(4)).1, 3);
        for _ in 0..5 {
            uploads.run(async { Err::<(), ()>(()) }).await.unwrap_err();
        }
        assert_eq!(uploads.turns.available_permits(), 1);
        for _ in 0..5 {
            uploads.on_end(uploads.turns.try_acquire().unwrap(), Some(Duration::ZERO));
        }
        assert_eq!(uploads.turns.available_permits(), 2);
    }
}
