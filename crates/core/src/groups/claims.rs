//! How a front chooses the claims of a transaction, and widens them after a miss (P-9).
//!
//! All of this is advice: claims that are too narrow cost another record, and wide ones make others
//! wait. Tests: `sim/tests/partitions.rs`.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use super::claim::{Claim, Mode, Region};
use super::map::GroupMap;
use super::set::GroupSet;
use crate::codec::table_in;
use crate::id::GroupId;
use crate::key::{Key, KeyRange};
use crate::limits::KEY_BYTES_MAX;
use crate::record::Placement;
use crate::thunk::job::{self, OWN_PREFIX};
use crate::transaction::Footprint;

/// More claims than this are replaced by their groups, because each access looks through them.
const REGIONS_MAX: usize = 256;

/// Fetching a scan always takes a round trip, so it counts as so many keys in choosing the runner.
const SCAN_AS_KEYS: usize = 8;

/// What one transaction claims. It only grows.
#[derive(Clone, Debug, Default)]
pub struct Claims {
    /// What it is expected to touch. A key that it writes blindly is not among the reads.
    seen: Footprint,
    regions: BTreeMap<(GroupId, Region), Mode>,
    is_everything: bool,
}

/// A table in which the keys of a dry run do not hold, and what the thunk does there.
pub type Lesson = (Key, Mode);

/// The prefix of the table of `key`. The schedule counts as one table, and raw keys have none.
fn table_of(key: &Key) -> Key {
    match table_in(key.as_bytes()) {
        _ if job::placed_by(key).is_some() => OWN_PREFIX.into(),
        Some(name) => Key::new(&key.as_bytes()[..=name.len()]),
        None => Key::default(),
    }
}

impl Claims {
    /// Claims the partitions of these keys and ranges, and elsewhere single keys and scanned
    /// tables.
    pub fn add(&mut self, map: &GroupMap, mut touched: Footprint) {
        for (keys, mode) in [(&touched.reads, Mode::Reads), (&touched.writes, Mode::Both)] {
            for (key, hash) in keys.iter().filter_map(|key| Some((key, map.partition_of(key)?))) {
                self.claim(map.owner(key), Region::Partition(hash), mode);
            }
        }
        touched.ranges.retain(|range| !map.is_shared_within(range));
        for range in &touched.ranges {
            let table = Some(table_of(range.start())).filter(|table| KeyRange::prefix(table.clone()).covers(range));
            let region = map
                .partition_around(range)
                .map_or(Region::Prefix(table.unwrap_or_default()), Region::Partition);
            map.owners(range)
                .iter()
                .for_each(|group| self.claim(group, region.clone(), Mode::Reads));
        }
        if touched.writes.iter().any(|key| map.is_for_all(key)) {
            self.add_everything(map);
        }
        touched
            .reads
            .retain(|key| key.as_bytes().len() <= KEY_BYTES_MAX && !map.is_shared(key));
        self.seen = touched.and(&self.seen);
    }

    /// What it is expected to touch, if a runner in any group would need no more than these keys.
    pub fn keys(&self) -> Option<&Footprint> {
        let is_wide = |(_, region): &(GroupId, Region)| matches!(region, Region::Prefix(_));
        (!self.regions.keys().any(is_wide)).then_some(&self.seen)
    }

    pub fn add_partition(&mut self, map: &GroupMap, hash: u64) {
        self.claim(map.owner_of_partition(hash), Region::Partition(hash), Mode::Both);
    }

    /// Whether claiming this partition would have been enough.
    pub fn are_within(&self, map: &GroupMap, hash: u64) -> bool {
        let mut keys = self.seen.reads.iter().chain(&self.seen.writes);
        self.regions
            .keys()
            .all(|(_, region)| *region == Region::Partition(hash))
            && keys.all(|key| key.is_system() || map.partition_of(key) == Some(hash))
    }

    /// The only claim, if that is to read and write one partition, and no key is known.
    pub(super) fn sole_partition(&self) -> Option<Claim> {
        let ((group, region), mode) = self.regions.first_key_value()?;
        let is_sole = self.regions.len() == 1 && self.seen.is_empty() && !self.is_everything;
        (is_sole && matches!(region, Region::Partition(_)) && *mode == Mode::Both).then(|| Claim {
            group: *group,
            region: region.clone(),
            mode: *mode,
        })
    }

    pub fn add_group(&mut self, group: GroupId) {
        self.claim(group, Region::Prefix(Key::default()), Mode::Both);
    }

    pub fn add_everything(&mut self, map: &GroupMap) {
        map.all().iter().for_each(|group| self.add_group(group));
        self.is_everything = true;
    }

    /// Claims the whole table in place of the keys that were seen there.
    pub fn heed(&mut self, map: &GroupMap, (table, mode): &Lesson) {
        let keys = self
            .seen
            .reads
            .iter()
            .chain(&self.seen.writes)
            .filter(|key| table_of(key) == *table);
        let groups = keys
            .map(|key| map.owners_beside(key))
            .fold(GroupSet::default(), GroupSet::and);
        groups
            .iter()
            .for_each(|group| self.claim(group, Region::Prefix(table.clone()), *mode));
    }

    fn claim(&mut self, group: GroupId, region: Region, mode: Mode) {
        let known = self.regions.entry((group, region)).or_insert(mode);
        *known = known.and(mode);
    }

