//! The messages between a driver, its worker and its reader.

use std::sync::Arc;

use super::call::Answer;
use super::trial::Trial;
use crate::executor::Search;
use crate::handoff::{Batch, ChunkTaken, Evaluated, SnapshotRequest};
use crate::id::{Epoch, GroupId, NodeId, RequestId, TransactionId};
use crate::key::Value;
use crate::limits::COSTLY_FROM;
use crate::protocol::host::{News, Task};
use crate::protocol::message::ReadId;
use crate::protocol::{Divergence, SyncMark};
use crate::query::Query;
use crate::store::Space;
use crate::store::versions::{Flush, Flushed};
use crate::thunk::{Agenda, Registry};
use crate::time::{Hlc, Timestamp};
use crate::transaction::Transaction;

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
    /// a worker [within a budget](super::Worker::within) go on evaluating, also without groups.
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

impl Work {
    /// Renews the credit on which the worker evaluates.
    pub(super) fn credit() -> Self {
        let (tasks, behind) = Default::default();
        Self::Groups { tasks, behind }
    }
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
    /// Pass this on to the driver, by [`Input::Report`](super::Input::Report).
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

impl Report {
    /// Makes the driver take a step.
    pub(super) const NUDGE: Self = Self::Groups(Vec::new());
}

/// How short of memory and of disk space the versions of a replica are.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Pressure {
    /// Whether the versions that wait for a flush take all of their share.
    pub(super) is_pressed: bool,
    /// Whether the worker asks for [`Work::credit`].
    pub(super) wants_credit: bool,
    pub(super) space: Option<Space>,
    pub(super) stored_bytes: Option<u64>,
    pub(super) flushed: Hlc,
}

impl Pressure {
    pub(super) fn is_disk_full(&self) -> bool {
        self.space.is_some_and(|space| space.is_full())
    }

    pub(super) fn is_disk_low(&self) -> bool {
        self.space.is_some_and(|space| space.needs_warning())
    }

    /// What the driver must know at once when it changes.
    pub(super) fn flags(&self) -> [bool; 3] {
        [self.is_pressed, self.is_disk_full(), self.is_disk_low()]
    }
}

/// The cost of evaluating a batch, as far as the gate needs it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Prices {
    /// The prices of this node's costly transactions, ascending by timestamp.
    pub costly: Vec<(Timestamp, u64)>,
    /// Whether clients of other nodes had transactions that were not costly.
    pub has_small_of_others: bool,
}

impl Prices {
    /// Notes that a record was evaluated at this price. `own` is the present node.
    pub(super) fn note(&mut self, own: NodeId, (record, price): (Timestamp, u64)) {
        let is_own = record.node == own;
        if price < COSTLY_FROM {
            self.has_small_of_others |= !is_own;
        } else if is_own {
            self.costly.push((record, price));
        }
    }
}

/// The transactions among which a replica diverged from a majority.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Dump {
    /// The boundary at which its digest differs.
    pub boundary: Hlc,
    /// How many transactions there are.
    pub transactions: usize,
    /// The transactions, as readable text.
    pub text: String,
}
