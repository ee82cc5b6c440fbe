//! The files of versions as the last flush left them: the manifest and the runs that it names.

use std::fmt::{self, Debug};
use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use super::super::StoreError;
use super::super::disk::Disk;
use super::super::disk::untouched::Untouched;
use super::super::runs::{BlockCache, Run, RunEntry, RunFile};
use super::garbage::SAMPLED_FROM_BYTES;
use super::geometry::Geometry;
use super::layer::Layer;
use super::manifest::{Contents, Found, Manifest};
use super::merge::Step;
use super::reader::Reader;
use super::upkeep::{Upkeep, merge_if_there_is_room, merges_in};
use super::writing::{FILES_OPEN_MAX, Writing};
use super::{plan, upgrade};
use plimsoll_core::key::{Key, KeyRange};
use plimsoll_core::time::Hlc;

/// The versions of one file, and their first failure.
pub(super) struct Store {
    disk: Arc<dyn Disk>,
    name: String,
    pub(super) cache: Arc<BlockCache>,
    files: Mutex<Files>,
    is_replaced: AtomicBool,
    failure: OnceLock<StoreError>,
    /// Whether the next flush must make a new manifest.
    is_manifest_damaged: AtomicBool,
    /// The bits of the oldest snapshot for which all patches are right.
    pub(super) patched_from: AtomicU64,
    /// Set by tests and simulators.
    pub(super) geometry: OnceLock<Geometry>,
}

/// The state that only flushes change.
struct Files {
    manifest: Manifest,
    reader: Arc<Reader>,
    upkeep: Upkeep,
    next_number: u64,
}

impl Store {
    /// Opens the store in the file `name` of `disk` and in the runs beside it, as the last flush
    /// left it. For errors see [`DiskVersions::open`](super::DiskVersions::open).
    pub(super) fn open(disk: Arc<dyn Disk>, name: &str, cache_bytes: usize) -> Result<Arc<Self>, StoreError> {
        let cache = Arc::new(BlockCache::new(cache_bytes));
        let (manifest, found) = Manifest::open(Arc::clone(&disk), name)?;
        let contents = match found {
            Found::Contents(contents) => contents,
            Found::Nothing => {
                let nothing = Contents::default();
                manifest.transact(&nothing, |_| Ok(()))?;
                nothing
            }
            Found::Tables => {
                // These files are left from an upgrade that a crash has interrupted.
                RunFile::remove_others(&*disk, name, |_| false)?;
                upgrade::from_tables(&manifest, &*disk, name, &cache)?
            }
        };
        let open = |entries: &[RunEntry], mut open_max: usize| {
            let mut opened = |file: &RunFile| match open_max {
                0 => file.set_aside(),
                _ => open_max -= 1,
            };
            let runs = entries
                .iter()
                .map(|entry| Run::open((&*disk, name), entry, &cache, &mut opened));
            runs.filter_map(Result::transpose).collect::<Result<Vec<_>, _>>()
        };
        let versions = open(&contents.versions, FILES_OPEN_MAX)?;
        let totals = Vec::from_iter(versions.iter().map(|run| run.totals));
        // Only a flush finds out how much of a large run is garbage.
        let is_sampled = totals.iter().any(|run| run.data_bytes >= SAMPLED_FROM_BYTES);
        let is_due = is_sampled || merges_in(&versions).next().is_some();
        let reader = Reader {
            file: format!("{}/{name}", disk.path()),
            versions,
            outcomes: open(&contents.outcomes, 0)?,
            merge_from: is_due.then_some(Hlc::ZERO).or(plan::due_from(&totals, u64::MAX)),
            reclaimable_bytes: 0,
            erasures: contents.erasures,
            state: contents.state,
            outcomes_upto: OnceLock::new(),
        };
        cache.share_with(reader.index_bytes());
        let files = Files {
            manifest,
            next_number: reader.numbers().last().map_or(0, |last| last + 1),
            reader: Arc::new(reader),
            upkeep: Upkeep::default(),
        };
        files.remove_strays(&*disk, name)?;
        Ok(Arc::new(Self {
            name: name.to_owned(),
            cache,
            files: Mutex::new(files),
            is_replaced: AtomicBool::new(false),
            failure: OnceLock::new(),
            is_manifest_damaged: AtomicBool::new(false),
            patched_from: AtomicU64::new(0),
            geometry: OnceLock::new(),
            disk,
        }))
    }

