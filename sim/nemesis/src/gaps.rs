//! What one node that dies or limps costs the others: for how long their clients have no answer,
//! and what they commit from then on.
//!
//! Clients ask the node of their seat and know the others. One node after the other is harmed, and
//! is well again before the next trial. The proxies between the nodes answer for nobody, so a
//! process that was killed looks like a machine that is gone: nothing says that its port is closed.

use std::fmt;
use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use clap::ValueEnum;
use plimsoll_workload::random::Seed;
use rustix::process::Signal;
use tokio::time::{Instant, sleep, sleep_until};

use crate::callers::{Called, Callers};
use crate::cluster::{Cluster, Shim, Site};
use crate::limp::{Rationed, stutter};
use crate::links::Links;
use crate::observer::Observer;
use crate::process::Process;
use crate::trouble::Trouble;

/// How long a node may need until it is sound, and until it issues timestamps again.
pub(crate) const PATIENCE: Duration = Duration::from_secs(60);

/// What is not counted of the clients' work: handles that have just been opened, and a transport
/// that does not know its links yet.
const WARM_UP: Duration = Duration::from_secs(3);

/// How long the commits before the harm are counted.
const BEFORE: Duration = Duration::from_secs(3);

/// When the others must be at work as before, counted from the harm.
const GRACE: Duration = Duration::from_secs(3);

/// How long a client waits between an answer and the next call: a cluster at its limit would hide
/// what the harm does.
const THINK: Duration = Duration::from_millis(10);

/// How many trials one cluster lives through. A removed coordinator rests before it comes back, for
/// longer each time, and until then it holds nobody back.
const TRIALS_OF_A_CLUSTER: usize = 6;

/// How a node is harmed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub enum Kind {
    /// Not at all: this shows the noise of the machine.
    None,
    /// Its process is killed.
    Kill,
    /// Its process is stopped.
    Stop,
    /// Its process is stopped for 400 of every 500 ms.
    Stutter,
    /// Its process is stopped for 1 s of every 2 s.
    Nap,
    /// Its process has 5 % of a processor: 1 of every 20 ms.
    Starve,
    /// Each sync of its disk takes 50 ms longer, so there are 20 a second at most.
    SlowDisk,
}

/// What the trials are made with.
#[derive(Clone, Debug)]
pub struct GapSettings {
    /// The binary `plimsoll`.
    pub program: PathBuf,
    /// Where the folders and logs of the nodes are; it exists and is empty.
    pub folder: PathBuf,
    /// The round trips between the first two nodes, the first and the third, and the last two.
    pub round_trips: [Duration; 3],
    /// The kinds of harm, by turns.
    pub kinds: Vec<Kind>,
    /// How many trials there are of each kind.
    pub trials: usize,
    /// How many clients each node has.
    pub clients: usize,
    /// Further arguments of `plimsoll serve`.
    pub serve: Vec<String>,
}

/// The longest times without an answer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Gap {
    /// In which none of some clients had one.
    pub together: Duration,
    /// In which one of them had none.
    pub alone: Duration,
}

/// What one trial cost.
#[derive(Clone, Debug, PartialEq)]
pub struct Cost {
    /// How the node was harmed.
    pub kind: Kind,
    /// Which node.
    pub node: u32,
    /// What the clients of the other nodes waited.
    pub others: Gap,
    /// What its own clients waited.
    pub own: Gap,
    /// Commits a second of the others' clients before.
    pub before: f64,
    /// The share of them that was kept from the third second on.
    pub kept: f64,
    /// How many epochs were ended.
    pub epochs: u64,
    /// How many calls failed, of all clients.
    pub failed: usize,
}

impl Kind {
    /// All kinds, in the order in which they are tried.
    pub fn all() -> Vec<Self> {
        Self::value_variants().to_vec()
    }

    /// The name by which it is selected.
    fn name(self) -> String {
        let value = self.to_possible_value().expect("no kind is hidden");
        value.get_name().to_owned()
    }

    /// How long the harm lasts.
    fn lasts(self) -> Duration {
        match self {
            Self::None | Self::Kill | Self::Stop => Duration::from_secs(5),
            Self::Stutter | Self::Nap | Self::Starve | Self::SlowDisk => Duration::from_secs(20),
        }
    }
}

