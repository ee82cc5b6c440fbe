//! A state on disk that is damaged, lost, or in the way of the snapshot that replaces it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use super::{DiskState, NAMES, StateOptions, current, open_versions, own, remove_versions};
use crate::executor::{Chunk, Computed};
use plimsoll_core::handoff::ChunkTaken;
use plimsoll_core::thunk::Registry;
use plimsoll_core::time::Hlc;
use plimsoll_store::disk::Disk;
use plimsoll_store::{DiskVersions, History, StoreError};

/// What a snapshot leaves free for the log, as long as the old versions can make room instead.
const SPARED_BYTES: u64 = 32 << 20;

impl DiskState {
    /// Opens a state that outlives damage and raises `alarm`. If the versions are `lost`, it stands
    /// at that bound, and leaves their files alone until a snapshot has replaced them.
    pub(crate) fn open_healing(
        disk: Arc<dyn Disk>,
        (registry, options): (Arc<Registry>, StateOptions),
        alarm: &Arc<AtomicBool>,
        lost: Option<(Hlc, StoreError)>,
    ) -> Result<Self, StoreError> {
        let current = current(&*disk)?;
        let versions = match lost {
            Some((bound, why)) => {
                alarm.store(true, Ordering::Release);
                DiskVersions::lost(Arc::clone(&disk), NAMES[current], bound, why)?
            }
            None => open_versions(&disk, current, options.cache_bytes)?,
        };
        versions.tolerate(alarm);
        Ok(Self::over((disk, current), versions, registry, options))
    }

    pub fn versions(&self) -> &DiskVersions {
        self.executor.versions()
    }

    pub(crate) fn versions_mut(&mut self) -> &mut DiskVersions {
        self.executor.versions_mut()
    }

    /// Lets reads succeed again after one has met damage.
    pub(crate) fn forgive(&mut self) {
        self.versions_mut().forgive();
        if self.lacks_marks {
            self.executor.read_marks();
            self.lacks_marks = self.versions().failure().is_some();
        }
    }

    /// Whether damage keeps any record from being evaluated.
    pub(crate) fn is_unusable(&self) -> bool {
        self.versions().alarm().is_some() && self.lacks_marks || self.versions().loss().is_some()
    }

    /// Whether a result can be applied without meeting damage.
    pub(crate) fn can_apply(&mut self, computed: &Computed) -> bool {
        self.forgive();
        self.executor.rehearse(computed);
        self.versions().failure().is_none()
    }

    /// How many entries of a snapshot have come, and how many it has.
    pub(crate) fn received(&self) -> Option<(u64, u64)> {
        self.intake
            .progress()
            .map(|(_, progress)| (progress.received, progress.entries))
    }

    pub(crate) fn is_cramped(&self) -> bool {
        self.is_cramped
    }

    /// Gives the versions up for a snapshot, unless a flush is under way. Returns whether it has.
    pub(crate) fn give_up(&mut self, why: StoreError) -> bool {
        let Some(alarm) = self.versions().alarm().filter(|_| !self.is_flushing) else {
            return false;
        };
        alarm.store(true, Ordering::Release);
        let flushed = self.flushed();
        own(&mut self.source).forget();
        self.versions_mut().give_up(flushed, why);
        true
    }

    /// Prepares for a piece of a snapshot. If it has to wait for space, returns the answer to it.
    pub(super) fn make_room_for(&mut self, bytes: u64) -> Result<Option<ChunkTaken>, StoreError> {
        let Some((bound, progress)) = self.intake.progress() else {
            return Ok(None);
        };
        let needed = 2 * (self.options.intake_bytes + bytes);
        let free = self.disk.free_bytes().unwrap_or(u64::MAX);
        let is_in_the_way = self.versions().stored_bytes() >= needed || self.versions().loss().is_some();
        if free < needed + SPARED_BYTES && is_in_the_way {
            let why = StoreError::Damaged {
                file: format!("{}/{}", self.disk.path(), NAMES[self.current]),
                place: "all rows".to_owned(),
                reason: "they were outdated, and have made room for a snapshot".to_owned(),
            };
            if self.give_up(why) {
                remove_versions(&*self.disk, self.current)?;
            }
        }
        let is_cramped = match self.intake.spill(self.options.intake_bytes) {
            Err(StoreError::Full { .. }) => true,
            // Installing it writes what is still in memory.
            spilled => spilled.map(|()| self.disk.free_bytes().is_some_and(|free| free < needed / 4 * 3))?,
        };
        self.note_cramped(is_cramped);
        Ok(progress.next.filter(|_| is_cramped).map(|next| ChunkTaken::More {
            bound,
            next: next.to_bytes(),
        }))
    }

    /// The answer to the first piece of a snapshot whose files cannot be created. The piece is then
    /// asked for again at the pace of a lost one, whereas a refusal would ask at once.
    pub(super) fn put_off_first_piece(&mut self, piece: &[u8]) -> ChunkTaken {
        self.note_cramped(true);
        Chunk::from_bytes(piece).map_or(ChunkTaken::Refused, |chunk| ChunkTaken::More {
            bound: chunk.heading().bound,
            next: Vec::new(),
        })
    }

    fn note_cramped(&mut self, is_cramped: bool) {
        if is_cramped && !self.is_cramped {
            tracing::warn!(
                directory = self.disk.path(),
                "a snapshot is waiting for disk space; free some, or enlarge the disk"
            );
        }
        self.is_cramped = is_cramped;
    }
}
