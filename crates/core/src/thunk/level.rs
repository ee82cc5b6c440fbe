//! Levels: which rules of evaluation and which messages a cluster may use.
//!
//! A release runs at the levels from its floor up to its own, and evaluates the records of all
//! earlier ones. A cluster stays at its level until every member has declared the thunk of the next
//! one. A member then submits that thunk, and the level holds for everything after its record. See
//! `docs/internals/deploys.md#levels`.
//! A feature names its level in a constant of its own, and never compares with [`Level::CURRENT`].
//! Tests: `tests/deploys/levels.rs`, and `upgrade` in the simulator.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::{Evaluation, Thunk};
use crate::encoding::{Decode, Encode};
use crate::id::{GenesisId, TransactionId};
use crate::key::{Key, SYSTEM_PREFIX, Value};
use crate::record::Submitted;
use crate::transaction::{Abort, Footprint, ThunkId, Transaction};

/// The level of a cluster or of a release. Nodes can serve together if they support the cluster's.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
pub struct Level(u32);

const KEY: &[u8] = b"level";

/// Bytes 4 to 7 of a genesis id whose byte 8 is a level. No UUID of version 4 or 8 has them.
const MARKER: [u8; 4] = *b"lvl:";

impl Level {
    /// The lowest level whose data this release reads.
    pub const OLDEST: Self = Self(2);

    /// The highest level that this release supports. It rises with releases.
    pub const CURRENT: Self = Self(7);

    /// The number of the level.
    pub const fn number(self) -> u32 {
        self.0
    }
}

#[doc(hidden)]
impl Level {
    /// The lowest level at which this release runs, which is that of the release before.
    pub const FLOOR: Self = Self(6);

    /// The name of the thunk that raises a cluster's level.
    pub const THUNK: &'static str = "plimsoll.level";

    pub const fn new(number: u32) -> Self {
        Self(number)
    }

    /// The level at which a node runs whose cluster is known to have reached this one.
    pub fn or_floor(self) -> Self {
        self.max(Self::FLOOR)
    }

    /// The higher levels that this release supports, ascending.
    pub fn above(self) -> impl DoubleEndedIterator<Item = Self> {
        (self.0 + 1..=Self::CURRENT.0).map(Self)
    }

    /// The level with which a cluster began, which may be one that this release does not support.
    /// From level 4 on the id holds the number. A UUID of version 4 means 2, and any other id 3.
    pub fn at_genesis(genesis: GenesisId) -> Self {
        let id = uuid::Uuid::from_u128(genesis.number());
        if id.as_bytes()[4..8] == MARKER {
            Self(id.as_bytes()[8].max(3).into())
        } else if id.get_version_num() == 4 && id.get_variant() == uuid::Variant::RFC4122 {
            Self(2)
        } else {
            Self(3)
        }
    }

    /// The genesis of a cluster that begins at this level, from random bits.
    pub fn genesis(self, random: u128) -> GenesisId {
        let mut bytes = random.to_be_bytes();
        let id = match self.0 {
            2 => uuid::Builder::from_random_bytes(bytes),
            3 => uuid::Builder::from_custom_bytes(bytes),
            number => {
                bytes[4..8].copy_from_slice(&MARKER);
                bytes[8] = number as u8;
                uuid::Builder::from_bytes(bytes)
            }
        };
        GenesisId::new(id.into_uuid().as_u128())
    }

    /// The key that every group has from the first record on that raises the cluster to this level.
    pub fn key(self) -> Key {
        Key::new([&SYSTEM_PREFIX[..], KEY, &self.0.to_be_bytes()].concat())
    }

    /// Whether this is the key of some level.
    pub fn is_under(key: &Key) -> bool {
        let rest = key.as_bytes().strip_prefix(&SYSTEM_PREFIX);
        rest.is_some_and(|rest| rest.starts_with(KEY))
    }

    /// The thunk that raises a cluster to this level. A node declares it if it supports the level.
    pub fn thunk(self) -> ThunkId {
        ThunkId {
            name: Self::THUNK.into(),
            version: self.0,
        }
    }

    /// The transaction that raises a cluster to this level.
    pub fn raising(self, id: TransactionId) -> Transaction {
        let call = Submitted::bare(self.thunk(), Value::default());
        Transaction::new(id, call, Footprint::new().write(self.key()))
    }
}

impl fmt::Display for Level {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// Raises a cluster to a level. No client can submit it.
#[derive(Serialize, Deserialize)]
pub(super) struct Raise<const TO: u32>;

impl<const TO: u32> Thunk for Raise<TO> {
    const NAME: &'static str = Level::THUNK;
    const VERSION: u32 = TO;
    type Output = ();

    fn footprint(&self) -> Footprint {
        Footprint::new().write(Level(TO).key())
    }

    fn evaluate(&self, evaluation: &mut Evaluation<'_>) -> Result<(), Abort> {
        let key = Level(TO).key();
        match evaluation.get(&key)? {
            None => evaluation.put(&key, Value::default()),
            Some(_) => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::thunk::Registry;

    #[test]
    fn a_genesis_keeps_its_level_whatever_its_random_bits() {
        for level in (2..=9).map(Level) {
            for random in [0, u128::MAX, Level(4).genesis(7).number()] {
                assert_eq!(Level::at_genesis(level.genesis(random)), level);
            }
        }
    }

    #[test]
    fn ids_of_releases_mean_the_same_for_ever() {
        for (id, level) in [
            (0x0123_4567_89ab_4def_8123_4567_89ab_cdef, 2),
            (0x0123_4567_89ab_8def_8123_4567_89ab_cdef, 3),
            (1, 3),
            (0x0123_4567_6c76_6c3a_0423_4567_89ab_cdef, 4),
        ] {
            assert_eq!(Level::at_genesis(GenesisId::new(id)), Level(level));
        }
    }

    #[test]
    fn every_supported_level_has_its_thunk() {
        let registry = Registry::with_builtins();
        let registered = registry.ids().filter(|thunk| thunk.name == Level::THUNK);
        assert!(registered.cloned().eq(Level::OLDEST.above().map(Level::thunk)));
    }
}
