//! The signs of life of another node that an endpoint notices without asking: that the node calls,
//! and that it has fallen silent.
//!
//! Nodes send each other about one frame a tick, and an idle node has a long tick. So silence is
//! counted in frames, not in time. It is noticed within some ticks while a call waits, and
//! otherwise seldom looked for. Frames that leave together count as one, because no answer can have
//! come between them.

use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::Instant;

/// After this many frames without one coming back, a node counts as silent.
///
/// The number is small, because the machine of a dead process reports the end only in answer to the
/// first packets: Linux does so six times in a row, and then once a second.
const UNANSWERED_MAX: u32 = 3;

/// Frames within this time count as leaving together.
const TOGETHER: Duration = Duration::from_millis(2);

/// The signs of life of one node.
pub(super) struct Presence {
    called: Notify,
    unanswered: AtomicU32,
    began: Instant,
    /// When the last frame was counted, in microseconds after `began`.
    counted_us: AtomicU64,
    changed: Notify,
}

impl Default for Presence {
    fn default() -> Self {
        Self {
            called: Notify::new(),
            unanswered: AtomicU32::new(0),
            began: Instant::now(),
            counted_us: AtomicU64::new(0),
            changed: Notify::new(),
        }
    }
}

impl Presence {
    /// Notes that the node has made a connection.
    pub(super) fn on_called(&self) {
        self.called.notify_one();
    }

    /// Notes that a frame of the node has come.
    pub(super) fn on_heard(&self) {
        if self.unanswered.swap(0, Ordering::Relaxed) >= UNANSWERED_MAX {
            self.changed.notify_one();
        }
    }

    /// Notes that a frame is about to go to the node.
    pub(super) fn on_sent(&self) {
        self.on_sent_at(Instant::now());
    }

    fn on_sent_at(&self, now: Instant) {
        let now_us = now.duration_since(self.began).as_micros() as u64;
        if now_us < self.counted_us.load(Ordering::Relaxed) + TOGETHER.as_micros() as u64 {
            return;
        }
        self.counted_us.store(now_us, Ordering::Relaxed);
        if self.unanswered.fetch_add(1, Ordering::Relaxed) + 1 == UNANSWERED_MAX {
            self.changed.notify_one();
        }
    }

    /// Waits until the node calls. A call since the last wait is enough.
    pub(super) async fn called(&self) {
        self.called.notified().await;
    }

    /// Whether the node is silent.
    pub(super) fn is_silent(&self) -> bool {
        self.unanswered.load(Ordering::Relaxed) >= UNANSWERED_MAX
    }

    /// Waits until the node is silent, or until it is not. Only one task may wait at a time.
    pub(super) async fn turns(&self, silent: bool) {
        while self.is_silent() != silent {
            // A change in the meantime has left its mark, so this then returns at once.
            self.changed.notified().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_is_silent_after_some_frames_and_not_after_some_that_leave_together() {
        let presence = Presence::default();
        let send = |ticks| presence.on_sent_at(presence.began + TOGETHER * ticks);
        for ticks in 1..=2 {
            (0..10).for_each(|_| send(ticks));
            assert!(!presence.is_silent());
        }
        send(3);
        assert!(presence.is_silent());
        presence.on_heard();
        assert!(!presence.is_silent());
    }
}
