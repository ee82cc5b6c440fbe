//! A batch of a restore or an import: entries with ascending keys, compressed into one buffer.
//!
//! Neighbouring keys begin alike, and the values of a table end alike, with their annex. An entry
//! leaves out what it has in common with the one before, which saves most of what LZ4 would, for a
//! tenth of its work. Records of level 7 hold this format:
//!
//! ```text
//! number   bytes with which the key begins like the one before
//! number   bytes in the rest of the key, which follows
//! number   0 for a deletion, which ends here; otherwise 1 + the bytes of the value's beginning
//! bytes    that beginning
//! number   bytes with which the value ends like the last one before
//! ```
//!
//! Numbers are unsigned LEB128 of at most four bytes.

use serde::{Deserialize, Serialize};

use crate::key::{Key, Value};
use crate::limits::EVALUATION_COST_MAX;
use crate::transaction::Abort;

/// The buffer, which may come from anybody, and is checked as it is read.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(transparent)]
pub struct SortedBatch(Value);

/// Makes a [`SortedBatch`].
#[derive(Debug, Default)]
pub struct BatchWriter {
    buffer: Vec<u8>,
    last_key: Vec<u8>,
    last_value: Vec<u8>,
    count: usize,
    bytes: usize,
}

impl BatchWriter {
    /// Adds an entry, or a deletion. Unless keys ascend, the batch's transaction aborts.
    pub fn push(&mut self, key: &[u8], value: Option<&[u8]>) {
        let shared = common_prefix(key, &self.last_key);
        self.put_number(shared);
        self.put_number(key.len() - shared);
        self.buffer.extend_from_slice(&key[shared..]);
        self.last_key.clear();
        self.last_key.extend_from_slice(key);
        self.count += 1;
        self.bytes += key.len();

        let Some(value) = value else {
            return self.put_number(0);
        };
        let shared = common_suffix(value, &self.last_value);
        let beginning = &value[..value.len() - shared];
        self.put_number(1 + beginning.len());
        self.buffer.extend_from_slice(beginning);
        self.put_number(shared);
        self.last_value.clear();
        self.last_value.extend_from_slice(value);
        self.bytes += value.len();
    }

    /// How many entries it has.
    pub fn count(&self) -> usize {
        self.count
    }

    /// The bytes of their keys and values, before compression.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    pub fn finish(self) -> SortedBatch {
        SortedBatch(Value::new(self.buffer))
    }

    #[inline]
    fn put_number(&mut self, mut number: usize) {
        while number >= 0x80 {
            self.buffer.push(number as u8 | 0x80);
            number >>= 7;
        }
        self.buffer.push(number as u8);
    }
}

fn common_prefix(one: &[u8], other: &[u8]) -> usize {
    let words = one.as_chunks::<8>().0.iter().zip(other.as_chunks::<8>().0);
    let whole = 8 * words.take_while(|(one, other)| one == other).count();
    let rest = one[whole..].iter().zip(&other[whole..]);
    whole + rest.take_while(|(one, other)| one == other).count()
}

fn common_suffix(one: &[u8], other: &[u8]) -> usize {
    let words = one.as_rchunks::<8>().1.iter().rev();
    let words = words.zip(other.as_rchunks::<8>().1.iter().rev());
    let whole = 8 * words.take_while(|(one, other)| one == other).count();
    let rest = one[..one.len() - whole].iter().rev();
    let rest = rest.zip(other[..other.len() - whole].iter().rev());
    whole + rest.take_while(|(one, other)| one == other).count()
}

impl SortedBatch {
    /// The batch of these entries. Of several with one key, the last one counts.
    pub fn of(entries: &[(Key, Value)]) -> Self {
        let mut sorted = Vec::from_iter(entries.iter().rev());
        sorted.sort_by(|(one, _), (other, _)| one.cmp(other));
        sorted.dedup_by(|(one, _), (other, _)| one == other);
        let mut writer = BatchWriter::default();
        for (key, value) in sorted {
            writer.push(key.as_bytes(), Some(value.as_bytes()));
        }
        writer.finish()
    }

    /// Visits the entries in order, and returns how many there are.
    ///
    /// # Errors
    ///
    /// The buffer is malformed from some entry on, or a visit fails.
    #[inline]
    pub fn for_each(&self, mut visit: impl FnMut(&Key, Option<Value>) -> Result<(), Abort>) -> Result<u64, Abort> {
        let mut reader = Reader {
            rest: self.0.as_bytes(),
            key: Key::default(),
            last_value: Value::default(),
            count: 0,
            bytes: 0,
        };
        while !reader.rest.is_empty() {
            let value = reader.advance().map_err(|why| malformed(reader.count, why))?;
            visit(&reader.key, value)?;
        }
        Ok(reader.count)
    }
}

#[cold]
fn malformed(index: u64, why: &str) -> Abort {
    Abort::Malformed(format!("entry {index} of a sorted batch {why}"))
}

struct Reader<'a> {
    rest: &'a [u8],
    key: Key,
    last_value: Value,
    count: u64,
    /// The bytes of the keys and values so far. A few bytes can repeat a large value, and a visit
    /// that passes over an entry is charged nothing for it.
    bytes: u64,
}

const IS_CUT: &str = "is cut short";
const SHARES_TOO_MUCH: &str = "repeats more bytes than the entry before has";

