//! What a record may touch beyond the keys and ranges of its footprint (P-6).
//!
//! Claims are marks, so they stay with a skipped record, and give its route.

use super::map::GroupMap;
use crate::id::GroupId;
use crate::key::{Key, KeyRange};
use crate::record::marks::{CLAIM, Mark};
use crate::transaction::Footprint;

/// The right to touch some keys of one group.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Claim {
    pub group: GroupId,
    pub region: Region,
    pub mode: Mode,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Region {
    /// The partition with this hash, in all tables.
    Partition(u64),
    /// A table, or with the empty prefix all keys of users.
    Prefix(Key),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Mode {
    Reads = 1,
    /// Writes without reading, as into a non-unique index. Such records do not wait for each other.
    Blind = 2,
    Both = 3,
}

impl Mode {
    pub fn allows(self, wanted: Self) -> bool {
        self == wanted || self == Self::Both
    }

    pub(crate) fn and(self, other: Self) -> Self {
        if self == other { self } else { Self::Both }
    }
}

impl Claim {
    pub(super) fn key(&self) -> Key {
        let (kind, rest) = match &self.region {
            Region::Partition(hash) => (b'p', &hash.to_be_bytes()[..]),
            Region::Prefix(prefix) => (b't', prefix.as_bytes()),
        };
        Key::joined([&CLAIM, &[self.group.number() as u8, self.mode as u8, kind], rest])
    }

    #[inline]
    fn of(key: &Key) -> Option<Self> {
        let ([group, mode, kind], rest) = key.as_bytes().strip_prefix(&CLAIM)?.split_first_chunk()?;
        Some(Self {
            group: GroupId::new((*group).into()),
            mode: [Mode::Reads, Mode::Blind, Mode::Both]
                .into_iter()
                .find(|known| *known as u8 == *mode)?,
            region: match kind {
                b'p' => Region::Partition(u64::from_be_bytes(rest.try_into().ok()?)),
                _ => Region::Prefix(Key::new(rest)),
            },
        })
    }

    pub fn all_in(footprint: &Footprint) -> impl Iterator<Item = Self> {
        footprint
            .reads
            .iter()
            .rev()
            .take_while(|key| key.is_system())
            .filter_map(Self::of)
    }

    /// Removes the claims and the runner, which a client's guards could name like any keys.
    pub fn strip(footprint: &mut Footprint) {
        let names_runner = |key: &Key| matches!(Mark::of(key), Some(Mark::Runner(_) | Mark::Chain(_)));
        footprint
            .reads
            .retain(|key| !key.as_bytes().starts_with(&CLAIM) && !names_runner(key));
    }

    /// Whether it has a key of its group that lies in `partition`.
    #[inline]
    pub fn has(&self, key: &Key, partition: Option<u64>) -> bool {
        match &self.region {
            Region::Partition(hash) => partition == Some(*hash),
            Region::Prefix(prefix) => !key.is_system() && key.as_bytes().starts_with(prefix.as_bytes()),
        }
    }

    /// The keys around `key` of which it has all that its group owns.
    pub fn around(&self, key: &Key, map: &GroupMap) -> Option<KeyRange> {
        match &self.region {
            _ if !self.has(key, map.partition_of(key)) => None,
            Region::Partition(_) => map.rows_beside(key),
            Region::Prefix(prefix) => Some(KeyRange::prefix(prefix.clone())),
        }
    }
}
