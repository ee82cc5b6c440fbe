//! Ranges of keys.

use std::fmt;

use bincode::de::Decoder;
use bincode::enc::Encoder;
use bincode::error::{DecodeError, EncodeError};
use serde::ser::{Error, SerializeStruct};
use serde::{Deserialize, Serialize, Serializer};

use super::{Direction, Key, SYSTEM_PREFIX};
use crate::encoding::{Decode, Encode};

/// The keys from `start` (included) to `end` (excluded). Without an `end`, the range goes to the
/// last key.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Deserialize)]
pub struct KeyRange {
    start: Key,
    end: Option<Key>,
    /// The enum whose stored order makes this another range than its bounds mean. Whoever reads
    /// such a range refuses it.
    #[serde(skip)]
    misordered: Option<&'static KeyEnum>,
}

/// An enum that is a component of keys, where its variants are stored and sorted by their names.
#[doc(hidden)]
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct KeyEnum {
    pub name: &'static str,
    /// In the order of their declaration.
    pub variants: &'static [&'static str],
}

/// A range has its bounds among the variants of an enum, which keys do not hold in that order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "a range over the enum {name} would not follow its declaration, because keys sort its variants by name; read \
     each variant with `prefix`, or put a number into the key"
)]
pub struct EnumRange {
    name: &'static str,
}

/// The arguments of a thunk, such as [`DeleteRange`](crate::thunk::DeleteRange), pass here.
impl Serialize for KeyRange {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.check_order().map_err(S::Error::custom)?;
        let mut fields = serializer.serialize_struct("KeyRange", 2)?;
        fields.serialize_field("start", &self.start)?;
        fields.serialize_field("end", &self.end)?;
        fields.end()
    }
}

impl Encode for KeyRange {
    #[inline]
    fn encode<E: Encoder>(&self, encoder: &mut E) -> Result<(), EncodeError> {
        self.start.encode(encoder)?;
        self.end.encode(encoder)
    }
}

impl<Context> Decode<Context> for KeyRange {
    #[inline]
    fn decode<D: Decoder<Context = Context>>(decoder: &mut D) -> Result<Self, DecodeError> {
        Ok(Self::of(Key::decode(decoder)?, Option::decode(decoder)?))
    }
}

bincode::impl_borrow_decode!(KeyRange);

impl KeyRange {
    #[inline]
    fn of(start: Key, end: Option<Key>) -> Self {
        Self {
            start,
            end,
            misordered: None,
        }
    }

    /// The same range, which its readers refuse if there is such an enum.
    pub(crate) fn misordered_by(self, misordered: Option<&'static KeyEnum>) -> Self {
        Self { misordered, ..self }
    }

    /// Whether it has all keys.
    #[inline]
    pub(crate) fn is_everything(&self) -> bool {
        self.end.is_none() && self.start.len() == 0
    }

    /// The keys from `start` up to `end`, without `end`. The range is empty if `end <= start`.
    pub fn new(start: Key, end: Key) -> Self {
        Self::of(start, Some(end))
    }

    /// The keys from `start` on.
    pub fn from(start: Key) -> Self {
        Self::of(start, None)
    }

    /// The keys that begin with `prefix`.
    pub fn prefix(prefix: Key) -> Self {
        let mut end = prefix.as_bytes().to_vec();
        while end.last() == Some(&u8::MAX) {
            end.pop();
        }
        match end.last_mut() {
            Some(last) => {
                *last += 1;
                Self::new(prefix, Key::new(end))
            }
            None => Self::from(prefix),
        }
    }

    /// The first key that the range may hold.
    #[inline]
    pub fn start(&self) -> &Key {
        &self.start
    }

    /// The first key after the range; absent if the range goes to the last key.
    #[inline]
    pub fn end(&self) -> Option<&Key> {
        self.end.as_ref()
    }

    /// Whether `key` lies in the range.
    #[inline]
    pub fn contains(&self, key: &Key) -> bool {
        *key >= self.start && self.end.as_ref().is_none_or(|end| key < end)
    }

    /// Whether every key of `other` lies in this range.
    pub fn covers(&self, other: &Self) -> bool {
        other.is_empty()
            || other.start >= self.start
                && match (&self.end, &other.end) {
                    (None, _) => true,
                    (Some(_), None) => false,
                    (Some(end), Some(other_end)) => other_end <= end,
                }
    }

    /// The rest of the range for a scan in this direction that has come to `last`, a key in the
    /// range.
    #[must_use]
    pub fn beyond(&self, last: &Key, direction: Direction) -> Self {
        match direction {
            Direction::Forward => Self::of(last.next(), self.end.clone()),
            Direction::Backward => Self::new(self.start.clone(), last.clone()),
        }
    }

    /// The range without the keys that belong to Plimsoll.
    #[must_use]
    pub fn of_users(&self) -> Self {
        let is_below = |end: &Key| end.as_bytes() <= &SYSTEM_PREFIX[..];
        match &self.end {
            Some(end) if is_below(end) => self.clone(),
            _ => Self::new(self.start.clone(), Key::new(SYSTEM_PREFIX)),
        }
    }

    /// Whether no key lies in the range.
    pub fn is_empty(&self) -> bool {
        self.end.as_ref().is_some_and(|end| *end <= self.start)
    }
}

#[doc(hidden)]
impl KeyRange {
    /// Fails if the range does not hold the rows that its bounds mean.
    #[inline]
    pub fn check_order(&self) -> Result<(), EnumRange> {
        self.misordered.map_or(Ok(()), |of| Err(EnumRange { name: of.name }))
    }

    /// The part that a scan has passed once it has found `last`.
    pub fn through(&self, last: &Key, direction: Direction) -> Self {
        match direction {
            Direction::Forward => Self::new(self.start.clone(), last.next()),
            Direction::Backward => Self::of(last.clone(), self.end.clone()),
        }
    }

    /// Divides the keys of users in the range into the longest part with which a scan begins and
    /// that lies within one of `others`, and the rest. Returns `None` if that part is empty.
    pub fn split_by(&self, others: &[Self], direction: Direction) -> Option<(Self, Self)> {
        let Self { start, end, .. } = self.of_users();
        let end = end?;
        let common = others.iter().map(|other| {
            (
                other.start().max(&start),
                other.end().map_or(&end, |other| other.min(&end)),
            )
        });
        let common = common.filter(|(from, until)| from < until);
        let middle = match direction {
            Direction::Forward => common.filter(|(from, _)| **from == start).map(|(_, until)| until).max(),
            Direction::Backward => common.filter(|(_, until)| **until == end).map(|(from, _)| from).min(),
        };
        let middle = middle?.clone();
        let (low, high) = (Self::new(start, middle.clone()), Self::new(middle, end));
        Some(if direction == Direction::Forward {
            (low, high)
        } else {
            (high, low)
        })
    }

    /// Its key, if it has room for exactly one.
    pub fn sole_key(&self) -> Option<&Key> {
        (self.end.as_ref()?.as_bytes().strip_suffix(&[0])? == self.start.as_bytes()).then_some(&self.start)
    }

    /// The keys that `other` has too.
    pub fn within(&self, other: &Self) -> Self {
        Self::of(
            self.start().max(other.start()).clone(),
            self.end().into_iter().chain(other.end()).min().cloned(),
        )
    }
}

impl fmt::Debug for KeyRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.end {
            Some(end) => write!(f, "{:?}..{:?}", self.start, end),
            None => write!(f, "{:?}..", self.start),
        }
    }
}
