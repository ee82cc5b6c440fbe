//! Versions on disk: the last writes are in memory, and everything older is in sorted runs.
//!
//! New versions first lie in a layer in memory. A *flush* writes a layer in one commit, with the
//! evaluated bound and everything else from which an executor continues. A crash loses what comes
//! after the last flush, and the node evaluates it again from the log. The driver decides when to
//! flush, not the store.
//!
//! Bytes, invariants and crash cases: `docs/internals/storage.md`. Tests: in the parts, and in
//! `tests/store/`.

mod arena;
mod catalog;
mod chains;
mod erasure;
mod fault;
mod flush;
mod garbage;
mod geometry;
pub mod healing;
mod hot;
mod layer;
mod manifest;
pub mod mending;
mod merge;
mod order;
mod packed;
mod plan;
mod read;
mod reader;
mod retained;
mod snapshot;
mod state;
mod store;
mod stretches;
#[cfg(test)]
mod tests;
mod upgrade;
mod upkeep;
mod writing;

use std::sync::{Arc, OnceLock};

use super::disk::Disk;
use super::gaps::{Gaps, Slot, Sought};
use super::hurry;
use super::runs::{self, Reading, Run};
use super::{History, OutcomeTable, OutcomeVisitor, Portion, Space, StoreError, TableSizes, VersionVisitor, Versions};
use plimsoll_core::id::{NodeId, TransactionId};
use plimsoll_core::key::Direction;
use plimsoll_core::key::{Key, KeyRange, Value, WriteSet};
use plimsoll_core::time::{Hlc, Timestamp};
use plimsoll_core::transaction::{Ended, Versioned};

pub use self::flush::AfterFlush;
use catalog::CatalogRows;
use erasure::Erasure;
use flush::{Covered, Frozen};
pub use flush::{Flush, FlushReport, Flushed};
use hot::HotRows;
use layer::Layer;
use read::InMemory;
use reader::Reader;
use retained::RetainedLayers;
pub use snapshot::FlushedVersions;
use state::State;
pub use state::{Settled, Standing};
use store::Store;

/// How many keys are fetched at once. What is loaded for more would not stay in the processor's
/// caches.
const FETCHED_MAX: usize = 256;

/// The most memory of the hot rows. Doubling their table holds up evaluation, for longer the larger
/// it is.
const HOT_BYTES_MAX: u64 = 64 << 20;

/// A range is deleted key by key if its rows on disk take less than a thousandth of all, within
/// these bounds. So there are few erasures, each of which frees much.
const ERASED_FROM_BYTES: (u64, u64) = (256 << 10, 16 << 20);

/// Versions of which the older ones are on disk.
///
/// A read that fails finds nothing, and its error is kept. [`History::failure`] returns the error,
/// and [`History::checked`] returns it instead of any result. Nothing is read or written any more.
/// The caller that sees a failure stops the node.
///
/// *Cost*: a read whose version is in memory does not touch the disk. Other reads look into the
/// runs whose filters know the key, mostly one. Blocks of runs are cached.
#[derive(Debug)]
pub struct DiskVersions {
    store: Arc<Store>,
    reader: Arc<Reader>,
    /// The layer that is being flushed.
    frozen: Option<Arc<Frozen>>,
    active: Layer,
    /// The ranges that were deleted since the last flush that has ended, ascending by time.
    erasures: Vec<Erasure>,
    hot: HotRows,
    catalog: CatalogRows,
    /// The covered versions that flushes have left out.
    retained: RetainedLayers,
    gaps: Gaps,
    /// The damaged block that a read has met. Until that is forgiven it counts as a failure.
    miss: OnceLock<StoreError>,
    evaluated: Hlc,
    oldest: Hlc,
}

/// How much data is on disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Extent {
    /// Rows of versions.
    pub rows: u64,
    /// Rows of outcomes.
    pub outcomes: u64,
    /// The number of runs into which a read of a version may have to look.
    pub runs: usize,
}

