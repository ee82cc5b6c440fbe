//! What the shells need for rolling out a program.

use crate::replica::ReplicaState;
use plimsoll_core::id::NodeId;
use plimsoll_core::key::Value;
use plimsoll_core::record::{Header, Submitted};
use plimsoll_core::thunk::{Registry, View};
use plimsoll_core::time::{Hlc, Timestamp};
use plimsoll_core::transaction::{Content, ThunkId, Transaction};
use plimsoll_protocol::Recovered;
use plimsoll_protocol::node::{Node, Stop};

pub use crate::engine::Rollout;
pub use crate::replica::provenance::{Program, Provenance};
pub use plimsoll_core::thunk::build::{Active, Build, Described};

/// Adds bytes to the hash of a program.
pub fn hash(bytes: &[u8], before: u64) -> u64 {
    xxhash_rust::xxh3::xxh3_64_with_seed(bytes, before)
}

/// Makes a registry that of one build of the program with this hash.
pub fn set_build(registry: &mut Registry, program: u64) {
    registry.set_build(program);
}

/// The build of a registry.
pub fn build_of(registry: &Registry) -> Option<Build> {
    registry.build()
}

/// What a switch to this registry would store of its thunks.
pub fn described(registry: &Registry) -> Vec<Described> {
    registry.described(None)
}

/// A call as it is submitted, in or out of the wrapper, and the program that has its thunk.
#[derive(Clone, Copy, Debug)]
pub struct Called<'a>(pub &'a Registry, pub &'a ThunkId, pub &'a Value);

impl Called<'_> {
    /// Equal signatures mean equal types. It is `None` for a thunk that is not the program's, and
    /// `Some(None)` for a type that cannot be compared.
    pub fn signature(self) -> Option<Option<u64>> {
        self.0.signature(self.1, self.2)
    }

    /// The arguments with their names, which any build reads.
    pub fn by_name(self) -> Option<Value> {
        self.0.by_name(self.1, self.2)
    }

    /// The other way round; `None` if this program cannot read them.
    pub fn by_position(self) -> Option<Value> {
        self.0.by_position(self.1, self.2)
    }

    /// The arguments of a client of 0.2.0 as this program has them; `None` if they stay.
    pub fn arranged(self, active: &Active) -> Option<Value> {
        self.0.arranged(self.1, self.2, active)
    }

    /// The content of its id behind the first switch, if that is another one than before.
    pub fn content(self) -> Option<Content> {
        self.0.content_by_name(&Submitted::parse(self.1, self.2))
    }
}

/// The build for which a blocked node waits.
pub fn awaited(stop: &Stop) -> Option<Build> {
    Build::of_declared(&stop.thunk).map(|(build, _)| build)
}

/// Whether a node may apply the result of a record before a majority has it.
pub fn trusts(transaction: &Transaction, node: NodeId) -> bool {
    Header::of(transaction).trust().includes(node)
}

/// Whether a node may have run a record although its journal has no result of it, as after a power
/// cut.
pub fn is_in_doubt<S: ReplicaState>(worker: &crate::engine::Worker<S>, record: Timestamp) -> bool {
    worker.pipeline().notes().doubtful_upto() >= record.hlc
}

/// The records that a node has handed to its worker, and does not know to be applied.
pub fn handed_out(node: &Node) -> impl Iterator<Item = (Timestamp, &Transaction)> {
    node.handed_out()
}

/// By how much the timestamps of this node of the root group lie ahead of the time.
pub fn standing_lead(root: &Node) -> std::time::Duration {
    root.standing_lead()
}

/// Whether this node of the root group knows a decree that skips the record.
pub fn is_skipped(root: &Node, record: Timestamp) -> bool {
    root.skips(Hlc::ZERO).any(|(skipped, _)| skipped == record)
}

/// Whether this node of the root group knows a decree since a time that skips or voids records.
pub fn has_decreed_since(root: &Node, time: Hlc) -> bool {
    root.voidings(time).next().is_some() || root.skips(time).next().is_some()
}

/// The last switch in a state.
pub fn active_in(view: &dyn View) -> Option<Active> {
    Active::of(&view.catalog(&Active::key())?)
}

/// Whether a registry has more than what is built in. A cluster's first switch needs that.
pub fn has_program(registry: &Registry) -> bool {
    registry.has_program()
}

/// Whether a replica has applied a switch.
pub fn has_switched(state: &impl ReplicaState) -> bool {
    state.executor().active.is_some()
}

/// Records up to this bound may have been run by a node that is no member any more.
pub fn last_leave(log: &Recovered, first_members: &[NodeId]) -> Hlc {
    let before = std::iter::once(first_members).chain(log.decrees().map(|decree| &decree.members[..]));
    let leaves = log
        .decrees()
        .zip(before)
        .filter(|(decree, before)| before.iter().any(|node| !decree.members.contains(node)));
    leaves.last().map_or(Hlc::ZERO, |(decree, _)| decree.start)
}

/// The highest record in a log, of any group.
pub fn highest_record(log: &Recovered) -> Hlc {
    log.highest_record()
}

/// Whether a frame carries a part of its sender's journal.
pub fn carries_results(frame: &crate::engine::Frame) -> bool {
    frame.carries_results()
}
