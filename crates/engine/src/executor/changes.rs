//! The changes to the keys of a range, in the order of timestamps. Watches are fed with them.
//!
//! The versions are the history of every key for as long as snapshots are kept. So they hold all
//! changes, but by key. A question by time needs a walk over the versions. The walk has steps, so
//! that evaluation continues in between. The last changes are [at hand](super::recent). Everything
//! at or below the evaluated bound is final and the same on every replica, so a question may
//! continue at another replica. Tests: `tests/changes.rs`.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::ops::ControlFlow;

use serde::de::DeserializeOwned;

use plimsoll_core::encoding::{Decode, Encode};

use super::recent::Backlog;
use super::serial::{SerialExecutor, SnapshotError};
use plimsoll_core::id::NodeId;
use plimsoll_core::key::{Key, KeyRange, Value};
use plimsoll_core::limits::{CHANGES_BYTES_MAX, CHANGES_MAX, CHANGES_RECENT_MAX, CHANGES_WALK_VERSIONS};
use plimsoll_core::table::{RowError, Table, TableKey};
use plimsoll_core::time::{Hlc, Timestamp};
use plimsoll_store::Versions;
use plimsoll_store::hurry;

/// What a transaction did to one key.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct KeyChange {
    /// Where the transaction took effect. All changes of one transaction have the same timestamp,
    /// and no other change has it.
    pub timestamp: Timestamp,
    /// The key.
    pub key: Key,
    /// The value that was written; none if the key was deleted. It may equal the value before.
    pub value: Option<Value>,
}

impl KeyChange {
    /// The key of a table's row, and the row that was written, or none if it was deleted.
    ///
    /// # Errors
    ///
    /// The key is not of this table, or the key or the value does not have the table's types.
    pub fn row<K: TableKey, V: DeserializeOwned, I>(&self, table: Table<K, V, I>) -> Result<(K, Option<V>), RowError> {
        let value = self.value.as_ref().map(|value| table.decode_value(&self.key, value));
        Ok((table.decode_key(&self.key)?, value.transpose()?))
    }

    /// The number of bytes of its key and value.
    pub(crate) fn bytes(&self) -> usize {
        bytes_of(&self.key, self.value.as_ref())
    }

    /// The place just behind the change.
    pub(super) fn place(&self) -> Place {
        Place {
            timestamp: self.timestamp,
            key: Some(self.key.clone()),
        }
    }
}

fn bytes_of(key: &Key, value: Option<&Value>) -> usize {
    key.as_bytes().len() + value.map_or(0, |value| value.as_bytes().len())
}

/// How far changes were seen: all below a timestamp, and at the timestamp those up to a key.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Place {
    /// Every change below this timestamp was seen.
    pub timestamp: Timestamp,
    /// At the timestamp, the changes up to this key were seen. Without a key, all of them were
    /// seen.
    pub key: Option<Key>,
}

impl Place {
    /// The place behind everything at or below `timestamp`.
    pub fn after(timestamp: Timestamp) -> Self {
        Self { timestamp, key: None }
    }

    /// Whether a change lies before this place.
    pub(super) fn has_passed(&self, change: &KeyChange) -> bool {
        self.has_passed_key(change.timestamp, &change.key)
    }

    fn has_passed_key(&self, timestamp: Timestamp, key: &Key) -> bool {
        let is_among = || self.key.as_ref().is_none_or(|last| key <= last);
        timestamp < self.timestamp || timestamp == self.timestamp && is_among()
    }
}

impl Ord for Place {
    fn cmp(&self, other: &Self) -> Ordering {
        let by_key = || self.key.cmp(&other.key);
        let by_end = || self.key.is_none().cmp(&other.key.is_none());
        self.timestamp.cmp(&other.timestamp).then_with(by_end).then_with(by_key)
    }
}

impl PartialOrd for Place {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

/// Which changes a caller asks for.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct ChangesQuery {
    /// The keys.
    pub range: KeyRange,
    /// The place behind which the changes lie.
    pub after: Place,
    /// The maximal number of changes. An answer has at least one, if there is one, and at most
    /// [`CHANGES_MAX`].
    pub limit: usize,
}

/// An answer: every change of the range between the place of the question and another place.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Changes {
    /// Ascending by timestamp, and within one timestamp by key.
    pub changes: Vec<KeyChange>,
    /// The place for the next question. It names a key only if one transaction wrote more than one
    /// answer holds, and the rest is still to come.
    pub upto: Place,
}

impl Changes {
    /// No changes up to this place.
    pub fn none(upto: Place) -> Self {
        let changes = Vec::new();
        Self { changes, upto }
    }

