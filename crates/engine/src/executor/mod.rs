//! Evaluation behind the core. It takes ordered records, and produces outcomes and versions.
//!
//! Any executor must give the same results as [`SerialExecutor`]: it evaluates every record in
//! timestamp order, each over all that came before. A [`Schedule`] says which records can still be
//! evaluated before their turn.

mod assembly;
mod changes;
mod checkpoint;
mod chunk;
mod computed;
mod decided;
mod digest;
mod durable;
mod exchange;
mod feeds;
mod journal;
mod leases;
mod map;
mod outcomes;
mod pager;
mod participant;
mod recent;
mod resolve;
mod schedule;
mod serial;
mod steps;

pub use assembly::{Assembly, ChunkError, Progress};
pub use changes::{Changes, ChangesQuery, KeyChange, Place, Search, Sought};
pub use checkpoint::{Checkpoint, Heading};
pub use chunk::{Chunk, ChunkCursor};
pub use computed::Computed;
pub(crate) use decided::{Decision, Decreed, EarlierResults, Release, Source};
pub use exchange::{SnapshotIntake, SnapshotSource, UnreadPiece};
pub(crate) use feeds::HAS_FEEDS;
pub(crate) use journal::{Copied, StoredBound};
pub use journal::{Journal, JournalCursor, JournalPage, WeakJournal};
pub use leases::Lease;
pub(crate) use map::is_of_map;
pub(crate) use pager::Pager;
pub use participant::Participant;
pub(crate) use participant::{Case, Exchange, Output, Partners, Prospect, as_seen_by, is_readable, read_in};
pub(crate) use resolve::target_of;
pub use resolve::{Known, Status};
pub(crate) use schedule::{Role, Writers};
pub use schedule::{Schedule, Turn, merged};
pub use serial::{Answer, DryRun, SerialExecutor, SnapshotError};
pub use steps::{BatchRun, is_repetition, lacking};
