//! The messages between nodes. Every field says what its receiver may conclude from it.
//!
//! Messages may be lost, repeated, delayed, reordered and carried by a third node. So each message
//! says everything about itself, and a receiver can understand an answer without knowing the
//! question.

pub mod legacy;

use std::sync::Arc;
use std::time::Duration;

use plimsoll_core::encoding::{Decode, Encode};
use plimsoll_core::groups::{Mismatch, PairSum};
use plimsoll_core::key::Value;
use plimsoll_core::record::Skip;
use plimsoll_core::thunk::build::Build;

use super::decree::{Answer, Ballot, Decree};
use super::hello::{Acquaintance, Chain, Hello};
use plimsoll_core::groups::{Given, Unread, Values};
pub use plimsoll_core::handoff::SnapshotRequest;
use plimsoll_core::id::{Epoch, GroupId, NodeId, RequestId};
use plimsoll_core::lattice::Row;
use plimsoll_core::query::Query;
use plimsoll_core::time::{Hlc, Timestamp};
use plimsoll_core::transaction::{Record, Settlement, ThunkId, Transaction};

/// One message. A frame carries several.
#[derive(Clone, Debug, PartialEq, Hash, Encode, Decode)]
pub enum Message {
    /// A piece of a stream.
    Append(Append),
    /// How far one node has come.
    Row(Row),
    /// Only on the wire, see [`legacy`].
    LegacyFetch(legacy::Fetch),
    /// A proposer asks to end the epoch.
    Prepare(Prepare),
    /// The epoch is fenced at the sender, and this is how far the sender has come.
    Promise(Promise),
    /// A proposer asks to end the epoch with this decree.
    Accept(Accept),
    /// The sender votes for the decree, and holds the streams up to its cut.
    Accepted(Accepted),
    /// The sender has promised a higher ballot.
    Outbid(Outbid),
    /// The epoch has ended with this decree.
    Decided(Decided),
    /// Only on the wire, see [`legacy`].
    LegacyGone(legacy::Gone),
    /// A request for a piece of a snapshot.
    SnapshotRequest(SnapshotRequest),
    /// A piece of a snapshot.
    SnapshotChunk(SnapshotChunk),
    /// Only on the wire, see [`legacy`].
    LegacyDeclared(legacy::Declared),
    /// Identifies the sender. It is the first message of every frame.
    Hello(Hello),
    /// The nodes that the sender has met.
    Acquainted(Acquainted),
    /// A request to issue a transaction.
    Forward(Forward),
    /// A request for a promise.
    Ask(Ask),
    /// The promise that was requested.
    Promised(Promised),
    /// A message between processes that have groups.
    Host(HostMessage),
    /// A request for a piece of a stream.
    Fetch(Fetch),
    /// A piece of a stream from the sender's log on disk. Nothing follows it unless the receiver
    /// asks again. It ends where it begins if the receiver had no capacity for records.
    Logged(Append),
    /// The sender does not serve the requested part of the stream, from memory or from its log.
    Gone(Gone),
    /// Which node has which code.
    Declared(Declared),
    /// The coordinators that the sender would remove.
    Suspicion(Suspicion),
    /// The number of this frame, by which the receiver notices lost ones. Some frames have one.
    Serial(Serial),
}

impl Message {
    /// Whether this is the number of its frame, in today's form or the [`legacy`] one.
    pub fn is_serial(&self) -> bool {
        match self {
            Self::Serial(_) => true,
            Self::Promised(promised) => promised.run == legacy::SERIAL_RUN,
            _ => false,
        }
    }

    /// The epoch to which the message belongs. For a decree, it is the epoch that the decree ends.
    pub fn epoch(&self) -> Epoch {
        match self {
            Self::Append(append) | Self::Logged(append) => append.epoch,
            Self::Row(row) => row.epoch,
            Self::Fetch(fetch) => fetch.epoch,
            Self::Suspicion(suspicion) => suspicion.epoch,
            Self::Serial(serial) => serial.epoch,
            Self::Prepare(prepare) => prepare.epoch,
            Self::Promise(promise) => promise.epoch,
            Self::Accept(accept) => accept.decree.ends(),
            Self::Accepted(accepted) => accepted.epoch,
            Self::Outbid(outbid) => outbid.epoch,
            Self::Decided(decided) => decided.decree.ends(),
            Self::Gone(gone) => gone.epoch,
            Self::SnapshotRequest(request) => request.epoch,
            Self::SnapshotChunk(chunk) => chunk.epoch,
            Self::Declared(declared) => declared.epoch,
            Self::Hello(hello) => hello.epoch,
            Self::Acquainted(acquainted) => acquainted.epoch,
            Self::Forward(forward) => forward.epoch,
            Self::Ask(ask) => ask.epoch,
            Self::Promised(promised) => promised.epoch,
            Self::LegacyFetch(fetch) => fetch.epoch,
            Self::LegacyGone(gone) => gone.epoch,
            Self::LegacyDeclared(declared) => declared.epoch,
            // It holds in every epoch.
            Self::Host(_) => Epoch::FIRST,
        }
    }
}

