//! How a driver gets the results of the records that another build runs, and gives its own.
//!
//! A follower copies a peer's journal only while its worker waits, which bounds what it holds. A
//! peer that has nothing new keeps the question, and answers when its journal grows.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bincode::{Decode, Encode};

use super::builds::LOOK_EVERY;
use super::{Driver, Effect};
use crate::codec;
use crate::driver::call::{Answer, Caller};
use crate::driver::inquiry::encoded;
use crate::driver::upkeep::Help;
use crate::driver::work::Work;
use crate::executor::{Copied, Journal, JournalCursor};
use crate::id::{GroupId, NodeId, RequestId};
use crate::protocol::message::{HostMessage, Message, ReadId};
use crate::thunk::build::{Active, Build};
use crate::time::{Hlc, Monotonic, Now, Timestamp};

/// A question is repeated after this long, beyond two round trips. From then on every member is
/// asked, since a follower or another group may have the result.
const ASK_AGAIN: Duration = Duration::from_millis(50);
/// After this long the journals are read from their beginning once more.
const REWIND_AFTER: Duration = Duration::from_secs(1);
const TELL_EVERY: Duration = Duration::from_millis(100);
/// How long a node that shuts down waits for another one to get its last results.
const HANDOVER_MAX: Duration = Duration::from_secs(2);

/// What drivers say to each other. It travels as information on the root group, of which the
/// protocol has none.
#[derive(Debug, Encode, Decode)]
pub(super) enum Said {
    Ask(Question),
    Bytes {
        asked: JournalCursor,
        start: JournalCursor,
        bytes: Vec<u8>,
    },
    /// The journal has nothing behind this cursor.
    End(JournalCursor, Claim),
    Active(Arc<Active>),
    Help(GroupId, Help),
}

#[derive(Clone, Copy, Debug, Encode, Decode)]
pub(super) struct Question {
    above: Hlc,
    /// A cursor holds for one run of the peer, because the numbers of files may begin again.
    from: JournalCursor,
    run: u64,
}

/// What a node may have run.
#[derive(Clone, Copy, Debug, Encode, Decode)]
pub(super) struct Claim {
    /// Anything up to here, although its journal has no result.
    pub(super) doubtful_upto: Hlc,
    /// Nothing above this.
    pub(super) highest: Hlc,
}

/// A record whose result is missing here.
#[derive(Clone, Copy, Debug)]
pub(super) struct Wanted {
    pub(super) at: Timestamp,
    pub(super) build: Build,
    pub(super) since: Monotonic,
    pub(super) has_rewound: bool,
}

#[derive(Debug, Default)]
struct Source {
    run: u64,
    copied: Copied,
    ask_at: Monotonic,
    /// When it has last said that there is no more.
    end: Option<(Monotonic, Claim)>,
}

#[derive(Debug, Default)]
pub(super) struct Following {
    pub(super) wanted: BTreeMap<GroupId, Wanted>,
    sources: BTreeMap<NodeId, Source>,
    /// The questions of followers that the journal cannot answer yet.
    held: BTreeMap<NodeId, Question>,
    tell_at: Monotonic,
    /// After a resignation: how far each group was evaluated then, and when to stop waiting.
    handover: Option<(Vec<Hlc>, Monotonic)>,
    pub(super) wake_at: Option<Monotonic>,
}

impl Following {
    /// What a peer claims, if all of its journal has come since `since`.
    pub(super) fn claim_of(&self, peer: NodeId, since: Monotonic) -> Option<Claim> {
        self.sources
            .get(&peer)?
            .end
            .filter(|(at, _)| *at >= since)
            .map(|(_, claim)| claim)
    }
}

/// Takes what is for the driver out of a frame, with the run of its sender.
pub(super) fn take_said(messages: &mut Vec<Message>) -> Option<(u64, Said)> {
    let Message::Host(HostMessage::Inform {
        group: GroupId::ROOT,
        id,
        answer,
    }) = messages.last()?
    else {
        return None;
    };
    let said = (id.at == Hlc::MAX).then(|| codec::decode_plain(answer.as_bytes()).ok())??;
    Some((id.run, said)).inspect(|_| drop(messages.pop()))
}

