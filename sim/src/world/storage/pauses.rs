//! The waits of a machine's stores for file descriptors.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use plimsoll_core::time::Monotonic;
use plimsoll_store::patient::DiskClock;

/// Counts pauses. No virtual time passes within a step, so the machine works them off afterwards.
#[derive(Clone, Debug, Default)]
pub(in crate::world) struct Pauses(Arc<AtomicU64>);

impl Pauses {
    /// How many there were since the last call.
    pub(in crate::world) fn take(&self) -> u64 {
        self.0.swap(0, Ordering::Relaxed)
    }
}

impl DiskClock for Pauses {
    /// A simulated disk always tells whether a read would wait, so none is timed.
    fn now(&self) -> Monotonic {
        Monotonic(0)
    }

    fn pause(&self, _: u32) -> bool {
        self.0.fetch_add(1, Ordering::Relaxed);
        true
    }
}
