//! The clocks of the machine. No other module of the library reads them.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use plimsoll_core::time::{Monotonic, Now, WallTime};

/// Clocks, counted from the start of the process' replica.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Clocks {
    /// The [`uptime`] at the start.
    start: Duration,
}

#[allow(clippy::disallowed_methods, reason = "the roof reads the clocks and hands them down")]
impl Clocks {
    pub(crate) fn start() -> Self {
        Self { start: uptime() }
    }

    /// The same clocks, counted from an earlier start.
    pub(crate) fn earlier(self, by: Duration) -> Self {
        let start = self.start.saturating_sub(by);
        Self { start }
    }

    pub(crate) fn now(&self) -> Now {
        Now {
            wall: wall(),
            monotonic: Monotonic(self.passed().as_micros() as u64),
        }
    }

    fn passed(&self) -> Duration {
        uptime().saturating_sub(self.start)
    }

    /// Converts a monotonic reading to an `Instant`. One that has passed gives the present.
    pub(crate) fn moment(&self, at: Monotonic) -> Instant {
        let left = Duration::from_micros(at.0).saturating_sub(self.passed());
        Instant::now() + left
    }
}

/// A monotonic clock that goes on while the machine sleeps. So waking up is no step of the wall
/// clock, which nodes would doubt.
#[cfg(any(target_os = "linux", target_os = "macos"))]
pub(crate) fn uptime() -> Duration {
    use rustix::time::{ClockId, clock_gettime};
    #[cfg(target_os = "linux")]
    const CLOCK: ClockId = ClockId::Boottime;
    #[cfg(target_os = "macos")]
    const CLOCK: ClockId = ClockId::Monotonic;
    clock_gettime(CLOCK).try_into().unwrap_or_default()
}

#[cfg(not(any(target_os = "linux", target_os = "macos")))]
#[allow(clippy::disallowed_methods, reason = "the roof reads the clocks and hands them down")]
pub(crate) fn uptime() -> Duration {
    static FIRST: OnceLock<Instant> = OnceLock::new();
    // The second leaves room for an earlier start.
    Duration::from_secs(1) + FIRST.get_or_init(Instant::now).elapsed()
}

/// The wall clock. On a machine that is set to before 1970 it reads 0, and the other nodes refuse
/// its node.
#[allow(clippy::disallowed_methods, reason = "the roof reads the clocks and hands them down")]
pub(crate) fn wall() -> WallTime {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    WallTime(since.as_micros() as u64)
}

/// The cluster's time as a replica of this process knows it, for other threads. Like the replica,
/// it follows the monotonic clock when the wall clock jumps.
#[derive(Debug, Default)]
pub(crate) struct ClusterClock {
    clocks: OnceLock<Clocks>,
    /// The cluster's time minus the monotonic reading, in milliseconds.
    offset_ms: AtomicI64,
}

impl ClusterClock {
    /// Notes that the cluster's time is `time` when these clocks read `now`.
    pub(crate) fn set(&self, clocks: Clocks, now: Monotonic, time: WallTime) {
        let offset_ms = (time.0 as i64).wrapping_sub(now.0 as i64) / 1000;
        // Readers keep the value in their caches until it changes.
        if self.offset_ms.load(Ordering::Relaxed).abs_diff(offset_ms) > 1 {
            self.offset_ms.store(offset_ms, Ordering::Relaxed);
        }
        self.clocks.get_or_init(|| clocks);
    }

    /// Milliseconds since the Unix epoch; `None` before the replica has started.
    pub(crate) fn unix_millis(&self) -> Option<u64> {
        let passed_ms = self.clocks.get()?.passed().as_millis() as u64;
        Some(passed_ms.saturating_add_signed(self.offset_ms.load(Ordering::Relaxed)))
    }
}

/// The threads whose processor time is read.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Threads {
    /// The calling thread.
    This,
    /// All threads of this process together.
    All,
}

/// The processor time that was used so far; `None` where the system does not tell.
#[cfg(target_os = "linux")]
pub(crate) fn processor_time(threads: Threads) -> Option<Duration> {
    use rustix::time::{ClockId, clock_gettime};
    let clock = match threads {
        Threads::This => ClockId::ThreadCPUTime,
        Threads::All => ClockId::ProcessCPUTime,
    };
    clock_gettime(clock).try_into().ok()
}

#[cfg(not(target_os = "linux"))]
pub(crate) fn processor_time(_: Threads) -> Option<Duration> {
    None
}

/// For how long the machine's processors have been idle, all together; `None` where the system does
/// not tell.
pub(crate) fn idle_time() -> Option<Duration> {
    let times = std::fs::read_to_string("/proc/uptime").ok()?;
    let idle = Duration::try_from_secs_f64(times.split_whitespace().nth(1)?.parse().ok()?).ok()?;
    // Some sandboxes always say zero.
    (!idle.is_zero()).then_some(idle)
}