impl DiskVersions {
    /// Opens the versions in the file `name` of `disk` and in the runs beside it, as the last flush
    /// left them. If there is no such file, they are empty. Every block that is read is verified.
    ///
    /// `cache_bytes` is how many bytes of the data on disk may be kept in memory for reads.
    ///
    /// # Errors
    ///
    /// The medium fails or is full, or the versions are damaged, in use, or of a later format.
    /// Nothing was changed, except that new versions may have been begun.
    pub fn open(disk: Arc<dyn Disk>, name: &str, cache_bytes: usize) -> Result<Self, StoreError> {
        let store = Store::open(disk, name, cache_bytes)?;
        let reader = store.reader();
        let mut versions = Self {
            store,
            frozen: None,
            active: Layer::default(),
            erasures: Vec::new(),
            hot: HotRows::default(),
            catalog: CatalogRows::default(),
            miss: OnceLock::new(),
            retained: RetainedLayers::default(),
            gaps: Gaps::above(reader.state.highest),
            evaluated: reader.state.evaluated,
            oldest: reader.state.oldest,
            reader,
        };
        versions.forget_catalog();
        Ok(versions)
    }

    /// Has these new versions divide their runs like `other`.
    pub fn divide_like(&mut self, other: &Self) {
        let store = Arc::get_mut(&mut self.store).expect("they were just opened");
        store.geometry = other.store.geometry.clone();
    }

    /// Frees the space that the versions in the file `name` of `disk` do not need. No process may
    /// have them open. A crash in between does no harm.
    ///
    /// *Cost*: reads everything and writes the rest of it, before it removes anything.
    ///
    /// # Errors
    ///
    /// The same as for [`DiskVersions::open`].
    pub fn compact(disk: Arc<dyn Disk>, name: &str, cache_bytes: usize) -> Result<(), StoreError> {
        Store::open(disk, name, cache_bytes)?.compact()
    }

    pub fn resize_cache(&self, bytes: usize) {
        self.store.resize_cache(bytes);
    }

    /// Removes the versions in the file `name` of `disk`, if there are any. No process may have
    /// them open.
    ///
    /// # Errors
    ///
    /// The medium fails. Some of the files may be gone.
    pub fn remove(disk: &dyn Disk, name: &str) -> Result<(), StoreError> {
        store::remove(disk, name)
    }

    /// From now on, keeps covered versions only in memory, as long as they take no more than about
    /// `bytes_max` bytes. A flush then writes only the newest version of each key, and a crash
    /// loses the snapshots below the flush. Without this call, a flush writes every version that
    /// can still be read. Half as much again, up to 64 MiB, keeps recently written rows at hand.
    pub fn retain(&mut self, bytes_max: u64) {
        self.retained.set_bytes_max(bytes_max);
        self.hot = HotRows::within((bytes_max / 2).min(HOT_BYTES_MAX) as usize);
    }

    /// Divides what is retained beyond the live data among so many groups.
    pub fn retain_among(&mut self, groups: usize) {
        self.retained.shared_by = groups as u64;
    }

    /// The state of the executor at the last flush.
    pub fn standing(&self) -> &Standing {
        &self.reader.state.beside
    }

    /// The content of the last flush, to be read while evaluation continues.
    ///
    /// *Cost*: as long as the snapshot is kept, the disk cannot reuse the space of what is removed
    /// in the meantime.
    ///
    /// # Errors
    ///
    /// The store has failed.
    pub fn snapshot(&self) -> Result<FlushedVersions, StoreError> {
        let versions = FlushedVersions::new(Arc::clone(&self.store), Arc::clone(&self.reader));
        self.checked(versions)
    }

    /// Prevents every further flush, also one that was begun, from writing anything. Other versions
    /// are about to replace these, and perhaps get their name. What was flushed can still be read.
    ///
    /// *Cost*: waits for a flush that is being written.
    pub fn replace(&self) {
        self.store.replace();
    }

