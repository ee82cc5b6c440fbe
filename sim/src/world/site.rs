//! What the subscriber and the consumer act on.

use std::collections::BTreeMap;

use plimsoll::key::{Key, Value};
use plimsoll_core::time::{Hlc, Monotonic};
use plimsoll_workload::random::Stream;

use super::host::Host;
use super::outside::Outside;

/// A call that has no answer after this long goes to another node.
pub(super) const PATIENCE_US: u64 = 3_500_000;

pub(super) struct Site<'a> {
    pub(super) hosts: &'a mut [Host],
    pub(super) outside: &'a mut Outside,
    pub(super) members: Vec<usize>,
    pub(super) time_us: u64,
}

impl Site<'_> {
    pub(super) fn now(&self) -> Monotonic {
        Monotonic(0).plus(std::time::Duration::from_micros(self.time_us))
    }

    /// The whole database at a snapshot, from the stores themselves; `None` if they do not have it.
    pub(super) fn snapshot(&self, at: Hlc) -> Option<BTreeMap<Key, Value>> {
        let (mut all, topology) = (BTreeMap::new(), &self.outside.topology);
        let groups = topology.layout().map_or(vec![plimsoll::id::GroupId::ROOT], |layout| {
            layout.map().all().iter().collect()
        });
        for group in groups {
            let mut hosts = self
                .hosts
                .iter()
                .filter(|host| host.is_counted_on() && host.bounds().any(|(held, bound)| held == group && bound >= at));
            all.extend(
                hosts
                    .find_map(|host| host.entries(group, at))?
                    .into_iter()
                    .map(|(key, found)| (key, found.value)),
            );
        }
        Some(all)
    }

    pub(super) fn any_member(&self, random: &mut Stream) -> usize {
        self.members[random.below(self.members.len() as u64) as usize]
    }
}
