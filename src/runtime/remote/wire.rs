//! The requests of clients to a node over the network, and the responses.
//!
//! A transaction travels as its id, its thunk and its arguments. The node computes the footprint
//! itself, and trusts no footprint from outside.

use plimsoll_core::capture::{CaptureRequest, CaptureResponse};
use plimsoll_core::encoding::{Decode, Encode};
use plimsoll_core::groups::{Layout, Rule};
use plimsoll_core::record::Submitted;
use plimsoll_core::thunk::build::Build;
use plimsoll_engine::client::interest::Poll;
use plimsoll_protocol::hello::Acquaintance;
use plimsoll_protocol::node::witness::Testimony;

use super::directory::Directory;
use super::status::{NodeStatus, Part, ReplicaError, StatusQuery};
use crate::net::RequestError;
use plimsoll_core::codec::{decode_plain, decode_value, encode_plain};
use plimsoll_core::id::{GenesisId, GroupId, NodeId, TransactionId};
use plimsoll_core::key::Key;
use plimsoll_core::key::Value;
use plimsoll_core::role::ClientName;
use plimsoll_core::thunk::ignored::Ignored;
use plimsoll_core::thunk::{Registry, Resolve};
use plimsoll_core::time::Hlc;
use plimsoll_core::transaction::{ThunkId, Transaction};
use plimsoll_engine::client;
use plimsoll_engine::engine::{Answer, Call, Callee, HeldBytes, Page, Ticket, Tried};
use plimsoll_engine::executor::{Changes, ChangesQuery, JournalCursor, JournalPage, SnapshotError, Status};
use plimsoll_protocol::{Change, Query, ReadMode, Reply, Trace};

/// A request to a node. A release that does not know a variant answers that it is malformed, so
/// new ones are added at the end.
#[derive(Clone, Debug, Encode, Decode)]
pub(crate) enum Request {
    /// Submits a transaction, or tries a call on a snapshot.
    Call(CallRequest),
    Read {
        mode: ReadMode,
        query: Query,
        quorum: Option<QuorumAttempt>,
    },
    Change(Change),
    /// Asks what the node knows of a transaction.
    Status(TransactionId),
    NodeStatus(StatusQuery),
    /// Asks where nodes are, and tells what the caller knows. A client tells nothing.
    Directory(Directory),
    Changes(ChangesQuery),
    /// Asks how the cluster began.
    Genesis,
    /// Asks which nodes are silent. The answer comes as soon as they differ from these.
    Silent(Vec<NodeId>),
    /// Asks where the time of a transaction went.
    Trace(TransactionId),
    /// Asks for the journalled results above a bound, from a place on.
    Results(Hlc, JournalCursor),
    /// Says that a backup can restore the database up to this moment. Answered with
    /// [`Part::Process`].
    BackedUp(Hlc),
    /// Asks which nodes hold which keys.
    Layout,
    /// Allows transactions over two groups again. Answered with [`Part::Groups`] as it was before.
    Resume([GroupId; 2]),
    /// Has the node check all its files now. Answered with [`Part::Healing`].
    Scrub,
    /// Asks what a snapshot must cover to be strict.
    Testimony,
    /// Asks which keys of the client's live queries are written.
    Written(Poll),
    /// Asks which rules the map of the groups has got since its first layout.
    LateRules,
    /// Adds to these.
    Place(Vec<Rule>),
    /// Asks whether the node talks to nodes of earlier releases.
    AdmitsEarlierNodes,
    /// Asks which storage the node knows under each node id.
    Acquaintances,
    /// Has the node keep the following changes at hand, because a watch is about to begin.
    AnnounceWatch,
    /// Has the node keep this snapshot for a while longer, because a long read goes on. The number
    /// changes whenever that read has made progress.
    Lease(Hlc, u64),
    /// Lists or captures recent transactions.
    Capture(Box<CaptureRequest>),
}

/// A call of a thunk or a query function, from a caller that may run another build.
#[derive(Clone, Debug, Encode, Decode)]
pub(crate) struct CallRequest {
    pub(crate) id: TransactionId,
    pub(crate) submitted: Submitted,
    pub(crate) purpose: Purpose,
    pub(crate) form: ArgumentForm,
    /// The fields that the arguments have lost because the sender's build lacks them. A node whose
    /// build has one of them refuses the call.
    pub(crate) ignored: Option<Box<Ignored>>,
    pub(crate) origin: CallOrigin,
}

