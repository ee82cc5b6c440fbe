//! Versions that outlive damage: what is wrong with them, and how that is found.
//!
//! See `docs/internals/storage.md#healing`.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use super::super::StoreError;
use super::super::disk::Disk;
use super::super::disk::untouched::Untouched;
use super::super::runs::{Part, RunFile};
use super::DiskVersions;
use super::reader::Reader;
use super::state::State;
use super::store::Store;
use plimsoll_core::time::Hlc;

/// How far a scrub has come in one store.
#[derive(Clone, Copy, Debug, Default)]
pub struct ScrubCursor {
    file: u64,
    offset: u64,
    /// Files from this number on were written after the scrub began.
    end: Option<u64>,
    /// The files below this number come last.
    skipped: u64,
}

/// One step of a scrub, which needs no lock on the versions.
pub struct ScrubStep {
    store: Arc<Store>,
    /// `None` for the manifest, which comes last.
    part: Option<Part>,
    cursor: ScrubCursor,
}

impl ScrubStep {
    /// Returns how many bytes it has read, and where to go on.
    pub fn take(self, bytes_max: u64) -> (u64, Option<ScrubCursor>) {
        let Self { store, part, cursor } = self;
        let Some(part) = part else {
            return (
                0,
                (store.failure().is_none() && !store.scrub_manifest()).then_some(cursor),
            );
        };
        let number = part.number();
        let first = if number == cursor.file { cursor.offset } else { 0 };
        let (bytes, next) = part.file.scrub((store.disk(), store.name()), first, bytes_max);
        let (file, offset) = next.map_or((number + 1, 0), |offset| (number, offset));
        (bytes, Some(ScrubCursor { file, offset, ..cursor }))
    }
}

impl DiskVersions {
    /// Stands in for versions up to `bound` that cannot be opened. It touches no file.
    pub fn lost(disk: Arc<dyn Disk>, name: &str, bound: Hlc, why: StoreError) -> Result<Self, StoreError> {
        let mut versions = Self::open(Arc::new(Untouched::empty(disk)), name, 0)?;
        versions.evaluated = bound;
        versions.give_up(bound, why);
        Ok(versions)
    }

    /// Lets go of the runs, and fails every read. No flush may be under way.
    pub fn give_up(&mut self, flushed: Hlc, why: StoreError) {
        let state = State {
            evaluated: flushed,
            ..State::default()
        };
        (self.reader, self.retained) = (
            Arc::new(Reader {
                state,
                ..Reader::default()
            }),
            Default::default(),
        );
        self.forget_catalog();
        self.store.close(why, Arc::clone(&self.reader));
    }

    /// Why only a snapshot can help.
    #[inline]
    pub fn loss(&self) -> Option<&StoreError> {
        self.store
            .failure()
            .filter(|failure| failure.is_damage() && self.alarm().is_some())
    }

    /// From now on a damaged block raises `alarm`, and fails reads only until it is forgiven.
    pub fn tolerate(&self, alarm: &Arc<AtomicBool>) {
        self.store.alarm().get_or_init(|| Arc::clone(alarm));
    }

    pub fn alarm(&self) -> Option<&Arc<AtomicBool>> {
        self.store.alarm().get()
    }

    pub(super) fn on_failed_read(&self, error: StoreError) {
        match self.alarm().filter(|_| error.is_damage()) {
            Some(alarm) => {
                self.miss.get_or_init(|| error);
                alarm.store(true, Ordering::Release);
            }
            None => self.store.fail(error),
        }
    }

    /// Forgets that a read has met damage. Exclusive access means that its reader has been told.
    #[inline]
    pub fn forgive(&mut self) -> Option<StoreError> {
        self.miss.take()
    }

    /// Fails for good if a read has met damage, because something was written that rests on it.
    #[inline]
    pub fn fail_if_missed(&mut self) {
        if let Some(error) = self.forgive() {
            self.store.fail(error);
        }
    }

    /// What is wrong with the first block that has no patch.
    pub fn damage(&self) -> Option<StoreError> {
        self.reader.runs().find_map(|run| run.damage())
    }

    /// How many parts of the files are known to be damaged.
    pub fn flaws(&self) -> usize {
        self.reader.flawed_files().map(|file| file.flaws()).sum::<usize>()
            + usize::from(self.store.is_manifest_damaged())
    }

    /// Whether a flush would replace a damaged file.
    pub fn awaits_rewrite(&self) -> bool {
        self.store.is_manifest_damaged() || self.reader.flawed_files().any(|file| file.awaits_rewrite())
    }

    /// Whether a file has lost both copies of an index, so that only a snapshot can help.
    pub fn is_beyond_patches(&self) -> bool {
        self.reader.flawed_files().any(|file| file.is_beyond_patches())
    }

    /// A scrub that leaves about the oldest `bytes` for the end.
    pub fn scrub_after(&self, mut bytes: u64) -> ScrubCursor {
        let mut files = Vec::from_iter(self.reader.files());
        files.sort_by_key(|file| file.entry().number);
        let is_passed = |file: &&Arc<RunFile>| bytes.checked_sub(file.bytes()).map(|rest| bytes = rest).is_some();
        let file = files
            .into_iter()
            .take_while(is_passed)
            .last()
            .map_or(0, |file| file.entry().number + 1);
        ScrubCursor {
            file,
            skipped: file,
            ..ScrubCursor::default()
        }
    }

    pub fn scrub_step(&self, mut cursor: ScrubCursor) -> ScrubStep {
        let end = *cursor
            .end
            .get_or_insert_with(|| self.reader.numbers().last().map_or(0, |last| last + 1));
        let parts = self.reader.runs().flat_map(|run| run.parts());
        let part = parts
            .filter(|part| (cursor.file..end).contains(&part.number()))
            .min_by_key(|part| part.number());
        if part.is_none() && cursor.skipped > 0 {
            let end = Some(cursor.skipped);
            return self.scrub_step(ScrubCursor {
                end,
                ..ScrubCursor::default()
            });
        }
        ScrubStep {
            store: Arc::clone(&self.store),
            part: part.cloned(),
            cursor,
        }
    }
}

/// Where a block lies, for tests that damage some.
#[derive(Clone, Debug)]
pub struct BlockExtent {
    /// Its file, and its offset there.
    pub place: (String, u64),
    /// Whether it holds outcomes.
    pub are_outcomes: bool,
    /// The keys that it may hold.
    pub keys: std::ops::RangeInclusive<plimsoll_core::key::Key>,
}

impl DiskVersions {
    /// Gives new files about so many bytes, and sections of a few keys.
    pub fn use_tiny_files(&self, bytes: u64) {
        self.store
            .geometry
            .get_or_init(|| super::geometry::Geometry::tiny(bytes));
    }

    /// Forgets the rows and blocks that are kept in memory only for speed.
    pub fn evict(&mut self) {
        self.hot
            .erase(&plimsoll_core::key::KeyRange::from(plimsoll_core::key::Key::default()));
        self.store.cache.clear();
    }

    pub fn extents(&self) -> Vec<BlockExtent> {
        let all = self.reader.runs().enumerate().flat_map(|(place, run)| {
            let are_outcomes = place >= self.reader.versions.len();
            run.parts()
                .iter()
                .flat_map(|part| part.file.extents(self.store.name()))
                .map(move |(file, offset, hole)| BlockExtent {
                    place: (file, offset),
                    are_outcomes,
                    keys: hole.first.0..=hole.end.0,
                })
        });
        all.collect()
    }
}
