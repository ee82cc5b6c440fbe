//! Turns a query into pages. Every read goes through here: that of a replica's own state, a
//! group's part of a read from another node, and the merge of such parts.
//!
//! A group sends its rows without saying where its page has ended. The front needs no such mark: it
//! pages through the merged rows by the same rule, counts at least the bytes that any group has
//! counted, and so stops no later than any of them.

use super::serial::Answer;
use plimsoll_core::codec::is_expired_row;
use plimsoll_core::feed::keys::readable;
use plimsoll_core::groups::Values;
use plimsoll_core::groups::keys::original_of;
use plimsoll_core::key::{Key, KeyRange};
use plimsoll_core::limits::{CONTRIBUTION_BYTES_MAX, ENTRY_BYTES, FRAME_BYTES_MAX, QUERY_PARTS_MAX, VALUE_BYTES_MAX};
use plimsoll_core::query::{PageEnd, Query, Scan};
use plimsoll_core::table::{walk::followed_into, writing::owner_of};
use plimsoll_core::thunk::build::Active;
use plimsoll_core::thunk::lookahead::Lookahead;
use plimsoll_core::thunk::{Portion, View};
use plimsoll_core::time::Hlc;
use plimsoll_core::transaction::Versioned;

/// How many entries of a range are read before the worker has its turn.
const ENTRIES_AT_ONCE: usize = 256;

/// After so many bytes a read gives other reads their turn. This takes about a millisecond.
const SLICE_BYTES: usize = 256 << 10;

/// Pages between groups grow with the query, because it is sent again for each of them.
const BYTES_PER_PART: usize = 256;

const _: () = assert!(
    CONTRIBUTION_BYTES_MAX + SLICE_BYTES + BYTES_PER_PART * QUERY_PARTS_MAX + VALUE_BYTES_MAX < FRAME_BYTES_MAX,
    "the keys of a query and a group's page fit into a frame"
);

/// Reads one page, which ends with the entry that fills it.
pub(crate) struct Pager {
    /// Rows that have expired by this time are left out; none are without it.
    live_at: Option<Hlc>,
    /// So many bytes fill the page.
    full: usize,
    /// No entry is taken that would exceed this, even if the page stays empty.
    room: usize,
    taken: usize,
    is_cut: bool,
}

impl Pager {
    /// For a slice of the snapshot at `at`, of at most `room` bytes.
    pub(crate) fn slice(at: Hlc, room: usize) -> Self {
        Self {
            live_at: Some(at),
            full: SLICE_BYTES,
            room,
            taken: 0,
            is_cut: false,
        }
    }

    /// For a page of `query` that travels between groups.
    pub(crate) fn of_groups(query: &Query, live_at: Option<Hlc>) -> Self {
        Self {
            live_at,
            full: SLICE_BYTES + BYTES_PER_PART * query.parts(),
            room: usize::MAX,
            taken: 0,
            is_cut: false,
        }
    }

    /// Dry runs see expired rows too.
    pub(crate) fn is_for_client(&self) -> bool {
        self.live_at.is_some()
    }

    /// Limits the page to `room` bytes.
    pub(crate) fn within(self, room: usize) -> Self {
        Self { room, ..self }
    }

    /// The bytes of the page.
    pub(crate) fn taken(&self) -> usize {
        self.taken
    }

    /// Returns the page, and its end if not everything has fitted. If it ends where it began, there
    /// was no room at all.
    pub(crate) fn read(&mut self, view: &impl View, query: &Query) -> (Answer, Option<PageEnd>) {
        let (mut found, end) = self.read_parts(view, (&query.keys, &query.ranges), |_| 0);
        if let (Some(table), [entries, rows]) = (followed_into(query), &mut found.ranges[..]) {
            let mut lookahead = Lookahead::default();
            *rows = Vec::with_capacity(entries.len());
            rows.extend(entries.iter().enumerate().map_while(|(number, (_, entry))| {
                if let Some(next) = lookahead.due(entries, number) {
                    view.announce(&Vec::from_iter(
                        next.iter().filter_map(|(_, entry)| owner_of(&entry.value)),
                    ));
                }
                let key = owner_of(&entry.value).filter(|key| table.contains(key) && !key.is_system())?;
                let row = view
                    .get(&key)
                    .filter(|row| self.is_shown(&key, row))
                    .map(|row| (key, row))?;
                self.take(Portion::bytes_of(&row)).then_some(row)
            }));
        }
        (found, end)
    }

