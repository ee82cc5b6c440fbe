//! Levels: which rules of evaluation and which messages a cluster may use.
//!
//! A release supports the levels up to its own. A cluster stays at the level with which it began
//! until every member has declared the thunk of the next one. A member then submits that thunk, and
//! the level holds for everything behind its record. See `docs/internals/protocol.md#levels`.
//! Tests: `tests/deploys/levels.rs`, and `upgrade` in the simulator.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::{Evaluation, Thunk};
use crate::encoding::{Decode, Encode};
use crate::id::{GenesisId, TransactionId};
use crate::key::{Key, SYSTEM_PREFIX, Value};
use crate::transaction::{Abort, Footprint, ThunkId, Transaction};

/// The level of a cluster or of a release. Nodes can serve together if they support the cluster's.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
pub struct Level(u32);

impl Level {
    /// The lowest level that this release supports: that of the release before.
    pub const OLDEST: Self = Self(2);

    /// The level of this release. It adds open transactions, typed reasons that name their type,
    /// a single NaN, described rows, expiry and jobs.
    pub const CURRENT: Self = Self(3);

    /// The name of the thunk that raises a cluster's level.
    #[doc(hidden)]
    pub const THUNK: &'static str = "plimsoll.level";

    /// The number of the level.
    pub const fn number(self) -> u32 {
        self.0
    }

    /// The level with which a cluster began. Releases of level 2 drew a UUID of version 4 for it.
    #[doc(hidden)]
    pub fn at_genesis(genesis: GenesisId) -> Self {
        let id = uuid::Uuid::from_u128(genesis.number());
        match id.get_version_num() == 4 && id.get_variant() == uuid::Variant::RFC4122 {
            true => Self::OLDEST,
            false => Self::CURRENT,
        }
    }

    /// The genesis of a cluster that begins at this level, from random bits.
    #[doc(hidden)]
    pub fn genesis(self, random: u128) -> GenesisId {
        let id = match self {
            Self::OLDEST => uuid::Builder::from_random_bytes(random.to_be_bytes()),
            _ => uuid::Builder::from_custom_bytes(random.to_be_bytes()),
        };
        GenesisId::new(id.into_uuid().as_u128())
    }
}

impl fmt::Display for Level {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// Raises a cluster to the level of this release. No client can submit it.
#[derive(Serialize, Deserialize)]
pub(crate) struct Raise;

impl Raise {
    /// The key that exists from the first such record on.
    pub(crate) fn key() -> Key {
        Key::new([&SYSTEM_PREFIX[..], b"level", &Self::VERSION.to_be_bytes()].concat())
    }

    pub(crate) fn transaction(id: TransactionId) -> Transaction {
        Transaction {
            id,
            thunk: ThunkId::of::<Self>(),
            arguments: Value::default(),
            footprint: Self.footprint(),
        }
    }
}

impl Thunk for Raise {
    const NAME: &'static str = Level::THUNK;
    const VERSION: u32 = Level::CURRENT.0;
    type Output = ();

    fn footprint(&self) -> Footprint {
        Footprint::new().write(Self::key())
    }

    fn evaluate(&self, evaluation: &mut Evaluation<'_>) -> Result<(), Abort> {
        match evaluation.get(&Self::key())? {
            None => evaluation.put(&Self::key(), Value::default()),
            Some(_) => Ok(()),
        }
    }
}
