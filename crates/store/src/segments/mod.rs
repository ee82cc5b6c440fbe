//! A log in segments: files of one size, written from front to back. A file is written again when
//! its entries are no longer needed.
//!
//! A sync is one write and one `fdatasync`, because a segment has its length and its blocks before
//! it is used. `docs/internals/storage.md` describes the bytes on the disk, and what each crash
//! leaves. In short:
//!
//! - A segment's header says to which log it belongs, its number, and how many entries were written
//!   before it. Everything before a header was durable when the header was written. So an entry
//!   that is missing before a header is damage, and never the result of a crash.
//! - Frames carry a checksum of their bytes, their segment's header and their place. So a frame
//!   from an earlier use of the file, or one that was written to a wrong place, is not valid.
//! - After each sync a mark says how many entries are durable. So an invalid frame behind the last
//!   mark was torn by a crash, and one in front of any mark is damage.
//! - A log that is opened continues in its last segment, after it has cleared whatever lies behind
//!   the last entry. So nothing torn can later pass for an entry.
//! - The next segment is made before more than half of the last one is used. If there is no space
//!   for it, the log continues in the last one. Records of transactions stop before the last
//!   quarter, which is for what a node needs to start and to answer reads.
//!
//! Tests: here, `tests/store/log.rs`, `tests/store/segments.rs`.

mod blank;
mod frame;
mod recovery;
mod segment;
pub mod shelf;
pub mod stopped;

use std::collections::VecDeque;
use std::marker::PhantomData;
use std::ops::Range;
use std::sync::Arc;

use plimsoll_core::encoding::{Decode, Encode};

use self::blank::Blank;
use self::frame::{FRAME_HEADER_BYTES, MARK_BYTES};
use self::segment::{FRAMES_AT, Header, Segment};
use self::stopped::StoppedLog;
use super::disk::Disk;
use super::{Log, StoreError};
use plimsoll_core::codec;
use plimsoll_core::id::StorageId;
use plimsoll_core::limits::LOG_ENTRY_BYTES_MAX;

pub use self::segment::FORMAT;

/// The layout of a log in segments.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SegmentOptions {
    /// Bytes of one segment. An entry that does not fit into an empty segment gets a larger one.
    pub segment_bytes: u64,
    /// How many segments are kept to be written again. Further ones are removed.
    pub spares_max: usize,
}

impl Default for SegmentOptions {
    /// Segments of 64 MiB, two spares.
    fn default() -> Self {
        Self {
            segment_bytes: 64 << 20,
            spares_max: 2,
        }
    }
}

/// What was found when a log was opened.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Opened {
    /// How many entries there are.
    pub entries: u64,
    /// How many bytes were read.
    pub bytes: u64,
    /// Whether a crash has left something torn behind the last entry.
    pub is_torn: bool,
}

/// What can be recovered of a damaged log.
#[derive(Clone, Debug)]
pub struct Salvaged<E> {
    /// The entries in front of the damage, from the first one kept on.
    pub entries: Vec<E>,
    /// The damage.
    pub damage: StoreError,
}

/// A log in segments on a disk.
#[derive(Debug)]
pub struct SegmentLog<E> {
    disk: Arc<dyn Disk>,
    storage: StorageId,
    options: SegmentOptions,
    /// Ascending. The last one receives new entries.
    segments: VecDeque<Segment>,
    /// The files before the first segment, if the log was opened after damage. They go only with
    /// that segment, because until then the damage is all that shows that entries are missing.
    cut_off: Vec<String>,
    /// Whether there is no segment to continue in, so that a new one must be begun first.
    must_begin: bool,
    /// Names of files that can be written again.
    spares: Vec<String>,
    blank: Blank,
    pub shelf: Arc<shelf::Shelf>,
    pending: Pending,
    durable: u64,
    /// How many spares were ever made. Their names need it.
    spares_made: u64,
    /// Why no segment can be begun behind the last one.
    shortage: Option<StoreError>,
    poison: Option<StoreError>,
    entry: PhantomData<fn() -> E>,
}

