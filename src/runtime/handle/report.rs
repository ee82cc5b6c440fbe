//! The full report of one member, also of one that this handle sends no calls to.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::timeout;

use super::database::Plimsoll;
use crate::runtime::process::ProcessStatus;
use crate::runtime::remote::status::{NodeStatus, Part, ReplicaError, StatusQuery, StatusSource};
use crate::runtime::remote::wire::{Request, Response};
use plimsoll_core::id::NodeId;
use plimsoll_core::time::Hlc;
use plimsoll_engine::engine::{CodeStatus, HealingStatus, Health, ReplicaStatus, Rollout};
use plimsoll_protocol::Reply;

/// How long a node's process may take to answer. It does so without its replica.
const PROCESS_TIMEOUT: Duration = Duration::from_secs(1);

/// A node that is slow to grant a lease must not delay its renewal at the others for long.
const LEASE_TIMEOUT: Duration = Duration::from_secs(5);

const STOPPED: &str = "it has stopped";
const NOT_RUNNING: &str = "its replica is not running";

/// All that a node says of itself.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct NodeReport {
    /// The status of its replica.
    pub status: ReplicaStatus,
    /// Its disk and its links.
    pub health: Health,
    /// Its release and its thunks.
    pub code: CodeStatus,
    /// Its memory, and the last backup that it knows of.
    pub process: ProcessStatus,
    /// Its build, and the active one. A replica of an embedded database has none.
    pub build: Option<BuildStatus>,
    /// Damage to its files, and its progress with a snapshot.
    pub healing: HealingStatus,
}

/// The build of a node, and what it knows of the others.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct BuildStatus {
    /// The id of its build.
    pub own: String,
    /// That of the active build; `None` before the first switch.
    pub active: Option<String>,
    /// The fewest members of the active build that run in any group.
    pub evaluators: usize,
    /// How many records of each thunk the node had to issue again with wider claims.
    pub misses: BTreeMap<String, u64>,
    /// What an operator should know, and do.
    pub warning: Option<String>,
}

impl BuildStatus {
    fn of(rollout: &Rollout) -> Option<Self> {
        let active = rollout.active.as_ref().map(|active| active.build.to_string());
        let warning = match &active {
            Some(build) if rollout.evaluators == 0 => Some(format!(
                "no running member of the cluster, or of one of its groups, has the active build {build}, so calls are \
                 refused; another build takes over only if it runs in every group, and has the tables of the active \
                 build or of a majority; start a member with the active build, or give most members one other build"
            )),
            Some(build) if rollout.is_minority => Some(format!(
                "only a minority has the active build {build}, so calls take a further round trip and two syncs; \
                 give all nodes the same executable or, if they are compiled separately, the same `--build-name`"
            )),
            _ => None,
        };
        Some(Self {
            own: rollout.own?.to_string(),
            active,
            evaluators: rollout.evaluators,
            misses: rollout.misses.clone(),
            warning,
        })
    }
}

#[doc(hidden)]
impl Plimsoll {
    /// The replicas to which this handle sends its calls, ascending.
    pub fn asked_nodes(&self) -> Vec<NodeId> {
        let mut nodes: Vec<NodeId> = self.shared.replicas().iter().map(|replica| replica.node).collect();
        nodes.sort_unstable();
        nodes
    }

    /// Asks a node for its report. The handle of a node can ask its peers too. The error says in
    /// words why there is no report within the time.
    pub async fn report_of(&self, node: NodeId, within: Duration) -> Result<NodeReport, String> {
        let parts = [
            Part::Replica,
            Part::Health,
            Part::Code,
            Part::Process,
            Part::Builds,
            Part::Healing,
        ];
        // The rest of the time is for the answer that tells a hung replica from a dead node.
        let replica_timeout = within - within / 4;
        let query = StatusQuery::of(&parts).with_replica_timeout(replica_timeout);
        let Ok(status) = timeout(within, self.request(node, Request::NodeStatus(query))).await else {
            return Err(format!("timed out after {} ms", within.as_millis()));
        };
        match *status? {
            NodeStatus {
                replica: Some(mut replica),
                health: Some(health),
                code: Some(code),
                process: Some(process),
                builds: Some(rollout),
                healing: Some(healing),
                ..
            } => {
                self.add_certificate(&mut replica);
                Ok(NodeReport {
                    status: *replica,
                    health: *health,
                    code: *code,
                    process,
                    build: BuildStatus::of(&rollout),
                    healing,
                })
            }
            NodeStatus { replica_error, .. } => Err(match replica_error {
                Some(ReplicaError::Refused(refusal)) => refusal.to_string(),
                Some(ReplicaError::TimedOut) => format!(
                    "its process answers, but its replica timed out after {} ms",
                    replica_timeout.as_millis()
                ),
                Some(ReplicaError::Stopped | ReplicaError::Lost) if self.runs_here(node) => STOPPED.to_owned(),
                Some(ReplicaError::Stopped | ReplicaError::Lost) | None => NOT_RUNNING.to_owned(),
            }),
        }
    }

    /// The status of the processes of these nodes. Those that do not answer are left out.
    pub async fn processes_of(&self, nodes: impl IntoIterator<Item = NodeId>) -> BTreeMap<NodeId, ProcessStatus> {
        self.poll(nodes, Part::Process, |status| status.process).await
    }

