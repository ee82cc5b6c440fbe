//! Fetches of records that their holder no longer has in memory, on both sides.
//!
//! The holder has its driver read a piece from the log, and says that the records are gone only if
//! there is none. The lagging node then turns to a snapshot. `catchup` says when a stream is
//! overdue, and `replay` which peer's log is asked. See `docs/internals/protocol.md#catching-up`.

use super::super::message::{Append, Fetch, Gone, Message};
use super::super::replay::{Overdue, Replay, SourceHealth, StreamId};
use super::super::{Effect, RecordsRequest};
use super::period::Period;
use super::{Epochs, GroupState, Node, Process};
use plimsoll_core::id::{Epoch, NodeId};
use plimsoll_core::limits::APPEND_BYTES_MAX;
use plimsoll_core::time::{Hlc, Monotonic, Now};

/// The side of the holder.
impl GroupState {
    /// How far this node has dropped the stream from memory, if the fetch begins in that part.
    /// `None` if memory serves the fetch, or if this node never had the stream.
    pub(super) fn dropped_through(&self, fetch: &Fetch) -> Option<Hlc> {
        let oldest = self.epochs.periods().next().expect("the current one at least");
        let oldest = oldest.membership().epoch;
        let through = if fetch.epoch < oldest {
            self.epochs.decrees.iter().find(|decree| decree.epoch == oldest)?.start
        } else {
            let period = self.epochs.period_of(fetch.epoch)?;
            let dropped = period.streams().get(&fetch.coordinator)?.dropped();
            if fetch.after >= dropped {
                return None;
            }
            dropped.min(self.evaluated())
        };
        if !self.logs_records() {
            // A front drops its records while the members still have them, and it has no snapshot.
            let (node, epoch) = (self.config.id, fetch.epoch);
            tracing::debug!(%node, %epoch, "a front ignores a fetch of records that it has dropped");
            return None;
        }
        Some(through)
    }

    /// Has the driver read the log for a fetch that memory cannot serve.
    pub(super) fn serve_from_log(&mut self, to: NodeId, fetch: Fetch, dropped_through: Hlc, effects: &mut Vec<Effect>) {
        assert!(self.logs_records(), "only a replica has records in its log");
        let request = RecordsRequest {
            to,
            settled_upto: self.settled_upto(&fetch),
            fetch,
            dropped_through,
        };
        if request.settled_upto > request.fetch.after {
            effects.push(Effect::ServeRecords(request));
        } else {
            self.say_gone(&request);
        }
    }

    /// How far the stream is durable here, with no record that a decree could void (I-1).
    fn settled_upto(&self, fetch: &Fetch) -> Hlc {
        let flushed = self.flushed();
        let Some(end) = self.epochs.decrees.iter().find(|decree| decree.ends() == fetch.epoch) else {
            return flushed;
        };
        // The log may still have records above the cut, which are void.
        let cut = end.cut_of(fetch.coordinator);
        if end.start <= flushed { cut } else { cut.min(flushed) }
    }

    /// Answers a fetch with what the driver has found in the log.
    pub(super) fn on_records_served(
        &mut self,
        process: &Process,
        raw: Now,
        request: &RecordsRequest,
        piece: Option<Append>,
        effects: &mut Vec<Effect>,
    ) {
        let Some(piece) = piece else {
            return self.say_gone(request);
        };
        assert_eq!(piece.prev, request.fetch.after, "a piece begins where it was asked for");
        assert!(
            piece.upto <= request.settled_upto,
            "I-1: only settled records are served"
        );
        if !self.may_send(process) {
            return;
        }
        // The piece gets a frame of its own, because those of several streams may not fit into one.
        let mut messages = Vec::from_iter(self.introduction(process, request.to, raw));
        messages.push(Message::Logged(piece));
        effects.push(Effect::Send {
            to: request.to,
            messages,
        });
    }

    fn say_gone(&mut self, request: &RecordsRequest) {
        if !self.logs_records() {
            // The replica was given up during the read, so it could not serve the snapshot.
            return;
        }
        let gone = Gone {
            epoch: request.fetch.epoch,
            coordinator: request.fetch.coordinator,
            through: request.dropped_through,
        };
        self.say(request.to, Message::Gone(gone));
    }
}