/// "These coordinators seem unhealthy to me, and I would end the epoch without them." It binds the
/// sender to nothing, and is repeated for as long as it holds.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Encode, Decode)]
pub struct Suspicion {
    /// The epoch in which they coordinate.
    pub epoch: Epoch,
    /// The coordinators, and the sender itself if its log is out of space.
    pub suspects: Vec<NodeId>,
}

/// "This is the next of the frames that I number for you."
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Encode, Decode)]
pub struct Serial {
    /// The epoch that the sender is in. The numbers continue through all epochs.
    pub epoch: Epoch,
    /// It wraps around.
    pub number: u8,
}

/// "Promise me this ballot, and fence the epoch." The sender wants to end the epoch.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Encode, Decode)]
pub struct Prepare {
    /// The epoch to end.
    pub epoch: Epoch,
    /// The attempt. It also names the node to answer.
    pub ballot: Ballot,
    /// What the proposer wants to skip or void. The receiver evaluates nothing from there on
    /// before the epoch has ended.
    pub skip: Option<Skip>,
}

/// "I have fenced the epoch durably. I shall accept no lower ballot, and my row stays as the answer
/// says."
#[derive(Clone, Debug, PartialEq, Eq, Hash, Encode, Decode)]
pub struct Promise {
    /// The epoch that is to end.
    pub epoch: Epoch,
    /// The ballot that is promised.
    pub ballot: Ballot,
    /// How far the sender has come.
    pub answer: Answer,
}

/// "A majority has promised me this ballot; vote for this decree as soon as you durably hold the
/// streams up to its cut."
#[derive(Clone, Debug, PartialEq, Eq, Hash, Encode, Decode)]
pub struct Accept {
    /// The ballot.
    pub ballot: Ballot,
    /// The decree.
    pub decree: Decree,
}

/// "I have accepted the ballot, durably, and durably hold the streams up to its decree's cut."
#[derive(Clone, Debug, PartialEq, Eq, Hash, Encode, Decode)]
pub struct Accepted {
    /// The epoch that is to end.
    pub epoch: Epoch,
    /// The ballot accepted.
    pub ballot: Ballot,
}

/// "A majority has accepted this decree." A receiver that is in the epoch that it ends, with the
/// same history, installs it.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Encode, Decode)]
pub struct Decided {
    /// The history of the epoch that it ends. If the receiver's history is another one, it does not
    /// install the decree.
    pub follows: Chain,
    /// The decree.
    pub decree: Decree,
}

/// "These are the nodes that I have met, and what they have acknowledged." With this, a node that
/// joins or has restarted recognises a peer that has lost its disk.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Encode, Decode)]
pub struct Acquainted {
    /// The sender's epoch.
    pub epoch: Epoch,
    /// Ascending by node.
    pub met: Vec<Acquaintance>,
}

/// "I have promised a higher ballot." The receiver's attempt has failed.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Encode, Decode)]
pub struct Outbid {
    /// The epoch that is to end.
    pub epoch: Epoch,
    /// The ballot promised.
    pub ballot: Ballot,
}

/// "If you hold this stream up to `prev`, here is all of it up to `upto`. Its coordinator will
/// never issue anything at or below `upto` again." Without records, it is a pure promise.
#[derive(Clone, Debug, PartialEq, Hash, Encode, Decode)]
pub struct Append {
    /// The stream's epoch. A receiver in another epoch concludes nothing.
    pub epoch: Epoch,
    /// The coordinator whose stream this is. The sender may be another node that relays it.
    pub coordinator: NodeId,
    /// The receiver must hold the stream up to here. Otherwise it has missed records, and concludes
    /// nothing.
    pub prev: Hlc,
    /// If the receiver holds the stream up to `prev`, it now holds it up to here.
    pub upto: Hlc,
    /// How far `upto` deliberately lies ahead of the coordinator's clock, in milliseconds. No other
    /// clock follows it there.
    pub ahead_ms: u32,
    /// All records in `prev < hlc <= upto`, ascending.
    pub records: Vec<Arc<Record>>,
}

impl Append {
    /// What the clock of the coordinator showed, as far as the append says. `ahead_max` is how far
    /// ahead of its clock a coordinator may promise. If the append claims more, its clock counts as
    /// wrong.
    pub(super) fn reading(&self, ahead_max: Duration) -> Hlc {
        let last_record = self.records.last().map_or(Hlc::ZERO, |last| last.hlc);
        let ahead = Duration::from_millis(u64::from(self.ahead_ms));
        match self.upto {
            // The end of a stream does not show a clock's time, but its last record does.
            Hlc::MAX => last_record,
            upto if ahead <= ahead_max => upto.minus(ahead).max(last_record),
            upto => upto,
        }
    }
}