impl<C: Caller> Driver<C> {
    pub(super) fn journal(&self) -> &Journal {
        self.limits.watchdog.pipeline().journal()
    }

    pub(super) fn claim(&self) -> Claim {
        // In this order, because the notes learn of a file before it is removed.
        let highest = self.journal().highest();
        let doubtful_upto = self.limits.watchdog.pipeline().notes().doubtful_upto();
        Claim {
            doubtful_upto,
            highest: highest.max(doubtful_upto),
        }
    }

    pub(super) fn say(&self, to: NodeId, said: &Said, now: Now, effects: &mut Vec<Effect<C>>) {
        if self.node.trusts(to) {
            let id = ReadId {
                at: Hlc::MAX,
                front: self.node.id(),
                run: self.node.run(),
                request: RequestId(0),
            };
            let said = Message::Host(HostMessage::Inform {
                group: GroupId::ROOT,
                id,
                answer: Box::new(encoded(said)),
            });
            effects.push(Effect::Send {
                to,
                messages: self.node.introduction(to, now).into_iter().chain([said]).collect(),
            });
        }
    }

    /// Call it after the node has judged the frame's sender.
    pub(super) fn on_said(&mut self, from: NodeId, (run, said): (u64, Said), now: Now, effects: &mut Vec<Effect<C>>) {
        match said {
            _ if !self.node.trusts(from) => {}
            Said::Help(group, help) => self.on_help((from, group), help, now, effects),
            // A replica that may be wrong tells nothing of its state.
            Said::Ask(_) if self.nodes().any(|(_, node)| node.quarantine().is_some()) => {}
            Said::Ask(mut question) => {
                if question.run != self.node.run() {
                    question.from = JournalCursor::default();
                }
                self.following.held.remove(&from);
                if !self.send_results(from, question, now, effects) {
                    self.say(from, &Said::End(question.from, self.claim()), now, effects);
                    self.following.held.insert(from, question);
                }
            }
            _ if !self.node.all_members().contains(&from) => {}
            Said::Active(active) => self.builds.learn(active),
            Said::End(asked, claim) => {
                if let Some(source) = self.source(from, run, asked) {
                    source.end = Some((now.monotonic, claim));
                }
            }
            Said::Bytes { asked, start, bytes } => {
                let above = self.results_needed_above();
                let Some(source) = self.source(from, run, asked) else {
                    return;
                };
                source.ask_at = now.monotonic;
                let results = source.copied.add(start, &bytes);
                self.journal()
                    .adopt(results.into_iter().filter(|(at, _)| at.hlc > above));
                effects.push(Effect::Work(Work::credit()));
            }
        }
    }

    /// The source of an answer, unless that is late or a duplicate.
    fn source(&mut self, peer: NodeId, run: u64, asked: JournalCursor) -> Option<&mut Source> {
        let source = self.following.sources.get_mut(&peer)?;
        if source.run < run {
            *source = Source {
                run,
                ask_at: source.ask_at,
                ..Source::default()
            };
        }
        (source.run == run && source.copied.next == asked).then_some(source)
    }

    fn send_results(
        &self,
        to: NodeId,
        Question { above, from: asked, .. }: Question,
        now: Now,
        effects: &mut Vec<Effect<C>>,
    ) -> bool {
        let found = self.journal().bytes_from(above, asked);
        found
            .map(|(start, bytes)| self.say(to, &Said::Bytes { asked, start, bytes }, now, effects))
            .is_some()
    }

    fn results_needed_above(&self) -> Hlc {
        let held = self
            .owners()
            .filter(|(group, node)| node.is_member() || self.builds.applied.awaited.contains_key(group));
        held.map(|(_, node)| node.evaluated())
            .min()
            .unwrap_or(self.node.evaluated())
    }

