//! Deploys of a user's program, `tests/schemas/shop.rs`, while clients call it.

mod customers;
mod script;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use plimsoll::Plimsoll;
use plimsoll::id::NodeId;
use plimsoll_workload::random::Seed;
use rustix::process::Signal;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use self::customers::{Answer, Customers, audit, is_ready};
use self::script::{Build, Goal, Step};
use crate::cluster::{Cluster, Site};
use crate::journal::Journal;
use crate::links::Links;
use crate::process::Process;
use crate::trouble::Trouble::{self, Violation};

const CLIENTS: u64 = 16;
const TICK: Duration = Duration::from_millis(100);
/// The longest pause of commits, counting only the time in which a majority is up.
const PAUSE_MAX: Duration = Duration::from_secs(25);
const STEP_TIMEOUT: Duration = Duration::from_secs(60);
/// As in the manifest for Kubernetes.
const GRACE_PERIOD: Duration = Duration::from_secs(15);
/// A generous bound on how long trust stays out of date after a failure.
const TRUST_LAG: Duration = Duration::from_secs(6);
/// How a broken build of the shop exits.
const POISONED: i32 = 70;

/// Carries out the rollouts of a seed, and tells each step on standard error. The machines are
/// dealt to three regions, which have these round trips between them.
///
/// # Errors
///
/// [`Trouble::Violation`] if the stored data differs from what clients were told, a replica
/// diverges, commits pause or a rollout stalls; [`Trouble::Harness`] if the cluster cannot be set up.
pub async fn deploys(
    (program, folder): (&Path, &Path),
    seed: u64,
    (nodes, groups): (u32, u32),
    rollouts: u16,
    round_trips: [Duration; 3],
) -> Result<(), Trouble> {
    let (links, serve) = match round_trips.iter().all(Duration::is_zero) {
        true => (Links::direct(), Vec::new()),
        false => (Links::across(Seed(seed), round_trips), vec!["--profile=wan".to_owned()]),
    };
    let site = Site {
        program,
        serve: &serve,
        folder,
        nodes,
        groups,
        links,
        shim: None,
    };
    let cluster = Cluster::prepare(site).await?;
    let zones = if groups > 1 { 3 } else { nodes };
    let mut fleet = Fleet {
        admin: cluster.handle("admin", 0, Duration::from_millis(500)).await?,
        journal: Journal::new(folder, Instant::now())?,
        zones: Vec::from_iter((1..=zones).map(|first| (first..=nodes).step_by(zones as usize).collect())),
        customers: Arc::new(Customers {
            nodes: cluster.residents().iter().map(|one| cluster.address(*one)).collect(),
            ..Customers::default()
        }),
        cluster,
        clients: JoinSet::new(),
        running: BTreeMap::new(),
        history: History::default(),
    };
    match fleet.run(script::draw(seed, &fleet.zones, rollouts)).await {
        Err(Violation(what)) => Err(Violation(format!("{what}\n{}", fleet.cluster.status().await?))),
        other => other,
    }
}

/// The nodes under their supervisor, and their clients.
struct Fleet {
    cluster: Cluster,
    admin: Plimsoll,
    journal: Journal,
    /// The nodes of each zone. Without groups, each node is a zone.
    zones: Vec<Vec<u32>>,
    customers: Arc<Customers>,
    clients: JoinSet<Result<Vec<Answer>, String>>,
    running: BTreeMap<u32, (Build, Process)>,
    history: History,
}

#[derive(Default)]
struct History {
    /// By the ids that `status` shows.
    builds: BTreeMap<String, Build>,
    /// The release of each node that ended without giving up its trust, and when.
    kills: Vec<(u64, Instant)>,
    lost: Option<(u32, Instant)>,
    answers: Vec<Answer>,
    crashes: u64,
    commits: u64,
    pause: Duration,
    longest_pause: Duration,
}

