//! One group's replica at the worker: its state, its batches, and its tasks.

use std::collections::{BTreeMap, VecDeque};
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use super::held::Held;
use super::turn::{Stall, Wait, next_of};
use crate::engine::state::damage::Blockage;
use crate::engine::state::pages::part_of;
use crate::engine::state::pieces::Pieces;
use crate::engine::state::published::Publisher;
use crate::engine::state::shared::Shared;

use super::credit::Credit;
use crate::engine::messages::{Done, Dump, Prices, Question, Task};
use crate::executor::{BatchRun, Computed, Pager, Partners};
use crate::replica::ReplicaState;
use plimsoll_core::groups::keys::copy_of;
use plimsoll_core::groups::{Given, GroupBug, Route};
use plimsoll_core::handoff::{Batch, Evaluated};
use plimsoll_core::id::{GroupId, NodeId};
use plimsoll_core::key::Key;
use plimsoll_core::limits::{DIGEST_INTERVAL, READS_WAITING_MAX};
use plimsoll_core::query::Query;
use plimsoll_core::thunk::build::Build;
use plimsoll_core::thunk::job::Outlook;
use plimsoll_core::thunk::{Restoring, View};
use plimsoll_core::time::{Hlc, Timestamp};
use plimsoll_core::transaction::{Abort, Outcome, Record, Settlement, ThunkId, Transaction};
use plimsoll_protocol::host::News;
use plimsoll_protocol::message::ReadId;
use plimsoll_protocol::{Input, SyncMark};
use plimsoll_store::versions::mending::Mending;
use plimsoll_store::{History, StoreError, Versions, hurry};

#[derive(Debug)]
pub(super) struct Replica<S> {
    pub(super) shared: Arc<Shared<S>>,
    node: NodeId,
    /// Tells readers how far the state is in the notes. For the root group the engine does that.
    noted: Option<Publisher>,
    /// The batches that are not done, each with the log entries that were written before it.
    pub(super) backlog: VecDeque<(Arc<Batch>, SyncMark)>,
    /// Whether the backlog goes on only with new credit.
    pub(super) awaits_credit: bool,
    /// The time before which evaluation has stopped, and the thunk that is missing there.
    stands_before: Option<(Hlc, ThunkId)>,
    /// What the record in turn waits for, if that is up to the engine.
    wait: Option<(Timestamp, Wait)>,
    held: Held,
    is_quarantined: bool,
    /// Reads that wait for a record, each with the time by which its rows must not have expired.
    reads: BTreeMap<ReadId, (Arc<Query>, Option<Hlc>)>,
    /// What the engine has not been told yet.
    pub(super) news: Vec<News>,
    pub(super) prices: Prices,
    /// The records that have panicked in this step, each with its outcome.
    pub(super) panicked: Vec<(Timestamp, Arc<Record>, Outcome)>,
    /// The count of changes of the schedule at the last look; `None` if the next look is due
    /// anyway.
    schedule_seen: Option<u64>,
    /// The bound at which the last flush began, and the processor time of the worker until then.
    pub(super) flush_begun: (Hlc, Duration),
    /// Whether a record was applied since then.
    pub(super) has_records: bool,
    pieces: Pieces,
    pub(super) healing: Healing,
}

/// How a replica stands with damage.
#[derive(Debug, Default)]
pub(super) struct Healing {
    pub(super) blocked: Option<Blockage>,
    /// The result of the blocked record, if that only could not be applied.
    unapplied: Option<Computed>,
    pub(super) mending: Option<Mending>,
    /// The number of its next question, and how many attempts in a row have failed.
    pub(super) question: u64,
    pub(super) failures: usize,
    /// Whether to flush although nothing is new.
    pub(super) wants_flush: bool,
}

impl<S: ReplicaState> Replica<S> {
    /// Every replica begins so, whether it is opened, has moved here, or has got a snapshot.
    pub(super) fn start(node: NodeId, shared: Arc<Shared<S>>) -> Self {
        shared.pipeline().open(shared.id);
        Self {
            noted: (shared.id != GroupId::ROOT).then(|| Publisher::new(Arc::clone(shared.published()))),
            shared,
            node,
            backlog: VecDeque::new(),
            awaits_credit: false,
            stands_before: None,
            wait: None,
            held: Held::default(),
            is_quarantined: false,
            reads: BTreeMap::new(),
            news: Vec::new(),
            prices: Prices::default(),
            panicked: Vec::new(),
            schedule_seen: None,
            flush_begun: Default::default(),
            has_records: false,
            pieces: Pieces::default(),
            healing: Healing::default(),
        }
    }

