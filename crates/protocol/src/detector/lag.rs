//! Whether a coordinator limps: it is alive, and yet the others often wait for it.

use std::time::Duration;

use plimsoll_core::time::Monotonic;

/// For how much of the time a coordinator has held back the watermark.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Lag {
    late_for: Duration,
    /// The same in the window before this one.
    late_before: Duration,
    since: Monotonic,
}

impl Lag {
    /// The length of a window. Nodes find a detour around a broken link in less time.
    const WINDOW: Duration = Duration::from_secs(1);
    /// A coordinator limps if it is late for longer than this in each of two windows in a row. This
    /// is a fifth of a window.
    const LATE_MAX: Duration = Duration::from_millis(200);
    /// A coordinator that is behind by less than this is not late.
    pub(super) const LATE_FROM: Duration = Duration::from_millis(20);
    pub(super) const LOOK_EVERY: Duration = Duration::from_millis(10);

    pub(super) fn note(&mut self, is_late: bool, passed: Duration, now: Monotonic) {
        if now.since(self.since) >= Self::WINDOW {
            (self.late_before, self.late_for, self.since) = (self.late_for, Duration::ZERO, now);
        }
        if is_late {
            self.late_for += passed;
        }
    }

    /// Whether it was late for too long in either window. An idle cluster begins no new window, so
    /// old ones do not count.
    pub(super) fn was_late(&self, now: Monotonic) -> bool {
        now.since(self.since) < Self::WINDOW * 2 && self.late_for.max(self.late_before) > Self::LATE_MAX
    }

    pub(super) fn is_limping(&self) -> bool {
        self.late_for.min(self.late_before) > Self::LATE_MAX
    }
}
