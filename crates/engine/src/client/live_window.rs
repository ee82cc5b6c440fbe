//! How many runs of live queries a client may have under way.
//!
//! One write can outdate thousands of queries. If all were sent at once, they would wait at the
//! replica, where their deadlines run out and the client's other calls queue behind them. So they
//! wait in the client, and only a window of them is under way.
//!
//! The window has a floor that keeps the replica's threads busy. Quick functions across a slow
//! network need more, so each run that ends while the window is full widens it by one for
//! `CREDIT_FOR`. By Little's law, what waits at the replica is then about that much work.

use std::collections::VecDeque;
use std::time::Duration;

use plimsoll_core::time::Monotonic;

/// Long enough for the window to grow across any round trip on Earth.
const CREDIT_FOR: Duration = Duration::from_millis(500);

/// The window grows to at most this multiple of its floor, because the next runs may be much slower
/// than those that have widened it.
const GROWTH_MAX: usize = 48;

/// The size of one window, and the error `E` for runs that wait for it in vain.
#[derive(Debug)]
pub struct Window<E> {
    floor: usize,
    /// When each unit of credit was earned, the oldest first.
    credit: VecDeque<Monotonic>,
    answered_at: Monotonic,
    /// The last failure and its time, unless a run has been answered since.
    failure: Option<(Monotonic, E)>,
}

impl<E> Window<E> {
    /// A window for at least `floor` runs.
    pub fn new(floor: usize) -> Self {
        assert!(floor > 0, "no run could ever begin");
        Self {
            floor,
            credit: VecDeque::new(),
            answered_at: Monotonic::default(),
            failure: None,
        }
    }

    /// How many runs may be under way.
    pub fn size(&mut self, now: Monotonic) -> usize {
        while self.credit.front().is_some_and(|at| now.since(*at) >= CREDIT_FOR) {
            self.credit.pop_front();
        }
        self.floor + self.credit.len()
    }

    /// Whether it was above its floor when its size was last asked for.
    pub fn is_widened(&self) -> bool {
        !self.credit.is_empty()
    }

    /// Notes that a run has ended. `failure` is an error that the waiting runs would meet too.
    pub fn on_ended(&mut self, failure: Option<E>, was_full: bool, now: Monotonic) {
        if failure.is_none() {
            self.answered_at = now;
        }
        self.failure = failure.map(|error| (now, error));
        if was_full && self.size(now) < GROWTH_MAX * self.floor {
            self.credit.push_back(now);
        }
    }

    /// The error for a run whose turn has come after waiting `since` then, if it should not begin.
    ///
    /// A run may wait for any time while others are answered. In an outage, though, a window of
    /// runs would fail with each deadline, and the last subscriber would hear of it after hours. So
    /// those that have waited for half a deadline without any answer share the failure.
    pub fn failure_for(&self, since: Monotonic, deadline: Duration, now: Monotonic) -> Option<&E> {
        let (failed_at, error) = self.failure.as_ref()?;
        let is_stalled = now.since(since.max(self.answered_at)) >= deadline / 2;
        (is_stalled && *failed_at >= since).then_some(error)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DEADLINE: Duration = Duration::from_secs(10);

    fn ms(ms: u64) -> Monotonic {
        Monotonic(ms * 1_000)
    }

    /// Sends 5,000 runs to a replica with two threads. Returns the longest time that one has taken,
    /// and the time for all, in milliseconds.
    fn crowd(run_ms: u64, round_trip_ms: u64) -> (u64, u64) {
        let mut window = Window::<()>::new(2);
        let mut threads_free_at = [0; 2];
        let mut ends = VecDeque::new();
        let (mut now, mut longest) = (0, 0);
        for run in 0..5_000 {
            while ends.len() >= window.size(ms(now)) {
                now = ends.pop_front().unwrap();
                window.on_ended(None, true, ms(now));
            }
            let free_at = &mut threads_free_at[run % 2];
            *free_at = now.max(*free_at) + run_ms;
            ends.push_back(*free_at + round_trip_ms);
            longest = longest.max(*free_at + round_trip_ms - now);
        }
        (longest, ends.pop_back().unwrap())
    }

    #[test]
    fn a_crowd_keeps_the_threads_busy_and_little_of_it_waits_at_the_replica() {
        for run_ms in [1, 50, 400, 3_000] {
            let (longest, total) = crowd(run_ms, 0);
            assert!(longest <= 500 + 2 * run_ms, "runs of {run_ms} ms take up to {longest}");
            assert_eq!(total, 2_500 * run_ms);
        }
    }

    #[test]
    fn the_window_grows_across_a_slow_network() {
        let (_, total) = crowd(0, 100);
        assert!(total < 6_000, "{total} ms");
    }

    #[test]
    fn credit_is_earned_only_by_a_full_window_and_is_bounded_and_expires() {
        let mut window = Window::<()>::new(2);
        (0..1_000).for_each(|_| window.on_ended(None, false, ms(0)));
        assert_eq!(window.size(ms(0)), 2);
        (0..1_000).for_each(|_| window.on_ended(None, true, ms(0)));
        assert_eq!((window.size(ms(499)), window.size(ms(500))), (96, 2));
    }

    #[test]
    fn a_failure_is_shared_only_by_runs_that_have_long_waited_without_any_answer() {
        let mut window = Window::new(2);
        window.on_ended(Some("down"), true, ms(10_000));
        assert_eq!(window.failure_for(ms(1), DEADLINE, ms(10_000)), Some(&"down"));
        assert_eq!(window.failure_for(ms(9_000), DEADLINE, ms(10_000)), None);
        assert_eq!(window.failure_for(ms(11_000), DEADLINE, ms(20_000)), None);
        window.on_ended(None, true, ms(20_000));
        assert_eq!(window.failure_for(ms(1), DEADLINE, ms(30_000)), None);
        window.on_ended(Some("slow"), true, ms(21_000));
        assert_eq!(window.failure_for(ms(1), DEADLINE, ms(21_000)), None);
    }
}
