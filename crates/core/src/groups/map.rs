//! Which group owns a key. A database gets its map when it is made, and a cluster can add
//! [late rules](super::late) for ranges without rows.
//!
//! The key space is cut into ranges. A range belongs to one group, or is hashed: each key falls
//! into a bucket, and rendezvous hashing gives each bucket a group. The keys themselves do not
//! change. `docs/internals/decisions.md#range-placement` says why. Tests: `tests/groups/map.rs`.

use std::collections::{BTreeMap, BTreeSet};

use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed, xxh3_128};

use super::rule::{BUCKETS, Leading, Rule, Target, Widths};
use super::set::GroupSet;
use crate::codec;
use crate::feed::keys::is_of_markers;
use crate::groups::keys;
use crate::id::GroupId;
use crate::key::{Key, KeyRange, SYSTEM_PREFIX, Value, history};
use crate::limits::{GROUPS_MAX, MEMBERS_MAX};
use crate::query::Query;
use crate::table::{name_in, range_of};
use crate::thunk::{Level, Order, job, protected};
use crate::transaction::Footprint;

/// Follows the buckets of a span that 0.2.0 has no form for. No component begins at byte 0.
const EXTENDED: u8 = 0;

/// Why groups cannot be made like this.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum GroupsError {
    /// There are no groups, or too many.
    #[error("a database needs 1 to {GROUPS_MAX} groups, not {0}")]
    Count(u32),
    /// A rule names a group that does not exist.
    #[error("the keys from {start} are placed in group {group}, which does not exist; the groups are 1 to {count}")]
    NoGroup {
        /// The start of the rule's range.
        start: Key,
        /// The group that it names.
        group: u32,
        /// How many groups there are.
        count: u32,
    },
    /// A rule has no keys or no buckets.
    #[error("the placement rule for the keys from {0} is empty; give it a non-empty range and at least one bucket")]
    Empty(Key),
    /// The members of a group are missing, too many, or named twice.
    #[error("group {0} needs 1 to {MEMBERS_MAX} distinct members")]
    Members(u32),
    /// A table is hashed by a type with which its keys do not begin, or whose end is not known.
    #[error(
        "the keys from {start} cannot be hashed by `{component}`; name the type of their first component, such as u64, String or Uuid"
    )]
    Component {
        /// The start of the table.
        start: Key,
        /// The type that the rule names.
        component: String,
    },
    /// The nodes cannot be divided into zones of one size.
    #[error("{nodes} nodes cannot be divided into {replicas} equal zones, one for each replica of a group")]
    Zones {
        /// How many nodes there are.
        nodes: u32,
        /// How many replicas each group should have.
        replicas: u32,
    },
    /// A single group should leave out some nodes.
    #[error("without at least two groups, every node holds all data; add groups, or leave out the number of replicas")]
    Undivided,
    /// A shared range includes Plimsoll's own tables.
    #[error("the shared keys from {0} include Plimsoll's schedule; share single tables or a narrower range")]
    SharedSchedule(Key),
}

/// The owner of every key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupMap {
    all: GroupSet,
    /// Ascending. Each ends where the next one starts, and the first starts at the empty key.
    spans: Vec<Span>,
}

/// All that a map says of one key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Location {
    pub owner: GroupId,
    pub partition: Option<u64>,
    pub is_shared: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Span {
    start: Key,
    /// The group of each bucket. A range of one group has one bucket.
    buckets: Vec<GroupId>,
    owners: GroupSet,
    /// The part of a key that is hashed, unless that is all of it.
    by: Option<Leading>,
    /// The components before that part, in a local index.
    skipped: Widths,
    /// Whether every group has a copy.
    is_shared: bool,
}

impl GroupMap {
    /// A map over the groups 1 to `count`. Where rules overlap, the later one counts. Keys that no
    /// rule covers are hashed. The keys of the system belong to the first group, unless they name
    /// another one.
    ///
    /// # Errors
    ///
    /// The number of groups or a rule is not possible.
    pub fn new(count: u32, rules: impl IntoIterator<Item = Rule>) -> Result<Self, GroupsError> {
        if !(1..=GROUPS_MAX).contains(&count) {
            return Err(GroupsError::Count(count));
        }
        let system = (Key::new(SYSTEM_PREFIX), Target::Group(GroupId::FIRST.number()));
        let mut starts = BTreeMap::from([(Key::default(), Target::Buckets(BUCKETS)), system]);
        for Rule { range, target } in rules {
            let range = range.of_users();
            check(&range, &target, count)?;
            let start = range.start().clone();
            let end = range.end().expect("the keys of users have an end").clone();
            let (_, behind) = starts
                .range(..=end.clone())
                .next_back()
                .expect("the empty key starts a range");
            let behind = behind.clone();
            starts.retain(|start, _| !range.contains(start));
            starts.extend([(start, target), (end, behind)]);
        }
        let all = (1..=count).map(GroupId::new).collect();
        let mut starts = Vec::from_iter(starts);
        starts.dedup_by(|(_, one), (_, other)| one == other);
        let spans = starts
            .into_iter()
            .map(|(start, target)| Span::new(start, target, all))
            .collect();
        Ok(Self { all, spans })
    }

