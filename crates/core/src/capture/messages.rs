//! What an administrator asks a node about recent calls, and what the node answers.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use super::captured::Capture;
use super::inputs::{Found, Read};
use crate::encoding::{Decode, Encode};
use crate::id::{GroupId, IdPrefix, TransactionId};
use crate::time::Timestamp;
use crate::transaction::{Abort, Outcome, ThunkId};

#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub enum CaptureRequest {
    /// Lists the attempts of a transaction that the node can capture.
    Find(TransactionId),
    /// Lists up to so many of the program's latest calls, see [`choose_latest`].
    Latest(usize),
    /// Lists the panics whose captures the node keeps.
    Panics,
    /// Asks for the capture of a record that the node has listed.
    Capture(Timestamp),
    /// Reads one group just below a record, with the rows that had expired by then.
    Read {
        below: Timestamp,
        group: GroupId,
        read: Read,
    },
    /// Lists the recent records whose ids begin like this.
    Complete(IdPrefix),
}

#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub enum CaptureResponse {
    Listed(Vec<Listed>),
    Panics(Vec<CapturedPanic>),
    Captured(Box<Capture>),
    Found(Found),
    /// Why this node cannot answer, in words. Another one may.
    Failed(String),
}

/// A record that a node can capture.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Listed {
    pub timestamp: Timestamp,
    /// The id that its caller knows.
    pub id: TransactionId,
    pub thunk: ThunkId,
}

/// A transaction that has panicked, and whose capture a node keeps.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[non_exhaustive]
pub struct CapturedPanic {
    /// Its id.
    pub id: TransactionId,
    /// Its timestamp.
    pub timestamp: Timestamp,
    /// The thunk that was called.
    pub thunk: ThunkId,
    /// The panic's message, which may quote users' data.
    pub message: String,
}

#[doc(hidden)]
impl CapturedPanic {
    /// `None` unless the outcome is a panic.
    pub fn of(id: TransactionId, timestamp: Timestamp, thunk: &ThunkId, outcome: &Outcome) -> Option<Self> {
        let Outcome::Aborted(Abort::Panicked { message, .. }) = outcome else {
            return None;
        };
        Some(Self {
            id,
            timestamp,
            thunk: thunk.clone(),
            message: message.clone(),
        })
    }
}

/// Chooses up to `count` calls: the latest of each thunk, then the one before of each, and so on.
/// So a busy thunk does not crowd out the others. The result is ascending, since the oldest rows
/// are the first to be collected.
pub fn choose_latest(mut calls: Vec<Listed>, count: usize) -> Vec<Listed> {
    calls.sort_by_key(|call| Reverse(call.timestamp));
    calls.dedup_by_key(|call| call.timestamp);
    let mut later_calls = BTreeMap::<ThunkId, usize>::new();
    let mut ranked = Vec::new();
    for call in calls {
        let rank = later_calls.entry(call.thunk.clone()).or_default();
        ranked.push((*rank, call));
        *rank += 1;
    }
    ranked.sort_by_key(|(rank, _)| *rank);
    let mut chosen = Vec::from_iter(ranked.into_iter().take(count).map(|(_, call)| call));
    chosen.sort_by_key(|call| call.timestamp);
    chosen
}
