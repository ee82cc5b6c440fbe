//! The interface between clients and the world: requests, answers, and what clients ask of the
//! world.
//!
//! Clients see virtual time and answers, and nothing of the cluster. The world carries their
//! requests to a node and the answers back, each with the delay within the region, and with that
//! between regions if the client has [a region](Clients::region_of). It never loses either.

use plimsoll::id::TransactionId;
use plimsoll::query::{Query, ReadMode};
use plimsoll::time::Hlc;
use plimsoll_core::record::Submitted;
use plimsoll_core::transaction::Settlement;
use plimsoll_engine::executor::Status;

pub(crate) use plimsoll_engine::executor::Answer;

/// One call of a client to a node.
#[derive(Clone, Debug, PartialEq)]
pub struct ClientRequest {
    /// The client, by its place among the clients. [`Clients::on_response`] gets the same number.
    pub client: usize,
    /// The number of the call, unique over the whole run.
    pub call: u64,
    /// The request itself.
    pub body: RequestBody,
}

/// A client's request to a node.
#[derive(Clone, Debug, PartialEq)]
pub enum RequestBody {
    /// Submit a transaction. The node computes its footprint from the arguments.
    Submit {
        /// The id that the client chose: the same id has at most one effect.
        id: TransactionId,
        call: Submitted,
    },
    /// Return what is known of a transaction.
    Status {
        /// Its id.
        id: TransactionId,
    },
    /// Submit a transaction that cancels another one unless that has an outcome, and return the
    /// result.
    Resolve {
        /// Its own id.
        id: TransactionId,
        /// The id of the other transaction.
        target: TransactionId,
    },
    /// Read a snapshot.
    Read {
        /// The snapshot.
        mode: ReadMode,
        /// What to read of it.
        query: Query,
    },
}

/// The answer to one call. Each call is answered at most once. A call without an answer has an
/// unknown outcome.
#[derive(Clone, Debug, PartialEq)]
pub struct ClientResponse {
    /// The number of the call.
    pub call: u64,
    /// The answer itself.
    pub body: ResponseBody,
}

/// A node's answer to a call.
#[derive(Clone, Debug, PartialEq)]
pub enum ResponseBody {
    /// The transaction was evaluated.
    Settled(Settlement),
    /// What the node knows of a transaction.
    Status(Status),
    /// What was read.
    Rows {
        /// The snapshot: everything at or below it is in the answer, and nothing above.
        at: Hlc,
        /// The values.
        answer: Answer,
    },
    /// The call certainly did nothing, for this reason.
    Refused(String),
    /// The call may or may not have taken effect, now or later, for this reason.
    Unknown(String),
}

/// What a client asks the world to do.
#[derive(Clone, Debug, PartialEq)]
pub enum Action {
    /// Carry a request to a node.
    Send {
        /// The node, by its place in the scenario's list of nodes.
        node: usize,
        /// The request.
        request: ClientRequest,
    },
    /// Call [`Clients::on_wake`] for this client at this moment, or now if it is past.
    WakeAt {
        /// The client.
        client: usize,
        /// Virtual microseconds since the start of the run.
        time_us: u64,
    },
}

/// All clients of a run, as the world sees them.
///
/// Every method appends actions to `actions`. The world carries them out in order, and then clears
/// the list.
pub trait Clients {
    /// The run begins, at time zero.
    fn start(&mut self, actions: &mut Vec<Action>);

    /// A wake that `client` asked for has come.
    fn on_wake(&mut self, now_us: u64, client: usize, actions: &mut Vec<Action>);

    /// The answer to a call of `client` has come.
    fn on_response(&mut self, now_us: u64, client: usize, response: ClientResponse, actions: &mut Vec<Action>);

    /// The region from which the requests of a client travel; `None` if it is beside every node.
    fn region_of(&self, _client: usize) -> Option<usize> {
        None
    }

    /// Whether no call is open and nothing more will be sent.
    fn is_idle(&self) -> bool;

    /// The load is to go on with a few clients, so that a backlog can clear.
    fn lighten(&mut self) {}

    /// The load phase is over: send nothing new, finish open calls, and then make the final reads.
    /// The clients act on this at their next wake or answer. So a client with a final read to make
    /// must have asked for a wake.
    fn stop(&mut self);
}
