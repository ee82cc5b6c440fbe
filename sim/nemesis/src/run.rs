//! One run: a cluster, its clients, the storm, the reads at the end, and the judgement.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use plimsoll_workload::random::Seed;
use plimsoll_workload::{WorkloadConfig, WorkloadKind};
use tokio::time::{Instant, sleep_until};

use crate::cluster::{Cluster, Shim, Site};
use crate::fault::Class;
use crate::journal::Journal;
use crate::judge::{Bounds, Judgement, Story, judge};
use crate::links::Links;
use crate::load::Load;
use crate::observer::Observer;
use crate::plan::Outline;
use crate::storm::Storm;
use crate::trouble::Trouble;

/// How long the clients work before the first fault, and at least after the last one.
const CALM: Duration = Duration::from_secs(2);

/// How long a node may need until it is sound when all is over.
const END_PATIENCE: Duration = Duration::from_secs(60);

/// Lists and accounts: few, so that transactions meet.
const KEYS: u64 = 20;

/// What an account holds at first: little, so that some transfers are refused.
const BALANCE: u64 = 20;

/// What a run is made of.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The binary `plimsoll`.
    pub program: PathBuf,
    /// Where the folders and logs of the nodes are; it exists and is empty.
    pub folder: PathBuf,
    /// What the plan is drawn from.
    pub seed: u64,
    /// How many nodes the cluster has.
    pub nodes: u32,
    /// How long faults begin.
    pub lasts: Duration,
    /// Which faults there may be; without any there are none.
    pub classes: Vec<Class>,
    /// How many clients each workload has.
    pub clients: usize,
    /// Further arguments of `plimsoll serve`, for every node.
    pub serve: Vec<String>,
    /// What is asked of the cluster.
    pub bounds: Bounds,
}

/// What a run has come to.
#[derive(Clone, Debug)]
pub struct Report {
    /// How many faults of each selected class were planned.
    pub planned: BTreeMap<Class, usize>,
    /// How many of them there were.
    pub happened: BTreeMap<Class, usize>,
    /// What the judge says, and what was noticed before.
    pub judgement: Judgement,
    /// From the start of the clients to the end of the last fault's recovery.
    pub lasted: Duration,
}

/// Makes a run on a cluster with so many groups. If there are several, each has three members. The
/// machines are dealt to three regions, which have these round trips between them.
///
/// # Errors
///
/// [`Trouble::Harness`] where it could not be made, or not to its end. What the product did wrong
/// is in the report, but for a cluster that does not even begin.
pub async fn run(settings: &Settings, groups: u32, round_trips: [Duration; 3]) -> Result<Report, Trouble> {
    let outline = Outline {
        groups,
        seed: settings.seed,
        nodes: settings.nodes as usize,
        lasts: settings.lasts,
        classes: settings.classes.clone(),
    };
    let plan = outline.draw();
    let mut planned: BTreeMap<Class, usize> = settings.classes.iter().map(|class| (*class, 0)).collect();
    let mut happened = planned.clone();
    for fault in &plan {
        *planned.entry(fault.harm.class()).or_default() += 1;
    }
    let seed = Seed(settings.seed);
    let needs_clocks = settings.classes.iter().any(|class| class.needs_clocks());
    let site = Site {
        groups,
        program: &settings.program,
        serve: &settings.serve,
        folder: &settings.folder,
        nodes: settings.nodes,
        links: Links::across(seed, round_trips),
        shim: needs_clocks.then_some(Shim::Clock),
    };
    let cluster = Arc::new(Cluster::begin(site).await?);
    let observer = Observer::new(&cluster).await?;
    for resident in cluster.residents() {
        observer.sound(resident.node, END_PATIENCE).await?;
    }

    let start = Instant::now();
    let journal = Arc::new(Journal::new(&settings.folder, start)?);
    let configs = [WorkloadKind::ListAppend, WorkloadKind::Transfer].map(|kind| WorkloadConfig {
        kind,
        keys: KEYS,
        initial_balance: BALANCE,
        ..WorkloadConfig::default()
    });
    let mut loads = Vec::new();
    for config in &configs {
        loads.push(Load::start(&cluster, config, settings.clients, seed, start)?);
    }
    sleep_until(start + CALM).await;
    let storm = Arc::new(Storm {
        cluster: Arc::clone(&cluster),
        observer,
        groups,
        journal: Arc::clone(&journal),
    });
    let mut troubles = Vec::new();
    troubles.extend(
        Arc::clone(&storm)
            .rage(&plan, settings.lasts, &mut happened)
            .await
            .err(),
    );
    if troubles.is_empty() {
        journal.tell("the storm is over");
        sleep_until((Instant::now() + CALM).max(start + CALM + settings.lasts)).await;
        // A cluster that stands still is waited for until the judge says so.
        for load in &loads {
            load.goes_on(settings.bounds.pause).await;
        }
    }
    let lasted = start.elapsed();
    for load in &mut loads {
        troubles.extend(load.end().await.err());
    }
    if troubles.is_empty() {
        troubles.extend(calm_end(&storm, &loads).await.err());
    }
    for trouble in &troubles {
        journal.tell(trouble.to_string().lines().next().unwrap_or_default());
    }
    let histories = configs.into_iter().zip(&loads);
    let stories: Vec<Story> = histories
        .map(|(config, load)| Story {
            config,
            history: load.history(),
        })
        .collect();
    let mut judgement = judge(&stories, Duration::ZERO..lasted, settings.bounds);
    judgement.violations.extend(cluster.panics()?);
    for trouble in troubles {
        match trouble {
            Trouble::Violation(what) => judgement.violations.push(what),
            Trouble::Harness(_) => return Err(trouble),
        }
    }
    if !judgement.violations.is_empty() {
        keep(&settings.folder, &stories)?;
    }
    Ok(Report {
        planned,
        happened,
        judgement,
        lasted,
    })
}

/// Every node is sound again, runs since it was started last, and has everything.
async fn calm_end(storm: &Storm, loads: &[Load]) -> Result<(), Trouble> {
    let cluster = &storm.cluster;
    for seat in 0..cluster.seats() {
        let resident = cluster.resident(seat);
        storm.observer.sound(resident.node, END_PATIENCE).await?;
        if let Some(process) = &mut *cluster.process(seat).await {
            process.check()?;
        }
    }
    for seat in 0..cluster.seats() {
        for load in loads {
            load.read_all(seat).await?;
        }
        storm.journal.tell(format_args!(
            "n{} has told all that it has",
            cluster.resident(seat).node
        ));
    }
    Ok(())
}

/// Writes the histories beside the logs of the nodes.
fn keep(folder: &Path, stories: &[Story]) -> Result<(), Trouble> {
    for Story { config, history } in stories {
        let path = folder.join(format!("history-{:?}.json", config.kind).to_lowercase());
        history.write_to_file(&path).map_err(Trouble::at(&path))?;
    }
    Ok(())
}
