//! The worker of a process with groups: it evaluates all of them by turns.
//!
//! So a contribution between two groups of the process costs a call and no message. A group that
//! waits gives way to the others, and records go ahead of their turn only when all groups wait.
//! One group is flushed at a time.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use super::super::budget::Budget;
use super::super::pipeline::Pipeline;
use super::super::published::Publisher;
use super::super::work::{Done, Dump, Report};
use super::Worker;
use super::credit::Credit;
use crate::executor::{Computed, Journal, Pager, Participant};
use crate::groups::{Given, GroupSet, Layout, Route};
use crate::handoff::{Batch, Gift};
use crate::id::GroupId;
use crate::limits::{DIGEST_INTERVAL, READS_WAITING_MAX};
use crate::protocol::host::{News, Task};
use crate::protocol::message::ReadId;
use crate::protocol::{Effect, Input, SyncMark};
use crate::query::Query;
use crate::replica::ReplicaState;
use crate::store::versions::Flushed;
use crate::store::{History, StoreError, Versions};
use crate::time::Hlc;
use crate::transaction::{Settlement, Transaction};

/// The replica of one group.
#[derive(Debug)]
pub(super) struct Part<S> {
    /// Has the state, and flushes it.
    pub(super) worker: Worker<S>,
    /// Tells readers how far the state is in the notes.
    noted: Publisher,
    group: GroupId,
    layout: Arc<Layout>,
    participant: Participant,
    journal: Journal,
    /// The batches that are out, and what has come of the first one since its last report.
    batches: VecDeque<Batch>,
    settled: Vec<(Settlement, u64)>,
    /// Reads that wait for a record, each with the time by which its rows must not have expired.
    reads: BTreeMap<ReadId, (Query, Option<Hlc>)>,
    /// What the host has not been told yet.
    gifts: Vec<Gift>,
    news: Vec<News>,
    /// Whether its evaluation has stopped for lack of credit.
    awaits_credit: bool,
    is_quarantined: bool,
}

impl<S: ReplicaState> Worker<S> {
    /// Makes this the worker of a process with groups, before anything else is done with it. Its
    /// own state is the root group's, and gets the map if it is new.
    ///
    /// # Errors
    ///
    /// The root group's state has failed.
    ///
    /// # Panics
    ///
    /// `states` are not those of the groups that the layout gives to this node.
    pub fn with_groups(mut self, layout: &Arc<Layout>, states: BTreeMap<GroupId, S>) -> Result<Self, StoreError> {
        let may_move = layout.seating().is_some();
        assert!(
            may_move || layout.held_by(self.node) == states.keys().copied().collect(),
            "each group has a state"
        );
        if self.evaluated() == Hlc::ZERO && (may_move || layout.fronts().contains(&self.node)) {
            let (mut root, map) = (self.shared.write(), Computed::of_map(layout.map()));
            let bound = bound_at(map.settlement().record.hlc);
            let mut run = root.executor().begin(&bound);
            root.apply(&mut run, map);
            root.finish(run)?;
        }
        for (group, state) in states {
            self.add_part(group, layout, state);
        }
        let states = self.parts.iter().map(|(group, part)| (*group, part.worker.shared()));
        self.shared.set_groups(Arc::clone(layout), states.collect());
        self.note_table_sizes();
        Ok(self)
    }

    pub(super) fn add_part(&mut self, group: GroupId, layout: &Arc<Layout>, state: S) {
        let (worker, journal) = (
            Self::new(self.node, state, self.policy),
            self.shared.pipeline().journal(),
        );
        let noted = Publisher::new(Arc::clone(worker.shared.published()));
        noted.publish(Some(worker.evaluated()));
        let part = Part {
            worker,
            noted,
            group,
            layout: Arc::clone(layout),
            participant: Participant::new(group, Arc::clone(layout)).journalled(journal.clone()),
            journal: journal.clone(),
            batches: VecDeque::new(),
            settled: Vec::new(),
            reads: BTreeMap::new(),
            gifts: Vec::new(),
            news: Vec::new(),
            awaits_credit: false,
            is_quarantined: false,
        };
        assert!(self.parts.insert(group, part).is_none(), "{group} has one replica here");
    }

    /// The states of the root group and of the groups here, ascending, see [`Worker::state`].
    pub fn states(&self) -> impl Iterator<Item = (GroupId, impl Deref<Target = S>)> {
        self.workers().map(|(group, worker)| (group, worker.shared.read()))
    }

    /// The group whose flush has begun and not ended. None without groups.
    pub fn flushing(&self) -> Option<GroupId> {
        self.flushing
    }

