//! Which live queries of a client must run again, and when.
//!
//! One feed of written keys serves all of them. It only marks queries as outdated, and each runs
//! again when its subscriber asks, so a slow subscriber costs nothing. The position of the feed is
//! a timestamp, which any replica understands. See `docs/internals/protocol.md#live-queries`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::interest::{INTEREST_BYTES_MAX, Poll, Ranges};
use crate::executor::{Changes, Place};
use plimsoll_core::key::{Key, KeyRange};
use plimsoll_core::query::ReadMode;
use plimsoll_core::thunk::build::Build;
use plimsoll_core::thunk::query::Basis;
use plimsoll_core::time::{Hlc, Monotonic, Timestamp};

/// What is remembered of the reads of one query. With more, it also runs for keys between them.
const READ_BYTES_MAX: usize = 16 << 10;

/// With its prefix in the index and the slack of both trees, a range takes about this multiple of
/// its own bytes.
const MEMORY_PER_BYTE: usize = 3;

/// How often a query runs that asks for the time.
const TICK: Duration = Duration::from_secs(1);

/// A feed that stands still for this long no longer vouches for any result.
const STALL_MAX: Duration = Duration::from_secs(5);

/// The live queries of one client, by numbers that it chooses.
#[derive(Debug, Default)]
pub struct Subscriptions {
    entries: BTreeMap<u64, Entry>,
    /// The queries by the prefixes of their ranges, and how many of those have each length.
    by_prefix: BTreeSet<(Key, u64)>,
    lengths: BTreeMap<usize, usize>,
    /// The bytes of the ranges of all queries.
    read_bytes: usize,
    /// How often [`READ_BYTES_MAX`] is halved, so that all queries fit into memory.
    halvings: u32,
    /// How far the feed has come, and the snapshot to which it must return for new reads.
    position: Option<Place>,
    rewind: Option<Hlc>,
    /// The furthest bound that it has reached, and when.
    progress: (Hlc, Monotonic),
    /// What the replica has yet to hear of; `None` if it needs everything.
    untold: Option<Ranges>,
    /// How many ranges it has heard of since then. Many may be of no interest any more.
    told: usize,
    polls: u64,
    /// The active build, as the feed has last reported it.
    build: Option<Build>,
}

#[derive(Debug, Default)]
struct Entry {
    at: Hlc,
    read: Ranges,
    /// Whether ranges were joined after the run. The feed has not heard of the keys between them.
    is_widened: bool,
    /// The result is outdated unless its snapshot has reached this.
    needs: Hlc,
    /// When it expires; `None` if the feed does not vouch for it.
    expires: Option<Monotonic>,
    build: Option<Build>,
}

/// When a query has to run again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Due {
    /// Now, in this mode.
    Now(ReadMode),
    /// Then, unless it becomes outdated before.
    At(Monotonic),
}

impl Subscriptions {
    /// Takes a run of a query. Returns `false` if it is older than the last one, and must be
    /// dropped.
    pub fn on_run(&mut self, id: u64, basis: &Basis, now: Monotonic) -> bool {
        if self.entries.get(&id).is_some_and(|entry| basis.at < entry.at) {
            return false;
        }
        let (before, mut read) = (self.take(id), Ranges::default());
        let keys = basis
            .read
            .reads
            .iter()
            .map(|key| KeyRange::new(key.clone(), key.next()));
        keys.chain(basis.read.ranges.iter().cloned())
            .for_each(|range| read.add(&range, self.read_bytes_max()));
        let was_followed = before.expires.is_some() && !before.is_widened;
        let new = Vec::from_iter(read.iter().filter(|range| !was_followed || !before.read.covers(range)));
        // The feed may have passed writes of these keys since the snapshot.
        if !new.is_empty() || before.expires.is_none() {
            self.rewind = Some(self.rewind.map_or(basis.at, |rewind| rewind.min(basis.at)));
        }
        if let Some(untold) = &mut self.untold {
            new.iter().for_each(|range| untold.add(range, INTEREST_BYTES_MAX));
        }
        // A node that is about to learn of a switch has still run its own build.
        let is_superseded = self.build.is_some_and(|active| basis.build != Some(active));
        let expires = Some(match basis.until {
            until if until <= basis.at || is_superseded => now.plus(TICK),
            Hlc::MAX => Monotonic::NEVER,
            until => now.plus(Duration::from_millis(until.unix_millis() - basis.at.unix_millis() + 1)),
        });
        self.insert(
            id,
            Entry {
                at: basis.at,
                read,
                is_widened: false,
                needs: before.needs,
                expires,
                build: basis.build,
            },
        );
        true
    }

