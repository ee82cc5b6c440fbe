//! The batches that are handed out for evaluation. The worker takes them in, in order, and helpers
//! evaluate some records before their turn.
//!
//! As long as thunks are cheap, the worker is alone, and the pipeline costs it one lock for each
//! record. If thunks take long, by what shells report of their clocks, helpers are let in, and a
//! [`Schedule`] of the next records is made. The schedule ends before the first open transaction,
//! and records from there on are [speculated](super::speculation). It does not matter for the
//! result which thread evaluates a record, and when.

mod errands;

use std::collections::VecDeque;
use std::sync::{Arc, PoisonError};
use std::time::Duration;

use super::budget::Budget;
use super::speculation::{Speculation, Speculations};
use super::sync::{Condvar, Mutex, MutexGuard};
use crate::executor::{BatchRun, Computed, Journal, Schedule, Turn, lacking, merged};
use crate::handoff::Batch;
use crate::id::NodeId;
use crate::key::{Direction, Key, KeyRange};
use crate::query::Query;
use crate::replica::Notes;
use crate::store::Portion;
use crate::thunk::job::OWN_PREFIX;
use crate::thunk::{Order, Registry, Wrapped};
use crate::time::{Hlc, Timestamp};
use crate::transaction::{Record, Settlement, Versioned};

/// If a record takes more processor time than this, it is worth the effort to evaluate some records
/// beside each other.
const HELP_FROM: Duration = Duration::from_micros(50);

/// A record counts once more for so many keys in its footprint.
const KEYS_AS_RECORD: usize = 5;

/// How much processor time the worker uses before the time for one record is judged. In a batch of
/// one record, the batch itself takes longer than the record.
const JUDGED_AFTER: Duration = Duration::from_millis(1);

/// A batch costs as much as so many records, mostly because its code and data are not in the
/// processor's caches. Helpers would not share that cost.
const BATCH_AS_RECORDS: u32 = 3;

/// How many records are added to the schedule at once, [by their keys](count_of).
const PLANNED_AT_ONCE: usize = 64;

/// How often records are added at most for one look of the driver, which has more to do.
const PLANS_AT_ONCE: usize = 16;

/// How many records a helper leaves to the worker before the one that it speculates. With none, the
/// worker would come to that record at once and wait for it.
const LEFT_TO_WORKER: usize = 3;

type Stamped = (Timestamp, Arc<Record>);

/// The batches that are out for evaluation at one replica.
#[derive(Debug, Default)]
pub struct Pipeline {
    line: Mutex<Line>,
    /// Signals that a record can be evaluated, has been evaluated, or never will be.
    changed: Condvar,
    /// The notes of what is being evaluated, which may outlive the process.
    notes: Mutex<Notes>,
    /// The journal of the notes, which is used without their lock.
    journal: Journal,
}

#[derive(Debug, Default)]
struct Line {
    /// The batches that are handed out, in order.
    batches: VecDeque<Arc<Batch>>,
    /// The record at which the worker is.
    turn: Option<Timestamp>,
    /// The record that the worker evaluates before its turn, while a helper evaluates the one at
    /// `turn`.
    aside: Option<Timestamp>,
    budget: Budget,
    schedule: Schedule,
    speculations: Speculations,
    errands: errands::Errands,
    /// The records that were added to the schedule last, until a task takes them along.
    unfetched: Vec<Arc<Record>>,
    /// How often a schedule was thrown away. A result for an earlier schedule is useless.
    generation: u64,
    registry: Arc<Registry>,
    /// How many records the worker has evaluated since its time was last judged, and the processor
    /// time that it has used for them. Records with many keys [count more](count_of).
    evaluated: u32,
    busy: Duration,
    /// All processor time that the worker has used.
    effort: Duration,
    /// Whether a record takes the worker so long that helpers are worth their price.
    is_costly: bool,
    /// Whether one record holds up the worker, as the driver sees it.
    is_held_up: bool,
    /// Whether no record may be evaluated before its turn: records are noted one by one, or
    /// evaluation has stopped.
    is_closed: bool,
    /// Whether the worker waits until a helper has evaluated its record.
    is_awaited: bool,
    /// Whether the worker is held at its record before it really comes to it, see
    /// [`Pipeline::hold`].
    is_held: bool,
    /// How many helpers have nothing to do.
    idle: usize,
    has_ended: bool,
    /// The ends of the first batch's transactions so far, each with its price.
    settled: Vec<(Settlement, u64)>,
    /// How many of these the driver has been told.
    told: usize,
    /// The ends of transactions that were evaluated before their turn, each with its price, which
    /// the driver has not been told yet.
    ahead: Vec<(Settlement, u64)>,
}

