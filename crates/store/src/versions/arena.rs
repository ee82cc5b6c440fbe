//! The versions of a layer, one behind the other in one buffer.
//!
//! A version takes about eleven bytes beside its value, and no allocation. So the allocator has no
//! million small objects that live for seconds and that another thread frees. Each version names
//! the one of its key before it. The bytes never leave the process.

use crate::chain::Version;
use crate::touch::{front_of, touch};
use plimsoll_core::id::NodeId;
use plimsoll_core::key::Value;
use plimsoll_core::time::{Hlc, Timestamp};

/// A search among the versions of a hot key leaps over so many bytes at once.
const STRETCH_BYTES: usize = 32 << 10;

/// How many versions of each key are loaded ahead. Those of a key with more lie close together.
const TOUCHED_VERSIONS_MAX: usize = 16;

/// Versions, each at a place that never changes.
#[derive(Debug, Default)]
pub(super) struct Arena {
    /// Of each version five numbers and the value, see [`Arena::push`].
    bytes: Vec<u8>,
    /// The time of the first version. Others are stored as their difference from it.
    base: u64,
}

/// A version in an arena.
#[derive(Clone, Copy, Debug)]
pub(super) struct Stored<'a> {
    pub(super) at: Timestamp,
    /// None is a deletion.
    pub(super) value: Option<&'a [u8]>,
    /// The place of the version of its key before it.
    before: Option<usize>,
    /// The place of the last version of its key in an earlier stretch, or else of the first one.
    leap: usize,
}

/// The two numbers of a timestamp, which are encoded once for all versions of a write set.
#[derive(Clone, Copy, Debug)]
pub(super) struct Stamp {
    pub(super) at: Timestamp,
    bytes: [u8; 16],
    /// How many of those follow the numbers.
    unused: u8,
}

/// A version whose value lies elsewhere. None is a deletion.
pub(super) type Borrowed<'a> = (Timestamp, Option<&'a [u8]>);

/// A copy for a reader.
#[inline]
pub(super) fn owned((at, value): Borrowed<'_>) -> Version {
    (at, value.map(Value::new))
}

impl<'a> Stored<'a> {
    #[inline]
    pub(super) fn version(self) -> Borrowed<'a> {
        (self.at, self.value)
    }

    /// The place of the version before it, if a snapshot at or above `oldest` can see that.
    #[inline]
    pub(super) fn kept_before(self, oldest: Hlc) -> Option<usize> {
        self.before.filter(|_| self.at.hlc > oldest)
    }
}

impl Arena {
    /// An empty arena with room for at least so many bytes, in the memory of this one if that fits.
    pub(super) fn emptied(self, room: usize) -> Self {
        let Self { mut bytes, .. } = self;
        bytes.clear();
        if !(room..=2 * room).contains(&bytes.capacity()) {
            bytes = Vec::with_capacity(room + room / 8);
        }
        Self { bytes, base: 0 }
    }

    /// How many bytes the versions take.
    pub(super) fn bytes(&self) -> usize {
        self.bytes.len()
    }

    /// Encodes a timestamp. No other one may be encoded before a version is pushed with it.
    #[inline]
    pub(super) fn stamp(&mut self, at: Timestamp) -> Stamp {
        if self.bytes.is_empty() {
            self.base = at.hlc.bits();
        }
        let (mut bytes, mut length) = ([0; 16], 0_u8);
        for mut number in [at.hlc.bits().wrapping_sub(self.base), at.node.number().into()] {
            while number >= 0x80 {
                bytes[usize::from(length)] = number as u8 | 0x80;
                length += 1;
                number >>= 7;
            }
            bytes[usize::from(length)] = number as u8;
            length += 1;
        }
        let unused = 16 - length;
        Stamp { at, bytes, unused }
    }

    /// Adds a version above the one at `before`. Returns its place.
    #[inline(always)]
    pub(super) fn push(&mut self, stamp: &Stamp, value: Option<&[u8]>, before: Option<usize>) -> usize {
        let place = self.bytes.len();
        let (before, leap) = match before {
            None => (place, place),
            Some(before) if before / STRETCH_BYTES < place / STRETCH_BYTES => (before, before),
            Some(before) => (before, self.get(before).leap),
        };
        let bytes = &mut self.bytes;
        write_number((place - before) as u64, bytes);
        bytes.extend_from_slice(&stamp.bytes);
        bytes.truncate(bytes.len() - usize::from(stamp.unused));
        write_number((before - leap) as u64, bytes);
        match value {
            Some(value) => {
                write_number(value.len() as u64 + 1, bytes);
                bytes.extend_from_slice(value);
            }
            None => bytes.push(0),
        }
        place
    }