    /// Joins neighbouring ranges of the queries that have the most, until all take at most `limit`
    /// bytes or each has only one. That causes needless runs, and never a missed one.
    pub fn fit(&mut self, limit: usize) {
        // Queries regain their precision as they run again.
        if self.bytes() < limit / 4 {
            self.halvings = self.halvings.saturating_sub(1);
        }
        while self.bytes() > limit && self.read_bytes_max() > 0 {
            self.halvings += 1;
            let bytes_max = self.read_bytes_max();
            let large = self.entries.iter().filter(|(_, entry)| entry.read.exceeds(bytes_max));
            for id in Vec::from_iter(large.map(|(id, _)| *id)) {
                let mut entry = self.take(id);
                entry.read.shrink(bytes_max);
                entry.is_widened = true;
                self.insert(id, entry);
            }
        }
    }

    /// About how much memory the keys take that the queries have read.
    pub fn bytes(&self) -> usize {
        MEMORY_PER_BYTE * self.read_bytes
    }

    fn read_bytes_max(&self) -> usize {
        READ_BYTES_MAX >> self.halvings
    }

    /// Ends a query.
    pub fn remove(&mut self, id: u64) {
        self.take(id);
        if self.entries.is_empty() {
            self.on_lost();
        }
    }

    fn insert(&mut self, id: u64, entry: Entry) {
        for prefix in entry.read.prefixes() {
            *self.lengths.entry(prefix.as_bytes().len()).or_default() += 1;
            self.by_prefix.insert((prefix, id));
        }
        self.read_bytes += entry.read.bytes();
        self.entries.insert(id, entry);
    }

    fn take(&mut self, id: u64) -> Entry {
        let entry = self.entries.remove(&id).unwrap_or_default();
        self.read_bytes -= entry.read.bytes();
        for prefix in entry.read.prefixes() {
            self.lengths
                .entry(prefix.as_bytes().len())
                .and_modify(|count| *count -= 1);
            self.by_prefix.remove(&(prefix, id));
        }
        self.lengths.retain(|_, count| *count > 0);
        entry
    }

    /// When a query has to run again, or for the first time.
    pub fn due(&self, id: u64, now: Monotonic) -> Due {
        match self.entries.get(&id).filter(|entry| entry.expires > Some(now)) {
            None => Due::Now(ReadMode::Strict),
            Some(entry) if entry.at < entry.needs => Due::Now(ReadMode::After(Timestamp::last_at(entry.needs))),
            Some(entry) => Due::At(entry.expires.unwrap_or(now)),
        }
    }

    /// Whether a poll that waits has to be replaced.
    pub fn has_news(&self) -> bool {
        self.rewind.is_some() || self.entries.is_empty()
    }

    /// The next question of the feed; `None` if it vouches for no query. The answers to earlier
    /// ones must be dropped.
    pub fn poll(&mut self, now: Monotonic) -> Option<Poll> {
        if self.position.is_none() {
            self.progress = (Hlc::ZERO, now);
        }
        let rewind = self.rewind.take().map(|at| Place::after(Timestamp::last_at(at)));
        let waits = rewind.is_none();
        self.position = self.position.take().into_iter().chain(rewind).min();
        let after = self.position.clone()?;
        let is_bloated = self.told > 64 + 2 * self.lengths.values().sum::<usize>();
        let untold = self.untold.replace(Ranges::default()).filter(|_| !is_bloated);
        let extends = untold.is_some();
        let ranges = untold.unwrap_or_else(|| {
            let (mut all, read) = (
                Ranges::default(),
                self.entries.values().flat_map(|entry| entry.read.iter()),
            );
            read.for_each(|range| all.add(&range, INTEREST_BYTES_MAX));
            all
        });
        self.told = ranges.iter().len() + if extends { self.told } else { 0 };
        self.polls += 1;
        Some(Poll {
            number: self.polls,
            extends,
            ranges: ranges.iter().collect(),
            after,
            waits,
        })
    }

    /// Takes the answer to the last poll, and the active build. Returns the queries that it
    /// outdates.
    pub fn on_changes(&mut self, found: Changes, build: Option<Build>, now: Monotonic) -> BTreeSet<u64> {
        let (mut outdated, upto) = (BTreeSet::new(), found.upto.timestamp.hlc);
        let mut outdate = |id: u64, entry: &mut Entry, needs: Hlc| {
            outdated.extend((entry.needs <= entry.at && entry.at < needs).then_some(id));
            entry.needs = entry.needs.max(needs);
        };
        let written = BTreeMap::from_iter(found.changes.iter().map(|change| (&change.key, change.timestamp.hlc)));
        for (key, at) in written {
            for prefix in self
                .lengths
                .keys()
                .map_while(|length| key.as_bytes().get(..*length))
                .map(Key::new)
            {
                for (_, id) in self.by_prefix.range((prefix.clone(), 0)..=(prefix, u64::MAX)) {
                    if let Some(entry) = self.entries.get_mut(id).filter(|entry| entry.read.contains(key)) {
                        outdate(*id, entry, at);
                    }
                }
            }
        }
        if std::mem::replace(&mut self.build, build) != build {
            for (id, entry) in self.entries.iter_mut().filter(|(_, entry)| entry.build != build) {
                outdate(*id, entry, upto.max(entry.at.next()));
            }
        }
        if upto > self.progress.0 {
            self.progress = (upto, now);
        }
        self.position = self.position.take().and(Some(found.upto));
        outdated
    }

