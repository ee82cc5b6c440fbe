//! One epoch at one node: its streams, which node has acknowledged what, and the content of frames.
//!
//! This module implements `docs/internals/protocol.md#committing-a-transaction`. It routes between
//! machines that have one task each: the streams, replication to each peer, the watermark, and
//! catching up. All of them belong to one epoch, and are replaced together when the epoch changes.

mod ending;

use std::sync::Arc;
use std::time::Duration;

use super::super::catchup::{Lag, Relays};
use super::super::config::{Membership, Profile};
use super::super::decree::Decree;
use super::super::delay::Delay;
use super::super::message::{Append, Fetch, Message};
use super::super::node_map::NodeMap;
use super::super::recovery::Recovered;
use super::super::replay::StreamId;
use super::super::replication::Replication;
use super::super::stream::Stream;
use super::super::watermark::Watermark;
use super::super::{Bug, Planted, SyncMark};
use plimsoll_core::id::NodeId;
use plimsoll_core::lattice::Row;
use plimsoll_core::limits::APPEND_BYTES_MAX;
use plimsoll_core::time::{Hlc, Monotonic};
use plimsoll_core::transaction::Record;

/// One epoch's streams and rows, as one node has them.
#[derive(Clone, Debug, Hash)]
pub(super) struct Period {
    own: NodeId,
    membership: Membership,
    /// The stream of every coordinator. This node's own stream holds what it has issued.
    streams: NodeMap<Stream>,
    /// How far this node's own stream has been sent to every other member.
    replication: NodeMap<Replication>,
    watermark: Watermark,
    /// What this node lacks of every other coordinator's stream. It is empty at a node that stores
    /// nothing.
    lags: NodeMap<Lag>,
    relays: Relays,
    /// Rows or positions have changed since the watermark was last computed.
    is_changed: bool,
    stage: Stage,
    /// This node has restarted in the epoch. It never continues its own stream, and treats it like
    /// that of another node.
    is_resumed: bool,
    stores: bool,
}

/// How far the epoch has come at this node.
#[derive(Clone, Debug, Hash)]
enum Stage {
    /// Records come in and are acknowledged.
    Open,
    /// Nothing is taken in, and the row does not change.
    Fenced,
    /// The same, except that the node asks for what is missing up to the cut of this decree. It
    /// must hold that before it can accept the decree.
    Filling(Decree),
    /// The epoch has ended with this decree. The node asks for what is missing up to the cut.
    Ended(Decree),
}

/// What became of an append.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Appended {
    /// The epoch is fenced here.
    Fenced,
    /// The append joined on. These records are new, and must be persisted. There are none if the
    /// append was a promise, or if this node held the records already.
    Accepted(Vec<Arc<Record>>),
    /// Records before the append are missing.
    Gap,
}

impl Period {
    pub(super) fn new(own: NodeId, membership: Membership, start: Hlc) -> Self {
        let stream = |coordinator: &NodeId| (*coordinator, Stream::new(membership.epoch, *coordinator, start));
        let others = |nodes: &[NodeId]| nodes.iter().copied().filter(|node| *node != own).collect::<Vec<_>>();
        Self {
            own,
            streams: membership.coordinators.iter().map(stream).collect(),
            replication: others(&membership.members)
                .into_iter()
                .map(|peer| (peer, Replication::new(start)))
                .collect(),
            watermark: Watermark::new(membership.clone(), start),
            lags: others(&membership.coordinators)
                .into_iter()
                .filter(|_| stores(&membership, own))
                .map(|peer| (peer, Lag::default()))
                .collect(),
            relays: Relays::default(),
            is_changed: false,
            stage: Stage::Open,
            is_resumed: false,
            stores: stores(&membership, own),
            membership,
        }
    }