impl<'a> Reader<'a> {
    /// Goes to the next key, and returns its value.
    #[inline]
    fn advance(&mut self) -> Result<Option<Value>, &'static str> {
        let shared = self.number()?;
        let length = self.number()?;
        let rest = self.take(length)?;
        let (prefix, rest_before) = self.key.as_bytes().split_at_checked(shared).ok_or(SHARES_TOO_MUCH)?;
        if self.count > 0 && rest <= rest_before {
            return Err("has a key that is not above the one before");
        }
        self.key = Key::joined([prefix, rest]);

        let value = match self.number()?.checked_sub(1) {
            Some(length) => Some(self.value(length)?),
            None => None,
        };
        self.bytes += (self.key.len() + value.as_ref().map_or(0, Value::len)) as u64;
        if self.bytes > EVALUATION_COST_MAX {
            return Err("exceeds the bytes that a transaction may touch");
        }
        self.count += 1;
        Ok(value)
    }

    #[inline]
    fn value(&mut self, length: usize) -> Result<Value, &'static str> {
        let beginning = self.take(length)?;
        let shared = self.number()?;
        let last = self.last_value.as_bytes();
        let start = last.len().checked_sub(shared).ok_or(SHARES_TOO_MUCH)?;
        self.last_value = Value::joined([beginning, &last[start..]]);
        Ok(self.last_value.clone())
    }

    #[inline]
    fn take(&mut self, length: usize) -> Result<&'a [u8], &'static str> {
        self.rest.split_off(..length).ok_or(IS_CUT)
    }

    #[inline]
    fn number(&mut self) -> Result<usize, &'static str> {
        let mut number = 0;
        for shift in [0, 7, 14, 21] {
            let byte = *self.rest.split_off_first().ok_or(IS_CUT)?;
            number |= usize::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Ok(number);
            }
        }
        Err("has a length of more than four bytes")
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::collection::{btree_map, vec};
    use proptest::prelude::*;

    use super::*;

    fn entries_of(batch: &SortedBatch) -> Result<Vec<(Key, Option<Value>)>, Abort> {
        let mut entries = Vec::new();
        let count = batch.for_each(|key, value| {
            entries.push((key.clone(), value));
            Ok(())
        })?;
        assert_eq!(count, entries.len() as u64);
        Ok(entries)
    }

    /// Mostly zeros, so that neighbours have much in common.
    fn bytes(length_max: usize) -> impl Strategy<Value = Vec<u8>> {
        vec(prop_oneof![20 => Just(0), 1 => any::<u8>()], 0..length_max)
    }

    proptest! {
        #[test]
        fn a_batch_gives_back_its_entries(entries in btree_map(bytes(40), proptest::option::of(bytes(200)), 0..12)) {
            let mut writer = BatchWriter::default();
            entries.iter().for_each(|(key, value)| writer.push(key, value.as_deref()));
            let expected = Vec::from_iter(entries.iter().map(|(key, value)| (Key::new(key), value.as_ref().map(Value::new))));
            prop_assert_eq!(entries_of(&writer.finish()), Ok(expected));
        }

        #[test]
        fn the_last_of_equal_keys_counts(entries in vec((0..6_u8, any::<u8>()), 0..30)) {
            let entries = Vec::from_iter(entries.into_iter().map(|(key, value)| (Key::new([key]), Value::new([value]))));
            let expected = BTreeMap::from_iter(entries.iter().map(|(key, value)| (key.clone(), Some(value.clone()))));
            prop_assert_eq!(entries_of(&SortedBatch::of(&entries)), Ok(Vec::from_iter(expected)));
        }

        #[test]
        fn any_bytes_are_refused_or_have_ascending_keys(buffer in vec(prop_oneof![9 => 0..3_u8, 1 => any::<u8>()], 0..24)) {
            match entries_of(&SortedBatch(Value::new(buffer))) {
                Ok(entries) => prop_assert!(entries.is_sorted_by(|one, next| one.0 < next.0)),
                Err(abort) => prop_assert!(matches!(abort, Abort::Malformed(_))),
            }
        }
    }

    #[test]
    fn the_bytes_of_a_batch_stay_as_they_are() {
        let mut writer = BatchWriter::default();
        writer.push(b"ab", Some(b"1xy"));
        writer.push(b"ac", None);
        writer.push(b"acd", Some(b"22xy"));
        let expected = b"\x00\x02ab\x041xy\x00\x01\x01c\x00\x02\x01d\x0322\x02";
        assert_eq!(writer.finish().0.as_bytes(), expected);
    }

    #[test]
    fn keys_that_do_not_ascend_are_refused() {
        for second in [&b"bb"[..], b"b", b"ba", b"a", b""] {
            let mut writer = BatchWriter::default();
            writer.push(b"bb", None);
            writer.push(second, None);
            let abort = entries_of(&writer.finish()).unwrap_err();
            assert!(abort.to_string().contains("not above the one before"), "{abort}");
        }
    }

    #[test]
    fn a_few_bytes_cannot_repeat_a_large_value_without_end() {
        let (mut writer, large) = (BatchWriter::default(), vec![7; 1 << 20]);
        (0..20).for_each(|key| writer.push(&[key], Some(&large)));
        let batch = writer.finish();
        assert!(batch.0.len() < large.len() + 200);
        let abort = batch.for_each(|_, _| Ok(())).unwrap_err();
        assert!(abort.to_string().contains("entry 15 "), "{abort}");
    }
}
