//! The budget: at no moment is more than a minority of any group taken away.
//!
//! A seat is taken from the moment at which a fault hits it until its node is sound again. Several
//! faults may hit one seat, each another part of its machine. The plan keeps to the budget by its
//! own estimate of how long nodes need to recover; the storm keeps to it again by what it sees.

use std::collections::BTreeSet;

use crate::fault::Part;

/// Which parts of which machines are taken.
#[derive(Clone, Debug)]
pub(crate) struct Budget {
    minority: usize,
    /// So many seats in a row hold the same groups.
    replicas: usize,
    taken: BTreeSet<(usize, Part)>,
}

impl Budget {
    /// Nothing is taken from a cluster of so many nodes and groups.
    pub(crate) fn new(nodes: usize, groups: u32) -> Self {
        let replicas = if groups > 1 { 3 } else { nodes };
        assert!(nodes > 0, "a cluster has nodes");
        Self {
            minority: (replicas - 1) / 2,
            replicas,
            taken: BTreeSet::new(),
        }
    }

    /// How many seats are taken among those that hold the groups of `seat`.
    fn taken_beside(&self, seat: usize) -> usize {
        let seats: BTreeSet<usize> = self.taken.iter().map(|(seat, _)| *seat).collect();
        seats
            .iter()
            .filter(|taken| **taken / self.replicas == seat / self.replicas)
            .count()
    }

    /// Takes these parts of the machine at a seat, if that leaves a majority and no other fault has
    /// one of them.
    ///
    /// Returns whether it has taken them; if not, nothing has changed.
    pub(crate) fn take(&mut self, seat: usize, parts: &[Part]) -> bool {
        let is_free = parts.iter().all(|part| !self.taken.contains(&(seat, *part)));
        let is_hit = self.taken.iter().any(|(taken, _)| *taken == seat);
        if !is_free || !is_hit && self.taken_beside(seat) >= self.minority {
            return false;
        }
        self.taken.extend(parts.iter().map(|part| (seat, *part)));
        assert!(self.taken_beside(seat) <= self.minority, "a majority is left: {self:?}");
        true
    }

    /// Gives back what was taken.
    pub(crate) fn give_back(&mut self, seat: usize, parts: &[Part]) {
        for part in parts {
            let was_taken = self.taken.remove(&(seat, *part));
            assert!(was_taken, "{part:?} of seat {seat} was taken");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fault::Class;

    #[test]
    fn a_minority_can_be_taken_and_no_more() {
        for (nodes, minority) in [(1, 0), (2, 0), (3, 1), (4, 1), (5, 2)] {
            let mut budget = Budget::new(nodes, 1);
            let taken = (0..nodes).filter(|seat| budget.take(*seat, &[Part::Process])).count();
            assert_eq!(taken, minority, "of {nodes}");
        }
    }

    #[test]
    fn each_group_keeps_its_majority() {
        let mut budget = Budget::new(9, 3);
        assert_eq!(
            Vec::from_iter((1..9).filter(|seat| budget.take(*seat, &[Part::Process]))),
            [1, 3, 6]
        );
    }

    #[test]
    fn a_seat_can_be_hit_twice_but_no_part_of_it() {
        let mut budget = Budget::new(3, 1);
        assert!(budget.take(1, Class::Kill.parts()));
        assert!(!budget.take(1, Class::Stop.parts()), "its process is taken");
        assert!(!budget.take(1, Class::Boot.parts()), "its process is taken");
        assert!(budget.take(1, Class::Clock.parts()));
        assert!(!budget.take(2, Class::Clock.parts()), "a majority must be left");
        budget.give_back(1, Class::Kill.parts());
        assert!(!budget.take(2, Class::Clock.parts()), "the clock is still wrong");
        budget.give_back(1, Class::Clock.parts());
        assert!(budget.take(2, Class::Wipe.parts()));
    }
}