/// What the node does with a call.
#[derive(Clone, Copy, Debug, Encode, Decode)]
pub(crate) enum Purpose {
    Submit {
        /// The hash of the partition of the transaction's first key, as advice for its routing.
        partition: Option<u64>,
    },
    /// Evaluates the call on a snapshot, and discards its writes.
    DryRun {
        callee: Callee,
        mode: ReadMode,
        quorum: Option<QuorumAttempt>,
    },
}

/// How the arguments of a call are encoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub(crate) enum ArgumentForm {
    /// The sender has no type to compare, because the thunk is built in or not in its program.
    Unspecified,
    /// By position, which only a type with the same signature can read.
    Positional { signature: u64 },
    /// By name, which any build can read.
    Named,
}

/// Whose call it is.
#[derive(Clone, Debug, Encode, Decode)]
pub(crate) enum CallOrigin {
    /// The sender's own.
    Direct,
    /// That of one of the sender's callers. A node believes this only of a member.
    Relayed {
        /// `None` unless the receiver needs the client's scope or name.
        client: Option<Box<RelayedClient>>,
    },
    /// The same for the transaction of a client without a scope, whose name goes into the record.
    RelayedFor(Box<ClientName>),
}

/// The client for which a member relays a call, and its scope.
#[derive(Clone, Debug, Encode, Decode)]
pub(crate) struct RelayedClient {
    pub(crate) name: String,
    pub(crate) keys: Vec<Key>,
    pub(crate) thunks: Vec<String>,
}

/// Makes a read or a dry run an attempt at a quorum read: the node testifies, and reads in its
/// [mode for that](plimsoll_engine::client::quorum_read::testified_mode).
#[derive(Clone, Copy, Debug, Encode, Decode)]
pub(crate) struct QuorumAttempt {
    /// Whether the node may [omit entries](plimsoll_core::table::walk::omit_entries).
    pub(crate) omits_entries: bool,
}

impl CallRequest {
    /// The sender's own call, with its arguments as they are.
    pub(crate) fn new(id: TransactionId, submitted: Submitted, purpose: Purpose) -> Self {
        Self {
            id,
            submitted,
            purpose,
            form: ArgumentForm::Unspecified,
            ignored: None,
            origin: CallOrigin::Direct,
        }
    }

    fn of(transaction: Transaction, purpose: Purpose) -> Self {
        Self::new(transaction.id, transaction.call, purpose)
    }

    pub(crate) fn is_dry_run(&self) -> bool {
        matches!(self.purpose, Purpose::DryRun { .. })
    }
}

impl Request {
    /// Asks for one part of a node's status.
    pub(crate) fn status_part(part: Part) -> Self {
        Self::NodeStatus(StatusQuery::of(&[part]))
    }

    /// Whether the request is about the data of a database, and not about the address or state of
    /// nodes.
    pub(crate) fn is_of_data(&self) -> bool {
        match self {
            // The load of the groups tells how much they store, and a client routes its calls by
            // it.
            Self::NodeStatus(query) => query.parts().any(|part| part == Part::Groups),
            Self::Directory(_)
            | Self::Genesis
            | Self::Silent(_)
            | Self::Layout
            | Self::LateRules
            | Self::Testimony
            | Self::Acquaintances
            | Self::AdmitsEarlierNodes => false,
            _ => true,
        }
    }

