//! The steps of the host, and where their effects go.

use std::sync::Arc;

use super::super::call::{Answer, Caller, Page};
use super::super::ledger::HeldBytes;
use super::super::observer::{Observer, show};
use super::super::snapshot::read_by_dry_run;
use super::super::work::{Question, Work};
use super::{Driver, Effect, Waiting};
use crate::executor;
use crate::groups::GroupSet;
use crate::id::GroupId;
use crate::names::tracing;
use crate::protocol::host::{HostInput, Task};
use crate::protocol::{self, Query, Reply};
use crate::time::{Hlc, Now};

impl<C: Caller> Driver<C> {
    /// Gives the host an input, as a part of its present step.
    pub(super) fn tell_host(&mut self, observer: &mut impl Observer, now: Now, input: HostInput, ends: bool) {
        let (is_divided, out) = (self.host.is_divided, ends.then_some(&mut self.out));
        let observe = &mut show(observer, is_divided);
        self.host.take(&mut self.node, now, input, out, observe);
    }

    /// The same, and ends the step. That takes long over many groups, so there only a wake does.
    pub(super) fn step_host(
        &mut self,
        observer: &mut impl Observer,
        now: Now,
        input: HostInput,
        effects: &mut Vec<Effect<C>>,
    ) {
        let ends = !self.host.is_divided || matches!(input, HostInput::Node(protocol::Input::Wake));
        self.tell_host(observer, now, input, ends);
        self.note_voids(effects);
        if !ends {
            return;
        }
        for (id, trace) in self.node.take_traces().chain(self.host.take_traces()) {
            self.meters.traces.note(id, trace, now.monotonic);
        }
        self.callers.prices.costly.extend(self.host.take_prices());
        let mut out = std::mem::take(&mut self.out);
        out.effects
            .drain(..)
            .for_each(|effect| self.route(now, effect, effects));
        self.callers.prices.costly.clear();
        let (mut tasks, behind) = (std::mem::take(&mut out.tasks), self.durability.mark);
        tasks.retain(|(group, task)| self.route_task(now, *group, task, effects));
        effects.extend((!tasks.is_empty()).then_some(Effect::Work(Work::Groups { tasks, behind })));
        for read in out.gathered.drain(..) {
            self.on_gathered(read, now, effects);
        }
        self.out = out;
    }

    /// While one record holds up the worker, answers the callers that it does not concern.
    pub(super) fn watch_worker(&mut self, observer: &mut impl Observer, now: Now, effects: &mut Vec<Effect<C>>) {
        let is_held_up = self.limits.watchdog.is_held_up(now.monotonic);
        if let Some((record, lasts)) = self.limits.watchdog.remarkable(now.monotonic) {
            let transaction = self.nodes().find_map(|(_, node)| node.transaction_at(record));
            let (id, thunk) = transaction.map(|one| (one.id, one.submitted_thunk())).unzip();
            tracing::warn!(node = %self.node.id(), ?id, ?thunk, ?lasts, "a transaction is taking long to evaluate and blocks those that may read its writes");
        }
        // A worker may be held up by the disk, for which the driver must not wait as well.
        if !is_held_up || self.limits.watchdog.pipeline().is_noting() {
            return;
        }
        let reads = || {
            let at_root = self
                .node
                .reads_ahead()
                .map(|(request, at, query)| (request, at, query, GroupSet::default()));
            at_root.chain(self.host.reads_ahead())
        };
        let is_due = self.limits.watchdog.looks_at_reads(reads().count(), now.monotonic);
        let pipeline = self.limits.watchdog.pipeline();
        let is_settled = |&(request, at, query, groups): &(_, _, &Query, GroupSet)| {
            let mut groups = groups.iter().chain([GroupId::ROOT]);
            let mut is_settled = |query: &Query| groups.all(|group| pipeline.is_settled(group, query, at));
            match self.callers.waiting.get(&request) {
                Some(Waiting::Read(..)) => is_settled(query),
                Some(Waiting::DryRun(_, transaction)) => {
                    read_by_dry_run(transaction, &self.code.registry).is_some_and(|query| is_settled(&query))
                }
                _ => false,
            }
        };
        let reads = Vec::from_iter(reads().take_while(|_| is_due).filter(is_settled).map(|read| read.0));
        let (ahead, news) = pipeline.report_ahead();
        self.inputs.extend((!news.is_empty()).then_some(HostInput::News(news)));
        if !ahead.is_empty() || !reads.is_empty() {
            for (settlement, price) in &ahead {
                self.callers.prices.note(self.node.id(), (settlement.record, *price));
            }
            let settlements = ahead.into_iter().map(|(settlement, _)| settlement).collect();
            let settled = HostInput::Node(protocol::Input::Settled { settlements, reads });
            self.step_host(observer, now, settled, effects);
        }
    }

