//! What a driver does with a store: the identity of a storage, the protocol's log, and the
//! evaluated state.
//!
//! This module is the driver's side of storage, both for real nodes and for the simulator. It knows
//! entries and bounds, but no threads and no time.

mod acquaintances;
pub(crate) mod archive;
mod deployed;
mod divergence;
mod format;
mod genesis;
mod identity;
pub mod inspection;
pub mod legacy;
pub(crate) mod log;
mod notes;
pub mod partition;
pub mod provenance;
mod quarantine;
pub mod rebuild;
pub mod repair;
pub(crate) mod restatement;
pub mod salvage;
mod seed;
mod state;

pub use acquaintances::Acquaintances;
pub use deployed::{Deployed, skipping, unjournalled};
pub use divergence::Recent;
pub(crate) use divergence::RecentShare;
pub use format::Format;
pub use genesis::Genesis;
pub use identity::Identity;
pub use log::ReplicaLog;
pub use notes::Notes;
pub use partition::{Partition, load_layout, save_layout};
pub use repair::{Repair, repair};
pub use seed::Seed;
pub use state::{DiskState, MemoryState, PieceReader, ReplicaState, StateOptions, has_switched};
