//! What becomes of one record in one group: what the group gives, and what it concludes from what
//! the others gave. No result depends on the order in which contributions arrive (I-23).

use super::super::digest::digest_of_record;
use super::super::journal::Journal;
use super::super::outcomes::Outcomes;
use super::super::resolve::{resolution, target_of};
use super::super::serial::SerialExecutor;
use super::super::steps::Computed;
use super::views::Whole;
use crate::groups::{Contribution, Given, GroupBug, Layout, PairSum, Route};
use crate::id::GroupId;
use crate::key::{Key, Value};
use crate::limits::CONTRIBUTION_BYTES_MAX;
use crate::query::Scan;
use crate::store::Versions;
use crate::thunk::marks::{Mark, copy_of, is_copied, original_of};
use crate::thunk::{Effects, Level, Order, Resolve};
use crate::time::Timestamp;
use crate::transaction::{Abort, Ended, Transaction};

/// A record whose keys and id no earlier record of the group can change any more.
pub(super) struct Case<'a, V> {
    pub(super) at: Timestamp,
    pub(super) transaction: &'a Transaction,
    pub(super) route: Route,
    /// The group in which it is open.
    pub(super) open: Option<GroupId>,
    pub(super) layout: &'a Layout,
    pub(super) executor: &'a SerialExecutor<V>,
    pub(super) journal: &'a Journal,
    pub(super) view: Whole<'a, V>,
}

/// What a group concludes about a record.
pub(super) enum Verdict {
    /// This group is the home, and this is the answer for the client.
    Ended(Computed),
    /// This is its effect here. If there is an answer, another group gives it.
    Done(Computed),
    /// A contribution is missing.
    Pending,
}

