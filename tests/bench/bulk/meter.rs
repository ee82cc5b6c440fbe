//! Times a figure, and tells callgrind where it begins and ends.

use std::fs;
use std::time::Instant;

use crate::callgrind::{DUMP, FORGET, request};
use crate::embedded::{noted, processor_us};
use crate::workload::Figure;

#[derive(Clone, Copy, Default)]
pub(crate) struct Took {
    pub(crate) seconds: f64,
    /// Of all processes.
    pub(crate) processor_seconds: f64,
    /// The most resident memory of any of our replicas' processes.
    pub(crate) peak_mib: u64,
}

impl Took {
    pub(crate) const UNKNOWN: Self = Self {
        seconds: f64::NAN,
        processor_seconds: f64::NAN,
        peak_mib: 0,
    };
}

pub(crate) struct Meter {
    /// Processes that are still running when the meter stops.
    servers: Vec<u32>,
    began: Instant,
    processor_seconds: f64,
}

impl Meter {
    pub(crate) fn start(servers: Vec<u32>) -> Self {
        let processor_seconds = processor_seconds(&servers);
        request(FORGET, 0);
        Self {
            servers,
            began: Instant::now(),
            processor_seconds,
        }
    }

    pub(crate) fn seconds(&self) -> f64 {
        self.began.elapsed().as_secs_f64()
    }

    /// The counts get a label that benches/cost/figures.py reads, which takes off those of `idle`.
    pub(crate) fn stop(self, who: &str, figure: Figure, idle: Option<Figure>) -> Took {
        let seconds = self.seconds();
        let idle = idle.map_or("-", Figure::name);
        let label = format!("{who} {} {} {idle} 0 0\0", figure.name(), figure.rows());
        request(DUMP, label.as_ptr() as usize);
        Took {
            seconds,
            processor_seconds: processor_seconds(&self.servers) - self.processor_seconds,
            peak_mib: 0,
        }
    }
}

/// The processor time of this process, of the children that have ended, and of these servers with
/// their children.
fn processor_seconds(servers: &[u32]) -> f64 {
    const TICKS_A_SECOND: f64 = 100.0;
    let mut ticks = ticks_of("self").ended_children;
    for server in servers {
        let children = fs::read_to_string(format!("/proc/{server}/task/{server}/children")).unwrap_or_default();
        for process in children.split_whitespace().chain([&*server.to_string()]) {
            let Ticks { own, ended_children } = ticks_of(process);
            ticks += own + ended_children;
        }
    }
    processor_us() as f64 / 1e6 + ticks as f64 / TICKS_A_SECOND
}

struct Ticks {
    own: u64,
    ended_children: u64,
}

/// A process that has ended has none.
fn ticks_of(process: &str) -> Ticks {
    let stat = fs::read_to_string(format!("/proc/{process}/stat")).unwrap_or_default();
    // The fields after the name begin with the third.
    let (_, fields) = stat.rsplit_once(") ").unwrap_or_default();
    let user_and_system = |field: usize| {
        fields
            .split(' ')
            .skip(field - 3)
            .take(2)
            .flat_map(str::parse::<u64>)
            .sum()
    };
    Ticks {
        own: user_and_system(14),
        ended_children: user_and_system(16),
    }
}

/// Lets the peak of this process's memory begin anew.
pub(crate) fn reset_peak() {
    // Without this right the peak is that of all figures so far.
    let _ = fs::write("/proc/self/clear_refs", "5");
}

pub(crate) fn peak_mib(process: u32) -> u64 {
    noted(&format!("/proc/{process}/status"), "VmHWM:") >> 10
}