/// Frames of entries that are not durable yet. They are written as they lie here. They get their
/// checksums when their place is known.
#[derive(Debug, Default)]
struct Pending {
    bytes: Vec<u8>,
    /// The size of each frame in bytes.
    sizes: VecDeque<usize>,
}

/// How many bytes stay allocated for pending frames while there are none.
const PENDING_BYTES_KEPT: usize = 8 << 20;

impl Pending {
    /// Removes the first frames.
    fn drop_first(&mut self, count: usize, bytes: usize) {
        self.sizes.drain(..count);
        self.bytes.drain(..bytes);
        self.bytes.shrink_to(PENDING_BYTES_KEPT);
    }
}

impl<E: Encode + Decode<()>> SegmentLog<E> {
    /// Opens the log on `disk`. Without a log there, it creates an empty one.
    ///
    /// `storage` is the storage to which the log belongs. `on_progress` gets from time to time how
    /// many bytes of how many were read.
    ///
    /// # Errors
    ///
    /// - Something durable is missing or damaged, or the files are of another storage or of a later
    ///   format. Nothing was changed.
    /// - The medium fails.
    ///
    /// A lack of space is no error here: [`Log::sync`] reports it.
    pub fn open(
        disk: Arc<dyn Disk>,
        storage: StorageId,
        options: SegmentOptions,
        on_progress: &mut dyn FnMut(u64, u64),
    ) -> Result<(Self, Opened), StoreError> {
        Self::open_needing(disk, (storage, None), options, on_progress)
    }

    /// The same, but damage before the `needed` entries is no error. The log then begins after it,
    /// and its first segment counts as [damaged](shelf::Shelf::damaged) until it is dropped.
    pub fn open_needing(
        disk: Arc<dyn Disk>,
        (storage, needed): (StorageId, Option<&Range<u64>>),
        options: SegmentOptions,
        on_progress: &mut dyn FnMut(u64, u64),
    ) -> Result<(Self, Opened), StoreError> {
        let found = recovery::look(&*disk, storage, on_progress)?;
        found.check(needed)?;
        Blank::remove_left(&*disk, options.segment_bytes)?;
        let mut log = Self {
            storage,
            options,
            segments: found.segments.into(),
            cut_off: found.cut_off,
            must_begin: false,
            spares: found.spares,
            blank: Blank::default(),
            shelf: Arc::default(),
            pending: Pending::default(),
            durable: found.entries,
            spares_made: found.spares_made,
            shortage: None,
            poison: None,
            entry: PhantomData,
            disk,
        };
        if let Some(last) = log.segments.back_mut() {
            // Entries that a crash has left without a mark count from now on, so they must become
            // durable.
            last.sync()?;
            last.clear_behind()?;
            if !found.is_marked && last.has_room(0) {
                last.mark()?;
                last.sync()?;
            }
        }
        let opened = Opened {
            entries: found.entries - log.segments.front().map_or(0, Segment::first),
            bytes: found.bytes,
            is_torn: found.is_torn,
        };
        if log.segments.is_empty() || found.has_unbegun {
            log.must_begin = log.segments.is_empty();
            match log.begin_segment(0) {
                Err(full @ StoreError::Full { .. }) => log.shortage = Some(full),
                begun => begun?,
            }
        }
        // Otherwise the first commit would wait for all the pieces that are due.
        log.provide_next()?;
        log.shelf.show(&log.segments);
        if let Some(damage) = &found.damage {
            log.shelf.on_failed(&log.segments[0], damage);
        }
        Ok((log, opened))
    }

