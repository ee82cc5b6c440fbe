//! Bounds the list of what a query has read, by widening it.
//!
//! The list may not simply be dropped. A handle compares it with its client's scope, and a client
//! of an earlier build may still hold the query as a live one. Both stay safe with more keys than
//! were read. Tests: `tests/table/reports.rs`.

use std::cmp::Reverse;

use crate::codec::table_in;
use crate::key::{INDEXES_PREFIX, Key, KeyRange};
use crate::transaction::Footprint;

/// A list that has reached the first number of keys and ranges is cut down to the second.
const PARTS_MAX: usize = 4_096;
const PARTS_KEPT: usize = 1_024;

/// Joins the nearest keys and ranges of a list that has become long.
#[inline(never)]
pub(super) fn coarsen(read: &mut Footprint) {
    if read.reads.len() + read.ranges.len() < PARTS_MAX {
        return;
    }
    read.reads.sort_unstable();
    read.reads.dedup();
    // A client may read the list of its table's indexes, but no range of that catalog.
    let keys = read
        .reads
        .extract_if(.., |key| !key.as_bytes().starts_with(INDEXES_PREFIX));
    let mut parts = Vec::from_iter(keys.map(|key| KeyRange::new(key.clone(), key.next())));
    parts.extend(read.ranges.drain(..).filter(|range| !range.is_empty()));
    parts.sort_unstable_by(|one, other| one.start().cmp(other.start()));

    // Each gap is known by the number of the part behind it. The widest ones stay open.
    let mut gaps = Vec::from_iter(1..parts.len());
    gaps.sort_by_cached_key(|gap| Reverse(nearness(parts[gap - 1].start(), parts[*gap].start())));
    let mut is_closed = vec![false; parts.len()];
    for gap in &gaps[..parts.len().saturating_sub(PARTS_KEPT)] {
        is_closed[*gap] = true;
    }
    for (part, is_closed) in parts.into_iter().zip(is_closed) {
        match read.ranges.last_mut() {
            Some(last) if is_closed => *last = joined(last, &part),
            _ => read.ranges.push(part),
        }
    }
}

/// How many bytes two keys share behind the name of their table; `None` for different tables.
fn nearness(one: &Key, other: &Key) -> Option<usize> {
    let table = table_in(one.as_bytes());
    if table != table_in(other.as_bytes()) {
        return None;
    }
    let pairs = one.as_bytes().iter().zip(other.as_bytes());
    let behind_name = pairs.skip(table.map_or(0, str::len));
    Some(behind_name.take_while(|(one, other)| one == other).count())
}

/// The range that covers both, of which `first` does not start later.
fn joined(first: &KeyRange, second: &KeyRange) -> KeyRange {
    let start = first.start().clone();
    match first.end().zip(second.end()) {
        Some((one, other)) => KeyRange::new(start, one.max(other).clone()),
        None => KeyRange::from(start),
    }
}
