//! The requests of clients to a node over the network, and the responses.
//!
//! A transaction travels as its id, its thunk and its arguments. The node computes the footprint
//! itself, and trusts no footprint from outside.

use std::time::Duration;

use plimsoll_core::encoding::{Decode, Encode};
use plimsoll_core::groups::{Layout, Rule};
use plimsoll_core::thunk::build::Build;
use plimsoll_core::thunk::meter::Figures;
use plimsoll_engine::client::interest::Poll;
use plimsoll_protocol::node::witness::Testimony;

use super::directory::Directory;
use crate::runtime::process::ProcessStatus;
use plimsoll_core::codec::{decode_plain, decode_value, encode_plain};
use plimsoll_core::id::{GenesisId, GroupId, NodeId, TransactionId};
use plimsoll_core::key::Key;
use plimsoll_core::key::Value;
use plimsoll_core::thunk::ignored::Ignored;
use plimsoll_core::thunk::{Registry, Resolve};
use plimsoll_core::time::Hlc;
use plimsoll_core::transaction::{ThunkId, Transaction};
use plimsoll_engine::client;
use plimsoll_engine::engine::{
    Answer, Call, CodeStatus, GroupLoad, HealingStatus, Health, HeldBytes, LongRun, Page, ReplicaStatus, Rollout,
    Ticket, Tried,
};
use plimsoll_engine::executor::{Changes, ChangesQuery, JournalCursor, JournalPage, SnapshotError, Status};
use plimsoll_protocol::{Change, Query, ReadMode, Reply, Trace};

/// A request to a node. A release that does not know a variant answers that it is malformed, so
/// new ones are added at the end.
#[derive(Clone, Debug, Encode, Decode)]
pub(crate) enum Request {
    Submit {
        id: TransactionId,
        thunk: ThunkId,
        arguments: Value,
    },
    Read {
        mode: ReadMode,
        query: Query,
    },
    Change(Change),
    Status(TransactionId),
    Inspect,
    /// Asks where nodes are, and tells what the caller knows. A client tells nothing.
    Directory(Directory),
    DryRun {
        mode: ReadMode,
        id: TransactionId,
        thunk: ThunkId,
        arguments: Value,
    },
    Changes(ChangesQuery),
    /// Asks how the cluster began.
    Genesis,
    /// Asks which nodes are silent. The answer comes as soon as they differ from these.
    Silent(Vec<NodeId>),
    /// Asks where the time of a transaction went.
    Trace(TransactionId),
    /// Asks for the release and the thunks of the node.
    Code,
    /// Asks for the journalled results above a bound, from a place on.
    Results(Hlc, JournalCursor),
    /// Asks for the disk, the memory and the links of the node.
    Health,
    /// Asks for the status of the node's process.
    Process,
    /// Says that a backup can restore the database up to this moment. Answered like `Process`.
    BackedUp(Hlc),
    /// Asks which nodes hold which keys.
    Layout,
    /// Asks for the load of each group.
    Groups,
    Resume([GroupId; 2]),
    Typed(Typed),
    /// Asks for the builds of the members.
    Builds,
    /// Asks what the node knows of damage.
    Healing,
    /// Has it check all its files now. Answered like `Healing`.
    Scrub,
    /// Asks what a snapshot must cover to be strict.
    Testimony,
    /// Asks which keys of the client's live queries are written.
    Written(Poll),
    /// A call whose arguments have lost fields that its receiver lacks.
    Ignoring(Typed, Box<Ignored>),
    /// Asks for how long the node has run.
    Uptime,
    /// Asks which queries and dry runs have been running for seconds.
    LongRuns,
    /// A transaction whose first key lies in the partition with this hash.
    Within(Typed, u64),
    /// Asks for the calls and times of the program's functions.
    Figures,
    /// An attempt at a quorum read: the node testifies, and reads in its
    /// [mode for that](plimsoll_engine::client::quorum_read::testified_mode).
    Testified {
        /// An encoded read or dry run. As a `Request` it could be nested without end.
        read: Value,
        /// Whether the node may [omit entries](plimsoll_core::table::walk::omit_entries).
        omits_entries: bool,
    },
    /// Asks which rules the map of the groups has got since its first layout.
    LateRules,
    /// Adds to these.
    Place(Vec<Rule>),
    /// Asks whether the node talks to nodes of earlier releases.
    AdmitsEarlierNodes,
}

/// Those keys, and the active build.
pub(crate) type Written = (Result<Changes, SnapshotError>, Option<Build>);

/// The name, keys and thunks of a client with a scope.
pub(crate) type RelayedClient = (String, Vec<Key>, Vec<String>);

/// A transaction or dry run of a program's thunk, from a caller that may run another build.
#[derive(Clone, Debug, Encode, Decode)]
pub(crate) struct Typed {
    /// `None` for a transaction.
    pub(crate) dry_run: Option<ReadMode>,
    pub(crate) id: TransactionId,
    pub(crate) thunk: ThunkId,
    pub(crate) arguments: Value,
    /// That of the caller's type, by which the arguments are in position; `None` if they have
    /// names.
    pub(crate) signature: Option<u64>,
    /// The client with a scope for which a member relays it.
    pub(crate) client: Option<Box<RelayedClient>>,
}

