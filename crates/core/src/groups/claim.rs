//! What a record may touch beyond the keys and ranges of its footprint (P-6).
//!
//! The order of fields and variants is their stored format. It also decides which of two claims a
//! runner consults first, and so what it fetches.

use super::map::GroupMap;
use crate::encoding::{Decode, Encode};
use crate::id::GroupId;
use crate::key::{Key, KeyRange};

/// The right to touch some keys of one group.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
pub struct Claim {
    pub group: GroupId,
    pub mode: Mode,
    pub region: Region,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
pub enum Region {
    /// The partition with this hash, in all tables.
    Partition(u64),
    /// A table, or with the empty prefix all keys of users.
    Prefix(Key),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
pub enum Mode {
    Reads,
    /// Writes without reading, as into a non-unique index. Such records do not wait for each other.
    Blind,
    Both,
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
