//! The batches that are handed out for evaluation, in one lane for each replica of the process. The
//! worker applies the records of a lane in order, and some are evaluated before their turn.
//!
//! As long as thunks are cheap and no record waits, the worker is alone, and the pipeline costs it
//! a lock for each record. If thunks take long, by what shells report of their clocks, helpers are
//! let in. If a record waits for another group, the worker turns to the other lanes, and then to
//! later records. It does not matter for the result which thread evaluates a record, and when.

mod exchanges;
mod lane;
mod prefetch;
mod task;

pub use prefetch::DiskJob;
pub(crate) use prefetch::{DiskThreads, Prefetcher};

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock, PoisonError};
use std::time::Duration;

use super::damage::Damage;
use super::speculation::Speculation;
use super::sync::{Condvar, Mutex, MutexGuard};
use crate::engine::quota::budget::Budget;
use crate::executor::{BatchRun, Case, Computed, Exchange, Journal, Output, Partners, Release, Schedule, Turn};
use crate::replica::Notes;
use lane::{Halt, Lane, Stamped, count_of};
use plimsoll_core::groups::{Given, Layout};
use plimsoll_core::handoff::{Batch, Reach};
use plimsoll_core::id::{GroupId, NodeId};
use plimsoll_core::query::Query;
use plimsoll_core::thunk::Registry;
use plimsoll_core::time::{Hlc, Timestamp};
use plimsoll_core::transaction::{Outcome, Record, Settlement, Transaction};
use plimsoll_protocol::host::News;

/// If a record takes more processor time than this, it is worth the effort to evaluate some records
/// beside each other.
const HELP_FROM: Duration = Duration::from_micros(50);

/// How much processor time the worker uses before the time for one record is judged. In a batch of
/// one record, the batch itself takes longer than the record.
const JUDGED_AFTER: Duration = Duration::from_millis(1);

/// A batch costs as much as so many records, mostly because its code and data are not in the
/// processor's caches. Helpers would not share that cost.
const BATCH_AS_RECORDS: u32 = 3;

/// The batches that are out for evaluation in one process.
#[derive(Debug, Default)]
pub struct Pipeline {
    line: Mutex<Line>,
    /// Signals that a record can be evaluated, has been evaluated, or never will be.
    changed: Condvar,
    /// The notes of what is being evaluated, which may outlive the process.
    notes: Mutex<Notes>,
    /// The journal of the notes, which is used without their lock.
    journal: Journal,
    /// The node of this process, once it has a worker.
    pub(crate) node: Option<NodeId>,
    /// Earlier processes may have run the records up to here.
    pub(crate) inherited_upto: Hlc,
    pub(crate) damage: Damage,
    pub(crate) disk_threads: OnceLock<DiskThreads>,
}

#[derive(Debug, Default)]
struct Line {
    lanes: BTreeMap<GroupId, Lane>,
    layout: Option<Arc<Layout>>,
    /// The last generation that a lane was given.
    generations: u64,
    /// No decree can void a record that each group runs up to here, unless this process knows it.
    released: BTreeMap<GroupId, Timestamp>,
    /// The record that holds the worker before its turn.
    aside: Option<Timestamp>,
    /// That of each lane.
    budget: Budget,
    registry: Arc<Registry>,
    /// A record up to here may have crashed a process. It runs alone, so that the marker names it.
    suspected_upto: Hlc,
    /// How many records the worker has evaluated since its time was last judged, and the processor
    /// time that it has used for them. Records with many keys [count more](count_of).
    evaluated: u32,
    busy: Duration,
    /// All processor time that the worker has used.
    effort: Duration,
    /// Whether a record takes the worker so long that helpers are worth their price.
    is_costly: bool,
    /// Whether the machine has no processor to spare, so that helpers would only delay the worker.
    is_saturated: bool,
    /// Whether one record holds up the worker, as the engine sees it.
    is_held_up: bool,
    /// Whether the worker waits for a helper.
    is_awaited: bool,
    prefetch: prefetch::Prefetch,
    /// How many helpers have nothing to do.
    idle: usize,
    has_ended: bool,
}

