//! What a host and its driver hand each other, besides the inputs and effects of a node.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::super::message::ReadId;
use super::super::node::Node;
use super::super::{Batch, Effect, Input, Query};
use plimsoll_core::groups::{Given, PairSum, Unread, Values};
use plimsoll_core::handoff::Gift;
use plimsoll_core::id::{GroupId, NodeId, RequestId};
use plimsoll_core::key::Value;
use plimsoll_core::time::{Hlc, Timestamp};
use plimsoll_core::transaction::Settlement;

/// What a host is told.
#[derive(Clone, Debug, PartialEq)]
pub enum HostInput {
    /// What a node without groups would be told. Results of an executor are the root group's.
    Node(Input),
    /// What came of [tasks](Task), in order.
    News(Vec<(GroupId, News)>),
    /// Ask a member of a group. The question or its [answer](Task::Informed) may be lost.
    Inquire {
        /// The group.
        group: GroupId,
        /// Identifies the answer.
        request: RequestId,
        /// How many members were asked before.
        attempt: u32,
        /// What the driver wants to know.
        question: Value,
    },
    /// Take transactions over these groups again, although their results have differed. They are
    /// ascending.
    Resume([GroupId; 2]),
    /// Read at a snapshot for a dry run, and return the values as [`Gathered`] even if all groups
    /// are here. They include expired rows.
    Gather {
        /// Identifies the answer.
        request: RequestId,
        /// The snapshot.
        at: Hlc,
        /// What to read.
        query: Query,
    },
}

/// What a host wants its driver to do, in the order of the fields.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct HostEffects {
    /// As for a node without groups. Work for an executor is the root group's. A read is of all
    /// groups, and those that it touches have evaluated its snapshot here.
    pub effects: Vec<Effect>,
    /// Work for the executors of the other groups. Their versions must not become durable before
    /// the log entries that were to be persisted until now.
    pub tasks: Vec<(GroupId, Task)>,
    /// Reads to answer from what replicas of the groups have sent.
    pub gathered: Vec<Gathered>,
}

/// A read with the values of all its groups.
#[derive(Clone, Debug, PartialEq)]
pub struct Gathered {
    /// Identifies the answer.
    pub request: RequestId,
    /// The snapshot.
    pub at: Hlc,
    /// What to read.
    pub query: Query,
    /// At least the entries of the query's first page.
    pub values: Result<Values, Unread>,
}

/// Work for the executor of one group.
#[derive(Clone, Debug, PartialEq)]
pub enum Task {
    /// Evaluate a batch, and return [`Input::Evaluated`] when all of it is applied. Its thunks
    /// are among those that were declared.
    Evaluate {
        /// The batch.
        batch: Batch,
        /// Its records that lie outside their coordinators' tenures, ascending.
        void: Vec<Timestamp>,
    },
    /// Take these answers of another group.
    Receive(GroupId, Vec<(Timestamp, Given)>),
    /// Return [`News::Missing`].
    Recall,
    /// Return [`News::Answered`] about these records for this member of another group. They lie at
    /// or below a bound up to which the executor has all records.
    Answer((NodeId, GroupId), Vec<Timestamp>),
    /// Return [`News::Found`]. The executor has all records up to the snapshot.
    Read(ReadId, Arc<Query>),
    /// An effect of the group's node that concerns catching up or a quarantine. [`Effect::Restore`]
    /// also drops the batches that are out.
    Node(Effect),
    /// Write a dump of the records that the group shares with another one.
    Dump {
        /// The group with other results.
        partner: GroupId,
        /// The end of the digest interval in which they differ.
        boundary: Hlc,
    },
    /// For the reader: return [`News::Informed`]. The snapshot in the id is the group's evaluated
    /// bound here.
    Inquired(ReadId, Value),
    /// For the driver: a member has answered its [inquiry](HostInput::Inquire).
    Informed(RequestId, Value),
    /// Begin an empty replica of the group.
    Create,
    /// Delete the replica durably, and return [`News::Deleted`].
    Delete,
    /// Like [`Task::Read`], with the rows that have expired.
    Fetch(ReadId, Arc<Query>),
}

/// What the executor of one group reports.
#[derive(Clone, Debug, PartialEq)]
pub enum News {
    /// An input for the group's node: the end of a batch, or a step of a snapshot. A record that is
    /// void, or whose outcome the group does not know, ends as skipped there.
    Node(Input),
    /// Transactions whose home is this group have ended.
    Ended(Vec<Settlement>),
    /// These contributions were made. The groups of this process have them already.
    Gave(Vec<Gift>),
    /// For each other group, the first records that wait for it.
    Missing(BTreeMap<GroupId, Vec<Timestamp>>),
    /// What the group can tell this member of another group now.
    Answered((NodeId, GroupId), Vec<(Timestamp, Given)>),
    /// What the group has of a read.
    Found(ReadId, Result<Values, Unread>),
    /// This record needs a contribution that its giver has deleted.
    Forgotten(Timestamp),
    /// The digests of results that other groups must have too.
    Summed(Vec<PairSum>),
    /// The answer to a front's inquiry.
    Informed(ReadId, Value),
    /// Nothing is left of the replica.
    Deleted,
    /// These costly transactions have touched so many bytes.
    Priced(Vec<(Timestamp, u64)>),
}

/// What a checker sees of a step of a host.
#[derive(Clone, Copy, Debug)]
pub enum Seen<'a> {
    /// The node of a group takes an input, other than a frame.
    Input(NodeId, GroupId, &'a Input),
    /// The node of a group has ended a step with these effects. The root group's comes last.
    Step(GroupId, &'a Node, &'a [Effect]),
    /// The host takes an input.
    HostInput(NodeId, &'a HostInput),
    /// The host has ended a step.
    HostStep(NodeId, &'a HostEffects),
    /// The node of a group has started again with nothing but its decrees, because its replica
    /// begins or ends.
    Anew(GroupId, &'a Node),
}