    /// Passes a task on, or returns that it is for the worker.
    fn route_task(&mut self, now: Now, group: GroupId, task: &Task, effects: &mut Vec<Effect<C>>) -> bool {
        let (pipeline, callers) = (self.limits.watchdog.pipeline(), &mut self.callers);
        match task {
            Task::Evaluate { batch, void } => {
                self.code.on_batch(batch, now.monotonic);
                pipeline.hand_out(group, Arc::new(batch.clone()), void);
                return true;
            }
            Task::Inquired(id, question) => effects.push(Effect::Ask(Question::Inquired(group, *id, question.clone()))),
            Task::Informed(request, answer) => {
                let ended = callers
                    .relay
                    .on_informed((*request, group), answer, &callers.answers, now.monotonic);
                effects.extend(ended.map(|(caller, answer)| Effect::Answer(caller, answer)));
            }
            Task::Read(id, query) | Task::Fetch(id, query) => {
                if !self.host.has_applied(group, id.at) {
                    // The worker answers as soon as no record may change the rows, unless it is
                    // held up.
                    let may_pass = self.limits.watchdog.is_at_one && self.host.has_handed(group, id.at);
                    if !may_pass || !pipeline.is_settled(group, query, id.at) {
                        return true;
                    }
                    self.inputs.push(HostInput::News(pipeline.report_ahead().1));
                }
                effects.push(Effect::Ask(Question::Part {
                    group,
                    id: *id,
                    query: query.clone(),
                    live_at: matches!(task, Task::Read(..)).then_some(id.at),
                }));
            }
            Task::Node(protocol::Effect::ServeChunk { to, request, .. }) => {
                self.healing
                    .retention
                    .on_snapshot_asked((group, *to), request, now.monotonic);
                return true;
            }
            _ => return true,
        }
        false
    }

    /// Converts an effect of the core into effects for the shell.
    pub(super) fn route(&mut self, now: Now, effect: protocol::Effect, effects: &mut Vec<Effect<C>>) {
        effects.push(match effect {
            protocol::Effect::Send { to, messages } => Effect::Send { to, messages },
            protocol::Effect::Persist { mark, entries } => return self.durability.add(mark, entries),protocol::Effect::Evaluate(batch) => {
                let (batch, behind) = (Arc::new(batch), self.durability.mark);
                self.code.on_batch(&batch, now.monotonic);
                self.limits.watchdog.on_batch(Arc::clone(&batch), now.monotonic);
                Effect::Work(Work::Evaluate { batch, behind })
            }
            protocol::Effect::Read { request, at, query } => match self.callers.waiting.remove(&request) {
                Some(Waiting::Read(caller, since)) => {
                    if let Some(since) = since {
                        self.callers.publisher.strict_reads().note(now.monotonic.since(since));
                    }
                    read_at(at, query, caller)
                }
                Some(Waiting::DryRun(caller, transaction)) => Effect::Try(Question::DryRun {
                    at,
                    transaction,
                    caller,
                }),
                Some(Waiting::Abandoned) => return,
                _ => self.halt(format!("the node reads for {request:?}, which is no open read")),
            },
            protocol::Effect::Reply { request, ref reply } if self.has_missed(request, reply) => return,
            protocol::Effect::Reply { request, reply } => match self.callers.waiting.remove(&request) {
                Some(Waiting::Submit(caller, ticket, since)) => { let reply = self.builds.unless_void(reply, self.node.id(), since);
                    if let Reply::Settled(_) = &reply {
                        self.meters.transactions.note(now.monotonic.since(since));
                    }
                    let answer = self.callers.end_of(self.node.id(), ticket, reply, now);
                    Effect::Answer(caller, answer)
                }
                Some(Waiting::Change(caller) | Waiting::Read(caller, _) | Waiting::DryRun(caller, _)) => {
                    Effect::Answer(caller, Answer::Reply(reply))
                }
                Some(Waiting::Trial(asker, ..)) => return self.end_trial(asker, Answer::Reply(reply), now, effects),
                Some(Waiting::Job(attempt)) => return self.jobs.on_reply(attempt, reply, now.monotonic),
                Some(Waiting::Abandoned) => return,
                Some(Waiting::Switch) => return self.builds.on_switched(&reply, now.monotonic),
Some(Waiting::Void) => return self.voids.on_reply(matches!(reply, Reply::Changed { .. }), now.monotonic), Some(Waiting::Raise(level)) => return self.on_raised(level, &reply, now),
                None => self.halt(format!(
                    "the node answers {request:?}, which is not open, with {reply:?}"
                )),
            },
            protocol::Effect::ServeChunk { to, epoch, request } => {
                self.healing.retention.on_snapshot_asked((GroupId::ROOT, to), &request, now.monotonic); Effect::Ask(Question::ServeChunk { to, epoch, request })
            }
            protocol::Effect::AddChunk { bytes } => Effect::Work(Work::AddChunk(bytes)),
            protocol::Effect::Restore { bound } => Effect::Work(Work::Restore(bound)),
            protocol::Effect::DiscardChunks => Effect::Work(Work::DiscardChunks),
            protocol::Effect::Resigned => return self.on_resigned(now.monotonic, effects),
            protocol::Effect::Halt { why } => self.halt(why),
            protocol::Effect::Quarantine(divergence) => {
                let node = self.node.id();
                tracing::error!(%node, ?divergence, "quarantined: this replica diverged from the majority and has stopped serving");
                Effect::Work(Work::Dump(divergence))
            }
        });
    }
}

/// Has the reader answer a read of this snapshot. If the caller only asked which snapshot it is,
/// the reader is not needed.
fn read_at<C>(at: Hlc, query: Query, caller: C) -> Effect<C> {
    if query.parts() > 0 {
        return Effect::Ask(Question::Read { at, query, caller });
    }
    let (found, end) = (executor::Answer::default(), None);
    Effect::Answer(caller, Answer::Rows(Ok(Page { at, found, end }), HeldBytes::default()))
}
