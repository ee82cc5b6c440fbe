//! One trial on real processes: what its clients see, and what each kind of thread uses.
//!
//! The simulator takes its costs from these measurements, and compares its predictions with them:
//! see `docs/guide/simulator.md`. Packets pass through the proxies only if they are delayed or
//! lost.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use plimsoll::Plimsoll;
use plimsoll_workload::random::Seed;
use plimsoll_workload::trial::{Figures, Harm, Measured, Thread, Trial, Used};
use tokio::time::{Instant, sleep, sleep_until};

use crate::callers::{Callers, DEADLINE};
use crate::cluster::{Cluster, Site};
use crate::limp::{Rationed, stutter};
use crate::links::{Condition, Host, Imposed, Links};
use crate::observer::Observer;
use crate::process::Process;
use crate::trouble::Trouble;
use crate::usage::Usage;

/// How long a node may need until it is sound, and until it issues timestamps.
const PATIENCE: Duration = Duration::from_secs(60);

/// Makes a trial with the binary `program`, in an empty folder.
///
/// # Errors
///
/// The trial contradicts itself, or could not be made.
pub async fn trial(trial: &Trial, program: &Path, folder: &Path) -> Result<Measured, Trouble> {
    let is_direct = trial.rtt_ms.is_empty() && trial.loss == 0.0;
    if trial.nodes > 9 || !(1..=trial.nodes).contains(&trial.handles) || !(0.0..=1.0).contains(&trial.loss) {
        let rule = "give up to 9 nodes, from 1 handle to one for each node, and a loss from 0 to 1";
        return Err(Trouble::harness("the trial", rule));
    }
    if trial.is_embedded {
        if !is_direct || trial.harm.is_some() {
            return Err(Trouble::harness("the trial", "one process has no delay, loss or harm"));
        }
        return embedded(trial, folder).await;
    }
    let profile = if trial.rtt_ms.is_empty() { "lan" } else { "wan" };
    let links = if is_direct {
        Links::direct()
    } else {
        Links::new(Seed(0))
    };
    let _imposed: Vec<Imposed> = conditions(trial).into_iter().map(|one| links.impose(one)).collect();
    let site = Site {
        groups: 1,
        program,
        serve: &[format!("--profile={profile}")],
        folder,
        nodes: trial.nodes as u32,
        links,
        shim: None,
    };
    let cluster = Cluster::begin(site).await?;
    let observer = Observer::new(&cluster).await?;
    let (mut handles, mut processes) = (Vec::new(), Vec::new());
    for seat in 0..trial.nodes {
        observer.sound(cluster.resident(seat).node, PATIENCE).await?;
        processes.extend(cluster.process(seat).await.take());
    }
    observer.all_coordinate(PATIENCE).await?;
    for seat in 0..trial.handles {
        handles.push(cluster.handle("client", seat, DEADLINE).await?);
    }
    measure(trial, &handles, &mut processes).await
}

async fn embedded(trial: &Trial, folder: &Path) -> Result<Measured, Trouble> {
    let builder = Plimsoll::builder().replicas(trial.nodes as u32).folder(folder);
    let opened = builder.registry(plimsoll_workload::registry()).open().await;
    let database = opened.map_err(|error| Trouble::harness("the database", error))?;
    let measured = measure(trial, &vec![database.clone(); trial.handles], &mut []).await;
    database.shutdown().await;
    measured
}

/// The loss of all links, and the delay of each.
fn conditions(trial: &Trial) -> Vec<Condition> {
    let mut conditions = vec![Condition {
        from: None,
        to: None,
        loss: trial.loss,
        delay: Duration::ZERO,
    }];
    for (one, round_trips) in (1..Host::MAX).zip(&trial.rtt_ms) {
        for (other, rtt_ms) in (1..one).zip(round_trips) {
            conditions.extend([(one, other), (other, one)].map(|(from, to)| Condition {
                from: Some(from),
                to: Some(to),
                loss: 0.0,
                delay: Duration::from_millis(*rtt_ms) / 2,
            }));
        }
    }
    conditions
}

async fn measure(trial: &Trial, handles: &[Plimsoll], processes: &mut [Process]) -> Result<Measured, Trouble> {
    let start = Instant::now();
    let clients = handles.iter().cycle().take(handles.len() * trial.clients);
    let callers = Callers::start(clients.cloned(), Duration::from_millis(trial.think_ms))?;
    let late_us = lateness_us(start + Duration::from_millis(trial.warm_up_ms)).await;
    let before = Look::at(&handles[0], processes).await?;
    let from = Instant::now();
    let until = from + Duration::from_millis(trial.measured_ms);
    let used = match trial.harm.zip(processes.last_mut()) {
        Some((what, process)) => harm(what, process, until).await.map(|()| Look::default())?,
        None => {
            sleep_until(until).await;
            Look::at(&handles[0], processes).await?.since(&before)
        }
    };
    let calls = callers.end().await?;
    let us = |moment: Instant| (moment - start).as_micros() as u64;
    let commits = calls.iter().filter(|call| call.is_committed);
    let commits = commits.map(|call| us(call.began)..us(call.ended));
    Ok(Measured {
        figures: Figures::of(commits, &(us(from)..us(until))),
        nodes: used.nodes(),
        clients: used.own.runtime,
        frames: used.frames,
        syncs: used.syncs,
        syncs_us: used.syncs_us,
        late_us,
    })
}

