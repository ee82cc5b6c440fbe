//! The share of a peer's frames that are lost on their way here.
//!
//! Promises and echoes are repeated in every frame, so they get through even heavy loss. Records do
//! not, and each lost one stalls all commits for a round trip or more. So nodes number some of
//! their frames, and count the numbers that they miss.

use std::time::Duration;

use plimsoll_core::time::Monotonic;

/// At most one frame to a peer gets a number in this time, so a busy cluster pays nothing for it.
const NUMBER_EVERY: Duration = Duration::from_millis(10);

/// The share of the lost frames if all are lost.
const ALL: u16 = u16::MAX;

/// The share is a moving average over about this many numbers.
const AVERAGED: u16 = 64;

/// Above this share a peer is lossy. With the average's noise, a loss of 20 % stays below it, and
/// one of 40 % exceeds it within a second.
const LOST_MAX: u16 = ALL / 10 * 3;

/// A lossy peer has recovered below this share. With a single threshold, the noise would let some
/// node readmit it every few seconds.
const RECOVERED_BELOW: u16 = ALL / 10 * 2;

/// A longer gap is an outage or a restart, which other signs report. It counts as this many.
const GAP_MAX: u8 = 4;

/// A number that is further behind is no late frame, but belongs to a new run of the peer.
const LATE_MAX: u8 = 32;

/// The numbers of the frames to one peer, and of those from it.
#[derive(Clone, Copy, Debug, Default, Hash)]
pub(super) struct Loss {
    sent: u8,
    number_at: Monotonic,
    received: Option<u8>,
    lost: u16,
    is_heavy: bool,
}

impl Loss {
    /// The number for a frame that leaves now, if it gets one.
    pub(super) fn number(&mut self, now: Monotonic) -> Option<u8> {
        if now < self.number_at {
            return None;
        }
        self.number_at = now.plus(NUMBER_EVERY);
        self.sent = self.sent.wrapping_add(1);
        Some(self.sent)
    }

    pub(super) fn on_number(&mut self, number: u8) {
        let Some(last) = self.received else {
            self.received = Some(number);
            return;
        };
        if number == last {
            return;
        }
        if last.wrapping_sub(number) <= LATE_MAX {
            // It was counted as lost when a later frame overtook it.
            self.lost = self.lost.saturating_sub(ALL / AVERAGED);
            return;
        }
        let missed = number.wrapping_sub(last) - 1;
        for _ in 0..missed.min(GAP_MAX) {
            self.lost += (ALL - self.lost) / AVERAGED;
        }
        self.lost -= self.lost / AVERAGED;
        self.received = Some(number);
        if self.lost > LOST_MAX {
            self.is_heavy = true;
        } else if self.lost < RECOVERED_BELOW {
            self.is_heavy = false;
        }
    }

    /// Forgets what was counted of the peer's frames.
    pub(super) fn forget(&mut self) {
        self.received = None;
        self.lost = 0;
        self.is_heavy = false;
    }

    pub(super) fn is_heavy(&self) -> bool {
        self.is_heavy
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether the loss is heavy at any time while these numbers arrive.
    fn becomes_heavy(numbers: impl Iterator<Item = u32>) -> bool {
        let mut loss = Loss::default();
        numbers.into_iter().any(|number| {
            loss.on_number(number as u8);
            loss.is_heavy()
        })
    }

    #[test]
    fn two_lost_frames_in_five_are_heavy_loss_and_one_is_not() {
        assert!(becomes_heavy((0..120).filter(|number| number % 5 >= 2)));
        assert!(!becomes_heavy((0..1_000).filter(|number| number % 5 >= 1)));
    }

    #[test]
    fn heavy_loss_ends_only_well_below_the_share_at_which_it_began() {
        let mut loss = Loss::default();
        for (first, lost_one_in, is_heavy) in [(0, 2, true), (400, 4, true), (800, 10, false)] {
            let arriving = (first..first + 400_u32).filter(|number| !number.is_multiple_of(lost_one_in));
            arriving.for_each(|number| loss.on_number(number as u8));
            assert_eq!(loss.is_heavy(), is_heavy, "one in {lost_one_in}");
        }
    }

    #[test]
    fn an_outage_a_restart_and_reordering_are_no_loss() {
        assert!(!becomes_heavy((0..100).chain(200..300).chain(0..100)));
        assert!(!becomes_heavy((0..1_000).map(|number| number ^ 1)));
    }
}
