//! What the runner of a record shows its thunk: the claimed keys of all groups (P-6, P-7).
//!
//! The thunk knows nothing of claims. At the first read that is not claimed, or has yet to be
//! fetched, the view abandons it.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use super::views::Whole;
use plimsoll_core::codec;
use plimsoll_core::groups::keys::{copy_of, original_of};
use plimsoll_core::groups::{
    Claim, Contribution, Fetch, Fetches, GroupSet, Location, Mode, Note, Values, is_always_for_all,
};
use plimsoll_core::id::GroupId;
use plimsoll_core::key::{Direction, Key, KeyRange, Value, WriteSet, history};
use plimsoll_core::limits::{CONTRIBUTION_BYTES_MAX, KEY_BYTES_MAX};
use plimsoll_core::thunk::{Effects, Portion, View};
use plimsoll_core::time::Hlc;
use plimsoll_core::transaction::{Abort, Outcome, Transaction, Versioned};

/// How often a thunk may fetch from one group. It starts over each time.
const FETCHES_MAX: usize = 1_024;

/// From so many fetches on, that of a key takes the following rows along.
const SINGLE_FETCHES: usize = 2;

/// Fetches read ahead, ever further, until a group has sent so many bytes.
const AHEAD_BYTES: usize = 256 << 10;

/// The write in which effects carry their fetches, so that the journal has them too.
const FETCHES: &[u8] = b"\xff\xfffetches";

pub(super) fn take_fetches(effects: &mut Effects) -> Fetches {
    let noted = effects.writes.remove(&Key::new(FETCHES)).flatten();
    noted
        .and_then(|noted| codec::decode_verified(noted.as_bytes()).ok())
        .unwrap_or_default()
}

pub(super) struct Claimed<'a> {
    whole: Whole<'a>,
    transaction: &'a Transaction,
    /// What the attempt before this one has asked for.
    asked: Option<&'a Note>,
    progress: RefCell<Progress>,
}

#[derive(Default)]
struct Progress {
    fetches: Fetches,
    known: BTreeMap<GroupId, Known>,
    /// The groups that have not answered their last fetch.
    awaited: GroupSet,
    abort: Option<Abort>,
}

/// What the thunk has fetched of one group. The contribution may hold more, but using that would
/// make the fetches depend on when it came.
#[derive(Default)]
struct Known {
    keys: BTreeSet<Key>,
    ranges: Vec<KeyRange>,
    bytes: usize,
}

impl<'a> Claimed<'a> {
    pub(super) fn new(whole: Whole<'a>, transaction: &'a Transaction, asked: Option<&'a Note>) -> Self {
        Self {
            whole,
            transaction,
            asked,
            progress: RefCell::default(),
        }
    }

    /// Whom to ask for what, unless the thunk has come to an end.
    pub(super) fn into_question(self) -> Option<(GroupSet, Fetches)> {
        let Progress { awaited, fetches, .. } = self.progress.into_inner();
        (!awaited.is_empty()).then_some((awaited, fetches))
    }

    fn claims_in(&self, group: GroupId, mode: Mode) -> impl Iterator<Item = &Claim> {
        // The first claim that has a key decides what is fetched with it, and logged results list
        // their fetches. So this order cannot change.
        let claims = &self.transaction.header.placement.claims;
        claims
            .iter()
            .rev()
            .filter(move |claim| claim.group == group && claim.mode.allows(mode))
    }

    fn is_claimed(&self, key: &Key, location: Location, mode: Mode) -> bool {
        self.claims_in(location.owner, mode)
            .any(|claim| claim.has(key, location.partition))
    }

    fn may_write(&self, key: &Key) -> bool {
        // An entry of a history goes with its row.
        if history::row_in(key).is_some_and(|row| self.may_write(&Key::new(row))) {
            return true;
        }
        let Whole { own, footprint, .. } = &self.whole;
        let location = own.map.locate(key);
        let is_for_all = location.is_shared || is_always_for_all(key);
        (self.is_claimed(key, location, Mode::Blind) || footprint.may_write(key))
            && (!is_for_all || self.transaction.header.placement.is_everywhere)
    }

    /// The ranges around `key` that may be scanned in `group`.
    fn around(&self, group: GroupId, key: &Key) -> impl Iterator<Item = KeyRange> {
        let declared = self.whole.footprint.ranges.iter().filter(|range| range.contains(key));
        self.claims_in(group, Mode::Reads)
            .filter_map(|claim| claim.around(key, self.whole.own.map))
            .chain(declared.cloned())
    }

    fn miss<T: Default>(&self, key: &Key) -> T {
        let key = Key::new(&key.as_bytes()[..key.as_bytes().len().min(KEY_BYTES_MAX)]);
        self.progress.borrow_mut().abort = Some(Abort::unclaimed(key));
        T::default()
    }

