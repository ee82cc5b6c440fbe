//! The catalog's rows and the list of reservations, as the last reads have found them.
//!
//! Every transaction that writes a row reads some of them. They seldom change, so they are not
//! among the hot rows, and often they do not exist: each read would ask all layers and sorted runs.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use ahash::RandomState;
use indexmap::IndexMap;

use plimsoll_core::groups::keys::original_bytes;
use plimsoll_core::key::history::HISTORIES;
use plimsoll_core::key::{DELETIONS, INDEXES_PREFIX, Key, RESERVATIONS, TABLES_PREFIX};
use plimsoll_core::time::Timestamp;
use plimsoll_core::transaction::Versioned;

/// A client may read any number of absent keys.
const ROWS_MAX: usize = 1_024;

/// Their order has no effect.
type Rows = IndexMap<Key, Option<Versioned>, RandomState>;

#[derive(Debug, Default)]
pub(super) struct CatalogRows {
    rows: Mutex<Rows>,
    /// All snapshots from this one on see the same rows.
    since: Option<Timestamp>,
    /// Every write reads the unfinished deletions and the tables with history. This says whether
    /// each of the two rows is known to be absent, as it mostly is.
    are_absent: [AtomicBool; 2],
}

/// Whether this is the key of such a list, or of a group's copy of one.
#[inline(always)]
pub(super) fn is_listed(key: &Key) -> bool {
    // The first byte tells nearly all keys apart.
    key.as_bytes().first().is_some_and(|first| *first >= INDEXES_PREFIX[0]) && is_of_list(key)
}

fn is_of_list(key: &Key) -> bool {
    let bytes = original_bytes(key).unwrap_or(key.as_bytes());
    bytes.starts_with(INDEXES_PREFIX)
        || bytes == RESERVATIONS
        || bytes == DELETIONS
        || bytes == HISTORIES
        || bytes.starts_with(TABLES_PREFIX)
}

impl CatalogRows {
    /// Whether a read of `key` at `at` may use and fill this.
    #[inline]
    pub(super) fn serves(&self, key: &Key, at: Timestamp) -> bool {
        is_listed(key) && Some(at) >= self.since
    }

    /// Whether `key` is one of the rows that every write reads, and is absent.
    #[inline(always)]
    pub(super) fn is_absent(&self, key: &Key, at: Timestamp) -> bool {
        self.absence_of(key).is_some_and(|flag| flag.load(Ordering::Relaxed)) && Some(at) >= self.since
    }

    #[inline(always)]
    fn absence_of(&self, key: &Key) -> Option<&AtomicBool> {
        let bytes = key.as_bytes();
        if bytes == DELETIONS {
            return Some(&self.are_absent[0]);
        }
        (bytes == HISTORIES).then_some(&self.are_absent[1])
    }

    #[inline]
    pub(super) fn get(&self, key: &Key) -> Option<Option<Versioned>> {
        let rows = self.rows();
        match rows.len() {
            // To hash the key costs more than to look at a few.
            ..=8 => rows.iter().find_map(|(known, row)| (known == key).then_some(row)),
            _ => rows.get(key),
        }
        .cloned()
    }

    /// Keeps the result of a read that has not failed.
    pub(super) fn keep(&self, key: &Key, found: Option<Versioned>) {
        if let Some(flag) = self.absence_of(key).filter(|_| found.is_none()) {
            flag.store(true, Ordering::Relaxed);
        }
        let mut rows = self.rows();
        if rows.len() == ROWS_MAX {
            rows.clear();
        }
        rows.insert(key.clone(), found);
    }

    /// Forgets a row that is written at `at`.
    pub(super) fn forget_row(&mut self, key: &Key, at: Timestamp) {
        self.since = self.since.max(Some(at));
        self.rows().swap_remove(key);
        if let Some(flag) = self.absence_of(key) {
            flag.store(false, Ordering::Relaxed);
        }
    }

    /// Forgets all rows, because any of them may have changed up to `at`.
    pub(super) fn forget(&mut self, at: Option<Timestamp>) {
        self.since = self.since.max(at);
        self.rows().clear();
        self.are_absent = Default::default();
    }

    fn rows(&self) -> MutexGuard<'_, Rows> {
        // Every row is true by itself, so a change that a panic interrupted does no harm.
        self.rows.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