    /// The answer to `query`, from those of all groups that it concerns.
    pub(crate) fn merged(query: &ChangesQuery, parts: &[Self]) -> Self {
        let upto = parts
            .iter()
            .map(|part| &part.upto)
            .min()
            .unwrap_or(&query.after)
            .clone();
        let mut changes: Vec<_> = parts
            .iter()
            .flat_map(|part| &part.changes)
            .filter(|change| upto.has_passed(change))
            .collect();
        changes.sort_by_key(|change| (change.timestamp, &change.key));
        let found = page(changes.into_iter(), query.limit, upto);
        // An answer ends within a transaction only if no transaction ends in it.
        match found.upto.key {
            Some(_) if !found.changes.is_empty() => cut(found.changes, found.upto.timestamp),
            _ => found,
        }
    }
}

/// Returns the first `limit` of these changes, but not more bytes than an answer may have. `end` is
/// the place behind the last change.
pub(super) fn page<'a>(changes: impl Iterator<Item = &'a KeyChange>, limit: usize, end: Place) -> Changes {
    let limit = limit.clamp(1, CHANGES_MAX);
    let (mut taken, mut bytes) = (Vec::new(), 0);
    for change in changes {
        bytes += change.bytes();
        if taken.len() >= limit || !taken.is_empty() && bytes > CHANGES_BYTES_MAX {
            return cut(taken, change.timestamp);
        }
        taken.push(change.clone());
    }
    Changes {
        changes: taken,
        upto: end,
    }
}

/// Makes an answer that ends at the end of a transaction, if one ends in it. `next` is the
/// timestamp of the change that follows.
fn cut(mut taken: Vec<KeyChange>, next: Timestamp) -> Changes {
    let whole = taken.partition_point(|change| change.timestamp < next);
    if whole > 0 {
        taken.truncate(whole);
    }
    let last = taken.last().expect("one change is within every bound, and taken");
    let upto = match whole {
        0 => last.place(),
        _ => Place::after(last.timestamp),
    };
    Changes { changes: taken, upto }
}

/// A question, and how far the search for its answer has come.
#[derive(Debug)]
pub struct Search {
    query: ChangesQuery,
    walk: Option<Walk>,
    /// The answers of the groups that were searched already.
    parts: Vec<Changes>,
}

impl Search {
    /// The last version that its walk has passed.
    pub(crate) fn passed(&self) -> Option<&(Key, Timestamp)> {
        Some(&self.walk.as_ref()?.passed)
    }

    /// A search that has not begun. It leaves out keys that belong to Plimsoll, as scans do.
    pub fn new(query: ChangesQuery) -> Self {
        let range = query.range.of_users();
        let query = ChangesQuery { range, ..query };
        Self {
            query,
            walk: None,
            parts: Vec::new(),
        }
    }

    /// Takes a search over several groups one step further. `seek` does that in one of them.
    /// Changes are final up to the place that all groups have reached. `keep` gets the answers that
    /// reach further.
    pub(crate) fn among<G>(
        mut self,
        groups: impl Iterator<Item = G> + Clone,
        seek: impl Fn(G, Self) -> Result<Sought, SnapshotError>,
        keep: impl Fn(G, &ChangesQuery, Changes),
    ) -> Result<Sought, SnapshotError> {
        let (query, mut parts) = (self.query.clone(), std::mem::take(&mut self.parts));
        for group in groups.clone().skip(parts.len()) {
            match seek(group, std::mem::replace(&mut self, Self::new(query.clone())))? {
                Sought::Found(changes) => parts.push(changes),
                Sought::Searching(search) => return Ok(Sought::Searching(Self { parts, ..search })),
            }
        }
        let found = Changes::merged(&query, &parts);
        groups
            .zip(parts)
            .filter(|(_, part)| part.upto > found.upto)
            .for_each(|(group, part)| keep(group, &query, part));
        Ok(Sought::Found(found))
    }

    /// The question.
    pub fn query(&self) -> &ChangesQuery {
        &self.query
    }

    /// Whether a walk over versions has begun for it.
    pub fn is_under_way(&self) -> bool {
        self.walk.is_some()
    }
}

/// The result of one step of a search.
#[derive(Debug)]
pub enum Sought {
    /// The answer.
    Found(Changes),
    /// The search has to continue.
    Searching(Search),
}

/// A walk over the versions of a range.
#[derive(Debug)]
struct Walk {
    /// The walk looks for changes up to this bound, which is the evaluated bound at its beginning.
    bound: Hlc,
    /// The last version that was passed.
    passed: (Key, Timestamp),
    /// The first changes among the passed ones, as many as are kept.
    found: BTreeMap<(Timestamp, Key), Option<Value>>,
    bytes: usize,
    bytes_max: usize,
    /// The first of the passed changes that are not kept.
    left_out: Option<(Timestamp, Key)>,
}

