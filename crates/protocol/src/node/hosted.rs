//! A node as one of several in a process: what its [host](crate::host) may ask of it.
//!
//! Epochs, streams and watermarks are each group's own. For everything else, the handlers of a
//! group that owns keys borrow the [`Process`] of the root group's node.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use super::super::config::Profile;
use super::super::detector::PeerHealth;
use super::super::{Effect, LogEntry, Refusal, SyncMark};

use super::{GroupState, Node, Period, Process};
use plimsoll_core::id::{Epoch, GroupId, NodeId};
use plimsoll_core::time::{Hlc, Monotonic, Now, Timestamp};
use plimsoll_core::transaction::Record;

/// How often promises are logged while no request waits for them, unless ticks are longer. Each of
/// their syncs may delay that of a record.
const UNWANTED_FOR: Duration = Duration::from_millis(2);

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
    pub(crate) fn join_host(&mut self, group: GroupId, peers: impl IntoIterator<Item = NodeId>, stores: bool) {
        let is_root = group == GroupId::ROOT;
        if !is_root {
            self.state.epochs.succession.detector().join_process();
        }
        self.state.has_groups = true;
        (self.state.replica.exists, self.state.replica.limit) = (stores, (!is_root).then_some(Hlc::ZERO));
        self.set_peers(peers);
        self.state.begin_hosted_epoch(&mut self.process);
    }

    /// Sets the nodes that get frames from now on.
    pub(crate) fn set_peers(&mut self, peers: impl IntoIterator<Item = NodeId>) {
        let state = &mut self.state;
        let peers: BTreeSet<_> = peers.into_iter().filter(|peer| *peer != state.config.id).collect();
        let peers = Vec::from_iter(peers);
        for gone in std::mem::replace(&mut state.links.peers, peers.clone()) {
            if !peers.contains(&gone) {
                state.links.schedule.remove(gone);
                state.links.outbox.retain(|(to, _)| *to != gone);
            }
        }
        state.links.guests.retain(|guest, _| !peers.contains(guest));
        peers.iter().for_each(|peer| state.links.schedule.add(*peer));
        if state.leads() {
            let succession = &mut state.epochs.succession;
            succession.detector().listen_to(&mut self.process.liveness, &peers);
        }
    }

    /// Sets the length of a tick from now on.
    pub(crate) fn set_tick(&mut self, tick: Duration) {
        let state = &mut self.state;
        if state.profile.active_tick != tick {
            (state.profile.active_tick, state.config.profile.active_tick) = (tick, tick);
            state.links.schedule.restart();
        }
    }

    /// The time constants that hold now.
    pub fn profile(&self) -> &Profile {
        &self.state.config.profile
    }
}

/// Every hosted group.
impl GroupState {
    pub(super) fn begin_hosted_epoch(&mut self, process: &mut Process) {
        let (start, is_member) = (self.epochs.epoch_start(), self.is_member());
        self.links.peers.iter().for_each(|peer| self.links.schedule.add(*peer));
        process.started = process.started.max(start);
        self.epochs.promises = (self.epochs.keeps_promises && is_member).then(Promises::default);
        if self.replica.exists {
            self.epochs
                .ended
                .iter_mut()
                .chain([&mut self.epochs.period])
                .for_each(Period::store_all);
        } else {
            assert!(!is_member, "I-13: {self:?} is a member without a replica");
            // A majority of the members holds every ended epoch up to its cut.
            self.epochs.ended.clear();
            self.epochs.period.store_nothing();
        }
    }

    pub(crate) fn is_member(&self) -> bool {
        self.membership().is_member(self.config.id)
    }

    /// Whether records go into the log. A host leaves out those of groups that it does not store.
    pub(crate) fn logs_records(&self) -> bool {
        self.replica.exists
    }

    /// Whether this node coordinates and may issue now.
    pub(crate) fn is_seated(&self, process: &Process) -> bool {
        self.is_issuing(process) && self.epochs.period.promised().is_some()
    }
}

/// The node of the root group.
impl Node {
    /// Makes this node acknowledge promises only when they are durable.
    pub(crate) fn keep_promises(&mut self) {
        self.state.epochs.keeps_promises = true;
        self.state.epochs.promises = self.is_member().then(Promises::default);
    }

    /// Checks that this front takes transactions at all.
    pub fn check_takes(&self, now: Monotonic) -> Result<(), Refusal> {
        self.state.check_takes(&self.process, now)
    }

    pub fn last_step(&self) -> Monotonic {
        self.state.last_step
    }

    /// This node's last promise in the group.
    pub fn promised(&self) -> Hlc {
        self.state.epochs.promised()
    }

    /// The verdict on the health of `node`.
    pub fn health(&self, node: NodeId, now: Monotonic) -> PeerHealth {
        self.state.health(&self.process, node, now)
    }

