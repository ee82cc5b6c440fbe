//! The protocol core: a plain state machine with one entrance and one exit.
//!
//! `docs/internals/protocol.md` states its rules. [`Node::step`](node::Node::step) takes the time
//! and one [`Input`]. It appends what the driver must do to a list of [`Effect`]s. The core does no
//! I/O, reads no clock and draws no randomness. So the simulator and a real node run the same
//! code.
//!
//! **The driver's contract.**
//! - [`Input::Receive`]: only from a peer of the same cluster that the transport has authenticated.
//!   The node itself checks whether this is the peer that it knows by that id, and whether the peer
//!   may say what it says.
//! - Carry out effects in the given order. A `Send` may be lost, repeated, delayed and reordered.
//! - [`Effect::Persist`]: write the entries, make them durable, then return the mark in
//!   [`Input::Persisted`]. A mark says that all entries up to it are durable, so earlier marks may
//!   be left out. The core keeps back everything that depends on the mark. So a driver that sends
//!   early cannot acknowledge too early.
//! - [`Effect::Evaluate`]: return an [`Input::Evaluated`] for each batch, in the order of the
//!   batches. Before it comes, the core hands out another batch only if this one takes long. If
//!   evaluation stops before a thunk that is not registered, return the later batches as well,
//!   unevaluated. [`Input::Settled`] may report what was evaluated before its turn. Versions must
//!   not become durable before the log entries that were to be persisted before their batch.
//! - [`Effect::Read`]: read the given snapshot, and answer the request. The snapshot is at or below
//!   the evaluated bound, unless [`Input::Settled`] has named the request.
//! - [`Effect::Reply`]: the answer to a request. Each request is answered exactly once.
//! - [`Effect::ServeRecords`]: return [`Input::RecordsServed`], or nothing. A driver that cannot
//!   read its log returns it without a piece.
//! - [`Effect::ServeChunk`]: return a piece in [`Input::ChunkServed`], or nothing. If the driver
//!   has the checkpoint that the request names, return the piece that begins at the request's
//!   cursor. Otherwise return the first piece of another checkpoint, whose bound is flushed and
//!   above the request's `above`. If there is none, make one, and keep it while nodes ask for it.
//! - [`Effect::AddChunk`]: add the piece to those received so far, and return
//!   [`Input::ChunkTaken`]. The first piece of another checkpoint replaces them. If the piece
//!   cannot be added, or the pieces do not make a whole, discard all of them. The core hands out no
//!   other piece until then.
//! - [`Effect::Restore`]: go on from the received checkpoint, make its versions durable, then
//!   return [`Input::Restored`]. No batch is out at that time, and the core hands out none until
//!   then.
//! - [`Effect::DiscardChunks`]: discard the pieces received so far.
//! - [`Effect::Halt`]: stop the node for good, and tell its operator why.
//! - Call `step` with [`Input::Wake`] at or after [`Node::wake_at`](node::Node::wake_at).
//!
//! This crate is private to Plimsoll and may change in any release. Programs depend on `plimsoll`.

#![allow(missing_docs, reason = "`tests/compat/surface.py` requires them of what users see")]

mod acceptor;
mod agreement;
pub mod asking;
mod catchup;
mod cluster_time;
pub mod config;
mod declared;
pub mod decree;
mod delay;
mod detector;
mod evaluation;
mod forwarding;
pub mod frame;

mod change;
pub mod hello;
pub mod host;
mod lead;
pub mod message;
pub mod node;
pub mod node_map;
mod pacing;
mod parking;
mod peers;
mod placement;
mod planted;
mod proposer;
mod read;
mod reconfiguration;
mod recovery;
mod refusal;
mod replay;
mod replication;
mod stream;
mod submission;
#[cfg(test)]
mod testing;
mod trace;
mod transfer;
pub mod validation;
mod watermark;

use std::sync::Arc;

use plimsoll_core::encoding::{Decode, Encode};
use plimsoll_core::groups::Mismatch;
use plimsoll_core::record::{Encoding, Skip};

use plimsoll_core::id::{Epoch, GroupId, NodeId, RequestId};
use plimsoll_core::lattice::Digest;
use plimsoll_core::time::Hlc;
use plimsoll_core::transaction::{Record, Settlement, ThunkId, Transaction};

