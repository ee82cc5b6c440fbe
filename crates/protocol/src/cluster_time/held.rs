//! The time that a node vouches for while its own wall clock is far from the cluster's time.
//!
//! All clocks may be set wrong at once, for example by one bad time server. Timestamps can never go
//! back, so following a wrong step forward would do lasting harm, and following any step back would
//! stop them. A node therefore keeps to the time that it had, and says that in its hellos. So a
//! node that restarts meanwhile learns it too. See `docs/internals/protocol.md#time`. Tests:
//! `tests/clocks.rs`.

use std::time::Duration;

use plimsoll_core::limits::{CLOCK_DOUBTED_FOR, ID_AHEAD_MAX, OUTCOME_WINDOW};
use plimsoll_core::time::Monotonic;

/// The difference between a wall clock and this machine's monotonic clock, in microseconds.
pub(super) type Offset = i64;

/// A clock that is ahead by up to this much is not doubted. If the step proves wrong, ids by
/// correct clocks are still young enough.
const HARMLESS_AHEAD: Duration = Duration::from_secs(OUTCOME_WINDOW.as_secs() / 2);

/// A clock that is behind by up to this much is approached at once, for the same reason.
const HARMLESS_BEHIND: Duration = ID_AHEAD_MAX;

/// While it approaches a clock that is behind, the time loses one part in this many.
const SLEW: u32 = 10;

/// A clock that is ahead is believed once the ids of clients have agreed with it for this long.
/// Handles correct their ids after one refusal, so only clients that cannot go on keep this up.
const CONFIRMED_AFTER: Duration = Duration::from_secs(30);

/// The doubt of one node about its own wall clock.
#[derive(Clone, Copy, Debug, Hash)]
pub(super) struct HeldTime {
    /// The time that the node keeps to. It does not follow each change of the cluster's time, since
    /// that is made of it, and errors of measurement would add up.
    offset: Offset,
    /// The wall clock at the last look, and whether it was ahead.
    own: Offset,
    is_ahead: bool,
    since: Monotonic,
    looked_at: Monotonic,
    /// When the first and the last id came that agreed with the wall clock.
    confirmed: Option<(Monotonic, Monotonic)>,
}

fn micros(duration: Duration) -> Offset {
    duration.as_micros() as Offset
}

impl HeldTime {
    /// Begins to keep to the time `agreed`.
    pub(super) fn new(agreed: Offset, now: Monotonic) -> Self {
        Self {
            offset: agreed,
            own: agreed,
            is_ahead: false,
            since: now,
            looked_at: now,
            confirmed: None,
        }
    }

    /// Compares the wall clock with the cluster's time. Returns the doubt that remains.
    pub(super) fn after(
        before: Option<Self>,
        (own, agreed): (Offset, Offset),
        offset_max: Duration,
        now: Monotonic,
    ) -> Option<Self> {
        // The doubt ends well within the offset, so that the last step back is a small one.
        let behind_max = if before.is_some() { offset_max / 4 } else { offset_max };
        let ahead = own.saturating_sub(agreed);
        if (-micros(behind_max)..=micros(HARMLESS_AHEAD.max(offset_max))).contains(&ahead) {
            return None;
        }
        let mut held = before.unwrap_or_else(|| Self::new(agreed, now));
        if held.offset.abs_diff(agreed) > micros(offset_max / 2) as u64 {
            held.offset = agreed;
        }
        if ahead < 0 && (ahead >= -micros(HARMLESS_BEHIND) || now.since(held.since) >= CLOCK_DOUBTED_FOR) {
            held.offset -= micros((now.since(held.looked_at) / SLEW).min(offset_max / 4));
        }
        (held.own, held.is_ahead, held.looked_at) = (own, ahead > 0, now);
        Some(held)
    }

    /// Notes an id that was refused for its time, which is `made`.
    pub(super) fn on_early_id(&mut self, made: Offset, now: Monotonic) {
        if made.abs_diff(self.own) <= micros(ID_AHEAD_MAX) as u64 {
            self.confirmed = Some((self.confirmed.map_or(now, |(first, _)| first), now));
        }
    }

    /// The time to vouch for; `None` if that is the wall clock again.
    pub(super) fn offset(&self) -> Option<Offset> {
        let is_confirmed = |(first, last): (Monotonic, Monotonic)| last.since(first) >= CONFIRMED_AFTER;
        let has_lasted = self.looked_at.since(self.since) >= CLOCK_DOUBTED_FOR;
        let is_believed = self.is_ahead && (has_lasted || self.confirmed.is_some_and(is_confirmed));
        (!is_believed).then_some(self.offset)
    }
}