    /// The epoch as a restarted node finds it in its log. The versions hold everything up to
    /// `evaluated`. `ended_by` is the decree that has ended the epoch, if it has ended.
    pub(super) fn recover(
        own: NodeId,
        membership: Membership,
        start: Hlc,
        recovered: &Recovered,
        evaluated: Hlc,
        ended_by: Option<&Decree>,
    ) -> Self {
        let mut period = Self::new(own, membership, start);
        let epoch = period.membership.epoch;
        for (coordinator, stream) in period.streams.iter_mut() {
            let (records, held) = recovered.stream(epoch, *coordinator);
            let cut = ended_by.map_or(Hlc::MAX, |decree| decree.cut_of(*coordinator));
            let covered = recovered.covered(evaluated).min(cut).max(start);
            let records = &records[records.partition_point(|record| record.hlc <= covered)..];
            *stream = Stream::recovered(epoch, *coordinator, covered, records, held.max(evaluated));
            if ended_by.is_none() {
                stream.ended_below(recovered.ceiling());
            }
        }
        if period.stores() && period.membership.is_coordinator(own) {
            period.lags.add(own, Lag::default());
        }
        period.is_resumed = true;
        period.is_changed = true;
        period.watermark.resume(evaluated);
        period.own_row().flushed = evaluated;
        period
    }

    /// About how long a message of `peer` is on its way.
    pub(super) fn one_way(&self, peer: NodeId) -> Duration {
        let replication = self.replication.get(&peer);
        replication.map_or(Duration::ZERO, |replication| replication.delay().one_way())
    }

    /// How long `peer` is expected to take to acknowledge a record that is sent now.
    pub(super) fn acknowledges_in(&self, peer: NodeId, now: Monotonic) -> Duration {
        let replication = self.replication.get(&peer);
        replication
            .and_then(|replication| replication.expected(now))
            .unwrap_or(Duration::MAX)
    }

    /// Plants a bug: this node continues its own stream after a restart.
    pub(super) fn continue_stream(&mut self) {
        self.is_resumed = false;
        self.lags.remove(&self.own);
    }

    /// Whether this node holds the streams. Members do, and learners, which are neither members nor
    /// coordinators.
    pub(super) fn stores(&self) -> bool {
        self.stores
    }

    /// Makes this node hold no stream but its own. It still sends its row, and so gets the decrees.
    pub(super) fn store_nothing(&mut self) {
        self.stores = false;
        self.lags.clear();
        self.own_row();
    }

    /// Makes this node hold every stream, although it may be a coordinator and no member.
    pub(super) fn store_all(&mut self) {
        self.stores = true;
        for coordinator in self.streams.keys().filter(|node| *node != self.own || self.is_resumed) {
            self.lags.add(coordinator, Lag::default());
        }
    }

    /// Whether this node has restarted in the epoch. It then issues nothing more in it.
    pub(super) fn is_resumed(&self) -> bool {
        self.is_resumed
    }

    /// Whether the epoch is open here.
    pub(super) fn is_open(&self) -> bool {
        matches!(self.stage, Stage::Open)
    }

    pub(super) fn membership(&self) -> &Membership {
        &self.membership
    }

    pub(super) fn streams(&self) -> &NodeMap<Stream> {
        &self.streams
    }

    pub(super) fn watermark(&self) -> &Watermark {
        &self.watermark
    }

    /// How far this node's own stream has passed three stages: it is on this node's disk, it is on
    /// the disks of a majority, and it lies below the watermark. The second value is the
    /// coordinator for which the watermark last waited.
    pub(super) fn stages_passed(&self) -> ([Hlc; 3], Option<NodeId>) {
        let logged = self.streams.get(&self.own).map_or(Hlc::ZERO, Stream::durable);
        let replicated = self.watermark.stable(self.own);
        (
            [logged, replicated, self.watermark.watermark()],
            self.watermark.waited_for(),
        )
    }

    /// The highest bound that this node has promised; none if it issues nothing in the epoch.
    pub(super) fn promised(&self) -> Option<Hlc> {
        let own = self.streams.get(&self.own).filter(|_| !self.is_resumed);
        own.map(Stream::received)
    }