impl<V: Versions> Case<'_, V> {
    fn is_home(&self) -> bool {
        self.route.home == self.view.own.group
    }

    /// The result, if this is the home and the id alone decides it.
    pub(super) fn repeated(&self) -> Option<Computed> {
        self.is_home()
            .then(|| self.executor.compute_repeated(self.at, self.transaction))?
    }

    /// What the group gives for a record that is not [repeated](Case::repeated).
    pub(super) fn contribution(&self) -> Contribution {
        if Resolve::is(&self.transaction.thunk) {
            return Contribution::Target(self.target());
        }
        let footprint = &self.transaction.footprint;
        let keys = footprint
            .reads
            .iter()
            .filter(|key| !footprint.may_write(key))
            .chain(&footprint.writes);
        let keys = keys.filter(|key| key.is_system() || !footprint.ranges.iter().any(|range| range.contains(key)));
        let scans = footprint
            .ranges
            .iter()
            .map(|range| Scan::forward(range.clone(), usize::MAX));
        self.view
            .own
            .values(keys, scans)
            .map_or(Contribution::TooLarge, Contribution::Values)
    }

    /// The outcome here of the id that the record resolves.
    fn target(&self) -> Option<Ended> {
        // Replicas forget an expired outcome at different times.
        let target = target_of(self.transaction)
            .ok()
            .filter(|id| !Outcomes::is_expired(*id, self.at.hlc))?;
        self.executor.ledger().first(target)
    }

    /// The verdict on a record that is not repeated. `run` is called before the thunk runs, and may
    /// know its effects. If other groups run it too, `sums` gets what is compared with them.
    pub(super) fn verdict(&self, run: impl FnOnce() -> Option<Effects>, sums: &mut Vec<PairSum>) -> Verdict {
        let (group, received) = (self.view.own.group, self.view.received);
        let is_planted = |bug| self.layout.is_planted(bug);
        let is_void = received.iter().any(|(_, given)| *given == Given::Absent) && !is_planted(GroupBug::HeldIsPresent);
        let is_repeated =
            self.view.contributions().any(|one| *one == Contribution::Repeated) && !is_planted(GroupBug::HomeIgnored);
        if is_void && is_planted(GroupBug::VoidLedger) {
            return Verdict::Done(self.aborted(Abort::Skipped));
        }
        if is_void || is_repeated || !self.route.evaluators.contains(group) {
            return Verdict::Done(Computed::passed(self.at, self.transaction.id));
        }
        let awaited = if is_planted(GroupBug::NoVerdict) {
            self.route.evaluators
        } else {
            self.route.participants
        };
        let missing = received
            .iter()
            .fold(awaited.without(group), |rest, (giver, _)| rest.without(*giver));
        if !missing.is_empty() {
            return Verdict::Pending;
        }
        let mut computed = match self.open {
            Some(open) if open != group => return self.told(),
            _ => self.evaluate(run()),
        };
        let partners = self.route.evaluators.without(group);
        // Groups on the same nodes have the same code.
        if !partners.is_empty() && !self.layout.is_uniform() && self.open.is_none() {
            let digest = digest_of_record(computed.settlement(), computed.writes());
            sums.extend(partners.iter().map(|partner| PairSum::of(self.at.hlc, partner, digest)));
        }
        if Mark::among(&self.transaction.footprint.reads).any(|mark| mark == Mark::Everywhere) {
            let copies = self.copies(&computed);
            computed = computed.writing(copies);
        }
        if self.route.is_across() {
            computed.retain_writes(|key| {
                self.layout.map().owner(key) == group || Order::is_under(key) || Level::is_under(key)
            });
        }
        match self.is_home() {
            true => Verdict::Ended(computed),
            false => Verdict::Done(computed.without_outcome()),
        }
    }

    /// The verdict of the home on a record that is open in another group.
    fn told(&self) -> Verdict {
        let told = self.view.contributions().find_map(|contribution| match contribution {
            Contribution::Target(ended) => ended.clone(),
            Contribution::Values(_) | Contribution::TooLarge | Contribution::Repeated => None,
        });
        let Some(Ended { outcome, .. }) = told else {
            return Verdict::Done(Computed::passed(self.at, self.transaction.id));
        };
        let (writes, cost) = Default::default();
        Verdict::Ended(Computed::evaluated(
            self.at,
            self.transaction,
            Effects { outcome, writes, cost },
        ))
    }

    /// The writes that keep this group's copies equal to what a record leaves of the originals.
    fn copies(&self, computed: &Computed) -> Vec<(Key, Option<Value>)> {
        let mut copies = Vec::new();
        for (key, value) in computed.writes() {
            if is_copied(key) {
                copies.push((copy_of(self.view.own.group, key), value.clone()));
            } else if let Some(Order::Delete(ranges)) = value.as_ref().and_then(|value| Order::of(key, value)) {
                let is_deleted = |key: Key| ranges.iter().any(|range| range.contains(&key));
                let all = self.view.own.copies().into_iter().map(|(copy, _)| (copy, None));
                copies.extend(all.filter(|(copy, _)| original_of(copy).is_some_and(is_deleted)));
            }
        }
        copies
    }

    fn evaluate(&self, known: Option<Effects>) -> Computed {
        let (at, transaction) = (self.at, self.transaction);
        let mut contributions = self.view.contributions();
        if Resolve::is(&transaction.thunk) {
            let targets = contributions.filter_map(|contribution| match contribution {
                Contribution::Target(ended) => ended.clone(),
                Contribution::Values(_) | Contribution::TooLarge | Contribution::Repeated => None,
            });
            let first = targets.chain(self.target()).min_by_key(|ended| ended.effective);
            return Computed::resolved(at, transaction, resolution(transaction, at, |_| first));
        }
        if contributions.any(|contribution| *contribution == Contribution::TooLarge) {
            return self.aborted(Abort::TooWide {
                limit: CONTRIBUTION_BYTES_MAX as u64,
            });
        }
        let effects = self.journal.recall(at, transaction).unwrap_or_else(|| {
            let evaluated = known.map_or_else(|| self.executor.registry().evaluate(transaction, at, &self.view), Ok);
            let effects = evaluated.expect("a group stops before a record whose code is not declared");
            if self.executor.versions().failure().is_none() {
                self.journal.note(at, transaction, &effects);
            }
            effects
        });
        Computed::evaluated(at, transaction, effects)
    }

    fn aborted(&self, abort: Abort) -> Computed {
        Computed::evaluated(self.at, self.transaction, Effects::aborted(abort, 0))
    }
}
