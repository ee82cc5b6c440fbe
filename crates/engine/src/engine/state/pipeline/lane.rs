//! The batches of one replica that are out, and which of their records may pass the one in turn.
//!
//! Records behind a slow one go into a [`Schedule`] as far as the first whose writes are not known,
//! and are [speculated](crate::engine::state::speculation) from there on. Behind one that waits for
//! another group all go into the schedule, because speculations would not be adopted for long.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use super::exchanges::Exchanges;
use crate::engine::state::speculation::Speculations;
use crate::executor::{Case, Output, Partners, Role, Schedule, lacking};
use plimsoll_core::groups::Given;
use plimsoll_core::handoff::Batch;
use plimsoll_core::id::GroupId;
use plimsoll_core::key::Key;
use plimsoll_core::query::Query;
use plimsoll_core::thunk::build::Active;
use plimsoll_core::thunk::job::OWN_PREFIX;
use plimsoll_core::thunk::{Order, Registry};
use plimsoll_core::time::{Hlc, Timestamp};
use plimsoll_core::transaction::{Record, Settlement, Transaction};

/// A record counts once more for so many keys in its footprint.
const KEYS_AS_RECORD: usize = 5;

/// How many records are added to the schedule at once, [by their keys](count_of).
const PLANNED_AT_ONCE: usize = 64;

/// How often records are added at most for one look of the engine, which has more to do.
const PLANS_AT_ONCE: usize = 16;

/// How far prefetching goes ahead of the worker, so that its blocks are still cached in their turn.
const PREFETCHED_MAX: usize = 256;

/// How many records a helper leaves to the worker before the one that it speculates. With none, the
/// worker would come to that record at once and wait for it.
const LEFT_TO_WORKER: usize = 3;

pub(super) type Stamped = (Timestamp, Arc<Record>);

/// Why the worker is not at the first record of a lane.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Halt {
    /// It needs a contribution, which another group here may be about to make.
    Waiting,
    /// It needs one from elsewhere, so later records go ahead.
    Passed,
    /// Nothing may be evaluated.
    Stopped,
}

#[derive(Debug, Default)]
pub(super) struct Lane {
    pub(super) batches: VecDeque<Arc<Batch>>,
    /// How many of them are still on their way to the worker, and the bound of the others.
    pub(super) unclaimed: usize,
    pub(super) claimed: Hlc,
    /// Everything below this is applied.
    next: Option<Timestamp>,
    /// The record at which the worker is, and whether it is only [held](super::Pipeline::hold)
    /// there.
    pub(super) turn: Option<Timestamp>,
    pub(super) is_held: bool,
    pub(super) halt: Option<Halt>,
    /// Whether the worker should try the first record.
    pub(super) is_due: bool,
    /// `None` where the replica has all keys, so that no record ever waits.
    pub(super) partners: Option<Partners>,
    /// Whether they have seen an attempt since the worker took their output.
    pub(super) has_output: bool,
    pub(super) exchanges: Exchanges,
    pub(super) schedule: Schedule,
    pub(super) speculations: Speculations,
    /// The records of the schedule that are being evaluated before their turn.
    pub(super) running: BTreeSet<Timestamp>,
    /// Identifies the schedule. A result for one that was thrown away is useless.
    pub(super) generation: u64,
    /// The records that were added to the schedule last, until a task takes them along.
    pub(super) unfetched: Vec<Arc<Record>>,
    /// The last record that was taken for prefetching.
    pub(super) prefetched: Option<Timestamp>,
    /// The outcomes above the replica's bound that are applied, each with its price.
    pub(super) settled: Vec<(Settlement, u64)>,
    /// Those from before their turn that the engine has not been told.
    pub(super) ahead: Vec<(Settlement, u64)>,
    /// How many of `settled` it has been told, and how many gifts and outcomes of the partners.
    pub(super) told: usize,
    pub(super) output_told: (usize, usize),
}

