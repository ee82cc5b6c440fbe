//! The groups that a transaction touches. Every node computes them from the footprint and the map,
//! so a record need not name them.

use super::map::GroupMap;
use super::set::GroupSet;
use crate::id::GroupId;
use crate::thunk::Resolve;
use crate::transaction::{Footprint, Transaction};

/// The parts that groups have in one transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Route {
    /// The groups that store its record.
    pub participants: GroupSet,
    /// Those of them that run its thunk: the home, and the owners of what it may write.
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
        let Footprint { reads, ranges, writes } = &transaction.footprint;
        // Two starts of a staged transaction share their ids and may write different keys. Both
        // touch the key of the reservations, so that key gives them one home (I-27).
        let system = writes
            .last()
            .into_iter()
            .chain(reads.last())
            .find(|key| key.is_system());
        let home = system
            .or(writes.first())
            .or(reads.first())
            .or(ranges.first().map(|range| range.start()));
        let home = home.map_or(GroupId::FIRST, |key| map.owner(key));
        let evaluators = writes.iter().map(|key| map.owner(key)).collect::<GroupSet>().with(home);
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

    /// Whether more than one group takes part.
    pub fn is_across(&self) -> bool {
        self.participants.len() > 1
    }
}