/// The side of the lagging node.
impl GroupState {
    /// Asks for a stream that is overdue, at `holders` unless it comes from a peer's log.
    pub(super) fn on_fetch_due(&mut self, process: &Process, now: Monotonic, stream: StreamId, holders: &[NodeId]) {
        let fetch = self.fetch_of(stream);
        let Some(source) = self.replica.replay.as_ref().map(Replay::source) else {
            return self.ask(holders, &fetch);
        };
        let health = SourceHealth {
            is_up: self.health(process, source, now).is_heard() && self.other_members().contains(&source),
            one_way: self.one_way(process, source),
        };
        let replay = self.replica.replay.as_mut().expect("it has a source");
        match replay.on_overdue(stream, fetch.bytes_max > 0, health, now) {
            Overdue::AskHolder => self.ask(holders, &fetch),
            Overdue::Wait => {}
            Overdue::AskSource => self.ask_source(stream, fetch, now),
            Overdue::SourceLost => {
                tracing::info!(node = %self.config.id, from = %source, "the peer that served its log is gone; trying another");
                self.replica.replay = None;
                self.ask(holders, &fetch);
            }
        }
    }

    /// Asks the source for the next piece of each stream for which there is capacity.
    pub(super) fn continue_replay(&mut self, now: Monotonic) {
        let Some(replay) = self.replica.replay.as_mut().filter(|replay| replay.is_under_way()) else {
            return;
        };
        replay.forget_caught_up(|stream| self.epochs.incomplete_at(stream));
        if !replay.is_under_way() && replay.has_been_answered() {
            tracing::info!(node = %self.config.id, from = %replay.source(), "caught up from a peer's log");
        }
        for stream in replay.due() {
            let fetch = self.fetch_of(stream);
            if fetch.bytes_max > 0 {
                self.ask_source(stream, fetch, now);
            }
        }
    }

    /// Asks the sender of a snapshot first for what follows it. That peer has retained its log
    /// above the snapshot, while others may have dropped the records that were written during the
    /// transfer.
    pub(super) fn replay_from(&mut self, sender: NodeId) {
        let mut replay = Replay::new(sender);
        for period in self.epochs.periods() {
            for (stream, _) in self.incomplete_streams(period) {
                replay.add(stream);
            }
        }
        self.replica.replay = Some(replay);
    }

    /// Takes in a piece from the log of `from`, and makes the request for the next one due.
    pub(super) fn on_logged(
        &mut self,
        process: &mut Process,
        now: Now,
        from: NodeId,
        piece: Append,
        effects: &mut Vec<Effect>,
    ) {
        let stream = StreamId {
            epoch: piece.epoch,
            coordinator: piece.coordinator,
        };
        let Some(received) = self.epochs.incomplete_at(stream) else {
            // The rest of the stream has come from elsewhere.
            return;
        };
        if self.replica.transfer.is_pending() {
            // The snapshot replaces these records, and its sender serves those that follow.
            return;
        }
        let asked_after = piece.prev;
        // Without capacity the piece is dropped. It still counts as an answer, so it is asked for
        // again as soon as evaluation has freed memory.
        if piece.upto > piece.prev && self.capacity_for(stream) > 0 {
            self.on_message(process, now, from, Message::Append(piece), effects);
            if self.epochs.incomplete_at(stream) == Some(received) {
                // The piece is a second copy, or it was refused, for example in a fenced epoch.
                // Another request at once would have it read and refused in a tight loop.
                return;
            }
            let period = self.epochs.period_of_mut(stream.epoch);
            let period = period.expect("an append ends no epoch");
            period.on_replayed(stream.coordinator, now.monotonic);
        }

        // The source of an earlier lag retains nothing for this node any more.
        let replay = &mut self.replica.replay;
        replay.take_if(|replay| !replay.is_under_way() && replay.source() != from);
        let replay = replay.get_or_insert_with(|| Replay::new(from));
        if replay.source() == from {
            replay.on_answer(stream, asked_after, now.monotonic);
        } else {
            replay.add(stream);
        }
    }

    /// Begins to ask for a snapshot, if this node really lacks what `from` has dropped, and no
    /// other peer retains it.
    pub(super) fn on_gone(&mut self, from: NodeId, gone: &Gone) {
        let Some(stream) = self.lacking(gone) else {
            // The message is old.
            return;
        };
        if let Some(replay) = &mut self.replica.replay
            && replay.source() != from
        {
            // Under load, a snapshot from `from` could be outdated again by the time it has come.
            // If the source is lost instead, the next fetch brings this message again.
            replay.add(stream);
            return;
        }
        if !self.replica.transfer.is_pending() {
            tracing::info!(node = %self.config.id, %from, through = %gone.through, "requesting a snapshot: peers no longer have the log records that this node needs");
        }
        self.replica.replay = None;
        self.replica.transfer.begin(from, gone.through);
    }

    /// The stream of which `gone` speaks, if this node needs records that it names.
    fn lacking(&self, gone: &Gone) -> Option<StreamId> {
        if self.replica.quarantine.is_some() || !self.epochs.period.stores() || self.evaluated() >= gone.through {
            return None;
        }
        let stream = StreamId {
            epoch: gone.epoch,
            coordinator: gone.coordinator,
        };
        if self.epochs.incomplete_at(stream)? >= gone.through {
            return None;
        }
        Some(stream)
    }

