//! The driver of a process with groups: its core is a [`Host`] beside the root group's node.

use std::sync::{Arc, PoisonError};
use std::time::Duration;

use super::super::call::{Call, Caller};
use super::super::inquiry::Inquiry;
use super::super::ledger::AnswerLedger;
use super::super::observer::Observer;
use super::super::shared::{GroupSizes, Shared};
use super::super::status::GroupLoad;
use super::super::work::{Question, Work};
use super::relay::Relay;
use super::{Driver, Effect};
use crate::executor::Search;
use crate::id::GroupId;
use crate::limits::ANSWERS_BYTES_MAX;
use crate::protocol::Refusal;
use crate::protocol::host::{Host, HostEffects, HostInput, News, Task};
use crate::protocol::node::Node;
use crate::thunk::{Resolve, Wrapped};
use crate::time::{Hlc, Monotonic, Now};
use crate::transaction::Settlement;

/// A watch is answered before the readable bound has risen by this much.
const WATCHED_FOR: Duration = Duration::from_secs(5);

/// What a driver has if there are groups.
#[derive(Debug)]
pub(super) struct Groups<C> {
    pub(super) host: Host,
    /// The effects of the host, between its step and their routing.
    out: HostEffects,
    /// The bound up to which all groups may be read, and the same when a watch last asked.
    pub(super) readable: Option<Hlc>,
    watched: Option<Hlc>,
    relay: Relay<C>,
    /// What the host is told after the present input.
    pub(super) inputs: Vec<HostInput>,
    pub(super) answers: Arc<AnswerLedger>,
    /// How much of the disk each group here takes.
    sizes: GroupSizes,
}

impl<C> Groups<C> {
    pub(super) fn new(host: Host) -> Self {
        Self {
            host,
            out: HostEffects::default(),
            readable: None,
            watched: None,
            relay: Relay::default(),
            inputs: Vec::new(),
            answers: AnswerLedger::new(ANSWERS_BYTES_MAX),
            sizes: Arc::default(),
        }
    }

    /// See [`Driver::watch_over`].
    pub(super) fn watch_over<S>(&mut self, shared: &Shared<S>) {
        self.answers = Arc::clone(shared.answers());
        self.sizes = Arc::clone(shared.group_sizes());
    }

    pub(super) fn wake_at(&self, root: &Node) -> Monotonic {
        match self.inputs.is_empty() {
            true => self.host.wake_at(root).min(self.relay.wake_at),
            false => Monotonic(0),
        }
    }

    pub(super) fn loads(&self) -> Vec<GroupLoad> {
        let (layout, sizes) = (
            self.host.layout(),
            self.sizes.lock().unwrap_or_else(PoisonError::into_inner),
        );
        let load = |(group, node): (GroupId, &Node)| {
            let (issued, issued_across) = self.host.issued_in(group);
            let pairs = self.host.differing().filter(|pair| pair.contains(&group));
            GroupLoad {
                group,
                epoch: node.membership().epoch,
                members: layout.members(group).to_vec(),
                learners: layout.learners(group).collect(),
                issued,
                issued_across,
                stored_bytes: sizes.get(&group).copied(),
                differs_from: pairs.flatten().filter(|other| *other != group).collect(),
            }
        };
        self.host.nodes().map(load).collect()
    }

    /// Checks that a call can be answered from the replicas here, if it has to be.
    pub(super) fn admit(&mut self, call: &Call, now: Now) -> Result<(), Refusal> {
        if let Call::Changes(_) = call {
            self.watched = self.readable;
        }
        match call {
            Call::DryRun { transaction, .. } if Resolve::is(&transaction.thunk) => Err(Refusal::NotWithGroups {
                what: "a dry run of a resolve".into(),
            }),
            // Its handle has not heard of the groups yet.
            Call::Submit { transaction, .. }
                if Wrapped::is_open(transaction)
                    && Wrapped::of_long(transaction).is_none_or(|one| one.group().is_none()) =>
            {
                let what = "a transaction that is open in all groups".into();
                Err(Refusal::NotWithGroups { what })
            }
            Call::Changes(_) | Call::End(_) => self.host.check_answers(now.monotonic),
            _ => Ok(()),
        }
    }
}

impl<C: Caller> Driver<C> {
    /// The groups beside the root group, for inspection; none in a cluster without groups.
    pub fn host(&self) -> Option<&Host> {
        self.groups.as_ref().map(|groups| &groups.host)
    }

    /// The nodes of all groups, from that of the root group on, for inspection.
    pub fn nodes(&self) -> impl Iterator<Item = (GroupId, &Node)> {
        std::iter::once((GroupId::ROOT, &self.node)).chain(self.host().into_iter().flat_map(Host::nodes))
    }

