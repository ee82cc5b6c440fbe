//! What becomes of one record in one group: what the group gives, and what it concludes from what
//! the others gave. No result depends on the order in which contributions arrive (I-23).

mod runner;

pub(super) use runner::Parts;

use std::sync::Arc;

use super::super::computed::Computed;
use super::super::digest::digest_of_record;
use super::super::outcomes::Outcomes;
use super::super::resolve::{resolution, target_of};
use super::super::serial::SerialExecutor;
use super::exchange::Exchange;
use super::kept;
use super::views::{Own, Whole};
use plimsoll_core::groups::keys::{copy_of, original_of};
use plimsoll_core::groups::{Contribution, Forget, Given, GroupBug, GroupSet, Layout, PairSum, Route, Values};
use plimsoll_core::handoff::Gift;
use plimsoll_core::id::GroupId;
use plimsoll_core::key::{Key, Value};
use plimsoll_core::limits::CONTRIBUTION_BYTES_MAX;
use plimsoll_core::query::Scan;
use plimsoll_core::thunk::{Collect, Effects, Level, Order, Resolve, Restoring, Thunk, View};
use plimsoll_core::time::{Hlc, Timestamp};
use plimsoll_core::transaction::{Abort, Content, Ended, Transaction};
use plimsoll_store::Versions;

/// What a record is to a group.
#[derive(Clone, Copy, Debug)]
pub(super) enum Kind {
    Routed(Route),
    /// It lies outside the tenure of its coordinator.
    Void,
    Forget(Forget),
}

/// One attempt at a record whose keys and id no earlier record of the group can change any more,
/// unless it is only for start values.
#[derive(Debug)]
pub(crate) struct Case {
    pub(super) at: Timestamp,
    pub(super) group: GroupId,
    pub(super) layout: Arc<Layout>,
    pub(super) kind: Kind,
    pub(super) runner: Option<GroupId>,
    pub(super) is_link: bool,
    /// Set if its runner may still change these keys, so that the group can only give start values.
    pub(super) starts: Option<Vec<(Key, Timestamp)>>,
    /// Whether it has given start values, and nothing since.
    pub(super) has_started: bool,
    /// Whether all earlier records are applied, and whether this is the first attempt.
    pub(super) is_in_turn: bool,
    pub(super) is_new: bool,
    pub(super) given: Option<Arc<Contribution>>,
    pub(super) received: Vec<(GroupId, Given)>,
    pub(super) found: Findings,
}

/// What an attempt has found out beside its result.
#[derive(Debug, Default)]
pub(super) struct Findings {
    /// The result, if it needs neither the thunk nor another group.
    known: Option<Computed>,
    /// Whether its id has an outcome here, so that every later record of the id has such a result.
    pub(super) has_ended: bool,
    /// The outcome here of the id that the record resolves.
    target: Option<Ended>,
    /// Whether that id was made before a restore.
    predates_restore: bool,
    pub(super) gift: Option<Gift>,
    pub(super) sums: Vec<PairSum>,
    /// Whether the outcome goes to the front, and whether it goes to the home.
    pub(super) is_answer: bool,
    pub(super) tells_outcome: bool,
    /// Whether the runner has used other values than the group has given.
    pub(super) is_contradicted: bool,
    /// Whether the result is that of the thunk, and not one that the id or another group has given.
    has_run: bool,
}

impl Case {
    /// The timestamp at which the group's keys are read.
    pub(crate) fn reads_at(&self) -> Timestamp {
        match self.layout.is_planted(GroupBug::ReadLatest) {
            true => Timestamp::last_at(Hlc::MAX),
            false => self.at,
        }
    }

    /// Whether the thunk sees nothing but the group's own state.
    pub(crate) fn is_local(&self) -> bool {
        let none = Contribution::Values(Values::default());
        let is_empty = |(_, given): &(_, Given)| matches!(given, Given::Present(one) if **one == none);
        self.received.iter().all(is_empty)
    }

    /// Whether there was an attempt before, which shows that the record waits for no earlier one.
    pub(crate) fn was_attempted(&self) -> bool {
        !self.is_new
    }

    /// Takes the contributions out of an attempt that has ended with `result`, if the group has run
    /// the thunk on any.
    pub(crate) fn take_exchange(&mut self, result: &Computed) -> Option<Exchange> {
        if !self.found.has_run || self.received.is_empty() {
            return None;
        }
        Some(Exchange {
            at: self.at,
            received: std::mem::take(&mut self.received),
            outcome: result.settlement().outcome.clone(),
        })
    }

    pub(crate) fn owns(&self, key: &Key) -> bool {
        self.layout.map().owner(key) == self.group
    }