    /// Whether an entry was left out for lack of room.
    pub(crate) fn is_cut(&self) -> bool {
        self.is_cut
    }

    /// Returns a group's part of the page. Of the single keys it reads those that it `shows`.
    pub(crate) fn part(mut self, view: &impl View, query: &Query, shows: impl Fn(&Key) -> bool) -> Values {
        let asked = Vec::from_iter(query.keys.iter().filter(|key| shows(key)));
        // All groups store the last switch under one key, so a front asks for it as for a copy.
        let stored = |key: &&Key| {
            original_of(key)
                .filter(Active::is_under)
                .unwrap_or_else(|| (*key).clone())
        };
        let keys = Vec::from_iter(asked.iter().map(stored));
        let (found, _) = self.read_parts(view, (&keys, &query.ranges), |_| 0);
        let of_keys = asked.into_iter().zip(found.keys);
        let of_keys = of_keys.filter_map(|(key, value)| Some((key.clone(), value?)));
        Values::new(of_keys.chain(found.ranges.into_iter().flatten()).collect())
    }

    /// Like [`Pager::read`], over the [parts](Pager::part) of all groups.
    pub(crate) fn merge(&mut self, parts: &Values, query: &Query) -> (Answer, Option<PageEnd>) {
        let sent = |range: &KeyRange| parts.within(range).iter().map(Values::weight_of).sum();
        self.read_parts(parts, (&query.keys, &query.ranges), sent)
    }

    /// `sent` gives the bytes that groups have counted for the entries of a range. Each has read up
    /// to the limit by itself, so these may be more than the page takes.
    fn read_parts(
        &mut self,
        view: &impl View,
        (keys, ranges): (&[Key], &[Scan]),
        sent: impl Fn(&KeyRange) -> usize,
    ) -> (Answer, Option<PageEnd>) {
        let (mut found, mut lookahead) = (Answer::default(), Lookahead::default());
        let end = |keys, ranges, within| Some(PageEnd { keys, ranges, within });
        for (number, key) in keys.iter().enumerate() {
            if self.is_full() {
                return (found, end(number, 0, None));
            }
            lookahead.due(keys, number).inspect(|next| view.announce(next));
            let value = view.get(key).filter(|found| self.is_shown(key, found));
            if !self.take(value.as_ref().map_or(0, |found| found.value.as_bytes().len())) {
                return (found, end(number, 0, None));
            }
            found.keys.push(value);
        }
        for (number, scan) in ranges.iter().enumerate() {
            let (mut entries, counted) = (Vec::new(), self.taken + ENTRY_BYTES + sent(&scan.range));
            let is_whole = self.take(0) && self.read_range(view, scan, &mut entries);
            let last = entries.last().map(|(key, _): &(Key, _)| (key.clone(), entries.len()));
            if is_whole || last.is_some() {
                found.ranges.push(entries);
            }
            if !is_whole {
                return (found, end(keys.len(), number, last));
            }
            self.full = self.full.saturating_sub(counted.saturating_sub(self.taken));
        }
        (found, None)
    }

