//! One clock that is wrong: what the others keep of their throughput, and whether anything is left
//! behind when it is right again.
//!
//! One cluster lives through all trials, one after the other. The clients never ask the node whose
//! clock is wrong first, and think between two calls, so that the machine is not what limits them.

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use plimsoll_workload::random::Seed;
use plimsoll_workload::{WorkloadConfig, WorkloadKind};
use tokio::time::{Instant, sleep, sleep_until};

use crate::cluster::{Cluster, Shim, Site};
use crate::judge::{Bounds, Story, judge};
use crate::links::Links;
use crate::load::Load;
use crate::observer::Observer;
use crate::trouble::Trouble;

/// By how much a clock is off, in milliseconds, both ways.
const OFF_MS: [i64; 5] = [200, 1_000, 3_600_000, 86_400_000, 31_536_000_000];

/// How long a clock is wrong that is wrong for a moment.
const MOMENT: Duration = Duration::from_secs(2);

/// When the others must be at work as before, counted from the step of the clock or the start of
/// its node.
const GRACE: Duration = Duration::from_secs(3);

/// How long the commits are counted, before and afterwards.
const COUNTED: Duration = Duration::from_secs(3);

/// How long a node may need until it is sound, once its clock is right.
const PATIENCE: Duration = Duration::from_secs(60);

/// What the trials are made with.
#[derive(Clone, Debug)]
pub struct ClockSettings {
    /// The binary `plimsoll`.
    pub program: PathBuf,
    /// Where the folders and logs of the nodes are; it exists and is empty.
    pub folder: PathBuf,
    /// How many nodes the cluster has. The clock of the last one is wrong.
    pub nodes: u32,
    /// How many clients there are.
    pub clients: usize,
    /// The least share of their commits that the others must keep, 0 to 1.
    pub share: f64,
}

/// One wrong clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Trial {
    /// By how many milliseconds it is ahead; negative: behind.
    pub off_ms: i64,
    /// Whether its node starts with it, or is at work when it steps.
    pub is_at_boot: bool,
    /// Whether it stays wrong until the commits were counted, or is right again after two seconds.
    pub stays: bool,
}

/// What came of a trial.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Kept {
    /// Which.
    pub trial: Trial,
    /// Commits a second before.
    pub before: f64,
    /// The share of them that was kept.
    pub share: f64,
}

impl Trial {
    fn all() -> impl Iterator<Item = Self> {
        // The right clock comes first: what that costs is the machine's noise, and that of a
        // restart.
        let off = [0]
            .into_iter()
            .chain(OFF_MS.into_iter().flat_map(|off_ms| [off_ms, -off_ms]));
        off.flat_map(|off_ms| {
            [(false, false), (false, true), (true, false), (true, true)].map(|(is_at_boot, stays)| Self {
                off_ms,
                is_at_boot,
                stays,
            })
        })
    }
}

impl fmt::Display for Kept {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Trial {
            off_ms,
            is_at_boot,
            stays,
        } = self.trial;
        let when = if is_at_boot { "at its start" } else { "in flight" };
        let long = if stays { "for good" } else { "for 2 s" };
        let (share, before) = (self.share, self.before);
        write!(f, "{off_ms:>+15} ms {when:<12} {long:<8} {share:.2} of {before:.0}/s")
    }
}

/// Makes all trials, and tells of each as it ends.
///
/// # Errors
///
/// [`Trouble::Violation`] where the others lost more than they may, a node does not recover, or
/// clients saw what is not strictly serializable; [`Trouble::Harness`] where the trials could not
/// be made.
pub async fn clocks(settings: &ClockSettings, tell: impl Fn(&Kept)) -> Result<(), Trouble> {
    let seed = Seed(0);
    let site = Site {
        groups: 1,
        program: &settings.program,
        serve: &[],
        folder: &settings.folder,
        nodes: settings.nodes,
        links: Links::new(seed),
        shim: Some(Shim::Clock),
    };
    let cluster = Arc::new(Cluster::begin(site).await?);
    let observer = Observer::new(&cluster).await?;
    for resident in cluster.residents() {
        observer.sound(resident.node, PATIENCE).await?;
    }
    let config = WorkloadConfig {
        // Lists would grow from trial to trial, and with them what each call costs.
        kind: WorkloadKind::Transfer,
        ..WorkloadConfig::default()
    };
    let (start, others) = (Instant::now(), cluster.seats() - 1);
    let mut load = Load::start(&cluster, &config, settings.clients, others, seed, start)?;
    sleep(GRACE).await;
    let mut poor = Vec::new();
    for trial in Trial::all() {
        let before = rate(&load).await;
        harm(&cluster, trial).await?;
        let share = rate(&load).await / before;
        let kept = Kept { trial, before, share };
        tell(&kept);
        if share < settings.share {
            poor.push(kept.to_string());
        }
        let last = cluster.resident(others);
        cluster.set_clock(last.host, 0)?;
        observer.sound(last.node, PATIENCE).await?;
    }
    load.end().await?;
    let story = Story {
        config,
        history: load.history(),
    };
    let judgement = judge(&[story], Duration::ZERO..start.elapsed(), Bounds::default());
    poor.extend(judgement.violations);
    poor.extend(cluster.panics()?);
    match poor.is_empty() {
        true => Ok(()),
        false => Err(Trouble::Violation(poor.join("\n"))),
    }
}

/// Commits a second, from now on.
async fn rate(load: &Load) -> f64 {
    let (from, before) = (Instant::now(), load.committed());
    sleep(COUNTED).await;
    (load.committed() - before) as f64 / from.elapsed().as_secs_f64()
}

/// Makes the clock of the last node wrong, and comes back when the others have had their time.
async fn harm(cluster: &Cluster, trial: Trial) -> Result<(), Trouble> {
    let seat = cluster.seats() - 1;
    let last = cluster.resident(seat);
    let mut process = cluster.process(seat).await;
    if let Some(mut running) = process.take_if(|_| trial.is_at_boot) {
        running.kill().await?;
    }
    cluster.set_clock(last.host, trial.off_ms)?;
    let since = Instant::now();
    if trial.is_at_boot {
        // It may wait for the right time before it serves.
        *process = Some(cluster.launch(last)?);
    }
    if !trial.stays {
        sleep_until(since + MOMENT).await;
        cluster.set_clock(last.host, 0)?;
    }
    sleep_until(since + GRACE).await;
    Ok(())
}
