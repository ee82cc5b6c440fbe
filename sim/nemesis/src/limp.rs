//! Processes that limp: they run for a part of the time, or have a part of a processor.

use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

use rustix::process::Signal;
use tokio::time::{Instant, sleep_until};

use crate::process::Process;

/// Where Linux has its groups of processes whose share of the processors can be bounded (version 1
/// of cgroups).
const GROUPS: &str = "/sys/fs/cgroup/cpu";

/// Stops a process for the first part of each period, until then. It runs when this returns.
pub(crate) async fn stutter(process: &Process, stopped: Duration, period: Duration, until: Instant) {
    let mut begins = Instant::now();
    while begins < until {
        process.signal(Signal::STOP);
        sleep_until((begins + stopped).min(until)).await;
        process.signal(Signal::CONT);
        begins += period;
        sleep_until(begins.min(until)).await;
    }
}

/// A process has a part of one processor for as long as this is there.
pub(crate) struct Rationed {
    group: PathBuf,
    /// Where the process was before.
    from: PathBuf,
    process: String,
}

impl Rationed {
    /// Gives a process `runs` of each `period` on one processor. Microseconds, and 1,000 at least,
    /// are what Linux counts in.
    ///
    /// # Errors
    ///
    /// The system has no such groups, or this program may not make one.
    pub(crate) fn new(process: &Process, runs: Duration, period: Duration) -> io::Result<Self> {
        let process = process.number().ok_or(io::ErrorKind::NotFound)?.to_string();
        let groups = fs::read_to_string(format!("/proc/{process}/cgroup"))?;
        let from = Path::new(GROUPS).join(group_of(&groups).ok_or(io::ErrorKind::Unsupported)?);
        let group = from.join(format!("plimsoll-nemesis-{process}"));
        fs::create_dir(&group)?;
        // From here on the group is removed whatever fails.
        let rationed = Self { group, from, process };
        let write = |file: &str, text: &str| fs::write(rationed.group.join(file), text);
        write("cpu.cfs_period_us", &period.as_micros().to_string())?;
        write("cpu.cfs_quota_us", &runs.as_micros().to_string())?;
        write("cgroup.procs", &rationed.process)?;
        Ok(rationed)
    }
}

impl Drop for Rationed {
    fn drop(&mut self) {
        // One that has ended is in no group any more. A group that stays bounds nobody.
        let _ = fs::write(self.from.join("cgroup.procs"), &self.process);
        let _ = fs::remove_dir(&self.group);
    }
}

/// The group that bounds a process's share of the processors, below [`GROUPS`]. *Given* the file
/// `cgroup` of the process.
fn group_of(groups: &str) -> Option<&str> {
    groups.lines().find_map(|line| {
        let (controllers, path) = line.split_once(':')?.1.split_once(':')?;
        let is_found = controllers.split(',').any(|controller| controller == "cpu");
        is_found.then(|| path.trim_start_matches('/'))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_group_of_the_processors_is_found_among_others() {
        let groups = "9:name=systemd:/\n4:cpuset:/a\n3:cpu,cpuacct:/b/c\n0::/\n";
        assert_eq!(group_of(groups), Some("b/c"));
        assert_eq!(
            group_of("0::/user.slice\n"),
            None,
            "the second version has no such groups"
        );
    }
}
