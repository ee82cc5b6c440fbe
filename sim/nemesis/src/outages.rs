//! Faults that hit all nodes alike, one after the other, and at last the loss of a majority.
//!
//! One history spans them all. Before the loss, the third node is an older copy and takes no part.
//! So the survivor holds every acknowledged transaction, and `recover` must keep them all.

use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use plimsoll_workload::random::Seed;
use plimsoll_workload::{WorkloadConfig, WorkloadKind};
use tokio::time::{Instant, sleep};

use crate::cluster::{Cluster, Shim, Site};
use crate::disk::copy_folder;
use crate::judge::{Bounds, Story, judge};
use crate::links::Links;
use crate::load::Load;
use crate::observer::Observer;
use crate::process::{self, Process};
use crate::trouble::Trouble;

const PATIENCE: Duration = Duration::from_secs(60);

/// Longer than it takes until nodes follow a step of the clocks, and until they flush.
const LASTS: Duration = Duration::from_secs(7);

/// What `outage.c` does.
const FULL: i64 = 1;
const FULL_AT_SYNC: i64 = 2;

struct Outages {
    cluster: Arc<Cluster>,
    observer: Observer,
    load: Load,
}

/// Causes each outage in a cluster of three, and tells of it once the cluster has outlived it.
///
/// # Errors
///
/// [`Trouble::Violation`] where the cluster stands still, or its clients saw what is not strictly
/// serializable; [`Trouble::Harness`] where the outages could not be caused.
pub async fn outages(program: &Path, folder: &Path, tell: impl Fn(&str)) -> Result<(), Trouble> {
    let (seed, shim) = (Seed(0), Some(Shim::Outage));
    let site = Site {
        groups: 1,
        program,
        serve: &[],
        folder,
        nodes: 3,
        links: Links::new(seed),
        shim,
    };
    let cluster = Arc::new(Cluster::begin(site).await?);
    let config = WorkloadConfig {
        kind: WorkloadKind::ListAppend,
        keys: 20,
        ..WorkloadConfig::default()
    };
    let (start, observer) = (Instant::now(), Observer::new(&cluster).await?);
    let load = Load::start(&cluster, &config, 3, seed, start)?;
    let mut all = Outages {
        cluster,
        observer,
        load,
    };
    all.commit("the start").await?;
    for (what, shim, amount) in [
        ("all clocks an hour ahead", Shim::Clock, 3_600_000),
        ("all clocks an hour behind", Shim::Clock, -3_600_000),
        ("all disks full", Shim::Outage, FULL),
    ] {
        all.harm(shim, amount)?;
        sleep(LASTS).await;
        if shim == Shim::Clock {
            all.commit(what).await?;
        }
        all.harm(shim, 0)?;
        all.commit(what).await?;
        tell(what);
    }
    all.fail_syncs().await?;
    tell("no space at a sync on all nodes");
    all.start_older_copy().await?;
    tell("an older copy, started eight times");
    all.recover(program).await?;
    tell("a lost majority, and `recover`");

    all.load.end().await?;
    all.load.read_all(0).await?;
    let (story, bounds) = (
        Story {
            config,
            history: all.load.history(),
        },
        Bounds {
            pause: PATIENCE,
            unknown: 1.0,
        },
    );
    let mut wrong = judge(&[story], Duration::ZERO..start.elapsed(), bounds).violations;
    wrong.extend(all.cluster.panics()?);
    match wrong.is_empty() {
        true => Ok(()),
        false => Err(Trouble::Violation(wrong.join("\n"))),
    }
}

impl Outages {
    fn harm(&self, shim: Shim, amount: i64) -> Result<(), Trouble> {
        self.cluster
            .residents()
            .iter()
            .try_for_each(|resident| self.cluster.harm(shim, resident.host, amount))
    }

    /// Waits for more commits than can have been under way.
    async fn commit(&self, after: &str) -> Result<(), Trouble> {
        let (wanted, until) = (self.load.committed() + 20, Instant::now() + PATIENCE);
        while self.load.committed() < wanted {
            if Instant::now() >= until {
                return Err(Trouble::Violation(format!("nothing commits after {after}")));
            }
            self.load.goes_on(Duration::from_secs(1)).await;
        }
        Ok(())
    }

    async fn take(&self, seat: usize) -> Result<Process, Trouble> {
        let process = self.cluster.process(seat).await.take();
        process.ok_or_else(|| Trouble::Harness("a seat has no process".to_owned()))
    }

    async fn start(&self, seat: usize) -> Result<(), Trouble> {
        *self.cluster.process(seat).await = Some(self.cluster.start(self.cluster.resident(seat)).await?);
        Ok(())
    }

    /// Every node must stop, and start again.
    async fn fail_syncs(&self) -> Result<(), Trouble> {
        self.harm(Shim::Outage, FULL_AT_SYNC)?;
        for seat in 0..self.cluster.seats() {
            let status = self.take(seat).await?.ended(PATIENCE).await;
            if status.and_then(|status| status.code()) != Some(1) {
                return Err(Trouble::Violation(format!(
                    "a node does not stop after a failed sync: {status:?}"
                )));
            }
        }
        self.harm(Shim::Outage, 0)?;
        for seat in 0..self.cluster.seats() {
            self.start(seat).await?;
        }
        self.commit("failed syncs").await
    }

    async fn start_older_copy(&self) -> Result<(), Trouble> {
        let resident = self.cluster.resident(2);
        let data = self.cluster.data(resident.host);
        let old = data.with_extension("old");
        self.take(2).await?.kill().await?;
        copy_folder(&data, &old)?;
        self.start(2).await?;
        self.observer.sound(resident.node, PATIENCE).await?;
        sleep(Duration::from_secs(2)).await;
        self.take(2).await?.kill().await?;
        fs::remove_dir_all(&data)
            .and_then(|()| fs::rename(&old, &data))
            .map_err(Trouble::at(&data))?;
        for round in 1..=8 {
            let (mut process, until) = (self.cluster.start(resident).await?, Instant::now() + PATIENCE);
            while process.ended(Duration::ZERO).await.is_none()
                && let Err(why) = self.observer.refused(resident.node).await
            {
                if Instant::now() >= until {
                    return Err(Trouble::Violation(format!(
                        "start {round} of an older copy is not refused: {why}"
                    )));
                }
            }
            process.kill().await?;
        }
        self.commit("the refusals").await
    }

    async fn recover(&self, program: &Path) -> Result<(), Trouble> {
        for seat in [1, 0] {
            self.take(seat).await?.kill().await?;
        }
        let data = self.cluster.data(self.cluster.resident(0).host).display().to_string();
        process::run(program, &["recover", "--yes", &data]).await?;
        self.start(0).await?;
        self.commit("`recover`").await
    }
}
