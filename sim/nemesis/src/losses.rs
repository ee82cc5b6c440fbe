//! What a commit takes while the links between the nodes lose some of what they carry: one cluster,
//! one share of loss after the other.
//!
//! The clients of each node ask that one and call again as soon as they are answered, so the
//! figures are of a cluster that has time left. Clients lose nothing: what is counted is the way
//! between the nodes.

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use plimsoll_workload::random::Seed;
use tokio::time::{Instant, sleep_until};

use crate::callers::{Called, Callers};
use crate::cluster::{Cluster, Site};
use crate::links::{Condition, Links};
use crate::observer::Observer;
use crate::trouble::Trouble;

/// How long a node may need until it is sound.
const PATIENCE: Duration = Duration::from_secs(60);

/// What is not counted of each trial: the transport needs some time to notice what the links are
/// like.
const WARM_UP: Duration = Duration::from_secs(3);

/// What the trials are made with.
#[derive(Clone, Debug)]
pub struct LossSettings {
    /// The binary `plimsoll`.
    pub program: PathBuf,
    /// Where the folders and logs of the nodes are; it exists and is empty.
    pub folder: PathBuf,
    /// The round trips between the first two nodes, the first and the third, and the last two.
    pub round_trips: [Duration; 3],
    /// The shares of loss, each 0 to 1, by turns.
    pub losses: Vec<f64>,
    /// How long commits are counted at each share.
    pub lasts: Duration,
    /// How many clients each node has.
    pub clients: usize,
    /// Further arguments of `plimsoll serve`.
    pub serve: Vec<String>,
}

/// What the clients of one node waited at one share of loss.
#[derive(Clone, Debug, PartialEq)]
pub struct Waited {
    /// The share that was lost.
    pub loss: f64,
    /// Whose clients.
    pub node: u32,
    /// How many transactions committed.
    pub commits: usize,
    /// How many calls had no answer, or another one.
    pub failed: usize,
    /// The median.
    pub p50: Duration,
    /// What one in a hundred exceeds.
    pub p99: Duration,
}

impl fmt::Display for Waited {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ms = |time: Duration| time.as_secs_f64() * 1e3;
        let (loss, node, commits, failed) = (self.loss * 1e2, self.node, self.commits, self.failed);
        let (p50, p99) = (ms(self.p50), ms(self.p99));
        write!(
            f,
            "{loss:>4} % lost  n{node}  p50 {p50:>6.1} ms  p99 {p99:>6.1} ms  {commits:>6} commits  {failed} failed"
        )
    }
}

/// Makes all trials, and tells of each node as a trial ends.
///
/// # Errors
///
/// [`Trouble::Violation`] where a node is not sound at first, [`Trouble::Harness`] where the trials
/// could not be made.
pub async fn losses(settings: &LossSettings, tell: impl Fn(&Waited)) -> Result<(), Trouble> {
    let links = Links::new(Seed(0));
    let site = Site {
        groups: 1,
        program: &settings.program,
        serve: &settings.serve,
        folder: &settings.folder,
        nodes: 3,
        links: Arc::clone(&links),
        shim: None,
    };
    let cluster = Cluster::begin(site).await?;
    let _distances = links.set_apart(settings.round_trips);
    let observer = Observer::new(&cluster).await?;
    for resident in cluster.residents() {
        observer.sound(resident.node, PATIENCE).await?;
    }
    for &loss in &settings.losses {
        let lossy = links.impose(Condition {
            from: None,
            to: None,
            loss,
            delay: Duration::ZERO,
        });
        let from = Instant::now() + WARM_UP;
        let callers = Callers::start(&cluster, settings.clients, Duration::ZERO).await?;
        sleep_until(from + settings.lasts).await;
        for (seat, clients) in callers.end().await?.into_iter().enumerate() {
            let counted = clients.iter().flatten();
            let counted = counted.filter(|call| (from..from + settings.lasts).contains(&call.began));
            let (commits, failed): (Vec<&Called>, Vec<&Called>) = counted.partition(|call| call.is_committed);
            let mut waits: Vec<Duration> = commits.iter().map(|call| call.ended - call.began).collect();
            waits.sort_unstable();
            let quantile = |share: f64| {
                let place = (waits.len() as f64 * share) as usize;
                waits.get(place).copied().unwrap_or_default()
            };
            tell(&Waited {
                loss,
                node: cluster.resident(seat).node,
                commits: waits.len(),
                failed: failed.len(),
                p50: quantile(0.5),
                p99: quantile(0.99),
            });
        }
        drop(lossy);
    }
    Ok(())
}
