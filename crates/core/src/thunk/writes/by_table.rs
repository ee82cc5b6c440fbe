//! Many writes whose keys do not ascend as a whole.
//!
//! Those of one table often do, as when rows are written together with their entries. So each table
//! has a part of its own, and only the parts whose keys came out of order are sorted in the end.

use std::cell::{Cell, OnceCell};
use std::mem;

use ahash::RandomState;
use indexmap::IndexMap;

use super::sorted::Sorted;
use crate::codec::{is_same_name, table_in};
use crate::key::{Key, KeyRange, Value, WriteSet};

/// Each access looks through the tables, so the keys of further ones share a part.
const TABLES_MAX: usize = 12;

type Hashed = IndexMap<Key, Option<Value>, RandomState>;

#[derive(Default)]
pub(super) struct ByTable {
    /// The tables of the first writes, ascending by name.
    tables: Vec<(Box<[u8]>, Part)>,
    others: Part,
    /// The range of the last scan, in which no write lay at that time.
    unwritten: Option<KeyRange>,
}

enum Part {
    Sorted(Sorted),
    Unordered(Unordered),
}

/// The entries of a plain index are hardly ever read, so writes are only logged until one is.
#[derive(Default)]
struct Unordered {
    /// Empty once they are hashed. Of several writes of one key, the last one counts.
    logged: Cell<Vec<(Key, Option<Value>)>>,
    hashed: OnceCell<Hashed>,
    /// How many of the first writes are known to lie outside the range of the last scan.
    examined: Cell<usize>,
}

impl Default for Part {
    fn default() -> Self {
        Self::Sorted(Sorted::default())
    }
}

impl From<WriteSet> for ByTable {
    fn from(writes: WriteSet) -> Self {
        let mut all = Self::default();
        for (key, value) in writes {
            // The first key of a table decides, so none of its keys can be among the others.
            if all.tables.len() < TABLES_MAX
                && (all.tables.last()).is_none_or(|(name, _)| !is_of(name, key.as_bytes()))
                && let Some(name) = table_in(key.as_bytes())
            {
                all.tables.push((name.as_bytes().into(), Part::default()));
            }
            all.put(key, value);
        }
        all
    }
}

impl ByTable {
    #[inline(never)]
    pub(super) fn get(&self, key: &Key) -> Option<&Option<Value>> {
        let bytes = key.as_bytes();
        let table = self.tables.iter().find(|(name, _)| is_of(name, bytes));
        match table.map_or(&self.others, |(_, part)| part) {
            Part::Sorted(sorted) => sorted.get(key),
            Part::Unordered(unordered) => unordered.hashed().get(key),
        }
    }

    /// Returns the write that it replaces.
    #[inline(never)]
    pub(super) fn insert(&mut self, key: Key, value: Option<Value>) -> Option<Option<Value>> {
        let part = self.part_of(&key);
        if let Part::Sorted(sorted) = part
            && let Some(position) = sorted.position_for(&key)
        {
            return sorted.insert_at(position, key, value);
        }
        part.unordered().hashed_mut().insert(key, value)
    }

    /// The same for a caller that does not ask what it replaces.
    #[inline(never)]
    pub(super) fn put(&mut self, key: Key, value: Option<Value>) {
        let part = self.part_of(&key);
        if let Part::Sorted(sorted) = part
            && let Some(position) = sorted.position_for(&key)
        {
            sorted.insert_at(position, key, value);
            return;
        }
        let unordered = part.unordered();
        match unordered.hashed.get_mut() {
            Some(hashed) => drop(hashed.insert(key, value)),
            None => unordered.logged.get_mut().push((key, value)),
        }
    }

    #[inline(always)]
    fn part_of(&mut self, key: &Key) -> &mut Part {
        let bytes = key.as_bytes();
        let table = self.tables.iter_mut().find(|(name, _)| is_of(name, bytes));
        table.map_or(&mut self.others, |(_, part)| part)
    }

    /// Whether no write lies in `range`, if looking at each write once in all can tell. A pass over
    /// a table scans ever smaller ranges ahead of its writes, and so never needs their order.
    pub(super) fn is_known_to_lack(&mut self, range: &KeyRange) -> bool {
        if self.unwritten.as_ref().is_some_and(|last| !last.covers(range)) {
            return false;
        }
        self.unwritten = Some(range.clone());
        self.others.lacks(range) && self.tables.iter_mut().all(|(_, part)| part.lacks(range))
    }

    pub(super) fn into_sorted(self) -> WriteSet {
        let tables = Vec::from_iter(self.tables.into_iter().map(|(name, part)| (name, part.into_sorted())));
        let others = self.others.into_sorted();
        if tables.is_empty() {
            return others;
        }
        let in_tables: usize = tables.iter().map(|(_, writes)| writes.len()).sum();
        let mut all = Vec::with_capacity(in_tables + others.len());
        let mut others = others.into_iter().peekable();
        for (name, writes) in tables {
            // The least key of a table directly follows its name.
            while let Some(write) = others.next_if(|(key, _)| *key.as_bytes() <= *name) {
                all.push(write);
            }
            all.extend(writes);
        }
        all.extend(others);
        WriteSet::of_ascending(all)
    }
}

#[inline(always)]
fn is_of(table: &[u8], key: &[u8]) -> bool {
    matches!(key.split_at_checked(table.len()), Some((name, [0, ..])) if is_same_name(name, table))
}

impl Part {
    /// Gives up the order, if it still has one.
    #[inline]
    fn unordered(&mut self) -> &mut Unordered {
        if let Self::Sorted(_) = self {
            self.give_up_order();
        }
        match self {
            Self::Unordered(unordered) => unordered,
            Self::Sorted(_) => unreachable!("the order was just given up"),
        }
    }

    #[cold]
    fn give_up_order(&mut self) {
        let logged = Cell::new(Vec::from_iter(mem::take(self).into_sorted()));
        *self = Self::Unordered(Unordered {
            logged,
            ..Unordered::default()
        });
    }

    /// `range` must lie within those of all earlier calls, which must have returned `true`.
    fn lacks(&mut self, range: &KeyRange) -> bool {
        let unordered = match self {
            Self::Sorted(sorted) => return sorted.writes.within(range).next().is_none(),
            Self::Unordered(unordered) => unordered,
        };
        if let Some(hashed) = unordered.hashed.get() {
            let examined = unordered.examined.replace(hashed.len());
            return !hashed[examined..].keys().any(|key| range.contains(key));
        }
        let logged = unordered.logged.get_mut();
        let examined = unordered.examined.replace(logged.len());
        !logged[examined..].iter().any(|(key, _)| range.contains(key))
    }

    fn into_sorted(self) -> WriteSet {
        match self {
            Self::Sorted(sorted) => sorted.writes,
            Self::Unordered(Unordered { logged, hashed, .. }) => match hashed.into_inner() {
                Some(hashed) => WriteSet::from_iter(hashed),
                None => WriteSet::from(logged.into_inner()),
            },
        }
    }
}

impl Unordered {
    #[inline]
    fn hashed(&self) -> &Hashed {
        self.hashed.get_or_init(|| {
            // Repeated keys drop out, which moves the later ones.
            self.examined.set(0);
            Hashed::from_iter(self.logged.take())
        })
    }

    #[inline]
    fn hashed_mut(&mut self) -> &mut Hashed {
        self.hashed();
        self.hashed.get_mut().expect("they were just hashed")
    }
}