/// The state of the pipeline, as a driver sees it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Look {
    /// The bound of the first batch; `None` if no batch is out.
    pub(super) batch: Option<Hlc>,
    /// The record that the worker evaluates.
    pub(super) turn: Option<Timestamp>,
    /// Whether records are so costly that helpers take part.
    pub(super) is_costly: bool,
}

/// A record that is to be evaluated before its turn. If the task is dropped before its end, the
/// record is left to the worker.
#[derive(Debug)]
pub(super) struct Task<'a> {
    pipeline: &'a Pipeline,
    generation: u64,
    pub(super) at: Timestamp,
    pub(super) record: Arc<Record>,
    /// Records whose keys are to be fetched first. Reads from the disk make records costly, so
    /// helpers work just when fetching matters most.
    pub(super) unfetched: Vec<Arc<Record>>,
    pub(super) registry: Arc<Registry>,
    /// Set if the record is not in the schedule, so that what it reads may still change.
    pub(super) speculation: Option<Arc<Speculation>>,
    has_ended: bool,
}

impl Pipeline {
    pub(super) fn new(registry: Arc<Registry>, notes: Notes) -> Self {
        let line = Line {
            registry,
            is_closed: true,
            ..Line::default()
        };
        Self {
            line: Mutex::new(line),
            journal: notes.journal().clone(),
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
    #[cfg(feature = "planted")]
    pub fn plant(&self, bug: super::SpeculationBug) {
        self.line().speculations.bug = Some(bug);
    }

    /// The notes, for the worker.
    pub(super) fn notes(&self) -> MutexGuard<'_, Notes> {
        self.notes.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn journal(&self) -> &Journal {
        &self.journal
    }

    /// Sets the thunks with which all later records are evaluated.
    pub(super) fn load(&self, registry: Arc<Registry>) {
        self.line().registry = registry;
    }

    /// Keeps the results that wait for their turn within their share of this budget.
    pub(super) fn limit(&self, budget: Budget) {
        self.line().budget = budget;
    }

    /// Adds a batch that the driver hands out.
    pub fn push(&self, batch: Arc<Batch>) {
        let mut line = self.line();
        line.batches.push_back(batch);
        self.call(&line);
    }

    /// The worker begins a batch, whose next record is at `next`. Returns whether the notes must
    /// be told of each record.
    pub(super) fn begin(&self, batch: &Arc<Batch>, next: Option<Timestamp>) -> bool {
        let (is_careful, is_doomed) = {
            let mut notes = self.notes();
            notes.begin(batch.upto);
            (
                notes.is_careful_at(next.map_or(batch.upto, |next| next.hlc)),
                notes.is_doomed(),
            )
        };
        let mut line = self.line();
        match line.batches.iter().position(|out| Arc::ptr_eq(out, batch)) {
            Some(place) => drop(line.batches.drain(..place)),
            None => line.batches.push_front(Arc::clone(batch)),
        }
        line.is_closed = is_careful;
        self.call(&line);
        is_careful || is_doomed
    }

    /// The worker comes to the next record of its batch. Everything below it was taken in. Returns
    /// what the schedule knows of the record, and its speculation if it has one.
    pub(super) fn come_to(&self, at: Timestamp, run: &mut BatchRun<'_>) -> (Turn, Option<Arc<Speculation>>) {
        let count = run.upcoming_record().map_or(1, count_of) as u32;
        let mut line = self.line();
        line.turn = Some(at);
        line.settled.append(run.settled());
        let speculation = line.speculations.come_to(at);
        let turn = match line.schedule.is_empty() || std::mem::take(&mut line.is_held) {
            true => Turn::Open,
            false => line.schedule.come_to(at),
        };
        if matches!(turn, Turn::Open) && speculation.is_none() {
            line.evaluated += count;
        }
        self.call(&line);
        (turn, speculation)
    }

    /// Notes whether the worker has adopted the speculation of its record, or evaluates it itself.
    pub(super) fn judge(&self, is_adopted: bool) {
        let mut line = self.line();
        line.evaluated += u32::from(!is_adopted);
        line.speculations.judge(is_adopted);
    }

    /// Simulates that the worker is at a record that takes long; the worker will come to this
    /// record once more. Returns whether the worker evaluates it, and not a helper. For simulators.
    #[cfg(any(test, feature = "planted"))]
    pub(super) fn hold(&self, at: Timestamp) -> bool {
        let mut line = self.line();
        line.turn = Some(at);
        line.is_held = matches!(line.schedule.come_to(at), Turn::Open);
        line.is_held
    }

    /// Gives the ends of a batch's transactions back to the worker, at the end of the batch.
    pub(super) fn settle(&self, run: &mut BatchRun<'_>) {
        let mut line = self.line();
        line.settled.append(run.settled());
        std::mem::swap(&mut line.settled, run.settled());
        line.told = 0;
    }

    /// Returns a task for the worker while a helper evaluates the record at `at`, whose turn it is.
    /// It waits until there is a task, or returns `None` once that record is done.
    pub(super) fn await_turn(&self, at: Timestamp) -> Option<Task<'_>> {
        let mut line = self.line();
        line.aside = None;
        while line.schedule.is_running(at) {
            if let Some((at, record)) = line.take() {
                line.aside = Some(at);
                return Some(self.hand(line, at, record));
            }
            line.is_awaited = true;
            line = self.wait(line);
            line.is_awaited = false;
        }
        None
    }

    /// The worker is done with its batch, and everything up to `evaluated` was taken in. If
    /// evaluation has stopped (`stands`), all other batches that are out are void.
    pub(super) fn finish(&self, evaluated: Hlc, stands: bool) {
        let mut line = self.line();
        line.batches.pop_front();
        self.pass(line, evaluated, stands);
    }

    /// The same if the worker stops in the middle of its batch. Returns the rest, which is a batch
    /// of its own from now on.
    pub(super) fn cut(&self, evaluated: Hlc) -> Arc<Batch> {
        let mut line = self.line();
        let Batch { records, upto } = &*line.batches[0];
        let records = records[records.partition_point(|(at, _)| at.hlc <= evaluated)..].to_vec();
        let rest = Arc::new(Batch { records, upto: *upto });
        line.batches[0] = Arc::clone(&rest);
        self.pass(line, evaluated, false);
        rest
    }

    fn pass(&self, mut line: MutexGuard<'_, Line>, evaluated: Hlc, stands: bool) {
        line.turn = None;
        line.ahead.retain(|(settlement, _)| settlement.record.hlc > evaluated);
        if stands {
            line.is_closed = true;
            line.generation += 1;
            line.schedule = Schedule::default();
            line.speculations.abandon_all();
        } else if !line.schedule.is_empty() {
            let (hlc, node) = (evaluated.next(), NodeId::new(0));
            line.schedule.pass_below(Timestamp { hlc, node });
            self.call(&line);
        }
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

    /// All processor time that was [noted](Pipeline::note_effort).
    pub(super) fn effort(&self) -> Duration {
        self.line().effort
    }

    /// Sets whether one record holds up the worker, as the driver sees it.
    pub(super) fn hold_up(&self, is_held_up: bool) {
        let mut line = self.line();
        if line.is_held_up != is_held_up {
            line.is_held_up = is_held_up;
            self.call(&line);
        }
    }

    pub(super) fn look(&self) -> Look {
        let line = self.line();
        Look {
            batch: line.batches.front().map(|batch| batch.upto),
            turn: line.under_way(),
            is_costly: line.is_costly,
        }
    }

    /// The ends of transactions since the last call, each with its price, even if their batches
    /// have not ended yet.
    pub(super) fn take_settled(&self) -> Vec<(Settlement, u64)> {
        // Callers learn of these ends only through this result. So the note is written before any
        // caller knows.
        let mut notes = self.notes();
        let mut line = self.line();
        let mut settled = std::mem::take(&mut line.ahead);
        settled.extend_from_slice(&line.settled[line.told..]);
        line.told = line.settled.len();
        settled.sort_unstable_by_key(|(settlement, _)| settlement.record);
        let under_way = line.turn.filter(|turn| !line.schedule.is_evaluated(*turn));
        drop(line);
        if let Some((last, _)) = settled.last() {
            notes.tell_ahead(last.record.hlc, under_way);
        }
        settled
    }

    /// Takes a task for a helper, if there is one now.
    pub(super) fn take(&self) -> Option<Task<'_>> {
        let mut line = self.line();
        let is_wanted = line.wants_help() && !line.has_ended;
        let (at, record) = is_wanted.then(|| line.take_for_helper()).flatten()?;
        Some(self.hand(line, at, record))
    }

    /// Waits until there is a task for a helper. Returns `None` when the pipeline has ended.
    pub(super) fn await_task(&self) -> Option<Task<'_>> {
        let mut line = self.line();
        while !line.has_ended {
            line = self.run_errands(line, false);
            if line.has_ended {
                break;
            }
            if line.wants_help()
                && let Some((at, record)) = line.take_for_helper()
            {
                return Some(self.hand(line, at, record));
            }
            line.idle += 1;
            line = self.wait(line);
            line.idle -= 1;
        }
        None
    }

