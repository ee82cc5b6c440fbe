//! What a node stores: versions of data, and the log.
//!
//! There are two traits, each with an implementation in memory. [`Versions`] holds every value with
//! the timestamp that wrote it, so that any kept snapshot can be read. [`versions`] has the
//! implementation on disk. [`Log`] holds what must survive a crash, and distinguishes written
//! entries from durable ones.
//!
//! This crate is private to Plimsoll and may change in any release. Programs depend on `plimsoll`.

#![allow(missing_docs, reason = "`tests/compat/surface.py` requires them of what users see")]

mod chain;
pub mod disk;
mod error;
mod gaps;
pub mod hurry;
mod memory;
mod outcomes;
pub mod patient;
mod runs;
pub mod segments;
mod sizes;
mod space;
#[cfg(test)]
mod testing;
mod touch;
pub mod versions;

pub use error::StoreError;
pub use memory::{MemoryLog, MemoryVersions};
pub use outcomes::OutcomeTable;
pub use plimsoll_core::thunk::Portion;
#[cfg(feature = "fuzzing")]
pub use runs::fuzzing;
pub use sizes::TableSizes;
pub use space::Space;
pub use versions::DiskVersions;

use std::ops::ControlFlow;

use plimsoll_core::id::TransactionId;
use plimsoll_core::key::Direction;
use plimsoll_core::key::{Key, KeyRange, Value, WriteSet};
use plimsoll_core::time::{Hlc, Timestamp};
use plimsoll_core::transaction::{Ended, Versioned};

/// Takes one version, where none is a deletion, and says whether it wants another.
pub type VersionVisitor<'a> = dyn FnMut(&Key, Timestamp, Option<&Value>) -> ControlFlow<()> + 'a;

/// Takes the end of one id, and says whether it wants another.
pub type OutcomeVisitor<'a> = dyn FnMut(TransactionId, &Ended) -> ControlFlow<()> + 'a;

/// The stored content, which can be read from beginning to end. A checkpoint is made of it.
pub trait History {
    /// The result of a read. It is a `T` itself if reading cannot fail.
    type Checked<T>;

    /// Returns `found`, unless this read or one before it failed.
    ///
    /// After a failure `found` is worth nothing: reads then find nothing, and do not say so.
    fn checked<T>(&self, found: T) -> Self::Checked<T>;

    /// Why nothing is read or written any more; none as long as nothing has failed.
    fn failure(&self) -> Option<StoreError> {
        None
    }

    /// Everything at or below this bound is here, and snapshots up to it may be read.
    fn evaluated(&self) -> Hlc;

    /// The lowest snapshot that can still be read.
    fn oldest(&self) -> Hlc;

    /// Shows everything that must be kept to read each snapshot at or above `oldest`. The order is
    /// by key, and ascending for each key. It begins behind `after` and ends when `visit` breaks.
    /// If all of it is written into empty versions in this order, these give the same reads.
    ///
    /// The result depends only on what was written, and not on when versions were collected. Below
    /// `oldest` it has the newest version of each key, unless that is a deletion. Above `oldest` it
    /// has everything.
    ///
    /// `oldest` must not be below [`History::oldest`].
    fn history(&self, oldest: Hlc, after: Option<(&Key, Timestamp)>, visit: &mut VersionVisitor<'_>);

    /// Shows the versions above `since`, deletions included, in the order of
    /// [`History::history`]. It may also show earlier versions, because it does not look at all of
    /// them.
    ///
    /// `since` must not be below [`History::oldest`].
    fn history_above(&self, since: Hlc, after: Option<(&Key, Timestamp)>, visit: &mut VersionVisitor<'_>) {
        self.history(since, after, visit);
    }

    /// Shows the outcomes that are kept beside the versions, by id. It begins behind `after` and
    /// ends when `visit` breaks. Some of them may be expired.
    fn settled(&self, after: Option<TransactionId>, visit: &mut OutcomeVisitor<'_>) {
        let _ = (after, visit);
    }
}

/// Every value at every kept timestamp.
///
/// `tests/store/versions.rs` says what an implementation must do. Every implementation can be
/// tested with it.
pub trait Versions: History {
    /// The newest value of `key` at or below `at`; absent if there is none or it was deleted.
    ///
    /// `at` must not be below [`History::oldest`].
    fn get(&self, key: &Key, at: Timestamp) -> Option<Versioned>;

    /// The first entries of `range` in this direction, as many as `portion` says, each with its
    /// newest value at or below `at`.
    ///
    /// `at` must not be below [`History::oldest`].
    fn portion(&self, range: &KeyRange, at: Timestamp, portion: Portion, direction: Direction)
    -> Vec<(Key, Versioned)>;

    /// The same, but it may pass over any rows that have expired at this time, as if they were
    /// deleted.
    fn portion_skipping(
        &self,
        range: &KeyRange,
        at: Timestamp,
        portion: Portion,
        direction: Direction,
        _expired_at: Option<Hlc>,
    ) -> Vec<(Key, Versioned)> {
        self.portion(range, at, portion, direction)
    }

    /// The first `limit` entries, however large they are.
    ///
    /// `at` must not be below [`History::oldest`].
    fn scan(&self, range: &KeyRange, at: Timestamp, limit: usize, direction: Direction) -> Vec<(Key, Versioned)> {
        self.portion(range, at, Portion::of_entries(limit), direction)
    }

