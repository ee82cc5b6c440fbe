//! The worker of a replica: it evaluates, installs snapshots, and decides when versions are
//! flushed.
//!
//! It does one thing after the other, in the order in which the driver handed them out. Only the
//! worker changes the state. The [`Reader`](super::Reader) reads the state at the same time, even
//! while a thunk runs. The worker only begins a flush. The driver has it written once the log
//! entries before it are durable, and evaluation continues meanwhile.

mod credit;
mod groups;
mod jobs;
mod moves;
mod pressure;

pub use moves::GroupStores;

use std::collections::{BTreeMap, VecDeque};
use std::ops::Deref;
use std::sync::{Arc, PoisonError};
use std::time::Duration;

use super::budget::Budget;
use super::code::Findings;
use super::helper::{self, Helper};
use super::ledger::AnswerLedger;
use super::pipeline::Pipeline;
use super::policy::Policy;
use super::shared::Shared;
use super::work::{Done, Dump, Prices, Question, Report, Work};
use crate::executor::{BatchRun, Computed, Turn};
use crate::groups::GroupSet;
use crate::handoff::{Batch, Evaluated};
use crate::id::{GroupId, NodeId};
use crate::names::tracing;
use crate::protocol::{Divergence, SyncMark};
use crate::replica::{Notes, Recent, ReplicaState};
use crate::store::versions::Flushed;
use crate::store::{StoreError, TableSizes, Versions};
use crate::thunk::Level;
use crate::time::Hlc;
use crate::time::Timestamp;
use crate::transaction::ThunkId;

/// Evaluates the transactions of a replica.
#[derive(Debug)]
pub struct Worker<S> {
    shared: Arc<Shared<S>>,
    node: NodeId,
    policy: Policy,
    /// The batches that wait for credit, each with the log entries that were written before it.
    backlog: VecDeque<(Arc<Batch>, SyncMark)>,
    credit: credit::Credit,
    /// The recent transactions, for a dump.
    recent: Recent,
    /// The time before which evaluation has stopped, and the thunk that is missing there.
    stands_before: Option<(Hlc, ThunkId)>,
    /// The bound at which the last flush began, and the processor time of the worker until then.
    flush_begun: Hlc,
    effort_flushed: Duration,
    /// The news of the last step, for [`Worker::follow_up`].
    news: News,
    /// These log entries were written before the last batch.
    behind: SyncMark,
    /// The groups here that own keys, and the group that is being flushed.
    parts: BTreeMap<GroupId, groups::Part<S>>,
    flushing: Option<GroupId>,
    is_flushing: bool,
    /// Where groups are kept that move here, and those that are to be deleted.
    stores: Option<Box<dyn GroupStores<S>>>,
    given_up: GroupSet,
    /// While the replica closes: the groups that are still to be flushed.
    closing: Option<Vec<GroupId>>,
    findings: Arc<Findings>,
    gauge: pressure::Gauge,
    /// Whether the last flush found no room. The next one then waits for its time.
    was_full: bool,
    /// The count of changes of the schedule at the last look; `None` if the next look is due
    /// anyway.
    schedule_seen: Option<u64>,
}

/// What has changed in a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum News {
    None,
    /// A batch was evaluated.
    Evaluated,
    /// A snapshot has replaced the versions.
    Restored,
    /// A flush has ended.
    Flushed,
    /// The driver needs a flush.
    Urged,
}

impl<S: ReplicaState> Worker<S> {
    /// The worker of `node` on this state.
    pub fn new(node: NodeId, state: S, policy: Policy) -> Self {
        Self::noting(node, state, policy, Notes::default())
    }

