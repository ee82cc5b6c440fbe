//! How contributions travel between the members of different groups.
//!
//! Each member gets them unasked from its neighbour in the other group. If its evaluation stands
//! still, it [asks](crate::asking) for what is missing. A member that was asked also
//! sends its next contributions for a while, so a dead neighbour costs a time-out only now and
//! then. It also passes over a neighbour that has fallen far behind the other members.

use std::collections::{BTreeMap, BTreeSet};

use super::super::asking::Asking;
use super::super::message::HostMessage;
use super::Step;
use super::tasks::{News, Task};
use plimsoll_core::groups::{Given, GroupBug, GroupSet};
use plimsoll_core::handoff::Gift;
use plimsoll_core::id::{GroupId, NodeId};
use plimsoll_core::time::{Hlc, Monotonic, Timestamp};

/// A member is far ahead of a record if it has evaluated so many times `fetch_after` beyond it.
const LAG_FETCHES: u32 = 4;

/// Which members the groups of a host ask, and which have asked them.
#[derive(Clone, Debug, Default)]
pub(super) struct Exchange {
    /// By receiver and giver.
    sources: BTreeMap<(GroupId, GroupId), Source>,
    /// Until when a giver sends to a member of another group that has asked.
    relays: BTreeMap<(GroupId, (NodeId, GroupId)), Monotonic>,
    /// How far each group had handed out records at the last look.
    handed: BTreeMap<GroupId, Hlc>,
    /// The groups whose executors are being asked what they miss, and those that are answering a
    /// member. Each answer may take megabytes, so a busy executor must not be asked again and
    /// again.
    recalling: BTreeSet<GroupId>,
    answering: BTreeSet<(GroupId, (NodeId, GroupId))>,
}

impl Exchange {
    /// Notes which question the executor of `group` has answered, if any.
    pub(super) fn on_news(&mut self, group: GroupId, news: &News) {
        match news {
            News::Missing(_) => _ = self.recalling.remove(&group),
            News::Answered(asker, _) => _ = self.answering.remove(&(group, *asker)),
            _ => {}
        }
    }
}

#[derive(Clone, Copy, Debug, Default)]
struct Source {
    asking: Asking,
    /// The first record of the last request, and when the answer should be here.
    asked: Option<Timestamp>,
    due_at: Monotonic,
}

impl Step<'_> {
    /// Sends new contributions to the members that expect them from this node.
    pub(super) fn push(&mut self, giver: GroupId, gifts: &[Gift]) {
        let (own, layout) = (self.root.id(), std::sync::Arc::clone(&self.host.layout));
        let receivers = gifts
            .iter()
            .map(|gift| gift.receivers)
            .fold(GroupSet::default(), GroupSet::and);
        for receiver in receivers.iter() {
            let holders = layout
                .members(receiver)
                .iter()
                .copied()
                .chain(layout.learners(receiver));
            for to in holders.filter(|node| *node != own).map(|node| (node, receiver)) {
                let has_asked = self.host.exchange.relays.get(&(giver, to)) > Some(&self.now.monotonic);
                if has_asked || layout.neighbour(to, giver) == own {
                    let gifts = gifts.iter().filter(|gift| gift.receivers.contains(receiver));
                    self.give(giver, to, gifts.map(|gift| (gift.at, gift.given())).collect());
                }
            }
        }
    }

    pub(super) fn give(&mut self, giver: GroupId, (to, receiver): (NodeId, GroupId), given: Vec<(Timestamp, Given)>) {
        let pieces = |(at, given): (Timestamp, Given)| {
            // A full queue drops frames, and should not drop the same pieces each time.
            let mut pieces = given.in_pieces();
            let first = self.now.monotonic.0 as usize % pieces.len();
            pieces.rotate_left(first);
            pieces.into_iter().map(move |piece| (at, piece))
        };
        let given = given.into_iter().flat_map(pieces).collect();
        let message = |given| HostMessage::Give { giver, receiver, given };
        self.host
            .frames
            .add_list(to, given, |(_, given)| given.weight(), message);
    }

    /// Asks the executors what they miss, if they have not finished what they had at the last look.
    pub(super) fn look_at_evaluation(&mut self) {
        for (id, group) in &self.host.groups {
            let before = self
                .host
                .exchange
                .handed
                .insert(*id, group.node.handed().unwrap_or_default());
            if group.holds() && before > Some(group.node.evaluated()) && self.host.exchange.recalling.insert(*id) {
                self.out.tasks.push((*id, Task::Recall));
            }
        }
    }

    /// Asks the members of `giver` about records that wait here in `receiver`.
    pub(super) fn ask(&mut self, receiver: GroupId, giver: GroupId, records: Vec<Timestamp>) {
        let source = self.host.exchange.sources.entry((receiver, giver)).or_default();
        let (now, profile) = (self.now.monotonic, self.root.profile());
        if now < source.due_at {
            return;
        }
        let first = records.first().copied();
        if source.asked != first {
            source.asking.reset();
        }
        let neighbour = self.host.layout.neighbour((self.root.id(), receiver), giver);
        // Two distant neighbours work off a backlog at one exchange for each record, long after the
        // other members are done. One of those can give it all at once.
        let far = first.map(|first| first.hlc.plus(profile.fetch_after * LAG_FETCHES));
        // Only a front hears how far the members of other groups are.
        let known = self.host.groups.get(&giver).zip(far);
        let is_far_ahead = |member: NodeId| known.is_some_and(|(group, far)| !group.is_behind(member, far));
        let mut holders = self.host.layout.members(giver).to_vec();
        // I-32: the neighbour is the likeliest, unless it is unhealthy or alone in being behind.
        let health = |member: NodeId| self.root.health(member, now);
        holders.sort_by_key(|member| (health(*member), !is_far_ahead(*member), *member != neighbour));
        source.asked = first;
        source.due_at = now.plus(self.root.one_way(holders[0]) * 2);
        for holder in source.asking.ask(&holders) {
            let want = HostMessage::Want {
                giver,
                receiver,
                records: records.clone(),
            };
            self.host.frames.add(*holder, want, size_of_val(&records[..]));
        }
    }

    pub(super) fn on_want(&mut self, giver: GroupId, asker: (NodeId, GroupId), mut records: Vec<Timestamp>) {
        let until = self.now.monotonic.plus(self.root.profile().relay_for);
        self.host.exchange.relays.insert((giver, asker), until);
        // I-24: the executor calls a record absent if it does not have it.
        let handed = self.host.groups[&giver].node.handed();
        records.retain(|at| Some(at.hlc) <= handed || self.host.layout.is_planted(GroupBug::TimeoutAbsent));
        if !records.is_empty() && self.host.exchange.answering.insert((giver, asker)) {
            self.out.tasks.push((giver, Task::Answer(asker, records)));
        }
    }
}