    pub(super) fn disk(&self) -> &dyn Disk {
        &*self.disk
    }

    #[inline]
    pub(super) fn failure(&self) -> Option<&StoreError> {
        self.failure.get()
    }

    pub(super) fn name(&self) -> &str {
        &self.name
    }

    /// Set if the store outlives damaged blocks.
    pub(super) fn alarm(&self) -> &OnceLock<Arc<AtomicBool>> {
        &self.cache.alarm
    }

    pub(super) fn resize_cache(&self, bytes: usize) {
        self.cache.resize(bytes);
    }

    pub(super) fn is_manifest_damaged(&self) -> bool {
        self.is_manifest_damaged.load(Ordering::Relaxed)
    }

    /// Checks that a restart would find the manifest. Returns `false` while a flush has it.
    pub(super) fn scrub_manifest(&self) -> bool {
        let Ok(files) = self.files.try_lock() else { return false };
        let Ok(view) = Untouched::new(Arc::clone(&self.disk)) else {
            return true;
        };
        for name in view
            .names()
            .into_iter()
            .flatten()
            .filter(|name| name.trim_end_matches(".sums") == self.name)
        {
            let _ = self
                .disk
                .open(&name)
                .and_then(|file| file.len().map(|bytes| file.evict(0, bytes)));
        }
        let is_damaged = match Manifest::open(Arc::new(view), &self.name) {
            Ok((_, found)) => !matches!(found, Found::Contents(found) if found == files.reader.contents()),
            Err(error) => error.is_damage(),
        };
        if is_damaged && !self.is_replaced.load(Ordering::Relaxed) {
            tracing::warn!(file = files.reader.file, "the manifest is damaged; writing it again");
            self.is_manifest_damaged.store(true, Ordering::Relaxed);
            self.alarm().get().inspect(|alarm| alarm.store(true, Ordering::Release));
        }
        true
    }

    /// Fails for this reason, and closes the runs, so that removing their files frees their space.
    pub(super) fn close(&self, why: StoreError, left: Arc<Reader>) {
        self.fail(why);
        let mut files = self.files();
        (files.reader, files.upkeep) = (left, Upkeep::default());
    }

    /// Whether runs were read since the last flush began.
    pub(super) fn is_read(&self) -> bool {
        self.cache.is_read()
    }

    /// Notes a failure, after which nothing is read or written. The first one is kept.
    pub(super) fn fail(&self, error: StoreError) {
        let _ = self.failure.set(error);
    }

    /// Prevents all further writes, because other versions replace these. Waits for a flush that is
    /// being written.
    pub(super) fn replace(&self) {
        self.is_replaced.store(true, Ordering::Relaxed);
        drop(self.files());
    }

    /// The content of the last flush. Waits for a flush that is being written.
    pub(super) fn reader(&self) -> Arc<Reader> {
        Arc::clone(&self.files().reader)
    }