    /// Whether a query at the snapshot `at` already finds what it will find after everything up to
    /// there was taken in. All batches up to `at` must be out.
    pub(super) fn is_settled(&self, query: &Query, at: Hlc) -> bool {
        let mut line = self.line();
        let mut plans = 0;
        while !line.is_closed && !line.is_planned_upto(at) && plans < PLANS_AT_ONCE && line.plan() {
            plans += 1;
        }
        !line.is_closed && line.is_planned_upto(at) && line.schedule.is_settled(query)
    }

    /// The value at `key` below `at`. A value that was written before its turn comes first, and
    /// otherwise the one that `stored` finds in the versions. It fails if `stored` fails.
    pub(super) fn value<E>(
        &self,
        key: &Key,
        at: Timestamp,
        stored: impl FnOnce() -> Result<Option<Versioned>, E>,
    ) -> Result<Option<Versioned>, E> {
        // The schedule is read first. A record that is taken in at this moment is in both places
        // for a while, so it is not missed.
        let written = self.line().schedule.written(key, at);
        match written {
            Some((timestamp, value)) => Ok(value.map(|value| Versioned { timestamp, value })),
            None => stored(),
        }
    }

    /// The same for the first portion of a range.
    pub(super) fn entries<E>(
        &self,
        (range, portion, direction): (&KeyRange, Portion, Direction),
        at: Timestamp,
        stored: impl Fn(&KeyRange) -> Result<Vec<(Key, Versioned)>, E>,
    ) -> Result<Vec<(Key, Versioned)>, E> {
        let written = self.line().schedule.written_within(range, at);
        merged(&written, (range, portion, direction), stored)
    }

