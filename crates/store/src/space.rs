//! The space on a disk, and the reserve that keeps a full one usable.
//!
//! Deleted rows give their space back only when their file is written again without them. So a node
//! stops taking data while it can still write the largest file again. See
//! `docs/internals/storage.md#full-disks`. Tests: `tests/store/space.rs`.

/// No flush, and no step of a merge, may need more than one part in this many of the usable space.
const STEP_SHARE: u64 = 8;

/// The reserve for the log, which is two of its segments. A tiny disk gives a quarter of its space.
const LOG_BYTES: u64 = 32 << 20;

/// The disk is low once less than one part in this many is left before the reserve.
const LOW_SHARE: u64 = 8;

/// Garbage is worth waiting for from one part in this many of the usable space on.
const AWAITED_SHARE: u64 = 32;

/// The space on the disk of some versions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Space {
    free: u64,
    /// What is free, and what the runs take.
    usable: u64,
    largest_file: u64,
    unflushed: u64,
    reclaimable: u64,
}

impl Space {
    /// The files take `stored` bytes, and `unflushed` is what the next flush adds.
    pub(super) fn new(free: u64, (stored, largest_file): (u64, u64), unflushed: u64) -> Self {
        Self {
            free,
            usable: free.saturating_add(stored),
            largest_file,
            unflushed,
            reclaimable: 0,
        }
    }

    /// Notes that later flushes may free so many bytes.
    pub(super) fn reclaiming(self, reclaimable: u64) -> Self {
        Self { reclaimable, ..self }
    }

    /// Whether the versions that share a disk expect to free a good part of it.
    pub fn is_about_to_grow(shares: &[Self]) -> bool {
        let reclaimable: u64 = shares.iter().map(|share| share.reclaimable).sum();
        let usable = shares.iter().map(|share| share.usable).max();
        usable.is_some_and(|usable| reclaimable > usable / AWAITED_SHARE)
    }

    /// The bytes that are free.
    pub fn free(&self) -> u64 {
        self.free
    }

    /// The bytes that must stay free for deletions to be logged, flushed and merged.
    pub fn reserve(&self) -> u64 {
        self.log_bytes() + self.largest_file.min(self.step_bytes_max()) + self.unflushed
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
    pub fn needs_warning(&self) -> bool {
        let free = self.free.saturating_sub(LOG_BYTES - self.log_bytes());
        free == 0 || Self { free, ..*self }.is_low()
    }

    /// Whether the unflushed versions would soon make a run that is too large.
    pub fn wants_flush(&self) -> bool {
        self.unflushed > self.step_bytes_max() / 2
    }

    /// How many bytes a merge may write that frees nothing for certain.
    pub(super) fn merge_bytes_max(&self) -> u64 {
        self.step_bytes_max().min(self.spare())
    }

    /// The free bytes that the log does not need.
    pub(super) fn spare(&self) -> u64 {
        self.free.saturating_sub(self.log_bytes())
    }

    pub(super) fn step_bytes_max(&self) -> u64 {
        self.usable / STEP_SHARE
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
        for stored in [0, 10_000] {
            let warns = |free_mib: u64| Space::new(free_mib << 20, (stored, stored), 0).needs_warning();
            assert_eq!(
                [0, 1, 14, 32, 40, 400].map(warns),
                [true, true, true, true, false, false]
            );
        }
    }
}