    fn given(&self, group: GroupId) -> Option<(&Values, Option<&Note>)> {
        let (_, given) = self.whole.received.iter().find(|(giver, _)| *giver == group)?;
        match given.contribution()? {
            Contribution::Values(values) => Some((values, given.note())),
            _ => None,
        }
    }

    /// How many rows the next fetch from `group` should bring at least, and how many came before.
    fn ahead(&self, group: GroupId) -> Option<(usize, usize)> {
        let progress = self.progress.borrow();
        let count = progress.fetches.get(&group).map_or(0, Vec::len);
        progress
            .known
            .get(&group)
            .is_none_or(|known| known.bytes < AHEAD_BYTES)
            .then(|| (4 << count.min(8), count))
    }

    /// Notes a fetch. Returns `None` if the thunk cannot go on.
    fn fetch(&self, group: GroupId, fetch: Fetch) -> Option<()> {
        let Progress {
            fetches,
            known,
            awaited,
            abort,
        } = &mut *self.progress.borrow_mut();
        let (fetches, known, (values, note)) = (
            fetches.entry(group).or_default(),
            known.entry(group).or_default(),
            self.given(group)?,
        );
        let (number, answered) = (fetches.len(), note.map_or(&[][..], |note| note.fetches_of(group)));
        fetches.push(fetch.clone());
        if answered.get(number) != Some(&fetch) {
            *awaited = awaited.with(group);
            return None;
        }
        if number == FETCHES_MAX
            || number + 1 == answered.len() && matches!(note, Some(Note::Answers { is_full: true, .. }))
        {
            *abort = Some(match number {
                FETCHES_MAX => Abort::Refused(format!(
                    "thunk {} needs more than {FETCHES_MAX} round trips to another group; split the transaction",
                    self.transaction.call.thunk.clone()
                )),
                _ => Abort::TooWide {
                    limit: CONTRIBUTION_BYTES_MAX as u64,
                },
            });
            return None;
        }
        let found = values.scan(&fetch.range, fetch.portion(), fetch.direction);
        known.bytes += found.iter().map(Values::weight_of).sum::<usize>();
        match (
            fetch.range.sole_key(),
            found.last().filter(|_| fetch.portion().is_filled_by(&found)),
        ) {
            (Some(key), _) => _ = known.keys.insert(key.clone()),
            (None, Some((last, _))) => known.ranges.push(fetch.range.through(last, fetch.direction)),
            (None, None) => known.ranges.push(fetch.range),
        }
        Some(())
    }

    fn get_from(&self, group: GroupId, key: &Key) -> Option<Versioned> {
        let footprint = self.whole.footprint;
        let has = |known: &Known| known.keys.contains(key) || known.ranges.iter().any(|range| range.contains(key));
        let is_named = footprint.may_write(key) || footprint.reads.binary_search(key).is_ok();
        if !is_named && !self.progress.borrow().known.get(&group).is_some_and(has) {
            let further = self
                .ahead(group)
                .filter(|(_, count)| *count >= SINGLE_FETCHES)
                .zip(self.around(group, key).next());
            let (entries, range) = match further {
                Some(((entries, _), claimed)) => (entries, KeyRange::from(key.clone()).within(&claimed)),
                None => (1, KeyRange::new(key.clone(), key.next())),
            };
            self.fetch(
                group,
                Fetch {
                    range,
                    entries,
                    bytes: AHEAD_BYTES,
                    direction: Direction::Forward,
                },
            )?;
        }
        self.given(group)?.0.get(key)
    }

    fn scan_from(
        &self,
        group: GroupId,
        range: &KeyRange,
        portion: Portion,
        direction: Direction,
    ) -> Option<Vec<(Key, Versioned)>> {
        if let Some(key) = range.sole_key() {
            let found = (self.whole.own.map.owner(key) == group).then(|| self.get_from(group, key))??;
            return Some(vec![(key.clone(), found)]);
        }
        let mut unknown = range.clone();
        while let Some((_, rest)) = self
            .progress
            .borrow()
            .known
            .get(&group)
            .and_then(|known| unknown.split_by(&known.ranges, direction))
        {
            unknown = rest;
        }
        let found = self.given(group)?.0.scan(range, portion, direction);
        let is_filled = portion.is_filled_by(&found) && found.last().is_some_and(|(last, _)| !unknown.contains(last));
        if !is_filled && !unknown.is_empty() {
            let entries = portion.entries.max(self.ahead(group).map_or(0, |(entries, _)| entries));
            self.fetch(
                group,
                Fetch {
                    range: unknown,
                    entries,
                    bytes: portion.bytes.min(CONTRIBUTION_BYTES_MAX),
                    direction,
                },
            )?;
        }
        Some(found)
    }

