//! The evaluation of a batch in steps. The first step computes the result of a record, and the
//! second one applies it.
//!
//! The first step only reads, however long its thunk takes, so other threads may read the same
//! versions in the meantime. The second step changes the versions, and is short.
//! [`SerialExecutor::evaluate`] takes all steps of a batch. A reader between two steps sees records
//! above the evaluated bound, and the code that answers it ignores them. Tests:
//! `tests/executor.rs`.

use std::sync::Arc;
use std::time::Duration;

use super::computed::Computed;
use super::decided::{Decision, Release, Source};
use super::feeds::Written;
use super::journal::Journal;
use super::outcomes::Outcomes;
use super::serial::SerialExecutor;
use plimsoll_core::handoff::{Batch, Evaluated};
use plimsoll_core::id::TransactionId;
use plimsoll_core::key::{Direction, Key, KeyRange, Value, WriteSet, history};
use plimsoll_core::limits::VERSION_RETENTION;
use plimsoll_core::record::legacy;
use plimsoll_core::thunk::build::Active;
use plimsoll_core::thunk::job::OWN_PREFIX;
use plimsoll_core::thunk::{Effects, Order, Registry, Resolve, UnknownThunk, View, expiry, restore};
use plimsoll_core::time::{Hlc, Timestamp};
use plimsoll_core::transaction::{Abort, Content, Ended, Outcome, Record, Settlement, ThunkId, Transaction};
use plimsoll_store::Versions;

/// How often versions that are no longer needed are collected, in timestamp time.
const COLLECT_EVERY: Duration = Duration::from_secs(4);

/// How many records are announced to the versions before they are evaluated.
const EXPECTED: usize = 32;

/// How far the evaluation of a batch has come.
#[derive(Debug)]
pub struct BatchRun<'a> {
    batch: &'a Batch,
    /// The place of the next record.
    next: usize,
    /// How the records before it ended, each with the bytes that its evaluation has touched.
    settled: Vec<(Settlement, u64)>,
    /// The bound at which the run ends: that of the batch, unless it was cut.
    upto: Hlc,
    /// The thunk that is not registered here, and that the record behind that bound needs.
    blocked: Option<ThunkId>,
    journal: Journal,
}

impl BatchRun<'_> {
    /// Takes the results of records from this journal where it has them, and notes all others
    /// there.
    #[must_use]
    pub fn journalled(self, journal: Journal) -> Self {
        Self { journal, ..self }
    }

    /// The next record.
    pub(crate) fn upcoming(&self) -> Option<Timestamp> {
        self.batch.records.get(self.next).map(|(timestamp, _)| *timestamp)
    }

    /// The transaction of a record that is still to come.
    pub(crate) fn transaction_at(&self, at: Timestamp) -> Option<&Transaction> {
        let rest = &self.batch.records[self.next..];
        Some(&rest[rest.binary_search_by_key(&at, |(at, _)| *at).ok()?].1.transaction)
    }

    /// What the next record holds.
    pub(crate) fn upcoming_record(&self) -> Option<&Record> {
        self.batch.records.get(self.next).map(|(_, record)| &**record)
    }

    /// Skips the next record in this run. It was evaluated before its turn, and the caller
    /// [applies](SerialExecutor::apply) it now.
    pub fn pass(&mut self) {
        self.next += 1;
    }

    /// Makes the last record the next one again, because it could not be applied.
    pub(crate) fn step_back(&mut self) {
        self.next -= 1;
    }

    /// How the records so far ended, in order, each with its [price](Computed::price). A caller
    /// that takes them must put them back before it [finishes](SerialExecutor::finish) the batch.
    pub fn settled(&mut self) -> &mut Vec<(Settlement, u64)> {
        &mut self.settled
    }

    /// Ends the batch before `record`, and before all other records of its time, if these come next
    /// and no decree skips the record. Returns whether it did.
    pub fn stop_before(&mut self, record: Timestamp) -> bool {
        let rest = &self.batch.records[self.next..];
        let mut of_time = rest.iter().take_while(|(timestamp, _)| timestamp.hlc == record.hlc);
        let found = of_time.find(|(timestamp, _)| *timestamp == record);
        let Some((_, found)) = found.filter(|(_, found)| !found.transaction.call.is_skipped()) else {
            return false;
        };
        self.block(record, found.transaction.call.thunk.clone());
        true
    }

    /// Stops evaluation before every record of this time.
    pub(crate) fn block(&mut self, at: Timestamp, thunk: ThunkId) {
        self.blocked = Some(thunk);
        self.cut_before(at);
    }

    /// Ends the run before the records of this time, none of which may be applied yet.
    pub(crate) fn cut_before(&mut self, at: Timestamp) {
        self.upto = at.hlc.prev();
        self.next = self.batch.records.len();
    }
}

