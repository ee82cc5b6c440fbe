//! The calls that callers make to a replica, and their answers.

use std::sync::Arc;
use std::time::Duration;

use super::quota::gate::Ticket;
use super::quota::ledger::HeldBytes;
use super::quota::share::ClientShare;
use super::status::code::CodeStatus;
use super::status::health::Health;
use super::status::replica::{GroupLoad, ReplicaStatus};
use crate::executor::{self, Changes, ChangesQuery, DryRun, SnapshotError, Status};
use plimsoll_core::capture::{CaptureRequest, CaptureResponse};
use plimsoll_core::encoding::{Decode, Encode};
use plimsoll_core::groups::{GroupMap, GroupSet, Rule};
use plimsoll_core::id::{GroupId, NodeId, TransactionId};
use plimsoll_core::query::PageEnd;
use plimsoll_core::role::Client;
use plimsoll_core::thunk::query::Queried;
use plimsoll_core::time::Hlc;
use plimsoll_core::transaction::{Footprint, Settlement, Transaction};
use plimsoll_protocol::{Change, Query, ReadMode, Reply, Trace};

/// How long a process that shuts down waits for the answer to [`Call::Resign`].
pub const RESIGN_PATIENCE: Duration = Duration::from_secs(5);

/// The handle that a shell keeps to answer a caller later: a channel, or a number.
pub trait Caller {
    /// Whether the caller no longer waits for the answer. `false` if the shell cannot know.
    fn is_gone(&self) -> bool;

    /// The share of the client to which this caller belongs, if there is one. It bounds what the
    /// client's answers may hold.
    fn share(&self) -> Option<&Arc<ClientShare>> {
        None
    }

    /// Removes the changes that this watch does not want. Returns whether to answer it now.
    fn sift(&self, found: &mut Changes) -> bool {
        !found.changes.is_empty()
    }

    /// The groups whose changes [`sift`](Caller::sift) may keep; `None` for all of the watch's
    /// range.
    fn sifted_groups(&self, _: &GroupMap) -> Option<GroupSet> {
        None
    }

    /// Whether the shell can pass this call on to a peer. One that was relayed here must not be.
    fn may_be_relayed(&self) -> bool {
        false
    }

    /// Whether this read is an attempt at a quorum read, and so strict whatever its mode says.
    fn is_testified(&self) -> bool {
        false
    }
}

/// A call to a replica. Each call is answered once, unless the replica stops before.
#[derive(Debug)]
pub enum Call {
    /// Submit a transaction, which [`client::admit`](crate::client::admit) has admitted. Answered
    /// by [`Answer::Settled`].
    Submit {
        /// The transaction.
        transaction: Transaction,
        /// Holds the transaction's place, which is free again before the answer is given.
        ticket: Ticket,
        /// The hash of the partition of its first key, if the handle has found that. It is advice.
        partition: Option<u64>,
    },
    /// Read a snapshot. Answered by [`Answer::Rows`].
    Read {
        /// The snapshot to read.
        mode: ReadMode,
        /// What to read from it.
        query: Query,
    },
    /// Run a thunk or a query function over a snapshot, and discard its writes. Answered by
    /// [`Answer::Tried`].
    DryRun {
        /// Which of the two the transaction names.
        callee: Callee,
        /// The snapshot to use.
        mode: ReadMode,
        /// The transaction.
        transaction: Transaction,
        /// The client, if it has a name. That decides the run's share of threads, and its scope.
        client: Option<Arc<Client>>,
    },
    /// Report the changes in a range, as soon as there are any. Answered by [`Answer::Changes`].
    Changes(ChangesQuery),
    /// Keep the following changes at hand in all groups, because a watch is about to begin.
    /// Answered by [`Answer::WatchAnnounced`].
    AnnounceWatch,
    /// Change the members. Answered by [`Answer::Reply`].
    Change(Change),
    /// Report what this replica knows of a transaction. Answered by [`Answer::Status`].
    Status(TransactionId),
    /// The same for a caller that relies on the answer as on that to a submission. A replica that
    /// may be wrong refuses it.
    End(TransactionId),
    /// Report how long a transaction that this node has issued took for each stage. Answered by
    /// [`Answer::Traced`].
    Trace(TransactionId),
    /// Report which nodes are silent, as soon as this differs from the given list. Answered by
    /// [`Answer::Silent`].
    Silent(Vec<NodeId>),
    /// Report the status of the replica. Answered by [`Answer::Inspected`].
    Inspect,
    /// Accept nothing new, end what is open, and no longer hold back the watermark. Answered by
    /// [`Answer::Resigned`]. After that the replica may stop, and no other node waits for it.
    Resign,
    /// Report the code of the replica. Answered by [`Answer::Code`].
    Code,
    /// Report the resources of the replica. Answered by [`Answer::Health`].
    Health,
    /// Report the load of each group. Answered by [`Answer::Groups`].
    Groups,
    /// Take transactions over two groups again, although their results have differed. Answered by
    /// [`Answer::Groups`], with the state before.
    Resume([GroupId; 2]),
    /// Add these rules to the map of the groups. Answered by [`Answer::Reply`].
    Place(Vec<Rule>),
    /// List or capture recent transactions. Answered by [`Answer::Captured`].
    Capture(Box<CaptureRequest>),
}