    /// Converts a call to the request that carries it to another process. Returns also the ticket
    /// that holds the transaction's place until it is answered. Returns `None` for a call that only
    /// a replica of this process can answer.
    pub(crate) fn of(call: Call) -> Option<(Self, Option<Ticket>)> {
        let request = match call {
            Call::Submit {
                transaction,
                ticket,
                partition,
            } => {
                let call = CallRequest::of(transaction, Purpose::Submit { partition });
                return Some((Self::Call(call), Some(ticket)));
            }
            Call::DryRun {
                callee,
                mode,
                transaction,
                ..
            } => {
                let purpose = Purpose::DryRun {
                    callee,
                    mode,
                    quorum: None,
                };
                Self::Call(CallRequest::of(transaction, purpose))
            }
            Call::Read { mode, query } => Self::Read {
                mode,
                query,
                quorum: None,
            },
            Call::Changes(query) => Self::Changes(query),
            Call::AnnounceWatch => Self::AnnounceWatch,
            Call::Change(change) => Self::Change(change),
            Call::Status(id) | Call::End(id) => Self::Status(id),
            Call::Silent(known) => Self::Silent(known),
            Call::Trace(id) => Self::Trace(id),
            Call::Inspect => Self::status_part(Part::Replica),
            Call::Code => Self::status_part(Part::Code),
            Call::Health => Self::status_part(Part::Health),
            Call::Groups => Self::status_part(Part::Groups),
            Call::Resume(groups) => Self::Resume(groups),
            Call::Place(rules) => Self::Place(rules),
            Call::Capture(request) => Self::Capture(request),
            Call::Resign => return None,
        };
        Some((request, None))
    }

    /// How a read or a dry run chooses its snapshot.
    pub(crate) fn snapshot_mut(&mut self) -> Option<(&mut ReadMode, &mut Option<QuorumAttempt>)> {
        match self {
            Self::Read { mode, quorum, .. }
            | Self::Call(CallRequest {
                purpose: Purpose::DryRun { mode, quorum, .. },
                ..
            }) => Some((mode, quorum)),
            _ => None,
        }
    }

    /// Whether this is a read or a dry run.
    pub(crate) fn is_snapshot_read(&self) -> bool {
        match self {
            Self::Read { .. } => true,
            Self::Call(call) => call.is_dry_run(),
            _ => false,
        }
    }

    /// Whether the request changes nothing, and every node would answer it with as much data.
    pub(crate) fn is_read(&self) -> bool {
        self.is_snapshot_read() || matches!(self, Self::Changes(_) | Self::AnnounceWatch)
    }
}

/// The response to a request.
#[derive(Clone, Debug, Encode, Decode)]
pub(crate) enum Response {
    Reply(Reply),
    Rows(Result<Page, SnapshotError>),
    Status(Status),
    NodeStatus(Box<NodeStatus>),
    /// Where nodes are, as far as the node knows.
    Directory(Directory),
    /// The replica had stopped before, and has not seen the request.
    Stopped,
    /// The replica stopped while the request was under way.
    Lost,
    /// These bytes are no request.
    Malformed(String),
    Tried(Result<(Hlc, Tried), SnapshotError>),
    Changes(Result<Changes, SnapshotError>),
    /// The genesis id of the cluster, and its first members.
    Genesis(GenesisId, Vec<NodeId>),
    /// The nodes that the node does not hear, ascending.
    Silent(Vec<NodeId>),
    Traced(Option<Trace>),
    Results(JournalPage),
    /// The node belongs to no cluster yet, and waits to found one with these members.
    Unfounded(Vec<NodeId>),
    /// The encoded layout; `None` without groups.
    Layout(Option<Value>),
    /// The node's thunk has another signature, so it needs the arguments by name.
    OtherSignature,
    Testimony(Option<Testimony>),
    Written(Written),
    /// A result, and what the node has testified before it read.
    Testified(Testimony, Found),
    LateRules(Vec<Rule>),
    AdmitsEarlierNodes(bool),
    Acquaintances(Vec<Acquaintance>),
    WatchAnnounced,
    /// Whether the node keeps the snapshot.
    Leased(bool),
    Captured(Box<CaptureResponse>),
}

/// Which keys of a client's live queries are written.
#[derive(Clone, Debug, Encode, Decode)]
pub(crate) enum Written {
    Keys {
        changes: Changes,
        active: Option<Build>,
    },
    /// The answer would name a key outside the client's scope, so all its queries must run again.
    Withheld,
    /// The changes cannot be read.
    Failed(SnapshotError),
    /// The node cannot say at present.
    Unknown,
}

/// Why a request on a connection has no response.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ExchangeError {
    #[error(transparent)]
    Transport(#[from] RequestError),
    #[error("its response is invalid ({0}); check that the versions match")]
    InvalidResponse(String),
}

/// The result of a read or a dry run.
#[derive(Clone, Debug, Encode, Decode)]
pub(crate) enum Found {
    Rows(Page),
    Tried(Hlc, Tried),
}

