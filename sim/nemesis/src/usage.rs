//! What the threads of a process have used of the processors, as Linux tells it.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::{fs, io};

use plimsoll_workload::trial::{Thread, Used};

/// The unit in which Linux tells the time of a whole process.
const TICK_US: u64 = 10_000;

/// What a process has used.
#[derive(Clone, Debug, Default)]
pub(crate) struct Usage {
    /// The lasting threads of replicas, by the number of their node.
    pub(crate) replicas: BTreeMap<(usize, Thread), Used>,
    /// The threads of its runtime, on which clients run.
    pub(crate) runtime: Used,
    /// All threads, also those that have ended.
    whole_us: u64,
}

impl Usage {
    /// What the process of this number has used since its start.
    pub(crate) fn of(process: u32) -> io::Result<Self> {
        let folder = PathBuf::from(format!("/proc/{process}"));
        let stat = fs::read_to_string(folder.join("stat"))?;
        let fields: Vec<&str> = stat.rsplit(')').next().unwrap_or("").split_whitespace().collect();
        let mut usage = Self {
            whole_us: (number(fields.get(11).copied())? + number(fields.get(12).copied())?) * TICK_US,
            ..Self::default()
        };
        for thread in fs::read_dir(folder.join("task"))? {
            let thread = thread?.path();
            // A thread may end while it is read.
            let (Ok(name), Ok(used)) = (fs::read_to_string(thread.join("comm")), of_thread(&thread)) else {
                continue;
            };
            let sum = match of_replica(&name) {
                Some((_, Thread::Flush)) => continue,
                Some(kind) => usage.replicas.entry(kind).or_default(),
                None => &mut usage.runtime,
            };
            sum.cpu_us += used.cpu_us;
            sum.sleeps += used.sleeps;
        }
        Ok(usage)
    }

    /// What was used after an earlier look.
    pub(crate) fn since(mut self, earlier: &Self) -> Self {
        let less = |used: &mut Used, earlier: Used| {
            used.cpu_us = used.cpu_us.saturating_sub(earlier.cpu_us);
            used.sleeps = used.sleeps.saturating_sub(earlier.sleeps);
        };
        for (kind, used) in &mut self.replicas {
            less(used, earlier.replicas.get(kind).copied().unwrap_or_default());
        }
        less(&mut self.runtime, earlier.runtime);
        self.whole_us = self.whole_us.saturating_sub(earlier.whole_us);
        self
    }

    /// The time of flushes. Each has a short-lived thread, so it is what the others leave over.
    pub(crate) fn flushes_us(&self) -> u64 {
        let lasting = self.replicas.values().chain([&self.runtime]);
        self.whole_us.saturating_sub(lasting.map(|used| used.cpu_us).sum())
    }
}

/// What the thread with this folder in `/proc` has used.
pub(crate) fn of_thread(folder: &Path) -> io::Result<Used> {
    let times = fs::read_to_string(folder.join("schedstat"))?;
    let status = fs::read_to_string(folder.join("status"))?;
    let mut lines = status.lines();
    Ok(Used {
        cpu_us: number(times.split_whitespace().next())? / 1_000,
        sleeps: number(lines.find_map(|line| line.strip_prefix("voluntary_ctxt_switches:")))?,
    })
}

fn number(text: Option<&str>) -> io::Result<u64> {
    let number = text.and_then(|text| text.trim().parse().ok());
    number.ok_or_else(|| io::Error::other("/proc does not tell the times of threads as Linux does"))
}

/// The node and kind of a replica's thread, from the 15 letters that Linux keeps of its name.
fn of_replica(name: &str) -> Option<(usize, Thread)> {
    let (node, part) = name.strip_prefix("plimsoll-n")?.split_once('-')?;
    let thread = match part.get(..2)? {
        "pr" => Thread::Protocol,
        "lo" => Thread::Log,
        "fl" => Thread::Flush,
        _ => Thread::Executor,
    };
    Some((node.parse().ok()?, thread))
}
