//! The full report of one member, also of one that this handle sends no calls to.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::{Instant, timeout, timeout_at};

use super::database::Plimsoll;
use crate::runtime::mail::calls::NotTaken;
use crate::runtime::process::ProcessStatus;
use crate::runtime::remote::wire::{Answered, Request, Response};
use plimsoll_core::id::NodeId;
use plimsoll_core::time::Hlc;
use plimsoll_engine::engine::{Call, CodeStatus, HealingStatus, Health, ReplicaStatus, Rollout};
use plimsoll_protocol::Reply;

/// How long a node's process may take to answer. It does so without its replica.
const PROCESS_TIMEOUT: Duration = Duration::from_secs(1);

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
        let until = Instant::now() + within;
        let ask = async |request| {
            let response = timeout_at(until, self.request(node, request)).await;
            response.unwrap_or_else(|_| Err(format!("timed out after {} ms", within.as_millis())))
        };
        let (status, health, code, process, build, healing) = tokio::join!(
            ask(Request::Inspect),
            ask(Request::Health),
            ask(Request::Code),
            ask(Request::Process),
            ask(Request::Builds),
            ask(Request::Healing)
        );
        let mut status = match status? {
            Response::Inspected(status) => *status,
            Response::Reply(Reply::Refused(refusal)) => return Err(refusal.to_string()),
            _ => return Err(NOT_RUNNING.to_owned()),
        };
        self.add_certificate(&mut status);
        let (
            Response::Health(health),
            Response::Code(code),
            Response::Process(process),
            Response::Builds(rollout),
            Response::Healing(healing),
        ) = (health?, code?, process?, build?, healing?)
        else {
            return Err(NOT_RUNNING.to_owned());
        };
        Ok(NodeReport {
            status,
            health: *health,
            code: *code,
            process,
            build: BuildStatus::of(&rollout),
            healing,
        })
    }

    /// The status of the processes of these nodes. Those that do not answer are left out.
    pub async fn processes_of(&self, nodes: impl IntoIterator<Item = NodeId>) -> BTreeMap<NodeId, ProcessStatus> {
        self.poll(
            nodes,
            || Request::Process,
            |response| match response {
                Response::Process(process) => Some(process),
                _ => None,
            },
        )
        .await
    }

    /// What `take` finds in the responses of the nodes that answer in time.
    pub(super) async fn poll<T, All: FromIterator<(NodeId, T)>>(
        &self,
        nodes: impl IntoIterator<Item = NodeId>,
        request: fn() -> Request,
        take: fn(Response) -> Option<T>,
    ) -> All {
        let ask = |node| async move {
            Some((
                node,
                take(
                    timeout(PROCESS_TIMEOUT, self.request(node, request()))
                        .await
                        .ok()?
                        .ok()?,
                )?,
            ))
        };
        join_all(nodes.into_iter().map(ask))
            .await
            .into_iter()
            .flatten()
            .collect()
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
        self.poll(
            nodes,
            || Request::Healing,
            |response| match response {
                Response::Healing(healing) => Some(healing),
                _ => None,
            },
        )
        .await
    }

    /// Has a node check all its files now, and returns how it stands before. The error says in
    /// words why it does not.
    pub async fn begin_scrub(&self, node: NodeId) -> Result<HealingStatus, String> {
        match timeout(self.shared.deadline, self.request(node, Request::Scrub))
            .await
            .map_err(|_| "it does not answer")??
        {
            Response::Healing(healing) => Ok(healing),
            Response::Reply(Reply::Refused(refusal)) => Err(refusal.to_string()),
            _ => Err(NOT_RUNNING.to_owned()),
        }
    }

    pub(super) async fn rollouts_of(&self, nodes: Vec<NodeId>) -> Vec<(NodeId, Rollout)> {
        self.poll(
            nodes,
            || Request::Builds,
            |response| match response {
                Response::Builds(rollout) => Some(rollout),
                _ => None,
            },
        )
        .await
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

    /// A replica knows nothing of the network, so the node adds its certificate to its own status.
    pub(super) fn add_certificate(&self, status: &mut ReplicaStatus) {
        let is_own = self.shared.own.iter().any(|replica| replica.node == status.node);
        if let Some(network) = self.shared.network.as_ref().filter(|_| is_own) {
            status.certificate_ends_unix_s = Some(network.endpoint().validity().ends_unix_s);
        }
    }

    /// Makes one of the requests of this file, in this process if the node runs here.
    async fn request(&self, node: NodeId, request: Request) -> Result<Response, String> {
        let Some(own) = self.shared.own.iter().find(|replica| replica.node == node) else {
            let network = self.shared.network.as_ref();
            let remote = network.and_then(|network| network.remote(node));
            let remote = remote.ok_or("its address is not known")?;
            return remote.request(&request).await.map_err(|why| why.to_string());
        };
        let process = self.shared.process.get_or_init(Arc::default);
        let call = match request {
            Request::Inspect => Call::Inspect,
            Request::Health => Call::Health,
            Request::Code => Call::Code,
            Request::Healing => return Ok(Response::Healing(own.calls.healing())),
            Request::Scrub => return Ok(Response::Healing(own.calls.scrub())),
            Request::Builds => return Ok(Response::Builds(self.shared.code.rollout().clone())),
            Request::BackedUp(upto) => {
                Arc::clone(process).on_backup(upto, self.shared.now_ms()).await;
                return Ok(Response::Process(process.status()));
            }
            Request::Uptime => return Ok(Response::Uptime(Duration::from_micros(self.shared.now().0))),
            Request::Figures => return Ok(Response::Figures(self.shared.code.figures())),
            Request::LongRuns => return Ok(Response::LongRuns(own.pool.long_runs())),
            Request::Process => return Ok(Response::Process(process.status())),
            other => unreachable!("{other:?} is not part of a report"),
        };
        match own.calls.send(call) {
            Ok(answer) => Ok(Answered::from(answer.await.map_err(|_| STOPPED)?).response),
            Err(NotTaken::Refused(refusal)) => Err(refusal.to_string()),
            Err(NotTaken::Stopped) => Err(STOPPED.to_owned()),
        }
    }
}
