//! The messages between the engine, its shell, its worker and its reader.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::call::{Answer, Call};
use super::log::writer::Write;
use super::peer::{Frame, RepairMessage, RowsRequestId};
use super::quota::gate::Ticket;
use super::quota::pool::Owner;
use super::state::damage::Condition;
use super::state::dry_run::DryRunRequest;
use super::state::trial::Trial;
use crate::executor::Search;
use plimsoll_core::capture::{Capture, CaptureRequest, CapturedPanic};
use plimsoll_core::groups::{Given, Layout};
use plimsoll_core::handoff::{Batch, SnapshotRequest};
use plimsoll_core::id::{Epoch, GroupId, NodeId, RequestId, TransactionId};
use plimsoll_core::key::Value;
use plimsoll_core::limits::COSTLY_FROM;
use plimsoll_core::query::Query;
use plimsoll_core::thunk::{Agenda, Registry};
use plimsoll_core::time::{Hlc, Timestamp};
use plimsoll_core::transaction::ThunkId;
use plimsoll_protocol::host::{self, News};
use plimsoll_protocol::message::{Append, ReadId};
use plimsoll_protocol::{self as protocol, Divergence, RecordsRequest, SyncMark};
use plimsoll_store::Space;
use plimsoll_store::versions::mending::{RowsFound, RowsWanted};
use plimsoll_store::versions::{Flush, Flushed};

/// Whether a program reads the stored rows, where the definitions of its tables cannot tell.
#[derive(Clone, Debug, Default)]
pub struct RowCheck {
    /// How many switches there were before the check. A later build may write other rows.
    pub switches: u32,
    /// The rows that it would misread, if any.
    pub refusal: Option<String>,
}

/// An input of the engine.
#[derive(Debug)]
pub enum Input<C> {
    /// These thunks are registered from now on. This is the first of all inputs.
    Load(Arc<Registry>),
    /// The process has read the stored rows with its own types.
    RowsChecked(RowCheck),
    /// A frame has arrived.
    Frame {
        /// The sender, which the transport has authenticated.
        from: NodeId,
        /// What it has sent.
        frame: Frame,
    },
    /// The transport reaches this node now.
    Reachable(NodeId),
    /// The machine of this node reports that the node's process has exited.
    Gone(NodeId),
    /// Another node has thunks with these hashes; none if it is gone.
    PeerCode(NodeId, BTreeMap<ThunkId, u64>),
    /// A caller makes a call.
    Call(C, Call),
    /// Several callers make calls. Their transactions share a frame and a log entry.
    Calls(Vec<(C, Call)>),
    /// An [`Effect::Relay`] has ended. The ticket is that of its call.
    Relayed(C, Option<Ticket>, Relayed),
    /// The moment of [`Engine::wake_at`](super::Engine::wake_at) has come.
    Wake,
    /// The log is durable up to this mark.
    Persisted(SyncMark),
    /// The log has no disk space, or will have none after its present segment.
    LogFull,
    /// The log has space again.
    LogHasRoom,
    /// The worker or the reader reports.
    Report(Report),
    /// A sync of the log has taken this long. Only metrics use it.
    SyncTook(Duration),
    /// A flush has taken this long. Only metrics use it.
    FlushTook(Duration),
    /// A part of the replica has failed, for this reason.
    Failed(String),
}

/// How a call has ended that was passed to another member.
#[derive(Debug)]
pub enum Relayed {
    /// That member has answered.
    Answered(Box<Answer>),
    /// There was no connection to it, so the call had no effect.
    NotSent,
    /// It was sent, and no answer will come.
    Lost,
}

/// An action that the engine wants its shell to carry out.
#[derive(Debug)]
pub enum Effect<C> {
    /// Send a frame.
    Send {
        /// The peer.
        to: NodeId,
        /// What to send.
        frame: Frame,
    },
    /// Hand this to the log writer.
    Write(Write),
    /// Hand this to the worker.
    Work(Work),
    /// Hand this to the reader.
    Ask(Question<C>),
    /// Hand this to a second reader if there is one, because it may run a thunk that never returns.
    Try(Question<C>),
    /// Write these versions in parallel with everything else, and hand the result to the worker as
    /// [`Work::EndFlush`].
    Flush(Flush),
    /// Make the call at this member on behalf of the caller, and return [`Input::Relayed`].
    Relay(NodeId, C, Box<Call>),
    /// Answer this caller.
    Answer(C, Answer),
    /// Tell handles of this layout, whose map has got late rules. Its members are the first ones.
    Remapped(Arc<Layout>),
    /// Stop the replica, for this reason.
    Halt(String),
}