impl Request {
    /// Whether the request is about the data of a database, and not about the address or state of
    /// nodes.
    pub(crate) fn is_of_data(&self) -> bool {
        !matches!(
            self,
            Self::Inspect
                | Self::Directory(_)
                | Self::Genesis
                | Self::Silent(_)
                | Self::Code
                | Self::Health
                | Self::Process
                | Self::Layout
                | Self::LateRules
                | Self::Builds
                | Self::Healing
                | Self::Testimony
                | Self::Uptime
                | Self::LongRuns
                | Self::Figures
                | Self::AdmitsEarlierNodes
        )
    }

    /// Converts a call to the request that carries it to another process. Returns also the ticket
    /// that holds the transaction's place until it is answered. Returns `None` for a call that only
    /// a replica of this process can answer.
    pub(crate) fn of(call: Call) -> Option<(Self, Option<Ticket>)> {
        let request = match call {
            Call::Submit {
                transaction, ticket, ..
            } => {
                let request = Self::Submit {
                    id: transaction.id,
                    thunk: transaction.thunk,
                    arguments: transaction.arguments,
                };
                return Some((request, Some(ticket)));
            }
            Call::Read { mode, query } => Self::Read { mode, query },
            Call::DryRun { mode, transaction, .. } => Self::DryRun {
                mode,
                id: transaction.id,
                thunk: transaction.thunk,
                arguments: transaction.arguments,
            },
            Call::Changes(query) => Self::Changes(query),
            Call::Change(change) => Self::Change(change),
            Call::Status(id) | Call::End(id) => Self::Status(id),
            Call::Silent(known) => Self::Silent(known),
            Call::Trace(id) => Self::Trace(id),
            Call::Inspect => Self::Inspect,
            Call::Code => Self::Code,
            Call::Health => Self::Health,
            Call::Groups => Self::Groups,
            Call::Resume(groups) => Self::Resume(groups),
            Call::Place(rules) => Self::Place(rules),
            Call::Resign => return None,
        };
        Some((request, None))
    }

    /// Adds the partition of its first key to a transaction, if the request has room for it.
    pub(crate) fn within(self, partition: u64) -> Self {
        match self {
            Self::Typed(call) => Self::Within(call, partition),
            request => request,
        }
    }

    /// The mode of a read or a dry run.
    pub(crate) fn mode_mut(&mut self) -> Option<&mut ReadMode> {
        match self {
            Self::Read { mode, .. } | Self::DryRun { mode, .. } => Some(mode),
            Self::Typed(call) | Self::Ignoring(call, _) => call.dry_run.as_mut(),
            _ => None,
        }
    }

    /// Whether the request changes nothing, and every node would answer it with as much data.
    pub(crate) fn is_read(&self) -> bool {
        matches!(
            self,
            Self::Read { .. } | Self::DryRun { .. } | Self::Changes(_) | Self::Testified { .. }
        ) || matches!(self, Self::Typed(call) | Self::Ignoring(call, _) if call.dry_run.is_some())
    }
}

/// The response to a request.
#[derive(Clone, Debug, Encode, Decode)]
pub(crate) enum Response {
    Reply(Reply),
    Rows(Result<Page, SnapshotError>),
    Status(Status),
    Inspected(Box<ReplicaStatus>),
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
    Code(Box<CodeStatus>),
    Results(JournalPage),
    /// The node belongs to no cluster yet, and waits to found one with these members.
    Unfounded(Vec<NodeId>),
    Health(Box<Health>),
    Process(ProcessStatus),
    /// The encoded layout; `None` without groups.
    Layout(Option<Value>),
    Groups(Vec<GroupLoad>),
    /// The node's thunk has another signature, so it needs the arguments by name.
    OtherSignature,
    Builds(Rollout),
    Healing(HealingStatus),
    Testimony(Option<Testimony>),
    /// `None` if the node cannot say.
    Written(Option<Written>),
    Uptime(Duration),
    LongRuns(Vec<LongRun>),
    Figures(Vec<Figures>),
    /// A result, and what the node has testified before it read.
    Testified(Testimony, Found),
    LateRules(Vec<Rule>),
    AdmitsEarlierNodes(bool),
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
            Answer::Status(status) => return Response::Status(status).into(),
            Answer::Silent(nodes) => return Response::Silent(nodes).into(),
            Answer::Traced(trace) => return Response::Traced(trace).into(),
            Answer::Inspected(status) => return Response::Inspected(status).into(),
            Answer::Code(code) => return Response::Code(code).into(),
            Answer::Health(health) => return Response::Health(health).into(),
            Answer::Groups(loads) => return Response::Groups(loads).into(),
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
pub(crate) fn admit(
    registry: &Registry,
    id: TransactionId,
    thunk: ThunkId,
    arguments: Value,
) -> Result<Transaction, String> {
    if thunk != ThunkId::of::<Resolve>() {
        return client::admit(registry, id, thunk, arguments).map_err(|error| error.to_string());
    }
    let resolve: Resolve = decode_value(&arguments).map_err(|error| error.to_string())?;
    Ok(client::resolve(id, resolve.target))
}
