//! What a capture holds.

use std::collections::BTreeMap;
use std::fmt;

use super::inputs::{Found, Inputs, Read};
use crate::encoding::{Decode, Encode};
use crate::groups::{GroupMap, GroupSet, Route};
use crate::id::{GroupId, TransactionId};
use crate::key::{Key, Value};
use crate::time::Timestamp;
use crate::transaction::{Footprint, Outcome, ThunkId, Transaction};

/// All inputs of one transaction, and its result: the thunk, its arguments, time and random seed,
/// the rows that it read, and its outcome and writes. [`replay`](Capture::replay) repeats it
/// without a database, and `Display` explains it.
///
/// A capture holds users' data, including all arguments.
// The order of the fields is the format of a saved capture.
#[derive(Clone, PartialEq, Eq, Encode, Decode)]
pub struct Capture {
    pub(super) transaction: Transaction,
    pub(super) timestamp: Timestamp,
    pub(super) program: CapturedProgram,
    /// The [rows](GroupMap::rows) of the map of the record's time; none without groups.
    pub(super) group_map: Vec<Value>,
    pub(super) inputs: Inputs,
    /// The keys and ranges that the thunk has read. The inputs hold some more, for edited code.
    pub(super) read: Footprint,
    /// The outcome that the database has for the id.
    pub(super) outcome: Outcome,
    pub(super) writes: BTreeMap<Key, Option<Value>>,
    /// Whether the run that made this capture has ended like the first one.
    pub(super) is_repeated: bool,
}

/// What other builds need to know of the one that has run the call.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub(super) struct CapturedProgram {
    /// The signature of the type of the arguments, if that can be compared.
    pub(super) signature: Option<u64>,
    pub(super) arguments_by_name: Option<Value>,
    pub(super) output_by_name: Option<Value>,
    pub(super) finds_keys: bool,
    /// Whether its code could use only what it had registered.
    pub(super) is_sealed: bool,
}

impl Capture {
    /// The id of the transaction, as its caller knows it.
    pub fn id(&self) -> TransactionId {
        self.transaction.first_id()
    }

    /// The thunk that was called.
    pub fn thunk(&self) -> &ThunkId {
        &self.transaction.call.thunk
    }

    /// The timestamp of the transaction.
    pub fn timestamp(&self) -> Timestamp {
        self.timestamp
    }

    /// How the transaction has ended in the database.
    pub fn outcome(&self) -> &Outcome {
        &self.outcome
    }

    /// What the transaction has written; `None` deletes the key. Empty if it aborted.
    pub fn writes(&self) -> &BTreeMap<Key, Option<Value>> {
        &self.writes
    }

    pub(super) fn map(&self) -> Option<GroupMap> {
        GroupMap::from_rows(self.group_map.iter())
    }
}

#[doc(hidden)]
impl Capture {
    pub fn transaction(&self) -> &Transaction {
        &self.transaction
    }

    /// The id of the record, which differs from the caller's for a later attempt.
    pub fn record_id(&self) -> TransactionId {
        self.transaction.id
    }

    /// Whether the thunk has ended as it did the first time, when it was run for this capture.
    pub fn is_repeated(&self) -> bool {
        self.is_repeated
    }

    /// The groups that must answer a read.
    pub fn groups_of(&self, read: &Read) -> Vec<GroupId> {
        let Some(map) = self.map() else {
            return vec![GroupId::ROOT];
        };
        let groups = match read {
            Read::Key(key) => GroupSet::default().with(map.owner(key)),
            Read::Range(range, _) => map.owners(range),
            // Every group has the catalog, and one that has run the thunk has lately been up.
            Read::CatalogKey(_) | Read::CatalogRange(_) => {
                Route::runners(&self.transaction, &map).iter().take(1).collect()
            }
        };
        groups.iter().collect()
    }

    /// Adds what [those groups](Self::groups_of) have found.
    pub fn add(&mut self, read: Read, parts: Vec<Found>) {
        self.inputs.add(read, parts);
    }
}

/// Names the call, and shows none of its data.
impl fmt::Debug for Capture {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut fields = f.debug_struct("Capture");
        fields.field("id", &self.id()).field("thunk", self.thunk());
        fields.finish_non_exhaustive()
    }
}