    /// The record in turn, if it waits for the result of another build.
    pub(super) fn awaited(&self) -> Option<(Timestamp, Build)> {
        match self.wait? {
            (at, Wait::Result(build)) => Some((at, build)),
            (_, Wait::Majority) => None,
        }
    }

    /// See [`Applied::held`](crate::engine::state::findings::Applied::held).
    pub(super) fn held(&self) -> Option<RangeInclusive<Timestamp>> {
        let (at, _) = self.wait.filter(|(_, wait)| *wait == Wait::Majority)?;
        Some(at..=self.held.last().filter(|last| *last >= at)?)
    }

    pub(super) fn flushed(&self) -> Hlc {
        self.shared.read().executor().versions().flushed()
    }

    fn add(&mut self, batch: Arc<Batch>, void: &[Timestamp], behind: SyncMark) {
        self.shared.pipeline().claim(self.shared.id, &batch, void);
        self.backlog.push_back((batch, behind));
    }

    /// Carries out a task, except for evaluating. `root` is the state of the root group.
    pub(super) fn take(&mut self, task: Task, root: &Shared<S>, behind: SyncMark) -> Result<Option<Dump>, StoreError> {
        let (group, pipeline, shared) = (self.shared.id, root.pipeline(), Arc::clone(&self.shared));
        let status = |id| shared.read().status(id).ok();
        match task {
            Task::Evaluate { batch, void } => self.add(batch, &void, behind),
            Task::Receive(giver, given) => {
                let is_awaited = |at| pipeline.ask_partners(group, |all| all.awaited(at).contains(giver));
                let is_lost = |(at, given): &&(_, Given)| *given == Given::Forgotten && is_awaited(*at);
                let lost = given.iter().rfind(is_lost);
                self.news.extend(lost.map(|(at, _)| News::Forgotten(*at)));
                pipeline.receive(group, giver, given);
            }
            Task::Recall => {
                // Without credit it could not use the answers yet.
                let missing = (!self.awaits_credit).then(|| pipeline.ask_partners(group, Partners::missing));
                self.news.push(News::Missing(missing.unwrap_or_default()));
            }
            Task::Answer(to, records) => {
                let answerable = pipeline.ask_partners(group, |all| all.answerable(&records));
                let locked = shared.read();
                let given = locked
                    .executor()
                    .unless_failed(answerable.read(locked.executor().versions()));
                // Also after damage, since the host passes on no further question until then.
                self.news.push(News::Answered(to, given.unwrap_or_default()));
            }
            Task::Read { id, query, live_at } => _ = self.reads.insert(id, (query, live_at)),
            Task::ServeChunk { to, epoch, request } => {
                let served = self
                    .pieces
                    .serve(&shared, to, request)?
                    .into_iter()
                    .map(|bytes| Input::ChunkServed { to, epoch, bytes });
                self.news.extend(served.map(News::Node));
            }
            Task::AddChunk(bytes) => {
                let taken = shared.write().add(&bytes)?;
                self.news.push(News::Node(Input::ChunkTaken(taken)));
            }
            Task::DiscardChunks => shared.write().discard()?,
            Task::Restore(bound) => {
                pipeline.remove(group);
                shared.write().restore(bound)?;
                assert_eq!(shared.read().evaluated(), bound, "a snapshot is installed at its bound");
                pipeline.notes().lift_quarantine(group);
                let before = std::mem::replace(self, Self::start(self.node, shared));
                (self.news, self.flush_begun) = (before.news, before.flush_begun);
                self.shared.recent().clear();
                self.healing.question = before.healing.question + 1;
                self.news.push(News::Node(Input::Restored { bound }));
            }
            Task::Quarantine(divergence) => {
                // Its contributions would spoil the other replicas here.
                self.is_quarantined = group != GroupId::ROOT;
                pipeline.stop(group);
                pipeline.notes().quarantine(group, divergence.clone());
                let recent = self.shared.recent();
                return Ok(Some(Dump {
                    boundary: divergence.own.boundary,
                    transactions: recent.suspects(&divergence),
                    text: recent.dump(self.node, &divergence, status),
                }));
            }
            Task::Dump { partner, boundary } => {
                let above = boundary.minus(DIGEST_INTERVAL);
                let layout = pipeline.layout_at(boundary).expect("it has partners");
                let mut text =
                    format!("{group} and {partner} computed different results between {above} and {boundary}.\n");
                let is_shared = |transaction: &Transaction| {
                    let evaluators = Route::of(transaction, layout.map()).evaluators;
                    evaluators.contains(group) && evaluators.contains(partner)
                };
                let transactions = self
                    .shared
                    .recent()
                    .list(&mut text, (above, boundary), is_shared, status);
                return Ok(Some(Dump {
                    boundary,
                    transactions,
                    text,
                }));
            }
            Task::Create | Task::Delete => unreachable!("the worker itself adds and removes replicas"),
        }
        if self.reads.len() > READS_WAITING_MAX {
            self.reads.pop_first();
        }
        Ok(None)
    }

