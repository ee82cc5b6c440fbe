//! Guesses whether a read will wait for the medium, on systems that do not tell.
//!
//! Handing a read to another thread costs many times as much as one from the page cache. So reads
//! are made in place until one is slow, and then count as cold until several in a row are fast.

use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

/// A read from the page cache takes less than this, plus a nanosecond for each byte. A medium that
/// is as fast is not worth another thread either.
const CACHED_MAX: Duration = Duration::from_micros(100);

/// How many fast reads outweigh a slow one. That may also have been one whose thread was preempted.
const FAST_READS: u32 = 8;

#[derive(Debug, Default)]
pub(super) struct Warmth {
    fast_reads_needed: AtomicU32,
}

impl Warmth {
    pub(super) fn is_warm(&self) -> bool {
        self.fast_reads_needed.load(Ordering::Relaxed) == 0
    }

    pub(super) fn note_read(&self, bytes: usize, lasted: Duration) {
        let needed = &self.fast_reads_needed;
        if lasted > CACHED_MAX + Duration::from_nanos(bytes as u64) {
            needed.store(FAST_READS, Ordering::Relaxed);
        } else {
            let _ = needed.try_update(Ordering::Relaxed, Ordering::Relaxed, |needed| needed.checked_sub(1));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_slow_read_makes_reads_cold_until_several_are_fast() {
        let warmth = Warmth::default();
        warmth.note_read(4 << 20, Duration::from_millis(1));
        assert!(warmth.is_warm(), "copying takes time too");
        warmth.note_read(4 << 10, Duration::from_millis(1));
        for _ in 0..FAST_READS {
            assert!(!warmth.is_warm());
            warmth.note_read(4 << 10, Duration::from_micros(3));
        }
        assert!(warmth.is_warm());
    }
}