    /// For how long the feed has stood still.
    pub fn stalled_for(&self, now: Monotonic) -> Duration {
        now.since(self.progress.1)
    }

    /// Notes that the next poll goes to another replica. Returns the queries that are outdated.
    pub fn on_failure(&mut self, now: Monotonic) -> BTreeSet<u64> {
        self.untold = None;
        if self.stalled_for(now) >= STALL_MAX {
            self.on_lost()
        } else {
            BTreeSet::new()
        }
    }

    /// Notes that changes may have been missed, which outdates every query.
    pub fn on_lost(&mut self) -> BTreeSet<u64> {
        (self.position, self.rewind, self.untold) = (None, None, None);
        self.entries.values_mut().for_each(|entry| entry.expires = None);
        self.entries.keys().copied().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::interest::Interest;
    use crate::executor::KeyChange;
    use plimsoll_core::transaction::Footprint;

    const NOW: Monotonic = Monotonic(0);

    fn key(page: u64, row: u64) -> Key {
        Key::new(format!("rows/{page:03}/{row:03}"))
    }

    fn run(all: &mut Subscriptions, page: u64, at: u64, rows: impl Iterator<Item = u64>) {
        let basis = Basis {
            at: Hlc::from_bits(at),
            read: rows.fold(Footprint::new(), |read, row| read.read(key(page, row))),
            until: Hlc::MAX,
            build: None,
        };
        assert!(all.on_run(page, &basis, NOW));
    }

    /// Answers the next poll as a replica whose only write is that of `key` at the time `at`.
    fn outdated(all: &mut Subscriptions, replica: &mut Interest, key: Key, at: u64) -> Vec<u64> {
        let (query, sieve) = replica.take(all.poll(NOW).unwrap()).unwrap();
        let timestamp = Timestamp::last_at(Hlc::from_bits(at));
        let mut found = Changes::none(Place::after(timestamp));
        if query.after < found.upto {
            let value = None;
            found.changes.push(KeyChange { timestamp, key, value });
        }
        sieve.sift(&mut found);
        Vec::from_iter(all.on_changes(found, None, NOW))
    }

    #[test]
    fn queries_fit_any_limit_above_one_range_each_and_miss_no_write() {
        for limit in [usize::MAX, 200_000, 20_000, 0] {
            let (mut all, mut replica) = (Subscriptions::default(), Interest::default());
            for page in 0..50 {
                run(&mut all, page, 1, 0..100);
                all.fit(limit);
                assert!(all.bytes() <= limit.max(20_000));
            }
            for page in 0..50 {
                assert_eq!(outdated(&mut all, &mut replica, key(page, 2 * page), 2 + page), [page]);
            }
            (0..50).for_each(|page| all.remove(page));
            assert_eq!((all.bytes(), all.by_prefix.len()), (0, 0));
        }
    }

    #[test]
    fn the_feed_goes_back_for_a_key_in_a_gap_that_was_closed_after_the_run() {
        let (mut all, mut replica) = (Subscriptions::default(), Interest::default());
        run(&mut all, 0, 1, [1, 9].into_iter());
        assert!(outdated(&mut all, &mut replica, key(0, 5), 3).is_empty());
        all.fit(0);
        run(&mut all, 0, 2, [5].into_iter());
        assert_eq!(outdated(&mut all, &mut replica, key(0, 5), 3), [0]);
    }

    #[test]
    fn a_query_regains_its_precision_when_there_is_room_again() {
        let (mut all, mut replica) = (Subscriptions::default(), Interest::default());
        run(&mut all, 0, 1, [1, 9].into_iter());
        all.fit(0);
        for at in 2..20 {
            run(&mut all, 0, at, [1, 9].into_iter());
            all.fit(usize::MAX);
        }
        assert!(outdated(&mut all, &mut replica, key(0, 5), 20).is_empty());
        assert_eq!(outdated(&mut all, &mut replica, key(0, 9), 21), [0]);
    }
}