impl fmt::Display for Cost {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ms = |time: Duration| time.as_secs_f64() * 1e3;
        let (kind, node, others, own) = (self.kind.name(), self.node, self.others, self.own);
        write!(f, "{kind:<9} n{node}")?;
        for (whose, gap) in [("others", others), ("own", own)] {
            write!(
                f,
                "  {whose} {:>6.0} ms, one {:>6.0} ms",
                ms(gap.together),
                ms(gap.alone)
            )?;
        }
        let (kept, before, epochs, failed) = (self.kept, self.before, self.epochs, self.failed);
        write!(
            f,
            "  kept {kept:.2} of {before:.0}/s  {epochs} epochs ended  {failed} failed"
        )
    }
}

/// Makes all trials, and tells of each as it ends.
///
/// # Errors
///
/// [`Trouble::Violation`] where a node does not recover, [`Trouble::Harness`] where the trials
/// could not be made.
pub async fn gaps(settings: &GapSettings, tell: impl Fn(&Cost)) -> Result<(), Trouble> {
    for &kind in &settings.kinds {
        for first in (0..settings.trials).step_by(TRIALS_OF_A_CLUSTER) {
            let folder = settings.folder.join(format!("{}-{first}", kind.name()));
            fs::create_dir(&folder).map_err(Trouble::at(&folder))?;
            let links = Links::new(Seed(0));
            let _distances = links.set_apart(settings.round_trips);
            let site = Site {
                groups: 1,
                program: &settings.program,
                serve: &settings.serve,
                folder: &folder,
                nodes: 3,
                links,
                shim: (kind == Kind::SlowDisk).then_some(Shim::Disk),
            };
            let cluster = Cluster::begin(site).await?;
            let observer = Observer::new(&cluster).await?;
            for trial in first..settings.trials.min(first + TRIALS_OF_A_CLUSTER) {
                for resident in cluster.residents() {
                    observer.sound(resident.node, PATIENCE).await?;
                }
                observer.all_coordinate(PATIENCE).await?;
                tell(&trial_of(&cluster, &observer, kind, trial % cluster.seats(), settings.clients).await?);
            }
        }
    }
    Ok(())
}

/// Harms the node of a seat while clients are at work, and lets it be well again.
async fn trial_of(
    cluster: &Cluster,
    observer: &Observer,
    kind: Kind,
    seat: usize,
    clients: usize,
) -> Result<Cost, Trouble> {
    let callers = Callers::start(cluster, clients, THINK).await?;
    sleep(WARM_UP + BEFORE).await;
    let epoch = observer.epoch().await?;
    let mut process = cluster.process(seat).await;
    let mut running = process.take().expect("a node runs between the trials");
    let harmed = Instant::now();
    let over = harmed + kind.lasts();
    let host = cluster.resident(seat).host;
    let slow_down = |ms| match kind {
        Kind::SlowDisk => cluster.harm(Shim::Disk, host, ms),
        _ => Ok(()),
    };
    slow_down(50)?;
    harm(kind, &mut running, over).await?;
    slow_down(0)?;
    let calls = callers.end().await?;
    let epochs = observer.epoch().await? - epoch;
    if kind == Kind::Stop {
        running.signal(Signal::CONT);
    }
    *process = Some(match kind {
        Kind::Kill => cluster.start(cluster.resident(seat)).await?,
        _ => running,
    });
    let (own, others): (Vec<_>, Vec<_>) = calls.into_iter().enumerate().partition(|(of, _)| *of == seat);
    let [own, others] = [own, others].map(|seats| seats.into_iter().flat_map(|(_, calls)| calls).collect::<Vec<_>>());
    let rate = |from: Instant, until: Instant| {
        let commits = others.iter().flatten().filter(|call| call.is_committed);
        let counted = commits.filter(|call| (from..until).contains(&call.ended)).count();
        counted as f64 / (until - from).as_secs_f64()
    };
    let before = rate(harmed - BEFORE, harmed);
    Ok(Cost {
        kind,
        node: cluster.resident(seat).node,
        others: gap(&others, harmed, over),
        own: gap(&own, harmed, over),
        before,
        kept: rate(harmed + GRACE, over) / before,
        epochs,
        failed: own
            .iter()
            .chain(&others)
            .flatten()
            .filter(|call| !call.is_committed)
            .count(),
    })
}

