//! What operators ask: the state of the replicas, the members, and where a transaction's time went.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::BoxFuture;
use futures_util::stream::{FuturesUnordered, StreamExt};
use tokio::time::{Instant, timeout_at};

use super::Compiled;
use super::database::Plimsoll;
use super::error::{Unavailable, Uncertain};
use super::shared::check_runtime;
use crate::net::Address;
use crate::runtime::mail::calls::{Calls, NotTaken};
use plimsoll_core::id::{Epoch, NodeId, TransactionId};
use plimsoll_core::thunk::Level;
use plimsoll_engine::engine::{Answer, Call, CodeStatus, Health, ReplicaStatus};
use plimsoll_protocol::{Refusal, Reply, Trace};

/// The members of a database, and where nodes are.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Members {
    /// The newest epoch that any node has reported.
    pub epoch: Epoch,
    /// The nodes that store data in that epoch, ascending.
    pub members: Vec<NodeId>,
    /// The nodes that issue timestamps in that epoch, ascending.
    pub coordinators: Vec<NodeId>,
    /// Where nodes are, as far as it is known. Empty if all replicas are in this process.
    pub addresses: BTreeMap<NodeId, Address>,
}

impl Plimsoll {
    /// Returns the state of each replica that this handle asks. Replicas that do not answer are
    /// left out. Outside of a tokio runtime the list is empty. See [`Plimsoll::standings`].
    pub async fn replicas(&self) -> Vec<ReplicaStatus> {
        self.standings().await.into_values().flatten().collect()
    }

    /// Returns the state of each replica that this handle asks, or in words why the replica does
    /// not report it. Outside of a tokio runtime the map is empty.
    pub async fn standings(&self) -> BTreeMap<NodeId, Result<ReplicaStatus, String>> {
        self.asking_all().await
    }