/// One step of the worker.
#[derive(Debug)]
pub enum Work {
    /// Tasks for the replicas of this process.
    Tasks {
        /// The tasks, in order.
        tasks: Vec<(GroupId, Task)>,
        /// The last log entries that were written before them. The versions that they produce
        /// become durable no earlier than these entries.
        behind: SyncMark,
    },
    /// Renew the credit and try every replica again: callers have taken their answers, or something
    /// that a record was waiting for may have arrived.
    Resume,
    /// Take a step in healing this group, here or at a peer, and resume.
    Repair(GroupId, WorkerRepair),
    /// Evaluate all later batches with these thunks.
    Load(Arc<Registry>),
    /// A flush has ended: its versions were written, or writing failed.
    EndFlush(Flushed),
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
    /// Report the first jobs of these groups that are due before this time.
    Agenda(Hlc, Vec<GroupId>),
    /// Makes the results durable that were copied while this record is awaited.
    SyncJournal(Timestamp),
}

/// A task for the replica of one group, which may be the root group.
#[derive(Debug)]
pub enum Task {
    /// Evaluate a batch.
    Evaluate {
        /// The batch.
        batch: Arc<Batch>,
        /// Its records that lie outside their coordinators' tenures, ascending.
        void: Vec<Timestamp>,
    },
    /// Take these contributions of another group.
    Receive(GroupId, Vec<(Timestamp, Given)>),
    /// Report [`News::Missing`].
    Recall,
    /// Report [`News::Answered`] about these records, for this member of another group.
    Answer((NodeId, GroupId), Vec<Timestamp>),
    /// Report [`News::Found`] once no record can change the rows.
    Read {
        /// The read and its snapshot.
        id: ReadId,
        /// What to read.
        query: Arc<Query>,
        /// Rows that have expired by this time are left out.
        live_at: Option<Hlc>,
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
    /// Add a piece of another replica's snapshot.
    AddChunk(Vec<u8>),
    /// Continue from the snapshot at this bound, whose pieces have all arrived.
    Restore(Hlc),
    /// Discard the pieces that have arrived.
    DiscardChunks,
    /// Stop evaluating, and write a dump of the transactions of a divergence.
    Quarantine(Divergence),
    /// Write a dump of the records that the group shares with another one.
    Dump {
        /// The group with other results.
        partner: GroupId,
        /// The end of the digest interval in which they differ.
        boundary: Hlc,
    },
    /// Begin an empty replica.
    Create,
    /// Delete the replica durably, and report [`News::Deleted`].
    Delete,
}

impl From<host::Task> for Task {
    /// # Panics
    ///
    /// The task is not one for the worker.
    fn from(task: host::Task) -> Self {
        let read = |id, query, live_at| Self::Read { id, query, live_at };
        match task {
            host::Task::Evaluate { batch, void } => Self::Evaluate {
                batch: Arc::new(batch),
                void,
            },
            host::Task::Receive(giver, given) => Self::Receive(giver, given),
            host::Task::Recall => Self::Recall,
            host::Task::Answer(to, records) => Self::Answer(to, records),
            host::Task::Read(id, query) => read(id, query, Some(id.at)),
            host::Task::Fetch(id, query) => read(id, query, None),
            host::Task::Dump { partner, boundary } => Self::Dump { partner, boundary },
            host::Task::Create => Self::Create,
            host::Task::Delete => Self::Delete,
            host::Task::Node(protocol::Effect::Evaluate(batch)) => Self::Evaluate {
                batch: Arc::new(batch),
                void: Vec::new(),
            },
            host::Task::Node(protocol::Effect::ServeChunk { to, epoch, request }) => {
                Self::ServeChunk { to, epoch, request }
            }
            host::Task::Node(protocol::Effect::AddChunk { bytes }) => Self::AddChunk(bytes),
            host::Task::Node(protocol::Effect::Restore { bound }) => Self::Restore(bound),
            host::Task::Node(protocol::Effect::DiscardChunks) => Self::DiscardChunks,
            host::Task::Node(protocol::Effect::Quarantine(divergence)) => Self::Quarantine(divergence),
            other => unreachable!("{other:?} is no task of a replica"),
        }
    }
}

/// A step of the worker in healing. Shells only pass it on.
#[derive(Debug)]
pub struct WorkerRepair(pub(crate) HealingTask);

#[derive(Debug)]
pub(crate) enum HealingTask {
    /// Read rows for a peer whose own are damaged.
    Serve(NodeId, RowsRequestId, RowsWanted),
    /// Patch a block with the answer to the request of this number.
    Mend(u64, RowsFound),
    /// Flush although nothing is new.
    Flush,
    /// Treat the versions as lost, so that a snapshot replaces them.
    GiveUp,
}

/// A step of the reader in healing. Shells only pass it on.
#[derive(Debug)]
pub struct ReaderRepair(pub(crate) DiskRead);

#[derive(Debug)]
pub(crate) enum DiskRead {
    /// Read records from the log for a peer that is catching up.
    Records(GroupId, RecordsRequest),
    /// Take the next step of the scrub, or with `restart` its first.
    Scrub { restart: bool },
}

/// What has come of healing at the worker or the reader. Shells only pass it on.
#[derive(Debug)]
pub struct RepairReport(pub(crate) RepairEvent);

#[derive(Debug)]
pub(crate) enum RepairEvent {
    /// A [`HealingTask`] has ended, with an answer for a peer if it had asked for rows.
    TaskDone(Option<(NodeId, GroupId, RepairMessage)>),
    /// The answer to [`DiskRead::Records`].
    RecordsRead(GroupId, RecordsRequest, Option<Append>),
    Scrubbed {
        bytes: u64,
        is_complete: bool,
    },
    /// The replicas that are damaged or receive a snapshot.
    Conditions(BTreeMap<GroupId, Condition>),
    /// A read has met damage that the worker has not looked at yet.
    DamageFound,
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
        /// What to run.
        request: DryRunRequest,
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
    /// Keep the following changes at hand in all groups.
    AnnounceWatch {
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
    /// Read a piece of the root group's snapshot for another node.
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
    /// Answer what a front asks of a group here, see [`host::Task::Inquired`].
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
        query: Arc<Query>,
        /// Rows that have expired by this time are left out.
        live_at: Option<Hlc>,
    },
    /// Read from the disk for a scrub, or for a peer that is catching up.
    Repair(ReaderRepair),
    /// List or capture recent transactions.
    Capture {
        /// What to list or capture.
        request: Box<CaptureRequest>,
        /// The caller to answer.
        caller: C,
    },
    /// Capture a transaction that has panicked, and report [`Done::Panicked`].
    Panic(Box<CapturedPanic>),
}

/// The function as which all captures count in the pool, so that they take few of its threads.
const CAPTURE: &str = "plimsoll.capture";

impl<C> Question<C> {
    /// Whose share of the [pool](super::Pool) it takes, and which function it runs, if any.
    pub fn function(&self) -> Option<(Owner, ThunkId)> {
        let (request, is_own) = match self {
            Self::DryRun { request, .. } => (request, false),
            Self::Trial(_, trial) => (&trial.request, trial.is_of_engine),
            Self::Capture { .. } | Self::Panic(_) => {
                let name = CAPTURE.into();
                return Some((Owner::Program, ThunkId { name, version: 1 }));
            }
            _ => return None,
        };
        let owner = match &request.client {
            _ if is_own => Owner::Engine,
            Some(client) => Owner::Client(client.name.clone()),
            None => Owner::Program,
        };
        Some((owner, request.transaction.call.thunk.clone()))
    }

