//! What the database stores of a feed, apart from its markers.

use std::cmp::Ordering;
use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::keys::{FeedName, marker};
use crate::codec::{decode_plain, encode_plain};
use crate::encoding::{Decode, Encode};
use crate::key::{Key, Value};
use crate::time::Hlc;

/// The first marker that is not consumed. A round is read group by group, and the next one is open.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Encode, Decode, Serialize, Deserialize)]
pub struct Progress {
    pub round: u64,
    pub group: u8,
    pub hash: u128,
}

impl Progress {
    pub fn start_of(round: u64) -> Self {
        Self {
            round,
            group: 1,
            hash: 0,
        }
    }

    pub fn open_round(self) -> u64 {
        self.round + 1
    }

    /// The key below which the markers of a group are consumed. They begin with `prefix`.
    pub fn bound_in(self, group: u8, prefix: &Key) -> Key {
        match group.cmp(&self.group) {
            Ordering::Less => marker(prefix, self.open_round(), 0),
            Ordering::Equal => marker(prefix, self.round, self.hash),
            Ordering::Greater => marker(prefix, self.round, 0),
        }
    }
}

/// Two consumers can both get a batch at one position, and the snapshot tells those apart.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
pub struct BatchId {
    pub generation: u64,
    /// The batches of a generation are counted from 1.
    pub position: u64,
    pub snapshot: Hlc,
}

/// How far the consumer of a feed has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
pub struct FeedState {
    pub generation: u64,
    pub groups: u8,
    pub acknowledged: Option<BatchId>,
    pub progress: Progress,
    /// The time of the consumer's last transaction.
    pub renewed: Hlc,
}

impl FeedState {
    pub fn next_position(&self) -> u64 {
        self.acknowledged.map_or(1, |last| last.position + 1)
    }

    /// Whether this batch is the next to be acknowledged.
    pub fn awaits(&self, batch: BatchId) -> bool {
        (batch.generation, batch.position) == (self.generation, self.next_position())
    }
}

/// The feeds of one table by their names.
pub fn states_in(stored: Option<&Value>) -> BTreeMap<String, FeedState> {
    stored.and_then(decoded).unwrap_or_default()
}

/// What the executor of one group knows of a feed.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Tracker {
    pub name: FeedName,
    pub group: u8,
    pub state: FeedState,
    /// The rows deleted since the last renewal. Only their markers can outnumber the table's rows.
    pub deletions: u64,
    /// Whether the group has dropped the markers, so that the consumer must start over.
    pub has_lapsed: bool,
}

/// How a consumer's transaction changes a tracker.
#[derive(Debug, Encode, Decode)]
pub enum TrackerOrder {
    Begin(Tracker),
    /// It does not revive one that has lapsed.
    Renew(Tracker),
    /// Whichever of these leads to this state, unless the group has a later one. Only the executor
    /// can tell, because no thunk sees its tracker.
    Follow(Tracker),
}

pub fn encoded(value: &impl Encode) -> Value {
    let mut bytes = Vec::new();
    encode_plain(value, &mut bytes);
    Value::new(bytes)
}

pub fn decoded<T: Decode<()>>(stored: &Value) -> Option<T> {
    decode_plain(stored.as_bytes()).ok()
}
