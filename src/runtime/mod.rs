//! The runtime: threads, clocks, files and entropy around the state machines of the core.
//!
//! A [`Plimsoll`] is a handle on a database, and has the same methods wherever the replicas are:
//!
//! - all in this process, in memory or in a data directory: [`Plimsoll::builder`];
//! - one in this process, as a node of a cluster: [`Plimsoll::node`];
//! - all in other processes, which it calls over the network: [`Plimsoll::remote`].
//!
//! Each replica has an event loop that steps its engine, and a thread each to write the log, to
//! evaluate, to flush, and to serve reads and snapshots. A pool runs queries and dry runs, and
//! helper threads evaluate slow transactions. These threads talk through channels, and carry out
//! what the core's state machines decide. The runtime itself decides whether a changed program may
//! start and when a failed index build is repeated, so the simulator does not cover those.
//!
//! A panic in a thunk only aborts its transaction. Any other panic in one of these threads stops
//! the replica: its peers get no more frames from it, and its callers get an error.
//!
//! A [`Watch`] follows what is committed. A [`Snapshot`] stays as it was. Tests:
//! `tests/embedded.rs`, `tests/reads.rs`, `tests/watch.rs`, `tests/nodes.rs`, `tests/table/`,
//! `tests/staged/`.

mod descriptors;
#[cfg(feature = "fuzzing")]
pub mod fuzzing;
pub(crate) mod handle;
mod mail;
mod offline;
mod open;
pub(crate) mod process;
mod remote;
mod server;
mod setup;
mod threads;
mod time;

pub use handle::actions::{ActionWorker, WorkerError};
pub use handle::catalog::TableError;
pub use handle::consume::{FeedBatch, FeedConsumer, FeedError};
pub use handle::database::{Committed, Plimsoll, Rows};
pub use handle::dry_run::DryRun;
pub use handle::error::{
    ChangeMembersError, DryRunError, QueryError, ReadError, ResolveError, StagedError, SubmitError, Unavailable,
    Uncertain, WatchError,
};
pub use handle::index_check::IndexCheck;
pub use handle::live::Live;
pub use handle::plan::DeployPlan;
pub use handle::query::Answered;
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
pub use setup::failure::OpenError;

// What the signatures above need of the private crates.
pub use plimsoll_core::codec::{DecodeError, EncodeError, Kind};
pub use plimsoll_core::groups::SeatingError;
pub use plimsoll_core::lattice::Digest;
pub use plimsoll_core::thunk::Level;
pub use plimsoll_core::transaction::{Content, Settlement};
pub use plimsoll_engine::client::NotSubmitted;
pub use plimsoll_engine::engine::{
    CodeStatus, Distant, GroupStatus, HealingStatus, Latencies, Queue, Queues, Refusals, ReplicaStatus, Stages,
};
pub use plimsoll_engine::executor::{Answer, KeyChange, SnapshotError, Status};
pub use plimsoll_engine::replica::Repair;
pub use plimsoll_protocol::config::InvalidProfile;
pub use plimsoll_protocol::hello::{Chain, Unwelcome};
pub use plimsoll_protocol::node::{Counters, Rest, Standing, Stop};
pub use plimsoll_protocol::{ChangeError, Divergence, Doubt, Placement, SyncMark, Trace};
pub use plimsoll_store::{StoreError, TableSizes};
