//! The transactions of a run as a timetable, from which single ones can be left out.
//!
//! An entry keeps the random numbers from which a transaction was drawn, and not the transaction.
//! In a smaller run the user's closure is asked again, with what the client remembers of that run.
//! So a smaller run has only transactions that the workload could have made there.

use plimsoll_workload::random::Stream;

/// One transaction that a client began.
#[derive(Clone, Debug)]
pub(super) struct Departure {
    pub(super) client: usize,
    /// When it began, in virtual microseconds.
    pub(super) time_us: u64,
    /// The workload that drew it, by its place.
    pub(super) source: usize,
    /// The random numbers that this workload was given.
    pub(super) random: Stream,
}

/// Leaves out ever smaller parts of a list, as long as the rest `fails`. Ends when every single
/// entry is needed, or after `runs_max` attempts.
pub(super) fn thin_out<T: Clone>(mut list: Vec<T>, runs_max: usize, mut fails: impl FnMut(&[T]) -> bool) {
    let (mut size, mut runs) = (list.len().div_ceil(2), 0);
    loop {
        let (before, mut begin) = (list.len(), 0);
        while begin < list.len() && runs < runs_max {
            runs += 1;
            let fewer = [&list[..begin], &list[list.len().min(begin + size)..]].concat();
            match fails(&fewer) {
                true => list = fewer,
                false => begin += size,
            }
        }
        if size <= 1 && list.len() == before {
            return;
        }
        size = size.div_ceil(2);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_list_that_fails_has_only_what_is_needed() {
        let mut last = Vec::new();
        thin_out((0..100).collect(), 100, |list: &[u32]| {
            let fails = [3, 50, 97].iter().all(|needed| list.contains(needed));
            if fails {
                last = list.to_vec();
            }
            fails
        });
        assert_eq!(last, [3, 50, 97]);
    }

    #[test]
    fn no_more_attempts_are_made_than_allowed() {
        let mut runs = 0;
        thin_out(vec![0; 100], 7, |_| {
            runs += 1;
            false
        });
        assert_eq!(runs, 7);
    }
}
