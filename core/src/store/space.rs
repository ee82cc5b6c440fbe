//! The space on a disk, and the reserve that keeps a full one usable.
//!
//! Deleted rows give their space back only when their run is written again without them. So no run
//! may grow beyond a share of the disk, and a node stops taking data while it can still write the
//! largest one again. See `docs/internals/storage.md#full-disks`. Tests: `tests/store/space.rs`.

/// No merge makes a run of more than one part in this many of the usable space.
const RUN_SHARE: u64 = 8;

/// The reserve for the log, which is two of its segments. A tiny disk gives a quarter of its space.
const LOG_BYTES: u64 = 32 << 20;

/// The disk is low once less than one part in this many is left before the reserve.
const LOW_SHARE: u64 = 8;

/// The space on the disk of some versions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Space {
    free: u64,
    /// What is free, and what the runs take.
    usable: u64,
    largest_run: u64,
    unflushed: u64,
}

impl Space {
    /// `runs` are the sizes of the runs, and `unflushed` is what the next flush adds.
    pub(super) fn new(free: u64, runs: impl Iterator<Item = u64> + Clone, unflushed: u64) -> Self {
        Self {
            free,
            usable: free.saturating_add(runs.clone().sum()),
            largest_run: runs.max().unwrap_or_default(),
            unflushed,
        }
    }

    /// The bytes that are free.
    pub fn free(&self) -> u64 {
        self.free
    }

    /// The bytes that must stay free for deletions to be logged, flushed and merged.
    pub fn reserve(&self) -> u64 {
        self.log_bytes() + self.largest_run.min(self.run_bytes_max()) + self.unflushed
    }

    /// Whether only the reserve is left.
    pub fn is_full(&self) -> bool {
        self.free < self.reserve()
    }

    /// Whether the disk will soon be full.
    pub fn is_low(&self) -> bool {
        self.free < self.reserve() + self.usable / LOW_SHARE
    }

    /// Whether an operator should be warned. Other files can make any disk look tiny, so this
    /// counts the whole reserve for the log.
    pub(crate) fn needs_warning(&self) -> bool {
        let free = self.free.saturating_sub(LOG_BYTES - self.log_bytes());
        free == 0 || Self { free, ..*self }.is_low()
    }

    /// Whether the unflushed versions would soon make a run that is too large.
    pub(crate) fn wants_flush(&self) -> bool {
        self.unflushed > self.run_bytes_max() / 2
    }

    /// How many bytes a merge may write that frees nothing for certain.
    pub(super) fn merge_bytes_max(&self) -> u64 {
        self.run_bytes_max().min(self.free.saturating_sub(self.log_bytes()))
    }

    fn run_bytes_max(&self) -> u64 {
        self.usable / RUN_SHARE
    }

    fn log_bytes(&self) -> u64 {
        LOG_BYTES.min(self.usable / 4)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_that_other_files_have_filled_needs_a_warning() {
        for runs in [&[][..], &[10_000]] {
            let warns = |free_mib: u64| Space::new(free_mib << 20, runs.iter().copied(), 0).needs_warning();
            assert_eq!(
                [0, 1, 14, 32, 40, 400].map(warns),
                [true, true, true, true, false, false]
            );
        }
    }
}
