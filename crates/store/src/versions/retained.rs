//! Covered versions of flushed layers, which are only in memory.
//!
//! If a newer version in the same flush covers a version, only reads of older snapshots need the
//! covered one, and these end after a while. Most of the work of a flush would be to write such
//! versions and to remove them again. So a flush writes only the newest version of each key, as
//! long as there is room to keep the others in memory. They are kept until no snapshot below the
//! flush may be read any more. A restart forgets these snapshots: the oldest one is then the bound
//! of that flush.

use std::collections::VecDeque;
use std::sync::Arc;

use super::layer::Layer;
use super::packed::Packed;
use super::reader::Reader;
use plimsoll_core::time::{Hlc, Timestamp};

/// What even the smallest database may keep, if its budget allows.
const BYTES_OF_ANY: u64 = 64 << 20;

/// Keeping a version saves about the same work whatever its size, so larger ones get a quarter.
const SMALL_BYTES: u64 = 256;

/// A smaller layer is dropped as soon as it is flushed, which takes less than a millisecond. With
/// many groups, each would otherwise hold its last layer until its own next flush.
const DROPPED_AT_ONCE_BYTES: u64 = 2 << 20;

/// The keys of a layer that have covered versions. The newest versions of all keys are on disk.
#[derive(Debug)]
struct Retained {
    versions: Packed,
    /// The evaluated bound at which it was flushed. From there on the disk is enough.
    upto: Hlc,
}

/// What is kept of flushed layers, and what is no longer needed.
#[derive(Debug, Default)]
pub(super) struct RetainedLayers {
    /// Ascending.
    layers: VecDeque<Retained>,
    /// Their size in memory.
    bytes: u64,
    /// The largest size that they may have.
    bytes_max: u64,
    /// How many groups share [`BYTES_OF_ANY`].
    pub(super) shared_by: u64,
    /// The layer of the last flush, if its memory is worth using again for the next one.
    spare: Option<Layer>,
    discarded: Discarded,
}

/// Objects that only have to be dropped. That takes long, so the thread that writes the next flush
/// does it, and not the thread that evaluates.
#[derive(Debug, Default)]
pub(super) struct Discarded {
    layers: Vec<Layer>,
    packed: Vec<Packed>,
    /// When the last reader of a run is dropped, the file of the run is gone.
    readers: Vec<Arc<Reader>>,
}

impl RetainedLayers {
    pub(super) fn set_bytes_max(&mut self, bytes_max: u64) {
        self.bytes_max = bytes_max;
    }

    /// Whether another layer can be kept beside so much live data.
    pub(super) fn has_room_for(&self, layer: &Layer, live_bytes: u64) -> bool {
        let least = if layer.bytes() <= SMALL_BYTES * layer.versions() {
            BYTES_OF_ANY
        } else {
            BYTES_OF_ANY / 4
        };
        self.bytes + layer.memory_bytes() < self.bytes_max.min(live_bytes.max(least / self.shared_by.max(1)))
    }

    /// Keeps the covered `versions` of a layer that was flushed at the evaluated bound `upto`. The
    /// bound is above all others.
    pub(super) fn keep(&mut self, versions: Packed, upto: Hlc) {
        self.bytes += versions.memory_bytes();
        self.layers.push_back(Retained { versions, upto });
    }

    /// Returns a layer whose memory can be used again, or an empty one.
    pub(super) fn take_spare(&mut self) -> Layer {
        self.spare.take().unwrap_or_default()
    }

    /// Releases what is needed only for snapshots below `oldest`, which are no longer read.
    pub(super) fn release(&mut self, oldest: Hlc) {
        while let Some(first) = self.layers.pop_front_if(|first| first.upto <= oldest) {
            self.bytes -= first.versions.memory_bytes();
            self.discarded.packed.push(first.versions);
        }
    }

    /// Where a snapshot at `at` has to look before it looks on disk, newest first.
    ///
    /// If a layer was flushed at or below `at`, the snapshot sees its newest versions or none, and
    /// the disk has those. In layers above `at` that were not kept, the snapshot sees nothing.
    pub(super) fn seen_at(&self, at: Timestamp) -> impl Iterator<Item = &Packed> {
        let newest_first = self.layers.iter().rev();
        newest_first
            .take_while(move |retained| at < Timestamp::last_at(retained.upto))
            .map(|retained| &retained.versions)
    }

    /// Whether that is any.
    #[inline]
    pub(super) fn is_seen_at(&self, at: Timestamp) -> bool {
        self.layers
            .back()
            .is_some_and(|newest| at < Timestamp::last_at(newest.upto))
    }

    /// Takes a layer that was flushed. A large one is dropped later, and if it is hot the next
    /// layer reuses its buffers, because an allocator holds on to many freed buffers of slightly
    /// different sizes.
    pub(super) fn discard(&mut self, mut layer: Layer) {
        if layer.memory_bytes() < DROPPED_AT_ONCE_BYTES {
            return;
        }
        self.spare = layer.is_hot().then(|| layer.take_buffers());
        self.discarded.layers.push(layer);
    }

    /// Takes a reader that was replaced, to be dropped later.
    pub(super) fn discard_reader(&mut self, reader: Arc<Reader>) {
        self.discarded.readers.push(reader);
    }

    /// Whether there are files that only have to be dropped.
    pub(super) fn holds_files(&self) -> bool {
        !self.discarded.readers.is_empty()
    }

    /// Drops what would wait for the next flush.
    pub(super) fn drop_unused(&mut self) {
        self.discarded = Discarded::default();
        self.spare.take_if(|_| self.layers.is_empty());
    }

    /// Returns what only has to be dropped.
    pub(super) fn take_discarded(&mut self) -> Discarded {
        std::mem::take(&mut self.discarded)
    }
}
