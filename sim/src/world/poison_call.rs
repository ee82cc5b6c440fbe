//! A call or job of the program that crashes every node of its build, and that no operator skips.

use std::cell::Cell;
use std::rc::Rc;

use plimsoll::id::NodeId;
use plimsoll::protocol::Batch;
use plimsoll::thunk::{RESERVED_PREFIX, Registry};
use plimsoll::time::{Hlc, Timestamp};
use plimsoll_core::internal::builds::{Build, build_of, trusts};

use super::World;
use crate::port::Clients;

#[derive(Debug, Default)]
pub(crate) struct PoisonCall {
    /// When to choose it.
    pub(super) from_us: Cell<u64>,
    /// A node that is lost for good. A call that trusts it could be neither run nor skipped.
    pub(super) lost: Cell<Option<NodeId>>,
    /// A node that can run the call, as if it had more memory.
    survivor: Option<NodeId>,
    /// The last record that any worker was given before the call was chosen.
    handed_out: Cell<Hlc>,
    record: Cell<Option<Timestamp>>,
    is_skipped: Cell<bool>,
}

impl PoisonCall {
    /// The call, if this batch has it, and whether it crashes this node.
    pub(super) fn find_in(
        &self,
        batch: &Batch,
        (node, registry): (NodeId, &Registry),
        time_us: u64,
    ) -> Option<(Timestamp, bool)> {
        if self.record.get().is_none() {
            let before = self.handed_out.replace(batch.upto.max(self.handed_out.get()));
            let mut new = batch
                .records
                .iter()
                .filter(|(at, _)| at.hlc > before && time_us >= self.from_us.get())
                .filter(|(_, one)| self.lost.get().is_none_or(|lost| !trusts(&one.transaction, lost)));
            let call = new.find(|(_, one)| {
                Build::of(&one.transaction).is_some()
                    && !one.transaction.submitted_thunk().name.starts_with(RESERVED_PREFIX)
            });
            self.record.set(call.map(|(at, _)| *at));
        }
        let (at, record) = batch.records.iter().find(|(at, _)| Some(*at) == self.record.get())?;
        // A skipped record has no build.
        Some((
            *at,
            Build::of(&record.transaction) == build_of(registry) && self.survivor != Some(node),
        ))
    }

    /// Notes whether a node knows a decree that skips it.
    pub(super) fn note_skip(&self, is_skipped: impl FnOnce(Timestamp) -> bool) {
        if self.record.get().is_some_and(is_skipped) {
            self.is_skipped.set(true);
        }
    }

    /// The call, if a replica has skipped it.
    pub(crate) fn skipped(&self) -> Option<Timestamp> {
        self.record.get().filter(|_| self.is_skipped.get())
    }
}

impl<C: Clients> World<C> {
    /// Makes the first call from this moment on a poison one.
    pub(crate) fn poison_a_call(&mut self, from_us: u64, survivor: Option<NodeId>) -> Rc<PoisonCall> {
        let call = PoisonCall {
            from_us: Cell::new(from_us),
            survivor,
            ..PoisonCall::default()
        };
        Rc::clone(self.outside.poison_call.insert(Rc::new(call)))
    }
}
