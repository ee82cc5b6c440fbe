//! The versions of the new database, while they are put together.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::sources::{RebuildError, Source, Sources};
use crate::replica::inspection::{Depth, open_verified};
use crate::replica::{DiskState, ReplicaState, StateOptions};
use plimsoll_core::feed::keys::Kind;
use plimsoll_core::handoff::Batch;
use plimsoll_core::id::{GroupId, TransactionId};
use plimsoll_core::thunk::Registry;
use plimsoll_core::time::{Hlc, Timestamp};
use plimsoll_store::disk::Disk;
use plimsoll_store::{StoreError, Versions};

/// After so many bytes of new versions they are flushed.
pub(super) const FLUSH_BYTES: u64 = 64 << 20;

/// A wrong clock must not move the new database's time further than this.
const TIME_STEP_MAX: Duration = Duration::from_secs(300);

/// Where a shell keeps the versions of each group.
pub trait Workspace {
    /// Copies those of a source there, in place of any earlier copy.
    ///
    /// # Errors
    ///
    /// A medium fails.
    fn copy(&self, source: &Source, group: GroupId) -> Result<Arc<dyn Disk>, StoreError>;
}

/// The versions with which the new replicas begin.
#[derive(Default)]
pub struct Gathered {
    /// Those of the root group too. They are flushed up to one bound.
    pub states: BTreeMap<GroupId, DiskState>,
    /// How many transactions were taken from the logs.
    pub replayed: u64,
    /// How many were left out, although they may have been acknowledged.
    pub left_out: u64,
    /// Why the logs were not replayed to their end, if so.
    pub cut_short: Option<String>,
    /// The groups of which the sources were no majority.
    pub without_majority: Vec<u32>,
    /// The transactions whose effects may differ between their groups.
    pub torn: Vec<TransactionId>,
}

impl Gathered {
    /// The time up to which they hold everything.
    pub fn bound(&self) -> Hlc {
        self.states[&GroupId::ROOT].flushed()
    }

    /// Whether acknowledged transactions may be missing.
    pub fn may_have_lost(&self, sources: &Sources) -> bool {
        !sources.are_majority() || !self.without_majority.is_empty() || self.cut_short.is_some()
    }

    /// Ends the feeds, whose consumers may have read from a replica that had diverged. If
    /// transactions may be lost, history begins `now`, so that no watch resumes which has seen
    /// them.
    ///
    /// # Errors
    ///
    /// The medium fails.
    pub fn end_subscriptions(&mut self, sources: &Sources, now: Hlc) -> Result<(), StoreError> {
        let (at, may_have_lost) = (self.bound(), self.may_have_lost(sources));
        let end = if may_have_lost { now } else { at };
        let end = end.clamp(at.next(), at.plus(TIME_STEP_MAX));
        for state in self.states.values_mut() {
            for kind in Kind::ALL {
                state
                    .versions_mut()
                    .delete_range(&kind.range(), Timestamp::last_at(end));
            }
            raise(state, end, u64::MAX)?;
            if may_have_lost {
                state.versions_mut().collect(end);
            }
            flush(state, 0)?;
        }
        Ok(())
    }
}

/// Copies the versions of a group, and opens the copy once every block of it is verified.
pub(super) fn open_copy(
    workspace: &dyn Workspace,
    source: &Source,
    group: GroupId,
    registry: &Arc<Registry>,
) -> Result<DiskState, RebuildError> {
    let disk = workspace.copy(source, group)?;
    open_verified(&disk, Depth::Blocks).map_err(|error| match error {
        StoreError::Damaged { file, place, reason } => RebuildError::Damaged {
            source: source.number,
            group,
            reason: format!(
                "{}: {place} is damaged: {reason}; name the directory of another replica first",
                file.rsplit('/').next().unwrap_or_default()
            ),
        },
        error => error.into(),
    })?;
    Ok(DiskState::open(disk, Arc::clone(registry), StateOptions::default())?)
}

pub(super) fn flush(state: &mut DiskState, bytes_min: u64) -> Result<(), StoreError> {
    state
        .begin_flush(bytes_min)
        .map_or(Ok(()), |flush| state.end_flush(flush.write()).map(drop))
}

/// A batch without records.
pub(super) fn bound(upto: Hlc) -> Batch {
    let records = Vec::new();
    Batch { records, upto }
}

/// Raises the evaluated bound, and flushes from so many bytes on.
pub(super) fn raise(state: &mut DiskState, upto: Hlc, flush_bytes: u64) -> Result<(), StoreError> {
    state.finish(state.executor().begin(&bound(upto)))?;
    flush(state, flush_bytes)
}