impl Fleet {
    async fn run(&mut self, steps: Vec<Step>) -> Result<(), Trouble> {
        for _ in 0..CLIENTS {
            self.clients.spawn(Arc::clone(&self.customers).shop());
        }
        for step in steps {
            if let Err(trouble) = self.take(step).await {
                let remedy = self.remedy().await?.ok_or(trouble)?;
                for step in remedy.into_iter().chain([step]) {
                    self.take(step).await?;
                }
            }
        }
        self.customers.is_over.store(true, Relaxed);
        let answered = timeout(STEP_TIMEOUT, std::mem::take(&mut self.clients).join_all()).await;
        for answers in answered.map_err(|_| Violation("a call never gets its outcome".to_owned()))? {
            self.history.answers.extend(answers.map_err(Violation)?);
        }
        for node in self.running.keys() {
            let audited = audit(self.customers.nodes[*node as usize - 1], &self.history.answers).await;
            audited.map_err(|why| Violation(format!("n{node}: {why}")))?;
        }
        self.check_replicas().await?;
        let (calls, repeats) = (self.history.answers.len(), self.customers.repeats.load(Relaxed));
        let skipped = self.history.answers.iter().filter(|(_, price)| price.is_none()).count();
        let (crashes, pause) = (self.history.crashes, self.history.longest_pause);
        self.journal.tell(format!(
            "{calls} calls, {repeats} repeated, {skipped} skipped; {crashes} crashes; longest pause {pause:.1?}"
        ));
        match skipped as u64 > crashes {
            true => Err(Violation(format!("{skipped} calls were skipped for {crashes} crashes"))),
            false => Ok(()),
        }
    }

    async fn take(&mut self, step: Step) -> Result<(), Trouble> {
        self.journal.tell(format!("{step:?}"));
        match step {
            Step::Start(node, _) if self.history.lost.is_some_and(|(lost, _)| lost == node) => {}
            Step::Start(node, build) => self.start(node, build)?,
            Step::Stop(node) => self.stop(node, Signal::TERM).await?,
            Step::Kill(node) => self.stop(node, Signal::KILL).await?,
            Step::Lose(node) => {
                // Dropping a process kills it.
                self.running.remove(&node);
                self.history.lost = Some((node, Instant::now()));
            }
            Step::Poison => drop(self.clients.spawn(Arc::clone(&self.customers).poison())),
            Step::Await(goal) => self.wait(goal).await?,
        }
        Ok(())
    }

    fn start(&mut self, node: u32, build: Build) -> Result<(), Trouble> {
        let seat = node as usize - 1;
        let compiler = if build.is_separate { seat % self.zones.len() } else { 0 };
        let variables = vec![
            ("PLIMSOLL_BUILD_NAME", format!("{}.{compiler}", build.release).into()),
            ("PLIMSOLL_HTTP", self.customers.nodes[seat].to_string().into()),
            ("PLIMSOLL_HTTP_OPEN", "true".into()),
            ("SHOP_RELEASE", build.release.to_string().into()),
            ("SHOP_BROKEN", build.is_broken.to_string().into()),
        ];
        let process = self.cluster.launch_with(self.cluster.resident(seat), variables)?;
        self.running.insert(node, (build, process));
        Ok(())
    }

    async fn stop(&mut self, node: u32, signal: Signal) -> Result<(), Trouble> {
        // Giving up trust takes a decree, and so a majority.
        let is_clean = signal == Signal::TERM && self.has_majority();
        if let Some((build, mut process)) = self.running.remove(&node) {
            process.signal(signal);
            let status = process.ended(GRACE_PERIOD).await;
            status.ok_or_else(|| Violation(format!("n{node} does not stop within {GRACE_PERIOD:?}")))?;
            if !is_clean {
                self.history.kills.push((build.release, Instant::now()));
            }
        }
        Ok(())
    }

    /// Whether every group has one. Nodes at the same index of their zones hold the same groups.
    fn has_majority(&self) -> bool {
        (0..self.zones[0].len()).all(|index| {
            let up = self.zones.iter().filter(|zone| self.running.contains_key(&zone[index]));
            2 * up.count() > self.zones.len()
        })
    }

    async fn wait(&mut self, goal: Goal) -> Result<(), Trouble> {
        let (began, commits, crashes) = (
            Instant::now(),
            self.customers.commits.load(Relaxed),
            self.history.crashes,
        );
        while began.elapsed() < STEP_TIMEOUT {
            let tick = Instant::now();
            // More than can have been under way.
            let has_commits = self.history.commits > commits + CLIENTS;
            let is_reached = match goal {
                Goal::Elapsed(time) => began.elapsed() >= time,
                Goal::Ready(node) => self.is_ready(node).await,
                Goal::Commits => has_commits,
                Goal::Crash => self.history.crashes > crashes,
                Goal::PoisonAnswered => !self.customers.is_poisoned.load(Relaxed),
                Goal::Deployed(release) => has_commits && self.is_deployed(release).await?,
            };
            if is_reached {
                return Ok(());
            }
            sleep(TICK).await;
            self.supervise(tick).await?;
        }
        Err(Violation(format!(
            "the rollout stalls: no {goal:?} within {STEP_TIMEOUT:?}"
        )))
    }

