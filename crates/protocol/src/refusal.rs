//! Why a request did nothing, or why its outcome is not known.

use super::ChangeError;
use super::hello::Unwelcome;
use plimsoll_core::encoding::{Decode, Encode};
use plimsoll_core::id::{Epoch, GroupId, NodeId};
use plimsoll_core::role::Role;
use plimsoll_core::time::Hlc;
use plimsoll_core::transaction::ThunkId;

/// Why the outcome of a transaction is not known here.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, Encode, Decode)]
#[non_exhaustive]
pub enum Doubt {
    /// This replica was quarantined after it had accepted the transaction.
    #[error("{node} was quarantined before it evaluated the transaction; ask another node for the outcome")]
    Quarantined {
        /// This node.
        node: NodeId,
    },
    /// This replica was too far behind, and went on from the state of another one. That state may
    /// or may not contain the transaction.
    #[error(
        "{node} fell behind and caught up from a snapshot at {bound}, which is past the transaction; look up the \
         outcome by the transaction id"
    )]
    CoveredBySnapshot {
        /// This node.
        node: NodeId,
        /// The snapshot's bound.
        bound: Hlc,
    },
    /// This replica has stopped before a thunk that it cannot run, and has not come to the
    /// transaction.
    #[error(
        "{node} was blocked before it evaluated the transaction, by thunk {thunk}, which is not registered there or \
         crashes the process; ask another node for the outcome, and check the status of {node}"
    )]
    Blocked {
        /// This node.
        node: NodeId,
        /// The thunk.
        thunk: ThunkId,
    },
    /// This node has left the cluster after it had passed the transaction on to a coordinator.
    #[error("{node} left the cluster before it evaluated the transaction; ask another node for the outcome")]
    HasLeft {
        /// This node.
        node: NodeId,
    },
    /// The outcome has not come from the group that keeps it, and this node cannot ask again now.
    #[error("{node} has not received the outcome from group {group}; resubmit the transaction with the same id")]
    Unheard {
        /// This node.
        node: NodeId,
        /// The home of the transaction.
        group: GroupId,
    },
    /// This node has fallen behind the others, or its disk hangs.
    #[error("{node} fell behind before it evaluated the transaction; ask another node for the outcome")]
    Behind {
        /// This node.
        node: NodeId,
    },
    /// A change of the members is decided, and a group cannot complete it now.
    #[error(
        "the change is decided, but group {group} has not completed it: a node that it needs is not reachable, or a \
         later change has replaced it; it goes on by itself, and `plimsoll group list` shows how far it is"
    )]
    Unfinished {
        /// The number of the group.
        group: u32,
    },
}