pub use acceptor::Acceptor;
pub use change::{Change, ChangeError};
use decree::Decree;
use hello::{Acquaintance, Unwelcome};
use message::{Append, Fetch, Message, SnapshotRequest};
pub use placement::{NoPlacement, Placement};
pub use planted::Bug;
use planted::Planted;
pub use plimsoll_core::handoff::{Batch, ChunkTaken, Evaluated, Reach};
pub use plimsoll_core::query::{Query, ReadMode, Scan};
pub use recovery::Recovered;
use refusal::listed;
pub use refusal::{Doubt, Refusal};
pub use trace::Trace;

/// What a node is told.
#[derive(Clone, Debug, PartialEq)]
pub enum Input {
    /// The messages of one frame from `from`, which the transport has authenticated.
    Receive {
        /// The node that sent the frame. Other nodes may have made some of its content.
        from: NodeId,
        /// Its messages, in order.
        messages: Vec<Message>,
    },
    /// The transport reaches this node now. The core may know nothing of it yet.
    Reachable(NodeId),
    /// The machine of this node says that nothing listens any more at the node's address. Its
    /// process has ended.
    Gone(NodeId),
    /// The time that [`Node::wake_at`](node::Node::wake_at) named has come.
    Wake,
    /// All entries up to and including this mark are durable.
    Persisted(SyncMark),
    /// The executor has finished the first of the batches that are out.
    Evaluated(Evaluated),
    /// The executor has evaluated transactions before their turn.
    Settled {
        /// The outcomes of transactions in batches that are out. They come again with their batch,
        /// and are the same.
        settlements: Vec<Settlement>,
        /// Those of [`Node::reads_ahead`](node::Node::reads_ahead) that no unevaluated record can
        /// change any more. They can be answered now.
        reads: Vec<RequestId>,
    },
    /// A client's transaction that was already admitted: its thunk is registered here, its
    /// footprint is computed and its sizes are checked.
    Submit {
        /// Identifies the answer.
        request: RequestId,
        /// What to submit.
        transaction: Transaction,
    },
    /// These thunks are registered here from now on, ascending, and the executor has them already.
    /// It must be the first input, and must come again when code is loaded. A node that never gets
    /// it takes no part in the exchange of declarations, and refuses no thunk.
    Declare {
        /// Names and versions.
        thunks: Vec<ThunkId>,
        build: Option<message::DeclaredBuild>,
    },
    /// An operator asks for a change of the members, of the coordinators, or of what is evaluated.
    Change {
        /// Identifies the answer. For a change of the members, it comes once a majority of the new
        /// members holds the complete history.
        request: RequestId,
        /// The change.
        change: Change,
    },
    /// What the log has of the records that [`Effect::ServeRecords`] asked for.
    RecordsServed {
        /// As in the effect.
        request: RecordsRequest,
        /// The next piece of the stream; `None` if the peer needs a snapshot instead.
        piece: Option<Append>,
    },
    /// A piece of a checkpoint that [`Effect::ServeChunk`] asked for.
    ChunkServed {
        /// The node that asked for it.
        to: NodeId,
        /// The epoch that [`Effect::ServeChunk`] named.
        epoch: Epoch,
        /// The piece.
        bytes: Vec<u8>,
    },
    /// What became of a piece of a checkpoint that [`Effect::AddChunk`] handed out.
    ChunkTaken(ChunkTaken),
    /// The versions are now durably those of the checkpoint at this bound.
    Restored {
        /// The evaluated bound from now on.
        bound: Hlc,
    },
    /// The node is being shut down. It accepts nothing new, finishes what it has, and then no
    /// longer holds back the watermark.
    Resign,
    /// A client's read.
    Read {
        /// Identifies the answer.
        request: RequestId,
        /// Which snapshot to read.
        mode: ReadMode,
        /// What to read.
        query: Query,
    },
    /// The versions are durable up to this bound. The next [`Input::Evaluated`] would tell that
    /// too, but none may come while memory or disk space is short.
    Flushed(Hlc),
}

