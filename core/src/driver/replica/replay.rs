//! Catches up from a peer's log on disk, where the protocol would fetch a snapshot.
//!
//! The driver holds back the word that records are gone, and asks for them piece by piece. The node
//! gets each as an ordinary append. If no log has them, it hears that they are gone after all.

use std::collections::BTreeMap;
use std::time::Duration;

use super::following::Said;
use super::{Driver, Effect};
use crate::driver::call::Caller;
use crate::driver::upkeep::{Help, ReaderChore};
use crate::id::{Epoch, GroupId, NodeId};
use crate::limits::APPEND_BYTES_MAX;
use crate::names::tracing;
use crate::protocol::message::{Append, Fetch, Gone, HostMessage, Message};
use crate::time::{Hlc, Monotonic, Now};

/// A piece is asked for again after this long, beyond four times the one-way delay and twice what
/// the last one took.
const ASK_AGAIN: Duration = Duration::from_millis(300);

/// A source is given up after so many of these waits without progress; the first after two. Peers
/// of release 0.2.0 never answer.
const WAITS_MAX: u32 = 16;

/// For how long after that the node may turn to a snapshot.
const PAUSE: Duration = Duration::from_secs(3);

#[derive(Debug, Default)]
pub(super) struct Replay {
    /// The node that has sent the last snapshot, and so keeps the log behind it.
    donor: Option<NodeId>,
    attempt: Option<Attempt>,
    paused_until: Monotonic,
}

#[derive(Debug)]
struct Attempt {
    source: NodeId,
    /// What was held back, and who said it.
    gone: (NodeId, Gone),
    /// The last request for each stream, and its time; never if the source has no more.
    asked: BTreeMap<(Epoch, NodeId), (Hlc, Monotonic)>,
    progress_at: Monotonic,
    took: Option<Duration>,
}

impl Attempt {
    fn new(source: NodeId, gone: (NodeId, Gone), now: Monotonic) -> Self {
        Self {
            source,
            gone,
            asked: BTreeMap::new(),
            progress_at: now,
            took: None,
        }
    }
}

impl Replay {
    pub(super) fn is_under_way(&self) -> bool {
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
        self.paused_until = now.plus(PAUSE);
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
        let (_, asked_at) = attempt
            .asked
            .get_mut(&(fetch.epoch, fetch.coordinator))
            .filter(|(after, _)| *after == fetch.after)?;
        let Some(piece) = piece else {
            return self.fail(now).map(Message::Gone);
        };
        if piece.upto <= fetch.after {
            *asked_at = Monotonic::NEVER;
            return None;
        }
        attempt.took = Some(
            now.since(now.min(*asked_at))
                .max(attempt.took.unwrap_or_default() * 7 / 8),
        );
        Some(Message::Append(piece))
    }
}

impl<C: Caller> Driver<C> {
    /// Prepares a frame for the node.
    pub(super) fn screen(
        &mut self,
        from: NodeId,
        messages: &mut Vec<Message>,
        said: Option<&mut Said>,
        now: Monotonic,
    ) {
        if self.upkeep().archive().is_none() {
            return;
        }
        let mut group = GroupId::ROOT;
        messages.retain(|message| {
            match message {
                Message::Host(HostMessage::Group(next)) => group = *next,
                Message::SnapshotChunk(_) if self.holder(group).is_some() => {
                    self.healing.replays.insert(
                        group,
                        Replay {
                            donor: Some(from),
                            ..Replay::default()
                        },
                    );
                }
                Message::Gone(gone) => return !self.holds_back((from, group), gone, now),
                _ => {}
            }
            true
        });
        if let Some(Said::Help(group, Help::Records(fetch, piece))) = said
            && let Some(replay) = self.healing.replays.get_mut(group)
            && let Some(message) = replay.on_records(from, (fetch, piece.take()), now)
        {
            messages.extend((*group != GroupId::ROOT).then_some(Message::Host(HostMessage::Group(*group))));
            messages.push(message);
        }
    }

    fn holds_back(&mut self, (from, group): (NodeId, GroupId), gone: &Gone, now: Monotonic) -> bool {
        let Some(node) = self
            .holder(group)
            .filter(|node| !node.is_transferring() && node.evaluated() < gone.through)
        else {
            return false;
        };
        let is_news = node
            .streams_lacking()
            .iter()
            .any(|(fetch, _)| fetch.after < gone.through);
        let replay = self.healing.replays.entry(group).or_default();
        if is_news && now >= replay.paused_until && replay.attempt.is_none() {
            replay.attempt = Some(Attempt::new(replay.donor.unwrap_or(from), (from, gone.clone()), now));
        }
        replay.is_under_way()
    }

    pub(super) fn tend_replays(&mut self, now: Now, effects: &mut Vec<Effect<C>>) {
        let (mut replays, at) = (std::mem::take(&mut self.healing.replays), now.monotonic);
        for (group, replay) in &mut replays {
            let node = self.holder(*group).filter(|node| !node.is_transferring());
            let (Some(attempt), Some(node)) = (&mut replay.attempt, node) else {
                replay.attempt = None;
                continue;
            };
            let wait = ASK_AGAIN
                + 4 * self.node.distance(attempt.source).unwrap_or_default()
                + 2 * attempt.took.unwrap_or_default();
            let (lacking, mut is_done) = (node.streams_lacking(), true);
            let bytes_max =
                (self.limits.room.budget.in_flight_bytes() / 2 / lacking.len().max(1)).min(APPEND_BYTES_MAX);
            for (fetch, fits) in lacking {
                let stream = (fetch.epoch, fetch.coordinator);
                let last = attempt.asked.get(&stream).copied();
                if last.is_some_and(|(_, asked_at)| asked_at == Monotonic::NEVER) {
                    continue;
                }
                is_done = false;
                let open = last.filter(|(after, _)| *after == fetch.after);
                if fits && open.is_none_or(|(_, asked_at)| at.since(asked_at) >= wait) {
                    attempt.progress_at = if open.is_none() { at } else { attempt.progress_at };
                    attempt.asked.insert(stream, (fetch.after, at));
                    self.say(
                        attempt.source,
                        &Said::Help(*group, Help::WantRecords(fetch, bytes_max as u32)),
                        now,
                        effects,
                    );
                }
            }
            if is_done && attempt.took.is_some() {
                tracing::info!(node = %self.node.id(), %group, from = %attempt.source, "caught up from a peer's log");
                replay.attempt = None;
            } else if is_done && replay.donor == Some(attempt.source) && attempt.source != attempt.gone.0 {
                // The donor has the rest in memory, and is asked for it in its turn.
                replay.attempt = None;
            } else if at.since(attempt.progress_at) >= wait * attempt.took.map_or(2, |_| WAITS_MAX) {
                replay.fail(at);
            }
        }
        self.healing.replays = replays;
    }

    pub(super) fn serve_records(
        &mut self,
        (to, group): (NodeId, GroupId),
        (fetch, bytes_max): (Fetch, u32),
        now: Now,
        effects: &mut Vec<Effect<C>>,
    ) {
        let (upto, bytes_max) = (
            self.node_of(group).settled_upto(&fetch),
            APPEND_BYTES_MAX.min(bytes_max as usize),
        );
        match self.lease_log((group, to), fetch.after, now.monotonic) {
            true => self.give_reader(
                ReaderChore::Serve {
                    to,
                    group,
                    fetch,
                    upto,
                    bytes_max,
                },
                effects,
            ),
            false => self.say(to, &Said::Help(group, Help::Records(fetch, None)), now, effects),
        }
    }
}
