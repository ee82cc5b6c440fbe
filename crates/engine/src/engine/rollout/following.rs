//! How the engine gets the results of the records that another build runs, and gives its own.
//!
//! A follower copies a peer's journal only while its worker waits, which bounds what it holds. A
//! peer that has nothing new keeps the request, and answers when its journal grows.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::engine::context::Context;
use crate::engine::messages::{Effect, Work};
use crate::engine::peer::{Exposure, PeerMessage, ResultsWanted};
use crate::executor::{Copied, JournalCursor};
use plimsoll_core::id::{GroupId, NodeId};
use plimsoll_core::thunk::build::Build;
use plimsoll_core::time::{Hlc, Monotonic, Now, Timestamp};

/// A request is repeated after this long, beyond two round trips. From then on every member is
/// asked, since a follower or another group may have the result.
const ASK_AGAIN: Duration = Duration::from_millis(50);
/// After this long the journals are read from their beginning once more.
const REWIND_AFTER: Duration = Duration::from_secs(1);

/// A record whose result is missing here.
#[derive(Clone, Copy, Debug)]
pub(super) struct Wanted {
    pub(super) at: Timestamp,
    pub(super) build: Build,
    pub(super) since: Monotonic,
    has_rewound: bool,
}

/// A peer whose journal is being copied.
#[derive(Debug, Default)]
struct Source {
    incarnation: u64,
    copied: Copied,
    ask_at: Monotonic,
    /// When it has last said that there is no more.
    end: Option<(Monotonic, Exposure)>,
}

#[derive(Debug, Default)]
pub(crate) struct Following {
    pub(super) wanted: BTreeMap<GroupId, Wanted>,
    /// The calls before which this node has stopped, whose results another one may have.
    pub(super) stopped: BTreeMap<GroupId, (Timestamp, Build)>,
    sources: BTreeMap<NodeId, Source>,
    /// The requests of followers that the journal cannot answer yet.
    held: BTreeMap<NodeId, ResultsWanted>,
}

impl Following {
    /// What a peer may have run, if the end of its journal has come since `since`.
    pub(super) fn exposure_of(&self, peer: NodeId, since: Monotonic) -> Option<Exposure> {
        let (at, exposure) = self.sources.get(&peer)?.end?;
        (at >= since).then_some(exposure)
    }

    pub(crate) fn on_wanted<C>(
        &mut self,
        cx: &Context,
        (from, mut wanted): (NodeId, ResultsWanted),
        now: Now,
        effects: &mut Vec<Effect<C>>,
    ) {
        if wanted.incarnation != cx.root.run() {
            wanted.from = JournalCursor::default();
        }
        self.held.remove(&from);
        let end = match send_results(cx, from, wanted, now, effects) {
            Some(next) if cx.journal().bytes_from(wanted.above, next).is_some() => return,
            // Under load the journal has grown by the time of each further request, so a follower
            // that had to ask for the end would never learn that a result is missing here.
            Some(next) => next,
            None => {
                self.held.insert(from, wanted);
                wanted.from
            }
        };
        cx.send(from, PeerMessage::EndOfResults(end, own_exposure(cx)), now, effects);
    }

    /// Takes the bytes from `start` on, and returns the work that uses them.
    pub(crate) fn on_results(
        &mut self,
        cx: &Context,
        (from, asked): ((NodeId, u64), JournalCursor),
        (start, bytes): (JournalCursor, &[u8]),
        now: Monotonic,
    ) -> Option<Work> {
        // A member that has consented to a voiding must not get a result from one that was not
        // asked.
        if cx.root.may_skip().is_some() {
            return None;
        }
        let (source, above) = (self.source(cx, from, asked)?, results_needed_above(cx));
        source.ask_at = now;
        let results = source.copied.add(start, bytes).into_iter();
        cx.journal().adopt(results.filter(|(at, _)| at.hlc > above));
        Some(Work::Resume)
    }

    pub(crate) fn on_end(
        &mut self,
        cx: &Context,
        (from, asked): ((NodeId, u64), JournalCursor),
        exposure: Exposure,
        now: Monotonic,
    ) {
        if let Some(source) = self.source(cx, from, asked) {
            source.end = Some((now, exposure));
        }
    }

    /// The source of an answer, unless that is late, a duplicate, or from a node that has left.
    fn source(
        &mut self,
        cx: &Context,
        (peer, incarnation): (NodeId, u64),
        asked: JournalCursor,
    ) -> Option<&mut Source> {
        let source = self.sources.get_mut(&peer);
        let source = source.filter(|_| cx.root.all_members().contains(&peer))?;
        if source.incarnation < incarnation {
            *source = Source {
                incarnation,
                ask_at: source.ask_at,
                ..Source::default()
            };
        }
        (source.incarnation == incarnation && source.copied.next == asked).then_some(source)
    }