/// The state of the pipeline, as the engine sees it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Look {
    /// The bound of the first batch; `None` if no batch is out.
    pub(crate) batch: Option<Hlc>,
    /// The record that the worker evaluates.
    pub(crate) turn: Option<Timestamp>,
    /// Whether records are so costly that helpers take part.
    pub(crate) is_costly: bool,
}

/// A record that is to be evaluated before its turn. If the task is dropped before its end, the
/// record is left to the worker.
#[derive(Debug)]
pub(crate) struct Task<'a> {
    pipeline: &'a Pipeline,
    pub(crate) group: GroupId,
    generation: u64,
    pub(crate) at: Timestamp,
    /// No record of the lane lies above this.
    pub(crate) upto: Hlc,
    pub(crate) record: Arc<Record>,
    pub(crate) case: Option<Box<Case>>,
    /// Records whose keys are to be fetched first. Reads from the disk make records costly, so
    /// helpers work just when fetching matters most.
    pub(crate) unfetched: Vec<Arc<Record>>,
    pub(crate) registry: Arc<Registry>,
    /// Set if the record is not in the schedule, so that what it reads may still change.
    pub(crate) speculation: Option<Arc<Speculation>>,
    has_ended: bool,
}

/// What the worker does next.
pub(crate) enum Next<'a> {
    Lane(GroupId),
    /// The first record of every lane waits, and this one may go ahead.
    Ahead(Task<'a>),
}

/// Outcomes with their prices.
type Settled = Vec<(Settlement, u64)>;

impl Pipeline {
    pub(crate) fn new(registry: Arc<Registry>, notes: Notes) -> Self {
        let line = Line {
            registry,
            suspected_upto: notes.suspected_upto(),
            ..Line::default()
        };
        Self {
            line: Mutex::new(line),
            journal: notes.journal().clone(),
            inherited_upto: notes.suspected_upto().max(notes.journal().inherited_upto()),
            notes: Mutex::new(notes),
            ..Self::default()
        }
    }

    /// The record that the worker evaluates, or for which it waits; `None` between two batches.
    pub fn turn(&self) -> Option<Timestamp> {
        self.line().under_way()
    }

    /// Gives up a record that the worker does not finish: the next process will not evaluate it.
    /// `evaluated` is the evaluated bound.
    pub fn give_up(&self, record: Timestamp, evaluated: Hlc) {
        self.notes().condemn(record, evaluated);
    }

    /// Ends the work of helpers: they get no more records.
    pub fn end(&self) {
        self.line().has_ended = true;
        self.changed.notify_all();
    }

    /// Plants a bug. For simulators.
    pub fn plant(&self, bug: crate::engine::SpeculationBug) {
        for lane in self.line().lanes.values_mut() {
            lane.speculations.bug = Some(bug);
        }
    }

    /// The notes, for the worker.
    pub(crate) fn notes(&self) -> MutexGuard<'_, Notes> {
        self.notes.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether a thread is at the notes.
    pub(crate) fn is_noting(&self) -> bool {
        self.notes.try_lock().is_err()
    }

    pub(crate) fn journal(&self) -> &Journal {
        &self.journal
    }

    /// When the result of a record may be applied and told.
    #[inline]
    pub(crate) fn release_of(&self, group: GroupId, at: Timestamp, transaction: &Transaction) -> Release {
        let trust = &transaction.header.trust;
        if self.node.is_none_or(|node| trust.includes(node)) || self.is_released(group, at) {
            return Release::AtOnce;
        }
        Release::AfterMajority
    }

    #[cold]
    fn is_released(&self, group: GroupId, at: Timestamp) -> bool {
        self.line().released.get(&group) >= Some(&at)
    }

    /// Lets a group apply its results up to this record. Returns whether that is news.
    pub(crate) fn release(&self, group: GroupId, upto: Timestamp) -> bool {
        !self.is_released(group, upto) && self.line().released.insert(group, upto) < Some(upto)
    }

    /// Shows which record the worker runs to hold its result, if any.
    pub(crate) fn go_aside(&self, at: Option<Timestamp>) {
        self.line().aside = at;
    }

    /// How many bytes of results may wait to be applied.
    pub(crate) fn ahead_bytes(&self) -> usize {
        self.line().budget.ahead_bytes()
    }

