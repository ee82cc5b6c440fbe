//! What the connections of one handle know of their cluster.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::sync::{Arc, OnceLock, PoisonError, RwLock};

use tokio::sync::Notify;

use crate::groups::Layout;
use crate::id::{Epoch, GenesisId, GroupId, NodeId};
use crate::runtime::mail::code::Code;

/// The members of a group, and their epoch.
type Members = (Epoch, Arc<[NodeId]>);

/// What the connections of one handle share.
#[derive(Default)]
pub(crate) struct Common {
    /// The cluster that answered this handle first. A node of another cluster has other data, even
    /// if one authority has signed the certificates of both.
    pub(super) cluster: OnceLock<GenesisId>,
    /// Whether a node of that cluster was last found to belong to another one.
    pub(crate) is_replaced: AtomicBool,
    /// The groups of that cluster, if it has any. They are known before any call reaches it.
    pub(super) layout: OnceLock<Option<Layout>>,
    /// The members of each group, in the latest epoch that a node has reported.
    members: RwLock<BTreeMap<GroupId, Members>>,
    /// The thunks of a client's handle. Nodes that ask each other have none here.
    pub(super) code: Option<Arc<Code>>,
    /// How many calls are under way, at all nodes together.
    pub(super) calls: AtomicUsize,
    /// Tells that there are calls after a time without any, or that the cluster is known.
    pub(super) changed: Notify,
}

impl Common {
    pub(crate) fn of_client(code: Arc<Code>) -> Self {
        Self {
            code: Some(code),
            ..Self::default()
        }
    }

    pub(crate) fn layout(&self) -> Option<&Layout> {
        self.layout.get()?.as_ref()
    }

    /// Whether a node has said if there are groups.
    pub(crate) fn knows_layout(&self) -> bool {
        self.layout.get().is_some()
    }

    pub(super) fn on_layout(&self, layout: Option<Layout>) {
        if let (Some(code), Some(layout)) = (&self.code, &layout) {
            code.on_groups(&Arc::new(layout.clone()));
        }
        if let Some(layout) = self.layout.get_or_init(|| layout) {
            let first = |group| (group, Epoch::FIRST, layout.members(group));
            self.on_members(layout.map().all().iter().map(first));
        }
    }

    /// The members of a group, as far as they are known.
    pub(crate) fn members(&self, group: GroupId) -> Option<Arc<[NodeId]>> {
        let known = self.members.read().unwrap_or_else(PoisonError::into_inner);
        known.get(&group).map(|(_, members)| Arc::clone(members))
    }

    pub(super) fn on_members<'a>(&self, told: impl Iterator<Item = (GroupId, Epoch, &'a [NodeId])>) {
        let mut known = self.members.write().unwrap_or_else(PoisonError::into_inner);
        for (group, epoch, members) in told {
            if known.get(&group).is_none_or(|(latest, _)| *latest < epoch) {
                known.insert(group, (epoch, members.into()));
            }
        }
    }
}