    /// The version at a place.
    #[inline(always)]
    pub(super) fn get(&self, place: usize) -> Stored<'_> {
        let mut bytes = &self.bytes[place..];
        let before = place - read_number(&mut bytes) as usize;
        let hlc = Hlc::from_bits(self.base.wrapping_add(read_number(&mut bytes)));
        let node = NodeId::new(read_number(&mut bytes) as u32);
        let leap = before - read_number(&mut bytes) as usize;
        let length = read_number(&mut bytes).checked_sub(1);
        Stored {
            at: Timestamp { hlc, node },
            value: length.map(|length| &bytes[..length as usize]),
            before: (before < place).then_some(before),
            leap,
        }
    }

    /// Loads the version at a place, see [`touch`](crate::touch::touch).
    #[inline]
    pub(super) fn touch(&self, place: usize) -> u8 {
        front_of(&self.bytes[place..])
    }

    /// Loads the first versions that are [kept](Arena::kept) of several keys, side by side.
    pub(super) fn touch_kept(&self, newest: impl Iterator<Item = usize>, oldest: Hlc) {
        // The first number of a version is zero if there is none before it.
        let mut places: Vec<usize> = newest.filter(|place| self.bytes[*place] != 0).collect();
        for _ in 0..TOUCHED_VERSIONS_MAX {
            let before = |place: &mut usize| self.get(*place).kept_before(oldest).map(|before| *place = before);
            places.retain_mut(|place| before(place).is_some());
            touch(places.iter().map(|place| self.bytes[*place]));
        }
    }

    /// The newest version at or below `at`, among the one at `newest` and those before it.
    #[inline]
    pub(super) fn reached(&self, newest: usize, at: Timestamp) -> Option<Stored<'_>> {
        let mut version = self.get(newest);
        while version.at > at {
            let (before, far) = (version.before?, self.get(version.leap));
            version = if far.at > at { far } else { self.get(before) };
        }
        Some(version)
    }

    /// The version at `newest`, and those before it that a snapshot at or above `oldest` can see.
    /// The newest comes first.
    pub(super) fn kept(&self, newest: usize, oldest: Hlc) -> impl Iterator<Item = Stored<'_>> {
        let mut next = Some(newest);
        std::iter::from_fn(move || {
            let version = self.get(next?);
            next = version.kept_before(oldest);
            Some(version)
        })
    }
}

/// Writes seven bits a byte, the lowest first. The high bit says that more follow.
#[inline(always)]
pub(super) fn write_number(mut number: u64, out: &mut Vec<u8>) {
    while number >= 0x80 {
        out.push(number as u8 | 0x80);
        number >>= 7;
    }
    out.push(number as u8);
}

/// Reads what [`write_number`] has written, and moves past it.
#[inline(always)]
pub(super) fn read_number(bytes: &mut &[u8]) -> u64 {
    if let [digit @ ..0x80, ref rest @ ..] = **bytes {
        *bytes = rest;
        return digit.into();
    }
    let (mut number, mut shift) = (0, 0_u32);
    while let Some(byte) = bytes.split_off_first() {
        number |= u64::from(byte & 0x7f).wrapping_shl(shift);
        if *byte < 0x80 {
            break;
        }
        shift = shift.wrapping_add(7);
    }
    number
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn every_version_is_found_over_many_stretches_also_below_the_time_of_the_first(
            writes in proptest::collection::vec((0..3_usize, proptest::option::of(0..4_000_usize)), 1..150),
        ) {
            let at = |key: usize, time: usize| Timestamp::last_at(Hlc::from_bits(((key as u64) << 62) + time as u64));
            let value = |time: usize| writes[time].1.map(|length| vec![time as u8; length]);
            let (mut arena, mut newest) = (Arena::default(), [None; 3]);
            for (time, (key, _)) in writes.iter().enumerate() {
                let stamp = arena.stamp(at(*key, time));
                newest[*key] = Some(arena.push(&stamp, value(time).as_deref(), newest[*key]));
            }
            for (key, time) in (0..3).flat_map(|key| (0..writes.len()).map(move |time| (key, time))) {
                let found = newest[key].and_then(|place| arena.reached(place, at(key, time)));
                let written = (0..=time).rfind(|time| writes[*time].0 == key);
                prop_assert_eq!(
                    found.map(|found| (found.at, found.value.map(<[u8]>::to_vec))),
                    written.map(|time| (at(key, time), value(time)))
                );
            }
        }
    }
}