impl Lane {
    /// Notes that everything below `at` is applied.
    pub(super) fn pass_below(&mut self, at: Timestamp) {
        self.next = self.next.max(Some(at));
        self.schedule.pass_below(at);
        if let Some(partners) = &mut self.partners {
            partners.pass(|record| record < at);
        }
    }

    pub(super) fn receive(&mut self, giver: GroupId, (at, given): (Timestamp, Given), bytes_max: usize) {
        if let Some(partners) = self.partners.as_mut().filter(|_| Some(at) >= self.next) {
            partners.receive(giver, at, given, bytes_max);
            self.schedule.wake(at);
            self.on_changed(at);
        }
    }

    /// Begins an attempt at a record that is in turn or was taken, if it may have to wait.
    #[inline]
    pub(super) fn case(&mut self, at: Timestamp) -> Option<Box<Case>> {
        Some(Box::new(self.partners.as_mut()?.case(at, &self.schedule)))
    }

    /// Calls the worker back, if this is the record that it has left.
    pub(super) fn on_changed(&mut self, at: Timestamp) {
        self.is_due |= self.next == Some(at) && self.waits();
    }

    pub(super) fn waits(&self) -> bool {
        matches!(self.halt, Some(Halt::Waiting | Halt::Passed))
    }

    /// A copy of the output that the engine has not been told. The worker reports all of it later.
    pub(super) fn untold(&mut self) -> Option<Output> {
        let Output {
            gifts, ended, prices, ..
        } = &self.partners.as_ref()?.output;
        let told = std::mem::replace(&mut self.output_told, (gifts.len(), ended.len()));
        (told != self.output_told).then(|| Output {
            gifts: gifts[told.0..].to_vec(),
            ended: ended[told.1..].to_vec(),
            prices: prices.clone(),
            sums: Vec::new(),
        })
    }

    /// The records behind those that `is_passed` picks.
    fn behind(&self, is_passed: impl Fn(Timestamp) -> bool) -> impl Iterator<Item = &Stamped> {
        let is_done = |batch: &Arc<Batch>| is_passed(Timestamp::last_at(batch.upto));
        let batches = self.batches.range(self.batches.partition_point(is_done)..);
        batches.flat_map(move |batch| &batch.records[batch.records.partition_point(|(at, _)| is_passed(*at))..])
    }

    /// The first record that is not applied.
    pub(super) fn first(&self) -> Option<Timestamp> {
        self.behind(|at| Some(at) < self.next).next().map(|(at, _)| *at)
    }

    /// The records that are neither in the schedule nor applied. The worker's present record is
    /// among them, because others wait for what it writes.
    fn unplanned(&self) -> impl Iterator<Item = &Stamped> {
        self.behind(|at| Some(at) < self.next || Some(at) <= self.schedule.last())
    }

    /// Takes a record up to `upto` whose inputs are known, unless results have `bytes_max` already.
    pub(super) fn take(&mut self, registry: &Registry, upto: Hlc, bytes_max: usize) -> Option<Stamped> {
        let given_bytes = self.partners.as_ref().map_or(0, |partners| partners.given_bytes);
        if self.halt == Some(Halt::Stopped) || self.schedule.bytes() + given_bytes >= bytes_max {
            return None;
        }
        while !self.schedule.has_ready() && self.plan(registry, upto) {}
        let (at, record) = self.schedule.take_upto(upto)?;
        self.running.insert(at);
        Some((at, record))
    }

    pub(super) fn next_to_speculate(&self, bytes_max: usize) -> Option<&Stamped> {
        if self.halt == Some(Halt::Stopped) || !self.speculations.has_room(bytes_max) || !self.is_at_barrier() {
            return None;
        }
        let is_free = |(at, _): &&Stamped| Some(*at) > self.turn && self.speculations.get(*at).is_none();
        let is_alone = |(at, record): &&Stamped| {
            let partners = self.partners.as_ref();
            partners.is_none_or(|partners| partners.runs_alone(*at, &record.transaction))
        };
        let free = self.unplanned().filter(is_free).take(PLANNED_AT_ONCE);
        free.filter(is_alone).take(LEFT_TO_WORKER + 1).last()
    }

