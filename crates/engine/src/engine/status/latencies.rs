//! The durations of calls, summarised in a few numbers.

use std::time::Duration;

use plimsoll_core::encoding::{Decode, Encode};

/// The number of bounds. The first bound is an eighth of a millisecond, and each is twice the one
/// before.
const BOUNDS: usize = 18;

const FIRST_BOUND_US: u64 = 125;

/// How many durations were within each of some bounds since the node started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct Latencies {
    /// Each duration counts for the lowest bound that it is within. The last count is for durations
    /// above all bounds.
    counts: [u64; BOUNDS + 1],
    sum_us: u64,
}

impl Latencies {
    /// The bounds go from an eighth of a millisecond to 16 seconds.
    fn bound(place: usize) -> Duration {
        Duration::from_micros(FIRST_BOUND_US << place)
    }

    #[inline]
    pub(crate) fn note(&mut self, lasted: Duration) {
        self.note_us(lasted.as_micros() as u64);
    }

    #[inline]
    pub(crate) fn note_us(&mut self, lasted_us: u64) {
        let first_bounds = lasted_us.saturating_sub(1) / FIRST_BOUND_US;
        self.counts[BOUNDS.min((u64::BITS - first_bounds.leading_zeros()) as usize)] += 1;
        self.sum_us += lasted_us;
    }

    /// The number of durations.
    pub fn count(&self) -> u64 {
        self.counts.iter().sum()
    }

    /// The sum of the durations.
    pub fn sum(&self) -> Duration {
        Duration::from_micros(self.sum_us)
    }

    /// How many durations were within each bound but not within the one before. The last count has
    /// no bound.
    pub fn by_bound(&self) -> impl Iterator<Item = (Option<Duration>, u64)> {
        let bound = |place| (place < BOUNDS).then(|| Self::bound(place));
        self.counts
            .iter()
            .enumerate()
            .map(move |(place, count)| (bound(place), *count))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_counts_once_by_the_lowest_bound_that_it_stays_within() {
        let mut latencies = Latencies::default();
        for ms in [0, 1, 2, 3, 100_000] {
            latencies.note(Duration::from_millis(ms));
        }
        assert_eq!((latencies.count(), latencies.sum().as_secs()), (5, 100));
        let found = latencies.by_bound().filter(|(_, count)| *count > 0);
        let found: Vec<_> = found
            .map(|(bound, count)| (bound.map(|bound| bound.as_micros()), count))
            .collect();
        assert_eq!(
            found,
            [
                (Some(125), 1),
                (Some(1000), 1),
                (Some(2000), 1),
                (Some(4000), 1),
                (None, 1)
            ]
        );
    }
}