    /// Bytes of the keys and values that were put since the last flush began. A flush would write
    /// them, and they are in memory.
    pub fn unflushed_bytes(&self) -> u64 {
        self.active.bytes() + self.erasures.len() as u64
    }

    /// About how much memory the versions take that were put since the last flush began.
    pub fn unflushed_memory_bytes(&self) -> u64 {
        self.active.memory_bytes() + self.active.order_bytes()
    }

    /// About how many unflushed bytes will soon be garbage.
    #[inline]
    pub fn churned_bytes(&self) -> u64 {
        self.active.churned_bytes()
    }

    /// About how many bytes on disk are not covered within their run.
    pub fn live_bytes(&self) -> u64 {
        self.reader.live_bytes()
    }

    /// The space on the disk, if it tells.
    pub fn space(&self) -> Option<Space> {
        self.reader
            .space(self.store.disk(), self.unflushed().map(Layer::bytes).sum())
    }

    /// The bytes of the versions on disk.
    pub fn stored_bytes(&self) -> u64 {
        self.reader.stored_bytes()
    }

    /// Whether a flush would merge runs on disk, or remove files that are no longer needed. A flush
    /// does this in addition to its own writes.
    pub fn has_to_merge(&self) -> bool {
        self.retained.holds_files() || self.reader.merge_from.is_some_and(|from| from <= self.oldest)
    }

    /// Whether a flush was begun and has not ended.
    pub fn is_flushing(&self) -> bool {
        self.frozen.is_some()
    }

    /// How much data is on disk.
    pub fn extent(&self) -> Extent {
        let rows = |runs: &[Arc<Run>]| runs.iter().map(|run| run.totals.rows).sum();
        Extent {
            rows: rows(&self.reader.versions),
            outcomes: rows(&self.reader.outcomes),
            runs: self.reader.versions.len(),
        }
    }

    /// Begins a flush of everything that was put so far. Reads still find it in memory until the
    /// flush has ended.
    ///
    /// `outcomes` are the new outcomes since the last flush, and `beside` is the state of the
    /// executor.
    ///
    /// # Panics
    ///
    /// Panics if a flush was begun and has not ended.
    pub fn begin_flush(&mut self, outcomes: impl Into<OutcomeTable>, beside: Standing) -> Flush {
        assert!(self.frozen.is_none(), "a flush begins before the last one has ended");
        let next = self.active.next(self.retained.take_spare());
        let layer = std::mem::replace(&mut self.active, next);
        self.retained.release(self.oldest);
        // Only snapshots below its bound read a retained layer. The versions of a checkpoint that
        // is being received lie above the bound.
        let is_evaluated = layer.highest().is_none_or(|highest| highest.hlc <= self.evaluated);
        let covered = match is_evaluated && self.retained.has_room_for(&layer, self.reader.live_bytes()) {
            true => Covered::Retained { above: self.flushed() },
            false => Covered::Written,
        };
        let unwritten = match covered {
            Covered::Retained { .. } => self.evaluated,
            // Versions that an earlier flush left out are not on disk.
            Covered::Written => self.reader.state.oldest,
        };
        let state = State {
            flushes: self.reader.state.flushes + 1,
            evaluated: self.evaluated,
            oldest: self.oldest.max(unwritten),
            highest: self.reader.state.highest.max(layer.highest()),
            beside,
        };
        let oldest = self.oldest;
        let frozen = Arc::new(Frozen {
            layer,
            state,
            outcomes: outcomes.into(),
            erasures: self.erasures.clone(),
            oldest,
            covered,
        });
        self.frozen = Some(Arc::clone(&frozen));
        Flush {
            store: Arc::clone(&self.store),
            frozen,
            discarded: self.retained.take_discarded(),
            afterwards: None,
        }
    }

