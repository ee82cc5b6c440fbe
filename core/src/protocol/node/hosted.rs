//! A node as one of several in a process: what its [host](crate::protocol::host) may ask of it.
//!
//! The node of the root group has what a process has once: its identity, the time, the clock with
//! its ceiling, the marks of the log, the cadence of frames, what it hears of other nodes, and
//! which code they have. It lends these to the node of another group for each of that node's steps.
//! Epochs, streams and watermarks stay apart.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use super::super::config::Profile;
use super::super::{Effect, LogEntry, Refusal, SyncMark};
use super::Node;
use super::stops::Stops;
use crate::id::{Epoch, GroupId, NodeId};
use crate::lattice::Row;
use crate::time::{Hlc, Monotonic, Now, Timestamp};
use crate::transaction::Record;

/// How often promises are logged while no request waits for them, unless ticks are longer. Each of
/// their syncs may delay that of a record.
const UNWANTED_FOR: Duration = Duration::from_millis(2);

/// What a node knows of its host.
#[derive(Clone, Debug, Default, Hash)]
pub(super) struct Hosted {
    /// The nodes that get frames, in every epoch, ascending.
    pub(super) peers: Vec<NodeId>,
    /// The latest start of an epoch in any group. Clocks may have followed it.
    pub(super) started: Hlc,
    /// The last timestamp that was drawn here for other groups.
    pub(super) stamped: Hlc,
    /// The root watermark, above which nothing is evaluated. None in the root group.
    pub(super) limit: Option<Hlc>,
    /// This node's own records that a decree has cut off. The host issues them again.
    pub(super) void: Vec<Hlc>,
    /// How far promises are durable. None where they need not be.
    pub(super) promises: Option<Promises>,
    pub(super) stops: Stops,
}

/// The promises in the log of a member of the root group. They stand for records in other groups,
/// so the member acknowledges a promise only when it cannot forget it (I-21).
#[derive(Clone, Debug, Default, Hash)]
pub(super) struct Promises {
    durable: Vec<(NodeId, Hlc)>,
    pending: VecDeque<(SyncMark, Vec<(NodeId, Hlc)>)>,
    written_at: Monotonic,
}

impl Promises {
    pub(super) fn durable(&self, coordinator: NodeId) -> Hlc {
        let found = self.durable.iter().find(|(node, _)| *node == coordinator);
        found.map_or(Hlc::ZERO, |(_, position)| *position)
    }

    pub(super) fn on_persisted(&mut self, mark: SyncMark) {
        while let Some((_, positions)) = self.pending.pop_front_if(|(pending, _)| *pending <= mark) {
            self.durable = positions;
        }
    }
}

/// Every hosted node.
impl Node {
    /// Makes this the node of `group` at a host, before its first step.
    pub(crate) fn join_host(&mut self, group: GroupId, peers: impl IntoIterator<Item = NodeId>) {
        let peers: BTreeSet<_> = peers.into_iter().filter(|peer| *peer != self.config.id).collect();
        let (peers, is_root) = (Vec::from_iter(peers), group == GroupId::ROOT);
        match is_root {
            true => self.succession.detector().listen_to(&peers),
            false => self.succession.detector().borrow_hearing(),
        }
        self.hosted = Some(Box::new(Hosted {
            peers,
            limit: (!is_root).then_some(Hlc::ZERO),
            ..Hosted::default()
        }));
        self.begin_hosted_epoch();
    }

    pub(super) fn hosted(&mut self) -> &mut Hosted {
        self.hosted.as_mut().expect("only a host calls this")
    }

    pub(super) fn begin_hosted_epoch(&mut self) {
        let (start, is_member) = (self.epoch_start(), self.is_member());
        let Some(hosted) = &mut self.hosted else { return };
        hosted.peers.iter().for_each(|peer| self.pacing.add(*peer));
        hosted.started = hosted.started.max(start);
        hosted.promises = hosted.promises.take().map(|_| Promises::default());
        if !is_member {
            // A majority of the members holds every ended epoch up to its cut.
            self.ended.clear();
            self.period.store_nothing();
        }
    }

    /// Whether this node stores the data of its group.
    pub fn is_member(&self) -> bool {
        self.membership().is_member(self.config.id)
    }

    /// Whether records go into the log. A host leaves out those of groups that it does not store.
    pub(crate) fn logs_records(&self) -> bool {
        self.hosted.is_none() || self.is_member()
    }

    /// The time constants that hold now.
    pub(crate) fn profile(&self) -> &Profile {
        &self.config.profile
    }

    /// Whether this node coordinates and may issue now.
    pub(crate) fn is_seated(&self) -> bool {
        self.is_issuing() && self.period.promised().is_some()
    }

    /// The highest bound that this node has promised in the epoch.
    pub(crate) fn promised(&self) -> Hlc {
        self.period.promised().unwrap_or_default()
    }

