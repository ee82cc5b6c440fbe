//! The evaluation of one group among several.
//!
//! A record over several groups waits for a contribution from each of the others. Meanwhile later
//! records that read nothing of what it may write go ahead, and their results wait in the
//! [`Schedule`]. Versions, outcomes and the digest get all results in timestamp order (I-26).
//! Tests: `tests/groups/evaluation.rs`.

mod claimed;
mod exchange;
mod inbox;
mod kept;
mod partners;
mod starts;
mod verdict;
mod views;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use super::computed::Computed;
use super::decided::Release;
use super::journal::Journal;
use super::pager::Pager;
use super::schedule::Schedule;
use super::serial::SerialExecutor;
pub(crate) use exchange::{Exchange, as_seen_by, read_in};
pub(crate) use partners::{Output, Partners, Prospect};
use plimsoll_core::groups::{Given, GroupSet, Layout, Unread, Values};
use plimsoll_core::handoff::{Batch, Gift, Reach};
use plimsoll_core::id::GroupId;
use plimsoll_core::limits::{AHEAD_BYTES_MAX, CONTRIBUTIONS_WAITING_BYTES_MAX, REMEMBERED_BYTES_MAX};
use plimsoll_core::query::Query;
use plimsoll_core::thunk::{Effects, View};
use plimsoll_core::time::{Hlc, Timestamp};
use plimsoll_core::transaction::{Record, Settlement, Transaction};
use plimsoll_store::Versions;
pub(crate) use verdict::Case;
use views::Overlaid;
pub(crate) use views::is_readable;

/// Evaluates the final records of one group on one thread, without a driver. The caller carries
/// contributions between groups.
#[derive(Debug)]
pub struct Participant {
    layout: Arc<Layout>,
    partners: Partners,
    schedule: Schedule,
    unplanned: VecDeque<(Timestamp, Arc<Record>)>,
    journal: Journal,
}

impl Participant {
    /// A participant without records.
    pub fn new(group: GroupId, layout: Arc<Layout>) -> Self {
        Self {
            partners: Partners::new(group, Arc::clone(&layout)),
            layout,
            schedule: Schedule::default(),
            unplanned: VecDeque::new(),
            journal: Journal::default(),
        }
    }

    /// Takes results from this journal where it has them, and notes all others there.
    #[must_use]
    pub fn journalled(self, journal: Journal) -> Self {
        Self { journal, ..self }
    }

    /// Adds the next batch. `void` are its records outside their coordinators' tenures, ascending.
    pub fn add(&mut self, batch: &Batch, void: &[Timestamp]) {
        self.partners.follow(&self.layout, batch);
        self.partners.add(batch, void);
        self.unplanned.extend(batch.records.iter().cloned());
    }

    /// Takes what `giver` says of the record at `at`. It may come early, late, and more than once.
    /// Without room it is dropped, and will be [missing](Participant::missing).
    pub fn receive(&mut self, giver: GroupId, at: Timestamp, given: Given) {
        self.partners.receive(giver, at, given, CONTRIBUTIONS_WAITING_BYTES_MAX);
        self.schedule.wake(at);
    }

    /// The first record that is not applied.
    pub fn first(&self) -> Option<Timestamp> {
        self.partners.first()
    }

    /// The records that have their results, applied or not.
    pub fn reach(&self) -> Reach {
        self.partners.reach()
    }

    /// Removes and returns the contributions that were made since the last call.
    pub fn take_gifts(&mut self) -> Vec<Gift> {
        std::mem::take(&mut self.partners.output.gifts)
    }

    /// Removes and returns the outcomes of the transactions whose home this group is. They need not
    /// be applied yet. A [`Forget`](plimsoll_core::groups::Forget) is among them if it has deleted
    /// something.
    pub fn take_ended(&mut self) -> Vec<Settlement> {
        std::mem::take(&mut self.partners.output.ended)
    }

