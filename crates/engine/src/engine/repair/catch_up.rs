//! Serves the log on disk to peers that need records which are no longer in memory.
//!
//! The protocol hands over each such fetch as a [`RecordsRequest`], and sends the answer. This file
//! decides whether the log serves the request, and has the reader read the piece, because the event
//! loop never waits for the disk. See `docs/internals/protocol.md#catching-up`.

use super::healing::Healing;
use super::retention::Retention;
use crate::engine::admission::resources::Resources;
use crate::engine::context::Context;
use crate::engine::legacy::records;
use crate::engine::messages::{DiskRead, Effect, Question, ReaderRepair};
use plimsoll_core::id::GroupId;
use plimsoll_core::time::Now;
use plimsoll_protocol::message::Append;
use plimsoll_protocol::{Input, RecordsRequest};

/// So many reads of the log may wait at the reader, which also answers the reads of clients.
const READS_MAX: usize = 64;

/// The reads of the log for peers that are catching up.
#[derive(Debug, Default)]
pub(crate) struct CatchUp {
    /// How many the reader has not answered.
    reads_pending: usize,
}

impl CatchUp {
    /// Answers a peer's request for records of a group, or has the reader read them.
    pub(super) fn on_request<C>(
        &mut self,
        cx: &mut Context,
        (resources, retention, healing): (&Resources<C>, &mut Retention, &Healing),
        group: GroupId,
        request: RecordsRequest,
        now: Now,
        effects: &mut Vec<Effect<C>>,
    ) {
        let (peer, fetch) = (request.to, &request.fetch);
        assert!(
            fetch.after < request.settled_upto,
            "I-1: only settled records are served"
        );

        let has_records = cx
            .damage()
            .archive()
            .is_some_and(|log| log.is_complete_above(group, fetch.after));
        // A replica that has lost its rows can send no snapshot, and may be waiting for one from
        // this very peer.
        let has_lost_rows = healing.damage_of(group).is_some_and(|condition| condition.is_lost);
        if !has_records || cx.holder(group).is_none() {
            // The log was pruned, or a snapshot has left a hole in it, or the replica is
            // quarantined. A refusal would make the peer wait for a snapshot from here, whereas
            // silence lets it ask the next member.
            if !has_lost_rows {
                answer(cx, group, request, None, now, effects);
            }
            return;
        }
        if !has_lost_rows && !retention.may_replay(cx, resources, (group, peer), fetch.after, now.monotonic) {
            // The peer lacks so much that a snapshot is quicker.
            return answer(cx, group, request, None, now, effects);
        }
        if fetch.bytes_max == 0 {
            // The peer has no capacity now. It gets no lease for that, or a replica whose
            // evaluation is stuck would keep this log from ever being pruned.
            let piece = fetch.empty_piece();
            return answer(cx, group, request, Some(piece), now, effects);
        }
        if self.reads_pending >= READS_MAX {
            // The peer asks again after a timeout. A refusal would make it fetch a snapshot.
            return;
        }

        retention.on_records_asked((group, peer), fetch, now.monotonic);
        self.reads_pending += 1;
        let read = DiskRead::Records(group, request);
        effects.push(Effect::Ask(Question::Repair(ReaderRepair(read))));
    }

    /// Takes the piece that the reader has read. There is none if the log is damaged there, or if a
    /// prune has overtaken the read.
    pub(super) fn on_read<C>(
        &mut self,
        cx: &mut Context,
        group: GroupId,
        request: RecordsRequest,
        piece: Option<Append>,
        now: Now,
        effects: &mut Vec<Effect<C>>,
    ) {
        assert!(self.reads_pending > 0, "each read is answered once");
        self.reads_pending -= 1;
        answer(cx, group, request, piece, now, effects);
    }
}

/// Has the piece sent to the peer. Without one, the peer hears that the records are gone.
fn answer<C>(
    cx: &mut Context,
    group: GroupId,
    request: RecordsRequest,
    piece: Option<Append>,
    now: Now,
    effects: &mut Vec<Effect<C>>,
) {
    if records::are_asked_separately(cx) {
        records::answer(cx, group, &request, piece, now, effects);
    } else {
        cx.tell_node(group, Input::RecordsServed { request, piece });
    }
}
