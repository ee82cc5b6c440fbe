//! The files of versions as the last flush left them: the manifest and the runs that it names.

use std::collections::BTreeSet;
use std::fmt::{self, Debug};
use std::io;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use super::super::StoreError;
use super::super::disk::Disk;
use super::super::runs::{BlockCache, Run, RunEntry, RunWriter};
use super::layer::Layer;
use super::manifest::{Contents, Found, Manifest};
use super::merge::Merge;
use super::plan::{self, Load};
use super::state::State;
use super::upgrade;
use crate::key::Key;
use crate::time::Hlc;

/// How many bytes of rows each merge processes with a flush at least. They take a few tenths of a
/// second.
const MERGE_BYTES_MIN: u64 = 64 << 20;

/// The additional bytes for each byte that the flush writes. So a merge ends long before as many
/// new bytes have come as it merges.
const MERGE_BYTES_PER_BYTE: u64 = 4;

/// After merges have found no space, so many flushes pass without merges. That is a minute on an
/// idle replica.
const FLUSHES_WITHOUT_MERGES: u64 = 12;

/// A flush of fewer bytes leaves time for merges that only free space.
const QUIET_BYTES: u64 = 1 << 20;

/// The versions of one file, and their first failure.
pub(super) struct Store {
    disk: Arc<dyn Disk>,
    name: String,
    cache: Arc<BlockCache>,
    files: Mutex<Files>,
    is_replaced: AtomicBool,
    failure: OnceLock<StoreError>,
}

/// What one flush left: runs that never change, newest first, and the state.
#[derive(Debug, Default)]
pub(super) struct Reader {
    /// The name of the versions in an error.
    pub(super) file: String,
    pub(super) versions: Vec<Arc<Run>>,
    /// There are hundreds, which are seldom read. So their files are set aside.
    pub(super) outcomes: Vec<Arc<Run>>,
    pub(super) state: State,
    /// The oldest snapshot from which on there is something to merge, if nothing more is written.
    pub(super) merge_from: Option<Hlc>,
    /// For each run of outcomes the highest key in it and in all older ones.
    outcomes_upto: OnceLock<Vec<Key>>,
}

/// The state that only flushes change.
struct Files {
    manifest: Manifest,
    reader: Arc<Reader>,
    merges: Vec<Merge>,
    /// After merges have found no space: the flush from which on they are tried again.
    merge_again_from: u64,
    next_number: u64,
}

impl Reader {
    pub(super) fn contents(&self) -> Contents {
        let entries = |runs: &[Arc<Run>]| runs.iter().map(|run| *run.entry()).collect();
        Contents {
            state: self.state.clone(),
            versions: entries(&self.versions),
            outcomes: entries(&self.outcomes),
        }
    }

    fn runs(&self) -> impl Iterator<Item = &Arc<Run>> {
        self.versions.iter().chain(&self.outcomes)
    }

    /// The runs in which the outcome with this key may be. Ids begin with their time, so there is
    /// none for nearly every id that is evaluated.
    pub(super) fn outcomes_from(&self, key: &[u8]) -> &[Arc<Run>] {
        let upto = self.outcomes_upto.get_or_init(|| {
            let mut upto: Vec<Key> = self.outcomes.iter().map(|run| Key::new(run.keys().1)).collect();
            for older in (1..upto.len()).rev() {
                upto[older - 1] = Ord::max(&upto[older - 1], &upto[older]).clone();
            }
            upto
        });
        &self.outcomes[..upto.iter().take_while(|upto| upto.as_bytes() >= key).count()]
    }

    fn numbers(&self) -> BTreeSet<u64> {
        self.runs().map(|run| run.entry().number).collect()
    }