/// Why a request certainly did nothing.
///
/// Metrics count refusals by the names of the variants.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, Encode, Decode, strum::IntoStaticStr, strum::VariantNames)]
#[strum(serialize_all = "snake_case")]
#[non_exhaustive]
pub enum Refusal {
    /// This node issues no timestamps in the current epoch.
    #[error("{node} is not a coordinator in epoch {epoch}; submit to a coordinator")]
    NotCoordinator {
        /// This node.
        node: NodeId,
        /// The current epoch.
        epoch: Epoch,
    },
    /// A limit on the work in progress is reached.
    #[error("overloaded: too many {what} (the limit is {limit}); back off and retry")]
    Overloaded {
        /// What there is too much of.
        what: String,
        /// Its value.
        limit: usize,
    },
    /// This node stores no data, so it cannot evaluate the transaction or answer the read.
    #[error("{node} is not a member in epoch {epoch} and stores no data; submit to a member")]
    NotMember {
        /// This node.
        node: NodeId,
        /// The current epoch.
        epoch: Epoch,
    },
    /// The snapshot lies so far in the future that no client can have been told of it.
    #[error(
        "the snapshot {at} is {ahead_ms} ms ahead of this node's clock; read at a timestamp that the database \
         returned"
    )]
    InFuture {
        /// The snapshot.
        at: Hlc,
        /// How far ahead it lies, in milliseconds.
        ahead_ms: u64,
    },
    /// There is no room on this node's disk for its log.
    #[error("the disk of {node} is full; free some disk space there, delete rows, or submit to another node")]
    StorageFull {
        /// This node.
        node: NodeId,
    },
    /// This node is being shut down.
    #[error("{node} is shutting down; submit to another node")]
    Resigned {
        /// This node.
        node: NodeId,
    },
    /// The node cannot be reached, and has certainly not seen the request.
    #[error("{node} cannot be reached: {reason}")]
    Unreachable {
        /// The node that cannot be reached.
        node: NodeId,
        /// The reason.
        reason: String,
    },
    /// The request asks for more than any node returns at once. Another node would refuse it as
    /// well.
    #[error("{what}, but the limit is {limit}; request less at a time")]
    TooLarge {
        /// What is too large, and how large it is.
        what: String,
        /// The bound.
        limit: usize,
    },
    /// Too many answers wait here for their callers, so there is no room for another one.
    #[error("response buffer full ({limit} bytes): clients are not reading their responses; retry shortly")]
    AnswersWait {
        /// The bound on what they hold.
        limit: usize,
    },
    /// The node cannot accept the transaction as it is: it does not know the thunk, or the
    /// arguments do not fit the thunk.
    #[error("{node} rejected the transaction: {reason}")]
    NotAdmitted {
        /// The node that refuses.
        node: NodeId,
        /// Why.
        reason: String,
    },
    /// This change is not possible.
    #[error(transparent)]
    Change(#[from] ChangeError),
    /// The clock cannot issue a timestamp now, because its ceiling is not durable yet.
    #[error("the node cannot issue a timestamp until its clock bound is persisted; retry shortly")]
    ClockExhausted,
    /// Other members accept nothing from this node, because it is not the node that they know.
    #[error("{node} is excluded from the cluster: {by} rejects it because {why}")]
    Outcast {
        /// This node.
        node: NodeId,
        /// One of those that refuse it.
        by: NodeId,
        /// Why.
        why: Unwelcome,
    },
    /// The state of this replica differs from that of a majority, so it has stopped serving
    /// clients.
    #[error("{node} is quarantined because its state diverged from the majority; use another node")]
    Quarantined {
        /// This node.
        node: NodeId,
    },
    /// A member does not have the code. The transaction would stop its evaluation.
    #[error(
        "thunk {thunk} is not registered on {}; deploy it to {} first, then try again",
        listed(nodes),
        if nodes.len() == 1 { "that node" } else { "those nodes" }
    )]
    Lacking {
        /// The thunk.
        thunk: ThunkId,
        /// The members that lack it, ascending.
        nodes: Vec<NodeId>,
    },
    /// This replica lacks the thunk of its next transaction, or that thunk has ended the process.
    /// Its status says which.
    #[error(
        "{node} is blocked by a transaction of thunk {thunk}, which is not registered there or crashes the process; \
         use another node, and check the status of {node}"
    )]
    Blocked {
        /// This node.
        node: NodeId,
        /// The thunk.
        thunk: ThunkId,
    },
    /// The states of replicas differ, and no majority shows which of them is right.
    #[error(
        "the states of {node} and {} differ, and there is no majority to decide which is right; start the missing \
         members or, if all are running, keep one replica with `plimsoll rebuild`, which discards the others' results",
        listed(with)
    )]
    Disputed {
        /// This node.
        node: NodeId,
        /// The members whose states differ, ascending.
        with: Vec<NodeId>,
    },
    /// No connection to the node is possible, and another attempt would not help: the caller must
    /// change something first. The node has certainly not seen the request.
    #[error("{reason}")]
    NoConnection {
        /// The node.
        node: NodeId,
        /// Why, where the cause is, and what to do.
        reason: String,
    },
    /// The caller's certificate is for a part of the database, and the request touches more.
    #[error(
        "{name} may not access {what}: its certificate or token is limited to other keys or thunks; `plimsoll certs \
         show` prints a certificate's scope"
    )]
    OutOfScope {
        /// The caller's name in its certificate.
        name: String,
        /// The key, range or thunk.
        what: String,
    },
    /// The client has not paid off the cost of its last transactions, or does not take its answers.
    /// Its next transaction would delay other clients. Nothing has happened.
    #[error(
        "throttled: this client's recent transactions used up its share of evaluation time; retry shortly, with \
         fewer or smaller transactions (a dry run reports the cost of one)"
    )]
    ShareSpent,
    /// The caller's certificate does not give the role that this request needs.
    #[error(
        "{name} has the role {held}, but this request needs {needed}; create credentials with `plimsoll certs \
         client NAME --role {needed}`"
    )]
    NotAllowed {
        /// The caller's name in its certificate.
        name: String,
        /// The role in its certificate.
        held: Role,
        /// The least role that may do this.
        needed: Role,
    },
    /// A group that the request touches makes no progress.
    #[error("group {group} is unavailable; retry when a majority of its members is up and reachable")]
    Unavailable {
        /// The group.
        group: GroupId,
    },
    /// The request is possible only in a database without groups.
    #[error("{what} is not supported in a database with groups")]
    NotWithGroups {
        /// What was asked for.
        what: String,
    },
    /// All replicas have computed different states, so none has a majority and none ever will.
    /// Handles report this in place of [`Refusal::Disputed`]; nodes never send it.
    #[error(
        "the replicas have diverged and no majority agrees, so the database has stopped; {}. Fix the code, shut the \
         database down, and keep one replica with `plimsoll rebuild` or `Plimsoll::rebuild`, which discards the \
         others' results",
        suspected(suspects)
    )]
    Diverged {
        /// The users' thunks that were evaluated when the states came to differ, as far as known.
        suspects: Vec<ThunkId>,
    },
    /// The other members go on, while this one is catching up or waits for its disk.
    #[error("{node} is behind the other members, or its disk hangs; use another node, and check the status of {node}")]
    Behind {
        /// This node.
        node: NodeId,
    },
    /// The transaction writes in two groups that have computed different results for earlier ones.
    #[error(
        "groups {0} and {1} computed different results for a transaction, so nothing may write in both; give all \
         nodes the same code, correct the rows in their divergence files, and run `plimsoll group resume {0} {1}`"
    )]
    GroupsDiffer(u32, u32),
    /// The transaction needs an index that is still being built, a table that a migration has
    /// taken, or a range that `delete_later` is emptying; or that work has failed. Handles retry it
    /// until their deadline.
    #[error(
        "{index} is still being built, migrated or emptied by `delete_later`; retry later. If that has failed, \
         `plimsoll tables` and `plimsoll jobs` say what to correct"
    )]
    IndexBuilding {
        /// The index or the table.
        index: String,
    },
    /// The arguments were sent by position, and the node's build has another type for them. Handles
    /// send them again at once, by name.
    #[error("{node} runs a build with other argument types, and needs the arguments by name; retry")]
    OtherSignature {
        /// The node.
        node: NodeId,
    },
}

fn suspected(thunks: &[ThunkId]) -> String {
    let names: Vec<String> = thunks.iter().map(ToString::to_string).collect();
    let thunk = if names.is_empty() {
        "a thunk".to_owned()
    } else {
        format!("thunk {}", names.join(" or "))
    };
    format!("{thunk} is not deterministic, or its code differs among the nodes")
}

/// The nodes as a list for a sentence.
pub(super) fn listed(nodes: &[NodeId]) -> String {
    let names: Vec<String> = nodes.iter().map(ToString::to_string).collect();
    match &names[..] {
        [] => "no node".to_owned(),
        [one] => one.clone(),
        [before @ .., last] => format!("{} and {last}", before.join(", ")),
    }
}
