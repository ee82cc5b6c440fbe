//! What operators ask about the groups of a cluster.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use tokio::time::timeout;

use super::database::Plimsoll;
use super::error::ChangeMembersError;
use super::shared::check_runtime;
use plimsoll_core::groups::{Layout, Route, Rule};
use plimsoll_core::id::{GroupId, NodeId};
use plimsoll_core::transaction::Transaction;
use plimsoll_engine::engine::{Answer, Call, GroupLoad};
use plimsoll_protocol::{Change, ChangeError, Query, Refusal};

/// How long further nodes are waited for once one has answered.
const OTHERS_WITHIN: Duration = Duration::from_secs(1);

type Loads = BTreeMap<NodeId, Vec<GroupLoad>>;

impl Plimsoll {
    /// The nodes that would answer a transaction soonest, in a cluster with groups: those of
    /// `group`, or else of its home.
    pub(super) fn home_members(&self, transaction: &Transaction, group: Option<GroupId>) -> Option<Arc<[NodeId]>> {
        let network = self.shared.network.as_ref()?;
        if let Some(group) = group {
            return network.members(group);
        }
        let (layout, mut marked) = (network.layout()?, transaction.clone());
        layout.mark(&mut marked);
        network.members(Route::of(&marked, layout.map()).home)
    }

    /// The same for a query, if it reads only one group.
    pub(super) fn members_with(&self, query: &Query) -> Option<Arc<[NodeId]>> {
        let network = self.shared.network.as_ref()?;
        network.members(network.layout()?.map().sole_owner(query)?)
    }

    /// Moves a group to other nodes, while it serves. Each of `to` must be a member of the cluster,
    /// and takes over from the group's member in its own zone. Returns once the data has been
    /// copied and the new members have it on disk, which no deadline limits.
    ///
    /// The move goes on if the call is dropped or its node fails. Call it again to wait for it.
    ///
    /// # Errors
    ///
    /// The error says whether the move was begun, see [`ChangeMembersError`].
    pub async fn move_group(&self, group: u32, to: impl IntoIterator<Item = u32>) -> Result<(), ChangeMembersError> {
        let (group, to) = (GroupId::new(group), to.into_iter().map(NodeId::new).collect());
        let (change, mut moved) = (Change::Move { group, to }, Err(ChangeMembersError::NoReplica(0)));
        for replica in self.shared.replicas().iter() {
            moved = self.change_members(replica.node.number(), change.clone()).await;
            if matches!(
                moved,
                Ok(_) | Err(ChangeMembersError::Refused(Refusal::Change(ChangeError::Groups(_))))
            ) {
                break;
            }
            // A later refusal would hide that the move may have begun.
            if let Err(ChangeMembersError::Unknown(_)) = moved {
                break;
            }
        }
        moved.map(drop)
    }

    async fn ask_for_loads(&self, call: impl Fn() -> Call) -> Result<Loads, String> {
        check_runtime().map_err(|error| error.to_string())?;
        let mut answers = self.ask_each(call, |answer| match answer {
            Answer::Groups(loads) => Some(loads),
            _ => None,
        });
        let (mut found, mut failures, mut patience) = (Loads::new(), Vec::new(), Duration::MAX);
        while let Ok(Some((node, answer))) = timeout(patience, answers.next()).await {
            match answer {
                Ok(loads) => {
                    found.insert(node, loads);
                    patience = OTHERS_WITHIN;
                }
                Err(why) => failures.push(format!("{node}: {why}")),
            }
        }
        if found.is_empty() {
            Err(failures.join("; "))
        } else {
            Ok(found)
        }
    }
}

#[doc(hidden)]
impl Plimsoll {
    /// The first members and the present map of a cluster elsewhere, once one of its nodes has
    /// answered a call.
    pub fn layout(&self) -> Option<&Layout> {
        self.shared.network.as_ref()?.layout()
    }

    /// Adds rules of placement for ranges that have no rows, all or none. Rules that hold already
    /// are passed over, so the call can be repeated.
    pub async fn place(&self, rules: Vec<Rule>) -> Result<(), ChangeMembersError> {
        let mut placed = Err(ChangeMembersError::NoReplica(0));
        for replica in self.shared.replicas().iter() {
            let call = Call::Place(rules.clone());
            placed = self.ask_for_decree(replica.node.number(), call).await.map(drop);
            let is_unreachable = matches!(
                placed,
                Err(ChangeMembersError::NoReplica(_)
                    | ChangeMembersError::Refused(Refusal::Unreachable { .. } | Refusal::NoConnection { .. }))
            );
            if !is_unreachable {
                break;
            }
        }
        placed
    }

    /// What each node that answers knows of the groups. The error says in words why none does.
    pub async fn group_loads(&self) -> Result<Loads, String> {
        self.ask_for_loads(|| Call::Groups).await
    }

    /// Allows transactions over two groups again after their results have differed. Returns
    /// whether any node was refusing them. The error says in words why no node has done it.
    pub async fn resume_groups(&self, one: u32, other: u32) -> Result<bool, String> {
        let [one, other] = [one, other].map(GroupId::new);
        let before = self.ask_for_loads(|| Call::Resume([one, other])).await?;
        Ok(before
            .values()
            .flatten()
            .any(|load| load.group == one && load.differs_from.contains(&other)))
    }
}