    /// The next record to prefetch. The worker reads for the first one itself, and announces
    /// declared keys.
    pub(super) fn next_to_prefetch(&self) -> Option<&Stamped> {
        let finds_keys =
            |transaction: &Transaction| transaction.call.is_open() || !transaction.footprint.ranges.is_empty();
        let is_new = |(at, record): &&Stamped| Some(*at) > self.prefetched && finds_keys(&record.transaction);
        let mut near = self.behind(|at| Some(at) < self.next).take(PREFETCHED_MAX).skip(1);
        near.find(is_new).filter(|_| self.halt != Some(Halt::Stopped))
    }

    /// Whether there may be a record for a helper.
    pub(super) fn has_more(&self, bytes_max: usize) -> bool {
        match self.is_at_barrier() {
            _ if self.schedule.has_ready() => true,
            true => self.next_to_speculate(bytes_max).is_some(),
            false => self.unplanned().next().is_some(),
        }
    }

    fn role_of(&self, transaction: &Transaction) -> Role {
        // Any transaction may read the catalog without declaring it.
        let is_own = |key: &Key| key.as_bytes().starts_with(OWN_PREFIX.as_bytes()) || Active::is_under(key);
        let is_order =
            || transaction.footprint.writes.iter().any(is_own) || Order::is_given_by(&transaction.call.thunk);
        match &self.partners {
            Some(partners) => partners.role_of(transaction),
            None if transaction.call.is_open() => Role::Open,
            None if is_order() => Role::Order,
            None => Role::Declared,
        }
    }

    /// Whether the schedule ends before this record until the worker has passed it.
    fn is_barrier(&self, (at, record): &Stamped) -> bool {
        let is_unknown = || matches!(self.role_of(&record.transaction), Role::Open | Role::Order);
        self.speculations.get(*at).is_some() || self.halt != Some(Halt::Passed) && is_unknown()
    }

    /// Whether the schedule has come to a barrier. It takes all records of one time or none.
    fn is_at_barrier(&self) -> bool {
        let time = self.unplanned().next().map(|(at, _)| at.hlc);
        let mut of_time = self.unplanned().take_while(|(at, _)| Some(at.hlc) == time);
        of_time.any(|record| self.is_barrier(record))
    }

    /// See [`Pipeline::is_settled`](super::Pipeline::is_settled).
    pub(super) fn is_settled(&mut self, registry: &Registry, query: &Query, at: Hlc) -> bool {
        if self.halt == Some(Halt::Stopped) {
            return false;
        }
        (0..PLANS_AT_ONCE).all(|_| self.plan(registry, at));
        let is_planned = self.unplanned().next().is_none_or(|(next, _)| next.hlc > at);
        is_planned && self.schedule.is_settled(query) || self.first().is_none_or(|first| first.hlc > at)
    }

    /// Adds the next records up to `upto` to the schedule. Returns whether it added any. It stops
    /// at a barrier, and at a record at which the worker will stop for lack of its thunk.
    fn plan(&mut self, registry: &Registry, upto: Hlc) -> bool {
        let (mut planned, mut count) = (Vec::<Stamped>::new(), 0);
        for next @ (at, record) in self.unplanned().take_while(|(at, _)| at.hlc <= upto) {
            if count >= PLANNED_AT_ONCE && planned.last().is_some_and(|(last, _)| last.hlc < at.hlc) {
                break;
            }
            if self.is_barrier(next) || self.partners.is_none() && lacking(registry, &record.transaction).is_some() {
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
            match &self.partners {
                Some(partners) => partners.plan(&mut self.schedule, at, Arc::clone(&record)),
                None => self
                    .schedule
                    .add_as(at, Arc::clone(&record), self.role_of(&record.transaction), None),
            }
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
pub(super) fn count_of(record: &Record) -> usize {
    1 + record.transaction.footprint.len() / KEYS_AS_RECORD
}
