//! Which records can be evaluated before their turn, and their results.
//!
//! A record reads only what its footprint declares, and versions separate writes by their time. So
//! a record can be evaluated as soon as all earlier records that may write what it may read are
//! evaluated. Other records may still be under way. The result is the same as in its turn.
//!
//! The schedule keeps such a result, and later records read from it, until the worker applies it.
//! The worker does that in timestamp order as always: outcomes, digests and versions know nothing
//! of the schedule. Threads are the caller's part. Tests: `tests/pipeline.rs`.

mod links;
mod writers;

pub(crate) use links::Link;
pub(crate) use writers::Writers;

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::iter::successors;
use std::sync::Arc;

use super::computed::Computed;
use super::resolve::target_of;
use links::Early;
use plimsoll_core::groups::Layout;
use plimsoll_core::id::{GroupId, TransactionId};
use plimsoll_core::key::{Direction, Key, KeyRange, Value};
use plimsoll_core::query::{Query, Scan};
use plimsoll_core::thunk::{Resolve, Terms};
use plimsoll_core::time::{Hlc, Timestamp};
use plimsoll_core::transaction::{Footprint, Record, Transaction, Versioned};
use plimsoll_store::Portion;
use writers::within;

/// The record that has its turn and those behind it, as far as they were added.
#[derive(Debug, Default)]
pub struct Schedule {
    /// Ascending.
    slots: VecDeque<Slot>,
    /// The records that can be evaluated now, or can give their start values.
    ready: BTreeSet<Timestamp>,
    writers: Writers,
    /// The same for the keys of other groups, among the links that this replica runs.
    foreign: Writers,
    /// For each id, the last record that concerns it, if that record is not applied.
    namesakes: BTreeMap<TransactionId, Timestamp>,
    /// For each key, the records that have written it and are not applied, ascending.
    written: BTreeMap<Key, Vec<Timestamp>>,
    /// Bytes of the writes of these records.
    bytes: usize,
    /// The last order, if it is not applied.
    order: Option<Timestamp>,
}

/// What a record may touch at one replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    /// What its footprint declares.
    Declared,
    /// Only the outcome of its id.
    Keyless,
    /// Any key. It waits for all earlier writers, and all later records with keys wait for it.
    Open,
    /// The catalog, the schedule or the executor itself. All later records wait until it is
    /// applied.
    Order,
}

#[derive(Debug)]
struct Slot {
    at: Timestamp,
    record: Arc<Record>,
    is_open: bool,
    /// Whether it is a link that this replica runs, or one that another group does.
    is_run_here: bool,
    early: Option<Box<Early>>,
    /// For how many earlier records it still waits.
    waits_for: usize,
    /// The records that wait for its evaluation.
    readers: Vec<Timestamp>,
    /// The records that wait until this one is applied.
    followers: Vec<Timestamp>,
    stage: Stage,
}

#[derive(Debug)]
enum Stage {
    Planned,
    Running,
    Evaluated(Box<Computed>),
}

/// What is known of the record that has its turn.
#[derive(Debug)]
pub enum Turn {
    /// The worker evaluates it.
    Open,
    /// Another thread evaluates it now.
    Running,
    /// It was evaluated before its turn.
    Evaluated(Box<Computed>),
}

impl Schedule {
    /// Whether nothing is planned.
    pub fn is_empty(&self) -> bool {
        self.slots.is_empty()
    }

    /// The last record that was added.
    pub fn last(&self) -> Option<Timestamp> {
        self.slots.back().map(|slot| slot.at)
    }

    /// Whether a record can be evaluated now.
    pub fn has_ready(&self) -> bool {
        !self.ready.is_empty()
    }

    /// Whether the record at `at` is being evaluated.
    pub fn is_running(&self, at: Timestamp) -> bool {
        matches!(self.stage(at), Some(Stage::Running))
    }

    /// Whether the record at `at` was evaluated before its turn and is not applied.
    pub fn is_evaluated(&self, at: Timestamp) -> bool {
        matches!(self.stage(at), Some(Stage::Evaluated(_)))
    }

    /// Bytes of what was written before its turn.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Adds the record that follows the last one. It must not be an open transaction, whose writes
    /// are not known.
    pub fn add(&mut self, at: Timestamp, record: Arc<Record>) {
        self.add_as(at, record, Role::Declared, None);
    }