    /// Reads all entries of the log on `disk`, and changes nothing.
    ///
    /// # Errors
    ///
    /// The same as for [`SegmentLog::open`].
    pub fn read_all(disk: &dyn Disk, storage: StorageId, visit: &mut dyn FnMut(E)) -> Result<(), StoreError> {
        let log = StoppedLog::of(disk, storage)?;
        log.check(None)?;
        log.read(0, &mut |_, entry| visit(entry))
    }

    /// Gives back the space of the log on `disk` that holds no entries, except in its last segment.
    /// No log may be open there.
    ///
    /// # Errors
    ///
    /// The same as for [`SegmentLog::open`].
    pub fn trim(disk: &dyn Disk, storage: StorageId) -> Result<(), StoreError> {
        let found = recovery::look(disk, storage, &mut |_, _| {})?;
        found.check(None)?;
        found.segments.iter().rev().skip(1).try_for_each(Segment::trim)?;
        remove_in_order(disk, &found.spares)
    }

    /// Returns what is left of a log that [`SegmentLog::open`] finds damaged, and `None` if the log
    /// is sound. It changes nothing.
    ///
    /// The missing entries were durable: the node has voted and acknowledged with them. It must not
    /// continue as the same member.
    pub fn salvage(disk: &dyn Disk, storage: StorageId) -> Result<Option<Salvaged<E>>, StoreError> {
        let log = StoppedLog::of(disk, storage)?;
        let Err(damage) = log.check(None) else {
            return Ok(None);
        };
        let mut entries = Vec::new();
        log.read(0, &mut |_, entry| entries.push(entry))?;
        Ok(Some(Salvaged { entries, damage }))
    }

    /// Bytes of all files of the log, spares included.
    pub fn bytes(&self) -> u64 {
        let segments: u64 = self.segments.iter().map(Segment::bytes).sum();
        segments + self.spares.len() as u64 * self.options.segment_bytes + self.blank.bytes()
    }

    fn check(&self) -> Result<(), StoreError> {
        self.poison.clone().map_or(Ok(()), Err)
    }

    /// Poisons the log, unless the medium is only full. In that case, what was durable still is,
    /// and the rest can still be written.
    fn failed<T>(&mut self, error: StoreError) -> Result<T, StoreError> {
        if !matches!(error, StoreError::Full { .. }) {
            self.poison = Some(error.clone());
            // Nothing relies on the success of this.
            let _ = self.segments.back().map(Segment::save_mark);
        }
        Err(error)
    }

    /// Ensures that the next segment exists before more than half of the last one is used. If it
    /// cannot be made, the other half is left to entries that must be written without more space.
    fn provide_next(&mut self) -> Result<(), StoreError> {
        let is_needed = self.shortage.is_none() && self.spares.is_empty();
        let Some(last) = self.segments.back().filter(|_| is_needed) else {
            return Ok(());
        };
        let used = last.offset() + self.pending.bytes.len() as u64;
        let Some(left) = (last.bytes() / 2).checked_sub(used) else {
            return self.seek_spare();
        };
        // The next segment grows while the second quarter of this one is used.
        let grown = self
            .blank
            .grow(&*self.disk, self.options.segment_bytes.saturating_sub(4 * left));
        self.note_shortage(grown)
    }

    /// Makes a spare, or notes that there is no space for one.
    fn seek_spare(&mut self) -> Result<(), StoreError> {
        self.spares_made += 1;
        let (name, bytes) = (segment::spare_name(self.spares_made), self.options.segment_bytes);
        let finished = std::mem::take(&mut self.blank).finish(&*self.disk, bytes, &name);
        let prepared = finished.and_then(|()| segment::prepare(&*self.disk, &name, bytes));
        let made = prepared.map(|_| self.spares.push(name));
        self.note_shortage(made)
    }

    /// Notes whether the next segment has found space. Returns all other errors.
    fn note_shortage(&mut self, result: Result<(), StoreError>) -> Result<(), StoreError> {
        self.shortage = match result {
            Ok(()) => None,
            Err(full @ StoreError::Full { .. }) => Some(full),
            Err(error) => return Err(error),
        };
        Ok(())
    }