    /// The size of this node's own records that are held here.
    pub(super) fn own_bytes(&self) -> usize {
        self.streams.get(&self.own).map_or(0, Stream::bytes)
    }

    /// The size of this node's own records that a majority does not hold yet.
    pub(super) fn unstable_bytes(&self) -> usize {
        self.streams
            .get(&self.own)
            .map_or(0, |own| own.bytes_above(self.watermark.stable(self.own)))
    }

    /// The size of this node's own records above `flushed`.
    pub(super) fn kept_bytes(&self, flushed: Hlc) -> usize {
        self.streams.get(&self.own).map_or(0, |own| own.bytes_above(flushed))
    }

    /// The size of the records of all streams.
    pub(super) fn bytes(&self) -> usize {
        self.streams.values().map(Stream::bytes).sum()
    }

    /// Whether the epoch has ended, and its end lies at or below `bound`.
    pub(super) fn is_through(&self, bound: Hlc) -> bool {
        self.ended_by().is_some_and(|decree| decree.start <= bound)
    }

    /// Notes that the durable versions of this node hold everything up to `bound`, however much of
    /// the streams it held.
    pub(super) fn cover(&mut self, bound: Hlc) {
        let ended_by = self.ended_by().cloned();
        for (coordinator, stream) in self.streams.iter_mut() {
            let cut = ended_by.as_ref().map_or(Hlc::MAX, |decree| decree.cut_of(*coordinator));
            stream.cover(bound.min(cut));
        }
        self.watermark.resume(bound);
        self.is_changed = true;
    }

    /// Drops the oldest records at or below `through`, until `bytes` are dropped. Returns how many
    /// bytes were dropped.
    pub(super) fn drop_oldest(&mut self, bytes: usize, through: Hlc) -> usize {
        let mut dropped = 0;
        while dropped < bytes {
            let firsts = self
                .streams
                .values_mut()
                .filter_map(|stream| Some((stream.first_kept()?, stream)));
            let droppable = firsts.filter(|(first, stream)| *first <= through.min(stream.durable()));
            let Some((first, stream)) = droppable.min_by_key(|(first, _)| *first) else {
                break;
            };
            let before = stream.bytes();
            stream.drop_through(first);
            dropped += before - stream.bytes();
        }
        dropped
    }

    /// Appends to this node's own stream: a record at `upto`, or a promise.
    pub(super) fn issue(&mut self, record: Option<&Arc<Record>>, upto: Hlc, mark: SyncMark) {
        let own = self.own_stream();
        own.extend(record.map_or(&[][..], std::slice::from_ref), upto, mark);
    }

    /// Makes a promise on this node's own stream that lies `ahead_ms` ahead of the clock.
    pub(super) fn promise(&mut self, upto: Hlc, ahead_ms: u32, mark: SyncMark) {
        self.own_stream().promise(upto, ahead_ms, mark);
    }

    /// This node's own stream, to extend it.
    fn own_stream(&mut self) -> &mut Stream {
        let (own, epoch) = (self.own, self.membership.epoch);
        assert!(self.is_open(), "I-4: {own} issues in {epoch}, which is fenced");
        assert!(
            !self.is_resumed,
            "I-1: {own} continues its stream of {epoch} after a restart"
        );
        self.streams.get_mut(&own).expect("only a coordinator issues")
    }