    fn scan_copies(&self, range: &KeyRange, portion: Portion, direction: Direction) -> Vec<(Key, Versioned)> {
        let own = &self.whole.own;
        let [start, end] =
            [range.start(), range.end().expect("the keys of users end")].map(|key| copy_of(own.group, key));
        // The keys of copies are longer, so they would fill the portion too early.
        let bytes = portion.bytes.saturating_add(
            portion
                .entries
                .saturating_mul(start.as_bytes().len() - range.start().as_bytes().len()),
        );
        let copies = own
            .state
            .scan(&KeyRange::new(start, end), Portion { bytes, ..portion }, direction);
        portion.of(copies
            .into_iter()
            .filter_map(|(copy, found)| Some((original_of(&copy)?, found))))
    }
}

impl View for Claimed<'_> {
    fn announce(&self, keys: &[Key]) {
        self.whole.announce(keys);
    }

    fn get(&self, key: &Key) -> Option<Versioned> {
        let Whole { own, footprint, .. } = &self.whole;
        let location = own.map.locate(key);
        match location.owner {
            _ if self.is_abandoned() || key.as_bytes().len() > KEY_BYTES_MAX => None,
            _ if location.is_shared => own.get(&copy_of(own.group, key)),
            _ if !self.is_claimed(key, location, Mode::Reads) && !footprint.may_read(key) => {
                (!key.is_system()).then(|| self.miss(key))?
            }
            owner if owner == own.group => own.get(key),
            owner => self.get_from(owner, key),
        }
    }

    fn scan(&self, range: &KeyRange, portion: Portion, direction: Direction) -> Vec<(Key, Versioned)> {
        self.scan_skipping(range, portion, direction, None)
    }

    fn scan_skipping(
        &self,
        range: &KeyRange,
        portion: Portion,
        direction: Direction,
        expired_at: Option<Hlc>,
    ) -> Vec<(Key, Versioned)> {
        let (own, range) = (&self.whole.own, &range.of_users());
        if self.is_abandoned() || range.is_empty() || portion.entries == 0 {
            return Vec::new();
        }
        if own.map.is_shared_within(range) {
            return self.scan_copies(range, portion, direction);
        }
        let owners = own.map.owners(range).iter();
        if !owners
            .clone()
            .all(|group| self.around(group, range.start()).any(|claimed| claimed.covers(range)))
        {
            return self.miss(range.start());
        }
        // What is fetched from other groups depends on where each page ends, and must be the same
        // on every replica.
        let expired_at = expired_at.filter(|_| owners.clone().eq([own.group]));
        let found = owners.flat_map(|group| match group == own.group {
            true => own.state.scan_skipping(range, portion, direction, expired_at),
            false => self.scan_from(group, range, portion, direction).unwrap_or_default(),
        });
        portion.of_unordered(found.collect(), direction)
    }

    fn is_abandoned(&self) -> bool {
        let progress = self.progress.borrow();
        !progress.awaited.is_empty() || progress.abort.is_some()
    }

    fn has_groups(&self) -> bool {
        true
    }

    fn owner(&self, key: &Key) -> Option<GroupId> {
        self.whole.owner(key)
    }

    fn scan_catalog(&self, range: &KeyRange) -> Vec<(Key, Versioned)> {
        self.whole.scan_catalog(range)
    }

    fn catalog(&self, key: &Key) -> Option<Value> {
        self.whole.catalog(key)
    }

    fn conclude(&self, outcome: &mut Outcome, writes: &mut WriteSet) {
        if let Some(key) = writes.keys().find(|key| !self.is_abandoned() && !self.may_write(key)) {
            self.miss::<()>(key);
        }
        let Progress {
            fetches,
            awaited,
            abort,
            ..
        } = &mut *self.progress.borrow_mut();
        // A thunk that wants other rows each time would never end.
        if !awaited.is_empty()
            && self
                .asked
                .is_some_and(|asked| !Note::Asks(fetches.clone()).includes(asked))
        {
            (*fetches, *awaited) = Default::default();
            *abort = Some(Abort::NotDeterministic {
                thunk: self.transaction.call.thunk.clone(),
                what: "the keys that it reads".to_owned(),
            });
        }
        if let Some(abort) = abort.take() {
            (*outcome, *writes) = (Outcome::Aborted(abort), WriteSet::new());
        }
        if !fetches.is_empty() {
            let mut bytes = Vec::new();
            codec::encode_plain(fetches, &mut bytes);
            writes.insert(Key::new(FETCHES), Some(Value::new(bytes)));
        }
    }
}