    /// Sets the thunks with which all later records are evaluated.
    pub(crate) fn load(&self, registry: Arc<Registry>) {
        self.line().registry = registry;
    }

    /// Keeps the results that wait for their turn within their share of this budget.
    pub(crate) fn limit(&self, budget: Budget) {
        self.line().budget = budget;
    }

    pub(crate) fn set_layout(&self, layout: Arc<Layout>) {
        self.line().layout = Some(layout);
    }

    /// A layout with the map of this time; `None` without groups.
    pub(crate) fn layout_at(&self, time: Hlc) -> Option<Arc<Layout>> {
        Some(Arc::clone(self.line().layout.as_ref()?.at(time)))
    }

    /// Makes the lane of a replica, unless the engine has handed out a batch for it already.
    pub(crate) fn open(&self, group: GroupId) {
        self.line().lane(group);
    }

    /// Drops a lane with its batches, before the state of its replica is replaced or deleted.
    pub(crate) fn remove(&self, group: GroupId) {
        self.stop(group);
        self.line().lanes.remove(&group);
    }

    /// Lets nothing be evaluated in a lane until the worker begins a batch there.
    pub(crate) fn stop(&self, group: GroupId) {
        let mut line = self.line();
        line.generations += 1;
        let (generation, lane) = (line.generations, line.lane(group));
        (lane.halt, lane.generation) = (Some(Halt::Stopped), generation);
        (lane.schedule, lane.running) = Default::default();
        lane.speculations.abandon_all();
    }

    /// Adds a batch that the engine hands out, so that helpers see it while the worker is held up.
    pub fn hand_out(&self, group: GroupId, batch: Arc<Batch>, void: &[Timestamp]) {
        let mut line = self.line();
        line.push(group, batch, void);
        line.lane(group).unclaimed += 1;
        self.call(&line);
        self.call_prefetchers(line);
    }

    /// The worker has received the next batch of a lane.
    pub(crate) fn claim(&self, group: GroupId, batch: &Arc<Batch>, void: &[Timestamp]) {
        let mut line = self.line();
        match line.lane(group).unclaimed {
            0 => line.push(group, Arc::clone(batch), void),
            _ => line.lane(group).unclaimed -= 1,
        }
        let lane = line.lane(group);
        (lane.claimed, lane.is_due) = (batch.upto, true);
    }

    /// Has the worker try every lane again.
    pub(crate) fn resume(&self) {
        self.line().lanes.values_mut().for_each(|lane| lane.is_due = true);
    }

    /// Takes what `giver` says of records of `group`.
    pub(crate) fn receive(&self, group: GroupId, giver: GroupId, given: Vec<(Timestamp, Given)>) {
        let mut line = self.line();
        let (bytes_max, lane) = (line.budget.received_bytes(), line.lane(group));
        given.into_iter().for_each(|one| lane.receive(giver, one, bytes_max));
    }

    pub(crate) fn ask_partners<T>(&self, group: GroupId, ask: impl FnOnce(&Partners) -> T) -> T {
        ask(self.line().lane(group).partners.as_ref().expect("it has partners"))
    }

    /// What other groups have given for a record that `group` has run, while that is kept.
    pub(crate) fn exchange(&self, group: GroupId, at: Timestamp) -> Option<Exchange> {
        self.line().lanes.get(&group)?.exchanges.find(at).cloned()
    }

    /// The outcomes of all such records.
    pub(crate) fn exchanged_outcomes(&self, group: GroupId) -> BTreeMap<Timestamp, Outcome> {
        let line = self.line();
        let exchanges = line
            .lanes
            .get(&group)
            .into_iter()
            .flat_map(|lane| lane.exchanges.iter());
        let outcomes = Vec::from_iter(exchanges.map(|exchange| (exchange.at, exchange.outcome.clone())));
        drop(line);
        outcomes.into_iter().collect()
    }