    fn workers(&self) -> impl Iterator<Item = (GroupId, &Self)> {
        let parts = self.parts.iter().map(|(group, part)| (*group, &part.worker));
        [(GroupId::ROOT, self)].into_iter().chain(parts)
    }

    /// Carries out tasks, and evaluates until every group waits for another process or for credit.
    pub(super) fn work_in_groups<C>(
        &mut self,
        tasks: Vec<(GroupId, Task)>,
        done: &mut Vec<Done<C>>,
    ) -> Result<(), StoreError> {
        let resumed = self
            .parts
            .values()
            .filter(|part| part.awaits_credit && !self.credit.is_spent());
        let due = tasks
            .iter()
            .map(|(group, _)| *group)
            .chain(resumed.map(|part| part.group))
            .collect();
        for (group, task) in tasks {
            match task {
                Task::Create => self.create(group)?,
                Task::Delete => self.given_up = self.given_up.with(group),
                task => {
                    let is_snapshot = matches!(task, Task::Node(Effect::Restore { .. }));
                    self.part(group).take(task, done)?;
                    if is_snapshot {
                        self.on_restored();
                    }
                }
            }
        }
        let mut news = Vec::new();
        self.evaluate_groups(due, &mut news)?;
        self.look_for_level();
        self.delete_given_up(&mut news)?;
        for (group, part) in &mut self.parts {
            if let Some(outlook) = part.worker.new_outlook(*group) {
                self.findings.set_outlook(*group, outlook);
            }
        }
        done.extend((!news.is_empty()).then_some(Done::Report(Report::Groups(news))));
        Ok(())
    }

    fn part(&mut self, group: GroupId) -> &mut Part<S> {
        self.parts.get_mut(&group).expect("the host has the same groups")
    }

    fn evaluate_groups(&mut self, mut due: GroupSet, news: &mut Vec<(GroupId, News)>) -> Result<(), StoreError> {
        let (mut touched, pipeline) = (due, self.shared.pipeline());
        let bounds = self.parts.values().filter_map(|part| part.batches.back());
        let handed = bounds.map(|batch| batch.upto).max().unwrap_or_default();
        while !due.is_empty() {
            // The group that is furthest behind gets the credit first, so that none starves.
            let mut givers = Vec::from_iter(due.iter());
            givers.sort_by_key(|group| self.parts[group].participant.first());
            for giver in givers {
                due = due.without(giver);
                let gifts = self.parts.get_mut(&giver).expect("only groups here are due").evaluate(
                    pipeline,
                    &mut self.credit,
                    handed,
                )?;
                for gift in gifts {
                    for receiver in gift.receivers.iter() {
                        if let Some(part) = self.parts.get_mut(&receiver) {
                            part.participant.receive(giver, gift.at, gift.given());
                            (due, touched) = (due.with(receiver), touched.with(receiver));
                        }
                    }
                }
            }
            if due.is_empty() {
                let parts = self.parts.values_mut().filter(|part| touched.contains(part.group));
                due = parts
                    .filter(|part| !part.awaits_credit)
                    .filter_map(|part| part.participant.go_ahead().then_some(part.group))
                    .collect();
            }
        }
        let parts = self.parts.values().filter(|part| touched.contains(part.group));
        pipeline.end_groups(parts.map(|part| (part.group, part.participant.reach())));
        let mut parts = self.parts.values_mut().filter(|part| touched.contains(part.group));
        parts.try_for_each(|part| part.report(news))
    }

    fn flushed(&self) -> Hlc {
        self.state().executor().versions().flushed()
    }

    /// Ends the flush of a group. If it has succeeded, the next group gets its turn.
    pub(super) fn end_flush_of(&mut self, group: GroupId, flushed: Flushed) -> Result<(), StoreError> {
        let worker = match self.parts.get_mut(&group) {
            Some(part) => &mut part.worker,
            None => &mut *self,
        };
        worker.end_flush(flushed)?;
        if worker.flushed() >= worker.flush_begun {
            self.news = super::News::Evaluated;
        }
        self.note_table_sizes();
        Ok(())
    }

    /// Begins the flush of the group that has waited longest, among those that are due. A group
    /// without changes is flushed too: the log and the contributions are kept from its bound on.
    pub(super) fn flush_a_group(&mut self, bytes: u64, effort: Duration, behind: SyncMark) -> Option<Report> {
        if self.flushing.is_some() {
            return None;
        }
        let mut order: Vec<_> = self
            .workers()
            .map(|(group, worker)| (worker.flush_begun.max(worker.flushed()), group))
            .collect();
        order.sort_unstable();
        let bytes = (0, (bytes / self.parts.len().max(1) as u64).max(1));
        order.into_iter().find_map(|(_, group)| {
            let report = match self.parts.get_mut(&group) {
                Some(part) => part.worker.flush_if_due(bytes, effort, behind)?,
                None => self.flush_if_due(bytes, effort, behind)?,
            };
            self.flushing = Some(group);
            Some(report)
        })
    }
}