    fn hand<'a>(&'a self, mut line: MutexGuard<'a, Line>, at: Timestamp, record: Arc<Record>) -> Task<'a> {
        let upto = line.batches.back().map_or(at.hlc, |last| last.upto);
        let task = Task {
            pipeline: self,
            generation: line.generation,
            at,
            record,
            unfetched: std::mem::take(&mut line.unfetched),
            registry: Arc::clone(&line.registry),
            speculation: line.speculations.get(at).cloned(),
            has_ended: false,
        };
        drop(line);
        self.notes().begin_ahead(upto);
        task
    }

    fn line(&self) -> MutexGuard<'_, Line> {
        // Thunks run without this lock, and every change is complete in one step.
        self.line.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn wait<'a>(&self, line: MutexGuard<'a, Line>) -> MutexGuard<'a, Line> {
        self.changed.wait(line).unwrap_or_else(PoisonError::into_inner)
    }

    /// Wakes helpers if there are records for them. It costs nothing while no helper is wanted.
    fn call(&self, line: &Line) {
        let is_heard = line.is_awaited || line.idle > 0 && line.wants_help() && line.has_several();
        if is_heard && (line.schedule.has_ready() || line.has_more()) {
            self.changed.notify_all();
        }
    }
}

impl Line {
    /// The record that holds the worker up: the one at its turn while a helper has it, and then the
    /// one that the worker evaluates.
    fn under_way(&self) -> Option<Timestamp> {
        let with_helper = self.turn.filter(|turn| self.schedule.is_running(*turn));
        with_helper.or(self.aside).or(self.turn)
    }