    /// Makes the frames of the process due for which another group has something. `has_records`
    /// says whether that group has just taken in records.
    pub(crate) fn schedule_for(&mut self, group: &mut GroupState, has_records: bool) {
        if group.epochs.is_promise_awaited() && group.is_issuing(&self.process) {
            group.links.schedule.hurry_all();
        }
        group
            .links
            .schedule
            .urgent()
            .for_each(|peer| self.state.links.schedule.hurry(peer));
        if has_records {
            let schedule = &mut self.state.links.schedule;
            schedule.on_news(self.state.last_step, &self.state.config.profile);
        }
    }

    /// The watermark, if a request at any node waits for it to rise.
    pub(crate) fn awaited_watermark(&self) -> Option<Hlc> {
        let wanted = self.state.epochs.period.watermark().matrix().wanted();
        Some(self.watermark()).filter(|watermark| *watermark < wanted)
    }

    /// Whether many records share each frame.
    pub(crate) fn is_busy(&self, now: Monotonic) -> bool {
        self.process.pacing.is_busy(now, self.profile())
    }

    /// Whether there has been traffic for so long.
    pub(crate) fn is_active_for(&self, time: Duration, now: Monotonic) -> bool {
        self.process
            .pacing
            .active_since(now, self.profile())
            .is_some_and(|since| now.since(since) > time)
    }

    /// Draws a timestamp for records in other groups. The next promise here covers it. None while
    /// the ceiling leaves no room.
    pub(crate) fn stamp(&mut self, now: Now) -> Option<Hlc> {
        assert!(self.is_seated(), "I-22: {self:?} issues outside its tenure");
        let hlc = self.process.issue(now.wall)?;
        self.state.front.stamped = hlc;
        self.state.counters.submitted += 1;
        self.state.want(&mut self.process, hlc, now);
        let pacing = &mut self.process.pacing;
        pacing.on_records(1, now.monotonic, &self.state.config.profile);
        Some(hlc)
    }

    /// Whether the coordinator of `at` had the right to issue it. The answer is final once the
    /// watermark has passed `at`.
    pub(crate) fn is_in_tenure(&self, at: Timestamp) -> bool {
        match self.state.epochs.decrees.get(
            self.state
                .epochs
                .decrees
                .partition_point(|decree| decree.start < at.hlc),
        ) {
            Some(end) => at.hlc <= end.cut_of(at.node),
            None => self.membership().is_coordinator(at.node),
        }
    }

    /// Makes the promise that is due, logs new promises, and computes the watermark. Returns
    /// the peers that get a frame in this step.
    pub(crate) fn lead(&mut self, now: Now) -> Vec<NodeId> {
        // Groups wait for the root watermark and for each other, and no row says for what. So
        // frames leave in each tick until a while after the last request.
        let wanted = self.state.epochs.period.watermark().matrix().wanted();
        let is_quiet = self.watermark() >= wanted.plus(self.state.profile.active_pause());
        self.process.pacing.set_quiet(is_quiet);
        self.state.promise_if_due(&mut self.process, now);
        self.log_promises(now.monotonic);
        self.state.epochs.period.advance(now.monotonic);
        if self.state.may_send(&self.process) {
            self.state.links.due.clone()
        } else {
            Vec::new()
        }
    }

    fn log_promises(&mut self, now: Monotonic) {
        let Some(promises) = &mut self.state.epochs.promises else {
            return;
        };
        let written = promises
            .pending
            .back()
            .map_or(&promises.durable, |(_, positions)| positions);
        let is_time = self.state.links.schedule.is_alone()
            || now.since(promises.written_at) + self.state.profile.active_tick >= UNWANTED_FOR;
        let wanted = self.state.epochs.period.watermark().matrix().wanted();
        let mut streams = self.state.epochs.period.streams().values().zip(written);
        if written.is_empty()
            || streams.any(|(stream, (_, written))| stream.received() > *written && (is_time || *written < wanted))
        {
            let (epoch, positions) = (
                self.state.epochs.period.membership().epoch,
                self.state.epochs.period.positions(),
            );
            promises.pending.push_back((self.process.mark, positions.clone()));
            promises.written_at = now;
            self.state.log.push(LogEntry::Promised { epoch, positions });
        }
    }

    /// Adds an entry of another group to what this step writes. Returns the mark of that.
    pub(crate) fn write(&mut self, entry: LogEntry) -> SyncMark {
        self.state.log.push(entry);
        self.process.mark
    }
}

/// The node of a group that owns keys.
impl Node {
    /// Notes the root watermark, and the coordinators of the root group. Only these may return as
    /// coordinators of this group.
    pub(crate) fn follow(&mut self, limit: Hlc, seated: &[NodeId], now: Monotonic) {
        self.state.replica.limit = Some(limit);
        self.state.replica.evaluation.overlap();
        self.state.epochs.succession.follow(seated, now);
    }