    /// The same, with notes that outlive the process. A record that has ended earlier processes is
    /// not evaluated.
    pub fn noting(node: NodeId, state: S, policy: Policy, notes: Notes) -> Self {
        let pipeline = Pipeline::new(state.executor().shared_registry(), notes);
        let mut worker = Self {
            shared: Shared::new(state, Arc::new(pipeline)),
            node,
            policy,
            backlog: VecDeque::new(),
            credit: credit::Credit::new(Budget::default()),
            recent: Recent::default(),
            stands_before: None,
            flush_begun: Hlc::ZERO,
            effort_flushed: Duration::ZERO,
            news: News::None,
            behind: SyncMark::default(),
            parts: BTreeMap::new(),
            flushing: None,
            is_flushing: false,
            stores: None,
            given_up: GroupSet::default(),
            closing: None,
            findings: Arc::default(),
            gauge: pressure::Gauge::default(),
            was_full: false,
            schedule_seen: None,
        };
        worker.note_table_sizes();
        worker.findings.raise_to(worker.shared.pipeline().notes().level());
        worker.look_for_level();
        worker.look_at_schedule();
        worker
    }

    /// Notes if the state of any group shows that the cluster has a higher level.
    fn look_for_level(&self) {
        let is_reached = |level: &Level| {
            let (key, last) = (level.key(), Timestamp::last_at(Hlc::MAX));
            self.states()
                .any(|(_, state)| state.executor().versions().get(&key, last).is_some())
        };
        if let Some(level) = self.findings.level().above().rfind(is_reached) {
            self.shared.pipeline().notes().raise_level(level);
            self.findings.raise_to(level);
        }
    }

    pub(super) fn findings(&self) -> Arc<Findings> {
        Arc::clone(&self.findings)
    }

    fn note_table_sizes(&self) {
        let (mut sizes, mut of_groups) = (TableSizes::default(), BTreeMap::new());
        for (group, state) in self.states() {
            let of_group = state.executor().versions().table_sizes();
            of_groups.insert(group, of_group.total());
            sizes.join(&of_group);
        }
        // A thread that panicked with these locks has changed nothing by halves.
        *self.shared.group_sizes().lock().unwrap_or_else(PoisonError::into_inner) = of_groups;
        *self.shared.table_sizes().lock().unwrap_or_else(PoisonError::into_inner) = sizes;
    }

    /// The batches that are handed out, and how far the worker has come with them.
    pub fn pipeline(&self) -> Arc<Pipeline> {
        Arc::clone(self.shared.pipeline())
    }

    /// The evaluated state of the replica, for inspection. The worker cannot change the state while
    /// the result is held.
    pub fn state(&self) -> impl Deref<Target = S> {
        self.shared.read()
    }

    /// The bound up to which everything is evaluated.
    pub fn evaluated(&self) -> Hlc {
        self.shared.read().evaluated()
    }

    /// The bytes that the answers of this replica hold.
    pub(super) fn answers(&self) -> Arc<AnswerLedger> {
        Arc::clone(self.shared.answers())
    }

    pub(super) fn shared(&self) -> Arc<Shared<S>> {
        Arc::clone(&self.shared)
    }

    /// A helper that evaluates beside this worker.
    pub fn helper(&self) -> Helper<S> {
        Helper::new(self.shared())
    }

    /// Carries out one task, and adds the results to `done`. Pass the results on, and then call
    /// [`Worker::follow_up`].
    ///
    /// # Errors
    ///
    /// The store has failed. Stop the replica.
    pub fn step<C>(&mut self, work: Work, done: &mut Vec<Done<C>>) -> Result<(), StoreError> {
        match work {
            Work::Evaluate { batch, behind } => {
                self.backlog.push_back((batch, behind));
                self.evaluate_next(done)?;
            }
            Work::AddChunk(bytes) => {
                let taken = self.shared.write().add(&bytes)?;
                done.push(Done::Report(Report::ChunkTaken(taken)));
            }
            Work::Restore(bound) => {
                self.restore(bound)?;
                self.news = News::Restored;
                self.gauge.on_flushed();
                self.on_restored();
                self.look_for_level();
                self.look_at_schedule();
                done.push(Done::Report(Report::Restored(bound)));
            }
            Work::DiscardChunks => self.shared.write().discard()?,
            Work::Load(registry) => {
                self.shared.pipeline().load(Arc::clone(&registry));
                for part in self.parts.values() {
                    part.worker.shared.write().set_registry(Arc::clone(&registry));
                }
                self.shared.write().set_registry(registry);
            }
            Work::Dump(divergence) => done.push(Done::Dump(self.dump(&divergence))),
            Work::EndFlush(flushed) => {
                self.was_full = flushed.has_failed();
                match self.flushing.take() {
                    Some(group) => self.end_flush_of(group, flushed)?,
                    None => self.end_flush(flushed)?,
                }
                self.is_flushing = false;
                self.tidy_journal();
                self.gauge.on_flushed();
                self.news = News::Flushed;
                if !self.given_up.is_empty() {
                    self.work_in_groups(Vec::new(), done)?;
                }
            }
            Work::Relieve => {
                self.gauge.on_asked();
                self.news = News::Urged;
            }
            Work::Agenda(time, groups) => done.push(Done::Report(Report::Agenda(self.agenda(time, &groups)))),
            Work::Suspect { group, between } => {
                let recent = self.parts.get(&group).map_or(&self.recent, |part| &part.worker.recent);
                *self.findings.suspects() = recent.thunks_between(between);
            }
            Work::Close => self.closing = Some(self.states().map(|(group, _)| group).collect()),
            Work::Groups { tasks, behind } => {
                if tasks.is_empty() {
                    self.credit.renew();
                    self.evaluate_next(done)?;
                }
                if self.shared.has_groups() {
                    self.work_in_groups(tasks, done)?;
                    (self.news, self.behind) = (News::Evaluated, self.behind.max(behind));
                }
            }
        }
        Ok(())
    }