    #[inline(never)]
    fn asking_all(&self) -> Compiled<'_, BTreeMap<NodeId, Result<ReplicaStatus, String>>> {
        Box::pin(async move {
            let status = |answer| match answer {
                Answer::Inspected(status) => Some(*status),
                _ => None,
            };
            if check_runtime().is_err() {
                return BTreeMap::new();
            }
            let mut all: BTreeMap<_, _> = self.ask_each(|| Call::Inspect, status).collect().await;
            all.values_mut()
                .flatten()
                .for_each(|status| self.add_certificate(status));
            all
        })
    }

    /// Returns the release, the level and the thunks of each replica that this handle asks, and
    /// what it knows of edited thunks. Replicas that do not answer are left out, and so are those
    /// of the release before. Outside of a tokio runtime the map is empty.
    pub async fn code(&self) -> BTreeMap<NodeId, CodeStatus> {
        let nodes: Vec<NodeId> = self.shared.replicas().iter().map(|replica| replica.node).collect();
        self.code_of(nodes).await
    }

    async fn ask_some<T>(
        &self,
        nodes: impl IntoIterator<Item = NodeId>,
        call: fn() -> Call,
        read: fn(Answer) -> Option<T>,
    ) -> BTreeMap<NodeId, T> {
        if check_runtime().is_err() {
            return BTreeMap::new();
        }
        let (mut awaited, mut found) = (BTreeSet::from_iter(nodes), BTreeMap::new());
        let mut answers = self.ask_each(call, read);
        while !awaited.is_empty()
            && let Some((node, answer)) = answers.next().await
        {
            found.extend(
                answer
                    .ok()
                    .filter(|_| awaited.contains(&node))
                    .map(|answer| (node, answer)),
            );
            awaited.remove(&node);
        }
        found
    }

    /// Turns a dispute that no member can decide into the refusal that names its suspects. The box
    /// keeps this rare way out of the future of every call.
    pub(super) fn explained(&self, refusal: Refusal) -> BoxFuture<'_, Refusal> {
        Box::pin(async move {
            let Refusal::Disputed { node, with } = &refusal else {
                return refusal;
            };
            let nodes = [&[*node][..], with].concat();
            let found = self.code_of(nodes).await.into_values().filter_map(|code| code.suspects);
            let found: Option<BTreeSet<_>> = found.map(BTreeSet::from_iter).reduce(|all, more| &all | &more);
            found.map_or(refusal, |suspects| Refusal::Diverged {
                suspects: suspects.into_iter().collect(),
            })
        })
    }

    /// Returns where the time of a transaction went. Only the node that issued the transaction
    /// knows this, and only for the last 8,192 that it issued. Returns `None` if no replica that
    /// answers knows it.
    ///
    /// # Errors
    ///
    /// No replica answers, or the call is made outside of a tokio runtime.
    pub async fn trace(&self, id: TransactionId) -> Result<Option<Trace>, Unavailable> {
        // It is the last attempt that has taken effect, if there were several.
        let (attempt, _) = self.last_attempt(id).await?;
        let trace = |answer| match answer {
            Answer::Traced(trace) => Some(trace),
            _ => None,
        };
        let mut answers = self.ask_each(|| Call::Trace(attempt), trace);
        let mut result = Err(Unavailable::Stopped);
        while let Some((_, answer)) = answers.next().await {
            match answer {
                Ok(None) => result = Ok(None),
                Ok(found) => return Ok(found),
                Err(_) => {}
            }
        }
        result
    }

    /// Returns the members, as the replica with the newest epoch reports them, and where nodes are.
    ///
    /// # Errors
    ///
    /// No replica answers, or the call is made outside of a tokio runtime.
    pub async fn members(&self) -> Result<Members, Unavailable> {
        check_runtime()?;
        let all = self.replicas().await;
        let furthest = all.into_iter().max_by_key(|replica| replica.epoch);
        let furthest = furthest.ok_or(Unavailable::Stopped)?;
        Ok(Members {
            epoch: furthest.epoch,
            members: furthest.members,
            coordinators: furthest.coordinators,
            addresses: self
                .shared
                .network
                .as_ref()
                .map_or_else(BTreeMap::new, |network| network.addresses()),
        })
    }

    /// Asks every replica the same. Returns the answers as they come, at the deadline at the
    /// latest. If a replica has no answer, the error says in words why.
    pub(super) fn ask_each<T>(
        &self,
        call: impl Fn() -> Call,
        read: fn(Answer) -> Option<T>,
    ) -> FuturesUnordered<impl Future<Output = (NodeId, Result<T, String>)>> {
        let patience = self.shared.deadline;
        let until = Instant::now() + patience;
        let ask = |replica: &Calls| {
            let (node, sent) = (replica.node, replica.send(call()));
            async move {
                let answer = match sent {
                    Ok(answer) => timeout_at(until, answer).await,
                    Err(NotTaken::Refused(refusal)) => return (node, Err(refusal.to_string())),
                    Err(NotTaken::Stopped) => return (node, Err("it has stopped".to_owned())),
                };
                let answer = match answer {
                    Ok(Ok(Answer::Reply(Reply::Refused(refusal)))) => Err(refusal.to_string()),
                    Ok(answer) => answer.ok().and_then(read).ok_or_else(|| Uncertain::Stopped.to_string()),
                    Err(_) => Err(Uncertain::Deadline(patience).to_string()),
                };
                (node, answer)
            }
        };
        self.shared.replicas().iter().map(ask).collect()
    }
}

fn code_in(answer: Answer) -> Option<CodeStatus> {
    match answer {
        Answer::Code(code) => Some(*code),
        _ => None,
    }
}

#[doc(hidden)]
impl Plimsoll {
    /// The same for some of the replicas, so that the call need not wait for those that are down.
    pub async fn code_of(&self, nodes: impl IntoIterator<Item = NodeId>) -> BTreeMap<NodeId, CodeStatus> {
        self.ask_some(nodes, || Call::Code, code_in).await
    }

    /// Whether the first replica that answers knows that the cluster has reached this level.
    pub async fn has_reached(&self, level: Level) -> bool {
        let mut answers = self.ask_each(|| Call::Code, code_in);
        while let Some((_, answer)) = answers.next().await {
            if let Ok(code) = answer {
                return code.level >= level;
            }
        }
        false
    }

    /// Returns what these replicas know of their disks, memory and links. Those that do not answer
    /// are left out, and so are those of the release before.
    pub async fn health_of(&self, nodes: impl IntoIterator<Item = NodeId>) -> BTreeMap<NodeId, Health> {
        let health = |answer| match answer {
            Answer::Health(health) => Some(*health),
            _ => None,
        };
        self.ask_some(nodes, || Call::Health, health).await
    }
}