    /// The result of a question whose function gets no thread.
    ///
    /// # Panics
    ///
    /// It runs no function.
    pub fn refused(self, refusal: protocol::Refusal) -> Done<C> {
        match self {
            Self::DryRun { caller, .. } | Self::Capture { caller, .. } => {
                Done::Answer(caller, Answer::Reply(protocol::Reply::Refused(refusal)))
            }
            Self::Panic(call) => Done::Panicked(Box::new(Panic {
                call: *call,
                location: None,
                capture: Err(refusal.to_string()),
            })),
            Self::Trial(request, mut trial) => {
                trial.result = Some(Err(refusal));
                Done::Report(Report::Trial(request, trial))
            }
            _ => unreachable!("only functions wait for a thread"),
        }
    }
}

/// A result of a worker or a reader.
#[derive(Debug)]
pub enum Done<C> {
    /// Pass this on to the engine, by [`Input::Report`].
    Report(Report),
    /// Answer this caller.
    Answer(C, Answer),
    /// Hand this to the reader, after all questions that wait for it.
    Ask(Question<C>),
    /// This needs the disk: give it to a [twin](super::Reader::twin) on a disk thread.
    Cold(Question<C>),
    /// Store this where an operator can find it.
    Dump(Dump),
    /// Hand this to a second reader, like [`Effect::Try`]. Nothing depends on it, so a shell that
    /// keeps no captures drops it.
    Try(Question<C>),
    /// Log this, and keep its capture where an operator can find it.
    Panicked(Box<Panic>),
}

/// A panic of a thunk that a replica has chosen to report.
#[derive(Debug)]
pub struct Panic {
    pub call: CapturedPanic,
    /// The place in the source, if the process has a panic hook that tells it.
    pub location: Option<String>,
    /// The error says in words why there is none.
    pub capture: Result<Capture, String>,
}

/// A report of the worker or the reader to the engine.
#[derive(Debug)]
pub enum Report {
    /// What has come of the work of replicas, in order.
    News {
        /// Each with its group.
        news: Vec<(GroupId, News)>,
        /// What a batch of the root group among them has cost. Other groups have [`News::Priced`].
        prices: Prices,
    },
    /// A switch or a restore's fence was applied, or a record waits for another build's result.
    /// Every other report implies this one.
    Applied,
    /// Versions are ready to be written.
    Flush {
        /// The versions.
        flush: Flush,
        /// The log entries that must be durable first.
        behind: SyncMark,
    },
    /// Everything that was evaluated is flushed, as far as that was possible.
    Closed,
    /// Memory or disk space has become short or ceased to be, or the engine has asked.
    Pressure(Pressure),
    /// Jobs that are due.
    Agenda(Agenda),
    /// A dry run has its result, or has missed something.
    Trial(RequestId, Box<Trial>),
    /// Healing has made progress, or is needed.
    Repair(RepairReport),
    /// [`Work::SyncJournal`] has succeeded.
    JournalSynced(Timestamp),
}

impl Report {
    /// The report of one event in one group.
    pub(crate) fn of(group: GroupId, news: News) -> Self {
        Self::News {
            news: vec![(group, news)],
            prices: Prices::default(),
        }
    }