/// The result of one step of a walk.
enum Step {
    Done,
    More,
}

impl Walk {
    fn new(range: &KeyRange, bound: Hlc, bytes_max: usize) -> Self {
        let front = Timestamp {
            hlc: Hlc::ZERO,
            node: NodeId::new(0),
        };
        Self {
            bound,
            passed: (range.start().clone(), front),
            found: BTreeMap::new(),
            bytes: 0,
            bytes_max,
            left_out: None,
        }
    }

    /// Passes some versions. All versions behind the place of the query must still be kept.
    fn step(&mut self, versions: &impl Versions, query: &ChangesQuery) -> Step {
        // Some versions before the place are shown as well.
        let at = query.after.timestamp.hlc;
        let passed = match query.after >= Place::after(Timestamp::last_at(at)) {
            true => at,
            false => at.prev(),
        };
        let oldest = versions.oldest().max(passed);
        let (from, mut seen, mut step) = (self.passed.clone(), 0, Step::Done);
        versions.history_above(oldest, Some((&from.0, from.1)), &mut |key, at, value| {
            if query.range.end().is_some_and(|end| key >= end) {
                return ControlFlow::Break(());
            }
            if at.hlc <= self.bound && !query.after.has_passed_key(at, key) {
                self.add(at, key, value);
            }
            (seen, self.passed) = (seen + 1, (key.clone(), at));
            if seen < CHANGES_WALK_VERSIONS {
                return ControlFlow::Continue(());
            }
            step = Step::More;
            ControlFlow::Break(())
        });
        step
    }

    fn add(&mut self, at: Timestamp, key: &Key, value: Option<&Value>) {
        let name = (at, key.clone());
        if self.left_out.as_ref().is_some_and(|left_out| name >= *left_out) {
            return;
        }
        self.bytes += bytes_of(key, value);
        self.found.insert(name, value.cloned());
        while (self.found.len() > CHANGES_RECENT_MAX || self.bytes > self.bytes_max)
            && let Some((name, value)) = self.found.pop_last()
        {
            self.bytes -= bytes_of(&name.1, value.as_ref());
            self.left_out = Some(name);
        }
    }

    fn into_backlog(self, query: &ChangesQuery) -> Backlog {
        let found = self.found.into_iter();
        let changes = found
            .map(|((timestamp, key), value)| KeyChange { timestamp, key, value })
            .collect();
        let Changes { changes, upto } = match self.left_out {
            Some((next, _)) => cut(changes, next),
            None => Changes {
                changes,
                upto: Place::after(Timestamp::last_at(self.bound)),
            },
        };
        Backlog {
            range: query.range.clone(),
            from: query.after.clone(),
            upto,
            changes: changes.into(),
        }
    }
}

impl<V: Versions> SerialExecutor<V> {
    /// Returns the first changes behind a place that are final here. If the place lies ahead of
    /// this replica, there are none yet.
    ///
    /// *Cost*: see [`SerialExecutor::seek`], which can be interrupted.
    ///
    /// # Errors
    ///
    /// Some changes behind the place are no longer kept, or the versions have failed.
    pub fn changes(&self, query: ChangesQuery) -> Result<Changes, SnapshotError> {
        let mut search = Search::new(query);
        loop {
            match self.seek(search)? {
                Sought::Found(changes) => return Ok(changes),
                Sought::Searching(further) => search = further,
            }
        }
    }

    /// Takes a search one step further.
    ///
    /// *Cost*: if the changes are at hand, only that of looking at them. From the first question
    /// on, up to [`CHANGES_RECENT_MAX`] of them with
    /// [`CHANGES_RECENT_BYTES_MAX`](plimsoll_core::limits::CHANGES_RECENT_BYTES_MAX) bytes are at
    /// hand. Otherwise the search walks over all versions of the range, with
    /// [`CHANGES_WALK_VERSIONS`] in each step. The changes that did not fit into the answer are
    /// then at hand for the next question.
    ///
    /// # Errors
    ///
    /// See [`SerialExecutor::changes`].
    pub fn seek(&self, search: Search) -> Result<Sought, SnapshotError> {
        let Search { query, walk, parts } = search;
        self.check_behind_restore(&query.after)?;
        let evaluated = self.versions.evaluated();
        let mut walk = match walk {
            Some(walk) => walk,
            None => match self.at_hand(&query, evaluated) {
                Some(changes) => return self.unless_failed(Sought::Found(changes)),
                None => Walk::new(&query.range, evaluated, self.recent().bytes_max),
            },
        };
        self.check_behind_kept(&query.after)?;
        let step = walk.step(&self.versions, &query);
        // If reading failed, the versions that were passed say nothing. If it only needs the disk,
        // the next step goes on from there.
        if hurry::has_given_up() || matches!(self.unless_failed(step)?, Step::More) {
            let walk = Some(walk);
            return Ok(Sought::Searching(Search { query, walk, parts }));
        }
        let backlog = walk.into_backlog(&query);
        let answer = page(backlog.changes.iter(), query.limit, backlog.upto.clone());
        if answer.upto < backlog.upto {
            self.recent().keep(backlog);
        }
        Ok(Sought::Found(answer))
    }

