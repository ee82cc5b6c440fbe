//! The records before which groups have stopped, and whether this node lets them be skipped (I-31).
//!
//! Every front must agree to a skip, also one that has never seen the record. So a node that has
//! stopped tells the others which groups run its thunk.

use std::collections::BTreeMap;

use super::super::message::HostMessage;
use super::super::node::Node;
use super::{Host, Step};
use plimsoll_core::groups::{GroupSet, Route};
use plimsoll_core::record::Skip;
use plimsoll_core::time::{Monotonic, Timestamp};

/// How many stops of other nodes are kept. Each group has at most one.
const STOPS_MAX: usize = 256;

/// The records before which other nodes have stopped, their evaluators, and when that was heard.
#[derive(Clone, Debug, Default)]
pub(super) struct Stopped(BTreeMap<Timestamp, (GroupSet, Monotonic)>);

impl Stopped {
    pub(super) fn note(&mut self, at: Timestamp, evaluators: GroupSet, now: Monotonic) {
        self.0.insert(at, (evaluators, now));
        if self.0.len() > STOPS_MAX {
            self.0.pop_last();
        }
    }
}

impl Host {
    /// Hands out a record that has crashed this process, since its thunk need not run any more.
    pub fn pardon(&mut self, at: Timestamp) {
        for group in self.groups.values_mut() {
            group.node.state.replica.stops.deadly.retain(|record| *record != at);
        }
    }

    fn own_stops(&self) -> impl Iterator<Item = Timestamp> {
        self.nodes().filter_map(|(_, node)| Some(node.stands_before()?.at))
    }

    fn evaluators_of(&self, at: Timestamp) -> Option<GroupSet> {
        match self.nodes().find_map(|(_, node)| node.transaction_at(at)) {
            Some(transaction) => Some(Route::runners(transaction, self.layout.at(at.hlc).map())),
            None => self.stopped.0.get(&at).map(|(evaluators, _)| *evaluators),
        }
    }

    /// The records before which groups have stopped, and whether each may have been evaluated:
    /// here, or by a member that the root group does not ask.
    pub(super) fn stops(&self, root: &Node) -> BTreeMap<Timestamp, bool> {
        let judge = |at| {
            let evaluators = self.evaluators_of(at)?;
            let mut groups = self.groups.values().filter(|group| evaluators.contains(group.id));
            let is_unasked = |member| !root.membership().is_member(member);
            let may_have = groups.any(|group| {
                group.holds() && group.node.may_have_evaluated(at)
                    || group.node.membership().members.iter().copied().any(is_unasked)
            });
            Some((at, may_have))
        };
        let all = self.own_stops().chain(self.stopped.0.keys().copied());
        all.chain(root.may_skip().and_then(Skip::record))
            .filter_map(judge)
            .collect()
    }
}

impl Step<'_> {
    /// Tells the fronts where groups have stopped here, and forgets what others no longer say.
    pub(super) fn look_at_stops(&mut self) {
        let (host, now, patience) = (&mut *self.host, self.now.monotonic, self.root.profile().suspect_after);
        host.stopped
            .0
            .retain(|_, (_, heard_at)| now.since(*heard_at) < patience);
        let told = host.own_stops().filter(|_| !host.layout.is_uniform());
        let told: Vec<_> = told.filter_map(|at| Some((at, host.evaluators_of(at)?))).collect();
        for (at, evaluators) in told {
            for front in host.layout.fronts().iter().filter(|front| **front != self.root.id()) {
                host.frames
                    .add(*front, HostMessage::Stopped(at, evaluators.iter().collect()), 0);
            }
        }
    }
}
