//! The groups that a transaction touches. Every node computes them from the record and the map, so
//! a record need not list them.

use crate::groups::{GroupMap, GroupSet};
use crate::id::GroupId;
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
        if Resolve::is(&transaction.call.thunk) {
            // The id that it asks about does not say where its home is.
            return Self {
                participants: map.all(),
                evaluators: map.all(),
                home: GroupId::FIRST,
            };
        }
        let Footprint { reads, ranges, writes } = &transaction.footprint;
        let placement = &transaction.header.placement;
        let home = match placement.home {
            Some(home) => map.named(home),
            None => home_by_key(transaction, map),
        };
        let scanned = ranges
            .iter()
            .fold(GroupSet::default(), |groups, range| groups.and(map.owners(range)));

        let mut evaluators = GroupSet::default().with(home);
        // An order concerns each group that takes part, and not the owner of its key.
        for key in writes.iter().filter(|key| !Order::is_under(key)) {
            evaluators = evaluators.with(map.owner(key));
        }
        if let Some(group) = placement.open_in {
            evaluators = evaluators.with(map.named(group));
        }
        if let Some(runner) = placement.runner {
            // The runner may fetch from these groups, which learn from the result that it is done.
            evaluators = evaluators.with(map.named(runner)).and(scanned);
            for claim in &placement.claims {
                evaluators = evaluators.with(map.named(claim.group));
            }
        }
        if placement.is_everywhere {
            evaluators = map.all();
        }

        let participants = reads
            .iter()
            .fold(evaluators.and(scanned), |groups, key| groups.with(map.owner(key)));
        Self {
            participants,
            evaluators,
            home,
        }
    }

    /// The groups in which the thunk runs.
    pub fn runners(transaction: &Transaction, map: &GroupMap) -> GroupSet {
        let placement = &transaction.header.placement;
        match placement.runner.or(placement.open_in) {
            Some(group) => GroupSet::default().with(group),
            None => Self::of(transaction, map).evaluators,
        }
    }

    /// Whether a transaction's thunk may touch only rows of `group`. Its home may be another.
    pub fn stays_in(transaction: &Transaction, group: GroupId, map: &GroupMap) -> bool {
        let placement = &transaction.header.placement;
        if let Some(open) = placement.open_in {
            return open == group;
        }
        let Footprint { reads, ranges, writes } = &transaction.footprint;
        let mut keys = reads.iter().chain(writes);
        keys.all(|key| key.is_system() || map.is_shared(key) || map.owner(key) == group)
            && ranges.iter().all(|range| map.owners(range).iter().eq([group]))
            && placement.claims.iter().all(|claim| claim.group == group)
    }

    /// Whether more than one group takes part.
    pub fn is_across(&self) -> bool {
        self.participants.len() > 1
    }
}

/// The home of a record that names none. Logged records rely on the order of these cases, because
/// a retry must find the outcome in the same group (I-34).
fn home_by_key(transaction: &Transaction, map: &GroupMap) -> GroupId {
    let Footprint { reads, ranges, writes } = &transaction.footprint;
    let placement = &transaction.header.placement;
    // Keys of the system sort last. They come first here, since all attempts under one id touch the
    // key of the reservations, whichever other keys their stages have chosen (I-27).
    if let Some(key) = writes.last().filter(|key| key.is_system()) {
        return map.owner(key);
    }
    if let Some(runner) = placement.runner {
        return map.named(runner);
    }
    if placement.is_everywhere {
        return GroupId::FIRST;
    }
    if let Some(key) = reads.last().filter(|key| key.is_system()) {
        return map.owner(key);
    }
    let least = writes
        .first()
        .or(reads.first())
        .or(ranges.first().map(|range| range.start()));
    least.map_or(GroupId::FIRST, |key| map.owner(key))
}
