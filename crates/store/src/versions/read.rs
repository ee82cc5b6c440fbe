//! Merges rows on disk and versions in memory while it reads them.

use std::iter::Peekable;
use std::ops::{Bound, ControlFlow};
use std::sync::Arc;

use super::super::chain::Version;
use super::super::gaps::Slot;
use super::super::runs::{FRONT, KeyCursor, Reading, Row, Rows, Run, compare_keys, precedes, row_name};
use super::super::{OutcomeVisitor, Portion, StoreError, VersionVisitor, hurry};
use super::arena::{Borrowed, owned};
use super::erasure::{Erasure, add_deletions};
use super::reader::Reader;
use super::state::{Settled, outcome_key};
use plimsoll_core::id::TransactionId;
use plimsoll_core::key::Direction;
use plimsoll_core::key::{Key, KeyRange, Value};
use plimsoll_core::time::{Hlc, Timestamp};
use plimsoll_core::transaction::{Ended, Versioned};

/// A stretch takes expired rows too, which the scan may otherwise skip. So one in a layer ends
/// after about as many rows as one in a block.
const LAYER_STRETCH_MAX: usize = 64;

/// Versions in memory with their keys, in the order of the keys.
pub(super) type InMemory<'a> = Box<dyn Iterator<Item = (&'a [u8], Borrowed<'a>)> + 'a>;

/// Versions that are given in the ascending order of their keys, in this direction.
pub(super) fn directed<'a>(
    versions: impl DoubleEndedIterator<Item = (&'a [u8], Borrowed<'a>)> + 'a,
    direction: Direction,
) -> InMemory<'a> {
    match direction {
        Direction::Forward => Box::new(versions),
        Direction::Backward => Box::new(versions.rev()),
    }
}

/// The newest version of `key` at or below `at` on disk, which may be a deletion. `hash` is
/// that by which filters know the key.
#[inline]
pub(super) fn reached_on_disk(
    reader: &Reader,
    key: &[u8],
    hash: u64,
    at: Timestamp,
) -> Result<Option<(Timestamp, Option<Value>)>, StoreError> {
    // The versions of a key in a newer run are newer.
    Run::version(&reader.versions, (key, at), hash)
}

#[inline]
fn version_of(row: Row<'_>) -> Version {
    (row.at(), row.value().map(Value::new))
}

/// The keys of a range in layers, newest first, and on the disk below them, each with what a
/// snapshot sees of it.
pub(super) struct Slots<'a> {
    layers: Vec<Peekable<InMemory<'a>>>,
    /// Those of the runs that have keys left, newest first.
    on_disk: Vec<KeyCursor>,
    at: Timestamp,
    direction: Direction,
}

/// One of the sequences of keys that a scan merges.
enum Source<'s, 'a> {
    Layer(&'s mut Peekable<InMemory<'a>>),
    Run(&'s mut KeyCursor),
}

impl<'s> Source<'s, '_> {
    /// Its next key, if it has any left.
    #[inline]
    fn key(&mut self) -> Option<&[u8]> {
        match self {
            Self::Layer(layer) => Some(layer.peek()?.0),
            Self::Run(cursor) => cursor.key(),
        }
    }

    #[inline]
    fn into_key(self) -> Option<&'s [u8]> {
        match self {
            Self::Layer(layer) => Some(layer.peek()?.0),
            Self::Run(cursor) => cursor.key(),
        }
    }
}

impl<'a> Slots<'a> {
    pub(super) fn new(
        runs: &[Arc<Run>],
        layers: impl Iterator<Item = InMemory<'a>>,
        (range, at, direction): (&KeyRange, Timestamp, Direction),
    ) -> Result<Self, StoreError> {
        let mut layers: Vec<_> = layers.map(Iterator::peekable).collect();
        layers.retain_mut(|layer| layer.peek().is_some());
        let mut on_disk = Vec::new();
        for run in runs {
            on_disk.extend(KeyCursor::new(run, range, direction)?);
        }
        Ok(Self {
            layers,
            on_disk,
            at,
            direction,
        })
    }

