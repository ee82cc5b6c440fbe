//! Calls or jobs of the program that crash every node of their build, and that no operator skips:
//! one of them, or all those of a bad build.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;

use plimsoll::id::NodeId;
use plimsoll::thunk::{RESERVED_PREFIX, Registry};
use plimsoll::time::{Hlc, Timestamp};
use plimsoll_core::thunk::build::Build;
use plimsoll_core::transaction::Transaction;
use plimsoll_protocol::Batch;

use super::World;
use super::host::Host;
use crate::port::Clients;

#[derive(Debug, Default)]
pub(crate) struct PoisonCall {
    /// When to choose a single call; `None` if there is to be none, or it has been chosen.
    pub(super) from_us: Cell<Option<u64>>,
    /// The builds of which every further call is poison.
    pub(super) bad_builds: RefCell<Vec<Build>>,
    /// A node that is lost for good. A call that trusts it is skipped only after its removal.
    pub(super) lost: Cell<Option<NodeId>>,
    /// A node that can run the calls, as if it had more memory.
    survivor: Option<NodeId>,
    /// The last record that any worker was given. Only later ones can become poison.
    handed_out: Cell<Hlc>,
    records: RefCell<BTreeSet<Timestamp>>,
    skipped: RefCell<BTreeSet<Timestamp>>,
}

impl PoisonCall {
    /// The calls in this batch, each with whether it crashes this node.
    pub(super) fn find_in(
        &self,
        batch: &Batch,
        (node, registry): (NodeId, &Registry),
        time_us: u64,
    ) -> Vec<(Timestamp, bool)> {
        let before = self.handed_out.replace(batch.upto.max(self.handed_out.get()));
        let (mut records, mut found) = (self.records.borrow_mut(), Vec::new());
        for (at, record) in &batch.records {
            if at.hlc > before && self.chooses(&record.transaction, time_us) {
                records.insert(*at);
            }
            if records.contains(at) {
                // A skipped record has no build.
                let is_own = record.transaction.header.build == registry.build();
                found.push((*at, is_own && self.survivor != Some(node)));
            }
        }
        found
    }

    fn chooses(&self, call: &Transaction, time_us: u64) -> bool {
        let Some(build) = call
            .header
            .build
            .filter(|_| !call.call.thunk.name.starts_with(RESERVED_PREFIX))
        else {
            return false;
        };
        let is_single = self.from_us.get().is_some_and(|from_us| from_us <= time_us)
            && self.lost.get().is_none_or(|lost| !call.header.trust.includes(lost));
        if is_single {
            self.from_us.set(None);
        }
        is_single || self.bad_builds.borrow().contains(&build)
    }

    /// Notes for which of them a node knows a decree that skips them.
    pub(super) fn note_skips(&self, is_skipped: impl Fn(Timestamp) -> bool) {
        let records = self.records.borrow();
        let skipped = records.iter().filter(|record| is_skipped(**record));
        self.skipped.borrow_mut().extend(skipped);
    }

    /// The calls that a replica has skipped.
    pub(crate) fn skipped(&self) -> BTreeSet<Timestamp> {
        self.skipped.borrow().clone()
    }
}

impl<C: Clients> World<C> {
    /// Makes the first call from this moment on a poison one.
    pub(crate) fn poison_a_call(&mut self, from_us: u64, survivor: Option<NodeId>) -> Rc<PoisonCall> {
        let call = PoisonCall {
            from_us: Cell::new(Some(from_us)),
            survivor,
            ..PoisonCall::default()
        };
        Rc::clone(self.outside.poison_call.insert(Rc::new(call)))
    }

    /// Whether a machine has a build installed in which every call is poison.
    pub(super) fn has_bad_build(&self, host: &Host) -> bool {
        let found = self.outside.poison_call.as_ref().zip(host.installed_build());
        found.is_some_and(|(poison, build)| poison.bad_builds.borrow().contains(&build))
    }
}
