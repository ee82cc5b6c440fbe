//! Explains transactions, and tries this program on the latest ones.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::database::Plimsoll;
use super::shared::check_runtime;
use crate::runtime::remote::captures;
use crate::runtime::remote::replica::NoResponse;
use crate::runtime::remote::wire::{Request, Response};
use crate::runtime::threads::stack::evaluating;
use plimsoll_core::capture::{
    Capture, CaptureRequest, CaptureResponse, CapturedPanic, Found, Listed, Read, Replay, ReplayedCalls, Tally,
    Unfinished, Verdict, choose_latest,
};
use plimsoll_core::id::{GroupId, IdPrefix, NodeId, TransactionId};
use plimsoll_core::limits::{REPLAYED_CALLS_MAX, VERSION_RETENTION};
use plimsoll_core::role::Role;
use plimsoll_core::thunk::Registry;
use plimsoll_core::time::Timestamp;
use plimsoll_protocol::{Refusal, Reply};

/// Once one node has answered, the others get this much longer. So a dead node delays little.
const OTHERS_TIMEOUT: Duration = Duration::from_secs(2);

/// A caller may have its answer before the replica has finished the batch, so a call that is not
/// found is looked for again after these pauses.
const BACKOFFS_MS: [u64; 3] = [20, 200, 800];

/// How many calls are replayed at a time. Their rows are collected meanwhile, so round trips to a
/// distant cluster must overlap.
const REPLAYS_AT_ONCE: usize = 8;

/// How often a replay may stop for rows that the captured run did not read.
const FETCHES_MAX: usize = 1_000;

/// Why there is no capture. Nothing has happened.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ExplainError {
    /// No node that answers has the transaction.
    #[error(
        "no node that answers has the transaction {0}: nodes keep calls for up to {seconds} s, and the captures of a \
         few panics for longer",
        seconds = VERSION_RETENTION.as_secs()
    )]
    NotFound(TransactionId),
    /// A node has the transaction, but cannot run it again.
    #[error("the transaction {id} cannot be captured: {why}")]
    NotCaptured {
        /// The transaction.
        id: TransactionId,
        /// The reason.
        why: String,
    },
    /// The caller is no administrator, or has a scope.
    #[error(transparent)]
    Refused(Refusal),
    /// No node answers, for this reason.
    #[error("no node answers: {0}")]
    Unavailable(String),
}

impl Plimsoll {
    /// Captures a transaction of the last 30 s, or returns the capture that a node has kept of its
    /// panic. A node of the transaction's build runs its thunk once more for that.
    ///
    /// A remote handle needs an administrator's credentials. The handle of a node asks only that
    /// node, which with groups has run only some of the transactions.
    ///
    /// # Errors
    ///
    /// See [`ExplainError`].
    pub async fn explain(&self, id: TransactionId) -> Result<Capture, ExplainError> {
        let mut backoffs = BACKOFFS_MS.into_iter();
        loop {
            let mut attempts = BTreeMap::<Timestamp, Vec<NodeId>>::new();
            let mut obstacle = None;
            for (node, response) in self.ask_all_nodes(CaptureRequest::Find(id)).await? {
                match response {
                    CaptureResponse::Listed(listed) => {
                        for attempt in listed {
                            attempts.entry(attempt.timestamp).or_default().push(node);
                        }
                    }
                    CaptureResponse::Failed(why) => obstacle = obstacle.or(Some(why)),
                    _ => {}
                }
            }
            if let Some((timestamp, nodes)) = attempts.pop_last() {
                let capture = self.capture_from(&nodes, timestamp).await;
                return capture.map_err(|why| ExplainError::NotCaptured { id, why });
            }
            match (backoffs.next(), obstacle) {
                (Some(pause), _) => sleep(Duration::from_millis(pause)).await,
                (None, Some(why)) => return Err(ExplainError::NotCaptured { id, why }),
                (None, None) => return Err(ExplainError::NotFound(id)),
            }
        }
    }

    /// Lists the panics whose captures the nodes keep, the latest first.
    ///
    /// # Errors
    ///
    /// The caller is no administrator, or no node answers.
    pub async fn explain_panics(&self) -> Result<Vec<CapturedPanic>, ExplainError> {
        let mut panics = BTreeMap::new();
        for (_, response) in self.ask_all_nodes(CaptureRequest::Panics).await? {
            if let CaptureResponse::Panics(kept) = response {
                panics.extend(kept.into_iter().map(|panic| (panic.timestamp, panic)));
            }
        }
        Ok(panics.into_values().rev().collect())
    }

