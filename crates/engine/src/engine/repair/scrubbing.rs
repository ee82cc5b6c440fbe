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

#[derive(Debug, Default)]
pub(super) struct Scrubbing {
    /// Never while the reader is at a step.
    pub(super) due_at: Option<Monotonic>,
    is_begun: bool,
    pub(super) is_urgent: bool,
    pub(super) completed: u64,
    pub(super) bytes: u64,
}

impl Scrubbing {
    /// Begins anew, because the operator asks about the files as they are now.
    pub(super) fn urge(&mut self, now: Monotonic) {
        (self.is_begun, self.is_urgent) = (false, true);
        self.due_at = self.due_at.filter(|at| *at == Monotonic::NEVER).or(Some(now));
    }

    pub(super) fn next(&mut self, now: Monotonic) -> Option<DiskRead> {
        (*self.due_at.get_or_insert(now.plus(FIRST_AFTER)) <= now).then(|| {
            self.due_at = Some(Monotonic::NEVER);
            DiskRead::Scrub {
                restart: !std::mem::replace(&mut self.is_begun, true),
            }
        })
    }

    pub(super) fn on_step(&mut self, bytes: u64, is_complete: bool, now: Monotonic) {
        self.bytes += bytes;
        self.due_at = Some(now.plus(if self.is_urgent { URGENT_PAUSE } else { PAUSE }));
        if is_complete && self.is_begun {
            (self.is_begun, self.is_urgent, self.due_at) = (false, false, Some(now.plus(AGAIN_AFTER)));
            self.completed += 1;
        }
    }
}