    /// Ends a flush.
    ///
    /// # Errors
    ///
    /// - [`StoreError::Full`]: nothing was written and nothing is lost. The state is as if the
    ///   flush had not begun. Begin another flush when there is space.
    /// - All others: the store has failed.
    ///
    /// # Panics
    ///
    /// Panics if no flush was begun.
    pub fn end_flush(&mut self, flushed: Flushed) -> Result<FlushReport, StoreError> {
        self.forgive();
        let frozen = self.frozen.take().expect("a flush ends that was begun");
        let before = std::mem::replace(&mut self.reader, self.store.reader());
        self.forget_catalog();
        if before.is_outdated_by(&self.reader) {
            self.retained.discard_reader(before);
        }
        let result = flushed.result.and_then(|report| self.checked(report));
        let frozen = Arc::into_inner(frozen).expect("a flush that was written gave its share back");
        match result {
            Ok(report) => {
                assert_eq!(
                    self.reader.state, frozen.state,
                    "the flush that ends is the last commit"
                );
                self.erasures.drain(..frozen.erasures.len());
                if let Some(versions) = flushed.retained {
                    self.retained.keep(versions, frozen.state.evaluated);
                }
                self.retained.discard(frozen.layer);
                Ok(report)
            }
            Err(error) => {
                let newer = std::mem::replace(&mut self.active, frozen.layer);
                self.active.absorb(&newer);
                Err(error)
            }
        }
    }

    /// Must follow every change of the runs, since a repair may have changed their rows.
    fn forget_catalog(&mut self) {
        let State { highest, evaluated, .. } = self.reader.state;
        self.catalog.forget(highest.max(Some(Timestamp::last_at(evaluated))));
    }

    /// Looks for the version of `key` that a snapshot at `at` sees.
    fn search(&self, key: &Key, at: Timestamp) -> Option<Versioned> {
        let bytes = key.as_bytes();
        let hash = runs::hash_of(bytes);
        if let Some((timestamp, value)) = self.hot.reached(key, hash, at) {
            return Some(Versioned { timestamp, value });
        }
        let (timestamp, value) = match self.reached_in_layers(key, at) {
            Some(version) => arena::owned(version),
            None => self.read(|reader| read::reached_on_disk(reader, bytes, hash, at))?,
        };
        let is_erased = self
            .erasures()
            .any(|erasure| erasure.at <= at && erasure.hides(bytes, timestamp));
        value.filter(|_| !is_erased).map(|value| Versioned { timestamp, value })
    }