/// Does the harm, and returns when it is over.
async fn harm(what: Harm, process: &mut Process, over: Instant) -> Result<(), Trouble> {
    let ms = Duration::from_millis;
    match what {
        Harm::Kill => process.kill().await?,
        Harm::Nap => stutter(process, ms(1_000), ms(2_000), over).await,
        Harm::Starve => match Rationed::new(process, ms(1), ms(20)) {
            Ok(_rationed) => sleep_until(over).await,
            // The same without the rights that this takes, as well as the system's clock allows.
            Err(_) => stutter(process, ms(19), ms(20), over).await,
        },
    }
    sleep_until(over).await;
    Ok(())
}

/// Sleeps in short pieces until then. Returns how much longer than asked one took, in the mean.
async fn lateness_us(until: Instant) -> u64 {
    let (mut random, mut late, mut count) = (Seed(0).stream("nemesis.lateness"), Duration::ZERO, 0);
    while Instant::now() < until {
        // Timers end at whole milliseconds, and packets come at any moment between them.
        let due = Instant::now() + Duration::from_micros(10_000 + random.below(1_000));
        sleep(due - Instant::now()).await;
        late += due.elapsed();
        count += 1;
    }
    (late / count.max(1)).as_micros() as u64
}

/// What was used and counted up to a moment.
#[derive(Default)]
struct Look {
    /// By this process, and by those of the nodes.
    own: Usage,
    others: Vec<Usage>,
    frames: u64,
    syncs: u64,
    syncs_us: u64,
}

impl Look {
    async fn at(database: &Plimsoll, processes: &[Process]) -> Result<Self, Trouble> {
        let usage = |number| Usage::of(number).map_err(|error| Trouble::harness("the times of threads", error));
        let replicas = database.replicas().await;
        let others = processes.iter().filter_map(Process::number).map(usage);
        Ok(Self {
            own: usage(std::process::id())?,
            others: others.collect::<Result<_, _>>()?,
            frames: replicas.iter().map(|replica| replica.counters.frames).sum(),
            syncs: replicas.iter().map(|replica| replica.syncs.count()).sum(),
            syncs_us: replicas.iter().map(|one| one.syncs.sum().as_micros() as u64).sum(),
        })
    }

    fn since(self, earlier: &Self) -> Self {
        let others = self.others.into_iter().zip(&earlier.others);
        Self {
            own: self.own.since(&earlier.own),
            others: others.map(|(usage, earlier)| usage.since(earlier)).collect(),
            frames: self.frames.saturating_sub(earlier.frames),
            syncs: self.syncs.saturating_sub(earlier.syncs),
            syncs_us: self.syncs_us.saturating_sub(earlier.syncs_us),
        }
    }

    /// The threads of each node. Nodes in one process have equal shares of its flushes.
    fn nodes(&self) -> Vec<BTreeMap<Thread, Used>> {
        let mut nodes: BTreeMap<usize, BTreeMap<Thread, Used>> = BTreeMap::new();
        for usage in self.others.iter().chain([&self.own]) {
            let count = usage.replicas.keys().filter(|key| key.1 == Thread::Log).count();
            let cpu_us = usage.flushes_us() / count.max(1) as u64;
            for ((node, thread), used) in &usage.replicas {
                let threads = nodes.entry(*node).or_default();
                threads.extend([(*thread, *used), (Thread::Flush, Used { cpu_us, sleeps: 0 })]);
            }
        }
        nodes.into_values().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_trial_in_one_process_finds_the_threads_of_each_replica_and_refuses_a_harm() {
        let folder = tempfile::tempdir().unwrap();
        let mut asked = Trial {
            nodes: 3,
            is_embedded: true,
            handles: 1,
            clients: 2,
            think_ms: 0,
            rtt_ms: Vec::new(),
            loss: 0.0,
            harm: None,
            warm_up_ms: 0,
            measured_ms: 300,
        };
        let measured = trial(&asked, Path::new("unused"), folder.path()).await.unwrap();
        let kinds = [Thread::Protocol, Thread::Log, Thread::Executor, Thread::Flush];
        assert_eq!(measured.nodes.len(), 3);
        assert!(measured.nodes.iter().all(|node| node.keys().eq(&kinds)), "{measured:?}");
        asked.harm = Some(Harm::Kill);
        assert!(trial(&asked, Path::new("unused"), folder.path()).await.is_err());
    }
}