/// A response, and the bytes that the replica holds for it until it is sent.
pub(crate) struct Answered {
    pub(crate) response: Response,
    pub(crate) held: HeldBytes,
}

impl Response {
    /// A status with the parts that `fill` sets.
    pub(crate) fn status_with(fill: impl FnOnce(&mut NodeStatus)) -> Self {
        let mut status = Box::<NodeStatus>::default();
        fill(&mut status);
        Self::NodeStatus(status)
    }

    pub(crate) fn into_node_status(self) -> Option<Box<NodeStatus>> {
        match self {
            Self::NodeStatus(status) => Some(status),
            _ => None,
        }
    }

    /// The layout of the cluster, or that it has no groups. Returns `None` if this says neither.
    pub(crate) fn into_layout(self) -> Option<Option<Layout>> {
        match self {
            Self::Layout(Some(encoded)) => Layout::decode(&encoded).map(Some),
            Self::Layout(None) => Some(None),
            _ => None,
        }
    }

    /// Adds a testimony, if this is the result of a read or a dry run.
    pub(crate) fn with_testimony(self, testimony: Testimony) -> Self {
        match self {
            Self::Rows(Ok(page)) => Self::Testified(testimony, Found::Rows(page)),
            Self::Tried(Ok((at, tried))) => Self::Testified(testimony, Found::Tried(at, tried)),
            other => other,
        }
    }
}

impl From<ReplicaError> for Response {
    fn from(error: ReplicaError) -> Self {
        match error {
            ReplicaError::Refused(refusal) => Self::Reply(Reply::Refused(refusal)),
            ReplicaError::Stopped => Self::Stopped,
            ReplicaError::Lost | ReplicaError::TimedOut => Self::Lost,
        }
    }
}

impl From<Response> for Answered {
    fn from(response: Response) -> Self {
        let held = HeldBytes::default();
        Self { response, held }
    }
}

impl From<Answer> for Answered {
    fn from(answer: Answer) -> Self {
        let (response, held) = match answer {
            Answer::Settled(settlement, held) => (Response::Reply(Reply::Settled(settlement)), held),
            Answer::Rows(rows, held) => (Response::Rows(rows), held),
            Answer::Tried(tried, held) => (Response::Tried(tried), held),
            Answer::Changes(changes, held) => (Response::Changes(changes), held),
            Answer::Reply(reply) => return Response::Reply(reply).into(),
            Answer::WatchAnnounced => return Response::WatchAnnounced.into(),
            Answer::Status(status) => return Response::Status(status).into(),
            Answer::Silent(nodes) => return Response::Silent(nodes).into(),
            Answer::Captured(response) => return Response::Captured(response).into(),
            Answer::Traced(trace) => return Response::Traced(trace).into(),
            Answer::Inspected(_) | Answer::Code(_) | Answer::Health(_) | Answer::Groups(_) => {
                return Response::status_with(|status| status.add_answer(answer)).into();
            }
            // No caller elsewhere can ask for this.
            Answer::Resigned => return Response::Lost.into(),
        };
        Self { response, held }
    }
}

/// Decodes a value. The error says in words why the bytes are no such value.
pub(crate) fn decode<T: Decode<()>>(bytes: &[u8]) -> Result<T, String> {
    decode_plain(bytes).map_err(|error| error.to_string())
}

pub(crate) fn encode(value: &impl Encode) -> Vec<u8> {
    // Most requests and answers fit in.
    let mut bytes = Vec::with_capacity(128);
    encode_plain(value, &mut bytes);
    bytes
}

/// Why a node does not admit the call of a query that it lacks.
pub(crate) fn unknown_query(id: &ThunkId) -> String {
    format!(
        "neither a query {} nor a thunk {id} is registered on this node",
        id.name
    )
}

/// Makes the transaction of a request. The error says in words what is wrong with the request.
pub(crate) fn admit(registry: &Registry, id: TransactionId, call: Submitted) -> Result<Transaction, String> {
    if !call.is_bare() || call.thunk != ThunkId::of::<Resolve>() {
        return client::admit_submitted(registry, id, call).map_err(|error| error.to_string());
    }
    let resolve: Resolve = decode_value(&call.arguments).map_err(|error| error.to_string())?;
    Ok(client::resolve(id, resolve.target))
}