/// "Send me this stream after `after`, and what follows for a while. I do not get it from its
/// coordinator."
#[derive(Clone, Debug, PartialEq, Eq, Hash, Encode, Decode)]
pub struct Fetch {
    /// The stream's epoch.
    pub epoch: Epoch,
    /// The coordinator whose stream is wanted.
    pub coordinator: NodeId,
    /// The sender holds everything up to here.
    pub after: Hlc,
    /// How many bytes of records the sender can take from the receiver's log. A piece exceeds that
    /// only if it has a single record. With zero, the receiver only says whether its log has them.
    pub bytes_max: u32,
}

impl Fetch {
    /// The answer that brings no records, and says that the sender's log has them.
    pub fn empty_piece(&self) -> Append {
        Append {
            epoch: self.epoch,
            coordinator: self.coordinator,
            prev: self.after,
            upto: self.after,
            ahead_ms: 0,
            records: Vec::new(),
        }
    }
}

/// "I serve no records of this stream at or below `through`." A receiver may hold less of the
/// stream, and may not have evaluated up to there. Then it needs a snapshot, and may ask the sender
/// for it. A receiver that holds or has evaluated that much concludes nothing, because the message
/// is old.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Encode, Decode)]
pub struct Gone {
    /// The stream's epoch. The sender may have forgotten the whole epoch.
    pub epoch: Epoch,
    /// The coordinator whose stream was requested.
    pub coordinator: NodeId,
    /// The sender has evaluated at least up to here, so it can serve a snapshot that reaches as
    /// far.
    pub through: Hlc,
}

/// "Here is a piece of a snapshot." A snapshot is the state of a replica at a bound below the start
/// of every epoch after `epoch`. The receiver concludes nothing from a single piece. When it has
/// all pieces, and they make the whole that they name, it may go on from the bound.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Encode, Decode)]
pub struct SnapshotChunk {
    /// The epoch that the sender was in when it was asked. A receiver in an earlier epoch drops the
    /// piece.
    pub epoch: Epoch,
    /// The piece, in the format of the driver. It says which checkpoint it belongs to.
    pub bytes: Vec<u8>,
}

/// "These nodes have this code, as far as I know. This is how recent my knowledge of each node is."
/// The message is valid whatever the epoch of its receiver.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Encode, Decode)]
pub struct Declared {
    /// The sender's epoch.
    pub epoch: Epoch,
    /// What the receiver may not know yet, ascending by node: the sender's own declaration, and
    /// those of other nodes. Empty if there is nothing new.
    pub declarations: Vec<Declaration>,
    /// The stamp of every declaration that the sender knows, ascending by node. A receiver should
    /// send what is older or missing here. The sender's own stamp distinguishes this run of its
    /// process from earlier runs, which may have known other declarations.
    pub known: Vec<(NodeId, Hlc)>,
}

/// The code that one node has, and the thunk that stops its evaluation.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Encode, Decode)]
pub struct Declaration {
    /// The node that declares.
    pub node: NodeId,
    /// A value of its clock. A later declaration has a higher one, over restarts too, and replaces
    /// every earlier one.
    pub stamp: Hlc,
    /// The thunks that are registered there, ascending.
    pub thunks: Vec<ThunkId>,
    /// The node's evaluation has stopped before a record of this thunk, which is not registered
    /// there. More records of this thunk do no further harm.
    pub blocked: Option<ThunkId>,
    /// `None` for a node of an embedded database, or one without a program.
    pub build: Option<DeclaredBuild>,
}

/// The build that a node runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Encode, Decode)]
pub struct DeclaredBuild {
    pub build: Build,
    /// How many switches the node has applied.
    pub switches: u32,
}

/// "A client of mine wants this transaction, and I issue no timestamps. Issue a record of it." The
/// receiver does not answer. The sender sees the record in the receiver's stream, or asks another
/// coordinator under the same id.
#[derive(Clone, Debug, PartialEq, Hash, Encode, Decode)]
pub struct Forward {
    /// The epoch in which the receiver coordinates.
    pub epoch: Epoch,
    /// The transaction.
    pub transaction: Transaction,
}

/// "A client of mine wants to read the current state, and I make no promises. Make one for me." The
/// answer is [`Promised`].
#[derive(Clone, Debug, PartialEq, Eq, Hash, Encode, Decode)]
pub struct Ask {
    /// The epoch in which the receiver coordinates.
    pub epoch: Epoch,
    /// The run of the sender. Request ids begin again in each run.
    pub run: u64,
    /// The sender's read.
    pub request: RequestId,
}

