//! What the connections of one handle know of their cluster.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::sync::{Arc, OnceLock, PoisonError, RwLock};

use plimsoll_core::groups::steering::with_late_rules;
use tokio::sync::Notify;

use crate::runtime::mail::code::Code;
use plimsoll_core::groups::{Layout, Rule};
use plimsoll_core::id::{Epoch, GenesisId, GroupId, NodeId};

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
    pub(super) layout: OnceLock<Option<Layouts>>,
    /// The members of each group, in the latest epoch that a node has reported.
    members: RwLock<BTreeMap<GroupId, Members>>,
    /// The thunks of a client's handle. Nodes that ask each other have none here.
    pub(super) code: Option<Arc<Code>>,
    /// How many calls are under way, at all nodes together.
    pub(super) calls: AtomicUsize,
    /// Tells that there are calls after a time without any, or that the cluster is known.
    pub(super) changed: Notify,
}

/// A layout, and the one with further late rules. Callers borrow them, so none is dropped.
pub(super) struct Layouts {
    layout: Arc<Layout>,
    next: OnceLock<Box<Layouts>>,
}

impl Layouts {
    fn new(layout: Arc<Layout>) -> Self {
        let next = OnceLock::new();
        Self { layout, next }
    }

    fn last(&self) -> &Self {
        self.next.get().map_or(self, |next| next.last())
    }
}

impl Common {
    pub(crate) fn of_client(code: Arc<Code>) -> Self {
        Self {
            code: Some(code),
            ..Self::default()
        }
    }

    pub(crate) fn layout(&self) -> Option<&Layout> {
        Some(&self.layout.get()?.as_ref()?.last().layout)
    }

    /// Whether a node has said if there are groups.
    pub(crate) fn knows_layout(&self) -> bool {
        self.layout.get().is_some()
    }

    pub(super) fn on_layout(&self, layout: Option<Layout>) {
        let first = self.layout.get_or_init(|| {
            let layout = Arc::new(layout?);
            self.code.iter().for_each(|code| code.on_groups(&layout));
            Some(Layouts::new(layout))
        });
        if let Some(Layouts { layout, .. }) = first {
            let first = |group| (group, Epoch::FIRST, layout.members(group));
            self.on_members(layout.map().all().iter().map(first));
        }
    }

    pub(super) fn on_late_rules(&self, rules: &[Rule]) {
        let Some(Some(known)) = self.layout.get() else { return };
        let last = known.last();
        if let Some(layout) = with_late_rules(&last.layout, rules) {
            last.next.get_or_init(|| {
                self.code.iter().for_each(|code| code.on_groups(&layout));
                Box::new(Layouts::new(layout))
            });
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