    /// Makes this the schedule of one group among several.
    pub(super) fn seat(&mut self, group: GroupId, layout: &Arc<Layout>) {
        if !matches!(&self.writers.seat, Some((_, known)) if Arc::ptr_eq(known, layout)) {
            assert!(self.is_empty(), "L-4: the schedule of {group} has records of two maps");
            self.writers.seat = Some((group, Arc::clone(layout)));
            (self.foreign.seat, self.foreign.is_foreign) = (self.writers.seat.clone(), true);
        }
    }

    pub(crate) fn add_as(&mut self, at: Timestamp, record: Arc<Record>, role: Role, link: Option<Link>) {
        assert!(self.last().is_none_or(|last| last < at), "{at} is added out of order");
        let transaction = &record.transaction;
        let none = Footprint::new();
        let footprint = if role == Role::Keyless {
            &none
        } else {
            &transaction.footprint
        };
        let (is_open, is_run_here) = (role == Role::Open, link == Some(Link::Run));
        let unsettled = match link {
            Some(Link::RunBy(runner)) => Some((runner, self.unsettled(footprint))),
            Some(Link::Run) | None => None,
        };
        let claims = &transaction.header.placement.claims;
        let mut writers = self.writers.add(at, footprint, claims, is_open);
        if is_run_here {
            writers.extend(self.foreign.add(at, &transaction.footprint, claims, false));
        }
        let namesakes: BTreeSet<Timestamp> = names(transaction)
            .filter_map(|id| self.namesakes.insert(id, at))
            .filter(|before| *before != at)
            .chain(self.order)
            .collect();
        if role == Role::Order {
            self.order = Some(at);
        }
        for writer in &writers {
            self.slot(*writer).expect("it is not evaluated").readers.push(at);
        }
        for namesake in &namesakes {
            self.slot(*namesake).expect("it is not taken in").followers.push(at);
        }
        let waits_for = writers.len() + namesakes.len();
        let early = unsettled.map(|unsettled| self.early(unsettled, writers.iter(), namesakes.len()));
        if waits_for == 0 || early.as_ref().is_some_and(|early| !early.is_blocked()) {
            self.ready.insert(at);
        }
        self.slots.push_back(Slot {
            at,
            record,
            is_open,
            is_run_here,
            early,
            waits_for,
            readers: Vec::new(),
            followers: Vec::new(),
            stage: Stage::Planned,
        });
    }

    /// Returns the first record that can be evaluated now. From then on it counts as running.
    pub fn take(&mut self) -> Option<(Timestamp, Arc<Record>)> {
        let first = self.ready.pop_first()?;
        let slot = self.slot(first).expect("what is ready is planned");
        slot.stage = Stage::Running;
        Some((first, Arc::clone(&slot.record)))
    }

    /// The same, unless that record lies above `upto`.
    pub(crate) fn take_upto(&mut self, upto: Hlc) -> Option<(Timestamp, Arc<Record>)> {
        self.ready.first().filter(|first| first.hlc <= upto)?;
        self.take()
    }

    /// Lets a record that was [given back](Schedule::leave) be taken again.
    pub(crate) fn wake(&mut self, at: Timestamp) {
        let is_left = |slot: &mut Slot| slot.waits_for == 0 && matches!(slot.stage, Stage::Planned);
        if self.slot(at).is_some_and(is_left) {
            self.ready.insert(at);
        }
    }

    /// Ends the evaluation of a record that was [taken](Schedule::take).
    pub fn end(&mut self, computed: Computed) {
        let at = computed.settlement().record;
        self.bytes += computed.bytes();
        for key in computed.writes().keys() {
            // Blind writes may come in any order.
            let writers = self.written.entry(key.clone()).or_default();
            writers.insert(writers.partition_point(|writer| *writer < at), at);
        }
        let slot = self.slot(at).expect("it is not taken in before it was evaluated");
        slot.stage = Stage::Evaluated(Box::new(computed));
        let (record, readers) = (Arc::clone(&slot.record), std::mem::take(&mut slot.readers));
        let (kind, runner) = (
            (slot.is_open, slot.is_run_here),
            slot.early.as_ref().map(|early| early.runner),
        );
        self.remove_writer(at, &record.transaction, kind);
        self.release(readers, runner);
    }