    /// Begins a new segment behind everything that is written, which must be durable. `needed` is
    /// the size in bytes of the frame that must fit into it.
    fn begin_segment(&mut self, needed: usize) -> Result<(), StoreError> {
        let number = self.segments.back().map_or(1, |last| last.number() + 1);
        let header = Header {
            storage: self.storage,
            number,
            first: self.durable,
        };
        let bytes = self.options.segment_bytes.max(FRAMES_AT + (needed + MARK_BYTES) as u64);
        let spare = self.spares.pop();
        let segment = Segment::create(&*self.disk, header, bytes, spare.as_deref());
        match segment {
            Ok(segment) => {
                self.segments.push_back(segment);
                self.must_begin = false;
                self.shortage = None;
                Ok(())
            }
            Err(error) => {
                // The spare may have been renamed or removed before the error.
                let is_there = |spare: &String| self.disk.names().map_or(true, |names| names.contains(spare));
                self.spares.extend(spare.filter(is_there));
                Err(error)
            }
        }
    }

    /// Writes the pending frames. If there is a shortage, it leaves `spared` bytes free at the end.
    fn write_pending(&mut self, spared: u64) -> Result<(), StoreError> {
        // A damaged segment can be dropped only once another one follows it.
        if self.shortage.is_none()
            && self
                .shelf
                .damaged()
                .is_some_and(|damaged| self.segments.back().map(Segment::number) == Some(damaged))
        {
            let begun = self.begin_segment(0);
            self.note_shortage(begun)?;
        }
        while let Some(first) = self.pending.sizes.front().copied() {
            if self.must_begin {
                self.begin_segment(first)?;
                continue;
            }
            self.provide_next()?;
            let spared = self.shortage.as_ref().map_or(0, |_| spared as usize);
            let last = self.segments.back_mut().expect("there is one, or one must be begun");
            let (mut count, mut bytes) = (0, 0);
            for size in &self.pending.sizes {
                if !last.has_room(bytes + size + spared) {
                    break;
                }
                count += 1;
                bytes += size;
            }
            if count == 0 {
                // Everything before the header of the new segment is durable, because each write
                // came with a sync.
                self.begin_segment(first)?;
                continue;
            }
            let sizes = self.pending.sizes.iter().take(count).copied();
            last.write(&mut self.pending.bytes[..bytes], sizes)?;
            self.durable = last.end();
            self.pending.drop_first(count, bytes);
            last.mark()?;
        }
        Ok(())
    }

    fn sync_leaving(&mut self, spared: u64) -> Result<u64, StoreError> {
        self.check()?;

        let written = self.write_pending(spared);
        self.shelf.show(&self.segments);
        match written {
            Ok(()) => Ok(self.durable),
            Err(error) => self.failed(error),
        }
    }

    /// How many spares to keep. Where space is short, the versions need it more.
    fn spares_max(&self) -> usize {
        const SHORT_SEGMENTS: u64 = 16;
        let is_short = |free| free < SHORT_SEGMENTS * self.options.segment_bytes;
        match self.disk.free_bytes().is_some_and(is_short) {
            true => self.options.spares_max.min(1),
            false => self.options.spares_max,
        }
    }

    fn drop_surplus_spares(&mut self) -> Result<(), StoreError> {
        let surplus = self.spares.split_off(self.spares.len().min(self.spares_max().max(1)));
        remove_in_order(&*self.disk, &surplus)
    }

