//! When the reader takes the next step of a [scrub](crate::engine::reader::scrub).

use std::time::Duration;

use crate::engine::messages::DiskRead;
use plimsoll_core::time::Monotonic;

/// The first scrub leaves a node time to catch up.
const FIRST_AFTER: Duration = Duration::from_secs(60);
const AGAIN_AFTER: Duration = Duration::from_secs(24 * 3_600);

/// The pauses between steps: for 4 MiB/s, and for up to 250 MiB/s if an operator waits.
const PAUSE: Duration = Duration::from_millis(62);
const URGENT_PAUSE: Duration = Duration::from_millis(1);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Step {
    /// The node has only just started.
    #[default]
    Unscheduled,
    DueAt(Monotonic),
    AtReader,
}

#[derive(Debug, Default)]
pub(super) struct Scrubbing {
    step: Step,
    is_begun: bool,
    pub(super) is_urgent: bool,
    pub(super) completed: u64,
    pub(super) bytes: u64,
}

impl Scrubbing {
    /// Begins anew, because the operator asks about the files as they are now.
    pub(super) fn urge(&mut self, now: Monotonic) {
        (self.is_begun, self.is_urgent) = (false, true);
        if self.step != Step::AtReader {
            self.step = Step::DueAt(now);
        }
    }

    pub(super) fn due_at(&self) -> Option<Monotonic> {
        match self.step {
            Step::DueAt(at) => Some(at),
            Step::Unscheduled | Step::AtReader => None,
        }
    }

    pub(super) fn next(&mut self, now: Monotonic) -> Option<DiskRead> {
        if self.step == Step::Unscheduled {
            self.step = Step::DueAt(now.plus(FIRST_AFTER));
        }
        if self.due_at()? > now {
            return None;
        }
        let restart = !self.is_begun;
        self.is_begun = true;
        self.step = Step::AtReader;
        Some(DiskRead::Scrub { restart })
    }

    pub(super) fn on_step(&mut self, bytes: u64, is_complete: bool, now: Monotonic) {
        self.bytes += bytes;
        self.step = Step::DueAt(now.plus(if self.is_urgent { URGENT_PAUSE } else { PAUSE }));
        if is_complete && self.is_begun {
            self.is_begun = false;
            self.is_urgent = false;
            self.step = Step::DueAt(now.plus(AGAIN_AFTER));
            self.completed += 1;
        }
    }
}
