//! Lets calls wait for each other while the machine's processors are the limit.
//!
//! Calls that trickle in, as those over HTTP do, would each get a share of a small batch, and every
//! batch costs a frame, a sync and an evaluation on every replica. While no processor is free, that
//! time is missing for the next calls. So the event loop then takes calls only now and then.

use std::time::Duration;

use plimsoll_core::time::Monotonic;

/// How often the machine is asked. It counts its idle time in hundredths of a second.
const JUDGED_EVERY: Duration = Duration::from_millis(100);

/// With less than one part in this many of one processor idle, none counts as free.
const IDLE_PARTS: u32 = 3;

/// Fewer waiting transactions have nothing else to do, so they would only lose by a wait.
const WAITING_MIN: u64 = 24;

/// The pause for each waiting transaction. It is less than one takes, so processors stay busy.
const PAUSE_FOR_EACH: Duration = Duration::from_micros(30);

const PAUSE_MAX: Duration = Duration::from_millis(4);

/// Decides when the event loop takes the next calls.
#[derive(Debug, Default)]
pub(super) struct Gathering {
    /// When the machine was last asked, and its idle time until then.
    asked: Option<(Monotonic, Duration)>,
    is_saturated: bool,
    until: Monotonic,
}

impl Gathering {
    /// Notes that calls were taken, and how many transactions wait. `idle` gives the time for which
    /// the machine's processors have been idle, if the system tells it.
    pub(super) fn on_taken(&mut self, now: Monotonic, waiting: u64, idle: impl FnOnce() -> Option<Duration>) {
        if waiting < WAITING_MIN {
            return;
        }
        if self.asked.is_none_or(|(at, _)| now.since(at) >= JUDGED_EVERY) {
            // A system that does not tell reads as one that is idle.
            let idle = idle().unwrap_or(Duration::from_micros(now.0));
            let before = self.asked.replace((now, idle));
            self.is_saturated =
                before.is_some_and(|(at, before)| idle.saturating_sub(before) * IDLE_PARTS < now.since(at));
        }
        if self.is_saturated {
            self.until = now.plus((PAUSE_FOR_EACH * waiting as u32).min(PAUSE_MAX));
        }
    }

    /// Until when calls wait; `None` if they are taken now.
    pub(super) fn until(&self, now: Monotonic) -> Option<Monotonic> {
        (now < self.until).then_some(self.until)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn calls_wait_only_while_no_processor_is_free_and_many_transactions_wait() {
        let mut gathering = Gathering::default();
        let mut pause_us = |ms: u64, waiting, idle_ms: Option<u64>| {
            let now = Monotonic(ms * 1_000);
            gathering.on_taken(now, waiting, || idle_ms.map(Duration::from_millis));
            gathering.until(now).map(|until| until.0 - now.0)
        };
        assert_eq!(pause_us(100, 100, Some(900)), None, "nothing is known yet");
        assert_eq!(pause_us(200, 100, Some(960)), None, "a processor is mostly free");
        assert_eq!(pause_us(300, 100, Some(970)), Some(3_000));
        assert_eq!(pause_us(310, 1_000, Some(970)), Some(4_000));
        assert_eq!(pause_us(320, 10, Some(970)), None, "few wait");
        assert_eq!(pause_us(400, 100, Some(1_070)), None);
        assert_eq!(
            [5_000, 5_100].map(|ms| pause_us(ms, 100, None)),
            [None; 2],
            "the system does not tell"
        );
    }
}