    /// Whether a node is lost, or passes its probe under an active build. Notes the id of its build.
    async fn is_ready(&mut self, node: u32) -> bool {
        let Some(&(build, _)) = self.running.get(&node) else {
            return true;
        };
        if is_ready(self.customers.nodes[node as usize - 1]).await
            && let Some((_, status)) = self.admin.builds_of([NodeId::new(node)]).await.pop_first()
        {
            self.history.builds.insert(status.own, build);
            return status.active.is_some();
        }
        false
    }

    async fn is_deployed(&mut self, release: u64) -> Result<bool, Trouble> {
        self.check_replicas().await?;
        let mut is_deployed = self.customers.last_price.load(Relaxed) == release;
        for node in self.zones.concat() {
            is_deployed &= self.is_ready(node).await;
        }
        Ok(is_deployed)
    }

    async fn check_replicas(&self) -> Result<(), Trouble> {
        let replicas = self.admin.replicas().await.into_iter();
        let diverged = replicas.filter_map(|one| Some(format!("{} diverged: {:?}", one.node, one.divergence?)));
        let wrong = diverged.chain(self.cluster.panics()?).next();
        wrong.map_or(Ok(()), |what| Err(Violation(what)))
    }

    /// Restarts the nodes that the poison call has crashed, and checks on the clients.
    async fn supervise(&mut self, since: Instant) -> Result<(), Trouble> {
        for node in self.zones.concat() {
            if let Some(&mut (build, ref mut process)) = self.running.get_mut(&node)
                && let Err(exit) = process.check()
            {
                if process.ended(TICK).await.and_then(|status| status.code()) != Some(POISONED) {
                    return Err(exit);
                }
                self.journal.tell(format!("n{node} has crashed"));
                self.history.crashes += 1;
                self.start(node, build)?;
            }
        }
        let (commits, has_majority) = (self.customers.commits.load(Relaxed), self.has_majority());
        let history = &mut self.history;
        while let Some(client) = self.clients.try_join_next() {
            let answers = client.map_err(|error| Trouble::harness("a client", error))?;
            history.answers.extend(answers.map_err(Violation)?);
        }
        if commits > history.commits {
            (history.commits, history.pause) = (commits, Duration::ZERO);
        } else if has_majority {
            history.pause += since.elapsed();
            history.longest_pause = history.longest_pause.max(history.pause);
        }
        match history.pause > PAUSE_MAX {
            true => Err(Violation(format!("no commit for {PAUSE_MAX:?} with a majority up"))),
            false => Ok(()),
        }
    }

    /// The steps that end the one wait that is allowed: a trusted member is lost, and others of its
    /// build were killed before they ran what it may have answered. `status` must name that build.
    async fn remedy(&mut self) -> Result<Option<Vec<Step>>, Trouble> {
        let Some((lost, lost_at)) = self.history.lost.filter(|_| self.history.pause > PAUSE_MAX) else {
            return Ok(None);
        };
        let (status, near) = (self.cluster.status().await?, lost_at - TRUST_LAG..lost_at + TRUST_LAG);
        let History { builds, kills, .. } = &self.history;
        let awaited = builds.iter().find(|(id, build)| {
            let was_killed = kills.iter().any(|(of, at)| *of == build.release && near.contains(at));
            // A separate build never has a majority, so nobody is trusted for it.
            was_killed && !build.is_separate && status.contains(&format!("waits for the result of build {id}"))
        });
        let is_whole = |zone: &&Vec<u32>| zone.iter().all(|node| self.running.contains_key(node));
        let (Some((id, &awaited)), Some(zone)) = (awaited, self.zones.iter().find(is_whole)) else {
            return Ok(None);
        };
        self.journal
            .tell(format!("excused: the loss of n{lost} leaves a wait for build {id}"));
        self.history.pause = Duration::ZERO;
        let restart = |node, build| [Step::Stop(node), Step::Start(node, build)];
        let back = zone.iter().flat_map(|node| restart(*node, awaited));
        let forth = zone.iter().flat_map(|node| restart(*node, self.running[node].0));
        let commits = [Step::Await(Goal::Commits)];
        Ok(Some(back.chain(commits).chain(forth).chain(commits).collect()))
    }
}