    /// Installs the snapshot whose pieces have arrived.
    fn restore(&mut self, bound: Hlc) -> Result<(), StoreError> {
        self.shared.write().restore(bound)?;
        assert_eq!(self.evaluated(), bound, "a snapshot is installed at its bound");
        (self.stands_before, self.schedule_seen) = (None, None);
        Ok(())
    }

    /// Brings what belongs to the whole process into line with a new state of any group.
    fn on_restored(&mut self) {
        self.limit_groups();
        self.note_table_sizes();
    }

    /// Evaluates the first batch of the backlog, as far as the credit goes. Only one, because its
    /// report must not wait for a slow thunk in the next.
    fn evaluate_next<C>(&mut self, done: &mut Vec<Done<C>>) -> Result<(), StoreError> {
        let is_covered = |(batch, _): &mut (Arc<Batch>, _)| batch.records.is_empty() || !self.credit.is_spent();
        let Some((batch, behind)) = self.backlog.pop_front_if(is_covered) else {
            return Ok(());
        };
        let (evaluated, prices) = self.evaluate(&batch, behind)?;
        assert!(
            evaluated.upto <= batch.upto,
            "evaluated {} of a batch up to {}",
            evaluated.upto,
            batch.upto
        );
        self.recent.note(&batch, evaluated.upto);
        self.look_for_level();
        self.look_at_schedule();
        (self.news, self.behind) = (News::Evaluated, self.behind.max(behind));
        done.push(Done::Report(Report::Evaluated(evaluated, prices)));
        Ok(())
    }

    /// Evaluates a batch, and puts back what the credit does not cover. The state is shared while a
    /// thunk runs, and locked only while the writes of a record are taken in.
    fn evaluate(&mut self, batch: &Arc<Batch>, behind: SyncMark) -> Result<(Evaluated, Prices), StoreError> {
        if let Some(void) = self.stand_still(batch) {
            return Ok((void, Prices::default()));
        }
        let (shared, mut prices) = (Arc::clone(&self.shared), Prices::default());
        let pipeline = shared.pipeline();
        let mut run = shared
            .read()
            .executor()
            .begin(batch)
            .journalled(pipeline.journal().clone());
        let is_noted = pipeline.begin(batch, run.upcoming());
        let deadly = pipeline.notes().deadly().next();
        loop {
            if let Some(next) = run.upcoming()
                && !deadly.is_some_and(|deadly| run.stop_before(deadly))
                && is_noted
            {
                pipeline.notes().begin_record((next, GroupId::ROOT), batch.upto);
            }
            let Some(computed) = next_of(&shared, &mut run) else {
                break;
            };
            let time = computed.settlement().record.hlc;
            self.credit.apply(&mut *shared.write(), &mut run, computed);
            // A bound covers all records of its time, or none.
            if let Some(next) = run.upcoming().filter(|next| self.credit.is_spent() && next.hlc > time) {
                run.cut_before(next);
            }
        }
        // Readers see the outcomes as soon as the batch is finished.
        pipeline.notes().write_journal();
        pipeline.settle(&mut run);
        for (settlement, price) in run.settled() {
            prices.note(self.node, (settlement.record, *price));
        }
        let evaluated = shared.write().finish(run)?;
        match evaluated.ends(batch.upto) {
            true => pipeline.finish(evaluated.upto, evaluated.blocked.is_some()),
            false => self.backlog.push_front((pipeline.cut(evaluated.upto), behind)),
        }
        pipeline.notes().end(evaluated.upto);
        let stands_before = |thunk: &ThunkId| (evaluated.upto.next(), thunk.clone());
        self.stands_before = evaluated.blocked.as_ref().map(stands_before);
        Ok((evaluated, prices))
    }