    /// Whether the effects of the last inputs wait for an [`Input::Wake`](super::Input::Wake),
    /// which is due now. A shell gives it when no more inputs wait, and before many more.
    pub fn is_in_step(&self) -> bool {
        self.host().is_some_and(Host::is_in_step)
    }

    pub(super) fn groups(&mut self) -> &mut Groups<C> {
        self.groups.as_mut().expect("only a driver with groups comes here")
    }

    /// Has the reader answer a question, or the members of the groups if some are elsewhere.
    pub(super) fn inquire(&mut self, caller: C, inquiry: Inquiry, now: Now) -> Option<Effect<C>> {
        if let Some(groups) = self
            .groups
            .as_mut()
            .filter(|groups| !groups.host.layout().is_uniform() && self.node.is_member())
        {
            groups.relay.add(caller, inquiry, &groups.host, now.monotonic);
            return None;
        }
        Some(Effect::Ask(match inquiry {
            Inquiry::Changes(query) => Question::Changes {
                search: Search::new(query),
                caller,
            },
            Inquiry::Status(id) => Question::Status { id, caller },
        }))
    }

    /// Gives the host the inputs that have followed from the last one, and those that are due.
    pub(super) fn tend_groups(&mut self, observer: &mut impl Observer, now: Now, effects: &mut Vec<Effect<C>>) {
        let Some(groups) = &mut self.groups else { return };
        if groups.relay.wake_at <= now.monotonic {
            let (questions, answers) = groups.relay.look((&groups.host, &self.node), now.monotonic);
            groups.inputs.extend(questions);
            effects.extend(
                answers
                    .into_iter()
                    .map(|(caller, answer)| Effect::Answer(caller, answer)),
            );
        }
        for input in std::mem::take(&mut groups.inputs) {
            self.step_host(observer, now, input, effects);
        }
    }

    /// Takes what the worker reports of the groups.
    pub(super) fn on_news(
        &mut self,
        observer: &mut impl Observer,
        now: Now,
        news: Vec<(GroupId, News)>,
        effects: &mut Vec<Effect<C>>,
    ) {
        for (_, news) in &news {
            if let News::Ended(settlements) = news {
                self.jobs.on_evaluated(settlements);
                let is_of_other = |ended: &Settlement| ended.record.node != self.node.id();
                if settlements.iter().any(is_of_other) {
                    self.gate.note(None, now.monotonic);
                }
            }
        }
        self.step_host(observer, now, HostInput::News(news), effects);
    }

    pub(super) fn step_host(
        &mut self,
        observer: &mut impl Observer,
        now: Now,
        input: HostInput,
        effects: &mut Vec<Effect<C>>,
    ) {
        let mut groups = self.groups.take().expect("only groups have a host");
        let Groups {
            host,
            out,
            readable,
            watched,
            relay,
            answers,
            ..
        } = &mut *groups;
        host.step(&mut self.node, now, input, out, &mut |seen| observer.on_groups(seen));
        if host.is_in_step() {
            self.groups = Some(groups);
            return;
        }
        self.watchdog.look_at_groups();
        for (id, trace) in host.take_traces() {
            self.traces.note(id, trace, now.monotonic);
        }
        self.prices.costly = host.take_prices();
        for effect in out.effects.drain(..) {
            self.route(now, effect, effects);
        }
        out.tasks.retain(|(group, task)| {
            effects.extend(match task {
                Task::Inquired(id, question) => Some(Effect::Ask(Question::Inquired(*group, *id, question.clone()))),
                Task::Informed(request, answer) => {
                    let ended = relay.on_informed((*request, *group), answer, answers, now.monotonic);
                    ended.map(|(caller, answer)| Effect::Answer(caller, answer))
                }
                // Only the worker knows which of the records that wait may change what is read.
                Task::Read(id, query) | Task::Fetch(id, query) if host.has_applied(*group, id.at) => {
                    Some(Effect::Ask(Question::Part {
                        group: *group,
                        id: *id,
                        query: query.clone(),
                        live_at: matches!(task, Task::Read(..)).then_some(id.at),
                    }))
                }
                _ => return true,
            });
            false
        });
        for (_, task) in &out.tasks {
            if let Task::Evaluate { batch, .. } = task {
                self.code.on_batch(batch, now.monotonic);
            }
        }
        if !out.tasks.is_empty() {
            effects.push(Effect::Work(Work::Groups {
                tasks: std::mem::take(&mut out.tasks),
                behind: self.mark,
            }));
        }
        // A watch waits for the slowest group, which may go on without a batch for the worker.
        let before = std::mem::replace(readable, host.readable(&self.node));
        if before < *readable && before <= watched.map(|watched| watched.plus(WATCHED_FOR)) {
            effects.push(Effect::Ask(Question::Changed));
        }
        let gathered = std::mem::take(&mut out.gathered);
        self.groups = Some(groups);
        for read in gathered {
            self.on_gathered(read, now, effects);
        }
    }
}
