//! The memory that the records of all groups share, and which groups are short of it or of disk
//! space.
//!
//! A front need not hold the groups of a transaction, so members tell it of their shortages (P-1).

use std::collections::BTreeMap;

use super::super::message::Shortage;
use super::super::node::Node;
use super::{Host, Step};
use plimsoll_core::id::{GroupId, NodeId};
use plimsoll_core::quorum::majority;
use plimsoll_core::time::Monotonic;

/// What a member tells the fronts of one of its replicas: its shortage, or that it has none now.
pub type Notice = (GroupId, Option<Shortage>);

/// What the driver has told a host, and what other members have.
#[derive(Clone, Debug)]
pub struct Limits {
    /// What the whole process lacks.
    pub own: Option<Shortage>,
    /// The bytes of records that wait for a flush, and those of reads that wait for further groups.
    pub unflushed_bytes: usize,
    pub gathered_bytes: usize,
    /// The shortage of each replica, those here included, and when it was last announced.
    pub(super) noticed: BTreeMap<(GroupId, NodeId), (Shortage, Monotonic)>,
    /// The notices that the engine has yet to send, by front.
    pub to_send: BTreeMap<NodeId, Vec<Notice>>,
}

impl Limits {
    pub(super) const NONE: Self = Self {
        own: None,
        unflushed_bytes: usize::MAX,
        gathered_bytes: usize::MAX,
        noticed: BTreeMap::new(),
        to_send: BTreeMap::new(),
    };
}

impl Host {
    /// Takes a notice. Only a member of a group may speak for it.
    pub fn on_notice(&mut self, from: NodeId, (group, shortage): Notice, now: Monotonic) {
        match shortage.filter(|_| self.is_divided && self.layout.members(group).contains(&from)) {
            Some(shortage) => self.limits.noticed.insert((group, from), (shortage, now)),
            None => self.limits.noticed.remove(&(group, from)),
        };
    }

    /// Lets each group keep the records for which the others leave room, and at least its share.
    pub fn bound_records(&mut self, root: &mut Node, bytes: usize, replayed_bytes: usize, fetched_bytes: usize) {
        let kept: usize = self.all(root).map(|(_, node)| node.records_bytes_kept()).sum();
        let share = bytes / self.groups.len().max(1);
        for node in self.groups.values_mut().map(|group| &mut group.node).chain([root]) {
            let own = bytes.saturating_sub(kept - node.records_bytes_kept()).max(share);
            let allowance = &mut node.state.replica.allowance;
            (allowance.records_bytes, allowance.out_bytes) = (own, own / 8);
            allowance.replayed_bytes = replayed_bytes;
            allowance.fetched_bytes = fetched_bytes;
        }
    }

    /// If the records that wait for a flush here have `bytes`, the groups that have their share of
    /// that. One that cannot flush, because its partner is dead, thus holds back no other.
    pub fn unflushed(&self, root: &Node, bytes: usize) -> Vec<GroupId> {
        let held = || self.all(root).filter(|(_, node)| node.logs_records());
        let reaches = |size: fn(&Node) -> usize| held().map(|(_, node)| size(node)).sum::<usize>() >= bytes;
        // The first condition saves the search.
        if !reaches(Node::records_bytes_kept) || !reaches(Node::unflushed_bytes) {
            return Vec::new();
        }
        let share = bytes / held().skip(1).count().max(1);
        let large = held().filter(|(_, node)| node.unflushed_bytes() >= share);
        large.map(|(group, _)| group).collect()
    }

    /// A quick test that holds as a rule: few records are kept here, and no member has a shortage.
    #[inline]
    pub fn lacks_nothing(&self, root: &Node) -> bool {
        let (limits, is_alone) = (&self.limits, self.groups.is_empty());
        is_alone && limits.noticed.is_empty() && root.records_bytes_kept() < limits.unflushed_bytes
    }

    /// Whether `group` may be given calls that have no key there.
    pub fn can_run_more(&self, group: GroupId, root: &Node, now: Monotonic) -> bool {
        let mut short = self.short_of(Shortage::Memory).chain(self.short_of(Shortage::Disk));
        self.is_available(group, root, now)
            && short.all(|(short, _)| short != group)
            && self.differing().all(|pair| !pair.contains(&group))
    }

    /// The groups in which no majority is free of this shortage, with the members that have it.
    pub fn short_of(&self, shortage: Shortage) -> impl Iterator<Item = (GroupId, NodeId)> {
        let noticed = &self.limits.noticed;
        let has = move |replica| noticed.get(&replica).is_some_and(|(known, _)| *known == shortage);
        noticed.keys().copied().filter(move |&(group, node)| {
            let members = self.layout.members(group);
            has((group, node))
                && members.iter().filter(|member| !has((group, **member))).count() < majority(members.len())
        })
    }
}

impl Step<'_> {
    /// Tells the fronts what the replicas here lack or no longer do, and forgets what is not
    /// repeated.
    pub(super) fn look_at_limits(&mut self) {
        let (host, own, now) = (&mut *self.host, self.root.id(), self.now.monotonic);
        let unflushed = host.unflushed(self.root, host.limits.unflushed_bytes);
        let patience = 2 * self.root.profile().suspect_after;
        host.limits.noticed.retain(|_, (_, at)| now.since(*at) < patience);
        for group in host.layout.held_by(own).iter() {
            let shortage = host
                .limits
                .own
                .or(unflushed.contains(&group).then_some(Shortage::Memory));
            if shortage.is_some() || host.limits.noticed.contains_key(&(group, own)) {
                host.on_notice(own, (group, shortage), now);
                for front in host.layout.fronts().iter().filter(|front| **front != own) {
                    host.limits.to_send.entry(*front).or_default().push((group, shortage));
                }
            }
        }
    }
}