    /// Moves entries into `entries` for as long as one layer, or one block of one sorted run, has
    /// the next keys to itself, which is the usual case. Returns their bytes.
    pub(super) fn take_stretch(
        &mut self,
        portion: Portion,
        entries: &mut Vec<(Key, Versioned)>,
    ) -> Result<usize, StoreError> {
        if portion.entries == 0 {
            return Ok(0);
        }
        let direction = self.direction;
        let in_layers = self.layers.iter_mut().map(Source::Layer);
        let in_runs = self.on_disk.iter_mut().map(Source::Run);
        let mut sources = in_layers.chain(in_runs);
        let Some(mut leader) = sources.next() else {
            return Ok(0);
        };
        // The first key of all other sources.
        let mut limit = None::<&[u8]>;
        for mut other in sources {
            let Some(key) = other.key() else { continue };
            if leader.key().is_none_or(|first| precedes(key, first, direction)) {
                std::mem::swap(&mut leader, &mut other);
            }
            if let Some(key) = other.into_key()
                && limit.is_none_or(|limit| precedes(key, limit, direction))
            {
                limit = Some(key);
            }
        }
        let is_below_limit = |key: &[u8]| limit.is_none_or(|limit| precedes(key, limit, direction));
        if !leader.key().is_some_and(is_below_limit) {
            return Ok(0);
        }
        let (before, mut bytes) = (entries.len(), 0);
        match leader {
            Source::Run(cursor) => bytes = cursor.take_sole((self.at, limit), portion, entries),
            Source::Layer(layer) => {
                for _ in 0..portion.entries.min(LAYER_STRETCH_MAX) {
                    let Some(&(key, (timestamp, Some(value)))) = layer.peek() else {
                        break;
                    };
                    if bytes >= portion.bytes || !is_below_limit(key) {
                        break;
                    }
                    bytes += key.len() + value.len();
                    let value = Value::new(value);
                    entries.push((Key::new(key), Versioned { timestamp, value }));
                    layer.next();
                }
            }
        }
        hurry::spend(entries.len() - before).map(|()| bytes)
    }

    /// Moves past `key`, which comes next.
    fn pass(&mut self, key: Key) -> Result<Slot, StoreError> {
        hurry::spend(1)?;
        // The newest layer or run that has a version hides all others. Each moves past the key.
        let (mut seen, bytes) = (None, key.as_bytes());
        for layer in &mut self.layers {
            if let Some((_, version)) = layer.next_if(|(name, _)| *name == bytes) {
                seen.get_or_insert_with(|| owned(version));
            }
        }
        for cursor in &mut self.on_disk {
            if cursor.key().is_some_and(|next| compare_keys(next, bytes).is_eq()) {
                if seen.is_none() {
                    seen = cursor.reached((bytes, self.at))?;
                }
                cursor.pass(bytes)?;
            }
        }
        let seen = seen.and_then(|(timestamp, value)| value.map(|value| Versioned { timestamp, value }));
        Ok((key, seen))
    }
}

impl Iterator for Slots<'_> {
    type Item = Result<Slot, StoreError>;

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        let heads = self.layers.iter_mut().filter_map(|layer| Some(layer.peek()?.0));
        let keys = heads.chain(self.on_disk.iter().filter_map(KeyCursor::key));
        let key = Key::new(match self.direction {
            Direction::Forward => keys.min()?,
            Direction::Backward => keys.max()?,
        });
        Some(self.pass(key))
    }
}

