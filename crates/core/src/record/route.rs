//! The groups that a transaction touches. Every node computes them from the footprint and the map,
//! so a record need not name them.

use super::marks::Mark;
use crate::groups::{Claim, GroupMap, GroupSet};
use crate::id::GroupId;
use crate::key::Key;
use crate::thunk::{Order, Resolve};
use crate::transaction::{Footprint, Transaction};

/// The parts that groups have in one transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Route {
    /// The groups that store its record.
    pub participants: GroupSet,
    /// Those of them that need its result: the home, and the owners of what it may write or fetch.
    pub evaluators: GroupSet,
    /// The group that keeps the outcome of its id.
    pub home: GroupId,
}

impl Route {
    /// The route of a transaction.
    pub fn of(transaction: &Transaction, map: &GroupMap) -> Self {
        if Resolve::is(&transaction.thunk) {
            // An id does not say where its home is.
            return Self {
                participants: map.all(),
                evaluators: map.all(),
                home: GroupId::FIRST,
            };
        }
        let (Footprint { ranges, writes, .. }, reads) =
            (&transaction.footprint, transaction.footprint.unmarked_reads());
        let (mut home, mut evaluators) = (None, GroupSet::default());
        for mark in Mark::among(reads) {
            match mark {
                Mark::Home(group) => home = Some(map.named(group)),
                Mark::Open(group) => evaluators = evaluators.with(group),
                Mark::Runner(group) => {
                    let scanned = ranges.iter().flat_map(|range| map.owners(range).iter());
                    let claimed = Claim::all_in(&transaction.footprint).map(|claim| claim.group);
                    evaluators = scanned.chain(claimed).fold(evaluators.with(group), GroupSet::with);
                }
                Mark::Everywhere => evaluators = map.all(),
                Mark::Chain(_) | Mark::Reservations(_) => {}
            }
        }
        // A guarded record of the release before has no mark. It touches the key of the
        // reservations, which gives all starts under one id one home (I-27).
        let home = home.unwrap_or_else(|| {
            let system = writes
                .last()
                .into_iter()
                .chain(reads.last())
                .find(|key| key.is_system());
            let least = writes
                .first()
                .or(reads.first())
                .or(ranges.first().map(|range| range.start()));
            system.or(least).map_or(GroupId::FIRST, |key| map.owner(key))
        });
        let written = writes.iter().filter(|key| !Order::is_under(key));
        let evaluators = written
            .map(|key| map.owner(key))
            .fold(evaluators.with(home), GroupSet::with);
        let of_keys = reads.iter().map(|key| map.owner(key)).fold(evaluators, GroupSet::with);
        let participants = ranges
            .iter()
            .map(|range| map.owners(range))
            .fold(of_keys, GroupSet::and);
        Self {
            participants,
            evaluators,
            home,
        }
    }

    /// The group in which a transaction is open. That group alone runs its thunk, and tells the
    /// outcome to the home.
    pub fn open_in(transaction: &Transaction) -> Option<GroupId> {
        Mark::among(&transaction.footprint.reads).find_map(|mark| match mark {
            Mark::Open(group) => Some(group),
            _ => None,
        })
    }

    /// The group that runs a record for all the others, if its footprint names one.
    pub fn runner(footprint: &Footprint) -> Option<GroupId> {
        Mark::among(&footprint.reads).find_map(|mark| match mark {
            Mark::Runner(group) => Some(group),
            _ => None,
        })
    }

    /// Whether a record of this runner is a link of its chain. Keys of the system get no start
    /// values, so their writers are none.
    pub fn is_link(footprint: &Footprint, runner: GroupId) -> bool {
        Mark::Chain(runner).is_in(footprint) && !footprint.writes.last().is_some_and(Key::is_system)
    }

    /// The groups in which the thunk runs.
    pub fn runners(transaction: &Transaction, map: &GroupMap) -> GroupSet {
        match Self::runner(&transaction.footprint).or_else(|| Self::open_in(transaction)) {
            Some(group) => GroupSet::default().with(group),
            None => Self::of(transaction, map).evaluators,
        }
    }

    /// Whether a transaction's thunk may touch only rows of `group`. Its home may be another.
    pub fn stays_in(transaction: &Transaction, group: GroupId, map: &GroupMap) -> bool {
        let Footprint { ranges, writes, .. } = &transaction.footprint;
        let mut keys = transaction.footprint.unmarked_reads().iter().chain(writes);
        match Self::open_in(transaction) {
            Some(open) => open == group,
            None => {
                keys.all(|key| key.is_system() || map.is_shared(key) || map.owner(key) == group)
                    && ranges.iter().all(|range| map.owners(range).iter().eq([group]))
                    && Claim::all_in(&transaction.footprint).all(|claim| claim.group == group)
            }
        }
    }

    /// Whether more than one group takes part.
    pub fn is_across(&self) -> bool {
        self.participants.len() > 1
    }
}