/// "After you asked, I promised `at`." Everything that any client was told before the question lies
/// below it.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Encode, Decode)]
pub struct Promised {
    /// The epoch of the promise. It proves nothing in another epoch.
    pub epoch: Epoch,
    /// As in the question. If the receiver is in another run, it concludes nothing.
    pub run: u64,
    /// As in the question.
    pub request: RequestId,
    /// The promise.
    pub at: Hlc,
}

/// A message between the [hosts](super::host) of groups.
#[derive(Clone, Debug, PartialEq, Hash, Encode, Decode)]
pub enum HostMessage {
    /// The messages up to the next one of this type belong to this group. All other messages of a
    /// frame belong to the root group.
    Group(GroupId),
    /// An epoch of some group has begun here, ahead of the time. A clock that shows as much is
    /// sound.
    Started(Hlc),
    /// "This is what my group says of these records." Every replica of it says the same.
    Give {
        /// The sender's group.
        giver: GroupId,
        /// The group that waits.
        receiver: GroupId,
        /// The records, and the answer for each.
        given: Vec<(Timestamp, Given)>,
    },
    /// "Give me what you can say of these records, and for a while your new contributions."
    Want {
        /// The group that is asked.
        giver: GroupId,
        /// The sender's group.
        receiver: GroupId,
        /// Records that are final in the sender's group.
        records: Vec<Timestamp>,
    },
    /// "These transactions of yours have ended." Their clients may be told.
    Ended {
        /// The sender's group, which keeps their outcomes.
        home: GroupId,
        /// How they ended.
        settlements: Vec<Settlement>,
    },
    /// "Send me what your group has of this query, once that is final."
    Read {
        /// The group that is asked.
        group: GroupId,
        /// The read and its snapshot.
        id: ReadId,
        /// What to read. It may name keys of other groups.
        query: Arc<Query>,
    },
    /// The answer to a read.
    Found {
        /// The sender's group.
        group: GroupId,
        /// As in the question.
        id: ReadId,
        /// A key of the group that is not among them has no value, unless a scan or the page ended
        /// before it.
        values: Result<Values, Unread>,
    },
    /// "I have restarted, and will not continue my stream: end the epoch." The sender coordinates
    /// in it and is no member, so it cannot propose that itself.
    Stranded {
        /// The receiver's group.
        group: GroupId,
        /// The epoch that must end.
        epoch: Epoch,
    },
    /// Only on the wire, see [`legacy`]. The snapshot in the id has no meaning.
    LegacyInquire(GroupId, ReadId, Box<Value>),
    /// The answer to an inquiry.
    Inform {
        /// The sender's group.
        group: GroupId,
        /// The front, run and request of the question, and how far the sender had evaluated.
        id: ReadId,
        /// What the sender's reader has found.
        answer: Box<Value>,
    },
    /// "My replica of this group has evaluated these intervals whole, with these results."
    Sums(GroupId, Vec<PairSum>),
    /// "The majorities of these groups have had different results."
    Mismatches(Vec<Mismatch>),
    /// "A node is copying this group, and may need the contributions above this bound."
    Keeps(GroupId, Hlc),
    /// From a member of the group: the receiver's costly transactions have touched so many bytes.
    Prices(GroupId, Vec<(Timestamp, u64)>),
    /// The sender has stopped before this record, whose thunk these groups run (I-31).
    Stopped(Timestamp, Vec<GroupId>),
    /// A [read](HostMessage::Read) for a dry run. Its answer includes expired rows, which the
    /// maintenance of tables sees.
    Fetch(GroupId, ReadId, Arc<Query>),
    /// "My replica of this group has this shortage, or none any more." The receiver's driver takes
    /// it out of the frame, and hands it to [`Host::on_notice`](super::host::Host::on_notice).
    Shortage(GroupId, Option<Shortage>),
    /// A message for the receiver's driver, which takes it out of the frame. It comes last there.
    Engine {
        /// Counts the sender's restarts.
        incarnation: u64,
        /// The message, in the driver's format.
        message: Box<Value>,
    },
    /// "Answer this from what your replica of the group has evaluated."
    Inquire {
        /// The group that is asked.
        group: GroupId,
        /// The run of the sender. Request ids begin again in each run.
        run: u64,
        /// Identifies the answer.
        request: RequestId,
        /// What the sender's driver wants to know.
        question: Box<Value>,
    },
}

/// What a replica lacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Encode, Decode)]
pub enum Shortage {
    Memory,
    Disk,
}

/// One read of one front.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
pub struct ReadId {
    /// Its snapshot.
    pub at: Hlc,
    /// The front.
    pub front: NodeId,
    /// The run of the front. Request ids begin again in each run.
    pub run: u64,
    /// The request there.
    pub request: RequestId,
}
