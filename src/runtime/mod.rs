//! Real nodes: the machines of [`driver`](crate::driver) with threads, clocks, files and entropy
//! around them.
//!
//! Each replica has six threads. One steps the engine and wakes it in
//! time, one writes the log, one evaluates, one flushes, one reads and serves snapshots, and one
//! makes dry runs. Further threads run query functions, and help to evaluate what takes long.
//! The threads talk through
//! channels and decide nothing: they carry out what the machines want. A thread that panics stops
//! its replica: the other replicas get no more frames from it, and its callers get an error.
//!
//! A [`Plimsoll`] is a handle on a database. It is the same wherever the replicas are:
//!
//! - all in this process, in memory or in a folder: [`Plimsoll::builder`];
//! - one in this process and the others elsewhere: [`Plimsoll::node`];
//! - all elsewhere: [`Plimsoll::remote`]. Each replica is then called over the network.
//!
//! A [`Watch`] follows what is committed. A [`Snapshot`] stays as it was. Tests:
//! `tests/embedded.rs`, `tests/reads.rs`, `tests/watch.rs`, `tests/nodes.rs`, `tests/table/`,
//! `tests/staged/`.

#[cfg(feature = "fuzzing")]
#[doc(hidden)]
pub mod fuzzing;
mod handle;
mod mail;
mod offline;
mod open;
mod process;
mod remote;
mod renamed;
mod server;
mod setup;
mod threads;
mod time;

pub use handle::catalog::{IndexCheck, TableError};
pub use handle::database::{Committed, Plimsoll, Rows};
pub use handle::dry_run::DryRun;
pub use handle::error::{
    ChangeMembersError, DryRunError, QueryError, ReadError, ResolveError, StagedError, SubmitError, Unavailable,
    Uncertain, WatchError,
};
pub use handle::live::Live;
pub use handle::plan::DeployPlan;
pub use handle::query::Answered;
#[doc(hidden)]
pub use handle::report::{BuildStatus, NodeReport};
pub use handle::snapshot::{Entries, Snapshot, TableRows};
pub use handle::staged::StagedCommitted;
pub use handle::standing::Members;
pub use handle::watch::{Batch, Watch};
pub use offline::rebuild::{Rebuild, Rebuilt};
pub use offline::repair::{Compacted, Repaired};
pub use open::builder::Builder;
pub use open::cluster::ClusterBuilder;
pub use open::connect::RemoteBuilder;
pub use open::node::NodeBuilder;
pub use plimsoll_core::internal::healing::HealingStatus;
#[doc(hidden)]
pub use process::ProcessStatus;
pub use setup::failure::OpenError;

#[allow(deprecated, reason = "programs of the first release name them")]
pub use renamed::{ChangeFailed, DryRunFailed, ReadFailed, ResolveFailed};

pub use crate::driver::{CodeStatus, Distant, GroupStatus, Latencies, Queue, Queues, Refusals, ReplicaStatus, Stages};
#[doc(hidden)]
pub use crate::driver::{GroupLoad, Health};
pub use crate::protocol::Trace;