    /// Keeps the following changes at hand, as a question does. A watch that begins from now on
    /// then needs no walk.
    pub fn keep_changes(&self) {
        self.recent().ask(self.last);
    }

    /// Keeps an answer that was not passed on whole, so that the next question needs no walk.
    pub(crate) fn keep_answer(&self, query: &ChangesQuery, Changes { changes, upto }: Changes) {
        let mut recent = self.recent();
        if !recent.serves(query) {
            recent.keep(Backlog {
                range: query.range.clone(),
                from: query.after.clone(),
                upto,
                changes: changes.into(),
            });
        }
    }

    /// Returns the answer, if no version need be read for it.
    fn at_hand(&self, query: &ChangesQuery, evaluated: Hlc) -> Option<Changes> {
        let mut recent = self.recent();
        recent.ask(self.last);
        let end = Place::after(Timestamp::last_at(evaluated));
        let nothing = |upto| Changes {
            changes: Vec::new(),
            upto,
        };
        if query.after >= end {
            return Some(nothing(query.after.clone()));
        }
        if query.after >= Place::after(self.last) {
            return Some(nothing(end));
        }
        recent.answer(query, evaluated)
    }

    /// Fails for a cursor from before a restore. Its holder may have seen rows that the backup
    /// lacks, and no change here deletes those. A watch from the very beginning has seen nothing.
    fn check_behind_restore(&self, after: &Place) -> Result<(), SnapshotError> {
        let at = after.timestamp.hlc;
        match self.restored_at {
            Some(restored) if Hlc::ZERO < at && at < restored => Err(SnapshotError::Collected {
                at,
                oldest: restored.max(self.versions.oldest()),
            }),
            _ => Ok(()),
        }
    }

    /// Fails if a change behind the place may have been collected. At the oldest snapshot only the
    /// newest version of each key is left, and below it nothing.
    fn check_behind_kept(&self, after: &Place) -> Result<(), SnapshotError> {
        let oldest = self.versions.oldest();
        let is_kept =
            oldest == Hlc::ZERO || after.timestamp.hlc > oldest || *after >= Place::after(Timestamp::last_at(oldest));
        match is_kept {
            true => Ok(()),
            false => Err(SnapshotError::Collected {
                at: after.timestamp.hlc,
                oldest,
            }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::at;

    fn change(count: u64, key: &str) -> KeyChange {
        KeyChange {
            timestamp: at(count),
            key: key.into(),
            value: None,
        }
    }

    #[test]
    fn places_are_ordered_as_what_they_have_passed() {
        let behind = |count, key: Option<&str>| Place {
            timestamp: at(count),
            key: key.map(Key::from),
        };
        let ascending = [
            behind(1, None),
            behind(2, Some("a")),
            behind(2, Some("b")),
            behind(2, None),
            behind(3, None),
        ];
        assert!(ascending.is_sorted());
        let passed = |place: &Place| [change(2, "a"), change(2, "b"), change(2, "c")].map(|one| place.has_passed(&one));
        let all = ascending.each_ref().map(passed);
        let [t, f] = [true, false];
        assert_eq!(all, [[f, f, f], [t, f, f], [t, t, f], [t, t, t], [t, t, t]]);
    }

    #[test]
    fn an_answer_ends_between_transactions_unless_one_has_more_than_it_holds() {
        let changes = [change(1, "a"), change(2, "a"), change(2, "b"), change(2, "c")];
        let end = Place::after(at(9));
        let of = |from: usize, limit| {
            let Changes { changes, upto } = page(changes[from..].iter(), limit, end.clone());
            (changes.len(), upto)
        };
        assert_eq!(of(0, 0), (1, Place::after(at(1))));
        assert_eq!(of(0, 3), (1, Place::after(at(1))));
        assert_eq!(of(0, 4), (4, end.clone()));
        assert_eq!(of(1, 2), (2, changes[2].place()));
        assert_eq!(of(3, 2), (1, end.clone()));
    }

    #[test]
    fn an_answer_holds_so_many_bytes_and_always_one_change() {
        let large = |count| KeyChange {
            value: Some(Value::new(vec![0; CHANGES_BYTES_MAX / 2])),
            ..change(count, "large")
        };
        let changes = [large(1), large(2), large(3)];
        assert_eq!(page(changes.iter(), 9, Place::after(at(9))).upto, Place::after(at(1)));
    }
}
