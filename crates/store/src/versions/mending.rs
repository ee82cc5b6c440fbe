//! Puts a damaged block together again from another replica's rows.
//!
//! Replicas flush and merge at different times, so no peer has the block. It has the history of the
//! block's keys, and whatever of that is in no other run here belongs into the block. See
//! `docs/internals/storage.md#healing`.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use super::super::StoreError;
use super::super::runs::{FRONT, Filter, Hole, Probe, Reading, Rows, Run, RunFile, bounds_of, has_holes, hash_of};
use super::{DiskVersions, read};
use crate::Versions;
use plimsoll_core::encoding::{Decode, Encode};
use plimsoll_core::id::TransactionId;
use plimsoll_core::key::{Key, KeyRange, Value};
use plimsoll_core::limits::{ENTRY_BYTES, OUTCOME_WINDOW};
use plimsoll_core::maps::IntoMap;
use plimsoll_core::time::{Hlc, Timestamp};

/// A page ends behind the first key with which so many bytes have been looked at.
const PAGE_BYTES: usize = if cfg!(test) { 4 << 10 } else { 1 << 20 };

/// The blocks of a section with a larger filter span so few keys that the peer may send them all.
const FILTER_BYTES_MAX: usize = 256 << 10;

/// Asks for the next rows that may have been in a block.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct RowsWanted {
    are_outcomes: bool,
    /// The first and the last row. A key may have far more versions than fit into a page.
    first: (Key, Timestamp),
    end: (Key, Timestamp),
    /// No snapshot below this is needed, and no row above that.
    oldest: Hlc,
    newest: Hlc,
    filter: Vec<u8>,
}

/// The answer.
#[derive(Debug, Encode, Decode)]
pub struct RowsFound {
    rows: Vec<(Key, Timestamp, Option<Value>)>,
    /// The first key of the next page.
    next: Option<Key>,
    /// From this snapshot on no row is missing; `None` if the peer lags or has damage there too.
    whole_from: Option<Hlc>,
}

/// One attempt at one block.
#[derive(Debug)]
pub struct Mending {
    file: Arc<RunFile>,
    hole: Hole,
    /// `None` once all pages have come.
    pub wanted: Option<RowsWanted>,
    rows: BTreeMap<(Key, Timestamp), Option<Value>>,
    /// Deletions that the peer has collected, together with the rows that are still here.
    deletions: Vec<(Key, Timestamp)>,
    whole_from: Option<Hlc>,
}

impl RowsWanted {
    /// Whether only a flush can bring versions that are flushed so far to have the rows.
    pub fn needs_flush(&self, flushed: Hlc) -> bool {
        self.are_outcomes && flushed < self.newest
    }

    /// The keys of a page that ends before `next`.
    fn keys(&self, next: Option<&Key>) -> KeyRange {
        KeyRange::new(self.first.0.clone(), next.cloned().unwrap_or_else(|| self.end.0.next()))
    }
}

/// From when on the outcome under this key may be forgotten.
fn expiry_of(key: &Key) -> Hlc {
    let id = TransactionId::from_u128(key.as_bytes().try_into().map_or(0, u128::from_be_bytes));
    Hlc::from_unix_millis(id.unix_millis()).plus(OUTCOME_WINDOW)
}

fn salvaged(runs: &[Arc<Run>], keys: &KeyRange) -> Result<Rows, StoreError> {
    Rows::new(runs, &bounds_of(keys), Reading::Salvaged)
}

impl DiskVersions {
    fn runs_of(&self, are_outcomes: bool) -> &[Arc<Run>] {
        if are_outcomes {
            &self.reader.outcomes
        } else {
            &self.reader.versions
        }
    }

    /// Answers a peer with all that can be read here.
    pub fn rows_for(&self, wanted: &RowsWanted) -> Result<RowsFound, StoreError> {
        self.store.failure().cloned().map_or(Ok(()), Err)?;
        let (runs, filter) = (
            self.runs_of(wanted.are_outcomes),
            Filter::of_bytes(wanted.filter.clone()),
        );
        let (mut rows, mut next, mut bytes, mut last) = (Vec::new(), None, 0, wanted.first.0.clone());
        let mut visit = |key: &Key, at: Timestamp, value: Option<&Value>| {
            if *key > wanted.end.0 || bytes >= PAGE_BYTES && *key != last {
                next = Some(key.clone()).filter(|next| *next <= wanted.end.0);
                return ControlFlow::Break(());
            }
            bytes += ENTRY_BYTES + key.as_bytes().len() + value.map_or(0, |value| value.as_bytes().len());
            last = key.clone();
            let is_within = (&wanted.first..=&wanted.end).contains(&&(key.clone(), at)) && at.hlc <= wanted.newest;
            if is_within
                && filter
                    .as_ref()
                    .is_none_or(|filter| filter.may_have(hash_of(key.as_bytes())))
            {
                rows.push((key.clone(), at, value.cloned()));
            }
            ControlFlow::Continue(())
        };
        let stored = salvaged(runs, &wanted.keys(None))?;
        let (from, reached) = if wanted.are_outcomes {
            read::history_of(stored, (Vec::new(), &[]), Hlc::MAX, None, &mut visit)?;
            let has_expired = expiry_of(&wanted.first.0) <= self.flushed();
            let from = has_expired.then(|| {
                expiry_of(&wanted.end.0)
                    .plus(Duration::from_millis(1))
                    .min(self.flushed())
            });
            (from.unwrap_or_default(), self.flushed())
        } else {
            let (from, erasures) = (wanted.oldest.max(self.oldest), Vec::from_iter(self.erasures()));
            let layers = self.in_memory_from(Some(&wanted.first.0), from);
            read::history_of(stored, (layers, &erasures), from, None, &mut visit)?;
            (from, self.evaluated)
        };
        let is_whole = reached >= from.max(wanted.newest) && !has_holes(runs, &wanted.keys(next.as_ref()));
        Ok(RowsFound {
            rows,
            next,
            whole_from: is_whole.then_some(from),
        })
    }

