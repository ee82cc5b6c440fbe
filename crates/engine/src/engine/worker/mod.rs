//! The worker of a process: it evaluates, installs snapshots, and decides when versions are
//! flushed.
//!
//! It does one thing after the other, in the order in which the engine handed them out. Only the
//! worker changes the state. The [`Reader`](crate::engine::Reader) reads the state at the same
//! time, even while a thunk runs. The worker only begins a flush. The engine has it written once
//! the log entries before it are durable, and evaluation continues meanwhile.

mod churn;
mod credit;
mod flushes;
mod healing;
mod held;
pub(super) mod helper;
mod moves;
mod panics;
pub(super) mod prefetch;
mod pressure;
mod replica;
mod turn;

pub use moves::GroupStores;

use std::collections::BTreeMap;
use std::ops::Deref;
use std::sync::{Arc, PoisonError};

use super::messages::{Done, Prices, Question, Report, Task, Work};
use super::policy::Policy;
use super::quota::budget::Budget;
use super::state::captures::check_runnable;
use super::state::findings::{Applied, Findings};
use super::state::pipeline::{Next, Pipeline};
use super::state::shared::Shared;
use crate::legacy::origin::HOMES_BY_ID;
use crate::replica::{DiskState, Notes, ReplicaState};
use helper::Helper;
use plimsoll_core::capture::CapturedPanic;
use plimsoll_core::groups::GroupSet;
use plimsoll_core::handoff::Batch;
use plimsoll_core::id::{GroupId, NodeId};
use plimsoll_core::maps::IntoMap;
use plimsoll_core::thunk::{Agenda, Level};
use plimsoll_core::time::{Hlc, Timestamp};
use plimsoll_protocol::SyncMark;
use plimsoll_store::{StoreError, Versions, hurry};
use replica::Replica;

/// Evaluates the transactions of a process, in each group of which it has a replica.
#[derive(Debug)]
pub struct Worker<S> {
    /// The state of the root group, through which readers find the others.
    shared: Arc<Shared<S>>,
    pub(crate) node: NodeId,
    replicas: BTreeMap<GroupId, Replica<S>>,
    credit: credit::Credit,
    flushes: flushes::Flushes,
    gauge: pressure::Gauge,
    panics: panics::PanicQuota,
    pub(crate) findings: Arc<Findings>,
    applied: Applied,
    /// What the last step has changed, for [`Worker::run_deferred`].
    change: Option<Change>,
    /// Where groups are kept that move here, and those that are to be deleted.
    stores: Option<Box<dyn GroupStores<S>>>,
    given_up: GroupSet,
    /// Whether a replica is damaged or receives a snapshot, or did so at the last look.
    is_ailing: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Change {
    Evaluated,
    /// A snapshot has replaced the versions.
    Restored,
    /// A flush has ended, or the engine needs one.
    Flushes,
}

impl<S: ReplicaState> Worker<S> {
    /// The worker of `node` on this state.
    pub fn new(node: NodeId, state: S, policy: Policy) -> Self {
        Self::noting(node, state, policy, Notes::default())
    }

    /// The same, with notes that outlive the process. A record that has ended earlier processes is
    /// not evaluated.
    pub fn noting(node: NodeId, state: S, policy: Policy, notes: Notes) -> Self {
        let findings = Arc::<Findings>::default();
        findings.raise_to(notes.level());
        let mut pipeline = Pipeline::new(state.executor().shared_registry(), notes);
        pipeline.node = Some(node);
        let shared = Shared::new(GroupId::ROOT, state, Arc::new(pipeline));
        let mut worker = Self {
            replicas: [(GroupId::ROOT, Replica::start(node, Arc::clone(&shared)))].into(),
            shared,
            node,
            credit: credit::Credit::new(Budget::default()),
            flushes: flushes::Flushes::new(policy),
            gauge: pressure::Gauge::default(),
            panics: panics::PanicQuota::default(),
            findings,
            applied: Applied::default(),
            change: None,
            stores: None,
            given_up: GroupSet::default(),
            is_ailing: false,
        };
        worker.on_replicas_changed();
        worker
    }