    fn ask_source(&mut self, stream: StreamId, fetch: Fetch, now: Monotonic) {
        let replay = self.replica.replay.as_mut().expect("only a replay has a source");
        replay.on_asked(stream, fetch.after, now);
        let source = replay.source();
        self.ask(&[source], &fetch);
    }

    fn ask(&mut self, peers: &[NodeId], fetch: &Fetch) {
        tracing::trace!(node = %self.config.id, ?peers, ?fetch, "fetching a part of a stream");
        for peer in peers {
            self.counters.fetches += 1;
            self.say(*peer, Message::Fetch(fetch.clone()));
        }
    }

    /// The request for what follows the part of a stream that is held here.
    fn fetch_of(&self, stream: StreamId) -> Fetch {
        let period = self.epochs.period_of(stream.epoch);
        let period = period.expect("only streams of the epochs in memory are fetched");
        Fetch {
            epoch: stream.epoch,
            coordinator: stream.coordinator,
            after: period.streams()[&stream.coordinator].received(),
            bytes_max: self.capacity_for(stream) as u32,
        }
    }

    /// How many bytes of a stream this node can take from a log now.
    fn capacity_for(&self, stream: StreamId) -> usize {
        if self.replica.transfer.is_pending() || self.replica.quarantine.is_some() {
            // The records would never be evaluated.
            return 0;
        }
        // Epochs are evaluated in order, so the records of a later one would only fill the memory.
        let is_awaited =
            |period: &&Period| period.membership().epoch == stream.epoch || !period.is_through(self.evaluated());
        let awaited = self.epochs.periods().filter(is_awaited);
        let mut epochs = awaited.map(|period| self.incomplete_streams(period));
        let oldest = epochs.find(|streams| !streams.is_empty()).unwrap_or_default();
        let Some((_, received)) = oldest.iter().find(|(incomplete, _)| *incomplete == stream) else {
            return 0;
        };
        let allowance = &self.replica.allowance;
        if self.epochs.has_above(self.evaluated(), allowance.records_bytes) {
            // Only evaluation frees memory, and it waits for the stream that is furthest behind.
            // So that stream may exceed the bound, unless evaluation has work without it.
            let is_furthest_behind = oldest.iter().all(|(_, other)| other >= received);
            let is_swamped = if stream.epoch == self.membership().epoch {
                self.is_swamped_by(stream.coordinator)
            } else {
                self.is_swamped()
            };
            if !is_furthest_behind || is_swamped {
                return 0;
            }
        }
        (allowance.fetched_bytes / oldest.len()).clamp(1, APPEND_BYTES_MAX)
    }

    /// The streams of an epoch that this node may have to fetch, each with how far it is held.
    fn incomplete_streams(&self, period: &Period) -> Vec<(StreamId, Hlc)> {
        let epoch = period.membership().epoch;
        let mut streams = Vec::new();
        for (&coordinator, _) in period.streams().iter() {
            let is_issued_here = coordinator == self.config.id && !period.is_resumed();
            if !period.stores() || is_issued_here {
                continue;
            }
            let stream = StreamId { epoch, coordinator };
            if let Some(received) = self.epochs.incomplete_at(stream) {
                streams.push((stream, received));
            }
        }
        streams
    }
}

impl Epochs {
    fn period_of(&self, epoch: Epoch) -> Option<&Period> {
        self.periods().find(|period| period.membership().epoch == epoch)
    }

    fn period_of_mut(&mut self, epoch: Epoch) -> Option<&mut Period> {
        let mut periods = self.ended.iter_mut().chain([&mut self.period]);
        periods.find(|period| period.membership().epoch == epoch)
    }

    /// How far a stream is held; `None` if it is held up to its end, or is not in memory.
    fn incomplete_at(&self, stream: StreamId) -> Option<Hlc> {
        let period = self.period_of(stream.epoch)?;
        let received = period.streams().get(&stream.coordinator)?.received();
        let end = period
            .ended_by()
            .map_or(Hlc::MAX, |decree| decree.cut_of(stream.coordinator));
        if received >= end {
            return None;
        }
        Some(received)
    }
}

/// For a driver whose peers ask a log by a message of their own.
impl Node {
    /// How far the stream may be served from the log.
    pub fn settled_upto(&self, fetch: &Fetch) -> Hlc {
        self.state.settled_upto(fetch)
    }

    /// The request for the records that `gone` names, if this node needs them.
    pub fn fetch_for(&self, gone: &Gone) -> Option<Fetch> {
        let stream = self.state.lacking(gone)?;
        Some(self.state.fetch_of(stream))
    }
}
