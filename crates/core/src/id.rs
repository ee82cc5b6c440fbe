//! Names of things: nodes, epochs, clusters, transactions and client requests.
//!
//! Nothing here creates an identity by itself: entropy and time come from the roof, so that a
//! simulated run can be repeated.

use std::fmt;
use std::str::FromStr;

use crate::encoding::{Decode, Encode, encode_small, encode_wide};
use bincode::enc::Encoder;
use bincode::error::EncodeError;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// One node of a cluster. An id is never reused: a node that lost its disk comes back under another
/// id.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Decode, Serialize, Deserialize)]
#[serde(transparent)]
pub struct NodeId(u32);

impl Encode for NodeId {
    #[inline(always)]
    fn encode<E: Encoder>(&self, encoder: &mut E) -> Result<(), EncodeError> {
        encode_small(self.0, encoder)
    }
}

impl NodeId {
    /// A binary search for this node in a list that ascends by node. It first tries the places
    /// that the node has if at most one number before it is missing.
    #[inline]
    #[doc(hidden)]
    pub fn find_in<T>(self, list: &[T], node_of: impl Fn(&T) -> Self) -> Result<usize, usize> {
        let Some(first) = list.first() else { return Err(0) };
        let likely = self.0.wrapping_sub(node_of(first).0) as usize;
        for place in [likely, likely.wrapping_sub(1)] {
            if list.get(place).is_some_and(|entry| node_of(entry) == self) {
                return Ok(place);
            }
        }
        list.binary_search_by_key(&self, node_of)
    }

    /// The highest id, above that of every node. It is the upper end of a bound that covers all
    /// nodes at one [`Hlc`](crate::time::Hlc).
    pub const MAX: Self = Self(u32::MAX);

    /// The node with this number.
    pub const fn new(number: u32) -> Self {
        Self(number)
    }

    /// The number given to [`NodeId::new`].
    pub const fn number(self) -> u32 {
        self.0
    }
}

impl fmt::Display for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "n{}", self.0)
    }
}

/// One group of replicas. The groups that own keys are counted from 1. The default is the root
/// group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
pub struct GroupId(u32);

impl GroupId {
    /// The root group, which decides which nodes may issue timestamps.
    pub const ROOT: Self = Self(0);
    /// The first group that owns keys.
    pub const FIRST: Self = Self(1);

    /// The group with this number.
    pub const fn new(number: u32) -> Self {
        Self(number)
    }

    /// The number given to [`GroupId::new`].
    pub const fn number(self) -> u32 {
        self.0
    }
}

impl fmt::Display for GroupId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "g{}", self.0)
    }
}

/// A numbered period with fixed members and coordinators. The first is [`Epoch::FIRST`].
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
pub struct Epoch(u64);

impl Epoch {
    /// The epoch in which a new cluster starts.
    pub const FIRST: Self = Self(1);

    /// The epoch with this number.
    pub const fn new(number: u64) -> Self {
        Self(number)
    }

    /// The number of the epoch, from 1.
    pub const fn number(self) -> u64 {
        self.0
    }

    /// The epoch that a decree of this one begins.
    ///
    /// # Panics
    ///
    /// Panics after 2^64 epochs.
    pub const fn next(self) -> Self {
        Self(self.0 + 1)
    }
}

impl fmt::Display for Epoch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "e{}", self.0)
    }
}

/// The cluster to which a frame or a file belongs, so that two clusters cannot be mixed up.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
pub struct ClusterId(u128);

impl ClusterId {
    /// Its number.
    pub const fn number(self) -> u128 {
        self.0
    }

    /// The cluster with this number, drawn at random when the cluster is made.
    pub const fn new(number: u128) -> Self {
        Self(number)
    }
}

impl fmt::Display for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

/// One storage of one node, from its creation on. A folder that was lost and created again has
/// another id.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
pub struct StorageId(u128);

impl StorageId {
    /// Its number.
    pub const fn number(self) -> u128 {
        self.0
    }

    /// The storage with this number, drawn at random when the storage is made.
    pub const fn new(number: u128) -> Self {
        Self(number)
    }
}

impl fmt::Display for StorageId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

/// One beginning of a cluster. Two clusters that began separately have two of them, even if one
/// authority signed the certificates of both.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
pub struct GenesisId(u128);

impl GenesisId {
    /// Its number.
    pub const fn number(self) -> u128 {
        self.0
    }