    /// The result of a batch that was handed out before the driver knew that evaluation has
    /// stopped: nothing of it is evaluated. A batch that begins with the record where evaluation
    /// stopped is a new attempt, and returns `None` here.
    fn stand_still(&self, batch: &Batch) -> Option<Evaluated> {
        let (before, thunk) = self.stands_before.as_ref()?;
        let (first, _) = batch.records.first()?;
        (first.hlc > *before).then(|| {
            let state = self.shared.read();
            let upto = state.evaluated();
            self.shared.pipeline().finish(upto, true);
            Evaluated {
                upto,
                settlements: Vec::new(),
                digests: Vec::new(),
                flushed: state.executor().versions().flushed().min(upto),
                blocked: Some(thunk.clone()),
            }
        })
    }

    /// Simulates that the first record of a batch takes long: the worker is at this record until it
    /// gets the batch. Returns `false` if the record is not to be evaluated, or if a helper
    /// evaluates or has evaluated it. For simulators.
    #[cfg(feature = "planted")]
    pub fn hold(&self, batch: &Arc<Batch>) -> bool {
        let pipeline = self.shared.pipeline();
        let next = self.shared.read().executor().begin(batch).upcoming();
        let is_void = self.stands_before.is_some() || pipeline.notes().deadly().next().is_some();
        let has_to_wait = !self.backlog.is_empty() || self.credit.is_spent();
        next.filter(|_| !is_void && !has_to_wait).is_some_and(|next| {
            pipeline.begin(batch, Some(next));
            pipeline.hold(next)
        })
    }

    /// Sets whether the process ends when the worker comes to `record`: nothing is noted
    /// after that. For simulators.
    #[cfg(feature = "planted")]
    pub fn doom(&self, record: Timestamp, is_doomed: bool) {
        self.shared.pipeline().notes().doom(record, is_doomed);
    }

    /// Whether that has happened. Then drop the worker, with the results of its last step.
    #[cfg(feature = "planted")]
    pub fn has_ended(&self) -> bool {
        self.shared.pipeline().notes().has_ended()
    }

    /// Does the work that can wait until the driver knows of the last step. It begins a flush if
    /// one is due, and lets the reader check its watches.
    pub fn follow_up<C>(&mut self, done: &mut Vec<Done<C>>) {
        let news = std::mem::replace(&mut self.news, News::None);
        if self.closing.is_some() {
            return done.extend(self.close_next().map(Done::Report));
        }
        if news == News::None {
            return;
        }
        let is_urgent = (self.measure() && !self.was_full) || news == News::Urged;
        if news == News::Evaluated || is_urgent {
            let (effort, behind) = (self.shared.pipeline().effort(), self.behind);
            let bytes = if is_urgent { 1 } else { self.policy.flush_bytes };
            let report = match self.shared.has_groups() {
                true => self.flush_a_group(bytes, effort, behind),
                false => self.flush_if_due((1, bytes), effort, behind),
            };
            if report.is_some() {
                self.on_flush_begun();
                self.measure();
            }
            done.extend(report.map(Done::Report));
        }
        done.extend(self.report_pressure().map(Done::Report));
        if matches!(news, News::Evaluated | News::Restored) && self.shared.has_news() {
            done.push(Done::Ask(Question::Changed));
        }
    }