    /// Announces that these keys are about to be read and written. This has no visible effect. An
    /// implementation may fetch its data for all of them at once. Without this, each key in turn
    /// would wait for memory or for the disk.
    fn expect<'a>(&self, keys: impl Iterator<Item = &'a Key>) {
        let _ = keys;
    }

    /// Writes `value` to `key` at `at`; none deletes it. Keys may be written in any order, but the
    /// versions of one key must ascend.
    ///
    /// # Panics
    ///
    /// Panics if the key has a version at or above `at`.
    fn put(&mut self, key: Key, at: Timestamp, value: Option<Value>);

    /// [Puts](Versions::put) all writes of a transaction.
    fn put_all(&mut self, at: Timestamp, writes: WriteSet) {
        for (key, value) in writes {
            self.put(key, at, value);
        }
    }

    /// The same for a batch of a pass over a table, whose rows are not read again soon.
    fn put_batch(&mut self, at: Timestamp, writes: WriteSet) {
        self.put_all(at, writes);
    }

    /// Deletes at `at` every key of `range` that has a value. No version may lie at or above `at`.
    fn delete_range(&mut self, range: &KeyRange, at: Timestamp) {
        delete_each(self, range, at);
    }

    /// Raises the evaluated bound.
    ///
    /// # Panics
    ///
    /// Panics if the bound goes back.
    fn set_evaluated(&mut self, evaluated: Hlc);

    /// The end of `id`, if it is kept beside the versions. It may be expired.
    fn outcome(&self, id: TransactionId) -> Option<Ended> {
        let _ = id;
        None
    }

    /// How far the versions are durable, or cannot be lost.
    fn flushed(&self) -> Hlc {
        self.evaluated()
    }

    /// About how many bytes each table has on disk. Versions in memory have none.
    fn table_sizes(&self) -> TableSizes {
        TableSizes::default()
    }

    /// Drops the versions that no snapshot at or above `oldest` can see. A bound below
    /// [`History::oldest`] changes nothing.
    fn collect(&mut self, oldest: Hlc);
}

/// Deletes a range key by key.
fn delete_each<V: Versions + ?Sized>(versions: &mut V, range: &KeyRange, at: Timestamp) {
    let (mut rest, portion) = (
        range.clone(),
        Portion {
            entries: 1_024,
            bytes: 1 << 20,
        },
    );
    while !rest.is_empty() {
        let found = versions.portion(&rest, at, portion, Direction::Forward);
        let Some((last, _)) = found.last() else { return };
        rest = rest.beyond(last, Direction::Forward);
        for (mut key, _) in found {
            key.detach();
            versions.put(key, at, None);
        }
    }
}

/// The second, of 1,024 ms, in which a time lies. Versions to collect are noted by it.
fn second_of(hlc: Hlc) -> u64 {
    hlc.unix_millis() >> 10
}

/// Entries that must survive a crash, in the order of writing. They are counted from the first one
/// ever written.
///
/// `tests/store/log.rs` says what an implementation must do. Every implementation can be tested
/// with it.
pub trait Log {
    /// What the log holds.
    type Entry: Clone;
    /// Why the medium fails. After an error nothing more becomes durable, and entries that were not
    /// yet durable may or may not be: stop the node.
    type Error: std::error::Error;

    /// Adds an entry, which is not durable yet. Returns how many entries are written. Once as many
    /// are durable, this one is.
    fn append(&mut self, entry: Self::Entry) -> Result<u64, Self::Error>;

    /// Makes everything durable that was written. Returns how many entries are durable.
    fn sync(&mut self) -> Result<u64, Self::Error>;

    /// Does the same for entries that can wait. If the medium has no more space, the last part of
    /// the space that the log already has is left to entries that cannot wait.
    ///
    /// # Errors
    ///
    /// The same as for [`sync`](Log::sync). There is also an error if only that last part is left.
    fn sync_sparing(&mut self) -> Result<u64, Self::Error> {
        self.sync()
    }

    /// Why there will be no more space once the log has used what it has. None as long as there is
    /// more, as far as the log knows.
    fn shortage(&self) -> Option<&Self::Error> {
        None
    }

    /// Checks whether the medium has space again. Returns whether there is no
    /// [shortage](Log::shortage) any more.
    ///
    /// *Cost*: if there is a shortage, that of writing as much as there is space for.
    ///
    /// # Errors
    ///
    /// The medium fails: stop the node. A lack of space is no error.
    fn seek_room(&mut self) -> Result<bool, Self::Error> {
        Ok(true)
    }

    /// The number of the first entry that is kept.
    fn first(&self) -> u64;

    /// How many entries are durable, dropped ones included. After a crash at least these are there.
    fn durable(&self) -> u64;

    /// The durable entries from number `from` on, in order, at most `limit` of them. Entries that
    /// were dropped are skipped.
    fn read(&self, from: u64, limit: usize) -> Result<Vec<Self::Entry>, Self::Error>;

    /// Allows the log to drop the entries below number `first`, which are no longer needed. They
    /// must be durable. The log may keep some of the last of them.
    fn drop_below(&mut self, first: u64) -> Result<(), Self::Error>;
}