impl<S: ReplicaState> Part<S> {
    pub(super) fn limit(&mut self, budget: Budget) {
        self.participant.limit(budget.ahead_bytes(), budget.received_bytes());
    }

    fn take<C>(&mut self, task: Task, done: &mut Vec<Done<C>>) -> Result<(), StoreError> {
        match task {
            Task::Evaluate { batch, void } => {
                self.participant.add(&batch, &void);
                self.batches.push_back(batch);
            }
            Task::Receive(giver, given) => {
                let is_lost = |(at, given): &&(_, Given)| {
                    *given == Given::Forgotten && self.participant.awaited(*at).contains(giver)
                };
                self.news
                    .extend(given.iter().rfind(is_lost).map(|(at, _)| News::Forgotten(*at)));
                given
                    .into_iter()
                    .for_each(|(at, given)| self.participant.receive(giver, at, given));
            }
            // It could not use the answers yet.
            Task::Recall if self.awaits_credit => self.news.push(News::Missing(BTreeMap::new())),
            Task::Recall => self.news.push(News::Missing(self.participant.missing())),
            Task::Answer(to, records) => {
                let given = self.participant.answer(self.worker.state().executor(), &records);
                self.news.push(News::Answered(to, given));
            }
            Task::Read(id, query) => self.add_read(id, query, Some(id.at)),
            Task::Fetch(id, query) => self.add_read(id, query, None),
            Task::Dump { partner, boundary } => done.push(Done::Dump(self.dump(partner, boundary))),
            Task::Inquired(..) | Task::Informed(..) | Task::Create | Task::Delete => unreachable!("taken before"),
            Task::Node(effect) => {
                let input = self.carry_out(effect, done)?;
                self.news.extend(input.map(News::Node));
            }
        }
        Ok(())
    }

    fn add_read(&mut self, id: ReadId, query: Query, live_at: Option<Hlc>) {
        self.reads.insert(id, (query, live_at));
        if self.reads.len() > READS_WAITING_MAX {
            self.reads.pop_first();
        }
    }

    /// The records that `partner` has evaluated too, in the interval that ends at `boundary`.
    fn dump(&self, partner: GroupId, boundary: Hlc) -> Dump {
        let (group, above) = (self.group, boundary.minus(DIGEST_INTERVAL));
        let mut text = format!("{group} and {partner} computed different results between {above} and {boundary}.\n");
        let is_shared = |transaction: &Transaction| {
            let evaluators = Route::of(transaction, self.layout.map()).evaluators;
            evaluators.contains(group) && evaluators.contains(partner)
        };
        let status = |id| self.worker.state().status(id).ok();
        let transactions = self.worker.recent.list(&mut text, (above, boundary), is_shared, status);
        Dump {
            boundary,
            transactions,
            text,
        }
    }

    fn carry_out<C>(&mut self, effect: Effect, done: &mut Vec<Done<C>>) -> Result<Option<Input>, StoreError> {
        let shared = &self.worker.shared;
        Ok(match effect {
            Effect::ServeChunk { to, epoch, request } => {
                let piece = shared.read().piece(&request)?;
                piece
                    .map(|read| read())
                    .transpose()?
                    .map(|bytes| Input::ChunkServed { to, epoch, bytes })
            }
            Effect::AddChunk { bytes } => Some(Input::ChunkTaken(shared.write().add(&bytes)?)),
            Effect::DiscardChunks => shared.write().discard().map(|()| None)?,
            Effect::Restore { bound } => {
                self.worker.restore(bound)?;
                self.participant =
                    Participant::new(self.group, Arc::clone(&self.layout)).journalled(self.journal.clone());
                self.is_quarantined = false;
                (self.batches, self.settled, self.reads) = Default::default();
                Some(Input::Restored { bound })
            }
            Effect::Quarantine(divergence) => {
                self.is_quarantined = true;
                done.push(Done::Dump(self.worker.dump(&divergence)));
                None
            }
            other => unreachable!("{other:?} is no task"),
        })
    }

