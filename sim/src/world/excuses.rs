//! The reasons for which a group may commit nothing. Each is a limit that the guarantees name, so a
//! new one needs its sentence there first.

use std::collections::BTreeSet;

use plimsoll::id::GroupId;

use super::World;
use crate::port::Clients;
use crate::swarm::budget::Health;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Excuse {
    NoMajority,
    DeadPartner,
    NoGoodCopy,
    AwaitedBuild,
    BadBuild,
}

impl Excuse {
    /// Its name among the counts of faults and their consequences.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::NoMajority => "excuse-no-majority",
            Self::DeadPartner => "excuse-dead-partner",
            Self::NoGoodCopy => "excuse-no-good-copy",
            Self::AwaitedBuild => "excuse-awaited-build",
            Self::BadBuild => "excuse-bad-build",
        }
    }
}

impl<C: Clients> World<C> {
    /// Why a transaction in these groups need not commit while the nodes in `impaired` are.
    pub(super) fn excuse_for(&self, groups: &[GroupId], health: &Health, impaired: &BTreeSet<usize>) -> Option<Excuse> {
        let lacks_majority = |impaired: &BTreeSet<usize>| {
            let mut needed = groups.iter().chain([&GroupId::ROOT]);
            needed.any(|group| !health.has_majority(*group, impaired))
        };
        let with_stranded = impaired | &self.stranded_by(impaired);
        let waits_for_dead_group = || {
            let mut partners = self.members().flat_map(|host| host.partners_of(groups));
            !health.has_majorities(&with_stranded) && partners.any(|one| !health.has_majority(one, &with_stranded))
        };
        if lacks_majority(impaired) {
            Some(Excuse::NoMajority)
        } else if lacks_majority(&with_stranded) {
            Some(Excuse::NoGoodCopy)
        } else if waits_for_dead_group() {
            Some(Excuse::DeadPartner)
        } else if self.must_await_build() {
            Some(Excuse::AwaitedBuild)
        } else {
            self.members()
                .any(|host| self.has_bad_build(host) && host.installed_build() == self.last_active_build())
                .then_some(Excuse::BadBuild)
        }
    }

    /// The damaged machines whose only good copy is on one of these.
    pub(super) fn stranded_by(&self, impaired: &BTreeSet<usize>) -> BTreeSet<usize> {
        BTreeSet::from_iter(self.rot.iter().flat_map(|rot| rot.stranded_by(impaired)))
    }
}

#[cfg(test)]
mod tests {
    use super::Excuse::*;

    #[test]
    fn the_guarantees_allow_every_excuse() {
        let page = include_str!("../../../docs/reference/guarantees.md");
        let page = Vec::from_iter(page.split_whitespace()).join(" ");
        for excuse in [NoMajority, DeadPartner, NoGoodCopy, AwaitedBuild, BadBuild] {
            let sentence = match excuse {
                NoMajority => "**Availability** while a majority of the members is up and connected",
                DeadPartner => "A group without a majority soon stops every group that shares transactions with it",
                NoGoodCopy => "A damaged replica waits while the only good copy is out of reach",
                AwaitedBuild => "although a majority is up, if the only node that may have answered a call fails",
                BadBuild => "A build in which every call crashes the node commits nothing until it is rolled back",
            };
            assert!(page.contains(sentence), "{excuse:?}");
        }
    }
}