    /// Takes in an append of this epoch. The stream must be one that this node does not issue
    /// itself.
    pub(super) fn on_append(&mut self, from: NodeId, mut append: Append, mark: SyncMark, now: Monotonic) -> Appended {
        let coordinator = append.coordinator;
        match &self.stage {
            Stage::Open => {}
            Stage::Fenced => return Appended::Fenced,
            Stage::Filling(decree) | Stage::Ended(decree) => {
                let cut = decree.cut_of(coordinator);
                append.records.retain(|record| record.hlc <= cut);
                append.upto = append.upto.min(cut);
                if append.prev > append.upto {
                    return Appended::Fenced;
                }
            }
        }
        let stream = self
            .streams
            .get_mut(&coordinator)
            .expect("the caller has checked the coordinator");
        let lag = self
            .lags
            .get_mut(&coordinator)
            .expect("the caller has checked that it is another's stream");
        if from == coordinator {
            lag.on_direct(now);
        }
        let held = stream.received();
        match stream.accept(append, mark) {
            Ok(new) => {
                if let Stage::Filling(decree) | Stage::Ended(decree) = &self.stage {
                    let (cut, received) = (decree.cut_of(coordinator), stream.received());
                    assert!(
                        received <= cut.max(held),
                        "I-4: the stream of {coordinator} grows to {received}, past its cut {cut}"
                    );
                }
                if stream.received() > held {
                    self.is_changed = true;
                    if from != coordinator {
                        lag.on_relayed(from);
                    }
                }
                Appended::Accepted(new)
            }
            Err(gap) => {
                lag.on_gap(from, gap.upto, now);
                Appended::Gap
            }
        }
    }

    /// Takes in a row of this epoch and of another node. Returns whether records may now be sent to
    /// that node which have waited for its acknowledgement.
    pub(super) fn on_row(&mut self, row: Row, now: Monotonic, profile: &Profile) -> bool {
        let mut has_opened = false;
        if let Some(replication) = self.replication.get_mut(&row.node) {
            let own = self.streams.get(&self.own);
            let is_full = |replication: &Replication| own.is_some_and(|own| replication.is_window_full(own));
            let was_full = is_full(replication);
            replication.on_acknowledged(row.position(self.own), now, profile);
            has_opened = was_full && !is_full(replication);
        }
        self.watermark.join(row);
        self.is_changed = true;
        has_opened
    }

    /// Serves a request of `from` for a stream of this epoch: this node's own one, or one that it
    /// holds.
    pub(super) fn on_fetch(&mut self, from: NodeId, fetch: &Fetch, now: Monotonic, profile: &Profile) {
        let replication = self.replication.get_mut(&from);
        if let Some(replication) = replication.filter(|_| fetch.coordinator == self.own && !self.is_resumed) {
            replication.on_asked(fetch.after);
        } else if self.streams.contains_key(&fetch.coordinator) {
            self.relays
                .on_asked(from, fetch.coordinator, fetch.after, now.plus(profile.relay_for));
        }
    }

    /// Notes that everything up to `mark` is durable. Returns whether records became durable.
    pub(super) fn on_persisted(&mut self, mark: SyncMark) -> bool {
        // Every stream must get the mark, so this must not stop at the first one.
        self.streams
            .values_mut()
            .fold(false, |any, stream| stream.on_persisted(mark) | any)
    }

    /// Raises this node's own row to what is durably held, but not above `ceiling`, nor above what
    /// `logged` allows for a coordinator.
    ///
    /// Returns the lowest position that was left and the highest that was reached, if any rose.
    pub(super) fn raise_positions(
        &mut self,
        ceiling: Hlc,
        logged: impl Fn(NodeId) -> Hlc,
        planted: Planted,
    ) -> Option<(Hlc, Hlc)> {
        let is_open = self.is_open() || planted.is(Bug::LateSyncRaisesFencedRow);
        if !self.membership.is_member(self.own) || !is_open {
            return None;
        }
        let row = self.watermark.own_row(self.own);
        let (mut left, mut reached) = (Hlc::MAX, Hlc::ZERO);
        for (coordinator, stream) in self.streams.iter() {
            let durable = stream.durable();
            let position = match stream.ended_at() {
                // After a restart, the ceiling stands for the last promise.
                Some(ended_at) if durable == Hlc::MAX && ended_at <= ceiling => durable,
                _ => durable.min(ceiling),
            };
            let (before, position) = (row.position(*coordinator), position.min(logged(*coordinator)));
            if position > before {
                (left, reached) = (left.min(before), reached.max(position));
                row.raise_position(*coordinator, position);
                self.is_changed = true;
            }
        }
        (left < reached).then_some((left, reached))
    }