    #[inline(always)]
    fn reached_in_layers(&self, key: &Key, at: Timestamp) -> Option<arena::Borrowed<'_>> {
        if let found @ Some(_) = self.active.reached(key.as_bytes(), at) {
            return found;
        }
        if let Some(frozen) = &self.frozen
            && let found @ Some(_) = frozen.layer.reached(key.as_bytes(), at)
        {
            return found;
        }
        if !self.retained.is_seen_at(at) {
            return None;
        }
        self.retained.seen_at(at).find_map(|retained| retained.reached(key, at))
    }

    /// The result of a read of the last flush. After a failure it is empty.
    fn read<T: Default>(&self, read: impl FnOnce(&Reader) -> Result<T, StoreError>) -> T {
        if self.store.failure().is_some() || hurry::has_given_up() {
            return T::default();
        }
        read(&self.reader).unwrap_or_else(|error| {
            if !hurry::has_given_up() {
                self.on_failed_read(error);
            }
            T::default()
        })
    }

    /// Whether a range is deleted key by key, which reads it.
    pub fn deletes_each(&self, range: &KeyRange) -> bool {
        let bytes: u64 = self.reader.versions.iter().map(|run| run.bytes_within(range)).sum();
        bytes < (self.stored_bytes() / 1_000).clamp(ERASED_FROM_BYTES.0, ERASED_FROM_BYTES.1)
    }

    /// Deletes a range without reading it.
    fn erase(&mut self, range: &KeyRange, at: Timestamp) {
        self.gaps.begin_writes(at);
        self.hot.erase(range);
        self.catalog.forget(Some(at));
        self.erasures.push(Erasure::new(range.clone(), at));
    }

    /// All deleted ranges whose rows may still be there, ascending by time.
    fn erasures(&self) -> impl Iterator<Item = &Erasure> {
        self.reader.erasures.iter().chain(&self.erasures)
    }

    /// The keys of a range in memory and in these runs, with what a snapshot sees of each.
    fn slots(
        &self,
        runs: &[Arc<Run>],
        (range, at, direction): (&KeyRange, Timestamp, Direction),
    ) -> Result<read::Slots<'_>, StoreError> {
        hurry::spend(self.unflushed().map(Layer::unsorted_keys).sum())?;
        let (unflushed, retained) = (self.unflushed(), self.retained.seen_at(at));
        let unflushed = unflushed.map(|layer| read::directed(layer.scan(range, at), direction));
        let retained = retained.map(|packed| read::directed(packed.scan(range, at), direction));
        read::Slots::new(runs, unflushed.chain(retained), (range, at, direction))
    }

    /// The same for a range that was last deleted at `erased`. Runs from before then are not read.
    fn slots_above(
        &self,
        erased: Option<Timestamp>,
        scan: (&KeyRange, Timestamp, Direction),
    ) -> impl Iterator<Item = Result<Slot, StoreError>> + use<'_> {
        let is_later = |run: &&Arc<Run>| erased.is_none_or(|erased| run.totals.newest >= erased.hlc);
        let runs: Vec<_> = self.reader.versions.iter().filter(is_later).cloned().collect();
        let (slots, failure) = match self.slots(&runs, scan) {
            Ok(slots) => (Some(slots), None),
            Err(error) => (None, Some(Err(error))),
        };
        let hide = move |(key, seen): Slot| (key, seen.filter(|seen| Some(seen.timestamp) > erased));
        slots
            .into_iter()
            .flatten()
            .map(move |slot| slot.map(hide))
            .chain(failure)
    }

    /// The layers that are not on disk yet, newest first.
    fn unflushed(&self) -> impl Iterator<Item = &Layer> {
        let frozen = self.frozen.as_ref().map(|frozen| &frozen.layer);
        [&self.active].into_iter().chain(frozen)
    }

    /// The versions of the keys from `start` on that may not be on disk, as far as a snapshot at or
    /// above `oldest` can see them.
    fn in_memory_from(&self, start: Option<&Key>, oldest: Hlc) -> Vec<InMemory<'_>> {
        let mut layers: Vec<InMemory<'_>> = Vec::new();
        for layer in self.unflushed() {
            let chains = layer.chains_from(start, oldest);
            let versions = chains.flat_map(|(key, chain)| chain.map(move |version| (key, version)));
            layers.push(Box::new(versions));
        }
        let (hlc, node) = (oldest, NodeId::new(0));
        for retained in self.retained.seen_at(Timestamp { hlc, node }) {
            layers.push(Box::new(retained.versions_from(start)));
        }
        layers
    }

    /// With more than `hot_keys_max` keys it adds none to the hot rows.
    fn add_write_set(&mut self, at: Timestamp, writes: WriteSet, hot_keys_max: usize) {
        if !writes.is_empty() {
            let are_hot = writes.len() <= hot_keys_max;
            self.add_versions(at, writes, are_hot);
        }
    }

    /// Puts at least one version. Their keys must ascend. Unless they `are_hot`, they only take
    /// earlier ones out of the hot rows.
    #[inline(always)]
    fn add_versions(&mut self, at: Timestamp, writes: impl IntoIterator<Item = (Key, Option<Value>)>, are_hot: bool) {
        let below = self.frozen.as_ref().map_or(&self.reader.state, |frozen| &frozen.state);
        // If the timestamp is above everything that was flushed, no search is needed.
        let may_be_late = Some(at) <= below.highest;
        let has_gaps = self.gaps.begin_writes(at);
        let known_keys = self.active.keys();
        let stamp = self.active.stamp(at);
        for (key, value) in writes {
            if may_be_late {
                self.assert_is_newest(&key, at);
            }
            if has_gaps && value.is_some() {
                self.gaps.split(&key);
            }
            let bytes = key.as_bytes();
            if catalog::is_listed(&key) {
                self.catalog.forget_row(&key, at);
            }
            self.active.add(bytes, &stamp, value.as_ref().map(Value::as_bytes));
            if are_hot {
                self.hot.put(key, at, value);
            } else {
                self.hot.forget(&key);
            }
        }
        self.active.order_from(known_keys);
    }

    /// The active layer makes that check for the keys that it has.
    #[cold]
    fn assert_is_newest(&self, key: &Key, at: Timestamp) {
        if self.active.newest(key).is_none()
            && let Some(last) = self.newest_below(key).filter(|last| *last >= at)
        {
            panic!("{key} has a version at {last}, so none can be written at {at}");
        }
    }

    /// The timestamp of the newest version of `key` below the active layer.
    fn newest_below(&self, key: &Key) -> Option<Timestamp> {
        let frozen = self.frozen.as_ref().and_then(|frozen| frozen.layer.newest(key));
        let (key, hash) = (key.as_bytes(), runs::hash_of(key.as_bytes()));
        match frozen {
            Some(at) => Some(at),
            None => self
                .read(|reader| read::reached_on_disk(reader, key, hash, Timestamp::last_at(Hlc::MAX)))
                .map(|(at, _)| at),
        }
    }
}