    /// How a range is placed, if that is the same for all its keys and could have been implied.
    pub(super) fn implied_target(&self, range: &KeyRange) -> Option<Target> {
        let [span] = Vec::from_iter(self.within(range))[..] else {
            return None;
        };
        Some(match span.by.clone() {
            _ if span.buckets.len() != usize::from(BUCKETS) => return None,
            None => Target::Buckets(BUCKETS),
            Some(by) if span.skipped.is_empty() => Target::Leading(by),
            Some(by) => Target::Local(by, span.skipped.clone()),
        })
    }

    /// The group that owns `key`.
    #[inline]
    pub fn owner(&self, key: &Key) -> GroupId {
        self.locate(key).owner
    }

    fn locate_row(&self, key: &Key) -> Location {
        if let Some(row) = history::row_in(key).map(Key::new) {
            // An entry lies with its row, so that writing it adds no participant (P-10).
            return Location {
                is_shared: false,
                ..self.from(&row)[0].locate(&row)
            };
        }
        let Some(shard) = job::placed_by(key) else {
            return self.from(key)[0].locate(key);
        };
        Location {
            partition: Some(xxh3_64(shard.as_bytes())),
            ..self.from(&shard)[0].locate(&shard)
        }
    }

    /// The group that a key or a record means by this number.
    #[inline]
    pub(crate) fn named(&self, group: GroupId) -> GroupId {
        if self.all.contains(group) {
            group
        } else {
            GroupId::FIRST
        }
    }

    /// The groups over which the rule for `key` spreads its keys.
    pub(crate) fn owners_beside(&self, key: &Key) -> GroupSet {
        self.from(key)[0].owners.with(self.owner(key))
    }

    pub(crate) fn owner_of_partition(&self, hash: u64) -> GroupId {
        winner((hash % u64::from(BUCKETS)) as u16, self.all)
    }

    /// The keys around `key` that all lie in its partition.
    pub(crate) fn rows_beside(&self, key: &Key) -> Option<KeyRange> {
        let [span, next, ..] = self.from(key) else { return None };
        Some(
            span.rows_beside(key)?
                .within(&KeyRange::new(span.start.clone(), next.start.clone())),
        )
    }

    /// A hash of the map. Two maps with the same hash give every key the same owner.
    pub fn fingerprint(&self) -> u128 {
        let mut bytes = vec![self.all.len() as u8];
        for span in &self.spans {
            span.encode(&mut bytes);
        }
        xxh3_128(&bytes)
    }

    fn within(&self, range: &KeyRange) -> impl Iterator<Item = &Span> {
        self.from(range.start())
            .iter()
            .take_while(|span| range.contains(range.start().max(&span.start)))
    }

    /// The span that holds `key`, and those behind it.
    fn from(&self, key: &Key) -> &[Span] {
        &self.spans[self.spans.partition_point(|span| span.start <= *key) - 1..]
    }
}

#[doc(hidden)]
impl GroupMap {
    /// All groups that may own keys.
    pub fn all(&self) -> GroupSet {
        self.all
    }

    /// The groups that may own a key that a scan of `range` finds.
    pub fn owners(&self, range: &KeyRange) -> GroupSet {
        if history::begins_among_entries(range) {
            let of_row = |_| GroupSet::default().with(self.owner(range.start()));
            return history::sole_row(range).map_or(self.all, of_row);
        }
        let range = range.of_users();
        self.within(&range)
            .map(|span| span.owners_of(&range))
            .fold(GroupSet::default(), GroupSet::and)
    }

    /// The groups that a query reads.
    pub fn read_by(&self, query: &Query) -> GroupSet {
        let of_keys = query.keys.iter().map(|key| self.owner(key)).collect();
        query
            .ranges
            .iter()
            .map(|scan| self.scanned_by(&scan.range))
            .fold(of_keys, GroupSet::and)
    }