impl<V: Versions> SerialExecutor<V> {
    /// Evaluates a batch. It stops before the first record whose thunk is not registered here, and
    /// before all others of its time. The result then names the thunk.
    ///
    /// # Errors
    ///
    /// The versions have failed. Nothing was evaluated, and nothing ever will be: stop the node.
    pub fn evaluate(&mut self, batch: &Batch) -> V::Checked<Evaluated> {
        let mut run = self.begin(batch);
        while let Some(computed) = self.compute(&mut run) {
            self.apply(&mut run, computed);
        }
        self.finish(run)
    }

    /// Begins a batch. A batch that is handed out again after a stop continues behind the evaluated
    /// records.
    pub fn begin<'a>(&self, batch: &'a Batch) -> BatchRun<'a> {
        BatchRun {
            batch,
            next: batch.records.partition_point(|(timestamp, _)| *timestamp <= self.last),
            settled: Vec::new(),
            upto: batch.upto,
            blocked: None,
            journal: Journal::default(),
        }
    }

    /// Computes the result of the next record of a batch. The caller
    /// [applies](SerialExecutor::apply) it before it computes the next one. Returns `None` at the
    /// end of the batch, or where evaluation stops. The caller then
    /// [finishes](SerialExecutor::finish) the batch.
    ///
    /// *Cost*: that of the record's thunk.
    pub fn compute(&self, run: &mut BatchRun<'_>) -> Option<Computed> {
        self.compute_unless(run, |_| None)
    }

    /// The same, but the thunk runs only if `known` does not know its effects. `known` gets what
    /// the thunk would see.
    pub(crate) fn compute_unless(
        &self,
        run: &mut BatchRun<'_>,
        known: impl FnOnce(&dyn View) -> Option<Effects>,
    ) -> Option<Computed> {
        let rest = &run.batch.records[run.next..];
        let (timestamp, record) = rest.first()?;
        self.fetch_ahead(run);
        run.next += 1;
        // A bound covers every record of its time, so evaluation stops before all of them or none.
        if let Some(thunk) = self.lacking_at(rest, &run.journal) {
            run.block(*timestamp, thunk);
            return None;
        }
        match self.compute_record((*timestamp, &record.transaction), &run.journal, known) {
            // A result that depends on a failed read is worth nothing.
            _ if self.versions.failure().is_some() => {
                run.step_back();
                None
            }
            Ok(computed) => Some(computed),
            Err(unknown) => {
                run.block(*timestamp, unknown.thunk);
                None
            }
        }
    }

    /// Announces the keys of the next records of a run, now and then.
    pub(crate) fn fetch_ahead(&self, run: &BatchRun<'_>) {
        let rest = &run.batch.records[run.next..];
        // The keys of a single record gain little from being fetched side by side.
        if run.next.is_multiple_of(EXPECTED) && rest.len() > 1 {
            self.fetch(rest.iter().take(EXPECTED).map(|(_, record)| record));
        }
    }

    /// Announces the keys of records that are about to be evaluated, see [`Versions::expect`].
    pub fn fetch<'a>(&self, records: impl Iterator<Item = &'a Arc<Record>>) {
        let footprints = records.map(|record| &record.transaction.footprint);
        let keys = footprints
            .flat_map(|footprint| [&footprint.writes, &footprint.reads])
            .flatten();
        self.versions.expect(keys);
    }

    /// Applies the result of a record.
    ///
    /// # Panics
    ///
    /// Panics if the record is not above the one that was applied last.
    pub fn apply(&mut self, run: &mut BatchRun<'_>, computed: Computed) {
        let Computed {
            settlement,
            writes,
            ordinary_writes,
            first_of,
            cancels,
            cost,
            is_maintenance,
        } = computed;
        let at = settlement.record;
        assert!(self.last < at, "{at} is applied after {}", self.last);
        if let Some(content) = first_of {
            let ended = Ended {
                effective: at,
                content,
                outcome: settlement.outcome.clone(),
            };
            self.outcomes.insert(settlement.id, ended);
        }
        if let Some(target) = cancels {
            self.cancel(target, at, settlement.id);
        }
        self.digest.fold(&settlement, &writes);
        let has_orders = writes.keys().next_back().is_some_and(Key::is_system);
        if has_orders || !self.feeds.is_empty() {
            let writes = &writes;
            self.feeds.apply(
                &mut self.versions,
                Written {
                    at,
                    writes,
                    is_maintenance,
                },
            );
        }
        if has_orders {
            for (key, value) in writes.iter().rev().take_while(|(key, _)| key.is_system()) {
                value.iter().for_each(|value| self.obey(at, key, value));
            }
        }
        let recent = self.recent_mut();
        if recent.is_noting() {
            for (key, value) in writes.iter() {
                recent.note(at, key, value.as_ref());
            }
        }
        let (mut changes_schedule, mut may_move_fence) = (false, false);
        for (key, value) in writes.iter().skip(ordinary_writes) {
            changes_schedule |= key.as_bytes().starts_with(OWN_PREFIX.as_bytes()) && history::row_in(key).is_none();
            may_move_fence |= restore::may_move_fence(key);
            if let Some(place) = value.as_ref().and_then(|value| expiry::place_of(key, value, at.hlc)) {
                self.enqueue(key, place, at);
            }
        }
        if is_maintenance {
            self.versions.put_batch(at, writes);
        } else {
            self.versions.put_all(at, writes);
        }
        self.last = at;
        self.schedule_changes += u64::from(changes_schedule);
        if may_move_fence {
            self.look_for_fence();
        }
        run.settled.push((settlement, cost));
    }

    pub(super) fn look_for_fence(&mut self) {
        let is_fenced = restore::is_fenced(|key| Some(self.versions.get(key, self.applied())?.value));
        if std::mem::replace(&mut self.is_fenced, is_fenced) && !is_fenced {
            self.restored_at = Some(self.last.hlc);
        }
    }

    /// Gives a key that is about to be written its place in the queue of expiries, instead of the
    /// one that it has.
    fn enqueue(&mut self, key: &Key, place: Key, at: Timestamp) {
        let before = match history::is_entry_at(key, at) {
            true => None,
            false => self.versions.get(key, at),
        };
        let before = before.and_then(|before| expiry::place_of(key, &before.value, before.timestamp.hlc));
        if let Some(before) = before.filter(|before| *before != place) {
            self.versions.put(before, at, None);
            self.queued_expiry = None;
        }
        // Only the head of the queue is part of the schedule, and each change of that costs the
        // worker two scans. Most places come behind one that is there already.
        let due = expiry::due_at(&place);
        if self.queued_expiry.is_none() || due < self.queued_expiry {
            self.queued_expiry = due;
            self.schedule_changes += 1;
        }
        self.versions.put(place, at, Some(Value::new(key.as_bytes())));
    }

    /// Carries out the order in a write, if it is one.
    pub(super) fn obey(&mut self, at: Timestamp, key: &Key, value: &Value) {
        match Order::of(key, value) {
            Some(Order::Dequeue(last)) => {
                let head = KeyRange::new(expiry::queue().start().clone(), last.next());
                for (place, _) in self.versions.scan(&head, at, usize::MAX, Direction::Forward) {
                    self.versions.put(place, at, None);
                }
                self.queued_expiry = None;
                self.schedule_changes += 1;
            }
            Some(Order::Delete(ranges)) => {
                ranges.iter().for_each(|range| self.versions.delete_range(range, at));
                self.queued_expiry = None;
                self.schedule_changes += 1;
                // Watches find the deleted keys in the versions.
                self.recent_mut().clear();
            }
            Some(Order::RefuseIdsBefore { unix_millis }) => {
                self.outcomes.on_restored(at.hlc, unix_millis);
                self.restored_at = self.restored_at.max(Some(at.hlc));
            }
            None if Active::is_under(key) => {
                self.active = Active::of(value).map(Arc::new);
                self.switched_at = at.hlc;
            }
            None => {}
        }
    }

    /// Ends the evaluation of a batch, and raises the evaluated bound. All records of the batch
    /// were applied, or lie above the place at which it stops.
    ///
    /// # Errors
    ///
    /// The same as for [`evaluate`](SerialExecutor::evaluate).
    pub fn finish(&mut self, run: BatchRun<'_>) -> V::Checked<Evaluated> {
        // An executor that is stopped again before the same record has not come further.
        let upto = run.upto.max(self.versions.evaluated());
        self.versions.set_evaluated(upto);
        self.digest.pass(upto);
        self.outcomes.expire(upto);
        if upto.minus(VERSION_RETENTION + COLLECT_EVERY) >= self.versions.oldest() {
            self.versions.collect(self.leases.oldest(upto.minus(VERSION_RETENTION)));
        }
        let evaluated = Evaluated {
            upto,
            settlements: run.settled.into_iter().map(|(settlement, _)| settlement).collect(),
            digests: self.digest.take_passed(),
            flushed: self.versions.flushed(),
            blocked: run.blocked,
        };
        self.versions.checked(evaluated)
    }

    /// A timestamp that covers all applied records and no other.
    pub(crate) fn applied(&self) -> Timestamp {
        self.last.max(Timestamp::last_at(self.versions.evaluated()))
    }

    fn compute_record(
        &self,
        (at, transaction): (Timestamp, &Transaction),
        journal: &Journal,
        known: impl FnOnce(&dyn View) -> Option<Effects>,
    ) -> Result<Computed, UnknownThunk> {
        let decision = match self.decide(at, transaction, journal, Release::AtOnce) {
            Decision::Settled(computed) => return Ok(computed),
            decision => decision,
        };
        let view = self.view(at);
        let effects = self.effects(decision, (at, transaction), journal, &view, || known(&view))?;
        Ok(Computed::of_effects(at, transaction, effects))
    }

    /// The effects of a record that is neither settled nor held. If its thunk is to run, it does so
    /// over `view` unless `known` has the effects, and they are noted in the journal.
    #[inline]
    pub(crate) fn effects(
        &self,
        decision: Decision,
        (at, transaction): (Timestamp, &Transaction),
        journal: &Journal,
        view: &dyn View,
        known: impl FnOnce() -> Option<Effects>,
    ) -> Result<Effects, UnknownThunk> {
        let run = || self.registry().evaluate(transaction, at, view);
        let count = |adopted: &Effects| {
            if !view.is_abandoned() {
                self.registry().count_adopted(&transaction.call.thunk, adopted);
            }
        };
        let effects = match decision {
            Decision::Discarded(effects) | Decision::Ready(Source::Journal(effects)) => return Ok(effects),
            Decision::Ready(Source::Thunk) => known().inspect(count).map_or_else(run, Ok)?,
            Decision::Ready(Source::StandIn) => run().unwrap_or_else(|_| Effects::void()),
            // This build's code for the thunk is not the one that the record needs.
            Decision::Awaited(_) => {
                return Err(UnknownThunk {
                    thunk: transaction.call.thunk.clone(),
                    versions: Vec::new(),
                });
            }
            Decision::Settled(_) => unreachable!("R-4: {at} gets no second outcome"),
            Decision::Held(_) => unreachable!("R-10: {at} is not applied before a majority has it"),
        };
        if self.versions.failure().is_none() && !view.is_abandoned() {
            journal.note(at, transaction, &effects);
        }
        Ok(effects)
    }

    /// Returns the result of a record that is [settled](Decision::Settled). An id that is too old
    /// is refused, and so is the id of another transaction. An id with an outcome keeps it. A
    /// question about another id can be answered here.
    pub(crate) fn compute_without_thunk(&self, at: Timestamp, transaction: &Transaction) -> Option<Computed> {
        let resolved = || Computed::resolved(at, transaction, self.ledger().resolve(transaction, at));
        self.compute_repeated(at, transaction)
            .or_else(|| Resolve::is(&transaction.call.thunk).then(resolved))
            .or_else(|| self.compute_false_retry(at, transaction))
    }

    /// Refuses a record that claims to be a later attempt at another id and is none. Its thunk
    /// would see that id, and could take effect under it a second time.
    fn compute_false_retry(&self, at: Timestamp, transaction: &Transaction) -> Option<Computed> {
        let terms = transaction.call.conditions()?;
        let previous = self.ledger().first(terms.previous_id()?).map(|ended| ended.outcome);
        let follows = matches!(previous, Some(Outcome::Aborted(abort)) if abort.ends_attempt());
        (!follows || terms.attempt_id() != Some(transaction.id)).then(|| {
            let abort = Abort::Malformed("the transaction claims to retry an attempt that did not fail".to_owned());
            Computed::settled(at, transaction.id, (at, Outcome::Aborted(abort)))
        })
    }

    /// Whether its id alone decides a record, which then changes nothing.
    pub(crate) fn is_repeated(&self, at: Timestamp, transaction: &Transaction) -> bool {
        self.compute_repeated(at, transaction).is_some()
    }

    /// Returns the result of a record if its id alone decides it.
    pub(super) fn compute_repeated(&self, at: Timestamp, transaction: &Transaction) -> Option<Computed> {
        let id = transaction.id;
        let settled = |effective, outcome| Some(Computed::settled(at, id, (effective, outcome)));
        if let Err(abort) = Outcomes::check_age(id, at.hlc) {
            // The age comes first. When an expired outcome is forgotten depends on where batches
            // end. That differs among replicas, so no result may depend on it.
            return settled(at, Outcome::Aborted(abort));
        }
        let Some(ended) = self.ledger().first(id) else {
            return settled(at, Outcome::Aborted(self.outcomes.before_restore(id, at.hlc)?));
        };
        match is_repetition(transaction, ended.content) {
            true => settled(ended.effective, ended.outcome),
            false if self.is_void(transaction) => settled(at, Effects::void().outcome),
            false => settled(at, Outcome::Aborted(Abort::IdTaken { first: ended.effective })),
        }
    }

    /// Returns the thunk that is not registered here, if one of several records of the first one's
    /// time needs it. A single record is stopped when it is evaluated.
    fn lacking_at(&self, records: &[(Timestamp, Arc<Record>)], journal: &Journal) -> Option<ThunkId> {
        let [(first, _), (second, _), ..] = records else {
            return None;
        };
        // The first record of a time has looked for all of them.
        if first.hlc != second.hlc || first.hlc == self.last.hlc {
            return None;
        }
        let of_time = records.iter().take_while(|(timestamp, _)| timestamp.hlc == first.hlc);
        let mut transactions = of_time.map(|(timestamp, record)| (timestamp, &record.transaction));
        transactions.find_map(|(timestamp, transaction)| {
            let thunk = lacking(self.registry(), transaction).filter(|_| !journal.has(*timestamp))?;
            let is_due = Outcomes::check_age(transaction.id, timestamp.hlc).is_ok();
            (is_due && self.ledger().first(transaction.id).is_none()).then_some(thunk)
        })
    }

    /// Records for `target`, which has no outcome, that it was cancelled.
    fn cancel(&mut self, target: TransactionId, at: Timestamp, by: TransactionId) {
        let cancelled = Settlement {
            record: at,
            id: target,
            effective: at,
            outcome: Outcome::Aborted(Abort::Cancelled { by }),
        };
        self.digest.fold(&cancelled, &WriteSet::new());
        let ended = Ended {
            effective: at,
            content: Content::UNKNOWN,
            outcome: cancelled.outcome,
        };
        self.outcomes.insert(target, ended);
    }
}

/// Whether a record is the same transaction as the first one of its id, which had this content.
pub fn is_repetition(transaction: &Transaction, first: Content) -> bool {
    // A guarded record does not say what it holds, so it may be this transaction without
    // guards.
    let was_guarded = || first == legacy::content_of_guarded() && transaction.call.yields();
    // The first record of the id may have come before the first switch.
    first.may_be(transaction.call.content()) || first == transaction.content() || was_guarded()
}

/// The thunk that a transaction needs and that is not registered.
pub fn lacking(registry: &Registry, transaction: &Transaction) -> Option<ThunkId> {
    let call = &transaction.call;
    // The executor evaluates a `Resolve` itself, and the record of another build does not run here.
    if Resolve::is(&call.thunk) || registry.foreign(transaction).is_some() || registry.can_evaluate(call) {
        return None;
    }
    Some(call.thunk.clone())
}