    /// Answers the followers that wait, and asks for what the worker waits for.
    pub(super) fn tend<C>(&mut self, cx: &Context, now: Now, effects: &mut Vec<Effect<C>>) {
        self.held
            .retain(|to, wanted| send_results(cx, *to, *wanted, now, effects).is_none());
        if self.wanted.is_empty() && self.stopped.is_empty() && cx.applied.awaited.is_empty() {
            return;
        }
        self.note_wanted(cx, now.monotonic);
        for (group, wanted) in &self.wanted {
            for peer in sources_of(cx, *group, *wanted, now.monotonic) {
                let source = self.sources.entry(peer).or_default();
                if source.ask_at <= now.monotonic {
                    source.ask_at = now.monotonic.plus(timeout_for(cx, peer));
                    let wanted = ResultsWanted {
                        above: results_needed_above(cx),
                        from: source.copied.next,
                        incarnation: source.incarnation,
                    };
                    cx.send(peer, PeerMessage::WantResults(wanted), now, effects);
                }
            }
        }
    }

    fn note_wanted(&mut self, cx: &Context, now: Monotonic) {
        let (before, journal) = (std::mem::take(&mut self.wanted), cx.journal());
        for (&group, &(at, build)) in self.stopped.iter().chain(&cx.applied.awaited) {
            let record = cx
                .nodes()
                .find(|(of, _)| *of == group)
                .and_then(|(_, node)| node.transaction_at(at));
            if journal.has(at)
                || record.is_some_and(|record| journal.decreed(at, record).is_some())
                || journal.stands_in(at, build)
            {
                continue;
            }
            let known = before.get(&group).copied().filter(|known| known.at == at);
            let mut wanted = known.unwrap_or(Wanted {
                at,
                build,
                since: now,
                has_rewound: false,
            });
            // The result may have come when no replica here needed it, or been damaged since.
            if !wanted.has_rewound && now.since(wanted.since) >= REWIND_AFTER {
                self.sources
                    .retain(|_, source| source.end.is_none_or(|(at, _)| at < wanted.since));
                wanted.has_rewound = true;
            }
            self.wanted.insert(group, wanted);
        }
    }
}

/// What this process, or one before it on the same data directory, may have run.
pub(crate) fn own_exposure(cx: &Context) -> Exposure {
    // In this order, because the notes learn of a file before it is removed.
    let highest = cx.journal().highest();
    let doubtful_upto = cx.pipeline.notes().doubtful_upto();
    Exposure {
        doubtful_upto,
        highest: highest.max(doubtful_upto),
    }
}

/// Returns the position behind what was sent, if the journal had anything to send.
fn send_results<C>(
    cx: &Context,
    to: NodeId,
    wanted: ResultsWanted,
    now: Now,
    effects: &mut Vec<Effect<C>>,
) -> Option<JournalCursor> {
    // A replica that may be wrong tells only which records it may have run.
    if cx.nodes().any(|(_, node)| node.quarantine().is_some()) {
        return None;
    }
    let asked = wanted.from;
    let (start, bytes) = cx.journal().bytes_from(wanted.above, asked)?;
    let next = start.advanced_by(bytes.len());
    cx.send(to, PeerMessage::Results { asked, start, bytes }, now, effects);
    Some(next)
}

fn results_needed_above(cx: &Context) -> Hlc {
    let held = cx
        .owners()
        .filter(|(group, node)| node.is_member() || cx.applied.awaited.contains_key(group));
    let lowest = held.map(|(_, node)| node.evaluated()).min();
    lowest.unwrap_or(cx.root.evaluated())
}

fn timeout_for(cx: &Context, peer: NodeId) -> Duration {
    ASK_AGAIN + 4 * cx.root.distance(peer).unwrap_or_default()
}

/// The nearest member that runs the record's build, and everybody if that has not helped.
fn sources_of(cx: &Context, group: GroupId, wanted: Wanted, now: Monotonic) -> Vec<NodeId> {
    let node = cx.nodes().find(|(of, _)| *of == group);
    let members = node.map_or(&[][..], |(_, node)| &node.membership().members);
    // In steps of 8 ms, so that jitter does not change the source.
    let nearest = cx
        .running(wanted.build, members, now)
        .filter(|member| *member != cx.id())
        .min_by_key(|member| timeout_for(cx, *member).as_millis() / 8);
    match nearest.filter(|nearest| now.since(wanted.since) < 2 * timeout_for(cx, *nearest)) {
        Some(nearest) => vec![nearest],
        None => Vec::from_iter(cx.root.all_members().into_iter().filter(|member| *member != cx.id())),
    }
}