    fn tidy_journal(&self) {
        self.shared.pipeline().journal().tidy(self.flushed_by_all());
    }

    /// How far the versions of all groups are durable.
    fn flushed_by_all(&self) -> Hlc {
        let flushed = self.states().map(|(_, state)| state.executor().versions().flushed());
        flushed.min().unwrap_or_default()
    }

    fn on_flush_begun(&mut self) {
        self.is_flushing = true;
        self.shared.pipeline().journal().seal();
    }

    /// Begins the next of the last flushes, or reports that there is none left.
    fn close_next(&mut self) -> Option<Report> {
        if self.is_flushing {
            return None;
        }
        let (effort, behind) = (self.shared.pipeline().effort(), self.behind);
        while let Some(group) = self.closing.as_mut()?.pop() {
            let flush = |worker: &mut Self| {
                worker.shared.write().flush_history();
                worker.flush_if_due((1, 1), effort, behind)
            };
            let report = match self.parts.get_mut(&group) {
                Some(part) => flush(&mut part.worker),
                None => flush(self),
            };
            if report.is_some() {
                self.flushing = self.shared.has_groups().then_some(group);
                self.on_flush_begun();
                return report;
            }
        }
        self.closing = None;
        self.tidy_journal();
        self.shared.pipeline().notes().close();
        Some(Report::Closed)
    }

    /// Begins a flush. The pair says how many bytes are worth one, after a long time and before.
    /// `effort` is the processor time that all groups have taken so far.
    fn flush_if_due(&mut self, (late_bytes, bytes): (u64, u64), effort: Duration, behind: SyncMark) -> Option<Report> {
        let mut state = self.shared.write();
        if !state.executor().is_between_batches() {
            return None;
        }
        let upto = state.evaluated();
        let passed_ms = upto.unix_millis().saturating_sub(self.flush_begun.unix_millis());
        let is_late = u128::from(passed_ms) >= self.policy.flush_after.as_millis()
            || effort - self.effort_flushed >= self.policy.flush_effort;
        let flush = state.begin_flush(if is_late { late_bytes } else { bytes })?;
        (self.flush_begun, self.effort_flushed) = (upto, effort);
        Some(Report::Flush { flush, behind })
    }

    fn end_flush(&mut self, flushed: Flushed) -> Result<(), StoreError> {
        let ended = self.shared.write().end_flush(flushed);
        match ended {
            Ok(report) => {
                tracing::debug!(node = %self.node, ?report, "the replica has flushed");
                self.note_table_sizes();
            }
            Err(error @ StoreError::Full { .. }) => {
                tracing::warn!(node = %self.node, %error, "flush failed on a full disk; no data is lost; will retry");
            }
            Err(error) => return Err(error),
        }
        Ok(())
    }

    fn dump(&self, divergence: &Divergence) -> Dump {
        Dump {
            boundary: divergence.own.boundary,
            transactions: self.recent.suspects(divergence),
            text: self
                .recent
                .dump(self.node, divergence, |id| self.shared.read().status(id).ok()),
        }
    }
}

/// The result of the next record of a batch. Returns `None` at the end of the batch, or if
/// evaluation stops. While a helper evaluates the record, the worker does the work of a helper.
fn next_of<S: ReplicaState>(shared: &Shared<S>, run: &mut BatchRun<'_>) -> Option<Computed> {
    let next = run.upcoming()?;
    let pipeline = shared.pipeline();
    loop {
        match pipeline.come_to(next, run) {
            (Turn::Open, None) => return shared.read().compute(run),
            (Turn::Open, Some(speculation)) => {
                let computed = shared.read().executor().compute_unless(run, |view| {
                    let adopted = speculation.adopt(next, view);
                    pipeline.judge(adopted.is_some());
                    adopted
                });
                // The id alone may have decided the outcome.
                speculation.abandon();
                return computed;
            }
            (Turn::Evaluated(computed), _) => {
                run.pass();
                return Some(*computed);
            }
            (Turn::Running, _) => {
                while let Some(task) = pipeline.await_turn(next) {
                    helper::evaluate(shared, task);
                }
            }
        }
    }
}