    /// The beginning with this number, drawn at random when a cluster is begun.
    pub const fn new(number: u128) -> Self {
        Self(number)
    }
}

impl fmt::Display for GenesisId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

/// A client's name for one transaction, a UUIDv7. If the client submits the same id again, it gets
/// the first outcome.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Decode, Serialize, Deserialize)]
#[serde(transparent)]
pub struct TransactionId(u128);

impl Encode for TransactionId {
    #[inline(always)]
    fn encode<E: Encoder>(&self, encoder: &mut E) -> Result<(), EncodeError> {
        encode_wide(self.0, encoder)
    }
}

impl TransactionId {
    /// Makes a UUIDv7 of a time and ten random bytes.
    ///
    /// `unix_millis` are the milliseconds since the Unix epoch. `random` are bytes of good entropy;
    /// in a simulation they come from the seeded stream. The time in the id decides when it is
    /// refused as expired, see [`TransactionId::unix_millis`].
    #[inline]
    pub fn from_parts(unix_millis: u64, random: [u8; 10]) -> Self {
        Self(
            uuid::Builder::from_unix_timestamp_millis(unix_millis, &random)
                .into_uuid()
                .as_u128(),
        )
    }

    /// The id of transaction `number` among several that belong together. All of them have the time
    /// of this id, and number 0 has this id itself.
    ///
    /// This is part of the format: the other 74 random bits are those of XXH3 of 128 bits over this
    /// id and the number, both little-endian.
    #[must_use]
    pub fn attempt(self, number: u32) -> Self {
        if number == 0 {
            return self;
        }
        let mut seed = self.0.to_le_bytes().to_vec();
        seed.extend(number.to_le_bytes());
        let mixed = xxhash_rust::xxh3::xxh3_128(&seed).to_le_bytes();
        let mut random = [0; 10];
        random.copy_from_slice(&mixed[..10]);
        Self::from_parts(self.unix_millis(), random)
    }

    /// The id as a UUID.
    pub fn uuid(self) -> Uuid {
        Uuid::from_u128(self.0)
    }

    /// An id from the 128 bits of a UUID.
    pub const fn from_u128(bits: u128) -> Self {
        Self(bits)
    }

    /// The 128 bits of the UUID.
    pub const fn as_u128(self) -> u128 {
        self.0
    }

    /// Milliseconds since the Unix epoch at which the id was made, from its first 48 bits.
    pub const fn unix_millis(self) -> u64 {
        (self.0 >> 80) as u64
    }
}

impl fmt::Display for TransactionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.uuid().fmt(f)
    }
}

/// In logs and messages an id stands as it is displayed, so that it can be searched and given back.
macro_rules! debug_as_displayed {
    ($($id:ident)*) => {$(
        impl fmt::Debug for $id {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Display::fmt(self, f)
            }
        }
    )*};
}

debug_as_displayed!(NodeId Epoch ClusterId StorageId GenesisId TransactionId);

/// A text that is no id of a transaction.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("`{0}` is not a valid transaction id; expected a UUIDv7 such as 019aa5d2-6a31-7c3e-8d60-5a3f0c1b2e4d")]
pub struct NoTransactionId(String);

impl FromStr for TransactionId {
    type Err = NoTransactionId;

    fn from_str(text: &str) -> Result<Self, NoTransactionId> {
        match Uuid::try_parse(text) {
            Ok(id) if id.get_version_num() == 7 => Ok(Self(id.as_u128())),
            _ => Err(NoTransactionId(text.to_owned())),
        }
    }
}

/// The first half of a transaction's id, as in `019b76da-ab4c-7b1f`, which anybody may see.
///
/// Whoever knows a whole id can look up the output of its call, whatever their scope. The other
/// half keeps 62 random bits, and only an administrator can ask a node for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub struct IdPrefix(u64);

impl IdPrefix {
    #[inline]
    pub fn of(id: TransactionId) -> Self {
        Self((id.0 >> 64) as u64)
    }

    /// Reads what `Display` writes.
    pub fn parse(text: &str) -> Option<Self> {
        let id = format!("{text}-8000-000000000000").parse().ok()?;
        Some(Self::of(id))
    }
}

impl fmt::Display for IdPrefix {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let bits = self.0;
        write!(f, "{:08x}-{:04x}-{:04x}", bits >> 32, (bits >> 16) as u16, bits as u16)
    }
}

/// The driver's name for one request that waits for an answer. It is unique within one run of a
/// node. Other nodes only send it back.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
pub struct RequestId(pub u64);
