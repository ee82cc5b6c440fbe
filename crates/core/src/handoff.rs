//! What the protocol core and an executor hand to each other: batches to evaluate, their results,
//! and pieces of snapshots.
//!
//! Neither of the two modules names the other. Both re-export the parts of this module that belong
//! to their interface.

use std::sync::Arc;

use crate::encoding::{Decode, Encode};
use crate::groups::{Contribution, Given, GroupSet};

use crate::id::Epoch;
use crate::lattice::Digest;
use crate::time::{Hlc, Timestamp};
use crate::transaction::{Record, Settlement, ThunkId};

/// Records to evaluate, in timestamp order.
#[derive(Clone, Debug, PartialEq)]
pub struct Batch {
    /// The records, each with its timestamp; ascending.
    pub records: Vec<(Timestamp, Arc<Record>)>,
    /// The evaluated bound once the batch is done. No other record at or below it exists or ever
    /// will.
    pub upto: Hlc,
}

/// What the executor reports of a batch, or of its next slice.
#[derive(Clone, Debug, PartialEq)]
pub struct Evaluated {
    /// The batch's `upto`. If it is lower and nothing is `blocked`, the rest of the batch stays
    /// with the executor, and further reports follow.
    pub upto: Hlc,
    /// How the records of the batch ended, in order.
    pub settlements: Vec<Settlement>,
    /// The digests at the boundaries that the batch passed, ascending.
    pub digests: Vec<Digest>,
    /// How far the versions are durable (or cannot be lost), at most `upto`.
    pub flushed: Hlc,
    /// A thunk that is not registered here. The executor stopped before the first record that needs
    /// it, and `upto` lies below that record.
    pub blocked: Option<ThunkId>,
}

impl Evaluated {
    /// Whether this is the last report of the batch with this bound.
    pub fn ends(&self, upto: Hlc) -> bool {
        self.upto >= upto || self.blocked.is_some()
    }
}

/// How far a replica may have evaluated and reported outcomes, in this run and in earlier ones.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Encode, Decode)]
pub struct Reach {
    /// Every record at or below this bound may have been evaluated.
    pub upto: Hlc,
    /// Some of these records that were certainly never evaluated, ascending.
    pub except: Vec<Timestamp>,
}

impl Reach {
    /// Whether `record` may have been evaluated.
    pub fn covers(&self, record: Timestamp) -> bool {
        record.hlc <= self.upto && self.except.binary_search(&record).is_err()
    }

    /// Makes this cover what `other` covers, too.
    pub fn join(&mut self, other: &Self) {
        self.except.retain(|record| !other.covers(*record));
        self.except
            .extend(other.except.iter().filter(|record| record.hlc > self.upto));
        self.upto = self.upto.max(other.upto);
    }
}

/// "Send me a piece of a snapshot."
#[derive(Clone, Debug, PartialEq, Eq, Hash, Encode, Decode)]
pub struct SnapshotRequest {
    /// The sender's epoch. A receiver in a later epoch sends decrees first, because a snapshot may
    /// only reach into an epoch that its receiver knows.
    pub epoch: Epoch,
    /// The sender has evaluated up to here. It cannot use a snapshot at or below this bound.
    pub above: Hlc,
    /// The bound of the checkpoint of which the sender has pieces; none if it has no pieces.
    pub bound: Option<Hlc>,
    /// Where the next piece that it needs begins, as drivers write it. Empty: at the beginning.
    pub cursor: Vec<u8>,
}

/// How many pieces of a snapshot may be on their way to one node.
pub const PIECES_IN_FLIGHT: usize = 8;

/// The result of adding a piece of a checkpoint.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ChunkTaken {
    /// The piece is there, perhaps since earlier, and more pieces are needed.
    More {
        /// The bound of the checkpoint.
        bound: Hlc,
        /// Where the piece that is needed now begins, as the driver writes it.
        next: Vec<u8>,
    },
    /// All pieces are there, and they make the checkpoint that they name.
    Complete {
        /// Its bound.
        bound: Hlc,
    },
    /// The piece is of no use. Everything that had come before it was discarded.
    Refused,
}

/// A contribution that a group has just made.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Gift {
    /// The record.
    pub at: Timestamp,
    /// The groups that wait for it.
    pub receivers: GroupSet,
    /// The contribution.
    pub contribution: Arc<Contribution>,
}

impl Gift {
    /// What a receiver is told.
    pub fn given(&self) -> Given {
        Given::Present(Arc::clone(&self.contribution))
    }
}