    /// Widens the claims after a record has missed `key`, and returns what later calls should heed.
    pub fn widen(&mut self, map: &GroupMap, key: &Key, is_first_miss: bool) -> Option<Lesson> {
        let partition = map
            .partition_of(key)
            .map(|hash| (map.owner(key), Region::Partition(hash)));
        let is_new_partition = partition.is_some_and(|partition| self.regions.get(&partition) != Some(&Mode::Both));
        let was_read = self.seen.reads.binary_search(key).is_ok();
        let lesson = (!is_first_miss || !is_new_partition && !was_read).then(|| self.lesson_of(map, key));
        // The thunk has taken another branch, which is likely to write more of what it has read.
        let writes = if was_read {
            self.seen.reads.clone()
        } else {
            vec![key.clone()]
        };
        match &lesson {
            Some((_, Mode::Reads)) => self.add(map, Footprint::new().read(key.clone())),
            _ => self.add(
                map,
                Footprint::new().write_all(writes.into_iter().filter(|key| !key.is_system())),
            ),
        }
        // Claiming a table that lies in one group adds no participant.
        let whole = self.seen.writes.iter().filter(|key| map.owners_beside(key).len() == 1);
        for (group, table) in Vec::from_iter(whole.map(|key| (map.owner(key), table_of(key)))) {
            self.claim(group, Region::Prefix(table), Mode::Both);
        }
        if !is_first_miss {
            self.add_everything(map);
        }
        lesson.inspect(|lesson| self.heed(map, lesson))
    }

    fn lesson_of(&self, map: &GroupMap, key: &Key) -> Lesson {
        let table = table_of(key);
        let has = |keys: &[Key]| keys.iter().any(|key| table_of(key) == table);
        let mode = match (has(&self.seen.reads), has(&self.seen.writes)) {
            _ if self
                .regions
                .contains_key(&(map.owner(key), Region::Prefix(table.clone()))) =>
            {
                Mode::Both
            }
            (true, false) => Mode::Reads,
            (false, true) => Mode::Blind,
            _ => Mode::Both,
        };
        (table, mode)
    }

    pub fn groups(&self, map: &GroupMap) -> GroupSet {
        self.regions
            .keys()
            .map(|(group, _)| *group)
            .fold(map.touched_by(&self.seen), GroupSet::with)
    }

    /// The group that is likely to fetch least.
    pub(super) fn runner(&self, map: &GroupMap, home: GroupId) -> GroupId {
        let mut weights = BTreeMap::from([(home, (false, 0))]);
        for ((group, _), mode) in &self.regions {
            weights.entry(*group).or_default().0 |= *mode == Mode::Both;
        }
        for key in self
            .seen
            .reads
            .iter()
            .chain(&self.seen.writes)
            .filter(|key| !key.is_system())
        {
            weights.entry(map.owner(key)).or_default().1 += 1;
        }
        for group in self.seen.ranges.iter().flat_map(|range| map.owners(range).iter()) {
            weights.entry(group).or_default().1 += SCAN_AS_KEYS;
        }
        let best = weights
            .into_iter()
            .max_by_key(|(group, weight)| (*weight, *group == home, Reverse(*group)));
        best.map_or(home, |(group, _)| group)
    }

    /// The footprint and the placement for a record that `runner` runs. The footprint names claimed
    /// keys of other groups too, so that their values come without a fetch.
    pub(super) fn for_record(&mut self, map: &GroupMap, runner: GroupId) -> (Footprint, Placement) {
        if self.regions.len() > REGIONS_MAX {
            self.coarsen(map);
        }
        let claim = |((group, region), mode): (&(GroupId, Region), &Mode)| Claim {
            group: *group,
            region: region.clone(),
            mode: *mode,
        };
        let mut claims = Vec::from_iter(self.regions.iter().map(claim));
        claims.sort_unstable();
        let is_claimed = |key: &Key, mode| {
            let (group, partition) = (map.owner(key), map.partition_of(key));
            claims
                .iter()
                .any(|claim| claim.group == group && claim.mode.allows(mode) && claim.has(key, partition))
        };
        let writes = Vec::from_iter(
            self.seen
                .writes
                .iter()
                .filter(|key| !is_claimed(key, Mode::Blind))
                .cloned(),
        );
        let is_named = |key: &&Key| {
            writes.binary_search(key).is_err() && (map.owner(key) != runner || !is_claimed(key, Mode::Reads))
        };
        let footprint = Footprint {
            reads: self.seen.reads.iter().filter(is_named).cloned().collect(),
            ranges: Vec::new(),
            writes,
        };
        let placement = Placement {
            runner: Some(runner),
            is_everywhere: self.is_everything,
            claims,
            ..Placement::default()
        };
        (footprint.in_order(), placement)
    }

    fn coarsen(&mut self, map: &GroupMap) {
        let groups = self.groups(map);
        self.regions.clear();
        groups.iter().for_each(|group| self.add_group(group));
    }

    /// Makes the footprint shorter, by claiming whole groups and naming half as many keys. Returns
    /// `false` if there were none to leave out.
    pub(super) fn shorten(&mut self, map: &GroupMap) -> bool {
        self.coarsen(map);
        let (before, reads) = (self.seen.len(), &mut self.seen.reads);
        let count = reads.partition_point(|key| !key.is_system());
        reads.drain(count / 2..count);
        self.seen.writes.retain(Key::is_system);
        self.seen.len() < before
    }
}