    /// One part of the status of the nodes that answer in time. `take` picks it from a status.
    pub(super) async fn poll<T, All: FromIterator<(NodeId, T)>>(
        &self,
        nodes: impl IntoIterator<Item = NodeId>,
        part: Part,
        take: fn(NodeStatus) -> Option<T>,
    ) -> All {
        let ask = |node| async move {
            let asked = self.request(node, Request::status_part(part));
            let status = timeout(PROCESS_TIMEOUT, asked).await.ok()?.ok()?;
            Some((node, take(*status)?))
        };
        let answers = join_all(nodes.into_iter().map(ask)).await;
        answers.into_iter().flatten().collect()
    }

    /// The builds of these nodes. The replicas of an embedded database have none.
    pub async fn builds_of(&self, nodes: impl IntoIterator<Item = NodeId>) -> BTreeMap<NodeId, BuildStatus> {
        let all = self.rollouts_of(nodes.into_iter().collect()).await;
        all.iter()
            .filter_map(|(node, rollout)| Some((*node, BuildStatus::of(rollout)?)))
            .collect()
    }

    /// The same for what they know of damage.
    pub async fn healing_of(&self, nodes: impl IntoIterator<Item = NodeId>) -> BTreeMap<NodeId, HealingStatus> {
        self.poll(nodes, Part::Healing, |status| status.healing).await
    }

    /// Has a node check all its files now, and returns how it stands before. The error says in
    /// words why it does not.
    pub async fn begin_scrub(&self, node: NodeId) -> Result<HealingStatus, String> {
        let asked = timeout(self.shared.deadline, self.request(node, Request::Scrub));
        let status = asked.await.map_err(|_| "it does not answer")??;
        status.healing.ok_or_else(|| NOT_RUNNING.to_owned())
    }

    pub(super) async fn rollouts_of(&self, nodes: Vec<NodeId>) -> Vec<(NodeId, Rollout)> {
        self.poll(nodes, Part::Builds, |status| status.builds).await
    }

    /// The latest version of a thunk that can be called here, during a deploy too.
    pub fn latest_version(&self, name: &str) -> Option<u32> {
        let (registry, rollout) = (self.registry(), self.shared.code.rollout());
        let followed = rollout
            .active
            .as_ref()
            .filter(|active| Some(active.build) != rollout.own);
        let versions = registry.ids().filter(|thunk| thunk.name == name);
        versions
            .max_by_key(|thunk| {
                (
                    followed.is_some_and(|active| active.find(thunk).is_some()),
                    thunk.version,
                )
            })
            .map(|thunk| thunk.version)
    }

    /// Tells the nodes that a backup can restore the database up to this moment, so that their
    /// status shows it. A node that does not answer is not told.
    pub async fn note_backup(&self, upto: Hlc) {
        let tell = |node| timeout(PROCESS_TIMEOUT, self.request(node, Request::BackedUp(upto)));
        join_all(self.asked_nodes().into_iter().map(tell)).await;
    }

    /// Has the nodes elsewhere keep a snapshot for another
    /// [`VERSION_RETENTION`](crate::limits::VERSION_RETENTION), as far as they answer. They stop
    /// once `progress` has stayed the same for too long.
    pub async fn renew_lease(&self, at: Hlc, progress: u64) {
        let Some(network) = &self.shared.network else { return };
        let remotes = self.asked_nodes().into_iter().filter_map(|node| network.remote(node));
        let request = &Request::Lease(at, progress);
        join_all(remotes.map(async |remote| timeout(LEASE_TIMEOUT, remote.request(request)).await)).await;
    }

    /// A replica knows nothing of the network, so the node adds its certificate to its own status.
    pub(super) fn add_certificate(&self, status: &mut ReplicaStatus) {
        let is_own = self.runs_here(status.node);
        if let Some(network) = self.shared.network.as_ref().filter(|_| is_own) {
            status.certificate_ends_unix_s = Some(network.endpoint().validity().ends_unix_s);
        }
    }

    fn runs_here(&self, node: NodeId) -> bool {
        self.shared.own.iter().any(|replica| replica.node == node)
    }

    /// Makes a request that is answered with a status, in this process if the node runs here.
    async fn request(&self, node: NodeId, request: Request) -> Result<Box<NodeStatus>, String> {
        let Some(own) = self.shared.own.iter().find(|replica| replica.node == node) else {
            let network = self.shared.network.as_ref();
            let remote = network.and_then(|network| network.remote(node));
            let remote = remote.ok_or("its address is not known")?;
            return match remote.request(&request).await.map_err(|why| why.to_string())? {
                Response::NodeStatus(status) => Ok(status),
                Response::Reply(Reply::Refused(refusal)) => Err(refusal.to_string()),
                _ => Err(NOT_RUNNING.to_owned()),
            };
        };
        let process = self.shared.process.get_or_init(Arc::default);
        let query = match request {
            Request::NodeStatus(query) => query,
            Request::Scrub => {
                let healing = Some(own.calls.scrub());
                return Ok(Box::new(NodeStatus {
                    healing,
                    ..NodeStatus::default()
                }));
            }
            Request::BackedUp(upto) => {
                Arc::clone(process).on_backup(upto, self.shared.now_ms()).await;
                StatusQuery::of(&[Part::Process])
            }
            other => unreachable!("{other:?} is not answered with a status"),
        };
        let source = StatusSource {
            replica: own,
            calls: &own.calls,
            code: &self.shared.code,
            process,
            uptime: Duration::from_micros(self.shared.now().0),
        };
        Ok(Box::new(source.collect(query).await))
    }
}