    /// Whether the root group has had requests for so long since the last one that needed this
    /// group.
    pub(crate) fn is_unwanted_for(&self, time: Duration, root: &Self) -> bool {
        self.wanted().plus(time) < root.wanted()
    }

    /// The highest bound for which a request at any node has waited in this epoch.
    pub(crate) fn wanted(&self) -> Hlc {
        self.state
            .epochs
            .period
            .watermark()
            .matrix()
            .wanted()
            .max(self.epoch_start())
    }

    /// Lets the group rest while only others have traffic. Waking it takes a round trip, so nodes
    /// that are far apart, and have no quiet tick, do without this.
    pub(crate) fn rest_beside(&mut self, root: &Self) {
        let is_idle = !self.profile().quiet_tick.is_zero() && self.is_unwanted_for(self.profile().active_for, root);
        self.state.links.schedule.set_idle(is_idle, &self.state.profile);
    }

    pub(crate) fn is_resting(&self) -> bool {
        self.state.links.schedule.is_resting()
    }

    /// Whether a step would do something, if the root watermark is at `limit` and these peers get
    /// a frame.
    pub(crate) fn is_moved_by(&self, limit: Hlc, peers: &[NodeId], now: Monotonic) -> bool {
        let waits =
            |known: Hlc| self.logs_records() && known < self.watermark() || self.state.links.schedule.is_alone();
        self.state
            .replica
            .limit
            .is_some_and(|known| known < limit && waits(known))
            || peers.iter().any(|peer| {
                let schedule = &self.state.links.schedule;
                schedule.rides_to(*peer, now, &self.state.config.profile)
            })
    }

    /// The epoch that the members must end before this node can issue again, if there is one. They
    /// cannot tell by themselves: the silence of a coordinator that has resigned means nothing.
    pub(crate) fn stranded_in(&self) -> Option<Epoch> {
        let is_stranded =
            self.state.epochs.period.is_resumed() && !self.is_member() && self.state.check_coordinates().is_ok();
        is_stranded.then_some(self.membership().epoch)
    }

    /// The executor has been handed every record of the group up to this bound. None while it
    /// installs a snapshot, which makes it drop those that it has not applied.
    pub fn handed(&self) -> Option<Hlc> {
        (!self.state.replica.evaluation.is_restoring()).then(|| self.state.replica.evaluation.bound_out())
    }
}

/// The handlers of a group that owns keys.
impl GroupState {
    /// Begins to judge the silence of other nodes, because the process has learnt the time.
    pub(crate) fn on_time_known(&mut self, process: &mut Process, now: Monotonic) {
        self.epochs.succession.begin(&mut process.liveness, now);
        self.links.schedule.hurry_all();
    }

    /// Ends a step. Messages leave only for `peers`, which get a frame of the process now.
    pub(crate) fn ride(
        &mut self,
        process: &mut Process,
        (raw, now): (Now, Now),
        peers: &[NodeId],
        effects: &mut Vec<Effect>,
    ) {
        self.proceed(process, now, effects);
        let schedule = &mut self.links.schedule;
        schedule.take_riders(peers, now.monotonic, &self.config.profile, &mut self.links.due);
        // Without peers no frame asks for a promise, and snapshots need all groups to go on.
        let is_awaited = self.links.schedule.is_alone()
            && (self.epochs.is_promise_awaited() || self.replica.limit > Some(self.epochs.promised()));
        if (is_awaited || !self.links.due.is_empty()) && self.is_seated(process) {
            self.promise(process, now);
        }
        self.end_step(process, raw, now, effects);
        if !self.logs_records() && !self.links.due.is_empty() {
            // A member that is further behind asks the other members.
            self.epochs
                .period
                .drop_oldest(usize::MAX, self.watermark().minus(self.profile.suspect_after));
            let excess = self
                .epochs
                .records_bytes_kept()
                .saturating_sub(self.replica.allowance.records_bytes);
            self.epochs.period.drop_oldest(excess, self.watermark());
        }
    }

    /// Appends a record that the root group's node has stamped.
    pub(crate) fn place(&mut self, process: &mut Process, record: &Arc<Record>, now: Now) {
        assert!(
            self.is_seated(process) && record.hlc > self.epochs.promised(),
            "I-20: {self:?} issues {}",
            record.hlc
        );
        self.append_own(process, Arc::clone(record), now);
    }

    /// Asks for a snapshot, because the record at `at` needs a contribution that is deleted.
    pub(crate) fn on_forgotten(&mut self, at: Hlc) {
        let flushed = |member: &NodeId| self.epochs.row_of(*member).map(|row| row.flushed);
        if let Some(from) = self.other_members().into_iter().max_by_key(flushed)
            && self.evaluated() < at
        {
            self.replica.transfer.begin(from, at);
        }
    }
}
