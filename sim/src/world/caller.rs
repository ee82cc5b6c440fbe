//! The receivers of a simulated node's answers.

use plimsoll::id::TransactionId;
use plimsoll_engine::engine;
use plimsoll_engine::executor::Changes;

/// The receiver of an answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Caller {
    /// A client, the number of its call, and the id of the transaction if the call asks for its
    /// status.
    Client {
        client: usize,
        call: u64,
        about: Option<TransactionId>,
        /// Whether the call is an attempt at a quorum read.
        is_testified: bool,
    },
    /// A client that a planted bug has answered already.
    Answered,
    /// The scenario, which changes the members.
    Change,
    /// An operator who moves a group.
    Move,
    /// An operator who adds a late rule.
    Rule,
    /// The scenario, which chooses other coordinators.
    Placement,
    /// The scenario, which lets a transaction be skipped.
    Skip,
    /// The scenario, which lets the node resign.
    Resign,
    /// The simulator, which inspects a replica.
    Simulator,
    /// The check that a node which is ready answers.
    Probe,
    /// Another node, which has relayed the call of this number.
    Peer(u64),
    /// The node's upkeep of its tables, and the number of its call.
    Upkeep(u64),
    /// The client with live queries, and whether the call is a watch that waits for a change.
    Subscriber { call: u64, waits: bool },
    /// The consumer of a feed, and the number of its call.
    Consumer(u64),
    /// The client that meets a migration and deletions, and the number of its call.
    Waiting(u64),
}

impl engine::Caller for Caller {
    fn is_gone(&self) -> bool {
        false
    }

    fn may_be_relayed(&self) -> bool {
        matches!(
            self,
            Self::Client { .. } | Self::Subscriber { .. } | Self::Consumer(_) | Self::Waiting(_)
        )
    }

    fn is_testified(&self) -> bool {
        matches!(self, Self::Client { is_testified: true, .. })
    }

    fn sift(&self, found: &mut Changes) -> bool {
        !found.changes.is_empty() || matches!(self, Self::Subscriber { waits: false, .. })
    }
}