    /// Whether it has a run that the next reader does not have.
    pub(super) fn is_outdated_by(&self, next: &Self) -> bool {
        !self.numbers().is_subset(&next.numbers())
    }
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
                Run::remove_others(&*disk, name, |_| false)?;
                upgrade::from_tables(&manifest, &*disk, name, &cache)?
            }
        };
        let open = |entry: &RunEntry| Run::open(&*disk, name, *entry, &cache).map(Arc::new);
        let open_aside = |entry| open(entry).inspect(|run| run.set_aside());
        let reader = Reader {
            file: format!("{}/{name}", disk.path()),
            versions: contents.versions.iter().map(open).collect::<Result<_, _>>()?,
            outcomes: contents.outcomes.iter().map(open_aside).collect::<Result<_, _>>()?,
            merge_from: plan::due_from(&contents.versions),
            state: contents.state,
            outcomes_upto: OnceLock::new(),
        };
        let files = Files {
            manifest,
            next_number: reader.numbers().last().map_or(0, |last| last + 1),
            reader: Arc::new(reader),
            merges: Vec::new(),
            merge_again_from: 0,
        };
        files.remove_strays(&*disk, name)?;
        Ok(Arc::new(Self {
            name: name.to_owned(),
            cache,
            files: Mutex::new(files),
            is_replaced: AtomicBool::new(false),
            failure: OnceLock::new(),
            disk,
        }))
    }

    pub(super) fn failure(&self) -> Option<&StoreError> {
        self.failure.get()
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
            merges,
            merge_again_from,
            next_number,
        } = &mut *files;
        let mut writing = Writing {
            disk: &*self.disk,
            name: &self.name,
            cache: &self.cache,
            is_read_often: self.cache.begin_flush(layer.keys() as u64),
            before: reader,
            next: Reader {
                file: reader.file.clone(),
                versions: reader.versions.clone(),
                outcomes: reader.outcomes.clone(),
                ..Reader::default()
            },
            next_number,
        };
        let result = write(&mut writing).and_then(|written| {
            let left_out = writing.merge_if_there_is_room(merges, merge_again_from, (oldest, layer.bytes()))?;
            self.disk
                .sync()
                .map_err(|error| StoreError::of_medium(&*self.disk, &self.name, "sync the directory of", error))?;
            manifest.write(&writing.next.contents())?;
            Ok((written, left_out))
        });
        let next = writing.next;
        match &result {
            Ok(_) => {
                let before = std::mem::replace(&mut files.reader, Arc::new(next));
                let kept = files.reader.numbers();
                let is_obsolete = |run: &&Arc<Run>| !kept.contains(&run.entry().number);
                before.runs().filter(is_obsolete).for_each(|run| run.set_obsolete());
            }
            Err(StoreError::Full { .. }) => {
                drop(next);
                // The files of merges take space that other writes may need more.
                files.merges.clear();
            }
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

    /// Merges everything into one run, without the rows that no snapshot needs.
    pub(super) fn compact(&self) -> Result<(), StoreError> {
        let state = self.reader().state.clone();
        let oldest = state.oldest;
        self.write((oldest, &Layer::default()), |writing| {
            writing.next.state = state;
            let all = 0..writing.next.versions.len();
            if !all.is_empty() {
                let mut merge = writing.begin_merge(all.clone())?;
                while !merge.advance(oldest, u64::MAX)? {}
                writing.end_merge(all, merge)?;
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

/// The content that a flush is about to leave.
pub(super) struct Writing<'a> {
    disk: &'a dyn Disk,
    name: &'a str,
    cache: &'a Arc<BlockCache>,
    /// Whether runs were read often since the flush before.
    is_read_often: bool,
    before: &'a Reader,
    pub(super) next: Reader,
    next_number: &'a mut u64,
}

impl Writing<'_> {
    /// Begins a run whose filter has room for `keys_max` keys.
    pub(super) fn begin_run(&mut self, keys_max: u64) -> Result<RunWriter, StoreError> {
        let number = *self.next_number;
        *self.next_number += 1;
        RunWriter::create(self.disk, self.name, number, keys_max)
    }

    /// The same for versions. While runs are read often, its blocks go into the cache.
    pub(super) fn begin_versions(&mut self, keys_max: u64) -> Result<RunWriter, StoreError> {
        let writer = self.begin_run(keys_max)?;
        Ok(if self.is_read_often {
            writer.keep_in(self.cache)
        } else {
            writer
        })
    }

    /// Ends a run. Returns `None` if it has no rows.
    pub(super) fn end_run(&self, writer: RunWriter) -> Result<Option<Arc<Run>>, StoreError> {
        Ok(writer.finish(self.cache)?.map(Arc::new))
    }

    fn begin_merge(&mut self, runs: Range<usize>) -> Result<Merge, StoreError> {
        let is_oldest = runs.end == self.next.versions.len();
        let runs = self.next.versions[runs].to_vec();
        let writer = self.begin_versions(runs.iter().map(|run| run.entry().rows).sum())?;
        Merge::new(&runs, is_oldest, writer)
    }

    /// Replaces these runs with the merged one. Returns how many rows were left out.
    fn end_merge(&mut self, runs: Range<usize>, merge: Merge) -> Result<u64, StoreError> {
        let merged = self.end_run(merge.finish())?;
        let rows = merged.as_ref().map_or(0, |run| run.entry().rows);
        let before = self.next.versions.splice(runs, merged);
        Ok(before.map(|run| run.entry().rows).sum::<u64>() - rows)
    }

    /// Continues all merges, see [`merge`](Writing::merge). If there is no space for them, all
    /// merges are given up, and the flush continues without them.
    fn merge_if_there_is_room(
        &mut self,
        merges: &mut Vec<Merge>,
        again_from: &mut u64,
        (oldest, written): (Hlc, u64),
    ) -> Result<u64, StoreError> {
        let flush = self.next.state.flushes;
        let mut merged = Ok(0);
        if flush >= *again_from {
            merged = self.merge(merges, oldest, written);
            if let Err(StoreError::Full { .. }) = merged {
                merges.clear();
                *again_from = flush + FLUSHES_WITHOUT_MERGES;
                let kept = &self.before.numbers() | &self.next.numbers();
                Run::remove_others(self.disk, self.name, |number| kept.contains(&number))?;
                merged = Ok(0);
            }
        }
        self.next.merge_from = match merges.is_empty() {
            true => plan::due_from(&self.next.contents().versions),
            false => Some(Hlc::ZERO),
        };
        merged
    }

    /// Continues all merges, and begins those that are due now. Returns how many rows the finished
    /// merges left out. `written` is how many bytes the flush itself writes.
    fn merge(&mut self, merges: &mut Vec<Merge>, oldest: Hlc, written: u64) -> Result<u64, StoreError> {
        let bytes = MERGE_BYTES_MIN + MERGE_BYTES_PER_BYTE * written;
        let load = if written < QUIET_BYTES { Load::Quiet } else { Load::Busy };
        let mut left_out = 0;
        let mut begun = std::mem::take(merges).into_iter();
        loop {
            let entries = self.next.contents().versions;
            let is_busy = |run: &RunEntry| merges.iter().any(|merge| merge.has(run.number));
            let (mut merge, is_new) = match begun.next() {
                Some(merge) => (merge, false),
                None => match plan::next_merge(&entries, is_busy, oldest, load) {
                    Some(runs) => (self.begin_merge(runs)?, true),
                    None => break,
                },
            };
            if merge.advance(oldest, bytes)? {
                let is_merged = |run: &RunEntry| merge.has(run.number);
                let first = entries.iter().position(is_merged).expect("a run is merged once");
                let end = first + entries[first..].iter().copied().take_while(is_merged).count();
                left_out += self.end_merge(first..end, merge)?;
                // Otherwise the merged run would be merged again, without end.
                let oldest_run = self.next.versions.get(first).filter(|_| is_new && end == entries.len());
                assert!(
                    oldest_run.is_none_or(|run| !plan::has_garbage(run.entry(), oldest)),
                    "a merge into the oldest run has kept rows that no snapshot from {oldest} on sees"
                );
            } else {
                merges.push(merge);
            }
        }
        Ok(left_out)
    }
}

impl Files {
    /// Removes the files of runs that no later flush needs. A file that is still being read is gone
    /// once its readers are dropped.
    fn remove_strays(&self, disk: &dyn Disk, name: &str) -> Result<(), StoreError> {
        let is_merging = |number| self.merges.iter().any(|merge| merge.writes(number));
        let kept = self.reader.numbers();
        Run::remove_others(disk, name, |number| kept.contains(&number) || is_merging(number))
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
    let failed = |action| move |error| StoreError::of_medium(disk, name, action, error);
    for found in disk.names().map_err(failed("list"))? {
        if found == name || found == format!("{name}.sums") {
            disk.remove(&found).map_err(failed("remove"))?;
        }
    }
    disk.sync().map_err(failed("sync the directory of"))?;
    Run::remove_others(disk, name, |_| false)
}
