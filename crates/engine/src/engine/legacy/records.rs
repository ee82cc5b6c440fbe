//! How records are fetched from a peer's log below level 7.
//!
//! A node of release 0.5.0 answers a fetch from memory only, and says [`legacy::Gone`] otherwise.
//! The lagging node then asks for the log with `WantRecords`, and gets `Records`. This file
//! translates that exchange message by message, so it needs no state: the protocol repeats its
//! fetch if any of the four is lost.

use crate::engine::context::Context;
use crate::engine::messages::Effect;
use crate::engine::peer::{Frame, PeerMessage, RepairMessage};
use crate::legacy::frames::{Format, sized_fetch, unsized_fetch};
use plimsoll_core::id::{GroupId, NodeId};
use plimsoll_core::time::Now;
use plimsoll_protocol::RecordsRequest;
use plimsoll_protocol::message::{Append, Gone, HostMessage, Message, legacy};

/// Whether this node serves its log only on `WantRecords`. A node of release 0.5.0 would not
/// understand a piece of the log in answer to a fetch.
pub(crate) fn are_asked_separately(cx: &Context) -> bool {
    cx.frame_format() != Format::Current
}

/// Translates what a frame has of the exchange. Returns the request for the log, if it has one.
pub(crate) fn on_frame<C>(
    cx: &Context,
    from: NodeId,
    frame: &mut Frame,
    now: Now,
    effects: &mut Vec<Effect<C>>,
) -> Option<(GroupId, RecordsRequest)> {
    let mut section = GroupId::ROOT;
    frame.messages.retain(|message| {
        match message {
            Message::Host(HostMessage::Group(group)) => section = *group,
            Message::Host(_) => section = GroupId::ROOT,
            Message::LegacyGone(gone) => {
                ask_log(cx, (from, section), gone, now, effects);
                return false;
            }
            _ => {}
        }
        true
    });

    let PeerMessage::Repair(group, message) = &mut frame.envelope.as_mut()?.message else {
        return None;
    };
    let answer = match message {
        RepairMessage::LegacyWantRecords(fetch, bytes_max) => {
            let fetch = sized_fetch(fetch, *bytes_max);
            let (_, node) = cx.nodes().find(|(of, node)| of == group && node.logs_records())?;
            let request = RecordsRequest {
                to: from,
                settled_upto: node.settled_upto(&fetch),
                dropped_through: fetch.after.next(),
                fetch,
            };
            return Some((*group, request));
        }
        RepairMessage::LegacyRecords(fetch, piece) => match piece.take() {
            Some(piece) if piece.upto > fetch.after => Message::Logged(piece),
            // The answer does not repeat how far the records are gone, but the next one is.
            _ => Message::Gone(Gone {
                epoch: fetch.epoch,
                coordinator: fetch.coordinator,
                through: fetch.after.next(),
            }),
        },
        _ => return None,
    };
    if plimsoll_protocol::validation::validate(&answer).is_ok() {
        if *group != GroupId::ROOT {
            frame.messages.push(Message::Host(HostMessage::Group(*group)));
        }
        frame.messages.push(answer);
    }
    None
}

/// Asks the log of a peer that has said that its memory lacks records, if this node needs them.
fn ask_log<C>(
    cx: &Context,
    (peer, group): (NodeId, GroupId),
    gone: &legacy::Gone,
    now: Now,
    effects: &mut Vec<Effect<C>>,
) {
    let gone = Gone {
        epoch: gone.epoch,
        coordinator: gone.coordinator,
        through: gone.through,
    };
    if let Some(fetch) = cx.holder(group).and_then(|node| node.fetch_for(&gone)) {
        // An empty answer means the end of the log there, so a node without capacity asks for one
        // record too, and drops it.
        let request = RepairMessage::LegacyWantRecords(unsized_fetch(&fetch), fetch.bytes_max.max(1));
        cx.send(peer, PeerMessage::Repair(group, request), now, effects);
    }
}

/// Answers `WantRecords` at once if the log has nothing settled after the position, which a node of
/// release 0.5.0 takes for the end of the log. Otherwise returns the request, to be served.
pub(crate) fn unless_at_end<C>(
    cx: &Context,
    group: GroupId,
    request: RecordsRequest,
    now: Now,
    effects: &mut Vec<Effect<C>>,
) -> Option<RecordsRequest> {
    if request.settled_upto > request.fetch.after {
        return Some(request);
    }
    // Such a node asks for every stream, also those that this node still has in memory. A refusal
    // would make it fetch a snapshot.
    answer(cx, group, &request, Some(request.fetch.empty_piece()), now, effects);
    None
}

/// Answers `WantRecords`.
pub(crate) fn answer<C>(
    cx: &Context,
    group: GroupId,
    request: &RecordsRequest,
    piece: Option<Append>,
    now: Now,
    effects: &mut Vec<Effect<C>>,
) {
    let records = RepairMessage::LegacyRecords(unsized_fetch(&request.fetch), piece);
    cx.send(request.to, PeerMessage::Repair(group, records), now, effects);
}
