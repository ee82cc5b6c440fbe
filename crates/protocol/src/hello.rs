//! The hello, with which every frame begins: the sender's history, storage and run, and what its
//! clocks show.
//!
//! A [`Hello`] says everything about its sender, so frames may be lost, repeated and reordered.
//! `peers` decides whether the sender is the node that it claims to be. `cluster_time` derives the
//! time. See `docs/internals/protocol.md#node-identity`. Tests: `tests/identity.rs`.

use std::fmt;

use plimsoll_core::encoding::{Decode, Encode};
use xxhash_rust::xxh3::xxh3_64;

use super::SyncMark;
use super::config::Membership;
use super::decree::Decree;
use plimsoll_core::codec::encode_plain;
use plimsoll_core::id::{Epoch, GenesisId, NodeId, StorageId};
use plimsoll_core::time::{Hlc, Monotonic, WallTime};

/// A hash over a whole history of decrees. Two nodes in one epoch have the same value exactly if
/// the same decrees have led both there, except for collisions of a 64-bit hash.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Encode, Decode)]
pub struct Chain(pub(super) u64);

impl Chain {
    /// The history with this hash.
    pub const fn from_bits(bits: u64) -> Self {
        Self(bits)
    }

    /// The history of the first epoch, which holds the founding of the cluster and its first
    /// members.
    pub(crate) fn of_genesis(genesis: GenesisId, first: &Membership) -> Self {
        Self::hashed(&(genesis, &first.members, &first.coordinators))
    }

    /// The history of the epoch that `decree` begins. `self` must be the history of the epoch that
    /// it ends.
    #[must_use]
    pub(crate) fn followed_by(self, decree: &Decree) -> Self {
        Self::hashed(&(self, decree))
    }

    fn hashed(what: &impl Encode) -> Self {
        let mut bytes = Vec::new();
        encode_plain(what, &mut bytes);
        Self(xxh3_64(&bytes))
    }
}