impl History for DiskVersions {
    type Checked<T> = Result<T, StoreError>;

    fn checked<T>(&self, found: T) -> Result<T, StoreError> {
        self.failure().map_or(Ok(found), Err)
    }

    #[inline]
    fn failure(&self) -> Option<StoreError> {
        match self.store.failure().or(self.miss.get()) {
            None => hurry::has_given_up().then(hurry::given_up),
            failure => failure.cloned(),
        }
    }

    fn evaluated(&self) -> Hlc {
        self.evaluated
    }

    fn oldest(&self) -> Hlc {
        self.oldest
    }

    fn history(&self, oldest: Hlc, after: Option<(&Key, Timestamp)>, visit: &mut VersionVisitor<'_>) {
        let layers = self.in_memory_from(after.map(|(key, _)| key), oldest);
        let erasures: Vec<_> = self.erasures().collect();
        self.read(|reader| read::history((reader, Reading::Streamed), (layers, &erasures), oldest, after, visit));
    }

    fn history_above(&self, since: Hlc, after: Option<(&Key, Timestamp)>, visit: &mut VersionVisitor<'_>) {
        let layers = self.in_memory_from(after.map(|(key, _)| key), since);
        let erasures: Vec<_> = self.erasures().collect();
        // The keys that a later erasure has deleted are in old rows.
        let reading = match erasures.last().is_some_and(|last| last.at.hlc > since) {
            true => Reading::Streamed,
            false => Reading::StreamedAbove(since),
        };
        self.read(|reader| read::history((reader, reading), (layers, &erasures), since, after, visit));
    }

    fn settled(&self, after: Option<TransactionId>, visit: &mut OutcomeVisitor<'_>) {
        self.read(|reader| read::settled(reader, after, visit));
    }
}

impl Versions for DiskVersions {
    fn get(&self, key: &Key, at: Timestamp) -> Option<Versioned> {
        if self.catalog.is_absent(key, at) {
            return None;
        }
        if !self.catalog.serves(key, at) {
            return self.search(key, at);
        }
        self.catalog.get(key).unwrap_or_else(|| {
            let found = self.search(key, at);
            if self.failure().is_none() {
                self.catalog.keep(key, found.clone());
            }
            found
        })
    }

