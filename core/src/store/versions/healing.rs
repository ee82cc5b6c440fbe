//! Versions that outlive damage: what is wrong with them, and how that is found.
//!
//! See `docs/internals/storage.md#healing`.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use super::super::StoreError;
use super::super::disk::Disk;
use super::super::disk::untouched::Untouched;
use super::super::runs::Run;
use super::DiskVersions;
use super::reader::Reader;
use super::state::State;
use super::store::Store;
use crate::time::Hlc;

/// How far a scrub has come in one store.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ScrubCursor {
    run: u64,
    block: usize,
    /// Runs from this number on were written after the scrub began.
    end: Option<u64>,
}

/// One step of a scrub, which needs no lock on the versions.
pub(crate) struct ScrubStep {
    store: Arc<Store>,
    /// `None` for the manifest, which comes last.
    run: Option<Arc<Run>>,
    cursor: ScrubCursor,
}

impl ScrubStep {
    /// Returns how many bytes it has read, and where to go on.
    pub(crate) fn take(self, bytes_max: u64) -> (u64, Option<ScrubCursor>) {
        let Self { store, run, cursor } = self;
        let Some(run) = run else {
            return (
                0,
                (store.failure().is_none() && !store.scrub_manifest()).then_some(cursor),
            );
        };
        let number = run.entry().number;
        let first = if number == cursor.run { cursor.block } else { 0 };
        let (bytes, next) = run.scrub((store.disk(), store.name()), first, bytes_max);
        let (run, block) = next.map_or((number + 1, 0), |block| (number, block));
        (bytes, Some(ScrubCursor { run, block, ..cursor }))
    }
}

impl DiskVersions {
    /// Stands in for versions up to `bound` that cannot be opened. It touches no file.
    pub(crate) fn lost(disk: Arc<dyn Disk>, name: &str, bound: Hlc, why: StoreError) -> Result<Self, StoreError> {
        let mut versions = Self::open(Arc::new(Untouched::empty(disk)), name, 0)?;
        versions.evaluated = bound;
        versions.give_up(bound, why);
        Ok(versions)
    }

    /// Lets go of the runs, and fails every read. No flush may be under way.
    pub(crate) fn give_up(&mut self, flushed: Hlc, why: StoreError) {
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
    pub(crate) fn loss(&self) -> Option<&StoreError> {
        self.store
            .failure()
            .filter(|failure| failure.is_damage() && self.alarm().is_some())
    }

    /// From now on a damaged block raises `alarm`, and fails reads only until it is forgiven.
    pub(crate) fn tolerate(&self, alarm: &Arc<AtomicBool>) {
        self.store.alarm().get_or_init(|| Arc::clone(alarm));
    }

    pub(crate) fn alarm(&self) -> Option<&Arc<AtomicBool>> {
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
    pub(crate) fn forgive(&mut self) -> Option<StoreError> {
        self.miss.take()
    }

    /// Fails for good if a read has met damage, because something was written that rests on it.
    pub(crate) fn fail_if_missed(&mut self) {
        if let Some(error) = self.forgive() {
            self.store.fail(error);
        }
    }

    /// What is wrong with the first block that has no patch.
    pub(crate) fn damage(&self) -> Option<StoreError> {
        self.reader.runs().find_map(|run| run.damage())
    }

    /// How many parts of the files are known to be damaged.
    pub(crate) fn flaws(&self) -> usize {
        self.reader.runs().map(|run| run.flaws()).sum::<usize>() + usize::from(self.store.is_manifest_damaged())
    }

    /// Whether a flush would replace a damaged file.
    pub(crate) fn awaits_rewrite(&self) -> bool {
        self.store.is_manifest_damaged() || self.reader.runs().any(|run| run.awaits_rewrite())
    }

    pub(crate) fn scrub_step(&self, mut cursor: ScrubCursor) -> ScrubStep {
        let number = |run: &&Arc<Run>| run.entry().number;
        let end = *cursor
            .end
            .get_or_insert_with(|| self.reader.numbers().last().map_or(0, |last| last + 1));
        let run = self
            .reader
            .runs()
            .filter(|run| (cursor.run..end).contains(&number(run)))
            .min_by_key(number);
        ScrubStep {
            store: Arc::clone(&self.store),
            run: run.cloned(),
            cursor,
        }
    }
}

/// Where a block lies, for tests that damage some.
#[cfg(any(test, feature = "planted"))]
#[derive(Clone, Debug)]
pub struct BlockExtent {
    /// Its file, and its offset there.
    pub place: (String, u64),
    /// Whether it holds outcomes.
    pub are_outcomes: bool,
    /// The keys that it may hold.
    pub keys: std::ops::RangeInclusive<crate::key::Key>,
}

#[cfg(any(test, feature = "planted"))]
impl DiskVersions {
    pub(crate) fn extents(&self) -> Vec<BlockExtent> {
        let all = self.reader.runs().enumerate().flat_map(|(place, run)| {
            let are_outcomes = place >= self.reader.versions.len();
            run.extents(self.store.name())
                .map(move |(file, offset, hole)| BlockExtent {
                    place: (file, offset),
                    are_outcomes,
                    keys: hole.first.0..=hole.end.0,
                })
        });
        all.collect()
    }
}
