//! The code with which a replica has run last, and what follows if it starts with other code.
//!
//! The [journal](crate::executor::Journal) has the results of what was evaluated. This module deals
//! with the records that have none. See `docs/operate/upgrading.md#editing-a-thunk`. Tests:
//! `tests/deploys/`.

use std::collections::{BTreeMap, BTreeSet};

use super::identity::{load_sealed, save_sealed};
use crate::executor::{Journal, lacking};
use plimsoll_core::encoding::{Decode, Encode};
use plimsoll_core::id::GroupId;
use plimsoll_core::key::Value;
use plimsoll_core::maps::IntoMap;
use plimsoll_core::thunk::job::{MAINTENANCE_PREFIX, wraps_program};
use plimsoll_core::thunk::{Effects, RESERVED_PREFIX, Registry};
use plimsoll_core::time::{Hlc, Timestamp};
use plimsoll_core::transaction::{Abort, ThunkId, Transaction};
use plimsoll_protocol::Recovered;
use plimsoll_store::StoreError;
use plimsoll_store::disk::Disk;

const FILE: (&str, [u8; 8]) = ("code", *b"thunks01");

/// The thunks of a program, with those of its tables and without the built-in ones.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct Deployed {
    /// Tells builds of the program apart. A hash of a thunk does not cover the functions it calls.
    build: u64,
    thunks: BTreeMap<ThunkId, Option<u64>>,
}

impl Deployed {
    /// The code of the program with this registry and this build.
    pub fn of(registry: &Registry, build: u64) -> Self {
        let is_own = |thunk: &&ThunkId| !thunk.name.starts_with(RESERVED_PREFIX) || wraps_program(thunk);
        let own = registry.ids().filter(is_own);
        let thunks: BTreeMap<_, _> = own.map(|thunk| (thunk.clone(), registry.body_hash(thunk))).into_map();
        let build = if thunks.is_empty() {
            0
        } else {
            registry.build().map_or(build, |own| own.bits())
        };
        Self { build, thunks }
    }

    /// The code with which the replica on `disk` has run last. It has no thunks if that is unknown.
    ///
    /// # Errors
    ///
    /// The medium fails.
    pub fn load(disk: &dyn Disk) -> Result<Self, StoreError> {
        match load_sealed(disk, FILE, "it is no list of thunks", Some) {
            Err(StoreError::Damaged { .. }) => Ok(Self::default()),
            loaded => loaded.map(Option::unwrap_or_default),
        }
    }

    /// Writes it to `disk`, durably.
    ///
    /// # Errors
    ///
    /// The medium fails. The earlier file is still there.
    pub fn save(&self, disk: &dyn Disk) -> Result<(), StoreError> {
        save_sealed(disk, FILE, self)
    }

    /// Whether the program has thunks of its own.
    pub fn has_thunks(&self) -> bool {
        !self.thunks.is_empty()
    }

    /// The thunks of the table definitions that `before` had, and that this program has not.
    pub fn tables_replaced_since(&self, before: &Self) -> BTreeSet<ThunkId> {
        let is_replaced =
            |thunk: &&ThunkId| thunk.name.starts_with(MAINTENANCE_PREFIX) && !self.thunks.contains_key(thunk);
        before.thunks.keys().filter(is_replaced).cloned().collect()
    }

    /// The thunks that have another body here than `before`, under the same name and version.
    pub fn edited_since(&self, before: &Self) -> BTreeSet<ThunkId> {
        let is_edited = |(thunk, hash): &(&ThunkId, &Option<u64>)| {
            let earlier = before.thunks.get(thunk).copied().flatten();
            hash.zip(earlier).is_some_and(|(hash, earlier)| hash != earlier)
        };
        self.thunks
            .iter()
            .filter(is_edited)
            .map(|(thunk, _)| thunk.clone())
            .collect()
    }
}

/// The records in the log of a replica that are not flushed and have no result in its journal.
/// `flushed` holds the bound of each group.
pub fn unjournalled<'a>(
    recovered: &'a Recovered,
    flushed: &'a BTreeMap<GroupId, Hlc>,
    journal: &'a Journal,
) -> impl Iterator<Item = (Timestamp, &'a Transaction)> {
    let above = |(group, bound): (&GroupId, &'a Hlc)| recovered.records(*group).filter(move |(at, _)| at.hlc > *bound);
    let records = flushed.iter().flat_map(above);
    records
        .filter(|(at, _)| !journal.has(*at) && !recovered.is_skipped(*at))
        .map(|(at, record)| (at, &record.transaction))
}

/// The results for those of these records whose thunk is not registered: they are skipped. No
/// replica may ever have evaluated them.
pub fn skipping<'a>(
    records: impl Iterator<Item = (Timestamp, &'a Transaction)>,
    registry: &Registry,
) -> Vec<(Timestamp, Value)> {
    let skipped = Journal::result_of(&Effects::aborted(Abort::Skipped, 0));
    let lost = records.filter(|(_, transaction)| lacking(registry, transaction).is_some());
    lost.map(|(at, _)| (at, skipped.clone())).collect()
}