    fn drop_first_segment(&mut self) -> Result<(), StoreError> {
        remove_in_order(&*self.disk, &std::mem::take(&mut self.cut_off))?;
        let segment = self.segments.pop_front().expect("the caller has seen it");
        let name = segment.name();
        self.shelf.show(&self.segments);
        let is_wanted = self.spares.len() < self.spares_max() && segment.bytes() == self.options.segment_bytes;
        if is_wanted {
            self.spares_made += 1;
            let spare = segment::spare_name(self.spares_made);
            let renamed = self.disk.rename(&name, &spare);
            renamed.map_err(|error| StoreError::of_medium(&*self.disk, &name, "rename", error))?;
            self.spares.push(spare);
            self.shortage = None;
        } else {
            let removed = self.disk.remove(&name);
            removed.map_err(|error| StoreError::of_medium(&*self.disk, &name, "remove", error))?;
        }
        // Segments are dropped one after the other, so that a crash leaves no gap.
        let synced = self.disk.sync();
        synced.map_err(|error| StoreError::of_medium(&*self.disk, &name, "sync the directory of", error))
    }
}

/// Removes files, each durably before the next.
fn remove_in_order(disk: &dyn Disk, names: &[String]) -> Result<(), StoreError> {
    names.iter().try_for_each(|name| {
        let removed = disk.remove(name).and_then(|()| disk.sync());
        removed.map_err(|error| StoreError::of_medium(disk, name, "remove", error))
    })
}

impl<E: Encode + Decode<()> + Clone> Log for SegmentLog<E> {
    type Entry = E;
    type Error = StoreError;

    /// Panics if the entry's encoding is larger than [`LOG_ENTRY_BYTES_MAX`].
    fn append(&mut self, entry: E) -> Result<u64, StoreError> {
        self.check()?;
        let frames = &mut self.pending.bytes;
        let start = frames.len() + FRAME_HEADER_BYTES;
        let mut end = start;
        let size = frame::add_entry(frames, |out| {
            codec::encode_plain(&entry, out);
            end = out.len();
        });
        assert!(
            end - start <= LOG_ENTRY_BYTES_MAX,
            "an entry of {} bytes, more than {LOG_ENTRY_BYTES_MAX}",
            end - start
        );
        self.pending.sizes.push_back(size);
        Ok(self.durable + self.pending.sizes.len() as u64)
    }

    fn sync(&mut self) -> Result<u64, StoreError> {
        self.sync_leaving(0)
    }

    /// Leaves a quarter of a segment free.
    fn sync_sparing(&mut self) -> Result<u64, StoreError> {
        self.sync_leaving(self.options.segment_bytes / 4)
    }

    fn shortage(&self) -> Option<&StoreError> {
        self.shortage.as_ref()
    }

    fn seek_room(&mut self) -> Result<bool, StoreError> {
        self.check()?;
        if self.shortage.is_some()
            && let Err(error) = self.seek_spare()
        {
            return self.failed(error);
        }
        Ok(self.shortage.is_none())
    }

    fn first(&self) -> u64 {
        self.segments.front().map_or(0, Segment::first)
    }

    fn durable(&self) -> u64 {
        self.durable
    }

    fn read(&self, from: u64, limit: usize) -> Result<Vec<E>, StoreError> {
        self.check()?;
        let mut entries = Vec::new();
        let mut next = from.max(self.first());
        for segment in &self.segments {
            let end = segment.end().min(self.durable);
            let count = (limit - entries.len()).min(end.saturating_sub(next) as usize);
            if segment.first() <= next && count > 0 {
                segment.read(next, count, &mut |number, bytes| {
                    entries.push(segment.decode(number, bytes)?);
                    Ok(())
                })?;
                next += count as u64;
            }
        }
        Ok(entries)
    }

    fn drop_below(&mut self, first: u64) -> Result<(), StoreError> {
        self.check()?;
        assert!(
            first <= self.durable,
            "entries up to {first} are to be dropped, but only {} are durable",
            self.durable
        );
        while self.segments.len() > 1 && self.segments[0].end() <= first {
            if let Err(error) = self.drop_first_segment() {
                return self.failed(error);
            }
        }
        self.drop_surplus_spares().or_else(|error| self.failed(error))
    }
}