    /// Begins with one of the damaged blocks, counted from the oldest run and round again.
    pub fn begin_mending(&self, turn: usize) -> Option<Mending> {
        let runs = [false, true]
            .into_iter()
            .flat_map(|kind| self.runs_of(kind).iter().rev().map(move |run| (kind, run)));
        let files = runs.flat_map(|(kind, run)| run.flawed().map(move |part| (kind, &part.file)));
        let holes =
            Vec::from_iter(files.flat_map(|(kind, file)| file.holes().into_iter().map(move |hole| (kind, file, hole))));
        let (are_outcomes, file, hole) = holes[turn.checked_rem(holes.len())?].clone();
        let filter = hole.filter().bytes();
        // The index names these rows. If the peer has collected one, no snapshot sees its value.
        let named = [&hole.first, &hole.end].into_iter().filter(|row| hole.contains(row));
        Some(Mending {
            wanted: Some(RowsWanted {
                are_outcomes,
                first: hole.first.clone(),
                end: hole.end.clone(),
                oldest: self.oldest,
                newest: hole.newest.unwrap_or(self.flushed()),
                filter: if filter.len() <= FILTER_BYTES_MAX {
                    filter.to_vec()
                } else {
                    Vec::new()
                },
            }),
            rows: named.map(|row| (row.clone(), None)).into_map(),
            deletions: Vec::new(),
            whole_from: Some(Hlc::ZERO),
            file: Arc::clone(file),
            hole,
        })
    }

    /// Takes from a page what belongs into the block.
    pub fn mend(&self, mending: &mut Mending, found: RowsFound) -> Result<(), StoreError> {
        let Some(wanted) = mending.wanted.take() else {
            return Ok(());
        };
        let (runs, keys) = (self.runs_of(wanted.are_outcomes), wanted.keys(found.next.as_ref()));
        let whole_before = mending.whole_from.take();
        let Some(place) = runs
            .iter()
            .position(|run| run.flawed().any(|part| Arc::ptr_eq(&part.file, &mending.file)))
        else {
            return Ok(());
        };
        let (mut newer, older) = (Probe::new(&runs[..place]), &runs[place + 1..]);
        let may_have = |key: &[u8]| mending.hole.filter().may_have(hash_of(key));
        // The last row of each key in the older runs, and whether it is a value.
        let (mut below, mut rows) = (BTreeMap::new(), salvaged(older, &keys)?);
        while let Some(row) = rows.peek() {
            below.extend(may_have(row.key()).then(|| (Key::new(row.key()), (row.at(), row.value().is_some()))));
            rows.advance()?;
        }
        // A newer run has only newer versions of a key.
        let mut fits = |row: &(Key, Timestamp)| {
            mending.hole.contains(row)
                && may_have(row.0.as_bytes())
                && below.get(&row.0).is_none_or(|(below, _)| *below < row.1)
                && !matches!(newer.find(row.0.as_bytes(), row.1), Ok(Some(_)))
        };
        if let Some(from) = found.whole_from.filter(|_| !wanted.are_outcomes) {
            let live = BTreeSet::from_iter(
                found
                    .rows
                    .iter()
                    .filter(|(_, at, _)| at.hlc <= from)
                    .map(|(key, ..)| key),
            );
            let gone = below
                .iter()
                .filter(|(key, (at, is_value))| *is_value && at.hlc <= from && !live.contains(key));
            // The first key has a row in the block, which hides the older ones.
            let gone = gone.filter(|(key, _)| **key != mending.hole.first.0);
            mending.deletions.extend(
                gone.map(|(key, (at, _))| (key.clone(), Timestamp::last_at(at.hlc)))
                    .filter(&mut fits),
            );
        }
        let rows = found.rows.into_iter().map(|(key, at, value)| ((key, at), value));
        mending.rows.extend(rows.filter(|(row, _)| fits(row)));
        let whole_from = whole_before.zip(found.whole_from).filter(|_| !has_holes(older, &keys));
        mending.whole_from = whole_from.map(|(before, from)| before.max(from));
        mending.wanted = found.next.map(|next| RowsWanted {
            first: (next, FRONT),
            ..wanted
        });
        Ok(())
    }

    /// Ends an attempt whose pages have all come, and returns whether it has mended the block. No
    /// flush may be under way, because it might keep snapshots for which the patch is wrong.
    pub fn end_mending(&mut self, mending: Mending) -> bool {
        let Mending {
            file,
            hole,
            mut rows,
            deletions,
            whole_from,
            ..
        } = mending;
        let mut patch = hole.patch_of(&rows);
        if !patch.is_exact {
            let Some(from) = whole_from.filter(|from| *from <= self.evaluated) else {
                return false;
            };
            self.collect(from);
            self.store.patched_from.fetch_max(from.bits(), Ordering::Release);
            rows.extend(deletions.into_iter().map(|row| (row, None)));
            patch = hole.patch_of(&rows);
        }
        file.install(patch);
        true
    }
}

#[cfg(test)]
mod tests;
