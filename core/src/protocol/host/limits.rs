//! The memory that the records of all groups share, and which groups are short of it or of disk
//! space.
//!
//! A front need not hold the groups of a transaction, so members tell it of their shortages (P-1).

use std::collections::BTreeMap;

use super::super::message::{HostMessage, ReadId};
use super::super::node::Node;
use super::{Host, Step};
use crate::id::{GroupId, NodeId, RequestId};
use crate::key::Value;
use crate::quorum::majority;
use crate::time::{Hlc, Monotonic};

/// A notice travels as the answer to this inquiry, which no front makes. So a node of level 3 drops
/// it.
pub(super) const NOTICE: ReadId = ReadId {
    at: Hlc::ZERO,
    front: NodeId::new(0),
    run: 0,
    request: RequestId(0),
};

/// What a replica lacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Shortage {
    Memory = 1,
    Disk = 2,
}

/// What the driver has told a host, and what other members have.
#[derive(Clone, Debug)]
pub(crate) struct Limits {
    /// What the whole process lacks.
    pub(crate) own: Option<Shortage>,
    /// The bytes of records that wait for a flush, and those of reads that wait for further groups.
    pub(crate) unflushed_bytes: usize,
    pub(crate) gathered_bytes: usize,
    /// The shortage of each replica, those here included, and when it was last announced.
    pub(super) noticed: BTreeMap<(GroupId, NodeId), (Shortage, Monotonic)>,
}

impl Limits {
    pub(super) const NONE: Self = Self {
        own: None,
        unflushed_bytes: usize::MAX,
        gathered_bytes: usize::MAX,
        noticed: BTreeMap::new(),
    };

    pub(super) fn on_notice(&mut self, replica: (GroupId, NodeId), notice: &Value, now: Monotonic) {
        match notice.as_bytes() {
            [1, ..] => self.noticed.insert(replica, (Shortage::Memory, now)),
            [2, ..] => self.noticed.insert(replica, (Shortage::Disk, now)),
            _ => self.noticed.remove(&replica),
        };
    }
}

impl Host {
    /// Lets each group keep the records for which the others leave room, and at least its share.
    pub(crate) fn bound_records(&mut self, root: &mut Node, bytes: usize, replayed_bytes: usize) {
        let kept: usize = self.all(root).map(|(_, node)| node.records_bytes_kept()).sum();
        let share = bytes / self.groups.len().max(1);
        for node in self.groups.values_mut().map(|group| &mut group.node).chain([root]) {
            let own = bytes.saturating_sub(kept - node.records_bytes_kept()).max(share);
            let allowance = &mut node.state.replica.allowance;
            (allowance.records_bytes, allowance.out_bytes) = (own, own / 8);
            allowance.replayed_bytes = replayed_bytes;
        }
    }

    /// If the records that wait for a flush here have `bytes`, the groups that have their share of
    /// that. One that cannot flush, because its partner is dead, thus holds back no other.
    pub(crate) fn unflushed(&self, root: &Node, bytes: usize) -> Vec<GroupId> {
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

    /// The groups in which no majority is free of this shortage, with the members that have it.
    pub(crate) fn short_of(&self, shortage: Shortage) -> impl Iterator<Item = (GroupId, NodeId)> {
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
        let Limits {
            noticed,
            own: of_process,
            ..
        } = &mut host.limits;
        noticed.retain(|_, (_, at)| now.since(*at) < 2 * self.root.profile().suspect_after);
        for group in host.layout.held_by(own).iter() {
            let shortage = of_process.or(unflushed.contains(&group).then_some(Shortage::Memory));
            let is_due = shortage.is_some() || noticed.contains_key(&(group, own));
            for front in host.layout.fronts().iter().filter(|_| is_due) {
                let (id, answer) = (NOTICE, Box::new(Value::new([shortage.map_or(0, |kind| kind as u8)])));
                host.frames.add(*front, HostMessage::Inform { group, id, answer }, 0);
            }
        }
    }
}