    /// Evaluates as far as other groups and the credit allow. Returns the new contributions. No
    /// group here has a record above `handed`.
    fn evaluate(&mut self, pipeline: &Pipeline, credit: &mut Credit, handed: Hlc) -> Result<Vec<Gift>, StoreError> {
        self.awaits_credit = false;
        let shared = self.worker.shared();
        while let Some(upto) = self
            .batches
            .front()
            .map(|batch| batch.upto)
            .filter(|_| !self.is_quarantined)
        {
            let bound = bound_at(upto);
            let mut run = shared.read().executor().begin(&bound);
            std::mem::swap(run.settled(), &mut self.settled);
            // The state is shared while a thunk runs.
            let mut may_share = true;
            while let Some(first) = self.participant.first().filter(|first| first.hlc <= upto) {
                // A bound covers all records of its time, or none.
                if credit.is_spent() && run.settled().last().is_none_or(|(last, _)| last.record.hlc < first.hlc) {
                    self.awaits_credit = true;
                    break;
                }
                if may_share && pipeline.wants_errands(first) {
                    let errands = self.participant.errands(shared.read().executor());
                    // Otherwise each record of a chain would be looked at again for every one
                    // before it.
                    may_share = !errands.is_empty() || self.participant.has_next();
                    for (at, effects) in pipeline.share(self.group, errands, handed) {
                        self.participant.on_errand(at, effects);
                    }
                }
                let announce = |at| pipeline.begin_in(self.group, at, handed);
                let next = self.participant.next(shared.read().executor(), upto, announce);
                let Some(computed) = next else { break };
                credit.apply(&mut *shared.write(), &mut run, computed);
            }
            if self.participant.first().is_some_and(|first| first.hlc <= upto) {
                std::mem::swap(run.settled(), &mut self.settled);
                break;
            }
            let evaluated = shared.write().finish(run)?;
            let batch = self.batches.pop_front().expect("it gave the bound");
            self.worker.recent.note(&batch, upto);
            self.news.push(News::Node(Input::Evaluated(evaluated)));
        }
        self.check()?;
        let gifts = self.participant.take_gifts();
        self.gifts.extend_from_slice(&gifts);
        Ok(gifts)
    }

    /// Checks that no read has failed. What rests on such a read must not leave the group.
    fn check(&self) -> Result<(), StoreError> {
        self.worker
            .state()
            .executor()
            .versions()
            .failure()
            .map_or(Ok(()), |error| Err(error.clone()))
    }

    /// Raises the bound of the state to just below the record that waits, so that the state can be
    /// flushed, and reports that slice of the batch.
    fn pause(&mut self) -> Result<(), StoreError> {
        let applied = self.settled.last().map(|(settlement, _)| settlement.record.hlc);
        let below = self.participant.first().map(|first| first.hlc.prev());
        // A bound covers all records of its time, or none.
        let upto = below.filter(|below| applied.is_some_and(|applied| applied <= *below));
        let mut state = self.worker.shared.write();
        if let Some(upto) = upto.filter(|upto| *upto > state.evaluated()) {
            let bound = bound_at(upto);
            let mut run = state.executor().begin(&bound);
            std::mem::swap(run.settled(), &mut self.settled);
            self.news.push(News::Node(Input::Evaluated(state.finish(run)?)));
            self.worker.recent.note(&self.batches[0], upto);
        }
        Ok(())
    }

    fn report(&mut self, news: &mut Vec<(GroupId, News)>) -> Result<(), StoreError> {
        self.reads.retain(|id, (query, live_at)| {
            let (pager, state) = (Pager::of_groups(query, *live_at), self.worker.state());
            let found = self.participant.read_with(pager, state.executor(), (id.at, query));
            found.map(|found| self.news.push(News::Found(*id, found))).is_none()
        });
        self.check()?;
        self.pause()?;
        self.noted.publish(Some(self.worker.evaluated()));
        let (gifts, ended) = (std::mem::take(&mut self.gifts), self.participant.take_ended());
        self.news.extend((!gifts.is_empty()).then_some(News::Gave(gifts)));
        let prices = self.participant.take_prices();
        self.news.extend((!prices.is_empty()).then_some(News::Priced(prices)));
        self.news.extend((!ended.is_empty()).then_some(News::Ended(ended)));
        let sums = self.participant.take_sums();
        self.news.extend((!sums.is_empty()).then_some(News::Summed(sums)));
        news.extend(self.news.drain(..).map(|one| (self.group, one)));
        Ok(())
    }
}

/// A batch without records. The results up to its bound come from elsewhere.
fn bound_at(upto: Hlc) -> Batch {
    let records = Vec::new();
    Batch { records, upto }
}
