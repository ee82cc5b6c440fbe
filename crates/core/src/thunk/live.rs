//! A snapshot without the values that have expired.

use super::view::{Portion, View};
use crate::codec::{has_expired, is_expired_row};
use crate::id::GroupId;
use crate::key::{Direction, Key, KeyRange, Value};
use crate::record::Rules;
use crate::time::Hlc;
use crate::transaction::Versioned;

/// How many entries are read at a time behind one that has expired.
const PAST_EXPIRED: usize = 256;

/// What transactions see. Expired values cost them nothing, since those are about to be collected.
pub(super) struct Live<'a> {
    pub(super) stored: &'a dyn View,
    pub(super) now: Hlc,
    pub(super) rules: Rules,
}

/// Whether a record takes a value for expired. At level 3, a raw value may pass for a row.
#[inline(always)]
pub(super) fn is_hidden(rules: Rules, key: &Key, value: &Value, now: Hlc) -> bool {
    match rules {
        Rules::Level3 => has_expired(value, now),
        _ => is_expired_row(key, value, now),
    }
}

impl Live<'_> {
    #[inline]
    fn is_live(&self, key: &Key, found: &Versioned) -> bool {
        !is_hidden(self.rules, key, &found.value, self.now)
    }
}

impl View for Live<'_> {
    fn announce(&self, keys: &[Key]) {
        self.stored.announce(keys);
    }

    fn get(&self, key: &Key) -> Option<Versioned> {
        self.stored.get(key).filter(|found| self.is_live(key, found))
    }

    fn scan(&self, range: &KeyRange, portion: Portion, direction: Direction) -> Vec<(Key, Versioned)> {
        let mut page = self.stored.scan(range, portion, direction);
        if page.iter().all(|(key, found)| self.is_live(key, found)) {
            return page;
        }
        // Only a scan that has met an expired row lets the store skip them, so that other scans
        // do not look at each row's expiry twice.
        let (mut live, mut asked) = (Vec::new(), portion);
        loop {
            let last = page.last().filter(|_| asked.is_filled_by(&page));
            let rest = last.map(|(last, _)| range.beyond(last, direction));
            live.extend(page.into_iter().filter(|(key, found)| self.is_live(key, found)));
            match rest {
                Some(rest) if !portion.is_filled_by(&live) && !self.is_abandoned() => {
                    asked.entries = PAST_EXPIRED;
                    page = self.stored.scan_skipping(&rest, asked, direction, Some(self.now));
                }
                _ => return portion.of(live.into_iter()),
            }
        }
    }

    fn is_abandoned(&self) -> bool {
        self.stored.is_abandoned()
    }

    fn has_groups(&self) -> bool {
        self.stored.has_groups()
    }

    fn owner(&self, key: &Key) -> Option<GroupId> {
        self.stored.owner(key)
    }

    fn is_in(&self, group: GroupId, key: &Key) -> bool {
        self.stored.is_in(group, key)
    }

    fn is_all_in(&self, group: GroupId, range: &KeyRange) -> bool {
        self.stored.is_all_in(group, range)
    }

    fn scan_catalog(&self, range: &KeyRange) -> Vec<(Key, Versioned)> {
        self.stored.scan_catalog(range)
    }

    fn catalog(&self, key: &Key) -> Option<Value> {
        self.stored.catalog(key)
    }

    fn with_expired(&self) -> Option<&dyn View> {
        Some(self.stored)
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;
    use crate::codec::expiring;
    use crate::time::at;

    /// Rows of which it skips the expired ones if it may, and how many it has handed out.
    struct Stored {
        rows: Vec<(Key, Versioned)>,
        handed_out: Cell<usize>,
    }

    impl View for Stored {
        fn get(&self, _: &Key) -> Option<Versioned> {
            None
        }

        fn scan(&self, range: &KeyRange, portion: Portion, direction: Direction) -> Vec<(Key, Versioned)> {
            self.scan_skipping(range, portion, direction, None)
        }

        fn scan_skipping(
            &self,
            range: &KeyRange,
            portion: Portion,
            _: Direction,
            expired_at: Option<Hlc>,
        ) -> Vec<(Key, Versioned)> {
            let is_shown = |(key, found): &&(Key, Versioned)| {
                range.contains(key) && expired_at.is_none_or(|now| !is_expired_row(key, &found.value, now))
            };
            let found = portion.of(self.rows.iter().filter(is_shown).cloned());
            self.handed_out.update(|count| count + found.len());
            found
        }
    }

    #[test]
    fn a_scan_that_meets_an_expired_row_lets_the_store_skip_the_others() {
        let now = Hlc::from_bits(10);
        let row = |number: u16| {
            let expiry = if number % 2_000 == 1_999 { now.next() } else { now };
            let found = Versioned {
                timestamp: at(1),
                value: expiring(&[], expiry),
            };
            (Key::new(format!("t\0{number:04}")), found)
        };
        let stored = Stored {
            rows: (0..6_000).map(row).collect(),
            handed_out: Cell::new(0),
        };
        let live = Live {
            stored: &stored,
            now,
            rules: Rules::Level6,
        };
        let found = live.scan(
            &KeyRange::from(Key::default()),
            Portion::of_entries(2),
            Direction::Forward,
        );
        assert_eq!(found, [row(1_999), row(3_999)]);
        assert_eq!(stored.handed_out.get(), 2 + 3);
    }
}
