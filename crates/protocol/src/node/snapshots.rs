//! Snapshots, as one node takes part in them: what it keeps for others, and what follows here
//! when another replica's state was installed.
//!
//! `transfer` decides which node to ask, and when. The driver decides what a checkpoint contains.
//! See `docs/internals/protocol.md#catching-up`, and I-14 for the limit on what a node keeps.

use super::super::message::{Message, SnapshotChunk, SnapshotRequest};
use super::super::transfer::Step;
use super::super::{ChunkTaken, Doubt, Effect, LogEntry, Reply};
use super::{GroupState, Process};
use plimsoll_core::id::{Epoch, NodeId};
use plimsoll_core::time::{Hlc, Now};

impl GroupState {
    /// Has a piece of a snapshot sent to `from`, if this node has a snapshot that `from` can use.
    pub(super) fn on_snapshot_request(&mut self, from: NodeId, request: SnapshotRequest, effects: &mut Vec<Effect>) {
        let is_of_use = self.replica.quarantine.is_none() && self.flushed() > request.above;
        if is_of_use {
            self.counters.chunks_served += 1;
            effects.push(Effect::ServeChunk {
                to: from,
                epoch: self.membership().epoch,
                request,
            });
        }
    }

    /// Sends the piece that was read for `to`, in a frame of its own.
    pub(super) fn on_chunk_served(
        &self,
        process: &Process,
        raw: Now,
        to: NodeId,
        epoch: Epoch,
        bytes: Vec<u8>,
        effects: &mut Vec<Effect>,
    ) {
        if self.may_send(process) {
            let mut messages = Vec::with_capacity(2);
            messages.extend(self.introduction(process, to, raw));
            // The state may rest on a decree that was installed since the request, and the receiver
            // must not pass a voided record without knowing that.
            let epoch = epoch.max(self.membership().epoch);
            messages.push(Message::SnapshotChunk(SnapshotChunk { epoch, bytes }));
            effects.push(Effect::Send { to, messages });
        }
    }

    pub(super) fn on_chunk_taken(&mut self, now: Now, taken: ChunkTaken) {
        let others = self.other_members();
        self.replica.transfer.on_taken(taken, &others, now.monotonic);
    }

    /// Does what is due in the transfer of a snapshot to this node.
    pub(super) fn proceed_with_transfer(&mut self, process: &Process, now: Now, effects: &mut Vec<Effect>) {
        if !self.takes_snapshots() || !self.replica.transfer.is_pending() {
            return;
        }
        let others = self.other_members();
        // A replica that has diverged may have wrong results of everything that it was handed.
        let evaluated = match self.replica.quarantine {
            Some(_) => self.replica.evaluation.bound_out(),
            None => self.evaluated(),
        };
        let above = self.replica.transfer.useful_above(evaluated);
        let mut heard = others.clone();
        heard.retain(|member| self.health(process, *member, now.monotonic).is_heard());
        let is_heard = |member| heard.contains(&member);
        while let Some(step) =
            self.replica
                .transfer
                .on_time(evaluated, &others, is_heard, now.monotonic, &self.config.profile)
        {
            match step {
                Step::Ask { from, bound, cursor } => {
                    let request = SnapshotRequest {
                        epoch: self.membership().epoch,
                        above,
                        bound,
                        cursor,
                    };
                    self.say(from, Message::SnapshotRequest(request));
                }
                Step::Note(bound) => {
                    // This entry must come before the versions change. After that, the records in
                    // the log are no prefix any more.
                    self.log.push(LogEntry::Covered { bound });
                    self.replica.last_snapshot = self.replica.last_snapshot.max(bound);
                    self.replica.transfer.on_noted(process.mark);
                }
                Step::Restore(bound) => {
                    if !self.replica.evaluation.begin_restoring() {
                        return;
                    }
                    self.replica.transfer.on_restoring();
                    effects.push(Effect::Restore { bound });
                }
                Step::Discard => effects.push(Effect::DiscardChunks),
            }
        }
    }

    /// Notes that the versions are those of another replica at `bound`. Everything up to there
    /// counts as evaluated and held.
    pub(super) fn on_restored(&mut self, process: &mut Process, bound: Hlc, effects: &mut Vec<Effect>) {
        let node = self.config.id;
        tracing::info!(%node, %bound, "resuming from a snapshot");
        let sender = self.replica.transfer.source();
        self.replica.transfer.on_restored(bound);
        self.replica.evaluation.on_restored(bound);
        self.end_rebuild();
        process.declarations.on_blocked(None);
        self.counters.snapshots_installed += 1;
        self.epochs.forget_ended_through(bound);
        for period in self.epochs.ended.iter_mut().chain([&mut self.epochs.period]) {
            period.cover(bound);
        }
        let row = self.epochs.period.own_row();
        row.flushed = row.flushed.max(bound);
        if self.replica.quarantine.is_none() {
            self.front.forwarding.start_over(self.last_step);
            let doubts = self.front.submissions.cover(bound);
            effects.extend(doubts.map(|request| Reply::Unknown(Doubt::CoveredBySnapshot { node, bound }).to(request)));
        }
        self.replay_from(sender.expect("the transfer was under way"));
        self.raise_positions(process);
        self.links.schedule.hurry_all();
    }

    /// Drops the oldest records that this node has flushed, while it keeps more than it should.
    /// Other nodes may still need them.
    pub(super) fn make_room(&mut self) {
        let (before, mut excess) = (self.epochs.records_bytes_kept(), self.excess_bytes());
        if excess == 0 {
            return;
        }
        let flushed = self.flushed().min(self.evaluated());
        while excess > 0
            && let Some(period) = self.epochs.ended.pop_front_if(|period| period.is_through(flushed))
        {
            excess = excess.saturating_sub(period.bytes());
        }
        for period in self.epochs.ended.iter_mut().chain([&mut self.epochs.period]) {
            excess = excess.saturating_sub(period.drop_oldest(excess, flushed));
        }
        self.counters.bytes_dropped_for_room += (before - self.epochs.records_bytes_kept()) as u64;
    }

    /// Records above this bound are kept, even if every member has flushed them.
    pub(super) fn droppable(&self) -> Hlc {
        self.evaluated().min(self.needed_by_learners().unwrap_or(Hlc::MAX))
    }

    /// How far the versions of this node are known to be durable.
    pub(super) fn flushed(&self) -> Hlc {
        let row = self.epochs.period.watermark().matrix().row(self.config.id);
        row.map_or(Hlc::ZERO, |row| row.flushed)
    }

    /// The other nodes that hold the data, ascending.
    pub(super) fn other_members(&self) -> Vec<NodeId> {
        let leaver = self.epochs.moves.leaver();
        let members = self.membership().members.iter().copied().chain(leaver);
        let mut others: Vec<_> = members.filter(|member| *member != self.config.id).collect();
        others.sort_unstable();
        others
    }
}
