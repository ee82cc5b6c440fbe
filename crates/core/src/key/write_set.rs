//! The writes of one transaction, in the order in which the journal, the digest and the store take
//! them.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::{fmt, iter, mem, slice, vec};

use bincode::de::Decoder;
use bincode::enc::Encoder;
use bincode::error::{DecodeError, EncodeError};

use super::sorting::ascending;
use super::{Key, KeyRange, Value};
use crate::encoding::{Decode, Encode};

/// A key with its new value; `None` deletes the key.
type Write = (Key, Option<Value>);

type Iter<'a> = iter::Map<slice::Iter<'a, Write>, fn(&Write) -> (&Key, &Option<Value>)>;

/// A map from keys to their new values, which is encoded like a `BTreeMap`. It is a sorted list,
/// because it is made once and then only walked, several times.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct WriteSet(Vec<Write>);

impl WriteSet {
    #[inline]
    pub const fn new() -> Self {
        Self(Vec::new())
    }

    /// Takes writes whose keys are known to ascend strictly.
    pub(crate) fn of_ascending(writes: Vec<Write>) -> Self {
        debug_assert!(writes.is_sorted_by(|(one, _), (next, _)| one < next));
        Self(writes)
    }

    #[inline]
    pub fn len(&self) -> usize {
        self.0.len()
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The writes, ascending.
    #[inline]
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = (&Key, &Option<Value>)> + Clone {
        self.0.iter().map(parts_of)
    }

    #[inline]
    pub fn keys(&self) -> impl DoubleEndedIterator<Item = &Key> + Clone {
        self.0.iter().map(|(key, _)| key)
    }

    /// The writes in a range, ascending.
    pub fn within(&self, range: &KeyRange) -> impl DoubleEndedIterator<Item = (&Key, &Option<Value>)> + use<'_> {
        let count_below = |key: &Key| self.position_of(key).unwrap_or_else(|position| position);
        let first = count_below(range.start());
        let end = range.end().map_or(self.len(), count_below);
        self.0[first..end.max(first)].iter().map(parts_of)
    }

    #[inline]
    pub fn get(&self, key: &Key) -> Option<&Option<Value>> {
        Some(&self.0[self.position_of(key).ok()?].1)
    }

    /// Returns the write that it replaces.
    ///
    /// *Cost*: all later writes are moved.
    pub fn insert(&mut self, key: Key, value: Option<Value>) -> Option<Option<Value>> {
        self.insert_at(self.position_of(&key), key, value)
    }

    /// *Cost*: all later writes are moved.
    pub fn remove(&mut self, key: &Key) -> Option<Option<Value>> {
        let position = self.position_of(key).ok()?;
        Some(self.0.remove(position).1)
    }

    pub fn retain(&mut self, is_kept: impl Fn(&Key) -> bool) {
        self.0.retain(|(key, _)| is_kept(key));
    }

    /// The position of `key`, or else the one at which it belongs. Keys mostly come in order.
    #[inline]
    pub(crate) fn position_of(&self, key: &Key) -> Result<usize, usize> {
        self.position_near(self.len().saturating_sub(1), key)
    }

    /// The same for a key that is likely to be the one at `near`, or to follow that directly.
    #[inline]
    pub(crate) fn position_near(&self, near: usize, key: &Key) -> Result<usize, usize> {
        let Some((before, [(known, _), behind @ ..])) = self.0.split_at_checked(near) else {
            return if self.is_empty() { Err(0) } else { search(&self.0, key) };
        };
        match known.cmp(key) {
            Ordering::Less if behind.is_empty() => Err(self.len()),
            Ordering::Less => search_from(&self.0, near + 1, key),
            Ordering::Equal => Ok(near),
            Ordering::Greater => search(before, key),
        }
    }

    #[inline]
    pub(crate) fn value_at(&self, position: usize) -> &Option<Value> {
        &self.0[position].1
    }

    /// Inserts a write, given what [`position_of`](Self::position_of) has returned for its key.
    #[inline(always)]
    pub(crate) fn insert_at(
        &mut self,
        position: Result<usize, usize>,
        key: Key,
        value: Option<Value>,
    ) -> Option<Option<Value>> {
        match position {
            Ok(position) => Some(mem::replace(&mut self.0[position].1, value)),
            Err(position) => {
                self.0.insert(position, (key, value));
                None
            }
        }
    }
}

#[inline(always)]
fn parts_of((key, value): &Write) -> (&Key, &Option<Value>) {
    (key, value)
}

#[inline(never)]
fn search(writes: &[Write], key: &Key) -> Result<usize, usize> {
    writes.binary_search_by(|(other, _)| other.cmp(key))
}