/// What a node wants its driver to do.
#[derive(Clone, Debug, PartialEq)]
pub enum Effect {
    /// Send these messages to `to` as one frame.
    Send {
        /// The peer.
        to: NodeId,
        /// The frame's messages, in order.
        messages: Vec<Message>,
    },
    /// Write these entries to the log and make them durable.
    Persist {
        /// Comes back in [`Input::Persisted`].
        mark: SyncMark,
        /// What to write, in order.
        entries: Vec<LogEntry>,
    },
    /// Evaluate these records, which are in timestamp order and above all earlier ones.
    Evaluate(Batch),
    /// Read the snapshot at `at` and answer `request` with it.
    Read {
        /// Identifies the answer.
        request: RequestId,
        /// The snapshot. Everything at or below it is evaluated here.
        at: Hlc,
        /// What to read.
        query: Query,
    },
    /// Answer `request`.
    Reply {
        /// Identifies the answer.
        request: RequestId,
        /// The answer.
        reply: Reply,
    },
    /// Read a piece of a stream from the log, because its records are no longer in memory.
    ServeRecords(RecordsRequest),
    /// Send a piece of a checkpoint.
    ServeChunk {
        /// The node that asked for it.
        to: NodeId,
        /// The epoch to name in [`Input::ChunkServed`].
        epoch: Epoch,
        /// Which piece.
        request: SnapshotRequest,
    },
    /// Add this piece to the checkpoint that is being received.
    AddChunk {
        /// The piece, as another replica's driver made it.
        bytes: Vec<u8>,
    },
    /// Go on from the checkpoint that was received.
    Restore {
        /// Its evaluated bound.
        bound: Hlc,
    },
    /// Discard the pieces received so far.
    DiscardChunks,
    /// This node will issue nothing more in the epoch. If it coordinates, a majority knows that.
    /// The node may be stopped, and no other node will wait for it.
    Resigned,
    /// The node has stopped serving clients and evaluating. It still holds and relays streams.
    Quarantine(Divergence),
    /// The node must stop for good. Either another process runs on the same storage, or another
    /// member knows a different decree for an epoch that has ended.
    Halt {
        /// The message for its operator.
        why: String,
    },
}

/// A peer's request for records that this node has at most in its log on disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordsRequest {
    /// The peer.
    pub to: NodeId,
    /// What it has asked for.
    pub fetch: Fetch,
    /// The piece must not reach beyond this, because later records may not be durable here, or a
    /// decree may void them (I-1). It lies above `fetch.after`.
    pub settled_upto: Hlc,
    /// Records at or below this are no longer in memory.
    pub dropped_through: Hlc,
}

/// A point in the log. Later marks are greater, also than those that earlier runs have told of.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
pub struct SyncMark(pub u64);

/// One entry of the log.
#[derive(Clone, Debug, PartialEq, Hash, Encode, Decode)]
pub enum LogEntry {
    /// Records of one stream, ascending.
    Records {
        /// The stream's epoch.
        epoch: Epoch,
        /// The stream's coordinator.
        coordinator: NodeId,
        /// The records.
        records: Vec<Arc<Record>>,
    },
    /// The node may issue, promise and acknowledge up to here. After a restart, its clock starts
    /// here.
    Ceiling(Hlc),
    /// What this member has promised and accepted for the end of an epoch.
    Vote {
        /// The epoch that is to end.
        epoch: Epoch,
        /// Its promise and its accepted decree.
        acceptor: Acceptor,
    },
    /// An epoch has ended. Records above the cut are void.
    Decree(Decree),
    /// With the entries before this one, the node holds these streams of an epoch up to these
    /// positions. Records alone cannot say that nothing lies between the last of them and the
    /// position.
    Held {
        /// The streams' epoch.
        epoch: Epoch,
        /// By coordinator, ascending.
        positions: Vec<(NodeId, Hlc)>,
    },
    /// Another replica's versions at this bound are about to be installed. Once they are, records
    /// at or below the bound may be missing from the log, before and after this entry. The records
    /// that are there are then no prefix.
    Covered {
        /// The bound.
        bound: Hlc,
    },
    /// The storage was started for this time, counted from 1.
    Run(u64),
    /// The entries before this one were to be written under marks up to this one.
    Written(SyncMark),
    /// What the node remembers of a peer. It replaces what it remembered before.
    Met(Acquaintance),
    /// As [`LogEntry::Held`], for the root group. Its streams consist of promises.
    Promised {
        /// The streams' epoch.
        epoch: Epoch,
        /// By coordinator, ascending.
        positions: Vec<(NodeId, Hlc)>,
    },
    /// An entry of a group that owns keys. All other entries are of the process and its root group.
    Of(GroupId, Box<LogEntry>),
    /// A member has shown that this storage is an older copy. No later run takes part in anything.
    Outdated {
        /// The member.
        by: NodeId,
        /// What it knows.
        why: Unwelcome,
    },
    /// Two groups have had different results, or an administrator has accepted that.
    Mismatch(Mismatch),
    /// Within [`LogEntry::Of`]: whether the node has a replica of the group from now on. If not,
    /// only the decrees count among the group's earlier entries.
    Holds(bool),
    /// The log has every record above this bound that the node has stored, whatever the
    /// [`LogEntry::Covered`] before this entry say. It is restated when records are kept for a
    /// peer, so that they can still be served after a restart. The node itself does not need them.
    Retained {
        /// The bound.
        above: Hlc,
    },
}

