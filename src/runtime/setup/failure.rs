//! The errors of opening a database.

use std::io;
use std::path::PathBuf;

use crate::net;
use crate::runtime::handle::error::{ReadError, Unavailable};
use plimsoll_core::groups::GroupsError;
use plimsoll_core::id::NodeId;
use plimsoll_core::thunk::RegistryError;
use plimsoll_core::transaction::ThunkId;
use plimsoll_protocol::config::InvalidProfile;
use plimsoll_store::StoreError;

/// Why a database was not opened. Nothing runs, and existing data is as it was.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum OpenError {
    /// There cannot be this many replicas.
    #[error("a database needs 1 to {limit} replicas, not {count}; choose an odd number such as 1, 3 or 5")]
    Replicas {
        /// How many were asked for.
        count: u32,
        /// How many there can be.
        limit: usize,
    },
    /// A registered table does not fit what is stored.
    #[error("table {table} is refused: {why}")]
    Table {
        /// The table.
        table: &'static str,
        /// What is wrong, and what to do.
        why: String,
    },
    /// The program cannot read the arguments of waiting jobs or actions.
    #[error("the program is refused: {0}")]
    Jobs(String),
    /// A node is named twice among the first members.
    #[error("{0} is listed twice; list each initial member once")]
    Twice(NodeId),
    /// The folder holds another number of replicas.
    #[error("{} holds a database of {found} replicas, not {asked}; open it with {found}, or copy it into one of {asked} with `Plimsoll::rebuild`", folder.display())]
    OtherReplicas {
        /// The folder.
        folder: PathBuf,
        /// How many there are.
        found: usize,
        /// How many were asked for.
        asked: usize,
    },
    /// The groups or their rules are not possible.
    #[error(transparent)]
    Groups(#[from] GroupsError),
    /// The folder was made with another number of groups, or with other rules.
    #[error(
        "{} was created with `groups({found})`, and {}; open it with its original groups and rules. To change them, \
         run `plimsoll rebuild --groups`",
        folder.display(),
        difference.as_deref().unwrap_or("its keys were placed by other rules")
    )]
    OtherGroups {
        /// The folder of a replica.
        folder: PathBuf,
        /// How many groups it has.
        found: u32,
        /// The first difference between its map and the one that was asked for, in words. None if
        /// the replica has not flushed its map.
        difference: Option<String>,
    },
    /// The folder of a replica is gone. It may have held the only copy of acknowledged data.
    #[error(
        "{}: this replica's data directory is missing, with the writes that it acknowledged; move it back, or \
         rebuild the database from its other replicas, or restore it from a copy that was taken while the database \
         was closed, which loses all that was written since",
        folder.display()
    )]
    ReplicaLost {
        /// Its folder.
        folder: PathBuf,
    },
    /// A cluster was to begin in a folder that belongs to one already.
    #[error("{}: already belongs to a cluster; choose an empty directory", folder.display())]
    HasBegun {
        /// The folder.
        folder: PathBuf,
    },
    /// A node was to be opened in a folder that belongs to no cluster, and no other node answered.
    #[error(
        "{}: belongs to no cluster, and no peer reported one; for a new cluster, create the data directories with \
         `plimsoll init` (or `Plimsoll::begin`); to join one, list a running peer",
        folder.display()
    )]
    NoCluster {
        /// The folder.
        folder: PathBuf,
    },
    /// The data directory is empty, and the cluster is at a level that this release cannot join.
    #[error(
        "cannot join the cluster of {peer}, which runs an earlier release of Plimsoll below level 6; stop every node \
         of an earlier release, and start it with this release"
    )]
    OutdatedPeer {
        /// The peer that has answered.
        peer: NodeId,
    },
    /// There is no replica in the folder that was to be repaired or compacted.
    #[error(
        "{}: holds no replica; give a node's data directory, or `replica-N` in that of an embedded database",
        folder.display()
    )]
    NoReplica {
        /// The folder.
        folder: PathBuf,
    },
    /// A node was to be opened in the folder of an embedded database.
    #[error(
        "{}: belongs to an embedded database; make data directories for nodes from it with `plimsoll rebuild`",
        folder.display()
    )]
    Embedded {
        /// The folder.
        folder: PathBuf,
    },
    /// The program has changed, and the results of some transactions of a thunk may be lost.
    #[error(
        "{0}: thunk {thunk} was edited or may have been, and some of its results are not on disk, as after a power \
         cut, so the new code could change acknowledged transactions; open and shut down the database once with the \
         earlier executable. To accept that those results may change instead, run `plimsoll repair --trust-code {0}`",
        folder.display()
    )]
    Edited {
        /// The folder of a replica.
        folder: PathBuf,
        /// The thunk.
        thunk: ThunkId,
    },
    /// The folder was written by the first release, and cannot be migrated where it is.
    #[error("{}: has format 1, and was not migrated: {reason}", folder.display())]
    FirstFormat {
        /// The folder.
        folder: PathBuf,
        /// Why, and what to do.
        reason: String,
    },
    /// A database was not [rebuilt](crate::Plimsoll::rebuild), or not completely.
    #[error("{}: {reason}", folder.display())]
    NotRebuilt {
        /// The folder that is at fault.
        folder: PathBuf,
        /// Why, and what to do.
        reason: String,
    },
    /// A replica's store cannot be opened.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// A rebuild would perhaps lack transactions that were acknowledged, for this reason.
    #[error(
        "nothing was written, because acknowledged transactions may be lost: {0}; give the directories of more \
         members, or go on with `--accept-loss` or `Rebuild::accept_loss`"
    )]
    MayLose(String),
    /// A thunk cannot be registered.
    #[error(transparent)]
    Registry(#[from] RegistryError),
    /// A node was to be opened without a folder for its files.
    #[error("the node has no data directory; set one with `folder`")]
    NoFolder,
    /// An embedded database was not told where to keep its data.
    #[error(
        "the database has no data directory; add `.folder(\"data\")` to its builder, or `.in_memory()` if its data \
         need not outlive it"
    )]
    NoStorage,
    /// Tokio's clock is paused, so every wait for the database's threads would time out at once.
    #[error(
        "tokio's clock is paused, but the database runs in real time; remove `start_paused` or `time::pause`, or \
         test in virtual time with `plimsoll_sim::Kit`"
    )]
    PausedClock,
    /// A node was to be opened with the certificate of a client.
    #[error("these are a client's credentials; a node needs its own (`plimsoll certs node`)")]
    NotANode,
    /// A database elsewhere was to be opened without the address of a node.
    #[error("no node was given; add at least one with `node`")]
    NoNode,
    /// The time constants contradict each other.
    #[error(transparent)]
    Profile(#[from] InvalidProfile),
    /// The network cannot be used.
    #[error(transparent)]
    Network(#[from] net::EndpointError),
    /// It was opened outside of a tokio runtime.
    #[error(transparent)]
    NoRuntime(#[from] Unavailable),
    /// The machine cannot start the threads.
    #[error("cannot start the replica's threads: {0}")]
    Threads(#[from] io::Error),
    /// The replicas were started, but nothing could be read.
    #[error("the database was not opened, because the replicas do not answer its first read: {0}")]
    NoAnswer(#[source] ReadError),
    /// The memory budget is too small.
    #[error("a memory budget of {bytes} bytes is too small; it must be at least {} MiB", least >> 20)]
    Memory {
        /// The budget.
        bytes: usize,
        /// The least one for so many replicas.
        least: usize,
    },
    /// The build for which the node is to stand in has no such id, or this program's `rand` or
    /// Arrow cannot stand in for the one with which records were logged.
    #[error("cannot stand in for {id:?}: {why}")]
    Build {
        /// What was given.
        id: String,
        /// What is wrong with it.
        why: &'static str,
    },
}