    /// Applies records as far as other groups and the credit allow. `behind` gets the log entries
    /// that they rest on. The state is shared while a thunk runs, and locked only to apply a
    /// result.
    pub(super) fn evaluate(&mut self, credit: &mut Credit, behind: &mut SyncMark) -> Result<(), StoreError> {
        let (shared, group) = (Arc::clone(&self.shared), self.shared.id);
        let pipeline = shared.pipeline();
        self.awaits_credit = false;
        if self.is_unusable() {
            self.healing.blocked = Some(Blockage::State);
            return Ok(());
        }
        self.healing.blocked = None;
        while let Some((batch, mark)) = self.backlog.front().filter(|_| !self.is_quarantined).cloned() {
            let mut run = shared.read().executor().begin(&batch);
            run = run.journalled(pipeline.journal().clone());
            self.stand_still(&mut run);
            let mut applied = shared.read().executor().applied();
            while let Some(at) = run.upcoming() {
                // A bound covers all records of its time, or none.
                self.awaits_credit = credit.is_spent() && at.hlc > applied.hlc;
                if self.awaits_credit || !self.apply_next(&mut run, (at, batch.upto), credit) {
                    break;
                }
                (applied, *behind, self.has_records) = (at, mark.max(*behind), true);
            }
            if let Some(at) = run.upcoming() {
                pipeline.leave(group, at, &mut run);
                return self.check();
            }
            if self.is_unusable() {
                return Ok(());
            }
            *behind = mark.max(*behind);
            self.finish(&batch, run)?;
            // The root group's callers are answered by this report, which must not wait for a slow
            // thunk in the next batch.
            if group == GroupId::ROOT {
                self.awaits_credit = !self.backlog.is_empty();
                break;
            }
        }
        Ok(())
    }

    /// If the record in turn is held, this gets its result and those of the records that can follow
    /// before it is applied.
    #[inline]
    pub(super) fn hold(&mut self) {
        if let Some((turn, Wait::Majority)) = self.wait
            && !self.is_quarantined
            && self.healing.blocked.is_none()
        {
            self.hold_from(turn);
        }
    }

    #[cold]
    fn hold_from(&mut self, turn: Timestamp) {
        self.held.pass_below(turn);
        let examined = self.held.examined();
        let records = self.backlog.iter().flat_map(|(batch, _)| {
            let first = batch
                .records
                .partition_point(|(at, _)| *at < turn || Some(*at) <= examined);
            batch.records[first..].iter().map(|record| (record, batch.upto))
        });
        self.held.extend(&self.shared, records);
        if self.shared.read().executor().versions().failure().is_some() {
            self.healing.blocked = Some(Blockage::Record(turn));
            self.shared.pipeline().suspend(self.shared.id, turn, false);
        }
    }

    fn is_unusable(&self) -> bool {
        self.shared.read().on_disk().is_some_and(|state| state.is_unusable())
    }