    fn wants_help(&self) -> bool {
        self.is_costly || self.is_held_up
    }

    /// Whether more than one record is handed out. A lone one bears the whole cost of its batch, so
    /// it seems costly, but a helper could only delay it.
    fn has_several(&self) -> bool {
        self.batches.iter().flat_map(|batch| &batch.records).nth(1).is_some()
    }

    fn take(&mut self) -> Option<(Timestamp, Arc<Record>)> {
        if self.is_closed || self.schedule.bytes() >= self.budget.ahead_bytes() {
            return None;
        }
        loop {
            let taken = self.schedule.take();
            if taken.is_some() || !self.plan() {
                return taken;
            }
        }
    }

    /// Takes a record of the schedule, or else one to speculate. The worker never speculates,
    /// because a thunk may not end on stale reads, and nothing could take its place.
    fn take_for_helper(&mut self) -> Option<(Timestamp, Arc<Record>)> {
        self.take().or_else(|| {
            let (at, record) = self.next_to_speculate()?.clone();
            self.speculations.begin(at);
            Some((at, record))
        })
    }

    fn next_to_speculate(&self) -> Option<&Stamped> {
        if self.is_closed || !self.speculations.has_room(self.budget.ahead_bytes()) || !self.is_at_barrier() {
            return None;
        }
        let is_free = |(at, _): &&Stamped| Some(*at) > self.turn && self.speculations.get(*at).is_none();
        self.unplanned().filter(is_free).take(LEFT_TO_WORKER + 1).last()
    }

    /// Whether the schedule cannot go on before the worker has passed this record: its writes are
    /// not known, or it is speculated already.
    fn is_barrier(&self, (at, record): &Stamped) -> bool {
        let transaction = &record.transaction;
        // Any transaction may read the catalog without declaring it.
        let is_own = |key: &Key| key.as_bytes().starts_with(OWN_PREFIX.as_bytes());
        transaction.footprint.writes.iter().any(is_own)
            || Wrapped::is_open(transaction)
            || Order::is_given_by(&transaction.thunk)
            || self.speculations.get(*at).is_some()
    }