    /// Takes one step, and adds the results to `done`. Pass the results on, and then call
    /// [`run_deferred`](Self::run_deferred).
    ///
    /// # Errors
    ///
    /// The store has failed. Stop the replica.
    pub fn run<C>(&mut self, work: Work, done: &mut Vec<Done<C>>) -> Result<(), StoreError> {
        match work {
            Work::Tasks { tasks, behind } => tasks.into_iter().try_for_each(|task| self.take(task, behind, done))?,
            Work::Resume => self.resume(),
            Work::Repair(group, task) => {
                self.resume();
                done.push(Done::Report(self.heal(group, task.0)?));
            }
            Work::Load(registry) => {
                for replica in self.replicas.values() {
                    replica.shared.write().set_registry(Arc::clone(&registry));
                }
                self.shared.pipeline().load(registry);
            }
            Work::EndFlush(flushed) => self.end_flush(flushed)?,
            Work::Relieve => self.relieve(),
            Work::SyncJournal(awaited) => {
                let is_synced = self.shared.pipeline().journal().sync();
                done.extend(is_synced.then_some(Done::Report(Report::JournalSynced(awaited))));
            }
            Work::Close => self.flushes.close(&self.replicas),
            Work::Agenda(time, groups) => done.push(Done::Report(Report::Agenda(self.agenda(time, &groups)))),
            Work::Suspect { group, between } => {
                let suspects = self
                    .replicas
                    .get(&group)
                    .map(|one| one.shared.recent().thunks_between(between));
                *self.findings.suspects() = suspects.unwrap_or_default();
            }
        }
        self.mend();
        self.evaluate()?;
        self.report(done)?;
        done.extend(self.report_conditions().map(Done::Report));
        Ok(())
    }

    /// Does the work that can wait until the engine knows of the last step. It begins a flush if
    /// one is due, and lets the reader check its watches.
    pub fn run_deferred<C>(&mut self, done: &mut Vec<Done<C>>) {
        let change = self.change.take();
        if self.flushes.is_closing {
            return done.extend(self.close_next().map(Done::Report));
        }
        // The engine has the results by now, so the other members sync theirs at the same time.
        if !self.applied.held.is_empty() && self.shared.pipeline().journal().keep(&self.applied.held) {
            done.push(Done::Report(Report::Applied));
        }
        let Some(change) = change else { return };
        let is_urgent = self.measure() && !self.flushes.was_full;
        if let Some(flush) = self.begin_flush(is_urgent, change == Change::Evaluated) {
            self.measure();
            done.push(Done::Report(flush));
        }
        done.extend(self.report_pressure().map(Done::Report));
        if change != Change::Flushes && self.shared.has_news() {
            done.push(Done::Ask(Question::Changed));
        }
    }

    /// Brings what belongs to the whole process into line with a replica that has begun or ended.
    fn on_replicas_changed(&mut self) {
        self.divide_budget();
        self.note_table_sizes();
        self.publish(true);
        self.publish_builds();
    }

    /// Shows the engine and the readers the bounds, the schedules and the level.
    fn publish(&mut self, has_new_state: bool) {
        for (group, replica) in &mut self.replicas {
            if let Some(outlook) = replica.publish() {
                self.findings.set_outlook(*group, outlook);
            }
        }

        let reached_at = |level: &Level| {
            let (key, last) = (level.key(), Timestamp::last_at(Hlc::MAX));
            let mut states = self.states();
            states.find_map(|(_, state)| Some(state.executor().versions().get(&key, last)?.timestamp.hlc))
        };
        if (has_new_state || self.findings.awaits_homes_by_id())
            && let Some(at) = reached_at(&HOMES_BY_ID)
        {
            self.findings.homes_by_id_since.get_or_init(|| at);
        }
        if let Some(level) = self.findings.level().above().rfind(|level| reached_at(level).is_some()) {
            self.shared.pipeline().notes().raise_level(level);
            self.findings.raise_to(level);
        }
    }