    /// Returns the result of the first record, if that lies at or below `upto`. The caller must
    /// apply it to `executor` before any other call. If the record has to wait, this evaluates the
    /// later ones that may go ahead, and returns none. `announce` is called before each thunk.
    ///
    /// # Panics
    ///
    /// The thunk of a record is not registered.
    pub fn next<V: Versions>(
        &mut self,
        executor: &SerialExecutor<V>,
        upto: Hlc,
        mut announce: impl FnMut(Timestamp),
    ) -> Option<Computed> {
        let journal = self.journal.clone();
        self.first().filter(|first| first.hlc <= upto)?;
        self.next_by(executor, |at, transaction, view| {
            announce(at);
            let decision = executor.decide_after_id(at, transaction, &journal, Release::AtOnce);
            let effects = executor.effects(decision, (at, transaction), &journal, view, || None);
            Some(effects.expect("a group stops before a record whose code is not declared"))
        })
    }

    /// The same, where `run` says what a thunk does.
    pub(crate) fn next_by<V: Versions>(
        &mut self,
        executor: &SerialExecutor<V>,
        mut run: impl FnMut(Timestamp, &Transaction, &dyn View) -> Option<Effects>,
    ) -> Option<Computed> {
        let first = self.first()?;
        self.plan(self.schedule.is_empty().into());
        self.schedule.wake(first);
        while !self.schedule.is_evaluated(first) {
            let has_room = self.schedule.bytes() + self.partners.given_bytes < AHEAD_BYTES_MAX;
            let (at, record) = self.schedule.take_upto(if has_room { Hlc::MAX } else { first.hlc })?;
            let (mut case, transaction) = (self.partners.case(at, &self.schedule), &record.transaction);
            case.look_up(transaction, executor);
            let own = Overlaid(executor.versions(), &self.schedule, case.reads_at());
            let result = case.attempt(transaction, &own, |view| run(at, transaction, view));
            self.partners.foretell(&case, &self.schedule);
            self.partners.end(case, result.as_ref(), REMEMBERED_BYTES_MAX);
            match result {
                Some(computed) => self.schedule.end(computed),
                None => self.schedule.leave(at),
            }
        }
        self.partners.pass(|at| at <= first);
        self.schedule.pass_first()
    }

    /// Lets the records that were added so far pass earlier ones that wait. Returns whether that is
    /// new for any of them.
    pub fn go_ahead(&mut self) -> bool {
        let count = self.unplanned.len();
        self.plan(count);
        count > 0
    }

    fn plan(&mut self, count: usize) {
        for (at, record) in self.unplanned.drain(..count) {
            self.partners.plan(&mut self.schedule, at, record);
        }
    }

    /// The groups from which the record at `at` still needs an answer.
    pub fn awaited(&self, at: Timestamp) -> GroupSet {
        self.partners.awaited(at)
    }

    /// For each group, the first records that still need its answer.
    pub fn missing(&self) -> BTreeMap<GroupId, Vec<Timestamp>> {
        self.partners.missing()
    }

    /// What the group can say now of these records, as far as one answer has room. Every record of
    /// the group up to the highest of them must have been added (I-24).
    pub fn answer<V: Versions>(&self, executor: &SerialExecutor<V>, records: &[Timestamp]) -> Vec<(Timestamp, Given)> {
        self.partners.answerable(records).read(executor.versions())
    }

    /// What the group has of a query's first page at the snapshot `at`; none while a record that
    /// waits may change that. Every record up to `at` must have been added.
    pub fn read<V: Versions>(
        &self,
        executor: &SerialExecutor<V>,
        at: Hlc,
        query: &Query,
    ) -> Option<Result<Values, Unread>> {
        let (group, layout, versions) = (self.partners.group, self.layout.at(at), executor.versions());
        let is_applied = self.first().is_none_or(|first| first.hlc > at);
        (is_applied || self.unplanned.is_empty() && self.schedule.is_settled(query)).then(|| {
            let own = Overlaid(versions, &self.schedule, Timestamp::last_at(at));
            let shows = |key: &_| layout.map().owner(key) == group && is_readable(key);
            match at < versions.oldest() {
                true => Err(Unread::Collected(versions.oldest())),
                false => Ok(Pager::of_groups(query, Some(at)).part(&own, query, shows)),
            }
        })
    }
}