    /// Evaluates and applies the record at `at` in a batch up to `upto`. Returns whether it is
    /// applied.
    fn apply_next(&mut self, run: &mut BatchRun<'_>, (at, upto): (Timestamp, Hlc), credit: &mut Credit) -> bool {
        assert_eq!(run.upcoming(), Some(at), "records are applied in their order");
        assert!(
            self.healing.blocked.is_none(),
            "no record passes one that has met damage"
        );
        self.wait = None;
        let next = match self.healing.unapplied.take() {
            // Its thunk has run before the damage showed, and partners may have its result.
            Some(computed) => {
                self.shared.pipeline().return_to(self.shared.id, at);
                run.pass();
                Ok(computed)
            }
            None => next_of(&self.shared, run, upto),
        };
        match next {
            Ok(computed) => match self.apply(run, computed, credit) {
                Ok(()) => return true,
                Err(computed) => {
                    run.step_back();
                    self.healing.unapplied = Some(*computed);
                    self.suspend_at(at);
                }
            },
            Err(Stall::Damaged) => self.suspend_at(at),
            Err(Stall::Waits(wait)) => self.wait = Some((at, wait)),
            Err(Stall::AwaitsPartners | Stall::Stopped) => {}
        }
        false
    }

    /// Applies a result, or gives it back if a row that it changes lies in a damaged block.
    #[inline]
    fn apply(&self, run: &mut BatchRun<'_>, computed: Computed, credit: &mut Credit) -> Result<(), Box<Computed>> {
        let can_apply = |state: &mut S| state.on_disk_mut().is_none_or(|state| state.can_apply(&computed));
        let mut state = self.shared.write();
        let is_intact = match hurry::from_memory(|| can_apply(&mut state)) {
            Some(is_intact) => is_intact,
            None => {
                // Some of those rows are not cached. They are read under the shared lock first, so
                // that readers go on while the worker waits for the disk.
                drop(state);
                if let Some(state) = self.shared.read().on_disk() {
                    state.executor().rehearse(&computed);
                }
                state = self.shared.write();
                can_apply(&mut state)
            }
        };
        if !is_intact {
            return Err(Box::new(computed));
        }
        credit.apply(&mut *state, run, computed);
        Ok(())
    }

    /// Stops evaluation at a record that has met damage, until that is repaired.
    fn suspend_at(&mut self, at: Timestamp) {
        self.healing.blocked = Some(Blockage::Record(at));
        let has_result = self.healing.unapplied.is_some();
        self.shared.pipeline().suspend(self.shared.id, at, has_result);
    }

    /// Voids a batch that was handed out before the engine knew that evaluation has stopped. One
    /// that begins with the record where it stopped is a new attempt.
    fn stand_still(&self, run: &mut BatchRun<'_>) {
        if let Some((before, thunk)) = &self.stands_before
            && run.upcoming().is_some_and(|first| first.hlc > *before)
        {
            run.block(Timestamp::last_at(*before), thunk.clone());
        }
    }

    /// Raises the bound of the state to the end of a run.
    fn finish(&mut self, batch: &Batch, mut run: BatchRun<'_>) -> Result<(), StoreError> {
        let (group, pipeline) = (self.shared.id, self.shared.pipeline());
        pipeline.settle(group, &mut run);
        if self.noted.is_none() {
            // Readers see the outcomes at once.
            pipeline.notes().write_journal();
            for (settlement, price) in run.settled() {
                self.prices.note(self.node, (settlement.record, *price));
            }
        }
        let evaluated = self.shared.write().finish(run)?;
        let Evaluated { upto, blocked, .. } = &evaluated;
        assert!(*upto <= batch.upto, "evaluated {upto} of a batch up to {}", batch.upto);
        self.stands_before = blocked.clone().map(|thunk| (upto.next(), thunk));
        if blocked.is_some() {
            pipeline.stop(group);
        }
        pipeline.finish(group, *upto, evaluated.ends(batch.upto));
        self.held.pass_below(Timestamp::last_at(*upto));
        self.backlog.pop_front_if(|_| evaluated.ends(batch.upto));
        self.shared.recent().note(batch, *upto);
        for settlement in &evaluated.settlements {
            if let Outcome::Aborted(Abort::Panicked { .. }) = settlement.outcome {
                self.note_panic(batch, settlement);
            }
        }
        self.news.push(News::Node(Input::Evaluated(evaluated)));
        Ok(())
    }