    /// This map with further rules, which count where they overlap with anything before.
    pub fn with(&self, rules: &[Rule]) -> Result<Self, GroupsError> {
        let mut next = self.clone();
        for Rule { range, target } in rules {
            let range = range.of_users();
            check(&range, target, self.all.len() as u32)?;
            let end = range.end().expect("the keys of users have an end");
            let behind = Span {
                start: end.clone(),
                ..next.from(end)[0].clone()
            };
            let inside = Span::new(range.start().clone(), target.clone(), self.all);
            let first = next.spans.partition_point(|span| span.start < inside.start);
            let last = next.spans.partition_point(|span| span.start <= behind.start);
            next.spans.splice(first..last, [inside, behind]);
        }
        next.spans.dedup_by(|one, other| one.places_like(other));
        Ok(next)
    }

    /// The ranges that `other` places differently, ascending.
    pub fn ranges_unlike(&self, other: &Self) -> Vec<KeyRange> {
        let starts: BTreeSet<_> = self.spans.iter().chain(&other.spans).map(|span| &span.start).collect();
        let pieces = starts.iter().zip(starts.iter().skip(1));
        pieces
            .filter(|(start, _)| !self.from(start)[0].places_like(&other.from(start)[0]))
            .map(|(start, end)| KeyRange::new((*start).clone(), (*end).clone()))
            .collect()
    }

    #[inline]
    pub fn locate(&self, key: &Key) -> Location {
        match key.is_system() {
            true => Location {
                owner: self.named(keys::group_of(key).unwrap_or(GroupId::FIRST)),
                partition: None,
                is_shared: false,
            },
            false => self.locate_row(key),
        }
    }

    /// Whether a write of `key` concerns only its owner, and gives no order to an executor.
    pub fn is_row(&self, key: &Key) -> bool {
        !key.is_system() && !self.is_for_all(key) && !key.as_bytes().starts_with(job::OWN_PREFIX.as_bytes())
    }

    /// Whether a transaction that is open in `group` may touch `key`.
    pub fn is_in(&self, group: GroupId, key: &Key) -> bool {
        self.owner(key) == group && !self.is_copied(key)
    }

    /// The same for all keys of a range.
    pub fn is_all_in(&self, group: GroupId, range: &KeyRange) -> bool {
        self.owners(range).without(group).is_empty()
    }

    /// The groups that own a key of a footprint.
    pub fn touched_by(&self, Footprint { reads, ranges, writes }: &Footprint) -> GroupSet {
        let keys = reads.iter().chain(writes).filter(|key| !Order::is_under(key));
        let of_keys = keys.map(|key| self.owner(key)).collect();
        ranges
            .iter()
            .map(|range| self.owners(range))
            .fold(of_keys, GroupSet::and)
    }

    /// The same for a client's read, which may also scan the markers of a feed.
    pub fn scanned_by(&self, range: &KeyRange) -> GroupSet {
        match is_of_markers(range) {
            true => GroupSet::default().with(self.owner(range.start())),
            // Whatever rule covers the entries of histories, they lie with their rows.
            false if history::overlaps(range) && !history::begins_among_entries(range) => self.all,
            false => self.owners(range),
        }
    }

    /// The hash of the partition of `key`, if it lies in one. Each shard of the schedule is one
    /// too.
    pub fn partition_of(&self, key: &Key) -> Option<u64> {
        self.locate(key).partition
    }

    /// The partition that has all keys of a range.
    pub fn partition_around(&self, range: &KeyRange) -> Option<u64> {
        self.rows_beside(range.start())
            .filter(|rows| rows.covers(range))
            .and(self.partition_of(range.start()))
    }

    /// Whether a key of the range may lie in a partition.
    pub fn has_partitions(&self, range: &KeyRange) -> bool {
        self.within(range).any(|span| span.by.is_some()) || has_own_tables(range)
    }

    /// Whether a rule gives every group a copy of `key`.
    pub fn is_shared(&self, key: &Key) -> bool {
        self.from(key)[0].is_shared
    }

    pub fn is_shared_within(&self, range: &KeyRange) -> bool {
        self.within(range).all(|span| span.is_shared)
    }

    /// Whether every group has a copy of `key`, by a rule or as a part of the catalog.
    pub fn is_copied(&self, key: &Key) -> bool {
        protected::is_copied(key) || self.is_shared(key)
    }

