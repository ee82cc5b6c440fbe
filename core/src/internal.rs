//! What Plimsoll's other crates need of the core, and programs must not use.
//!
//! `plimsoll` re-exports every other module, so whatever is `pub` there is promised for good. This
//! one may change in any release, which is why those crates depend on the core's exact version.

use crate::executor::{Computed, Participant, SerialExecutor};
use crate::protocol::Recovered;
use crate::replica::Identity;
use crate::store::disk::Disk;
use crate::store::{StoreError, Versions};
use crate::thunk::{Effects, Level, Registry, View};
use crate::time::Timestamp;
use crate::transaction::Transaction;

pub use crate::store::disk::stray::{is_empty_directory, is_stray_file};

/// The level with this number.
pub const fn level(number: u32) -> Level {
    Level::new(number)
}

/// Marks a data directory as one that releases below `level` must not open.
///
/// # Errors
///
/// This release does not support the level, or the identity file cannot be rewritten.
pub fn raise_level(disk: &dyn Disk, level: Level) -> Result<(), StoreError> {
    Identity::raise_level(disk, level)
}

/// Makes a registry stand for the release of `level`, in tests of upgrades.
pub fn registry_at(registry: Registry, level: Level) -> Registry {
    match level < Level::WRAPPER {
        true => registry.without_wrapper(),
        false => registry.without_levels_above(level),
    }
}

/// [`Worker::hold`](crate::driver::Worker::hold) in any group.
#[cfg(feature = "planted")]
pub fn hold<S: crate::replica::ReplicaState>(
    worker: &crate::driver::Worker<S>,
    group: crate::id::GroupId,
    batch: &crate::handoff::Batch,
) -> bool {
    worker.hold_in(group, batch)
}

/// [`Participant::next`], where `run` says what a thunk does. Without effects the record waits.
pub fn next_by<V: Versions>(
    participant: &mut Participant,
    executor: &SerialExecutor<V>,
    run: impl FnMut(Timestamp, &Transaction, &dyn View) -> Option<Effects>,
) -> Option<Computed> {
    participant.next_by(executor, run)
}

/// Whether the decrees in a log make a record at this timestamp void.
pub fn is_cut_off(log: &Recovered, at: Timestamp) -> bool {
    let end = log.decrees().find(|decree| decree.start >= at.hlc);
    let is_unseated = || {
        log.decrees()
            .last()
            .is_some_and(|last| !last.membership().is_coordinator(at.node))
    };
    end.map_or_else(is_unseated, |end| at.hlc > end.cut_of(at.node))
}
