//! Catches up from a peer's log on disk, where the protocol would fetch a snapshot.
//!
//! The engine holds back the word that records are gone, and asks for them piece by piece. The node
//! gets each as an ordinary append. If no log has them, it hears that they are gone after all.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::engine::context::Context;
use crate::engine::messages::Effect;
use crate::engine::peer::{Frame, PeerMessage, RepairMessage};
use crate::engine::quota::budget::Budget;
use plimsoll_core::id::{Epoch, GroupId, NodeId};
use plimsoll_core::limits::APPEND_BYTES_MAX;
use plimsoll_core::time::{Hlc, Monotonic, Now};
use plimsoll_protocol::message::{Append, Fetch, Gone, HostMessage, Message};
use plimsoll_protocol::node::Node;

/// A piece is asked for again after this long, beyond four times the one-way delay and twice what
/// the last one took.
const ASK_AGAIN: Duration = Duration::from_millis(300);

/// After so many of these waits without progress, a source is given up if it is down, no longer
/// holds the group, or has never answered, like a peer of release 0.2.0.
const WAITS_MIN: u32 = 2;

/// After so many, any source is given up.
const WAITS_MAX: u32 = 16;

#[derive(Debug, Default)]
pub(crate) struct CatchUp {
    replays: BTreeMap<GroupId, Replay>,
}

/// The catch-up of one group.
#[derive(Debug, Default)]
struct Replay {
    /// The node that has sent the last snapshot, and so keeps the log behind it.
    donor: Option<NodeId>,
    attempt: Option<Attempt>,
    /// No log has served the records up to here. The node may turn to a snapshot for them, however
    /// long it takes to ask again.
    given_up: Hlc,
}

#[derive(Debug)]
struct Attempt {
    source: NodeId,
    /// What was held back, and who said it.
    gone: (NodeId, Gone),
    /// The last request for each stream, and its time; never if the source has no more.
    asked: BTreeMap<(Epoch, NodeId), (Hlc, Monotonic)>,
    progress_at: Monotonic,
    /// Whether the source has sent a piece since then, or was never asked.
    is_answered: bool,
    took: Option<Duration>,
}

impl Attempt {
    fn new(source: NodeId, gone: (NodeId, Gone), now: Monotonic) -> Self {
        Self {
            source,
            gone,
            asked: BTreeMap::new(),
            progress_at: now,
            is_answered: true,
            took: None,
        }
    }

    /// Streams also grow without the source, which must not hide that it has fallen silent.
    fn on_asked(&mut self, fetch: &Fetch, now: Monotonic) {
        let last = self.asked.insert((fetch.epoch, fetch.coordinator), (fetch.after, now));
        if last.is_none_or(|(after, _)| after != fetch.after) && std::mem::take(&mut self.is_answered) {
            self.progress_at = now;
        }
    }
}

impl Replay {
    fn is_under_way(&self) -> bool {
        self.attempt.is_some()
    }

    /// Turns from the donor to the node that said that records are gone, or returns that word.
    fn fail(&mut self, now: Monotonic) -> Option<Gone> {
        let Attempt { source, gone, .. } = self.attempt.take()?;
        self.donor = None;
        if source != gone.0 {
            self.attempt = Some(Attempt::new(gone.0, gone, now));
            return None;
        }
        self.given_up = gone.1.through;
        Some(gone.1)
    }

    /// Turns an answer into what the node is to hear.
    fn on_records(
        &mut self,
        from: NodeId,
        (fetch, piece): (&Fetch, Option<Append>),
        now: Monotonic,
    ) -> Option<Message> {
        let attempt = self.attempt.as_mut().filter(|attempt| attempt.source == from)?;
        let (after, asked_at) = attempt.asked.get_mut(&(fetch.epoch, fetch.coordinator))?;
        // A stream that comes from its coordinator too has moved on by the time of any answer.
        if piece.as_ref().is_some_and(|piece| piece.upto <= fetch.after) {
            *asked_at = Monotonic::NEVER;
            return None;
        }
        if *after != fetch.after {
            return None;
        }
        let Some(piece) = piece else {
            return self.fail(now).map(Message::Gone);
        };
        attempt.is_answered = true;
        attempt.took = Some(
            now.since(now.min(*asked_at))
                .max(attempt.took.unwrap_or_default() * 7 / 8),
        );
        Some(Message::Append(piece))
    }
}

impl CatchUp {
    pub(super) fn is_under_way(&self) -> bool {
        self.replays.values().any(Replay::is_under_way)
    }