    /// The ids that begin like this, of recent calls and of captured panics.
    #[doc(hidden)]
    pub async fn ids_beginning_with(&self, prefix: IdPrefix) -> Result<BTreeSet<TransactionId>, ExplainError> {
        let mut ids = BTreeSet::from_iter(self.explain_panics().await?.iter().map(|panic| panic.id));
        ids.retain(|id| IdPrefix::of(*id) == prefix);
        for (_, response) in self.ask_all_nodes(CaptureRequest::Complete(prefix)).await? {
            if let CaptureResponse::Listed(listed) = response {
                ids.extend(listed.iter().map(|call| call.id));
            }
        }
        Ok(ids)
    }

    /// Runs up to `count` of the database's latest calls with the code of this handle, on the rows
    /// of their time, and compares the results with those that they had. It takes calls of every
    /// thunk that has any, and submits nothing.
    ///
    /// # Errors
    ///
    /// The caller is no administrator, or no node answers.
    pub async fn deploy_replay(&self, count: usize) -> Result<Vec<ReplayedCalls>, ExplainError> {
        let count = count.min(REPLAYED_CALLS_MAX);
        let mut holders = BTreeMap::<Timestamp, Vec<NodeId>>::new();
        let mut calls = Vec::new();
        let mut answered = Vec::new();
        let mut obstacle = String::new();
        for (node, response) in self.ask_all_nodes(CaptureRequest::Latest(count)).await? {
            match response {
                CaptureResponse::Listed(listed) => {
                    answered.push(node);
                    for call in &listed {
                        holders.entry(call.timestamp).or_default().push(node);
                    }
                    calls.extend(listed);
                }
                CaptureResponse::Failed(why) => obstacle = why,
                _ => {}
            }
        }
        if answered.is_empty() {
            return Err(ExplainError::Unavailable(obstacle));
        }

        let registry = self.registry();
        let replays = Vec::from_iter(choose_latest(calls, count).into_iter().map(|call| {
            let holders = holders.remove(&call.timestamp).unwrap_or_default();
            self.judge_call(&registry, call, holders, &answered)
        }));
        let mut replays = futures_util::stream::iter(replays).buffered(REPLAYS_AT_ONCE);
        let mut tally = Tally::default();
        while let Some((call, verdict, why)) = replays.next().await {
            tally.add(call, verdict, &why);
        }
        Ok(tally.into_lines())
    }

    async fn judge_call(
        &self,
        registry: &Arc<Registry>,
        call: Listed,
        holders: Vec<NodeId>,
        nodes: &[NodeId],
    ) -> (Listed, Verdict, String) {
        let (verdict, why) = match self.replay_call(registry, call.timestamp, &holders, nodes).await {
            Ok((capture, replay)) => Tally::judge(registry, &capture, &replay),
            Err(why) => (Verdict::Unjudged, why),
        };
        (call, verdict, why)
    }

    /// Replays a call that `holders` can capture, and fetches from `nodes` what the capture lacks.
    async fn replay_call(
        &self,
        registry: &Arc<Registry>,
        timestamp: Timestamp,
        holders: &[NodeId],
        nodes: &[NodeId],
    ) -> Result<(Capture, Replay), String> {
        let mut capture = self.capture_from(holders, timestamp).await?;
        for _ in 0..=FETCHES_MAX {
            let replaying = timeout(self.shared.deadline, replay_aside(capture, Arc::clone(registry)));
            let Ok(replayed) = replaying.await else {
                return Err(format!("it has not ended within {:?}", self.shared.deadline));
            };
            let result;
            (capture, result) = replayed?;
            let read = match result {
                Ok(replay) => return Ok((capture, replay)),
                Err(Unfinished::Missed(read)) => read,
                Err(Unfinished::OtherProgram(why)) => return Err(why),
            };
            let mut parts = Vec::new();
            for group in capture.groups_of(&read) {
                parts.push(self.read_below(nodes, timestamp, group, &read).await?);
            }
            capture.add(read, parts);
        }
        Err(format!(
            "it makes more than {FETCHES_MAX} reads that the running build did not"
        ))
    }

    async fn capture_from(&self, nodes: &[NodeId], timestamp: Timestamp) -> Result<Capture, String> {
        match self.ask_any_node(nodes, CaptureRequest::Capture(timestamp)).await? {
            CaptureResponse::Captured(capture) => Ok(*capture),
            _ => Err(OTHER_RESPONSE.to_owned()),
        }
    }

    async fn read_below(
        &self,
        nodes: &[NodeId],
        below: Timestamp,
        group: GroupId,
        read: &Read,
    ) -> Result<Found, String> {
        // The members of the group come first, as far as the handle knows them.
        let members = self.shared.network.as_ref().and_then(|network| network.members(group));
        let mut nodes = nodes.to_vec();
        nodes.sort_by_key(|node| members.as_ref().is_some_and(|members| !members.contains(node)));
        let read = read.clone();
        match self
            .ask_any_node(&nodes, CaptureRequest::Read { below, group, read })
            .await?
        {
            CaptureResponse::Found(found) => Ok(found),
            _ => Err(OTHER_RESPONSE.to_owned()),
        }
    }