/// Shows what must be kept to read every snapshot at or above `oldest`, see
/// [`History::history`](super::super::History::history). `reading` says which rows on disk may be
/// left out. `layers` begin with the key of `after`.
pub(super) fn history(
    (reader, reading): (&Reader, Reading),
    (layers, erasures): (Vec<InMemory<'_>>, &[&Erasure]),
    oldest: Hlc,
    after: Option<(&Key, Timestamp)>,
    visit: &mut VersionVisitor<'_>,
) -> Result<(), StoreError> {
    // Whether an erasure deletes a key depends on its earlier versions.
    let start = after.map(|(key, at)| row_name(key.as_bytes(), if erasures.is_empty() { at } else { FRONT }));
    history_of(
        rows_behind(&reader.versions, start, reading)?,
        (layers, erasures),
        oldest,
        after,
        visit,
    )
}

/// The same with these rows of the disk.
pub(super) fn history_of(
    mut rows: Rows,
    (layers, erasures): (Vec<InMemory<'_>>, &[&Erasure]),
    oldest: Hlc,
    after: Option<(&Key, Timestamp)>,
    visit: &mut VersionVisitor<'_>,
) -> Result<(), StoreError> {
    let mut layers: Vec<_> = layers.into_iter().map(Iterator::peekable).collect();
    let mut versions: Vec<Version> = Vec::new();
    loop {
        let heads = layers.iter_mut().filter_map(|layer| Some(layer.peek()?.0));
        let Some(key) = heads.chain(rows.peek().map(Row::key)).min() else {
            return Ok(());
        };
        let key = Key::new(key);
        let passed = after.filter(|(after, _)| **after == key).map(|(_, passed)| passed);
        let mut kept = Kept {
            key: &key,
            oldest,
            base: None,
            visit: &mut *visit,
        };
        while let Some(row) = rows.peek().filter(|row| row.key() == key.as_bytes()) {
            versions.push(version_of(row));
            rows.advance()?;
        }
        for layer in &mut layers {
            while let Some((_, version)) = layer.next_if(|(name, _)| *name == key.as_bytes()) {
                versions.extend((Some(version.0) > passed || !erasures.is_empty()).then(|| owned(version)));
            }
        }
        // The newest version in a layer may also be on disk, above versions that only the layer
        // has.
        versions.sort_by_key(|(at, _)| *at);
        versions.dedup_by_key(|(at, _)| *at);
        add_deletions(erasures, &key, &mut versions);
        versions.retain(|(at, _)| Some(*at) > passed);
        let flow = versions.drain(..).try_for_each(|(at, value)| kept.add(at, value));
        if flow.is_break() || kept.end().is_break() {
            return Ok(());
        }
    }
}

/// Takes the versions of one key, ascending, and shows those that are kept.
struct Kept<'a, 'b> {
    key: &'a Key,
    oldest: Hlc,
    /// The newest version so far at or below the oldest snapshot, unless it is a deletion.
    base: Option<(Timestamp, Value)>,
    visit: &'a mut VersionVisitor<'b>,
}

impl Kept<'_, '_> {
    fn add(&mut self, at: Timestamp, value: Option<Value>) -> ControlFlow<()> {
        if at.hlc <= self.oldest {
            self.base = value.map(|value| (at, value));
            return ControlFlow::Continue(());
        }
        self.end()?;
        (self.visit)(self.key, at, value.as_ref())
    }

    /// Ends the versions at or below the oldest snapshot.
    fn end(&mut self) -> ControlFlow<()> {
        match self.base.take() {
            Some((at, value)) => (self.visit)(self.key, at, Some(&value)),
            None => ControlFlow::Continue(()),
        }
    }
}

/// All rows behind the one with this name, to be read once.
fn rows_behind(runs: &[Arc<Run>], name: Option<Vec<u8>>, reading: Reading) -> Result<Rows, StoreError> {
    let bounds = (name.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded);
    Rows::new(runs, &bounds, reading)
}

/// Shows the outcomes on disk, see [`History::settled`](super::super::History::settled).
pub(super) fn settled(
    reader: &Reader,
    after: Option<TransactionId>,
    visit: &mut OutcomeVisitor<'_>,
) -> Result<(), StoreError> {
    let after = after.map(|id| row_name(&outcome_key(id), Timestamp::last_at(Hlc::MAX)));
    let mut rows = rows_behind(&reader.outcomes, after, Reading::Streamed)?;
    while let Some(row) = rows.peek() {
        // A patch has deletions for outcomes that had expired.
        let found = row.value().map(|_| Settled::of_row(row, &reader.file)).transpose()?;
        if found.is_some_and(|Settled { id, ended }| visit(id, &ended).is_break()) {
            return Ok(());
        }
        rows.advance()?;
    }
    Ok(())
}

/// The outcome of `id` in these runs of outcomes.
pub(super) fn outcome((reader, runs): (&Reader, &[Arc<Run>]), id: TransactionId) -> Result<Option<Ended>, StoreError> {
    let key = outcome_key(id);
    let read = |row: Row<'_>| row.value().map(|_| Ok(Settled::of_row(row, &reader.file)?.ended));
    Run::find(runs, (&key, Timestamp::last_at(Hlc::MAX)), read)?
        .flatten()
        .transpose()
}