    /// What a member has last said of its progress in this epoch.
    pub(crate) fn row_of(&self, member: NodeId) -> Option<&Row> {
        self.period.watermark().matrix().row(member)
    }

    /// Whether the driver was told that this node may stop.
    pub(crate) fn has_resigned(&self) -> bool {
        self.has_resigned
    }
}

/// The node of the root group.
impl Node {
    /// Makes this node acknowledge promises only when they are durable.
    pub(crate) fn keep_promises(&mut self) {
        self.hosted().promises = self.is_member().then(Promises::default);
    }

    /// Whether the process has heard `node` recently.
    pub(crate) fn hears(&self, node: NodeId) -> bool {
        self.succession.is_live(node, self.last_step, &self.config.profile)
    }

    /// Lets `step` use the node of another group with what the process has once (I-20).
    pub(crate) fn lend<T>(&mut self, node: &mut Self, step: impl FnOnce(&mut Self) -> T) -> T {
        let now = self.last_step;
        let hand_over = |from: &mut Self, to: &mut Self| {
            std::mem::swap(&mut from.clock, &mut to.clock);
            std::mem::swap(&mut from.time, &mut to.time);
            std::mem::swap(&mut from.declarations, &mut to.declarations);
            from.succession.detector().swap_hearing(to.succession.detector(), now);
        };
        let records = |node: &Self| node.counters.records_held;
        let (started, before) = (self.started().max(node.started()), records(node));
        self.clock.begin_epoch(node.epoch_start());
        (node.mark, node.hosted().started) = (self.mark, started);
        node.pacing.join_activity(&self.pacing);
        hand_over(self, node);
        let result = step(node);
        hand_over(node, self);
        self.on_started(node.started());
        if node.is_promise_awaited() && node.is_issuing() {
            node.pacing.hurry_all();
        }
        self.pacing.join_activity(&node.pacing);
        node.pacing.urgent().for_each(|peer| self.pacing.hurry(peer));
        if records(node) > before {
            self.pacing
                .on_records((records(node) - before) as usize, self.last_step, &self.config.profile);
        }
        result
    }

    /// The latest start of an epoch in any group, as far as this node knows.
    pub(crate) fn started(&self) -> Hlc {
        self.hosted.as_ref().map_or(Hlc::ZERO, |hosted| hosted.started)
    }

    /// The durable bound of the clock.
    pub(crate) fn ceiling(&self) -> Hlc {
        self.clock.ceiling()
    }

    /// Notes that an epoch of some group has begun at `start`.
    pub(crate) fn on_started(&mut self, start: Hlc) {
        self.hosted().started = self.started().max(start);
    }

    /// Draws a timestamp for records in other groups. The next promise here covers it. None while
    /// the ceiling leaves no room.
    pub(crate) fn stamp(&mut self, now: Now) -> Option<Hlc> {
        assert!(self.is_seated(), "I-22: {self:?} issues outside its tenure");
        let hlc = self.clock.issue(now.wall)?;
        self.hosted().stamped = hlc;
        self.counters.submitted += 1;
        self.want(hlc, now);
        self.pacing.on_records(1, now.monotonic, &self.config.profile);
        Some(hlc)
    }

    /// Whether the coordinator of `at` had the right to issue it. The answer is final once the
    /// watermark has passed `at`.
    pub(crate) fn is_in_tenure(&self, at: Timestamp) -> bool {
        match self
            .decrees
            .get(self.decrees.partition_point(|decree| decree.start < at.hlc))
        {
            Some(end) => at.hlc <= end.cut_of(at.node),
            None => self.membership().is_coordinator(at.node),
        }
    }

    /// Makes the promise that is due, logs new promises, and computes the watermark. Returns
    /// the peers that get a frame in this step.
    pub(crate) fn lead(&mut self, now: Now) -> Vec<NodeId> {
        // Groups wait for the root watermark and for each other, and no row says for what. So
        // frames leave in each tick until a while after the last request.
        let wanted = self.period.watermark().matrix().wanted();
        self.pacing
            .set_quiet(self.watermark() >= wanted.plus(self.profile.active_pause()));
        self.promise_if_due(now);
        self.log_promises(now.monotonic);
        self.period.advance(now.monotonic);
        if self.door.is_open() {
            self.due.clone()
        } else {
            Vec::new()
        }
    }

    fn log_promises(&mut self, now: Monotonic) {
        let Some(promises) = self.hosted.as_mut().and_then(|hosted| hosted.promises.as_mut()) else {
            return;
        };
        let written = promises
            .pending
            .back()
            .map_or(&promises.durable, |(_, positions)| positions);
        let is_time =
            self.pacing.is_alone() || now.since(promises.written_at) + self.profile.active_tick >= UNWANTED_FOR;
        let wanted = self.period.watermark().matrix().wanted();
        let mut streams = self.period.streams().values().zip(written);
        if written.is_empty()
            || streams.any(|(stream, (_, written))| stream.received() > *written && (is_time || *written < wanted))
        {
            let (epoch, positions) = (self.period.membership().epoch, self.period.positions());
            promises.pending.push_back((self.mark, positions.clone()));
            promises.written_at = now;
            self.log.push(LogEntry::Promised { epoch, positions });
        }
    }

