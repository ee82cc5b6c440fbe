//! Pauses evaluation while callers take their answers more slowly than the worker makes them.

use std::time::Duration;

use crate::engine::messages::{Pressure, Work};
use crate::engine::quota::gate::Gate;
use plimsoll_core::time::Monotonic;

/// How long evaluation waits for callers. One that never reads must not stop the replica.
const WAIT_MAX: Duration = Duration::from_secs(1);

/// Callers free their answers on other threads, so the engine has to look.
const LOOK_EVERY: Duration = Duration::from_millis(1);

/// Holds back the worker's credit while the undelivered answers take all of their share.
#[derive(Debug, Default)]
pub(crate) struct Backpressure {
    /// When to look again; `None` unless the worker has asked for credit.
    look_at: Option<Monotonic>,
    full_since: Option<Monotonic>,
}

impl Backpressure {
    pub(crate) fn on_pressure(&mut self, pressure: &Pressure, now: Monotonic) {
        if pressure.wants_credit {
            self.look_at = Some(now);
        }
    }

    pub(crate) fn wake_at(&self) -> Monotonic {
        self.look_at.unwrap_or(Monotonic::NEVER)
    }

    pub(crate) fn grant(&mut self, gate: &Gate, now: Monotonic) -> Option<Work> {
        (self.wake_at() <= now && self.grants(gate.answers_exceed(1), now)).then_some(Work::Resume)
    }

    /// Whether the worker gets its credit now.
    fn grants(&mut self, is_full: bool, now: Monotonic) -> bool {
        self.full_since = is_full.then(|| self.full_since.unwrap_or(now));
        let waits = self.full_since.is_some_and(|since| now.since(since) < WAIT_MAX);
        self.look_at = waits.then(|| now.plus(LOOK_EVERY));
        !waits
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn evaluation_waits_for_slow_callers_but_only_once_for_those_that_never_read() {
        let mut backpressure = Backpressure::default();
        let looks = [
            (true, 0),
            (false, 5),
            (true, 10),
            (true, 1_009),
            (true, 1_010),
            (true, 1_011),
        ];
        let granted = looks.map(|(is_full, ms)| backpressure.grants(is_full, Monotonic(ms * 1_000)));
        assert_eq!(granted, [false, true, false, false, true, true]);
    }
}