    /// Whether all groups must take part in a write of `key`.
    pub fn is_for_all(&self, key: &Key) -> bool {
        self.is_shared(key) || is_always_for_all(key)
    }

    /// The group to which a query is best sent: the only one that it reads.
    pub fn sole_owner(&self, query: &Query) -> Option<GroupId> {
        let groups = self.read_by(query);
        groups.iter().next().filter(|_| groups.len() == 1)
    }

    /// How `other` differs from this map, in words; none if it does not. It names the first
    /// difference, as this map has it and as the other one does.
    pub fn difference(&self, other: &Self) -> Option<String> {
        if self.all != other.all {
            return Some(format!("not with `groups({})`", other.all.len()));
        }
        let starts: BTreeSet<_> = self.spans.iter().chain(&other.spans).map(|span| &span.start).collect();
        starts.into_iter().find_map(|start| {
            let (own, others) = (&self.from(start)[0], &other.from(start)[0]);
            let (is, is_not) = (own.place(), others.place());
            (own.buckets != others.buckets || own.by != others.by || is != is_not)
                .then(|| format!("its keys from {start} on are {is}, and not {is_not}"))
        })
    }

    /// Which keys of users `group` owns, in words: one entry for each range.
    pub fn keys_of(&self, group: GroupId) -> Vec<String> {
        let ends = self
            .spans
            .iter()
            .skip(1)
            .map(|next| Some(&next.start).filter(|end| !end.is_system()))
            .chain([None]);
        let spans = self
            .spans
            .iter()
            .zip(ends)
            .filter(|(span, _)| span.owners.contains(group) && !span.start.is_system());
        let words = |(span, end): (&Span, Option<&Key>)| {
            let start = Some(&span.start).filter(|start| !start.as_bytes().is_empty());
            let is_whole = |table: &&str| (start, end) == (Some(range_of(table).start()), range_of(table).end());
            let table = start.and_then(|start| name_in(start.as_bytes())).filter(is_whole);
            let keys = match (table, start, end) {
                (Some(table), ..) => format!("table {table}"),
                (_, Some(start), Some(end)) => format!("keys from {start} until {end}"),
                (_, Some(start), None) => format!("keys from {start}"),
                (_, None, Some(end)) => format!("keys until {end}"),
                (_, None, None) => "all keys".to_owned(),
            };
            match span.buckets.len() {
                1 => keys,
                _ => format!(
                    "{keys}: {}, of which it has {}",
                    span.place(),
                    span.buckets.iter().filter(|owner| **owner == group).count()
                ),
            }
        };
        spans.map(words).collect()
    }

    /// One value for each range, ascending.
    pub fn rows(&self) -> impl Iterator<Item = Value> {
        self.spans.iter().map(|span| {
            let mut bytes = Vec::new();
            codec::encode_plain(&(self.all.len() as u32), &mut bytes);
            span.encode(&mut bytes);
            Value::new(bytes)
        })
    }

    /// The map that has these [rows](GroupMap::rows); none without any.
    pub fn from_rows<'a>(rows: impl Iterator<Item = &'a Value>) -> Option<Self> {
        let (mut all, mut spans) = (None, Vec::new());
        for row in rows {
            let row = row.as_bytes();
            let (head, by, skipped, is_shared) = match codec::decode_verified(row) {
                Ok((head, EXTENDED, by, skipped, is_shared)) => (head, by, skipped, is_shared),
                _ => match codec::decode_verified(row) {
                    Ok((head, by)) => (head, Some(by), Widths::new(), false),
                    Err(_) => (codec::decode_verified(row).ok()?, None, Widths::new(), false),
                },
            };
            let (count, start, buckets): (u32, _, _) = head;
            all = Some((1..=count).map(GroupId::new).collect());
            spans.push(Span {
                skipped,
                is_shared,
                ..Span::of(start, buckets, by)
            });
        }
        Some(Self { all: all?, spans })
    }
}

/// Whether all groups must take part in a write of `key`, whatever the rules are.
#[inline]
pub fn is_always_for_all(key: &Key) -> bool {
    protected::is_copied(key) || Level::is_under(key)
}

