//! Gathers the many writes of a pass over a table, and hands them to the evaluation in one piece.
//!
//! One by one, each key and value would be allocated, checked and hashed. Here the checks are made
//! once for each table, and the bytes share a few buffers. It is a shortcut: the writes and the
//! cost are the same without it, provided that the pass reads no key that it has gathered.

use std::ops::Range;
use std::sync::Arc;

use ahash::RandomState;
use indexmap::IndexSet;
use xxhash_rust::xxh3::xxh3_64;

use super::Evaluation;
use crate::codec::{is_same_name, table_in, takes_shortcuts};
use crate::key::{Key, KeyRange, Value, ascending};
use crate::limits::{ACCESS_COST, KEY_BYTES_MAX};
use crate::record::Rules;
use crate::thunk::access::{Access, Touch};
use crate::thunk::job::OWN_PREFIX;
use crate::thunk::view::Portion;
use crate::transaction::{Abort, Versioned};

/// A key or a value keeps about so many bytes alive. No longer value is gathered.
const BUFFER_BYTES: usize = 16 << 10;

/// Each write searches the tables, and the raw keys of a restore may all seem to have their own.
const TABLES_MAX: usize = 32;

/// Writes that the evaluation has paid for, and does not see yet. The default gathers none.
#[derive(Default)]
pub(crate) struct Gathered {
    is_open: bool,
    tables: Vec<TableWrites>,
    /// The hashes of the keys that were read in order to be written.
    read: IndexSet<u64, RandomState>,
}

#[derive(Default)]
struct TableWrites {
    /// What the keys of the table or index begin with.
    prefix: Vec<u8>,
    /// Whether each write needs checks or entries of its own, and so is not gathered.
    is_exempt: bool,
    keys: Vec<u8>,
    values: Vec<u8>,
    /// Where each key and its value lie in those bytes.
    writes: Vec<(Range<usize>, Option<Range<usize>>)>,
}

