//! What was seen of one run in addition to its history: the transaction behind each id, the
//! answers, and the snapshots that clients read.

use std::collections::{BTreeMap, BTreeSet};

use plimsoll::id::TransactionId;
use plimsoll::key::{Key, KeyRange};
use plimsoll::query::{Query, Scan};
use plimsoll::time::{Hlc, Timestamp};
use plimsoll_core::record::Submitted;
use plimsoll_core::transaction::Transaction;

use super::state::Entries;
use super::timetable::Departure;
use crate::client::Reply;
use crate::port::{Action, Answer, RequestBody};

/// The observations of one run.
#[derive(Default)]
pub(super) struct Seen {
    /// The poison calls that were skipped.
    pub(super) skipped: BTreeSet<Timestamp>,
    /// Every transaction that was sent, by its id.
    pub(super) submitted: BTreeMap<TransactionId, Sent>,
    /// The transactions of thunks that each client sent, oldest first.
    pub(super) by_client: BTreeMap<usize, Vec<TransactionId>>,
    /// The transactions that clients began, in the order of time. A staged one is there once.
    pub(super) departures: Vec<Departure>,
    /// The answers to transactions, as far as their clients got any.
    pub(super) replies: BTreeMap<TransactionId, Reply>,
    /// The snapshots that clients have read.
    pub(super) sights: Vec<Sight>,
    /// The id of each record that any replica has evaluated.
    pub(super) positions: BTreeMap<Timestamp, TransactionId>,
    /// The records that nodes have made or marked. Two records of one id may differ.
    pub(super) records: BTreeMap<Timestamp, Transaction>,
    /// Where the last transaction of the set-up took effect. Invariants hold from there on.
    pub(super) prepared: Option<Timestamp>,
}

/// What was sent as a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Sent {
    /// A thunk of the kit.
    Call(Submitted),
    /// A built-in transaction that cancels another one unless that has an outcome.
    Resolve { target: TransactionId },
}

/// The whole database as a client or replica saw it.
pub(super) struct Sight {
    /// Which client or replica saw it, in words.
    pub(super) whose: String,
    pub(super) at: Hlc,
    pub(super) entries: Entries,
}

impl Seen {
    /// Notes what clients are about to send.
    pub(super) fn note(&mut self, actions: &[Action]) {
        for action in actions {
            let Action::Send { request, .. } = action else { continue };
            let (id, submitted) = match &request.body {
                RequestBody::Submit { id, call } => (*id, Sent::Call(call.clone())),
                RequestBody::Resolve { id, target } => (*id, Sent::Resolve { target: *target }),
                RequestBody::Status { .. } | RequestBody::Read { .. } => continue,
            };
            let is_thunk = matches!(submitted, Sent::Call(_));
            if self.submitted.insert(id, submitted).is_none() && is_thunk {
                self.by_client.entry(request.client).or_default().push(id);
            }
        }
    }
}

/// A query for everything.
pub(super) fn everything() -> Query {
    Query::scan(Scan::forward(KeyRange::from(Key::default()), usize::MAX))
}

/// The entries that such a query found.
pub(super) fn entries_of(answer: Answer) -> Entries {
    answer.ranges.into_iter().flatten().collect()
}