    pub(crate) fn repair(event: RepairEvent) -> Self {
        Self::Repair(RepairReport(event))
    }
}

impl<C> Effect<C> {
    pub(crate) fn refuse(caller: C, refusal: protocol::Refusal) -> Self {
        Self::Answer(caller, Answer::Reply(protocol::Reply::Refused(refusal)))
    }
}

/// How short of memory and of disk space the versions of a replica are.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Pressure {
    /// Whether the versions that wait for a flush take all of their share.
    pub(crate) is_pressed: bool,
    /// Whether the worker asks for credit, which [`Work::Resume`] grants.
    pub(crate) wants_credit: bool,
    pub(crate) space: Option<Space>,
    /// Whether flushes are about to free a good part of the disk.
    pub(crate) expects_space: bool,
    pub(crate) stored_bytes: Option<u64>,
    pub(crate) flushed: Hlc,
}

impl Pressure {
    pub(crate) fn is_disk_full(&self) -> bool {
        self.space.is_some_and(|space| space.is_full())
    }

    pub(crate) fn is_disk_low(&self) -> bool {
        self.space.is_some_and(|space| space.needs_warning())
    }

    /// Whether the disk is low, but is not going to stay so.
    pub(crate) fn is_disk_recovering(&self) -> bool {
        self.expects_space && self.space.is_some_and(|space| space.is_low())
    }

    /// What the engine must know at once when it changes.
    pub(crate) fn flags(&self) -> [bool; 4] {
        [
            self.is_pressed,
            self.is_disk_full(),
            self.is_disk_low(),
            self.is_disk_recovering(),
        ]
    }
}

/// Which of its own jobs the engine has disk space for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DiskRoom {
    /// All of them.
    Enough,
    /// The disk is low, and garbage is about to be dropped. Jobs that write whole tables again
    /// should wait for that.
    Recovering,
    /// Only the reserve is left, which is for deletions.
    Full,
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
    /// Takes the prices if this is the end of the batch that they belong to.
    pub(crate) fn take_for(&mut self, news: &News) -> Self {
        match news {
            News::Node(protocol::Input::Evaluated(_)) => std::mem::take(self),
            _ => Self::default(),
        }
    }

    /// Notes that a record was evaluated at this price. `own` is the present node.
    pub(crate) fn note(&mut self, own: NodeId, (record, price): (Timestamp, u64)) {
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