    fn portion(
        &self,
        range: &KeyRange,
        at: Timestamp,
        portion: Portion,
        direction: Direction,
    ) -> Vec<(Key, Versioned)> {
        self.portion_skipping(range, at, portion, direction, None)
    }

    fn portion_skipping(
        &self,
        range: &KeyRange,
        at: Timestamp,
        portion: Portion,
        direction: Direction,
        expired_at: Option<Hlc>,
    ) -> Vec<(Key, Versioned)> {
        let sought = Sought {
            range,
            at,
            portion,
            direction,
            expired_at,
        };
        let is_in_the_way = |erasure: &&Erasure| erasure.at <= at && !erasure.range.within(range).is_empty();
        let erasures: Vec<_> = self.erasures().filter(is_in_the_way).collect();
        if erasures.is_empty() && plimsoll_core::codec::takes_shortcuts() {
            let seek = |range: &KeyRange| self.slots(&self.reader.versions, (range, at, direction));
            return self.read(|_| self.gaps.scan_in_stretches(sought, seek, read::Slots::take_stretch));
        }
        let seek = |range: &KeyRange| {
            let pieces = erasure::pieces(&erasures, range, direction).into_iter();
            Ok(pieces.flat_map(move |(piece, erased)| self.slots_above(erased, (&piece, at, direction))))
        };
        self.read(|_| self.gaps.scan(sought, seek))
    }

    fn expect<'a>(&self, keys: impl Iterator<Item = &'a Key>) {
        let (all, mut keys) = (keys, Vec::with_capacity(FETCHED_MAX / 4));
        all.take(FETCHED_MAX).for_each(|key| keys.push(key));
        if keys.is_empty() {
            return;
        }
        // Most of these keys will be written, both among the hot rows and in the active layer.
        self.active.touch_slots(&keys);
        self.hot.fetch(&mut keys);
        for layer in self.unflushed() {
            layer.fetch(&mut keys);
        }
        if !keys.is_empty() && self.store.is_read() {
            runs::fetch(&self.reader.versions, keys.into_iter().map(Key::as_bytes));
        }
    }

    fn put(&mut self, key: Key, at: Timestamp, value: Option<Value>) {
        self.add_versions(at, [(key, value)], true);
    }

    fn put_all(&mut self, at: Timestamp, writes: WriteSet) {
        // More keys are written by a restore or an import, and are not read again soon.
        self.add_write_set(at, writes, 4_096);
    }

    fn put_batch(&mut self, at: Timestamp, writes: WriteSet) {
        // A few writes may be rows of the catalog and the schedule, and so be read soon.
        self.add_write_set(at, writes, 256);
    }

    fn delete_range(&mut self, range: &KeyRange, at: Timestamp) {
        if self.deletes_each(range) {
            return super::delete_each(self, range, at);
        }
        self.erase(range, at);
    }

    fn set_evaluated(&mut self, evaluated: Hlc) {
        assert!(
            evaluated >= self.evaluated,
            "the evaluated bound goes back from {} to {evaluated}",
            self.evaluated
        );
        self.evaluated = evaluated;
    }

    fn outcome(&self, id: TransactionId) -> Option<Ended> {
        // Ids begin with their time, so a new one lies beyond all runs.
        let runs = self.reader.outcomes_from(&state::outcome_key(id));
        (!runs.is_empty()).then(|| self.read(|reader| read::outcome((reader, runs), id)))?
    }

    fn flushed(&self) -> Hlc {
        self.reader.state.evaluated
    }

    fn table_sizes(&self) -> TableSizes {
        let mut sizes = TableSizes::default();
        for run in self.reader.versions.iter() {
            sizes.join(&run.table_sizes);
        }
        sizes
    }

    fn collect(&mut self, oldest: Hlc) {
        self.oldest = self.oldest.max(oldest);
        self.retained.release(self.oldest);
        if self.active.keys() == 0 {
            // Perhaps no flush comes that would drop them.
            self.retained.drop_unused();
        }
    }
}