    /// Reads what no view shows. It comes before [`Case::attempt`], and is short.
    pub(crate) fn look_up<V: Versions>(&mut self, transaction: &Transaction, executor: &SerialExecutor<V>) {
        let (at, found) = (self.at, &mut self.found);
        match self.kind {
            Kind::Void => found.known = Some(Computed::passed(at, transaction.id)),
            Kind::Forget(forget) if self.is_in_turn => {
                let deleted = kept::forget(executor.versions(), forget);
                // That tells the front that more may be left to delete.
                found.is_answer = !deleted.is_empty();
                found.known = Some(Computed::passed(at, transaction.id).writing(deleted));
            }
            Kind::Routed(route) if self.is_new && route.home == self.group => {
                found.known = executor.compute_repeated(at, transaction);
                found.is_answer = found.known.is_some();
                found.has_ended = found.is_answer && executor.ledger().first(transaction.id).is_some();
            }
            Kind::Forget(_) | Kind::Routed(_) => {}
        }
        if Resolve::is(&transaction.call.thunk) {
            // Replicas forget an expired outcome at different times.
            let is_kept = |id: &_| !Outcomes::is_expired(*id, at.hlc);
            let target = target_of(transaction).ok().filter(is_kept);
            found.target = target.and_then(|target| executor.ledger().first(target));
            // Every group has the mark. A record from below level 6 does not read it.
            found.predates_restore = transaction.footprint.may_read(&Restoring::key())
                && target.is_some_and(|target| executor.ledger().predates_restore(target, at.hlc));
        }
    }