/// Checks a rule for a range of users' keys, among so many groups.
pub(super) fn check(range: &KeyRange, target: &Target, count: u32) -> Result<(), GroupsError> {
    let start = range.start().clone();
    match target {
        _ if range.is_empty() || *target == Target::Buckets(0) => Err(GroupsError::Empty(start)),
        &Target::Group(group) if !(1..=count).contains(&group) => Err(GroupsError::NoGroup { start, group, count }),
        Target::Unhashable(component) => {
            let component = component.clone();
            Err(GroupsError::Component { start, component })
        }
        Target::Shared if has_own_tables(range) => Err(GroupsError::SharedSchedule(start)),
        _ => Ok(()),
    }
}

/// Whether a range overlaps Plimsoll's own tables.
pub(super) fn has_own_tables(range: &KeyRange) -> bool {
    !range.within(&KeyRange::prefix(job::OWN_PREFIX.into())).is_empty()
}

/// The group of a bucket.
fn winner(bucket: u16, all: GroupSet) -> GroupId {
    let weight = |group: &GroupId| xxh3_64_with_seed(&group.number().to_le_bytes(), xxh3_64(&bucket.to_le_bytes()));
    all.iter().max_by_key(weight).expect("a map has a group")
}

impl Span {
    fn new(start: Key, target: Target, all: GroupSet) -> Self {
        let winner = |bucket| winner(bucket, all);
        match target {
            Target::Group(group) => Self::of(start, vec![GroupId::new(group)], None),
            Target::Buckets(count) => Self::of(start, (0..count).map(winner).collect(), None),
            Target::Leading(by) => Self::of(start, (0..BUCKETS).map(winner).collect(), Some(by)),
            Target::Local(by, skipped) => Self {
                skipped,
                ..Self::new(start, Target::Leading(by), all)
            },
            Target::Shared => Self {
                is_shared: true,
                ..Self::of(start, vec![GroupId::FIRST], None)
            },
            Target::Unhashable(_) => unreachable!("the rule was refused"),
        }
    }

    fn of(start: Key, buckets: Vec<GroupId>, by: Option<Leading>) -> Self {
        let owners = buckets.iter().copied().collect();
        Self {
            start,
            buckets,
            owners,
            by,
            skipped: Widths::new(),
            is_shared: false,
        }
    }

    fn places_like(&self, other: &Self) -> bool {
        (&self.buckets, &self.by, &self.skipped, self.is_shared)
            == (&other.buckets, &other.by, &other.skipped, other.is_shared)
    }

    #[inline]
    fn locate(&self, key: &Key) -> Location {
        let components = self.by.as_ref().and_then(|by| by.find(key, &self.skipped));
        let partition = components.map(|components| xxh3_64(&key.as_bytes()[components]));
        let hash = || partition.unwrap_or_else(|| xxh3_64(key.as_bytes()));
        let owner = match &self.buckets[..] {
            [only] => *only,
            buckets => buckets[(hash() % buckets.len() as u64) as usize],
        };
        Location {
            owner,
            partition,
            is_shared: self.is_shared,
        }
    }

    /// The keys that begin like `key`, up to the end of its partition's components.
    fn rows_beside(&self, key: &Key) -> Option<KeyRange> {
        let end = self.by.as_ref()?.find(key, &self.skipped)?.end;
        Some(KeyRange::prefix(Key::new(&key.as_bytes()[..end])))
    }

    /// The groups that may own one of its keys in `range`.
    fn owners_of(&self, range: &KeyRange) -> GroupSet {
        match self.rows_beside(range.start()) {
            Some(rows) if rows.covers(range) => GroupSet::default().with(self.locate(range.start()).owner),
            _ => self.owners,
        }
    }

    /// Data directories hold these bytes, so a span that hashes whole keys ends with its buckets.
    fn encode(&self, bytes: &mut Vec<u8>) {
        codec::encode_plain(&(&self.start, &self.buckets), bytes);
        if self.is_shared || !self.skipped.is_empty() {
            codec::encode_plain(&(EXTENDED, &self.by, &self.skipped, self.is_shared), bytes);
        } else if let Some(by) = &self.by {
            codec::encode_plain(by, bytes);
        }
    }

    /// Where its keys are, in the words of a [`Rule`].
    fn place(&self) -> String {
        match &self.buckets[..] {
            _ if self.is_shared => "shared by all groups".to_owned(),
            buckets if !self.skipped.is_empty() => format!("kept with their rows in {} buckets", buckets.len()),
            [only] => format!("in group {}", only.number()),
            buckets if self.by.is_some() => format!("hashed by their first component in {} buckets", buckets.len()),
            buckets => format!("hashed in {} buckets", buckets.len()),
        }
    }
}
