//! Chooses the runs for the next merge.
//!
//! A read looks into every run, so there may not be many. Merged rows are written again, so merges
//! may not be frequent. Runs are merged when four or more that follow each other are of similar
//! size: none of them is much larger than all newer ones together. So a row is written again about
//! once each time that the database doubles. A database of a hundred times the smallest run has
//! about a dozen runs.
//!
//! If very much is deleted and nothing is written afterwards, this rule alone would merge nothing.
//! So useless rows count as well. If half of all rows are useless, that is worth a merge at any
//! time. A sixteenth is enough when there is little other work. Large rows, and runs that do not
//! fit on the disk a second time, are left to [`garbage`](super::garbage).

use std::ops::Range;

use super::super::runs::Totals;
use plimsoll_core::time::Hlc;

/// Fewer runs than this are not worth a merge.
const RUNS_MIN: usize = 4;

/// Smaller runs count as this large, so their order of size does not matter. Three flushes of a
/// single row then draw a run of nearly four times this size into their merge, so it must be small.
const BYTES_MIN: u64 = 128 << 10;

/// How much other work there is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Load {
    Busy,
    Quiet,
}

impl Load {
    /// One useless row among so many rows is worth a merge.
    fn rows_for_garbage(self) -> u64 {
        match self {
            Self::Busy => 2,
            Self::Quiet => 16,
        }
    }
}

/// Returns the runs for the next merge, if there are any.
///
/// `runs` are all runs, newest first. `is_busy` says whether a run is being merged. `oldest` is the
/// oldest snapshot that may be read. A step may need the space of the largest file of each run, and
/// these have at most `bytes_max` bytes together.
pub(super) fn next_merge(
    runs: &[Totals],
    is_busy: impl Fn(&Totals) -> bool,
    (oldest, bytes_max): (Hlc, u64),
    load: Load,
) -> Option<Range<usize>> {
    if garbage_due_from(runs, bytes_max, load).is_some_and(|from| from <= oldest) {
        let first = runs.iter().position(|run| has_garbage(run, oldest))?;
        // A row that a deletion hides may lie in any older run.
        if !runs[first..].iter().any(&is_busy) {
            return Some(first..runs.len());
        }
    }
    (0..runs.len())
        .map(|first| first..end_of(runs, first, bytes_max, &is_busy))
        .find(|runs| runs.len() >= RUNS_MIN)
}

/// Whether a run has covered rows or deletions, and no snapshot from `oldest` on needs any of them.
pub(super) fn has_garbage(run: &Totals, oldest: Hlc) -> bool {
    run.garbage > 0 && run.garbage_until <= oldest
}

/// The oldest snapshot from which on there is something to merge, if nothing else is written.
/// `None` if there is nothing.
pub(super) fn due_from(runs: &[Totals], bytes_max: u64) -> Option<Hlc> {
    match next_merge(runs, |_| false, (Hlc::ZERO, bytes_max), Load::Quiet) {
        Some(_) => Some(Hlc::ZERO),
        None => garbage_due_from(runs, bytes_max, Load::Quiet),
    }
}

/// The end of the runs from `first` on of which none is much larger than all newer ones among them.
fn end_of(runs: &[Totals], first: usize, bytes_max: u64, is_busy: &impl Fn(&Totals) -> bool) -> usize {
    let (mut bytes, mut written) = (0, 0);
    let fits = |run: &&Totals| {
        let own = run.data_bytes.max(BYTES_MIN);
        let is_of_a_size = bytes == 0 || own <= bytes + bytes / 4;
        bytes += own;
        written += run.largest_file;
        is_of_a_size && written <= bytes_max && !is_busy(run)
    };
    first + runs[first..].iter().take_while(fits).count()
}

/// The oldest snapshot from which on enough rows are useless.
fn garbage_due_from(runs: &[Totals], bytes_max: u64, load: Load) -> Option<Hlc> {
    if runs.iter().map(|run| run.largest_file).sum::<u64>() > bytes_max {
        return None;
    }
    let rows: u64 = runs.iter().map(|run| run.rows).sum();
    let mut garbage: Vec<(Hlc, u64)> = runs.iter().map(|run| (run.garbage_until, run.garbage)).collect();
    garbage.sort_unstable();
    let mut sum = 0;
    let due = garbage.into_iter().find(|(_, garbage)| {
        sum += garbage;
        *garbage > 0 && sum * load.rows_for_garbage() >= rows
    });
    due.map(|(until, _)| until)
}

#[cfg(test)]
mod tests {
    use super::*;

    const FLUSH_BYTES: u64 = 50 << 20;

    fn run(number: u64, data_bytes: u64) -> Totals {
        Totals {
            number,
            data_bytes,
            rows: data_bytes / 100,
            ..Totals::default()
        }
    }

    /// Flushes random keys into a database of `keys_bytes` bytes, where each merge ends at once.
    /// Returns the largest number of runs, and how often a byte was written.
    fn simulate(flushes: u64, keys_bytes: u64) -> (usize, f64) {
        let (mut runs, mut most, mut written) = (Vec::new(), 0, 0);
        for number in 0..flushes {
            runs.insert(0, run(number, FLUSH_BYTES));
            written += FLUSH_BYTES;
            while let Some(merged) = next_merge(&runs, |_| false, (Hlc::ZERO, u64::MAX), Load::Busy) {
                let bytes = runs[merged.clone()]
                    .iter()
                    .map(|run| run.data_bytes)
                    .sum::<u64>()
                    .min(keys_bytes);
                runs.splice(merged, [run(number, bytes)]);
                written += bytes;
            }
            most = most.max(runs.len());
        }
        (most, written as f64 / (flushes * FLUSH_BYTES) as f64)
    }

    #[test]
    fn there_are_few_runs_and_a_byte_is_written_few_times() {
        for (keys_bytes, runs_max, written_max) in [(10 << 20, 4, 1.5), (650 << 20, 10, 4.5), (100 << 30, 20, 8.0)] {
            let (runs, written) = simulate(2_000, keys_bytes);
            assert!(
                runs <= runs_max && written <= written_max,
                "{keys_bytes}: {runs} runs, written {written:.1} times"
            );
        }
    }

    #[test]
    fn rows_of_no_use_are_merged_with_all_that_is_older_once_nobody_can_read_them() {
        let until = Hlc::from_bits(100);
        let deletions = Totals {
            garbage: 1_000,
            garbage_until: until,
            rows: 1_000,
            ..run(2, 100_000)
        };
        let runs = [run(3, 10_000), deletions, run(1, 400_000)];
        assert_eq!(due_from(&runs, u64::MAX), Some(until));
        assert_eq!(
            next_merge(&runs, |_| false, (Hlc::from_bits(99), u64::MAX), Load::Quiet),
            None
        );
        assert_eq!(next_merge(&runs, |_| false, (until, u64::MAX), Load::Quiet), Some(1..3));
        let few = [deletions, run(1, 4_000_000)];
        assert_eq!(
            next_merge(&few, |_| false, (until, u64::MAX), Load::Busy),
            None,
            "it is not worth it"
        );
        assert_eq!(
            next_merge(&runs, |run| run.number == 1, (until, u64::MAX), Load::Quiet),
            None,
            "it is being merged"
        );
        let few = Totals {
            garbage: 3,
            ..deletions
        };
        assert_eq!(due_from(&[few, run(1, 40_000_000)], u64::MAX), None);
        assert_eq!(due_from(&[], u64::MAX), None);
    }
}
