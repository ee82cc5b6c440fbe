//! The changes of a seed whose groups can move.

use super::groups::ZONES;
use super::{ATTEMPTS, BEGIN_S, Draw};
use crate::scenario::{ChangeConfig, Place};

impl Draw {
    /// Groups move within zones, also back and at the same time. The spare node joins, or replaces
    /// another: one that has failed for good, if there is one.
    pub(super) fn moves(&mut self) {
        let Some(spare) = self.spares.first().copied() else {
            return;
        };
        let faults = &self.scenario.faults;
        let dead = faults.crash.iter().filter(|crash| crash.restart_after_s.is_none());
        let mut failed = dead
            .map(|crash| &crash.place)
            .chain(faults.lose_disk.iter().map(|loss| &loss.place));
        let failed = failed.find_map(|place| match place {
            Place::Node(node) => Some(*node),
            Place::Region(_) => None,
        });
        if failed.is_some() || self.random.chance(0.4) {
            let leaves = failed.or_else(|| self.random.chance(0.6).then(|| self.node()));
            self.change(spare, leaves);
        }
        for _ in 0..=self.random.below(4) {
            let mut pairs = std::iter::repeat_with(|| self.pair()).take(ATTEMPTS);
            if let Some((joins, leaves)) = pairs.find(|(joins, leaves)| joins % ZONES == leaves % ZONES) {
                self.change(joins, Some(leaves));
            }
        }
    }

    fn change(&mut self, joins: u32, leaves: Option<u32>) {
        let (node, other) = self.pair();
        let mut with = self.scenario.clone();
        with.faults.change.push(ChangeConfig {
            at_s: self.within(BEGIN_S..self.last_s),
            node: if Some(node) == leaves { other } else { node },
            joins: Some(joins),
            leaves,
            coordinators: None,
        });
        if self.ledger.allows(&with) {
            self.scenario = with;
        }
    }
}