impl Evaluation<'_> {
    /// Begins to gather, if this transaction may write everything and undoes no write.
    pub(crate) fn gathering(&self) -> Gathered {
        let may_write_all = match &self.access {
            Access::Within([allowed], None) => allowed.is_everything(),
            access => matches!(access, Access::Noted(_)),
        };
        let is_unchecked = may_write_all && self.locks.is_none() && self.inherited.is_none() && !self.has_groups();
        Gathered {
            is_open: is_unchecked && !self.is_nested() && self.rules >= Rules::Level7 && takes_shortcuts(),
            ..Gathered::default()
        }
    }

    /// Whether the present code runs within other code, which may have written before it.
    pub(crate) fn is_nested(&self) -> bool {
        self.calls > 0
    }

    /// Writes or deletes a key of a table, perhaps not before
    /// [`write_gathered`](Self::write_gathered).
    pub(crate) fn gather(&mut self, gathered: &mut Gathered, key: &[u8], value: Option<&[u8]>) -> Result<(), Abort> {
        let value_bytes = value.map_or(0, <[u8]>::len);
        if key.len() > KEY_BYTES_MAX || value_bytes > BUFFER_BYTES {
            self.write_gathered(gathered)?;
        }
        let Some(table) = self.table_of(gathered, key) else {
            return match value {
                Some(value) => self.put_in_table(&Key::new(key), Value::new(value)),
                None => self.delete_in_table(&Key::new(key)),
            };
        };
        if value.is_some() {
            self.await_deletion(key)?;
        }
        self.charge(ACCESS_COST + key.len() + value_bytes)?;
        let value = value.map(|value| append(&mut table.values, value));
        table.writes.push((append(&mut table.keys, key), value));
        Ok(())
    }

    /// Returns `None` if `key` must be written at once.
    #[inline]
    fn table_of<'g>(&mut self, gathered: &'g mut Gathered, key: &[u8]) -> Option<&'g mut TableWrites> {
        if !gathered.is_open {
            return None;
        }
        let has_key = |table: &TableWrites| {
            let start = key.get(..table.prefix.len());
            start.is_some_and(|start| is_same_name(start, &table.prefix))
        };
        let position = match gathered.tables.iter().position(has_key) {
            Some(position) => position,
            None if gathered.tables.len() == TABLES_MAX => return None,
            None => {
                gathered.tables.push(self.begin_table(key)?);
                gathered.tables.len() - 1
            }
        };
        Some(&mut gathered.tables[position]).filter(|table| !table.is_exempt)
    }

    #[cold]
    fn begin_table(&mut self, key: &[u8]) -> Option<TableWrites> {
        let name = table_in(key)?;
        Some(TableWrites {
            prefix: key[..=name.len()].to_vec(),
            is_exempt: name.starts_with(OWN_PREFIX) || self.may_keep_history(key),
            ..TableWrites::default()
        })
    }

    /// Like [`get`](Self::get), in a table whose keys are gathered only after such a read.
    pub(crate) fn get_before_gathering(&mut self, gathered: &mut Gathered, key: &Key) -> Result<Option<Value>, Abort> {
        if gathered.is_open && !gathered.read.insert(xxh3_64(key.as_bytes())) {
            self.write_gathered(gathered)?;
        }
        self.get(key)
    }

    /// The value at `key` before this transaction, whatever that has written or gathered.
    pub(crate) fn get_stored(&mut self, key: &Key) -> Result<Option<Value>, Abort> {
        self.check(Touch::Reads(key))?;
        Ok(self.stored(key)?.map(|found| found.value))
    }

    /// Like [`portion`](Self::portion), for entries that will hardly be read again.
    pub(crate) fn portion_once(&mut self, range: &KeyRange, portion: Portion) -> Result<Vec<(Key, Versioned)>, Abort> {
        let keeps_scans = std::mem::replace(&mut self.view.keeps_scans, false);
        let found = self.portion(range, portion);
        self.view.keeps_scans = keeps_scans;
        found
    }

    /// Makes the gathered writes visible. Later ones are written at once, because joining them with
    /// the others again and again would take quadratic time.
    pub(crate) fn write_gathered(&mut self, gathered: &mut Gathered) -> Result<(), Abort> {
        gathered.is_open = false;
        if gathered.tables.is_empty() {
            return Ok(());
        }
        let mut tables = std::mem::take(&mut gathered.tables);
        let mut writes = Vec::with_capacity(tables.iter().map(|table| table.writes.len()).sum());
        while let Some(first) = (0..tables.len()).min_by_key(|position| &tables[*position].prefix) {
            tables.swap_remove(first).append_sorted(&mut writes);
        }
        if matches!(self.access, Access::Noted(_)) {
            writes.iter().try_for_each(|(key, _)| self.check(Touch::Writes(key)))?;
        }
        self.writes.insert_all(writes);
        Ok(())
    }
}

#[inline]
fn append(all: &mut Vec<u8>, bytes: &[u8]) -> Range<usize> {
    let start = all.len();
    all.extend_from_slice(bytes);
    start..all.len()
}

impl TableWrites {
    /// Writes of the same key keep their order.
    fn append_sorted(self, sorted: &mut Vec<(Key, Option<Value>)>) {
        let without_prefix = |key: &Range<usize>| &self.keys[key.start + self.prefix.len()..key.end];
        let ranked = Vec::from_iter(self.writes.iter().map(|(key, _)| without_prefix(key)));
        let keys = Buffers::of(&self.keys, self.writes.iter().map(|(key, _)| key));
        let values = Buffers::of(&self.values, self.writes.iter().filter_map(|(_, value)| value.as_ref()));
        sorted.extend(ascending(&ranked).map(|position| {
            let (key, value) = &self.writes[position];
            let value = value.as_ref().map(|value| values.part(value, Value::within));
            (keys.part(key, Key::within), value)
        }));
    }
}

/// Byte strings in buffers that begin at the multiples of [`BUFFER_BYTES`]. They overlap by the
/// longest string, so each string lies whole in the buffer of its start.
struct Buffers(Vec<Arc<[u8]>>);

