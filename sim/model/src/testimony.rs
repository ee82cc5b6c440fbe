//! Checks every quorum read that a client could make, without a step for any of them.
//!
//! A read may begin in any state, and reach each member in any later one. So it can be stale exactly
//! if a majority of one view testifies below something, each at some time after that was seen.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use plimsoll_core::id::NodeId;
use plimsoll_core::time::Hlc;

use crate::history::History;
use crate::host::Host;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum Seen {
    Record(Hlc),
    Snapshot(Hlc),
}

/// For each thing that was seen, the members of each view that have testified below it since.
#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct Understated(BTreeMap<(Seen, u64), BTreeSet<NodeId>>);

impl Understated {
    /// Adds what the members would testify now.
    pub(crate) fn admits_a_stale_read(&mut self, hosts: &[Arc<Host>], history: &History) -> bool {
        let mut seen = BTreeSet::from_iter(self.0.keys().map(|(seen, _)| *seen));
        seen.extend(history.settled.iter().map(|(at, _)| Seen::Record(at.hlc)));
        seen.insert(Seen::Snapshot(history.settled_upto));
        hosts
            .iter()
            .filter_map(|host| host.node.as_ref()?.own_testimony())
            .any(|testimony| {
                let mut missed = seen.iter().filter(|seen| match **seen {
                    Seen::Record(at) => testimony.present.records < at,
                    Seen::Snapshot(at) => testimony.present.horizon < at,
                });
                missed.any(|seen| {
                    let members = self.0.entry((*seen, testimony.view)).or_default();
                    members.insert(testimony.node);
                    members.len() >= testimony.quorum
                })
            })
    }
}