    /// What the worker can do now. It waits for helpers that go ahead, so as to report their
    /// results.
    pub(crate) fn next(&self) -> Option<Next<'_>> {
        let mut guard = self.line();
        loop {
            let line = &mut *guard;
            line.aside = None;
            // The lane that is furthest behind gets the credit first, so that none starves.
            let due = line.lanes.iter_mut().filter(|(_, lane)| lane.is_due);
            if let Some((group, lane)) = due.min_by_key(|(_, lane)| lane.first()) {
                lane.is_due = false;
                return Some(Next::Lane(*group));
            }
            for (&group, lane) in line.lanes.iter_mut().filter(|(_, lane)| lane.waits()) {
                lane.halt = Some(Halt::Passed);
                lane.speculations.abandon_all();
                if let Some(taken) = lane.take(&line.registry, lane.claimed, line.budget.ahead_bytes()) {
                    (line.aside, line.evaluated) = (Some(taken.0), line.evaluated + 1);
                    self.call(line);
                    return Some(Next::Ahead(self.hand(line, group, taken)));
                }
                let running = lane.running.first().filter(|at| at.hlc <= lane.claimed);
                line.aside = line.aside.or(running.copied());
            }
            line.aside?;
            guard = self.await_helper(guard);
        }
    }

    /// The worker comes to the next record of its batch, and everything below it is applied.
    /// Returns what the schedule knows of the record, its speculation, and its case if it may have
    /// to wait.
    pub(crate) fn come_to(
        &self,
        group: GroupId,
        at: Timestamp,
        run: &mut BatchRun<'_>,
    ) -> (Turn, Option<Arc<Speculation>>, Option<Box<Case>>) {
        let mut line = self.line();
        let lane = line.lane(group);
        (lane.turn, lane.halt) = (Some(at), None);
        lane.settled.append(run.settled());
        lane.pass_below(at);
        let speculation = lane.speculations.come_to(at);
        let turn = match std::mem::take(&mut lane.is_held) {
            true => Turn::Open,
            false => lane.schedule.come_to(at),
        };
        let is_open = matches!(turn, Turn::Open);
        let case = is_open.then(|| lane.case(at)).flatten();
        if is_open && speculation.is_none() {
            line.evaluated += run.upcoming_record().map_or(1, count_of) as u32;
        }
        self.call(&line);
        (turn, speculation, case)
    }

    /// Ends the worker's attempt at a record in its turn. Without a result the record waits, and
    /// keeps its speculation.
    pub(crate) fn conclude(
        &self,
        (group, at): (GroupId, Timestamp),
        case: Case,
        result: Result<&Computed, Option<Arc<Speculation>>>,
    ) {
        let mut line = self.line();
        let lane = line.lane(group);
        let result = result.map_err(|speculation| {
            (lane.turn, lane.halt) = (None, Some(Halt::Waiting));
            lane.schedule.leave(at);
            lane.speculations.put_back(at, speculation);
        });
        line.conclude((group, at), case, result.ok());
    }

    /// Notes whether the worker has adopted the speculation of its record, or evaluates it itself.
    pub(crate) fn judge(&self, group: GroupId, is_adopted: bool) {
        let mut line = self.line();
        line.evaluated += u32::from(!is_adopted);
        line.lane(group).speculations.judge(is_adopted);
    }

    /// Simulates that the worker is at a record that takes long; the worker will come to this
    /// record once more. Returns whether the worker evaluates it, and not a helper. For simulators.
    pub(crate) fn hold(&self, group: GroupId, at: Timestamp) -> bool {
        let mut line = self.line();
        let lane = line.lane(group);
        lane.pass_below(at);
        (lane.turn, lane.is_held) = (Some(at), matches!(lane.schedule.come_to(at), Turn::Open));
        lane.is_held
    }

    /// Returns a task for the worker while a helper evaluates the record at `at`, whose turn it is.
    /// It waits until there is a task, or returns `None` once that record is done.
    pub(crate) fn await_turn(&self, group: GroupId, at: Timestamp) -> Option<Task<'_>> {
        let mut line = self.line();
        line.aside = None;
        while line.lane(group).schedule.is_running(at) {
            let (registry, bytes_max) = (Arc::clone(&line.registry), line.budget.ahead_bytes());
            if let Some(taken) = line.lane(group).take(&registry, Hlc::MAX, bytes_max) {
                line.aside = Some(taken.0);
                return Some(self.hand(&mut line, group, taken));
            }
            line = self.await_helper(line);
        }
        None
    }

    /// The worker leaves a lane in the middle of a batch, before the record at `at`.
    pub(crate) fn leave(&self, group: GroupId, at: Timestamp, run: &mut BatchRun<'_>) {
        let mut line = self.line();
        let lane = line.lane(group);
        lane.turn = None;
        lane.settled.append(run.settled());
        lane.pass_below(at);
        if std::mem::take(&mut lane.is_held) {
            lane.schedule.leave(at);
        }
    }

    /// Halts a lane at a record that has met damage. Unless it `has_result`, it will run again.
    pub(crate) fn suspend(&self, group: GroupId, at: Timestamp, has_result: bool) {
        let mut line = self.line();
        line.lane(group).halt = Some(Halt::Stopped);
        if !has_result {
            line.lane(group).schedule.leave(at);
        }
    }

    /// The worker comes back to such a record with its result.
    pub(crate) fn return_to(&self, group: GroupId, at: Timestamp) {
        let mut line = self.line();
        (line.lane(group).turn, line.lane(group).halt) = (Some(at), None);
    }

    /// Gives the outcomes of the applied records back to the worker, before it raises its bound.
    pub(crate) fn settle(&self, group: GroupId, run: &mut BatchRun<'_>) {
        let mut line = self.line();
        let lane = line.lane(group);
        lane.settled.append(run.settled());
        run.settled().append(&mut lane.settled);
        lane.told = 0;
    }

    /// The worker has raised its bound, and may be done with the first batch.
    pub(crate) fn finish(&self, group: GroupId, evaluated: Hlc, ends_batch: bool) {
        let mut line = self.line();
        let (lane, hlc, node) = (line.lane(group), evaluated.next(), NodeId::new(0));
        lane.batches.pop_front_if(|_| ends_batch);
        lane.turn = None;
        lane.ahead.retain(|(settlement, _)| settlement.record.hlc > evaluated);
        lane.pass_below(Timestamp { hlc, node });
        self.call(&line);
    }

    /// Ends a step of the worker: notes how far each replica has come, and returns what other
    /// groups and the fronts may then be told. The root group's bound is `upto`.
    pub(crate) fn report(&self, upto: Hlc) -> Vec<(GroupId, News)> {
        let (mut notes, mut news, except) = (self.notes(), Vec::new(), Vec::new());
        let mut reached = vec![(GroupId::ROOT, Reach { upto, except })];
        for (&group, lane) in self.line().lanes.iter_mut().filter(|(_, lane)| lane.has_output) {
            let partners = lane.partners.as_mut().expect("it has their output");
            (lane.has_output, lane.output_told) = Default::default();
            reached.push((group, partners.reach()));
            news.extend(news_of(group, std::mem::take(&mut partners.output)));
        }
        notes.end(reached);
        news
    }

    /// The same for the engine while the worker is held up, with the root group's outcomes. The
    /// notes are written before any caller knows.
    pub(crate) fn report_ahead(&self) -> (Settled, Vec<(GroupId, News)>) {
        let (mut notes, mut line) = (self.notes(), self.line());
        let root = line.lane(GroupId::ROOT);
        let mut settled = std::mem::take(&mut root.ahead);
        settled.extend_from_slice(&root.settled[root.told..]);
        root.told = root.settled.len();
        settled.sort_unstable_by_key(|(settlement, _)| settlement.record);
        let under_way = root.turn.filter(|turn| !root.schedule.is_evaluated(*turn));
        let (mut reached, mut news) = (Vec::new(), Vec::new());
        for (&group, lane) in line.lanes.iter_mut().filter(|(_, lane)| lane.has_output) {
            reached.extend(lane.partners.as_ref().map(|partners| (group, partners.reach())));
            news.extend(lane.untold().into_iter().flat_map(|output| news_of(group, output)));
        }
        drop(line);
        notes.reach(reached);
        if let Some((last, _)) = settled.last() {
            notes.tell_ahead(last.record.hlc, under_way);
        }
        (settled, news)
    }

    /// Notes that the worker has used so much processor time since the last call. Helpers take part
    /// as long as a record takes more time than they cost.
    pub fn note_effort(&self, busy: Duration) {
        let mut line = self.line();
        line.effort += busy;
        if line.evaluated == 0 {
            // Helpers have evaluated all records, so this time says nothing about a record.
            return;
        }
        line.busy += busy;
        line.evaluated += BATCH_AS_RECORDS;
        if line.busy >= JUDGED_AFTER {
            line.is_costly = line.busy >= HELP_FROM * line.evaluated;
            (line.evaluated, line.busy) = (0, Duration::ZERO);
            self.call(&line);
        }
    }

    /// Notes whether the machine has no processor to spare. Helpers then take part only while one
    /// record holds up the worker.
    pub fn note_saturation(&self, is_saturated: bool) {
        let mut line = self.line();
        line.is_saturated = is_saturated;
        self.call(&line);
    }

    /// All processor time that was [noted](Pipeline::note_effort).
    pub(crate) fn effort(&self) -> Duration {
        self.line().effort
    }

    /// Sets whether one record holds up the worker, as the engine sees it.
    pub(crate) fn hold_up(&self, is_held_up: bool) {
        let mut line = self.line();
        if line.is_held_up != is_held_up {
            line.is_held_up = is_held_up;
            self.call(&line);
        }
    }

    pub(crate) fn look(&self) -> Look {
        let line = self.line();
        let firsts = line.lanes.values().filter_map(|lane| lane.batches.front());
        Look {
            batch: firsts.map(|batch| batch.upto).min(),
            turn: line.under_way(),
            is_costly: line.is_costly,
        }
    }

    /// Takes a task for a helper. If it `waits` for one, `None` means that the pipeline has ended.
    pub(crate) fn take(&self, waits: bool) -> Option<Task<'_>> {
        let mut line = self.line();
        while !line.has_ended {
            match line.take_for_helper() {
                Some((group, taken)) => return Some(self.hand(&mut line, group, taken)),
                None if !waits => break,
                None => line.idle += 1,
            }
            line = self.wait(line);
            line.idle -= 1;
        }
        None
    }

    /// Whether a query at the snapshot `at` already finds in a group what it will find after
    /// everything up to there is applied. All batches up to `at` must be out.
    pub(crate) fn is_settled(&self, group: GroupId, query: &Query, at: Hlc) -> bool {
        let Line { lanes, registry, .. } = &mut *self.line();
        let lane = lanes.get_mut(&group);
        lane.is_some_and(|lane| lane.is_settled(registry, query, at))
    }

    /// Reads what was written before its turn. Do that before reading the versions: a record that
    /// is applied at this moment is in both for a while, so it is not missed.
    pub(crate) fn ask_schedule<T: Default>(&self, group: GroupId, ask: impl FnOnce(&Schedule) -> T) -> T {
        let found = self.line().lanes.get(&group).map(|lane| ask(&lane.schedule));
        found.unwrap_or_default()
    }

    fn hand(&self, line: &mut Line, group: GroupId, (at, record): Stamped) -> Task<'_> {
        let (registry, lane) = (Arc::clone(&line.registry), line.lane(group));
        Task {
            pipeline: self,
            group,
            generation: lane.generation,
            at,
            upto: lane.batches.back().map_or(at.hlc, |last| last.upto),
            record,
            case: lane.case(at),
            unfetched: std::mem::take(&mut lane.unfetched),
            registry,
            speculation: lane.speculations.get(at).cloned(),
            has_ended: false,
        }
    }

    fn line(&self) -> MutexGuard<'_, Line> {
        // Thunks run without this lock, and every change is complete in one step.
        self.line.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn wait<'a>(&self, line: MutexGuard<'a, Line>) -> MutexGuard<'a, Line> {
        self.changed.wait(line).unwrap_or_else(PoisonError::into_inner)
    }

    fn await_helper<'a>(&self, mut line: MutexGuard<'a, Line>) -> MutexGuard<'a, Line> {
        line.is_awaited = true;
        line = self.wait(line);
        line.is_awaited = false;
        line
    }

    /// Wakes the threads for which there may be something. It costs nothing while no helper is
    /// wanted.
    fn call(&self, line: &Line) {
        let has_more = || line.lanes.values().any(|lane| lane.has_more(line.budget.ahead_bytes()));
        if line.is_awaited || line.idle > 0 && line.wants_help() && line.has_several() && has_more() {
            self.changed.notify_all();
        }
    }
}