    /// This node's own row, to change its other fields.
    pub(super) fn own_row(&mut self) -> &mut Row {
        self.watermark.own_row(self.own)
    }

    /// Computes the watermark if anything has changed, and notes which streams reach further
    /// elsewhere. Returns whether the watermark went up.
    pub(super) fn advance(&mut self, now: Monotonic) -> bool {
        if !std::mem::take(&mut self.is_changed) {
            return false;
        }
        for (coordinator, lag) in self.lags.iter_mut() {
            let furthest = match &self.stage {
                Stage::Open => self.watermark.furthest(*coordinator),
                Stage::Fenced => Hlc::ZERO,
                Stage::Filling(decree) | Stage::Ended(decree) => decree.cut_of(*coordinator),
            };
            lag.on_progress(furthest, self.streams[coordinator].received(), now);
        }
        self.is_open() && self.watermark.advance()
    }

    /// Drops records at or below `through` that every member has flushed, after a batch of
    /// `evaluated` records.
    ///
    /// A flush releases the records of seconds, and to free them at once would stop the node for a
    /// tenth of a second. So while records come, only some more are dropped than have come.
    pub(super) fn drop_through(&mut self, through: Hlc, evaluated: usize) {
        const MORE: usize = 128;
        let through = through.min(self.watermark.flushed_by_all());
        for stream in self.streams.values_mut() {
            let last = stream.kept_behind(2 * evaluated + MORE).filter(|_| evaluated > 0);
            stream.drop_through(last.map_or(through, |last| last.min(through)));
        }
    }

    /// Does what is due: adds peers that must be sent records again to `hurry`, and requests for
    /// missing parts to `fetches`.
    ///
    /// `later` are the members of later epochs. They hold everything of an epoch that has ended, or
    /// can say that it is gone.
    pub(super) fn on_time(
        &mut self,
        now: Monotonic,
        profile: &Profile,
        later: &[NodeId],
        hurry: &mut Vec<NodeId>,
        fetches: &mut Vec<(StreamId, Vec<NodeId>)>,
    ) {
        let is_open = self.is_open();
        let decree = match &self.stage {
            Stage::Open | Stage::Fenced => None,
            Stage::Filling(decree) | Stage::Ended(decree) => Some(decree),
        };
        let goes_on = |member: &NodeId| decree.is_some_and(|decree| decree.coordinators.contains(member));
        for (peer, replication) in self.replication.iter_mut() {
            if is_open && replication.on_time(now, profile) {
                hurry.push(*peer);
            }
        }
        for (coordinator, lag) in self.lags.iter_mut().filter(|(_, lag)| lag.is_waiting()) {
            let patience = patience(self.replication.get(coordinator), profile);
            let holders = || {
                let mut holders = if is_open {
                    self.watermark
                        .holders(*coordinator, self.streams[coordinator].received())
                } else {
                    // At the end of an epoch rows do not change, so they do not show the holders.
                    let mut members = self.membership.members.clone();
                    members.extend(later.iter().filter(|node| !self.membership.is_member(**node)));
                    // A member that the decree removes from the coordinators is probably dead.
                    members.sort_by_key(|member| !goes_on(member));
                    members
                };
                holders.retain(|holder| *holder != self.own);
                holders
            };
            let asked = lag.on_time(now, holders, patience, profile);
            if asked.is_empty() {
                continue;
            }
            if is_open && let Some(relay) = asked.iter().find(|peer| *peer != coordinator) {
                lag.on_relay_asked(*relay, now, profile);
            }
            let stream = StreamId {
                epoch: self.membership.epoch,
                coordinator: *coordinator,
            };
            fetches.push((stream, asked));
        }
    }