    /// What the thunk sees, where `state` is that of the group.
    pub(crate) fn view<'a>(&'a self, transaction: &'a Transaction, state: &'a dyn View) -> Whole<'a> {
        let (group, map) = (self.group, self.layout.map());
        Whole {
            own: Own { group, map, state },
            footprint: &transaction.footprint,
            is_open: transaction.header.placement.open_in == Some(group),
            received: &self.received,
            given: self.given.as_deref(),
        }
    }

    /// Makes the group's contribution, and returns the result unless the record has to wait.
    /// `run` says what the thunk does, if it can.
    pub(crate) fn attempt(
        &mut self,
        transaction: &Transaction,
        state: &dyn View,
        run: impl FnOnce(&dyn View) -> Option<Effects>,
    ) -> Option<Computed> {
        let known = self.found.known.take();
        if self.starts.is_some() {
            if known.is_none() {
                self.start(transaction, state);
            }
            return None;
        }
        let Kind::Routed(route) = self.kind else { return known };
        if let Some(runner) = self.runner {
            let parts = Parts { route, runner };
            let computed = match runner == self.group {
                true => self.lead((transaction, parts), known, state, run),
                false => self.follow((transaction, parts), known, state),
            };
            return Some(self.keeping(computed?));
        }
        let receivers = route.evaluators.without(self.group);
        // The home of an open record needs only its outcome.
        self.found.tells_outcome = !receivers.is_empty() && transaction.header.placement.open_in == Some(self.group);
        if self.is_new && !receivers.is_empty() && !self.found.tells_outcome {
            let contribution = match known {
                Some(_) => Contribution::Repeated,
                None if Resolve::is(&transaction.call.thunk) => Contribution::Target(self.found.target.clone()),
                None => contribution(&self.view(transaction, state)),
            };
            self.give(receivers, contribution);
        }
        let computed = known.or_else(|| self.verdict((transaction, route), state, run))?;
        if self.found.tells_outcome {
            let ended = Ended {
                effective: self.at,
                content: Content::UNKNOWN,
                outcome: computed.settlement().outcome.clone(),
            };
            self.give(receivers, Contribution::Target(Some(ended)));
        }
        Some(self.keeping(computed))
    }

    /// The result, with the rows that keep the group's contribution (I-29).
    fn keeping(&self, computed: Computed) -> Computed {
        match &self.given {
            Some(given) => computed.writing(kept::rows(self.at, given)),
            None => computed,
        }
    }

    fn give(&mut self, receivers: GroupSet, contribution: Contribution) {
        let (at, contribution) = (self.at, Arc::clone(self.given.insert(Arc::new(contribution))));
        self.found.gift = Some(Gift {
            at,
            receivers,
            contribution,
        });
    }

    fn verdict(
        &mut self,
        (transaction, route): (&Transaction, Route),
        state: &dyn View,
        run: impl FnOnce(&dyn View) -> Option<Effects>,
    ) -> Option<Computed> {
        let (at, group, view) = (self.at, self.group, self.view(transaction, state));
        let is_planted = |bug| self.layout.is_planted(bug);
        let has = |wanted| view.contributions().any(|one| *one == wanted);
        let evaluated = |effects| Computed::evaluated(at, transaction, effects);
        let is_void = view.received.iter().any(|(_, given)| *given == Given::Absent);
        let is_void = is_void && !is_planted(GroupBug::HeldIsPresent);
        let is_repeated = has(Contribution::Repeated) && !is_planted(GroupBug::HomeIgnored);
        if is_void && is_planted(GroupBug::VoidLedger) {
            return Some(evaluated(Effects::aborted(Abort::Skipped, 0)));
        }
        if is_void || is_repeated || !route.evaluators.contains(group) {
            return Some(Computed::passed(at, transaction.id));
        }
        let awaited = match is_planted(GroupBug::NoVerdict) {
            true => route.evaluators,
            false => route.participants,
        };
        let givers = view.received.iter().map(|(giver, _)| *giver);
        if !givers.fold(awaited.without(group), GroupSet::without).is_empty() {
            return None;
        }
        let open = transaction.header.placement.open_in;
        let computed = if open.is_some_and(|open| open != group) {
            let Some(Ended { outcome, .. }) = view.targets().next() else {
                return Some(Computed::passed(at, transaction.id));
            };
            let (writes, cost) = Default::default();
            self.found.is_answer = true;
            return Some(evaluated(Effects { outcome, writes, cost }));
        } else if Resolve::is(&transaction.call.thunk) {
            let targets = view.targets().chain(self.found.target.clone());
            let first = targets.min_by_key(|ended| ended.effective);
            let resolved = resolution(transaction, at, |_| first, |_| self.found.predates_restore);
            Computed::resolved(at, transaction, resolved)
        } else if has(Contribution::TooLarge) {
            let limit = CONTRIBUTION_BYTES_MAX as u64;
            evaluated(Effects::aborted(Abort::TooWide { limit }, 0))
        } else {
            evaluated(run(&view)?)
        };
        self.found.has_run = true;
        let partners = route.evaluators.without(group);
        // Groups on the same nodes have the same code.
        let is_compared = !partners.is_empty() && !self.layout.is_uniform() && open.is_none();
        let digest = is_compared.then(|| digest_of_record(computed.settlement(), computed.writes()));
        let sum = |partner| Some(PairSum::of(at.hlc, partner, digest?));
        self.found.sums = partners.iter().filter_map(sum).collect();
        Some(self.share_of(computed, (transaction, route), state))
    }

    /// What this group applies of a result.
    fn share_of(
        &mut self,
        mut computed: Computed,
        (transaction, route): (&Transaction, Route),
        state: &dyn View,
    ) -> Computed {
        let (group, view) = (self.group, self.view(transaction, state));
        if transaction.header.placement.is_everywhere {
            let copies = copies(&view, &computed);
            computed = computed.writing(copies);
        }
        if route.is_across() {
            let map = self.layout.map();
            // Each group has its own queue of expiries.
            let obeys = route.home == group || transaction.call.thunk.name != Collect::NAME;
            computed
                .retain_writes(|key| map.owner(key) == group || obeys && Order::is_under(key) || Level::is_under(key));
        }

        self.found.is_answer = route.home == group;
        match self.found.is_answer {
            true => computed,
            false => computed.without_outcome(),
        }
    }
}

/// What the group has of the record's footprint.
fn contribution(Whole { own, footprint, .. }: &Whole<'_>) -> Contribution {
    let is_single = |key: &&Key| key.is_system() || !footprint.ranges.iter().any(|range| range.contains(key));
    let scans = footprint
        .ranges
        .iter()
        .map(|range| Scan::forward(range.clone(), usize::MAX));
    let values = own.values(footprint.named().filter(is_single), scans);
    values.map_or(Contribution::TooLarge, Contribution::Values)
}

/// The writes that keep this group's copies equal to what a record leaves of the originals.
fn copies(view: &Whole<'_>, computed: &Computed) -> Vec<(Key, Option<Value>)> {
    let mut copies = Vec::new();
    for (key, value) in computed.writes() {
        if view.own.map.is_copied(key) {
            copies.push((copy_of(view.own.group, key), value.clone()));
        } else if let Some(Order::Delete(ranges)) = value.as_ref().and_then(|value| Order::of(key, value)) {
            let is_deleted = |key: Key| ranges.iter().any(|range| range.contains(&key));
            let all = view.own.copies().into_iter().map(|(copy, _)| (copy, None));
            copies.extend(all.filter(|(copy, _)| original_of(copy).is_some_and(is_deleted)));
        }
    }
    copies
}