impl Call {
    /// Whether the call waits until the transactions of others are evaluated.
    pub(crate) fn waits_for_evaluation(&self) -> bool {
        match self {
            Self::Submit { .. } => true,
            Self::Read { mode, .. } | Self::DryRun { mode, .. } => {
                !matches!(mode, ReadMode::Snapshot | ReadMode::At(_))
            }
            Self::Changes(_) | Self::Change(_) | Self::Status(_) | Self::End(_) | Self::Groups | Self::Resume(_) => {
                false
            }
            Self::AnnounceWatch | Self::Place(_) | Self::Capture(_) => false,
            Self::Silent(_) | Self::Trace(_) | Self::Inspect | Self::Resign | Self::Code | Self::Health => false,
        }
    }
}

/// The kind of function that a dry run calls.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub enum Callee {
    Thunk,
    Query,
}

/// The result of a dry run; `None` if the function is not registered at the replica.
pub type Tried = Option<DryRunResult>;

/// What the [`Callee`] of a dry run has returned.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub enum DryRunResult {
    Thunk(DryRun),
    Query(Queried),
}

impl DryRunResult {
    /// The keys that the function has touched without declaring them.
    pub fn found(&self) -> &Footprint {
        match self {
            Self::Thunk(run) => &run.found,
            Self::Query(run) => &run.basis.read,
        }
    }

    pub fn into_thunk(self) -> Option<DryRun> {
        match self {
            Self::Thunk(run) => Some(run),
            Self::Query(_) => None,
        }
    }

    pub fn into_query(self) -> Option<Queried> {
        match self {
            Self::Thunk(_) => None,
            Self::Query(run) => Some(run),
        }
    }
}

/// What was read from a snapshot: everything that was asked for, or as much of it as one answer can
/// hold.
#[derive(Clone, Debug, PartialEq, Encode, Decode)]
pub struct Page {
    /// The snapshot.
    pub at: Hlc,
    /// What was found.
    pub found: executor::Answer,
    /// Where to continue at the same snapshot, see [`Query::behind`]; `None` if this was
    /// everything.
    pub end: Option<PageEnd>,
}

/// The answer to a call. Any call may be answered by a refusal, in [`Answer::Reply`].
///
/// Some answers hold bytes of the replica, which are free again when the answer is dropped.
#[derive(Debug, PartialEq)]
pub enum Answer {
    /// The end of a transaction.
    Settled(Settlement, HeldBytes),
    /// An answer of the protocol itself, except for the end of a transaction.
    Reply(Reply),
    /// What was found.
    Rows(Result<Page, SnapshotError>, HeldBytes),
    /// The snapshot that a dry run saw, and its result.
    Tried(Result<(Hlc, Tried), SnapshotError>, HeldBytes),
    /// Changes after the place that was asked for; none if nothing has changed for a while.
    Changes(Result<Changes, SnapshotError>, HeldBytes),
    /// The following changes are kept at hand.
    WatchAnnounced,
    /// What the replica knows of a transaction.
    Status(Status),
    /// The nodes that this node does not hear, ascending; see
    /// [`Node::silent`](plimsoll_protocol::node::Node::silent).
    Silent(Vec<NodeId>),
    /// The stages of a transaction; `None` if this node has not issued it recently.
    Traced(Option<Trace>),
    /// The status of the replica.
    Inspected(Box<ReplicaStatus>),
    /// The node has resigned.
    Resigned,
    /// The code of the replica.
    Code(Box<CodeStatus>),
    /// The resources of the replica.
    Health(Box<Health>),
    /// The groups that own keys, ascending.
    Groups(Vec<GroupLoad>),
    /// What the replica has of recent transactions.
    Captured(Box<CaptureResponse>),
}