    /// Answers the followers that wait, and asks for what the worker waits for.
    pub(super) fn follow(&mut self, now: Now, effects: &mut Vec<Effect<C>>) {
        let mut held = std::mem::take(&mut self.following.held);
        held.retain(|to, question| !self.send_results(*to, *question, now, effects));
        self.following.held = held;
        self.note_wanted(now.monotonic);
        for (group, wanted) in self.following.wanted.clone() {
            for peer in self.sources_of(group, wanted, now.monotonic) {
                let (above, again) = (self.results_needed_above(), self.patience_with(peer));
                let source = self.following.sources.entry(peer).or_default();
                if source.ask_at <= now.monotonic {
                    source.ask_at = now.monotonic.plus(again);
                    let question = Question {
                        above,
                        from: source.copied.next,
                        run: source.run,
                    };
                    self.say(peer, &Said::Ask(question), now, effects);
                }
            }
        }
        self.end_handover(now.monotonic, effects);
        let waits = !self.following.wanted.is_empty() || self.following.handover.is_some();
        let planned = self.following.wake_at.filter(|at| *at > now.monotonic);
        self.following.wake_at = waits.then(|| planned.unwrap_or(now.monotonic.plus(LOOK_EVERY)));
    }

    fn note_wanted(&mut self, now: Monotonic) {
        let before = std::mem::take(&mut self.following.wanted);
        for (&group, &(at, build)) in &self.builds.applied.awaited {
            let journal = self.journal();
            if journal.has(at) || journal.is_voided(at, build) || journal.stands_in(at, build) {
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
                self.following
                    .sources
                    .retain(|_, source| source.end.is_none_or(|(at, _)| at < wanted.since));
                wanted.has_rewound = true;
            }
            self.following.wanted.insert(group, wanted);
        }
    }

    fn patience_with(&self, peer: NodeId) -> Duration {
        ASK_AGAIN + 4 * self.node.distance(peer).unwrap_or_default()
    }

    fn sources_of(&self, group: GroupId, wanted: Wanted, now: Monotonic) -> Vec<NodeId> {
        let members = self
            .nodes()
            .find(|(of, _)| *of == group)
            .map_or(&[][..], |(_, node)| &node.membership().members);
        // Whole milliseconds, so that jitter does not change the source.
        let nearest = self
            .running(wanted.build, members, now)
            .min_by_key(|member| self.patience_with(*member).as_millis() / 8);
        match nearest.filter(|nearest| now.since(wanted.since) < 2 * self.patience_with(*nearest)) {
            Some(nearest) => vec![nearest],
            None => self
                .node
                .all_members()
                .into_iter()
                .filter(|member| *member != self.node.id())
                .collect(),
        }
    }

    /// Tells of the last switch those that have not applied it. A node without groups never would.
    pub(super) fn tell_active(&mut self, now: Now, effects: &mut Vec<Effect<C>>) {
        let Some(active) = self
            .builds
            .active
            .as_ref()
            .filter(|_| self.following.tell_at <= now.monotonic)
        else {
            return;
        };
        self.following.tell_at = now.monotonic.plus(TELL_EVERY);
        for member in self
            .node
            .all_members()
            .into_iter()
            .filter(|member| *member != self.node.id())
        {
            if self
                .node
                .switches_of(member)
                .is_some_and(|switches| switches < active.switches)
                && self.node.hears_at(member, now.monotonic)
            {
                self.say(member, &Said::Active(Arc::clone(active)), now, effects);
            }
        }
    }

    pub(super) fn on_resigned(&mut self, now: Monotonic, effects: &mut Vec<Effect<C>>) {
        let bounds = self
            .owners()
            .map(|(_, node)| node.handed().unwrap_or_default())
            .collect();
        self.following.handover = Some((bounds, now.plus(HANDOVER_MAX)));
        self.end_handover(now, effects);
    }

    /// Lets a node that has resigned go, once no group depends on results that only it has.
    fn end_handover(&mut self, now: Monotonic, effects: &mut Vec<Effect<C>>) {
        let Some((bounds, until)) = &self.following.handover else {
            return;
        };
        let own = self.code.registry.build().filter(|_| self.builds.active.is_some());
        let is_other = |member: &NodeId| self.node.follows(*member, own) && self.node.hears_at(*member, now);
        let is_needed = |((_, node), bound): ((_, &crate::protocol::node::Node), &Hlc)| {
            node.is_member() && node.membership().members.iter().any(is_other) && node.others_evaluated() < Some(*bound)
        };
        if now >= *until || !self.owners().zip(bounds).any(is_needed) {
            self.following.handover = None;
            let resigned = self.callers.resigning.take().into_iter().flatten();
            effects.extend(resigned.map(|caller| Effect::Answer(caller, Answer::Resigned)));
        }
    }
}
