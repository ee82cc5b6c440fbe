//! One group at one host: its node, and what the host notes about it.

use std::collections::BTreeMap;
use std::time::Duration;

use super::super::message::Message;
use super::super::node::{GroupState, Node, Process};
use super::super::{Effect, LogEntry, Refusal, SyncMark};
use super::pairs::Sums;
use plimsoll_core::id::{Epoch, GroupId, NodeId};
use plimsoll_core::lattice::Row;
use plimsoll_core::limits::CONTRIBUTIONS_KEPT_FOR;
use plimsoll_core::quorum::majority;
use plimsoll_core::time::{Hlc, Monotonic, Now};

/// For so many times `retransmit_min`, two fronts that are no members send each other no row.
const ROWS_APART: u32 = 10;

/// A group in which the host is a member, a coordinator, or both.
#[derive(Clone, Debug)]
pub(super) struct Group {
    pub(super) id: GroupId,
    pub(super) node: Node,
    /// Whether the node has begun a step, which ends with that of the host.
    pub(super) is_stepping: bool,
    /// The effects of that step so far.
    pub(super) effects: Vec<Effect>,
    pub(super) wake_at: Monotonic,
    /// The last mark of the node, until that is durable.
    pub(super) unsynced: Option<SyncMark>,
    /// The evaluated bound after the last step.
    pub(super) reached: Hlc,
    /// A root watermark that the group's watermark has yet to reach, and since when.
    chased: (Hlc, Monotonic),
    pub(super) sums: Sums,
    /// How many transactions this front has issued in the group, and how many of them in others
    /// too.
    pub(super) issued: (u64, u64),
    /// When each front that is no member next gets the whole row.
    whole_row_at: BTreeMap<NodeId, Monotonic>,
    pub(super) holding: Holding,
    /// The epoch at the last look at the members.
    followed: Option<Epoch>,
    /// The start of the epoch that has replaced a member, and that member, until a majority has
    /// flushed past it. The start of the last replacement for which that was seen.
    replacement: Option<(Hlc, NodeId)>,
    completed: Hlc,
    /// What each member keeps for a learner, and when it last said so.
    kept: BTreeMap<NodeId, (Hlc, Monotonic)>,
}

/// Whether the process has a replica of a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Holding {
    No,
    Yes,
    /// The log says under this mark that it has none any more.
    Leaving(SyncMark),
    /// The worker deletes it. A new one must not begin with its files.
    Deleting,
}

impl Group {
    pub(super) fn new(id: GroupId, node: Node) -> Self {
        Self {
            id,
            sums: Sums::above(node.evaluated()),
            issued: (0, 0),
            whole_row_at: BTreeMap::new(),
            holding: if node.logs_records() { Holding::Yes } else { Holding::No },
            followed: None,
            replacement: None,
            completed: Hlc::ZERO,
            kept: BTreeMap::new(),
            node,
            is_stepping: false,
            effects: Vec::new(),
            wake_at: Monotonic(0),
            unsynced: None,
            reached: Hlc::ZERO,
            chased: Default::default(),
        }
    }

    pub(super) fn holds(&self) -> bool {
        self.holding == Holding::Yes
    }

    /// Forgets what was noted of the node before it began anew.
    pub(super) fn on_begun_anew(&mut self, holding: Holding) {
        (self.holding, self.sums, self.reached) = (holding, Sums::default(), Hlc::ZERO);
        self.wake_at = Monotonic(0);
    }

    /// Notes a new epoch, or that a replacement is complete. Returns whether there was either.
    /// `first` are the members of the first epoch.
    pub(super) fn follow_members(&mut self, first: &[NodeId]) -> bool {
        let epoch = self.node.membership().epoch;
        let is_new = self.followed.replace(epoch) != Some(epoch);
        if is_new {
            self.replacement = self
                .node
                .last_replacement(first)
                .filter(|(start, _)| *start > self.completed);
        }
        // Contributions below the start may be deleted, so it is not enough to hold the records.
        let complete = self
            .replacement
            .take_if(|(start, _)| self.node.has_majority_flushed(*start));
        self.completed = complete.map_or(self.completed, |(start, _)| start);
        is_new || complete.is_some()
    }

    /// The member that the last replacement has removed, until that is complete.
    pub(super) fn leaver(&self) -> Option<NodeId> {
        self.replacement.map(|(_, leaver)| leaver)
    }

    /// Whether the group needs nothing of its former members.
    pub(super) fn is_complete(&self) -> bool {
        self.replacement.is_none() && self.followed == Some(self.node.membership().epoch)
    }

    /// Notes that `member` keeps the records above `bound` for a learner.
    pub(super) fn on_keeps(&mut self, member: NodeId, bound: Hlc, now: Monotonic) {
        self.kept.insert(member, (bound, now));
    }

