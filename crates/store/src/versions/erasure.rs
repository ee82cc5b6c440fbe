//! Range tombstones: deletions of whole ranges that neither read nor write the rows.
//!
//! To every reader an erasure is a deletion of each key that had a value. Reads hide the older
//! rows, histories show the deletions, and merges drop the rows once no snapshot needs them.
//! Erasures are local to one store, so replicas may differ in which ranges they delete key by key.
//! Tests: `tests/store/ranges.rs`.

use std::sync::Arc;

use super::super::StoreError;
use super::super::chain::Version;
use super::super::runs::{BlockCache, Erased, Part, Reading, Rows, Run, bounds_of};
use plimsoll_core::encoding::{Decode, Encode};
use plimsoll_core::key::{Direction, Key, KeyRange};
use plimsoll_core::time::{Hlc, Timestamp};

/// Every read looks at all erasures. From so many on, runs are written again only to end some.
pub(super) const ERASURES_MAX: usize = 128;

/// The deletion of a range.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub(super) struct Erasure {
    pub(super) range: KeyRange,
    pub(super) at: Timestamp,
    /// The bound of the flush that wrote it. Once the oldest snapshot has passed that, no layer in
    /// memory has rows that it hides, and no snapshot needs them.
    pub(super) flushed: Hlc,
    /// Set from then on: files with at least this number have none of these rows.
    pub(super) clean_from: Option<u64>,
}

impl Erasure {
    pub(super) fn new(range: KeyRange, at: Timestamp) -> Self {
        Self {
            range,
            at,
            flushed: Hlc::MAX,
            clean_from: None,
        }
    }

    /// Whether it hides the version of `key` at `written`.
    pub(super) fn hides(&self, key: &[u8], written: Timestamp) -> bool {
        let is_before_end = self.range.end().is_none_or(|end| key < end.as_bytes());
        written < self.at && self.range.start().as_bytes() <= key && is_before_end
    }

    /// The oldest of these runs that may have rows which it hides, and a part with such rows.
    pub(super) fn last_unclean<'a>(
        &self,
        runs: &'a [Arc<Run>],
        cache: &BlockCache,
    ) -> Result<Option<(&'a Run, &'a Part)>, StoreError> {
        for run in runs.iter().rev() {
            let is_clean = |part: &&Part| self.clean_from.is_some_and(|from| part.number() >= from);
            for part in run.parts_within(&self.range).iter().filter(|part| !is_clean(part)) {
                let keys = self
                    .range
                    .within(&KeyRange::new(part.first.clone(), part.last().next()));
                // Only one block is needed, and a damaged one may have such rows.
                let rows = Rows::new(std::slice::from_ref(run), &bounds_of(&keys), Reading::Singly);
                if cache.unless_damaged(rows)?.is_none_or(|rows| rows.peek().is_some()) {
                    return Ok(Some((run, part)));
                }
            }
        }
        Ok(None)
    }
}

/// The rows that these erasures hide, as far as an index can tell.
pub(super) fn erased_by<'a>(erasures: impl Iterator<Item = &'a Erasure>) -> Erased {
    Erased(
        erasures
            .map(|erasure| (erasure.range.clone(), erasure.at.hlc))
            .collect(),
    )
}

/// Forgets the erasures that hide nothing any more, and lets merges apply those that no snapshot
/// from `oldest` on can see behind. `next_number` is that of the next file.
///
/// An erasure outlives the flush that made it due, because that flush's layer may stay in memory.
pub(super) fn settle(
    erasures: &mut Vec<Erasure>,
    runs: &[Arc<Run>],
    cache: &BlockCache,
    (oldest, next_number): (Hlc, u64),
) -> Result<(), StoreError> {
    let mut kept = Vec::new();
    for (place, erasure) in erasures.iter().enumerate() {
        let is_replaced = |later: &Erasure| later.clean_from.is_some() && later.range.covers(&erasure.range);
        let is_over = erasure.clean_from.is_some()
            && (erasures[place + 1..].iter().any(is_replaced) || erasure.last_unclean(runs, cache)?.is_none());
        let clean_from = erasure
            .clean_from
            .or((erasure.flushed <= oldest).then_some(next_number));
        kept.extend((!is_over).then(|| Erasure {
            clean_from,
            ..erasure.clone()
        }));
    }
    *erasures = kept;
    Ok(())
}

/// Adds the deletions that erasures stand for to the versions of `key`. Both ascend.
pub(super) fn add_deletions(erasures: &[&Erasure], key: &Key, versions: &mut Vec<Version>) {
    for erasure in erasures.iter().filter(|erasure| erasure.range.contains(key)) {
        let place = versions.partition_point(|(at, _)| *at < erasure.at);
        if versions[..place].last().is_some_and(|(_, value)| value.is_some()) {
            versions.insert(place, (erasure.at, None));
        }
    }
}

/// Cuts a range into pieces, in this direction. Each comes with the last erasure that covers it.
pub(super) fn pieces(
    erasures: &[&Erasure],
    range: &KeyRange,
    direction: Direction,
) -> Vec<(KeyRange, Option<Timestamp>)> {
    let edges = erasures
        .iter()
        .flat_map(|erasure| [Some(erasure.range.start()), erasure.range.end()]);
    let mut starts: Vec<&Key> = edges.flatten().filter(|edge| range.contains(edge)).collect();
    starts.push(range.start());
    starts.sort_unstable();
    starts.dedup();
    let piece = |(place, start): (usize, &&Key)| {
        let last = erasures.iter().rfind(|erasure| erasure.range.contains(start));
        let keys = match starts.get(place + 1).copied().or(range.end()) {
            Some(end) => KeyRange::new((*start).clone(), end.clone()),
            None => KeyRange::from((*start).clone()),
        };
        (keys, last.map(|erasure| erasure.at))
    };
    let mut pieces: Vec<_> = starts.iter().enumerate().map(piece).collect();
    if direction == Direction::Backward {
        pieces.reverse();
    }
    pieces
}
