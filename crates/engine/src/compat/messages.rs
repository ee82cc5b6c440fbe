//! The released messages between a driver, its shell, its worker and its reader. They cannot grow.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use crate::engine::{Answer, Dump, Pressure, Prices, Ticket, Trial, Write};
use crate::executor::{ChangesQuery, Search};
use plimsoll_core::handoff::{Batch, ChunkTaken, Evaluated, SnapshotRequest};
use plimsoll_core::id::{Epoch, GroupId, NodeId, RequestId, TransactionId};
use plimsoll_core::key::Value;
use plimsoll_core::query::{Query, ReadMode};
use plimsoll_core::thunk::{Agenda, Registry};
use plimsoll_core::time::Hlc;
use plimsoll_core::transaction::{ThunkId, Transaction};
use plimsoll_protocol::host::{News, Task};
use plimsoll_protocol::message::{Message, ReadId};
use plimsoll_protocol::{Change, Divergence, SyncMark};
use plimsoll_store::versions::{Flush, Flushed};

/// An input of a driver.
#[derive(Debug)]
pub enum Input<C> {
    /// These thunks are registered from now on. This is the first of all inputs, and comes again
    /// when the process has registered more thunks.
    Load(Arc<Registry>),
    /// A frame has arrived from this peer, which the transport has authenticated.
    Frame {
        /// The sender.
        from: NodeId,
        /// The messages of the frame, in order.
        messages: Vec<Message>,
    },
    /// The transport reaches this node now.
    Reachable(NodeId),
    /// The machine of this node reports that nothing listens at the node's address any more: its
    /// process has ended.
    Gone(NodeId),
    /// Another node has thunks with these hashes; none if it is gone.
    PeerCode(NodeId, BTreeMap<ThunkId, u64>),
    /// A caller makes a call.
    Call(C, Call),
    /// The moment of [`Driver::wake_at`](crate::driver::Driver::wake_at) has come.
    Wake,
    /// The log is durable up to this mark.
    Persisted(SyncMark),
    /// The log has no room, or will have none once its present space is used up.
    LogFull,
    /// The log has room again.
    LogHasRoom,
    /// The worker reports.
    Report(Report),
    /// A sync of the log has taken this long. Only metrics use it, so a shell may leave it out.
    SyncTook(Duration),
    /// The same for a flush.
    FlushTook(Duration),
    /// A part of the replica has failed, for this reason.
    Failed(String),
    /// Several callers make calls. The protocol takes one step for all of them, so their
    /// transactions share a frame and a log entry.
    Calls(Vec<(C, Call)>),
}

/// An action that a driver wants the shell to carry out.
#[derive(Debug)]
pub enum Effect<C> {
    /// Send these messages to this peer, as one frame.
    Send {
        /// The peer.
        to: NodeId,
        /// The messages, in order.
        messages: Vec<Message>,
    },
    /// Hand this to the [`LogWriter`](crate::driver::LogWriter).
    Write(Write),
    /// Hand this to the [`Worker`](crate::driver::Worker).
    Work(Work),
    /// Hand this to the [`Reader`](crate::driver::Reader).
    Ask(Question<C>),
    /// Hand this to a second reader, if there is one, and otherwise to the first. It may run a
    /// thunk that never ends.
    Try(Question<C>),
    /// Write these versions in parallel with everything else. Hand the result to the worker as
    /// [`Work::EndFlush`].
    Flush(Flush),
    /// Answer this caller.
    Answer(C, Answer),
    /// Stop the replica, for this reason.
    Halt(String),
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
    },
    /// Read a snapshot. Answered by [`Answer::Rows`].
    Read {
        /// The snapshot to read.
        mode: ReadMode,
        /// What to read from it.
        query: Query,
    },
    /// Evaluate a transaction over a snapshot, and discard its writes. Answered by
    /// [`Answer::Tried`].
    DryRun {
        /// The snapshot to use.
        mode: ReadMode,
        /// The transaction.
        transaction: Transaction,
    },
    /// Report the changes in a range, as soon as there are any. Answered by [`Answer::Changes`].
    Changes(ChangesQuery),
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
}