impl LogEntry {
    /// This entry as one of `group`.
    pub fn of(self, group: GroupId) -> Self {
        match group {
            GroupId::ROOT => self,
            _ => Self::Of(group, Box::new(self)),
        }
    }

    /// The entry's group, and what it says there.
    pub fn unwrapped(&self) -> (GroupId, &Self) {
        match self {
            Self::Of(group, entry) => (*group, entry),
            entry => (GroupId::ROOT, entry),
        }
    }

    /// The records in the entry, of whichever group.
    #[inline]
    pub fn records(&self) -> &[Arc<Record>] {
        match self {
            Self::Records { records, .. } => records,
            Self::Of(_, entry) => entry.records(),
            _ => &[],
        }
    }

    /// The latest encoding that occurs in it.
    pub fn encoding(&self) -> Encoding {
        let of_decree = |decree: &Decree| decree.skipped.as_ref().map(Skip::encoding);
        let latest = match self {
            Self::Records { records, .. } => records.iter().map(|one| one.transaction.header.encoding).max(),
            Self::Vote { acceptor, .. } => {
                let accepted = acceptor.accepted.as_ref().and_then(|(_, decree)| of_decree(decree));
                accepted.max(acceptor.waits_before.as_ref().map(Skip::encoding))
            }
            Self::Decree(decree) => of_decree(decree),
            Self::Of(_, entry) => Some(entry.encoding()),
            Self::Retained { .. } => Some(Encoding::Tagged),
            _ => None,
        };
        latest.unwrap_or_default()
    }

    /// The log must keep the entry until its floor has reached the first value. The second is about
    /// how many bytes that frees. Both are zero for the small state.
    pub fn bulk(&self) -> (Hlc, usize) {
        if let Self::Promised { positions, .. } = self {
            let promises = positions
                .iter()
                .map(|(_, position)| *position)
                .filter(|position| *position < Hlc::MAX);
            return (promises.max().unwrap_or_default(), size_of_val(&positions[..]));
        }
        let records = self.records();
        (
            records.last().map_or(Hlc::ZERO, |last| last.hlc),
            records.iter().map(|record| record.weight()).sum(),
        )
    }
}

/// The digest of a replica, and the different digest of a majority.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Encode, Decode)]
pub struct Divergence {
    /// This replica's digest.
    pub own: Digest,
    /// The majority's digest at the same boundary.
    pub majority: Digest,
    /// The nodes with the majority's digest.
    pub peers: Vec<NodeId>,
    /// The last earlier boundary at which this replica agreed with a majority. The difference arose
    /// above it. Zero if no such boundary is known.
    pub agreed: Hlc,
}

/// The core's own answer to a request. (The driver gives the values of a read, see
/// [`Effect::Read`].)
#[derive(Clone, Debug, PartialEq, Encode, Decode)]
pub enum Reply {
    /// The transaction was evaluated.
    Settled(Settlement),
    /// The change was made. After a change of the members, a majority of the new ones holds the
    /// complete history, and nodes that have left may be switched off.
    Changed {
        /// The current epoch.
        epoch: Epoch,
    },
    /// The request certainly did nothing.
    Refused(Refusal),
    /// The transaction may take effect, or may not. Ask another node for its outcome by its id.
    Unknown(Doubt),
}

#[doc(hidden)]
impl Refusal {
    pub fn overloaded(what: &'static str, limit: usize) -> Self {
        let what = what.into();
        Self::Overloaded { what, limit }
    }
}

impl Reply {
    pub(crate) fn to(self, request: RequestId) -> Effect {
        Effect::Reply { request, reply: self }
    }
}