impl fmt::Display for Chain {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

/// One run of a node's process on one storage.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
pub struct Run {
    /// Counts the starts of the storage, from 1. The run says nothing before this number is
    /// durable.
    pub number: u64,
    /// Drawn at random at each start. Two processes that start from copies of one folder have the
    /// same number and different sessions.
    pub session: u64,
}

/// The first message of every frame. It identifies the sender, shows its clocks, and says how it
/// takes the receiver.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Encode, Decode)]
pub struct Hello {
    /// The history of the first epoch. If the receiver's is another one, the two belong to
    /// different clusters, even if their certificates are valid.
    pub genesis: Chain,
    /// The epoch that the sender is in.
    pub epoch: Epoch,
    /// The history of that epoch. If the receiver knows the epoch with another history, it takes
    /// nothing from the sender.
    pub chain: Chain,
    /// The sender's storage, which stays the same for as long as the node exists.
    pub storage: StorageId,
    /// The sender's run.
    pub run: Run,
    /// The last mark in the log with which the run began. No earlier run has told any node of a
    /// write under a later mark.
    pub began: SyncMark,
    /// The last mark that was durable when the frame was made. No promise, acknowledgement or vote
    /// in the frame depends on a later one.
    pub written: SyncMark,
    /// What the sender's wall clock showed when the frame was made, unless the sender doubts that
    /// clock and keeps to the cluster's time.
    pub wall: WallTime,
    /// What its monotonic clock showed then. Only the sender can interpret it.
    pub sent: Monotonic,
    /// How the sender takes the receiver.
    pub reception: Reception,
}

/// How the sender of a frame takes its receiver.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Encode, Decode)]
pub enum Reception {
    /// The sender has not heard the receiver yet, or its note of the receiver is not durable yet.
    Unheard,
    /// The receiver is the node that it claims to be, and the sender's note of that is durable.
    Taken {
        /// The run that was heard last. Another run of the receiver concludes nothing from this.
        run: Run,
        /// What that run's monotonic clock showed in the hello that was heard last.
        sent: Monotonic,
        /// How long ago the sender heard it, in microseconds.
        held_us: u64,
    },
    /// The sender uses nothing that the receiver says.
    Refused {
        /// The run that is refused. Another run of the receiver concludes nothing from this.
        run: Run,
        /// Why.
        why: Unwelcome,
    },
}

/// Why a node takes nothing from another one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, thiserror::Error, Encode, Decode)]
#[non_exhaustive]
pub enum Unwelcome {
    /// The two nodes belong to two clusters under one certificate authority.
    #[error(
        "it belongs to another cluster (genesis {found}, expected {own}); start it with the data directory that \
         `plimsoll init` created for this cluster, or with an empty one"
    )]
    Genesis {
        /// The history of the first epoch here.
        own: Chain,
        /// That of the node.
        found: Chain,
    },
    /// The two nodes belong to one cluster, whose parts have decided different decrees.
    #[error(
        "its history diverged at {epoch} (split brain: two parts of the cluster decided separately); stop the part \
         that you do not want to keep, and replace its nodes with new ones, which loses what that part has committed"
    )]
    History {
        /// The first epoch that is known to differ.
        epoch: Epoch,
    },
    /// The node's disk was lost or replaced.
    #[error(
        "its data directory is not the one that the cluster knows, so writes that it acknowledged are lost; replace \
         it with a node that has a new id (`plimsoll member replace`)"
    )]
    Storage {
        /// The storage with which it was first met.
        known: StorageId,
        /// The storage with which it comes now.
        found: StorageId,
    },
    /// An older copy of the node's folder was restored, or the last write to its log was damaged.
    #[error(
        "its data directory is an older copy: it ends at write {}, but the node had reported write {}; put the \
         latest data directory back, or replace the node with one that has a new id (`plimsoll member replace`)",
        began.0,
        written.0
    )]
    Restored {
        /// The last mark in the folder.
        began: SyncMark,
        /// The last mark that the node is known to have told of.
        written: SyncMark,
    },
    /// Another process has started later from the same storage.
    #[error(
        "its data directory is out of date: this is incarnation {run}, but incarnation {latest} has been seen, so a \
         copy is running elsewhere or an older copy was restored; keep only the newest copy"
    )]
    Superseded {
        /// The run that is refused, by its number.
        run: u64,
        /// The latest one that was met.
        latest: u64,
    },
    /// Two processes have started from copies of one folder.
    #[error(
        "it is running twice, from copies of one data directory; stop one process permanently and restart the other"
    )]
    Twice,
}

impl Unwelcome {
    /// Whether the node that refuses belongs to the same cluster.
    pub(crate) fn is_of_one_cluster(&self) -> bool {
        !matches!(self, Self::Genesis { .. })
    }

    /// Whether another process runs on the same storage, so that this one must stop.
    pub(crate) fn is_of_two_processes(&self) -> bool {
        matches!(self, Self::Superseded { .. } | Self::Twice)
    }
}

/// What a node remembers of a peer over restarts, and tells all other nodes. It is in the log
/// before the node uses anything that the peer says.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Encode, Decode)]
pub struct Acquaintance {
    /// The peer.
    pub node: NodeId,
    /// The storage with which it was first met.
    pub storage: StorageId,
    /// When that was. If two storages come under one node id, the one that any node met first
    /// counts.
    pub met: Hlc,
    /// Its latest run.
    pub run: Run,
    /// The last mark in the log with which that run began.
    pub began: SyncMark,
    /// The last mark that the peer has told of, up to about a second ago.
    pub written: SyncMark,
}

impl Acquaintance {
    /// Joins two notes of one storage. If a later run lacks a write that an earlier run had told
    /// of, it runs on an older copy of the storage. A node that accepted that run did not know of
    /// the write.
    #[must_use]
    pub fn joined(self, other: Self) -> Self {
        let (earlier, later) = if other.run.number < self.run.number {
            (other, self)
        } else {
            (self, other)
        };
        let is_copy = later.run.number > earlier.run.number && later.began < earlier.written;
        let (run, began) = match is_copy || later.run.number == earlier.run.number {
            true => (earlier.run, earlier.began),
            false => (later.run, later.began),
        };
        Self {
            met: earlier.met.min(later.met),
            run,
            began,
            written: if is_copy {
                earlier.written
            } else {
                earlier.written.max(later.written)
            },
            ..self
        }
    }
}