    /// Whether the schedule has come to a barrier. It takes all records of one time or none.
    fn is_at_barrier(&self) -> bool {
        let time = self.unplanned().next().map(|(at, _)| at.hlc);
        let mut of_time = self.unplanned().take_while(|(at, _)| Some(at.hlc) == time);
        of_time.any(|record| self.is_barrier(record))
    }

    /// The records that are neither in the schedule nor taken in. The worker's present record is
    /// among them, because others wait for what it writes.
    fn unplanned(&self) -> impl Iterator<Item = &Stamped> {
        let is_passed = |(at, _): &Stamped| match self.schedule.last() {
            Some(last) => *at <= last,
            None => Some(*at) < self.turn,
        };
        let batches = self.batches.iter().map(|batch| &batch.records);
        batches.flat_map(move |records| &records[records.partition_point(is_passed)..])
    }

    /// Whether all records up to this bound are in the schedule, except for those that were taken
    /// in.
    fn is_planned_upto(&self, bound: Hlc) -> bool {
        let last = self.schedule.last().or(self.turn);
        let is_below = |(at, _): &(Timestamp, _)| at.hlc <= bound;
        let of_batch = |batch: &Arc<Batch>| batch.records[..batch.records.partition_point(is_below)].last().cloned();
        let last_due = self.batches.iter().rev().find_map(of_batch);
        last_due.is_none_or(|(due, _)| last >= Some(due) && !self.schedule.is_empty())
    }

    /// Whether there may be a record for a helper that is not in the schedule.
    fn has_more(&self) -> bool {
        match self.is_at_barrier() {
            true => self.next_to_speculate().is_some(),
            false => self.unplanned().next().is_some(),
        }
    }

    /// Adds the next records to the schedule. Returns whether it added any. It stops at a barrier,
    /// and at a record whose thunk is not registered: the worker will find that record, and handles
    /// everything from there on.
    fn plan(&mut self) -> bool {
        let (mut planned, mut count) = (Vec::<Stamped>::new(), 0);
        for next in self.unplanned() {
            let (at, record) = next;
            if count >= PLANNED_AT_ONCE && planned.last().is_some_and(|(last, _)| last.hlc < at.hlc) {
                break;
            }
            if self.is_barrier(next) || lacking(&self.registry, &record.transaction).is_some() {
                // Evaluation stops before all records of one time or none.
                planned.retain(|(earlier, _)| earlier.hlc < at.hlc);
                break;
            }
            count += count_of(record);
            planned.push(next.clone());
        }
        let is_first = self.schedule.is_empty();
        self.unfetched.clear();
        for (at, record) in planned {
            self.schedule.add(at, Arc::clone(&record));
            self.unfetched.push(record);
        }
        if is_first && let Some(turn) = self.turn {
            self.schedule.come_to(turn);
        }
        !self.unfetched.is_empty()
    }
}

/// For how many records one counts. The schedule takes time for each key, and helpers do not spare
/// the worker the writing. So they would only slow down a bulk load.
fn count_of(record: &Record) -> usize {
    1 + record.transaction.footprint.len() / KEYS_AS_RECORD
}

impl Task<'_> {
    /// Notes the result of the evaluation.
    pub(super) fn end(mut self, computed: Computed) {
        self.has_ended = true;
        let (settlement, price) = (computed.settlement().clone(), computed.price());
        let mut line = self.pipeline.line();
        if line.generation != self.generation {
            return;
        }
        line.schedule.end(computed);
        line.ahead.push((settlement, price));
        self.pipeline.call(&line);
        if line.is_awaited {
            self.pipeline.changed.notify_all();
        }
    }
}

impl Drop for Task<'_> {
    fn drop(&mut self) {
        if let Some(speculation) = &self.speculation {
            return speculation.abandon();
        }
        if self.has_ended {
            return;
        }
        let mut line = self.pipeline.line();
        if line.generation == self.generation {
            line.schedule.leave(self.at);
            self.pipeline.changed.notify_all();
        }
    }
}

#[cfg(test)]
mod tests;