impl Line {
    fn lane(&mut self, group: GroupId) -> &mut Lane {
        self.lanes.entry(group).or_insert_with(|| {
            let (mut lane, layout) = (Lane::default(), self.layout.clone().filter(|_| group != GroupId::ROOT));
            lane.partners = layout.map(|layout| Partners::new(group, layout));
            lane.generation = self.generations;
            lane
        })
    }

    fn push(&mut self, group: GroupId, batch: Arc<Batch>, void: &[Timestamp]) {
        let (layout, lane) = (self.layout.clone(), self.lane(group));
        if let Some((partners, layout)) = lane.partners.as_mut().zip(layout) {
            partners.follow(&layout, &batch);
            partners.add(&batch, void);
        }
        lane.batches.push_back(batch);
    }

    /// The record that holds the worker up: the one at its turn while a helper has it, and then the
    /// one that the worker evaluates.
    fn under_way(&self) -> Option<Timestamp> {
        let turn = self.lanes.values().find_map(|lane| Some((lane, lane.turn?)));
        let with_helper = turn.and_then(|(lane, at)| lane.schedule.is_running(at).then_some(at));
        with_helper.or(self.aside).or(turn.map(|(_, at)| at))
    }

    fn wants_help(&self) -> bool {
        (self.is_costly && !self.is_saturated || self.is_held_up) && !self.has_suspects()
    }