    /// Gives back a record that was [taken](Schedule::take) and cannot be evaluated before its
    /// turn.
    pub fn leave(&mut self, at: Timestamp) {
        if let Some(slot) = self.slot(at) {
            slot.stage = Stage::Planned;
            if slot
                .early
                .as_mut()
                .is_some_and(|early| std::mem::take(&mut early.is_due))
            {
                self.ready.insert(at);
            }
        }
    }

    /// The record at `at` has its turn: everything below it was applied, and is read from the
    /// versions. Returns what is known of the record. If no helper evaluates it, the worker does so
    /// from now on.
    pub(crate) fn come_to(&mut self, at: Timestamp) -> Turn {
        self.pass_below(at);
        let Some(slot) = self.slots.front_mut().filter(|slot| slot.at == at) else {
            return Turn::Open;
        };
        match &slot.stage {
            Stage::Evaluated(computed) => return Turn::Evaluated(computed.clone()),
            Stage::Running => return Turn::Running,
            Stage::Planned => slot.stage = Stage::Running,
        }
        assert_eq!(slot.waits_for, 0, "everything before {at} was taken in");
        self.ready.remove(&at);
        Turn::Open
    }

    /// Removes the records below `at`, which were applied.
    pub(crate) fn pass_below(&mut self, at: Timestamp) {
        while self.slots.front().is_some_and(|slot| slot.at < at) {
            self.pass_first();
        }
    }

    /// Removes the first record. Returns its result if it was evaluated before its turn.
    pub(super) fn pass_first(&mut self) -> Option<Computed> {
        let slot = self.slots.pop_front()?;
        let Slot {
            at: passed,
            record,
            is_open,
            is_run_here,
            early,
            readers,
            followers,
            stage,
            ..
        } = slot;
        if let Stage::Evaluated(computed) = &stage {
            self.bytes -= computed.bytes();
            for key in computed.writes().keys() {
                self.forget_written(key, passed);
            }
        } else {
            // The worker has evaluated it in its turn.
            self.remove_writer(passed, &record.transaction, (is_open, is_run_here));
        }
        self.order.take_if(|order| *order == passed);
        for id in names(&record.transaction) {
            if let Entry::Occupied(last) = self.namesakes.entry(id)
                && *last.get() == passed
            {
                last.remove();
            }
        }
        self.release(readers, early.map(|early| early.runner));
        self.release(followers, None);
        match stage {
            Stage::Evaluated(computed) => Some(*computed),
            Stage::Planned | Stage::Running => None,
        }
    }

    /// The last write to `key` below `at` that is not applied; none if there is no such write.
    pub fn written(&self, key: &Key, at: Timestamp) -> Option<(Timestamp, Option<Value>)> {
        let writers = self.written.get(key)?;
        let below = writers.partition_point(|writer| *writer < at);
        let writer = writers[..below].last()?;
        let Stage::Evaluated(computed) = self.stage(*writer)? else {
            return None;
        };
        Some((*writer, computed.writes().get(key)?.clone()))
    }

    /// The same for all keys of a range.
    pub(crate) fn written_within(&self, range: &KeyRange, at: Timestamp) -> BTreeMap<Key, (Timestamp, Option<Value>)> {
        let keys = within(&self.written, range).map(|(key, _)| key);
        keys.filter_map(|key| Some((key.clone(), self.written(key, at)?)))
            .collect()
    }

    /// The later records with the id of the one at `at`, ascending.
    pub(super) fn repetitions(&self, at: Timestamp) -> impl Iterator<Item = (Timestamp, &Transaction)> {
        let slot_of = |at: &Timestamp| Some(&self.slots[self.place(*at)?]);
        let first = slot_of(&at);
        let id = first.map(|slot| slot.record.transaction.id);
        let is_namesake = move |slot: &&Slot| names(&slot.record.transaction).any(|name| Some(name) == id);
        let namesakes = successors(first, move |slot| {
            slot.followers.iter().filter_map(slot_of).find(is_namesake)
        });
        let later = namesakes.skip(1).map(|slot| (slot.at, &slot.record.transaction));
        later.filter(move |(_, transaction)| Some(transaction.id) == id)
    }