    /// Replaces the content with what `write` makes, and continues merges. Returns the result of
    /// `write`, and how many rows merges left out.
    ///
    /// `oldest` is the oldest snapshot that may be read, and `layer` is what is about to be
    /// written.
    ///
    /// After [`StoreError::Full`] nothing was changed, and the caller may try again. After any
    /// other error the store has failed.
    pub(super) fn write<T>(
        &self,
        (oldest, layer): (Hlc, &Layer),
        write: impl FnOnce(&mut Writing<'_>) -> Result<T, StoreError>,
    ) -> Result<(T, u64), StoreError> {
        if let Some(failure) = self.failure() {
            return Err(failure.clone());
        }
        let mut files = self.files();
        // `replace` sets this before it waits for the files. So a write that gets the files after
        // that wait sees it.
        if self.is_replaced.load(Ordering::Relaxed) {
            let replaced = io::Error::other("these versions were replaced by a snapshot");
            return Err(StoreError::of_medium(&*self.disk, &self.name, "flush", replaced));
        }
        let Files {
            manifest,
            reader,
            upkeep,
            next_number,
        } = &mut *files;
        let usual = || Geometry::new(self.cache.bytes(), reader.space(&*self.disk, 0));
        let mut writing = Writing {
            geometry: self.geometry.get().copied().unwrap_or_else(usual),
            merged_bytes: 0,
            left_out: 0,
            disk: &*self.disk,
            name: &self.name,
            cache: &self.cache,
            is_read_often: self.cache.begin_flush(layer.keys() as u64),
            before: reader,
            next: Reader {
                file: reader.file.clone(),
                versions: reader.versions.clone(),
                outcomes: reader.outcomes.clone(),
                erasures: reader.erasures.clone(),
                ..Reader::default()
            },
            next_number,
        };
        let result = write(&mut writing).and_then(|written| {
            merge_if_there_is_room(upkeep, &mut writing, (oldest, layer.bytes()))?;
            self.disk
                .sync()
                .map_err(|error| StoreError::of_medium(&*self.disk, &self.name, "sync the directory of", error))?;
            self.commit(manifest, &writing.next.contents())?;
            Ok((written, writing.left_out))
        });
        let next = writing.next;
        match &result {
            Ok(_) => {
                let before = std::mem::replace(&mut files.reader, Arc::new(next));
                self.cache.share_with(files.reader.index_bytes());
                let kept = files.reader.numbers();
                let obsolete = before.files().filter(|file| !kept.contains(&file.entry().number));
                obsolete.for_each(|file| file.set_obsolete());
            }
            Err(StoreError::Full { .. }) => drop(next),
            Err(error) => {
                // It is not known which manifest is durable, so the files of both stay.
                self.fail(error.clone());
                return result;
            }
        }
        if let Err(error) = files.remove_strays(&*self.disk, &self.name) {
            self.fail(error);
        }
        result
    }

    fn commit(&self, manifest: &mut Manifest, contents: &Contents) -> Result<(), StoreError> {
        if !self.is_manifest_damaged() {
            match manifest.write(contents) {
                Err(error) if error.is_damage() && self.alarm().get().is_some() => {}
                result => return result,
            }
        }
        // A crash in between leaves no manifest, which is no worse than a damaged one.
        let renewed = manifest.renew().and_then(|()| manifest.write(contents));
        self.is_manifest_damaged.store(renewed.is_err(), Ordering::Relaxed);
        renewed
    }

    /// Merges everything into one run, without the rows that no snapshot needs.
    pub(super) fn compact(&self) -> Result<(), StoreError> {
        let state = self.reader().state.clone();
        let oldest = state.oldest;
        self.write((oldest, &Layer::default()), |writing| {
            writing.next.state = state;
            writing.settle_erasures(oldest)?;
            let mut next = Some(Key::default());
            while let Some(start) = next.filter(|_| !writing.next.versions.is_empty()) {
                let step = Step::new(0..writing.next.versions.len(), KeyRange::from(start));
                next = writing.take_step(&step, oldest)?;
            }
            Ok(())
        })?;
        self.files().manifest.compact()
    }

    fn files(&self) -> MutexGuard<'_, Files> {
        // A thread that panicked with this lock left the files as a crash would. Only the files
        // that the manifest names count.
        self.files.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Files {
    /// Removes the files of runs that no later flush needs. A file that is still being read is gone
    /// once its readers are dropped.
    fn remove_strays(&self, disk: &dyn Disk, name: &str) -> Result<(), StoreError> {
        let kept = self.reader.numbers();
        RunFile::remove_others(disk, name, |number| kept.contains(&number))
    }
}

impl Debug for Store {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Store")
            .field("name", &self.name)
            .field("failure", &self.failure)
            .finish_non_exhaustive()
    }
}

/// Removes everything in the file `name` of `disk` and beside it.
pub(super) fn remove(disk: &dyn Disk, name: &str) -> Result<(), StoreError> {
    // The manifest is removed first, because runs alone have no meaning.
    Manifest::remove(disk, name)?;
    RunFile::remove_others(disk, name, |_| false)
}