    /// Shows the engine the switches that are applied, and the results that are awaited. Returns
    /// whether that is news.
    fn publish_builds(&mut self) -> bool {
        let (mut active, mut switched_at, mut is_fenced) = (BTreeMap::new(), Hlc::ZERO, false);
        for (group, state) in self.states() {
            let executor = state.executor();
            if let Some(switch) = &executor.active {
                active.insert(group, Arc::clone(switch));
                switched_at = switched_at.max(executor.switched_at);
            }
            is_fenced |= executor.is_fenced;
        }
        let (mut awaited, mut held) = (BTreeMap::new(), Vec::new());
        for (&group, replica) in &self.replicas {
            if let Some(record) = replica.awaited() {
                awaited.insert(group, record);
            } else if let Some(records) = replica.held() {
                held.push((group, records));
            }
        }
        let found = Applied {
            active,
            switched_at,
            awaited,
            held,
            is_fenced,
        };
        if found == self.applied {
            return false;
        }
        if found.active != self.applied.active {
            // From here on the build before may go, so no power cut may take its results.
            self.shared.pipeline().journal().sync();
        }
        self.findings.set_applied(found.clone());
        self.applied = found;
        true
    }

    fn note_table_sizes(&self) {
        let sizes = self
            .states()
            .map(|(group, state)| (group, state.executor().versions().table_sizes()));
        // A thread that panicked with this lock has changed nothing by halves.
        *self.shared.table_sizes().lock().unwrap_or_else(PoisonError::into_inner) = sizes.into_map();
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

    /// The states of the root group and of the groups here, ascending, see [`Worker::state`].
    pub fn states(&self) -> impl Iterator<Item = (GroupId, impl Deref<Target = S>)> {
        self.replicas.iter().map(|(group, one)| (*group, one.shared.read()))
    }

    /// The bound up to which everything is evaluated.
    pub fn evaluated(&self) -> Hlc {
        self.shared.read().evaluated()
    }

    pub(crate) fn shared(&self) -> Arc<Shared<S>> {
        Arc::clone(&self.shared)
    }

    /// A helper that evaluates beside this worker.
    pub fn helper(&self) -> Helper<S> {
        Helper::new(self.shared())
    }

    fn resume(&mut self) {
        self.credit.renew();
        self.shared.pipeline().resume();
    }

    fn replica(&mut self, group: GroupId) -> &mut Replica<S> {
        self.replicas.get_mut(&group).expect("the host has the same groups")
    }

    fn take<C>(
        &mut self,
        (group, task): (GroupId, Task),
        behind: SyncMark,
        done: &mut Vec<Done<C>>,
    ) -> Result<(), StoreError> {
        let (root, is_snapshot) = (self.shared(), matches!(task, Task::Restore(_)));
        if let Task::AddChunk(_) = task {
            self.is_ailing |= root.pipeline().damage.alarm().is_some();
        }
        // The root group's versions rest only on the entries of the batches that it has applied.
        if group != GroupId::ROOT {
            self.flushes.behind = self.flushes.behind.max(behind);
        }
        match task {
            Task::Create => self.create(group)?,
            Task::Delete => self.given_up = self.given_up.with(group),
            task => done.extend(self.replica(group).take(task, &root, behind)?.map(Done::Dump)),
        }
        if is_snapshot {
            self.change = Some(Change::Restored);
            self.gauge.on_flushed();
            self.on_replicas_changed();
        }
        Ok(())
    }

    /// Evaluates until every replica waits for another process or for credit.
    fn evaluate(&mut self) -> Result<(), StoreError> {
        let pipeline = self.shared.pipeline();
        let _told = hurry::tell_of_waits(Arc::clone(pipeline) as _);
        while let Some(next) = pipeline.next() {
            match next {
                Next::Lane(group) => {
                    if let Some(replica) = self.replicas.get_mut(&group).filter(|one| !one.backlog.is_empty()) {
                        self.change = Some(Change::Evaluated);
                        replica.evaluate(&mut self.credit, &mut self.flushes.behind)?;
                    }
                }
                Next::Ahead(task) => {
                    let (at, group, upto) = (task.at, task.group, task.upto);
                    let announce = || pipeline.notes().begin_record((at, group), upto);
                    helper::evaluate(&self.replicas[&group].shared, task, announce);
                }
            }
        }
        self.replicas.values_mut().for_each(Replica::hold);
        Ok(())
    }

    /// Writes the notes, and then tells the engine what has come of the step.
    fn report<C>(&mut self, done: &mut Vec<Done<C>>) -> Result<(), StoreError> {
        self.replicas
            .values_mut()
            .try_for_each(|one| one.pause(&self.shared, &mut self.flushes.behind, done))?;
        let (output, mut news) = (self.shared.pipeline().report(self.evaluated()), Vec::new());
        self.publish(false);
        let has_applied = self.publish_builds();
        for (&group, replica) in &mut self.replicas {
            if !replica.panicked.is_empty() {
                done.extend(choose_panics(replica, &mut self.panics).into_iter().map(Done::Try));
            }
            for one in replica.news.drain(..) {
                match group {
                    // Each is a step of the host, which answers callers.
                    GroupId::ROOT => done.push(Done::Report(Report::News {
                        prices: replica.prices.take_for(&one),
                        news: vec![(group, one)],
                    })),
                    _ => news.push((group, one)),
                }
            }
        }
        news.extend(output);
        self.delete_given_up(&mut news)?;
        let prices = Prices::default();
        match news.is_empty() {
            true => done.extend(has_applied.then_some(Done::Report(Report::Applied))),
            false => done.push(Done::Report(Report::News { news, prices })),
        }
        Ok(())
    }

    /// What is due in these groups.
    fn agenda(&self, time: Hlc, groups: &[GroupId]) -> Agenda {
        let mut all = Agenda::default();
        for (group, state) in self.states().filter(|(group, _)| groups.contains(group)) {
            let executor = state.executor();
            let agenda = Agenda::before(time, group, state.evaluated(), &executor.view(executor.applied()));
            // After a failed read, jobs would seem to be missing.
            let Agenda { runs, errors, expired } = executor.unless_failed(agenda).unwrap_or_default();
            all.runs.extend(runs);
            all.errors.extend(errors);
            all.expired.extend(expired);
        }
        all
    }

    /// Simulates that the first record of a batch takes long: the worker is at this record until it
    /// gets the batch. Returns `false` if the record is not to be evaluated, or if a helper
    /// evaluates or has evaluated it. For simulators.
    pub fn hold(&self, group: GroupId, batch: &Batch) -> bool {
        let pipeline = self.shared.pipeline();
        let may_begin = !self.credit.is_spent() && pipeline.notes().deadly().next().is_none();
        let replica = self.replicas.get(&group).filter(|one| may_begin && one.is_idle());
        let next = replica.and_then(|replica| replica.shared.read().executor().begin(batch).upcoming());
        next.is_some_and(|next| {
            pipeline.notes().begin_ahead(batch.upto);
            pipeline.hold(group, next)
        })
    }

    /// Sets whether the process ends when the worker comes to `record`: nothing is noted
    /// after that. For simulators.
    pub fn doom(&self, record: Timestamp, is_doomed: bool) {
        self.shared.pipeline().notes().doom(record, is_doomed);
    }

    /// Whether that has happened. Then drop the worker, with the results of its last step.
    pub fn has_ended(&self) -> bool {
        self.shared.pipeline().notes().has_ended()
    }

    /// Whether this node may have run a record although its journal has no result of it, as after a
    /// power cut.
    pub fn is_in_doubt(&self, record: Timestamp) -> bool {
        self.pipeline().notes().doubtful_upto() >= record.hlc
    }
}

/// Takes the panics that a replica has met, and asks for the captures of a few that it has run.
#[cold]
fn choose_panics<S: ReplicaState, C>(replica: &mut Replica<S>, quota: &mut panics::PanicQuota) -> Vec<Question<C>> {
    let registry = replica.shared.read().executor().shared_registry();
    let mut questions = Vec::new();
    for (at, record, outcome) in replica.panicked.drain(..) {
        let transaction = &record.transaction;
        let thunk = &transaction.call.thunk;
        if quota.has_room(thunk, at.hlc) && check_runnable(&replica.shared, &registry, at, transaction).is_ok() {
            quota.take(thunk, at.hlc);
            let panic = CapturedPanic::of(transaction.first_id(), at, thunk, &outcome);
            questions.extend(panic.map(Box::new).map(Question::Panic));
        }
    }
    questions
}

impl Worker<DiskState> {
    /// Empties the caches of the stores, and gives their new files about so many bytes. For
    /// simulators.
    pub fn starve(&self, file_bytes: u64) {
        for replica in self.replicas.values() {
            let mut state = replica.shared.write();
            state.versions().use_tiny_files(file_bytes);
            state.versions_mut().evict();
        }
    }
}