    /// Asks these nodes in turn until one does not fail. The error is that of the first.
    async fn ask_any_node(&self, nodes: &[NodeId], request: CaptureRequest) -> Result<CaptureResponse, String> {
        let mut obstacle = None;
        for node in nodes {
            let why = match self.ask_node(*node, request.clone()).await {
                Ok(CaptureResponse::Failed(why)) => why,
                Ok(response) => return Ok(response),
                Err(error) => error.to_string(),
            };
            obstacle.get_or_insert(why);
        }
        Err(obstacle.unwrap_or_default())
    }

    /// The responses of the nodes that answer in time, by node. There is at least one.
    async fn ask_all_nodes(&self, request: CaptureRequest) -> Result<BTreeMap<NodeId, CaptureResponse>, ExplainError> {
        check_runtime().map_err(|error| ExplainError::Unavailable(error.to_string()))?;
        if let Some(client) = &self.client {
            return Err(ExplainError::Refused(Refusal::NotAllowed {
                name: client.name(),
                held: client.role(),
                needed: Role::Admin,
            }));
        }
        let mut responses = BTreeMap::new();
        let mut failure = ExplainError::Unavailable("it has stopped".to_owned());
        let mut asked = Vec::new();
        // A remote handle learns of further nodes from the first that it reaches.
        loop {
            let nodes = Vec::from_iter(self.asked_nodes().into_iter().filter(|node| !asked.contains(node)));
            if nodes.is_empty() {
                break;
            }
            asked.extend(&nodes);
            let request = &request;
            let ask = |node| async move { (node, self.ask_node(node, request.clone()).await) };
            let mut answers = FuturesUnordered::from_iter(nodes.into_iter().map(ask));
            let mut until = Instant::now() + self.shared.deadline;
            while let Ok(Some((node, answer))) = timeout_at(until, answers.next()).await {
                match answer {
                    Ok(response) => {
                        until = until.min(Instant::now() + OTHERS_TIMEOUT);
                        responses.insert(node, response);
                    }
                    Err(refused @ ExplainError::Refused(_)) => return Err(refused),
                    Err(error) => failure = error,
                }
            }
        }
        if responses.is_empty() {
            return Err(failure);
        }
        Ok(responses)
    }

    async fn ask_node(&self, node: NodeId, request: CaptureRequest) -> Result<CaptureResponse, ExplainError> {
        let unavailable = |why: &dyn std::fmt::Display| ExplainError::Unavailable(format!("{node}: {why}"));
        let asking = async {
            if let Some(own) = self.shared.own.iter().find(|replica| replica.node == node) {
                return Ok(captures::answer(&own.calls, &own.panics, request).await);
            }
            let remote = self.shared.network.as_ref().and_then(|network| network.remote(node));
            let remote = remote.ok_or_else(|| unavailable(&"its address is not known"))?;
            match remote.request(&Request::Capture(Box::new(request))).await {
                Ok(Response::Captured(response)) => Ok(*response),
                Ok(Response::Reply(Reply::Refused(
                    refusal @ (Refusal::NotAllowed { .. } | Refusal::OutOfScope { .. }),
                ))) => Err(ExplainError::Refused(refusal)),
                Ok(Response::Reply(Reply::Refused(refusal))) | Err(NoResponse::Refused(refusal)) => {
                    Err(ExplainError::Unavailable(refusal.to_string()))
                }
                Ok(Response::Malformed(_)) => Err(unavailable(&"its release of Plimsoll has no captures")),
                Ok(_) => Err(unavailable(&"its replica is not running")),
                Err(error) => Err(unavailable(&error)),
            }
        };
        let answer = timeout(self.shared.deadline, asking).await;
        answer.unwrap_or_else(|_| Err(unavailable(&format!("timed out after {:?}", self.shared.deadline))))
    }
}

const OTHER_RESPONSE: &str = "the node has answered another question; check that the versions match";

/// Replays a capture on a thread with the stack that nodes give a thunk. If the thunk never ends,
/// that thread is all that is lost.
async fn replay_aside(
    capture: Capture,
    registry: Arc<Registry>,
) -> Result<(Capture, Result<Replay, Unfinished>), String> {
    let (send, replayed) = oneshot::channel();
    let thread = evaluating(thread::Builder::new().name("plimsoll-replay".to_owned()));
    let started = thread.spawn(move || {
        let result = capture.try_replay(&registry);
        drop(send.send((capture, result)));
    });
    started.map_err(|error| format!("cannot start a thread: {error}"))?;
    replayed.await.map_err(|_| "its replay has failed".to_owned())
}