/// A task for a worker.
#[derive(Debug)]
pub enum Work {
    /// Evaluate a batch.
    Evaluate {
        /// The batch.
        batch: Arc<Batch>,
        /// The last log entries written before the batch. The versions of the batch become durable
        /// no earlier than these entries.
        behind: SyncMark,
    },
    /// Add a piece of another replica's snapshot.
    AddChunk(Vec<u8>),
    /// Continue from the snapshot at this bound, whose pieces have all arrived.
    Restore(Hlc),
    /// Discard the pieces that have arrived.
    DiscardChunks,
    /// Evaluate all later batches with these thunks.
    Load(Arc<Registry>),
    /// Write a dump of the transactions of a divergence.
    Dump(Divergence),
    /// A flush has ended: its versions were written, or writing failed.
    EndFlush(Flushed),
    /// Work in the groups that own keys. All other work is the root group's. Without tasks, it lets
    /// a worker [within a budget](crate::driver::Worker::within) go on evaluating, also without
    /// groups.
    Groups {
        /// The tasks, in order.
        tasks: Vec<(GroupId, Task)>,
        /// As for a batch.
        behind: SyncMark,
    },
    /// Find the thunks that a group has evaluated while its replicas came to differ.
    Suspect {
        /// The group.
        group: GroupId,
        /// The last boundary at which they agreed, and the first one at which they did not.
        between: (Hlc, Hlc),
    },
    /// Flush everything that is evaluated, and report [`Report::Closed`].
    Close,
    /// Begin a flush unless one is under way, and report [`Report::Pressure`] now and after it.
    Relieve,
    /// Report the first jobs that are due before this time.
    Agenda(Hlc, Vec<GroupId>),
}

/// A question for a reader.
#[derive(Debug)]
pub enum Question<C> {
    /// Read an evaluated snapshot.
    Read {
        /// The snapshot.
        at: Hlc,
        /// What to read.
        query: Query,
        /// The caller to answer.
        caller: C,
    },
    /// Evaluate a transaction over an evaluated snapshot, and discard its writes.
    DryRun {
        /// The snapshot.
        at: Hlc,
        /// The transaction.
        transaction: Transaction,
        /// The caller to answer.
        caller: C,
    },
    /// Continue a search for changes by one step.
    Changes {
        /// The search.
        search: Search,
        /// The caller to answer.
        caller: C,
    },
    /// Look up what is known of a transaction.
    Status {
        /// The id of the transaction.
        id: TransactionId,
        /// The caller to answer.
        caller: C,
    },
    /// Read a piece of a snapshot for another node.
    ServeChunk {
        /// The node that needs the piece.
        to: NodeId,
        /// The epoch that goes into the answer.
        epoch: Epoch,
        /// The piece that it needs.
        request: SnapshotRequest,
    },
    /// Evaluate all later dry runs with these thunks.
    Load(Arc<Registry>),
    /// Read the next slice of a page, and take the next step of an inquiry.
    GoOn,
    /// The state has changed: check the waiting watches.
    Changed,
    /// Answer what a front asks of a group here, see [`Task::Inquired`].
    Inquired(GroupId, ReadId, Value),
    /// Run a thunk over what was fetched for it, and report [`Report::Trial`].
    Trial(RequestId, Box<Trial>),
    /// Read a group's part of a front's query, at a snapshot that the group has evaluated.
    Part {
        /// The group.
        group: GroupId,
        /// The read and its snapshot.
        id: ReadId,
        /// What to read.
        query: Query,
        /// Rows that have expired by this time are left out.
        live_at: Option<Hlc>,
    },
}

/// A result of a worker or a reader.
#[derive(Debug)]
pub enum Done<C> {
    /// Pass this on to the driver, by [`Input::Report`](crate::driver::Input::Report).
    Report(Report),
    /// Answer this caller.
    Answer(C, Answer),
    /// Hand this to the reader, after all questions that wait for it.
    Ask(Question<C>),
    /// Store this where an operator can find it.
    Dump(Dump),
}

/// A report of the worker or the reader to the driver.
#[derive(Debug)]
pub enum Report {
    /// A batch was evaluated, at least in part.
    Evaluated(Evaluated, Prices),
    /// The result of adding a piece of a snapshot.
    ChunkTaken(ChunkTaken),
    /// The versions are now those of the snapshot at this bound, and are durable.
    Restored(Hlc),
    /// A piece of a snapshot for another node.
    ChunkRead {
        /// The node that needs the piece.
        to: NodeId,
        /// The epoch that goes into the answer.
        epoch: Epoch,
        /// The piece.
        bytes: Vec<u8>,
    },
    /// What came of the work in groups.
    Groups(Vec<(GroupId, News)>),
    /// Versions are ready to be written.
    Flush {
        /// The versions.
        flush: Flush,
        /// The log entries that must be durable first.
        behind: SyncMark,
    },
    /// Everything that was evaluated is flushed, as far as that was possible.
    Closed,
    /// Memory or disk space has become short or ceased to be, or the driver has asked.
    Pressure(Pressure),
    /// Jobs that are due.
    Agenda(Agenda),
    /// A dry run has its result, or has missed something.
    Trial(RequestId, Box<Trial>),
}
