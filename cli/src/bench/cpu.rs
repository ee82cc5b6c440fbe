//! Processor time.

use std::time::Duration;

#[cfg(unix)]
use rustix::time::{ClockId, clock_gettime};

/// The processor time that this process has used since it began: all threads, in user and in kernel
/// mode.
#[cfg(unix)]
pub(super) fn processor_time() -> Duration {
    let time = clock_gettime(ClockId::ProcessCPUTime);
    let seconds = u64::try_from(time.tv_sec).expect("processor time is not negative");
    let nanoseconds = u32::try_from(time.tv_nsec).expect("less than a second, and not negative");
    Duration::new(seconds, nanoseconds)
}

#[cfg(windows)]
pub(super) fn processor_time() -> Duration {
    cpu_time::ProcessTime::now().as_duration()
}