impl Buffers {
    fn of<'a>(bytes: &[u8], strings: impl Iterator<Item = &'a Range<usize>>) -> Self {
        let longest = strings.map(|string| string.end - string.start).max().unwrap_or(0);
        let buffer_from = |start: usize| Arc::from(&bytes[start..bytes.len().min(start + BUFFER_BYTES + longest)]);
        Self((0..=bytes.len()).step_by(BUFFER_BYTES).map(buffer_from).collect())
    }

    #[inline(always)]
    fn part<T>(&self, string: &Range<usize>, within: impl Fn(&Arc<[u8]>, Range<usize>) -> T) -> T {
        let start = string.start % BUFFER_BYTES;
        within(
            &self.0[string.start / BUFFER_BYTES],
            start..start + (string.end - string.start),
        )
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;
    use crate::codec::without_shortcuts;
    use crate::id::TransactionId;
    use crate::key::{Direction, WriteSet};
    use crate::thunk::cost::Metered;
    use crate::thunk::invocation::Invocation;
    use crate::thunk::view::View;
    use crate::time::at;
    use crate::transaction::ThunkId;

    struct Empty;

    impl View for Empty {
        fn get(&self, _: &Key) -> Option<Versioned> {
            None
        }

        fn scan(&self, _: &KeyRange, _: Portion, _: Direction) -> Vec<(Key, Versioned)> {
            Vec::new()
        }
    }

    type Write = (Vec<u8>, Option<Vec<u8>>);

    /// Keys are often equal, and a few of them fill a buffer.
    fn write() -> impl Strategy<Value = Write> {
        let table = proptest::sample::select(&["a\0", "a.b\0", "unique\0", "~plimsoll.own\0", "raw"][..]);
        let length =
            |rare| prop_oneof![400 => 0..3_usize, 400 => 29..31_usize, 200 => Just(4_000_usize), 1 => Just(rare)];
        let key = (table, 0..8_u8, length(KEY_BYTES_MAX));
        let key = key.prop_map(|(table, byte, length)| [table.as_bytes(), &vec![byte; length]].concat());
        let value = (any::<u8>(), length(BUFFER_BYTES + 1)).prop_map(|(byte, length)| vec![byte; length]);
        (key, proptest::option::of(value))
    }

    /// What was read, what was written, and the cost.
    fn evaluate(earlier: &[Write], later: &[Write]) -> (Vec<Option<Value>>, Result<WriteSet, Abort>, u64) {
        let invocation = Invocation {
            id: TransactionId::from_u128(1),
            thunk: &ThunkId {
                name: "pass".into(),
                version: 1,
            },
            arguments: &Value::default(),
            now: at(1),
            rules: Rules::Level7,
            cost: 0,
            run: None,
            next_batch: None,
            is_marked: false,
            is_tentative: false,
            seed: None,
            repetitions: 0,
            header: None,
        };
        let everything = [KeyRange::from(Key::default())];
        let mut evaluation = Evaluation::of(&invocation, Access::Within(&everything, None), Metered::new(&Empty, 0));
        let mut read = Vec::new();
        let ended = evaluation.with_privilege(true, |evaluation| {
            for (key, value) in earlier {
                evaluation.gather(&mut Gathered::default(), key, value.as_deref())?;
            }
            let mut gathered = evaluation.gathering();
            assert_eq!(gathered.is_open, takes_shortcuts());
            for (key, value) in later {
                if key.starts_with(b"unique") {
                    read.push(evaluation.get_before_gathering(&mut gathered, &Key::new(key))?);
                }
                evaluation.gather(&mut gathered, key, value.as_deref())?;
            }
            evaluation.write_gathered(&mut gathered)
        });
        (read, ended.and_then(|()| evaluation.take_writes()), evaluation.cost())
    }

    proptest! {
        #[test]
        fn gathered_writes_are_and_cost_the_same_as_single_ones(
            earlier in vec(write(), 0..6),
            later in vec(write(), 0..120),
        ) {
            let gathered = evaluate(&earlier, &later);
            let _general = without_shortcuts();
            prop_assert!(gathered == evaluate(&earlier, &later));
        }
    }

    #[test]
    fn strings_that_reach_into_the_next_buffer_are_whole() {
        let write = |number: u8| ([&b"a\0"[..], &[!number; 1_022]].concat(), Some(vec![number; 1_000]));
        let writes = Vec::from_iter((0..64).map(write));
        let expected = writes
            .iter()
            .map(|(key, value)| (Key::new(key), value.as_ref().map(Value::new)));
        assert!(evaluate(&[], &writes).1 == Ok(expected.collect()));
    }
}