    /// Runs handlers of the group as a part of its step, with the process of `root` (I-20).
    pub(super) fn with<T>(
        &mut self,
        root: &mut Node,
        raw: Now,
        act: impl FnOnce(&mut GroupState, &mut Process, &mut Vec<Effect>) -> T,
    ) -> T {
        let (now, held) = (raw.monotonic, self.node.counters().records_held);
        let state = &mut self.node.state;
        state.epochs.take_in_forgiven(&root.process, now);
        if !std::mem::replace(&mut self.is_stepping, true) {
            state.note_step(&mut root.process, now);
        }
        let result = act(state, &mut root.process, &mut self.effects);
        root.state.epochs.take_in_forgiven(&root.process, now);
        let has_records = self.node.counters().records_held > held;
        root.schedule_for(&mut self.node.state, has_records);
        result
    }

    /// An entry of the node as the log of the process keeps it, if it does. Without a replica
    /// it needs only the decrees: it never continues a stream after a restart.
    pub(super) fn logged(&self, entry: LogEntry) -> Option<LogEntry> {
        let is_kept = match entry {
            LogEntry::Decree(_) => true,
            LogEntry::Records { .. } | LogEntry::Vote { .. } | LogEntry::Held { .. } | LogEntry::Covered { .. } => {
                self.holds()
            }
            _ => false,
        };
        is_kept.then(|| LogEntry::Of(self.id, Box::new(entry)))
    }

    /// Compares the group's watermark with the root group's.
    pub(super) fn chase(&mut self, root: &Node, now: Monotonic) {
        if self.node.watermark() >= self.chased.0 {
            self.chased = (root.watermark(), now);
        }
    }

    /// Checks that the group has not stood still while the root group went on. Without this, every
    /// further transaction over a dead group would hold up keys of the living ones.
    pub(super) fn check_available(&self, root: &Node, now: Monotonic) -> Result<(), Refusal> {
        match self.lags_by(root.profile().suspect_after, root, now) {
            true => Err(Refusal::Unavailable { group: self.id }),
            false => Ok(()),
        }
    }

    /// Whether the group lags more than traffic explains. Without traffic it may lag an idle tick.
    pub(super) fn may_have_died(&self, root: &Node, now: Monotonic) -> bool {
        let patience = 2 * root.profile().fetch_after;
        !self.node.is_resting() && root.is_active_for(patience, now) && self.lags_by(patience, root, now)
    }

    /// Whether the group has stood still for so long, while the root group went on.
    fn lags_by(&self, time: Duration, root: &Node, now: Monotonic) -> bool {
        let (mark, since) = self.chased;
        now.since(since) > time && root.watermark() > mark.plus(time)
    }

    /// Leaves out of `messages` what a front that is no member can do without. Of a member it
    /// mostly needs the acknowledgement of its own stream. Another such front only has to see now
    /// and then which decrees this one lacks, since the members that it knows may all be gone.
    pub(super) fn thin_out(&mut self, to: NodeId, messages: &mut Vec<Message>, now: Monotonic) {
        if self.node.membership().is_member(to) {
            return;
        }
        let whole_at = self.whole_row_at.entry(to).or_default();
        if *whole_at <= now {
            let times = if self.node.is_member() { 1 } else { ROWS_APART };
            *whole_at = now.plus(self.node.profile().retransmit_min * times);
            return;
        }
        if !self.node.is_member() {
            return messages.retain(|message| !matches!(message, Message::Row(_)));
        }
        for message in messages {
            if let Message::Row(row) = message {
                row.positions.retain(|(coordinator, _)| *coordinator == to);
            }
        }
    }

    /// Whether `member` is not known to have evaluated nearly up to `bound`.
    pub(super) fn is_behind(&self, member: NodeId, bound: Hlc) -> bool {
        self.node
            .row_of(member)
            .is_none_or(|row| row.evaluated.plus(self.node.profile().retransmit_min) < bound)
    }

    /// How far the replica here has evaluated. Without one, how far the furthest member has.
    pub(super) fn evaluated(&self) -> Hlc {
        match self.node.is_member() {
            true => self.node.evaluated(),
            false => self.of_members(|row| row.evaluated).max().unwrap_or_default(),
        }
    }

    /// The group needs no contribution at or below this bound. A member that is far behind the
    /// majority does not count, and will get a snapshot.
    pub(super) fn needs_above(&self, now: Monotonic) -> Hlc {
        let mut flushed: Vec<Hlc> = self.of_members(|row| row.flushed).collect();
        flushed.sort_unstable();
        let of_members = flushed[0].max(flushed[flushed.len() - majority(flushed.len())].minus(CONTRIBUTIONS_KEPT_FOR));
        let is_recent = |(_, said_at): &&(Hlc, Monotonic)| now.since(*said_at) < 4 * self.node.profile().suspect_after;
        let of_learners = self.kept.values().filter(is_recent).map(|(bound, _)| *bound);
        of_learners.fold(of_members, Hlc::min)
    }

    fn of_members(&self, bound: fn(&Row) -> Hlc) -> impl Iterator<Item = Hlc> {
        let members = self.node.membership().members.iter();
        members.map(move |member| self.node.row_of(*member).map_or(Hlc::ZERO, bound))
    }
}