/// Does the harm, and comes back when it is over. One that was stopped still is, and one that was
/// killed does not run.
pub(crate) async fn harm(kind: Kind, process: &mut Process, over: Instant) -> Result<(), Trouble> {
    let ms = Duration::from_millis;
    match kind {
        Kind::None | Kind::SlowDisk => {}
        Kind::Kill => process.kill().await?,
        Kind::Stop => process.signal(Signal::STOP),
        Kind::Stutter => stutter(process, ms(400), ms(500), over).await,
        Kind::Nap => stutter(process, ms(1_000), ms(2_000), over).await,
        Kind::Starve => match Rationed::new(process, ms(1), ms(20)) {
            Ok(_rationed) => sleep_until(over).await,
            // The same without the rights that this takes, as well as the system's clock allows.
            Err(_) => stutter(process, ms(19), ms(20), over).await,
        },
    }
    sleep_until(over).await;
    Ok(())
}

/// The longest times between two answers, the second of which came after `harmed`, or had not come
/// when it was `over`.
fn gap(clients: &[Vec<Called>], harmed: Instant, over: Instant) -> Gap {
    let longest = |calls: &mut dyn Iterator<Item = &Called>| {
        let mut answers: Vec<Instant> = calls.filter(|call| call.is_committed).map(|call| call.ended).collect();
        answers.sort_unstable();
        let first = answers.partition_point(|answer| *answer <= harmed);
        let mut last = first.checked_sub(1).map_or(harmed, |before| answers[before]);
        let mut longest = Duration::ZERO;
        for answer in answers[first..].iter().map(|answer| (*answer).min(over)).chain([over]) {
            longest = longest.max(answer - last);
            last = answer;
        }
        longest
    };
    Gap {
        together: longest(&mut clients.iter().flatten()),
        alone: clients
            .iter()
            .map(|calls| longest(&mut calls.iter()))
            .max()
            .unwrap_or_default(),
    }
}

/// The median, what one in a hundred exceeds and the most of each kind, a line each.
pub fn summary(costs: &[Cost]) -> String {
    let mut kinds: Vec<Kind> = costs.iter().map(|cost| cost.kind).collect();
    kinds.dedup();
    let line = |kind: Kind| {
        let of_kind = || costs.iter().filter(move |cost| cost.kind == kind);
        let spread = |of: fn(&Cost) -> Duration| {
            let mut times: Vec<f64> = of_kind().map(|cost| of(cost).as_secs_f64() * 1e3).collect();
            times.sort_unstable_by(f64::total_cmp);
            let quantile = |share: f64| times[((times.len() as f64 * share) as usize).min(times.len() - 1)];
            format!("{:.0}/{:.0}/{:.0}", quantile(0.5), quantile(0.99), quantile(1.0))
        };
        let kept = of_kind().map(|cost| cost.kept).fold(f64::INFINITY, f64::min);
        let epochs = of_kind().map(|cost| cost.epochs).max().unwrap_or_default();
        format!(
            "{:<9} p50/p99/max in ms: others {}, one of them {}; own {}, one of them {}; kept {kept:.2} at least, {epochs} epochs ended at most\n",
            kind.name(),
            spread(|cost| cost.others.together),
            spread(|cost| cost.others.alone),
            spread(|cost| cost.own.together),
            spread(|cost| cost.own.alone),
        )
    };
    kinds.into_iter().map(line).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_gap_lasts_from_the_last_answer_before_the_harm_to_the_first_after_it() {
        let start = Instant::now();
        let at = |ms: u64| start + Duration::from_millis(ms);
        let client = |answers: &[u64]| -> Vec<Called> {
            let called = |ms: &u64| Called {
                began: start,
                ended: at(*ms),
                is_committed: true,
            };
            answers.iter().map(called).collect()
        };
        let (quick, slow) = (client(&[10, 90, 140, 200, 300]), client(&[95, 250]));
        let gap_ms = |clients: &[Vec<Called>]| {
            let gap = gap(clients, at(100), at(300));
            (gap.together.as_millis(), gap.alone.as_millis())
        };
        assert_eq!(gap_ms(&[quick.clone(), slow]), (60, 155));
        assert_eq!(gap_ms(&[quick]), (100, 100), "the end of the trial ends a gap");
        assert_eq!(
            gap_ms(&[client(&[50, 400])]),
            (250, 250),
            "an answer that comes later does not shorten it"
        );
        assert_eq!(gap_ms(&[client(&[])]), (200, 200));
    }
}