    fn has_suspects(&self) -> bool {
        self.lanes
            .values()
            .filter_map(Lane::first)
            .any(|first| first.hlc <= self.suspected_upto)
    }

    /// Whether more than one record is handed out. A lone one bears the whole cost of its batch, so
    /// it seems costly, but a helper could only delay it.
    fn has_several(&self) -> bool {
        let batches = self.lanes.values().flat_map(|lane| &lane.batches);
        batches.flat_map(|batch| &batch.records).nth(1).is_some()
    }

    /// Takes a record of a schedule, or else one to speculate. The worker never speculates,
    /// because a thunk may not end on stale reads, and nothing could take its place.
    fn take_for_helper(&mut self) -> Option<(GroupId, Stamped)> {
        let bytes_max = self.wants_help().then(|| self.budget.ahead_bytes())?;
        self.lanes.iter_mut().find_map(|(group, lane)| {
            let taken = lane.take(&self.registry, Hlc::MAX, bytes_max).or_else(|| {
                let next = lane.next_to_speculate(bytes_max).cloned();
                next.inspect(|(at, _)| lane.speculations.begin(*at))
            });
            Some((*group, taken?))
        })
    }

    /// Ends an attempt, and gives its contribution to the replicas here that need it.
    fn conclude(&mut self, (group, at): (GroupId, Timestamp), mut case: Case, result: Option<&Computed>) {
        if let Some(exchange) = result.and_then(|result| case.take_exchange(result)) {
            let bytes_max = self.budget.exchanges_bytes();
            self.lane(group).exchanges.keep(exchange, bytes_max);
        }
        let (bytes_max, lane) = (self.budget.remembered_bytes(), self.lane(group));
        let partners = lane.partners.as_mut().expect("they have made the case");
        let (is_outdated, foretold, gift) = (
            result.is_none() && partners.has_more_for(&case),
            partners.foretell(&case, &lane.schedule),
            partners.end(case, result, bytes_max),
        );
        lane.has_output = true;
        if is_outdated {
            lane.schedule.wake(at);
            lane.on_changed(at);
        }
        for gift in gift.iter().chain(&foretold) {
            for receiver in gift.receivers.iter() {
                if let Some(lane) = self.lanes.get_mut(&receiver) {
                    lane.receive(group, (gift.at, gift.given()), self.budget.received_bytes());
                }
            }
        }
    }
}

fn news_of(group: GroupId, output: Output) -> impl Iterator<Item = (GroupId, News)> {
    let all = [
        (!output.gifts.is_empty()).then_some(News::Gave(output.gifts)),
        (!output.prices.is_empty()).then_some(News::Priced(output.prices)),
        (!output.ended.is_empty()).then_some(News::Ended(output.ended)),
        (!output.sums.is_empty()).then_some(News::Summed(output.sums)),
    ];
    all.into_iter().flatten().map(move |news| (group, news))
}

#[cfg(test)]
mod tests;