    /// Notes that a piece from a peer's log has extended the stream of `coordinator`.
    pub(super) fn on_replayed(&mut self, coordinator: NodeId, now: Monotonic) {
        if let Some(lag) = self.lags.get_mut(&coordinator) {
            lag.on_replayed(now);
        }
    }

    /// When [`Period::on_time`] may next have something to do.
    pub(super) fn wake_at(&self, profile: &Profile) -> Monotonic {
        let retransmit = self
            .replication
            .values()
            .map(Replication::retransmit_at)
            .filter(|_| self.is_open())
            .min();
        let lags = self
            .lags
            .iter()
            .filter(|(_, lag)| lag.is_waiting())
            .map(|(coordinator, lag)| lag.wake_at(patience(self.replication.get(coordinator), profile), profile));
        lags.chain(retransmit).min().unwrap_or(Monotonic::NEVER)
    }

    /// The peers to which the stream of `coordinator` is relayed.
    pub(super) fn relay_peers(&self, coordinator: NodeId) -> impl Iterator<Item = NodeId> {
        self.relays.peers_for(coordinator)
    }

    /// Adds the messages that are due for `peer` to `messages`. Returns whether more remains than
    /// fits into one frame.
    pub(super) fn messages_for(
        &mut self,
        peer: NodeId,
        now: Monotonic,
        profile: &Profile,
        messages: &mut Vec<Message>,
    ) -> bool {
        let mut has_more = false;
        let own = self.streams.get(&self.own).filter(|_| !self.is_resumed);
        if let (Some(own), Some(replication)) = (own, self.replication.get_mut(&peer))
            && !replication.is_window_full(own)
        {
            replication.skip_acknowledged(own);
            let append = replication.next_append(own, now, profile);
            let end = own.end(&append);
            messages.extend([append].into_iter().chain(end).map(Message::Append));
            has_more |= replication.has_more(own.last_record());
        }
        messages.extend(self.watermark.matrix().row(self.own).cloned().map(Message::Row));
        let relayed = self.relays.relayed_to(peer, now);
        let mut relayed_bytes = 0;
        for (coordinator, (asked, sent)) in &relayed {
            if relayed_bytes >= APPEND_BYTES_MAX {
                // Each piece holds at least one record. Many large ones do not fit into one frame.
                has_more = true;
                break;
            }
            let stream = &self.streams[coordinator];
            // Only members acknowledge.
            let acknowledged = self.watermark.matrix().row(peer).map(|row| row.position(*coordinator));
            if acknowledged.is_some_and(|acknowledged| stream.is_window_full(acknowledged.max(*asked), *sent)) {
                continue;
            }
            let append = stream.piece(*sent, APPEND_BYTES_MAX / relayed.len());
            let reached = append.records.last().map_or(append.prev, |record| record.hlc);
            has_more |= reached < stream.last_record();
            relayed_bytes += append.records.iter().map(|record| record.weight()).sum::<usize>();
            self.relays.on_sent(peer, *coordinator, reached);
            let end = stream.end(&append);
            messages.extend([append].into_iter().chain(end).map(Message::Append));
            messages.extend(self.watermark.matrix().row(*coordinator).cloned().map(Message::Row));
        }
        has_more
    }
}

/// The first piece of a stream after this position, and the end if it is the last one.
fn pieces(stream: &Stream, after: Hlc) -> impl Iterator<Item = Append> {
    let piece = stream.piece(after, APPEND_BYTES_MAX);
    let end = stream.end(&piece);
    [piece].into_iter().chain(end)
}

fn stores(membership: &Membership, node: NodeId) -> bool {
    membership.is_member(node) || !membership.is_coordinator(node)
}

/// How long an answer of a coordinator may take, as measured when this node's own stream is sent to
/// it.
fn patience(replication: Option<&Replication>, profile: &Profile) -> Duration {
    let margin = profile.active_tick * 4;
    replication.map_or_else(
        || Delay::default().patience(margin),
        |replication| replication.delay().patience(margin),
    )
}