    /// Adds an entry of another group to what this step writes.
    pub(crate) fn write(&mut self, entry: LogEntry) {
        self.log.push(entry);
    }
}

/// The node of a group that owns keys.
impl Node {
    /// Begins to judge the silence of other nodes, because the process has learnt the time.
    pub(crate) fn on_time_known(&mut self, now: Monotonic) {
        self.succession.begin(now);
        self.pacing.hurry_all();
    }

    /// Notes the root watermark, and the coordinators of the root group. Only these may return as
    /// coordinators of this group.
    pub(crate) fn follow(&mut self, limit: Hlc, seated: &[NodeId], now: Monotonic) {
        self.hosted().limit = Some(limit);
        self.evaluation.overlap();
        self.succession.follow(seated, now);
    }

    pub(super) fn limit(&self) -> Option<Hlc> {
        self.hosted.as_ref()?.limit
    }

    /// Whether a step would do something, if the root watermark is at `limit` and these peers get
    /// a frame.
    pub(crate) fn is_moved_by(&self, limit: Hlc, peers: &[NodeId], now: Monotonic) -> bool {
        let waits = |known: Hlc| self.is_member() && known < self.watermark() || self.pacing.is_alone();
        self.limit().is_some_and(|known| known < limit && waits(known))
            || peers
                .iter()
                .any(|peer| self.pacing.rides_to(*peer, now, &self.config.profile))
    }

    /// Ends a step. Messages leave only for `peers`, which get a frame of the process now.
    pub(crate) fn ride(&mut self, (raw, now): (Now, Now), peers: &[NodeId], effects: &mut Vec<Effect>) {
        self.proceed(now, effects);
        self.pacing
            .take_riders(peers, now.monotonic, &self.config.profile, &mut self.due);
        // Without peers no frame asks for a promise, and snapshots need all groups to go on.
        let is_awaited = self.pacing.is_alone() && (self.is_promise_awaited() || self.limit() > Some(self.promised()));
        if (is_awaited || !self.due.is_empty()) && self.is_seated() {
            self.promise(now);
        }
        self.end_step(raw, now, effects);
        if !self.is_member() && !self.due.is_empty() {
            // A member that is further behind asks the other members.
            self.period
                .drop_oldest(usize::MAX, self.watermark().minus(self.profile.suspect_after));
        }
    }

    /// The epoch that the members must end before this node can issue again, if there is one. They
    /// cannot tell by themselves: the silence of a coordinator that has resigned means nothing.
    pub(crate) fn stranded_in(&self) -> Option<Epoch> {
        let is_stranded = self.period.is_resumed() && !self.is_member() && self.check_coordinates().is_ok();
        is_stranded.then_some(self.membership().epoch)
    }

    /// Notes that a front is [stranded](Node::stranded_in) in `epoch`.
    pub(crate) fn on_stranded(&mut self, epoch: Epoch, now: Monotonic) {
        if epoch == self.membership().epoch {
            self.succession.on_stranded(now);
        }
    }

    /// Checks that the group takes a transaction. Returns whether it may be issued now.
    pub(crate) fn check_takes(&self, now: Monotonic) -> Result<bool, Refusal> {
        if self.is_member() {
            self.check_answers(now)?;
            self.check_evaluates()?;
            self.check_keeps_up()?;
        }
        let (unstable_bytes, kept_bytes) = self.own_bytes();
        self.submissions
            .check_capacity(usize::MAX, unstable_bytes, kept_bytes)?;
        Ok(self.is_seated())
    }

    /// Appends a record that the root group's node has stamped.
    pub(crate) fn place(&mut self, record: &Arc<Record>, now: Now) {
        assert!(
            self.is_seated() && record.hlc > self.promised(),
            "I-20: {self:?} issues {}",
            record.hlc
        );
        self.append_own(Arc::clone(record), now);
    }

    /// Removes and returns this node's records that a decree has cut off.
    pub(crate) fn take_void(&mut self) -> Vec<Hlc> {
        std::mem::take(&mut self.hosted().void)
    }

    /// The executor has been handed every record of the group up to this bound. None while it
    /// installs a snapshot, which makes it drop those that it has not applied.
    pub(crate) fn handed(&self) -> Option<Hlc> {
        (!self.evaluation.is_restoring()).then(|| self.evaluation.bound_out())
    }

    /// Asks for a snapshot, because the record at `at` needs a contribution that is deleted.
    pub(crate) fn on_forgotten(&mut self, at: Hlc) {
        let flushed = |member: &NodeId| self.row_of(*member).map(|row| row.flushed);
        if let Some(from) = self.other_members().into_iter().max_by_key(flushed)
            && self.evaluated() < at
        {
            self.transfer.begin(from, at);
        }
    }
}