/// Searches for a key that lies behind all writes before `first`.
#[inline(never)]
fn search_from(writes: &[Write], first: usize, key: &Key) -> Result<usize, usize> {
    let later = first + 1;
    match writes[first].0.cmp(key) {
        Ordering::Greater => Err(first),
        Ordering::Equal => Ok(first),
        Ordering::Less => match search(&writes[later..], key) {
            Ok(position) => Ok(later + position),
            Err(position) => Err(later + position),
        },
    }
}

/// Of several writes of one key, the last one counts.
impl From<Vec<Write>> for WriteSet {
    fn from(mut writes: Vec<Write>) -> Self {
        if writes.is_sorted_by(|(one, _), (next, _)| one < next) {
            return Self(writes);
        }
        let positions = ascending(&Vec::from_iter(writes.iter().map(|(key, _)| key.as_bytes())));
        let mut sorted = Vec::from_iter(positions.map(|position| mem::take(&mut writes[position])));
        sorted.dedup_by(|later, earlier| {
            let is_same_key = later.0 == earlier.0;
            if is_same_key {
                mem::swap(later, earlier);
            }
            is_same_key
        });
        Self(sorted)
    }
}

impl<const N: usize> From<[Write; N]> for WriteSet {
    fn from(writes: [Write; N]) -> Self {
        Vec::from(writes).into()
    }
}

impl FromIterator<Write> for WriteSet {
    fn from_iter<I: IntoIterator<Item = Write>>(writes: I) -> Self {
        Vec::from_iter(writes).into()
    }
}

impl Extend<Write> for WriteSet {
    fn extend<I: IntoIterator<Item = Write>>(&mut self, writes: I) {
        let mut all = mem::take(&mut self.0);
        all.extend(writes);
        *self = all.into();
    }
}

impl From<WriteSet> for BTreeMap<Key, Option<Value>> {
    fn from(writes: WriteSet) -> Self {
        Self::from_iter(writes.0)
    }
}

impl IntoIterator for WriteSet {
    type Item = Write;
    type IntoIter = vec::IntoIter<Write>;

    #[inline]
    fn into_iter(self) -> Self::IntoIter {
        self.0.into_iter()
    }
}

impl<'a> IntoIterator for &'a WriteSet {
    type Item = (&'a Key, &'a Option<Value>);
    type IntoIter = Iter<'a>;

    #[inline]
    fn into_iter(self) -> Iter<'a> {
        self.0.iter().map(parts_of)
    }
}

impl fmt::Debug for WriteSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.iter()).finish()
    }
}

impl Encode for WriteSet {
    fn encode<E: Encoder>(&self, encoder: &mut E) -> Result<(), EncodeError> {
        self.0.encode(encoder)
    }
}

impl<Context> Decode<Context> for WriteSet {
    fn decode<D: Decoder<Context = Context>>(decoder: &mut D) -> Result<Self, DecodeError> {
        Vec::<Write>::decode(decoder).map(Self::from)
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    fn key() -> impl Strategy<Value = Key> {
        vec(0..3_u8, 0..4).prop_map(Key::new)
    }

    fn writes() -> impl Strategy<Value = Vec<Write>> {
        let value = proptest::option::of(any::<[u8; 1]>().prop_map(Value::new));
        vec((key(), value), 0..30)
    }

    proptest! {
        #[test]
        fn it_behaves_and_is_encoded_like_a_tree(first in writes(), more in writes(), start in key(), end in key()) {
            let (mut set, mut tree) = (WriteSet::from(first.clone()), BTreeMap::from_iter(first));
            set.extend(more.clone());
            tree.extend(more);
            prop_assert_eq!(set.remove(&start), tree.remove(&start));
            prop_assert_eq!(set.insert(end.clone(), None), tree.insert(end.clone(), None));
            prop_assert!(set.iter().eq(&tree));
            prop_assert!(tree.iter().all(|(key, value)| set.get(key) == Some(value)));
            for (near, key) in (0..set.len() + 2).flat_map(|near| [(near, &start), (near, &end)]) {
                prop_assert_eq!(set.position_near(near, key), search(&set.0, key));
            }
            let range = KeyRange::new(start, end);
            prop_assert!(set.within(&range).eq(tree.iter().filter(|(key, _)| range.contains(key))));

            let config = bincode::config::standard();
            let bytes = bincode::encode_to_vec(&tree, config).unwrap();
            prop_assert_eq!(&bincode::encode_to_vec(&set, config).unwrap(), &bytes);
            prop_assert_eq!(bincode::decode_from_slice::<WriteSet, _>(&bytes, config).unwrap().0, set);
        }
    }
}