    /// Whether every record that may write what `query` asks for is evaluated.
    pub fn is_settled(&self, query: &Query) -> bool {
        let is_written = |key| self.writers.of_key(key).next().is_some();
        let is_any_written = |scan: &Scan| self.writers.of_range(&scan.range).next().is_some();
        self.order.is_none() && !query.keys.iter().any(is_written) && !query.ranges.iter().any(is_any_written)
    }

    /// Each of these waits for one record less. If that was a link, `runner` has run it elsewhere.
    fn release(&mut self, waiting: Vec<Timestamp>, runner: Option<GroupId>) {
        for at in waiting {
            let slot = self.slot(at).expect("a record that waits is not taken in");
            slot.waits_for -= 1;
            let was_blocker = slot.early.as_ref().is_some_and(|early| Some(early.runner) != runner);
            match (&mut slot.early, &slot.stage) {
                _ if slot.waits_for > 0 => {}
                (Some(early), Stage::Running) => early.is_due = true,
                _ => _ = self.ready.insert(at),
            }
            if was_blocker {
                self.unblock(at);
            }
        }
    }

    fn remove_writer(&mut self, at: Timestamp, transaction: &Transaction, (is_open, is_run_here): (bool, bool)) {
        let (footprint, claims) = (&transaction.footprint, &transaction.header.placement.claims);
        self.writers.remove(at, footprint, claims, is_open);
        if is_run_here {
            self.foreign.remove(at, footprint, claims, false);
        }
    }

    fn forget_written(&mut self, key: &Key, at: Timestamp) {
        let writers = self.written.get_mut(key).expect("what was written is known");
        writers.retain(|writer| *writer != at);
        if writers.is_empty() {
            self.written.remove(key);
        }
    }

    fn slot(&mut self, at: Timestamp) -> Option<&mut Slot> {
        let place = self.place(at)?;
        self.slots.get_mut(place)
    }

    fn stage(&self, at: Timestamp) -> Option<&Stage> {
        Some(&self.slots[self.place(at)?].stage)
    }

    fn place(&self, at: Timestamp) -> Option<usize> {
        self.slots.binary_search_by_key(&at, |slot| slot.at).ok()
    }
}

/// The first portion of a range. It consists of what `stored` returns for the range, with `written`
/// on top.
///
/// # Errors
///
/// The error of `stored`.
pub fn merged<E>(
    written: &BTreeMap<Key, (Timestamp, Option<Value>)>,
    (range, portion, direction): (&KeyRange, Portion, Direction),
    stored: impl Fn(&KeyRange) -> Result<Vec<(Key, Versioned)>, E>,
) -> Result<Vec<(Key, Versioned)>, E> {
    let (mut found, mut rest) = (Vec::new(), range.clone());
    loop {
        let page = stored(&rest)?;
        let last = page.last().filter(|_| portion.is_filled_by(&page));
        let behind = last.map(|(last, _)| rest.beyond(last, direction));
        let is_behind = |key: &Key| behind.as_ref().is_some_and(|behind| behind.contains(key));
        let mut here: BTreeMap<Key, Option<Versioned>> = page.into_iter().map(|(key, is)| (key, Some(is))).collect();
        for (key, (timestamp, value)) in within(written, &rest).filter(|(key, _)| !is_behind(key)) {
            let timestamp = *timestamp;
            let versioned = value.clone().map(|value| Versioned { timestamp, value });
            here.insert(key.clone(), versioned);
        }
        let here = here.into_iter().filter_map(|(key, found)| Some((key, found?)));
        match direction {
            Direction::Forward => found.extend(here),
            Direction::Backward => found.extend(here.rev()),
        }
        match behind {
            Some(behind) if !portion.is_filled_by(&found) => rest = behind,
            _ => return Ok(portion.of(found.into_iter())),
        }
    }
}

/// The ids whose outcomes a transaction reads or decides.
fn names(transaction: &Transaction) -> impl Iterator<Item = TransactionId> {
    let target = Resolve::is(&transaction.call.thunk).then(|| target_of(transaction).ok());
    let previous = transaction.call.conditions().and_then(Terms::previous_id);
    std::iter::once(transaction.id).chain(target.flatten()).chain(previous)
}