    /// Prepares a frame for the protocol: holds back the word that records are gone, and turns
    /// records from a peer's log into an append.
    pub(crate) fn on_frame(&mut self, cx: &Context, from: NodeId, frame: &mut Frame, now: Monotonic) {
        if cx.damage().archive().is_none() {
            return;
        }
        let mut group = GroupId::ROOT;
        frame.messages.retain(|message| {
            match message {
                Message::Host(HostMessage::Group(next)) => group = *next,
                Message::SnapshotChunk(_) if cx.holder(group).is_some() => {
                    let replay = Replay {
                        donor: Some(from),
                        ..Replay::default()
                    };
                    self.replays.insert(group, replay);
                }
                Message::Gone(gone) => return !self.holds_back(cx, (from, group), gone, now),
                _ => {}
            }
            true
        });
        if let Some(envelope) = &mut frame.envelope
            && let PeerMessage::Repair(group, RepairMessage::Records(fetch, piece)) = &mut envelope.message
            && let Some(replay) = self.replays.get_mut(group)
            && let Some(message) = replay.on_records(from, (fetch, piece.take()), now)
        {
            let heading = (*group != GroupId::ROOT).then_some(Message::Host(HostMessage::Group(*group)));
            frame.messages.extend(heading.into_iter().chain([message]));
        }
    }

    fn holds_back(&mut self, cx: &Context, (from, group): (NodeId, GroupId), gone: &Gone, now: Monotonic) -> bool {
        let is_behind = |node: &&Node| !node.is_transferring() && node.evaluated() < gone.through;
        let Some(node) = cx.holder(group).filter(is_behind) else {
            return false;
        };
        let lacks_them = node
            .streams_lacking()
            .iter()
            .any(|(fetch, _)| fetch.after < gone.through);
        let replay = self.replays.entry(group).or_default();
        if lacks_them && node.evaluated() >= replay.given_up && replay.attempt.is_none() {
            replay.attempt = Some(Attempt::new(replay.donor.unwrap_or(from), (from, gone.clone()), now));
        }
        replay.is_under_way()
    }

    /// Asks for the next pieces, and gives up on sources that send none.
    pub(super) fn tend<C>(&mut self, cx: &Context, budget: Budget, now: Now, effects: &mut Vec<Effect<C>>) {
        let at = now.monotonic;
        for (group, replay) in &mut self.replays {
            let node = cx.holder(*group).filter(|node| !node.is_transferring());
            let (Some(attempt), Some(node)) = (&mut replay.attempt, node) else {
                replay.attempt = None;
                continue;
            };
            let source = attempt.source;
            let wait =
                ASK_AGAIN + 4 * cx.root.distance(source).unwrap_or_default() + 2 * attempt.took.unwrap_or_default();
            let (lacking, mut is_done) = (node.streams_lacking(), true);
            let bytes_max = (budget.in_flight_bytes() / 2 / lacking.len().max(1)).min(APPEND_BYTES_MAX);
            for (fetch, fits) in lacking {
                let last = attempt.asked.get(&(fetch.epoch, fetch.coordinator)).copied();
                if last.is_some_and(|(_, asked_at)| asked_at == Monotonic::NEVER) {
                    continue;
                }
                is_done = false;
                let open = last.filter(|(after, _)| *after == fetch.after);
                if fits && open.is_none_or(|(_, asked_at)| at.since(asked_at) >= wait) {
                    attempt.on_asked(&fetch, at);
                    let request = RepairMessage::WantRecords(fetch, bytes_max as u32);
                    cx.send(source, PeerMessage::Repair(*group, request), now, effects);
                }
            }
            let stalled = at.since(attempt.progress_at);
            let has_left = || !node.holders().contains(&source) || node.unheard(wait, at).contains(&source);
            if is_done && attempt.took.is_some() {
                tracing::info!(node = %cx.id(), %group, from = %source, "caught up from a peer's log");
                replay.attempt = None;
            } else if is_done && replay.donor == Some(source) && source != attempt.gone.0 && !has_left() {
                // The donor has the rest in memory, and is asked for it in its turn.
                replay.attempt = None;
            } else if stalled >= wait * attempt.took.map_or(WAITS_MIN, |_| WAITS_MAX) {
                replay.fail(at);
            } else if stalled >= wait * WAITS_MIN && has_left() {
                tracing::info!(node = %cx.id(), %group, from = %source, "the peer that served its log is gone; trying another");
                *replay = Replay::default();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::at;

    #[test]
    fn a_stream_that_grows_by_itself_is_no_progress_and_ends_with_a_late_answer() {
        let (epoch, coordinator, source) = (Epoch::FIRST, NodeId::new(1), NodeId::new(2));
        let fetches = [at(10), at(20)].map(|after| Fetch {
            epoch,
            coordinator,
            after: after.hlc,
        });
        let gone = Gone {
            epoch,
            coordinator,
            through: at(5).hlc,
        };
        let mut attempt = Attempt::new(source, (source, gone), Monotonic(0));
        attempt.on_asked(&fetches[0], Monotonic(1));
        attempt.on_asked(&fetches[1], Monotonic(2));
        assert_eq!(attempt.progress_at, Monotonic(1));

        let mut replay = Replay {
            attempt: Some(attempt),
            ..Replay::default()
        };
        let nothing = Append {
            epoch,
            coordinator,
            prev: at(10).hlc,
            upto: at(5).hlc,
            ahead_ms: 0,
            records: Vec::new(),
        };
        replay.on_records(source, (&fetches[0], Some(nothing)), Monotonic(3));
        let asked = replay.attempt.expect("it has not failed").asked;
        assert_eq!(asked[&(epoch, coordinator)].1, Monotonic::NEVER);
    }
}