    #[cold]
    fn note_panic(&mut self, batch: &Batch, settlement: &Settlement) {
        let at = settlement.record;
        // A repetition of the id gets the same outcome without a run.
        if settlement.effective == at
            && let Ok(index) = batch.records.binary_search_by_key(&at, |(at, _)| *at)
        {
            let record = Arc::clone(&batch.records[index].1);
            self.panicked.push((at, record, settlement.outcome.clone()));
        }
    }

    /// Checks that the store has not failed for good.
    fn check(&self) -> Result<(), StoreError> {
        let failure = self.shared.read().executor().versions().failure();
        self.shared
            .pipeline()
            .damage
            .excuse(failure.map_or(Ok(()), Err))
            .map(drop)
    }

    /// Ends a step: answers the reads that no record can change any more, and raises the bound to
    /// just below the first record that is left, so that the state can be flushed.
    pub(super) fn pause<C>(
        &mut self,
        root: &Shared<S>,
        behind: &mut SyncMark,
        done: &mut Vec<Done<C>>,
    ) -> Result<(), StoreError> {
        let (group, state) = (self.shared.id, self.shared.read());
        let (applied, evaluated) = (state.executor().applied().hlc, state.evaluated());
        drop(state);
        let is_planted = root.layout().is_some_and(|all| all.is_planted(GroupBug::OwnBounds));
        let is_settled =
            |id: &ReadId, (query, _): &mut (Arc<Query>, _)| root.pipeline().is_settled(group, query, id.at);
        for (id, (query, live_at)) in self.reads.extract_if(.., is_settled) {
            let at = if is_planted { id.at.max(evaluated) } else { id.at };
            let read = || part_of(root, (group, at), &query, Pager::of_groups(&query, live_at));
            // Results that are not applied may be gone by the time that another thread reads.
            match root.pipeline().unless_cold(at <= evaluated, read) {
                Some(part) => self.news.extend(part.map(|part| News::Found(id, part))),
                None => done.push(Done::Cold(Question::Part {
                    group,
                    id,
                    query,
                    live_at,
                })),
            }
        }
        if let Some((batch, mark)) = self
            .backlog
            .front()
            .filter(|_| (applied > evaluated || self.owes_snapshot()) && !self.is_unusable())
            .cloned()
        {
            let mut run = self.shared.read().executor().begin(&batch);
            if let Some(next) = run
                .upcoming()
                .filter(|next| next.hlc > applied && next.hlc.prev() > evaluated)
            {
                *behind = mark.max(*behind);
                run.cut_before(next);
                self.finish(&batch, run)?;
            }
        }
        self.check()
    }

    /// Whether a peer may be waiting for a flush. Nodes pass a time without records without their
    /// workers, so the peer can need a higher bound than the state has, while the record in turn
    /// waits for that peer.
    fn owes_snapshot(&self) -> bool {
        let has_stopped = self.is_quarantined || self.stands_before.is_some() || self.healing.blocked.is_some();
        self.healing.wants_flush && !has_stopped
    }

    /// Shows readers the bound. Returns the schedule, if it has changed since the last call.
    pub(super) fn publish(&mut self) -> Option<Outlook> {
        let state = self.shared.read();
        self.noted.iter().for_each(|all| all.publish(Some(state.evaluated())));
        let executor = state.executor();
        let changes = Some(executor.schedule_changes());
        if std::mem::replace(&mut self.schedule_seen, changes) == changes {
            return None;
        }
        let view = executor.view(executor.applied());
        let mut outlook = Outlook::of(&view);
        let unfinished = match (Key::from(Restoring::UNFINISHED), self.shared.id) {
            (key, GroupId::ROOT) => key,
            (key, group) => copy_of(group, &key),
        };
        // A job must not run over half of a backup. The end of the restore is no change of the
        // schedule, so the worker goes on looking.
        if outlook.next.is_some() && view.get(&unfinished).is_some() {
            (outlook.next, self.schedule_seen) = (None, None);
        }
        executor
            .unless_failed(outlook)
            .inspect_err(|_| self.schedule_seen = None)
            .ok()
    }

    /// Whether the next batch would be begun at once.
    pub(super) fn is_idle(&self) -> bool {
        self.backlog.is_empty() && self.stands_before.is_none() && !self.is_quarantined && !self.is_unusable()
    }
}