    /// Reads a range into `entries`. Returns whether all of it has fitted.
    fn read_range(&mut self, view: &impl View, scan: &Scan, entries: &mut Vec<(Key, Versioned)>) -> bool {
        let (mut rest, mut has_more) = (readable(&scan.range), true);
        // A look-up of one key uses the filters of the sorted runs, which a scan cannot.
        if let Some(key) = rest.sole_key().filter(|_| scan.limit > 0 && !self.is_full()) {
            let found = view
                .get(key)
                .filter(|found| self.is_shown(key, found))
                .map(|found| (key.clone(), found));
            let fits = found.as_ref().is_none_or(|found| self.take(Portion::bytes_of(found)));
            entries.extend(found.filter(|_| fits));
            return fits && (scan.limit == 1 || !self.is_full());
        }
        while entries.len() < scan.limit {
            // This comes first, since a group sends nothing beyond a full page.
            if self.is_full() {
                return false;
            } else if !has_more {
                break;
            }
            let portion = Portion {
                entries: ENTRIES_AT_ONCE.min(scan.limit - entries.len()),
                bytes: (self.full.min(self.room) - self.taken).max(1),
            };
            let mut step = view.scan(&rest, portion, scan.direction);
            has_more = portion.is_filled_by(&step);
            if let Some((last, _)) = step.last() {
                rest = rest.beyond(last, scan.direction);
            }
            let mut fits = true;
            step.retain(|entry| {
                if !fits || !self.is_shown(&entry.0, &entry.1) {
                    return false;
                }
                fits = self.take(Portion::bytes_of(entry));
                fits
            });
            if entries.is_empty() {
                *entries = step;
            } else {
                entries.append(&mut step);
            }
            if !fits {
                return false;
            }
        }
        true
    }

    #[inline]
    fn is_shown(&self, key: &Key, found: &Versioned) -> bool {
        self.live_at.is_none_or(|now| !is_expired_row(key, &found.value, now))
    }

    #[inline]
    fn is_full(&self) -> bool {
        self.taken >= self.full
    }

    /// Takes an entry of so many bytes, if there is room for it.
    #[inline]
    fn take(&mut self, bytes: usize) -> bool {
        let taken = self.taken.saturating_add(ENTRY_BYTES + bytes);
        let fits = taken <= self.room && !self.is_full();
        if fits {
            self.taken = taken;
        }
        self.is_cut |= !fits;
        fits
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::{btree_map, vec};
    use proptest::prelude::*;

    use super::*;
    use crate::testing::at;
    use plimsoll_core::key::Value;

    fn scans() -> impl Strategy<Value = Scan> {
        let limits = prop_oneof![0..5_usize, Just(usize::MAX)];
        (0..40_u8, 0..30_u8, limits, 0..2_usize).prop_map(|(start, length, limit, way)| {
            [Scan::forward, Scan::backward][way](KeyRange::new(Key::new([start]), Key::new([start + length])), limit)
        })
    }

    proptest! {
        #[test]
        fn the_merged_pages_of_groups_have_what_one_map_has(
            rows in btree_map(0..40_u8, (0..3_u8, prop_oneof![0..4_usize, 0..900_usize]), 0..40),
            keys in vec(0..40_u8, 0..6),
            ranges in vec(scans(), 0..5),
            full in ENTRY_BYTES + 1..1_500,
            room in prop_oneof![1_100..2_000_usize, Just(usize::MAX)],
        ) {
            let groups = [0, 1, 2].map(|group| {
                let own = rows.iter().filter(|(_, (owner, _))| *owner == group);
                let row = |bytes| Versioned { timestamp: at(1), value: Value::new(vec![7; bytes]) };
                Values::new(own.map(|(key, (_, bytes))| (Key::new([*key]), row(*bytes))).collect())
            });
            let all = groups.iter().cloned().fold(Values::default(), Values::and);
            let mut query = Query { keys: keys.iter().map(|key| Key::new([*key])).collect(), ranges };
            let scan = |scan: &Scan| all.scan(&scan.range, Portion::of_entries(scan.limit), scan.direction);
            let expected = Answer {
                keys: query.keys.iter().map(|key| all.get(key)).collect(),
                ranges: query.ranges.iter().map(scan).collect(),
            };
            let (mut whole, mut is_within) = (Answer::default(), false);
            loop {
                let pager = || Pager { full, ..Pager::of_groups(&query, None) };
                let parts = groups.iter().map(|own| pager().part(own, &query, |key| own.get(key).is_some()));
                let mut merging = pager().within(room);
                let (found, end) = merging.merge(&parts.fold(Values::default(), Values::and), &query);
                prop_assert!(merging.taken() <= room);
                whole.append(found, is_within);
                let Some(end) = end else { break };
                prop_assert_ne!(&end, &PageEnd::default(), "every page goes on");
                (query, is_within) = (query.behind(&end), end.within.is_some());
            }
            prop_assert_eq!(whole, expected);
        }
    }
}
