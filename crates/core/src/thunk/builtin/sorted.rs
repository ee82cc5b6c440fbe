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

#[inline]
fn common_prefix(one: &[u8], other: &[u8]) -> usize {
    let mut common = 0;
    for (one, other) in one.as_chunks::<8>().0.iter().zip(other.as_chunks::<8>().0) {
        let differences = u64::from_le_bytes(*one) ^ u64::from_le_bytes(*other);
        if differences != 0 {
            return common + differences.trailing_zeros() as usize / 8;
        }
        common += 8;
    }
    let rest = one[common..].iter().zip(&other[common..]);
    common + rest.take_while(|(one, other)| one == other).count()
}

#[inline]
fn common_suffix(mut one: &[u8], mut other: &[u8]) -> usize {
    let length = one.len();
    while let (Some((rest, word)), Some((other_rest, other_word))) = (one.split_last_chunk(), other.split_last_chunk())
    {
        let differences = u64::from_le_bytes(*word) ^ u64::from_le_bytes(*other_word);
        if differences != 0 {
            return length - one.len() + differences.leading_zeros() as usize / 8;
        }
        (one, other) = (rest, other_rest);
    }
    let rest = one.iter().rev().zip(other.iter().rev());
    length - one.len() + rest.take_while(|(one, other)| one == other).count()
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
    pub fn for_each(&self, mut visit: impl FnMut(&[u8], Option<&[u8]>) -> Result<(), Abort>) -> Result<u64, Abort> {
        let mut reader = Reader {
            rest: self.0.as_bytes(),
            ..Reader::default()
        };
        while !reader.rest.is_empty() {
            let has_value = reader.advance().map_err(|why| malformed(reader.count, why))?;
            visit(&reader.key, has_value.then_some(&reader.last_value[..]))?;
        }
        Ok(reader.count)
    }
}

#[cold]
fn malformed(index: u64, why: &str) -> Abort {
    Abort::Malformed(format!("entry {index} of a sorted batch {why}"))
}

#[derive(Default)]
struct Reader<'a> {
    rest: &'a [u8],
    key: Vec<u8>,
    last_value: Vec<u8>,
    /// Memory for the next value.
    spare: Vec<u8>,
    count: u64,
    /// The bytes of the keys and values so far. A few bytes can repeat a large value, and a visit
    /// that passes over an entry is charged nothing for it.
    bytes: u64,
}

const IS_CUT: &str = "is cut short";
const SHARES_TOO_MUCH: &str = "repeats more bytes than the entry before has";

impl<'a> Reader<'a> {
    /// Goes to the next key, and returns whether it has a value.
    #[inline(always)]
    fn advance(&mut self) -> Result<bool, &'static str> {
        let shared = self.number()?;
        let length = self.number()?;
        let rest = self.take(length)?;
        let rest_before = self.key.get(shared..).ok_or(SHARES_TOO_MUCH)?;
        // The first byte decides, unless the writer has shared less than it could.
        if rest.first() <= rest_before.first() && self.count > 0 && rest <= rest_before {
            return Err("has a key that is not above the one before");
        }
        self.key.truncate(shared);
        self.key.extend_from_slice(rest);
        self.bytes += self.key.len() as u64;

        let beginning_bytes = self.number()?.checked_sub(1);
        if let Some(length) = beginning_bytes {
            self.read_value(length)?;
            self.bytes += self.last_value.len() as u64;
        }
        if self.bytes > EVALUATION_COST_MAX {
            return Err("exceeds the bytes that a transaction may touch");
        }
        self.count += 1;
        Ok(beginning_bytes.is_some())
    }

    #[inline(always)]
    fn read_value(&mut self, length: usize) -> Result<(), &'static str> {
        let beginning = self.take(length)?;
        let shared = self.number()?;
        let start = self.last_value.len().checked_sub(shared).ok_or(SHARES_TOO_MUCH)?;
        if start == length {
            self.last_value[..start].copy_from_slice(beginning);
            return Ok(());
        }
        self.spare.clear();
        self.spare.extend_from_slice(beginning);
        self.spare.extend_from_slice(&self.last_value[start..]);
        std::mem::swap(&mut self.last_value, &mut self.spare);
        Ok(())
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
            entries.push((Key::new(key), value.map(Value::new)));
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
