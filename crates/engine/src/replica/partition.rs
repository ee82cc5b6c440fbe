//! The groups of a replica, as its folder keeps them. With another map, a replica would look for
//! its keys in the wrong groups. The root group's state has the whole map, but only a flush makes
//! that durable. This file is written before the replica takes any record.

use super::identity::{load_sealed, save_sealed};
use plimsoll_core::encoding::{Decode, Encode};
use plimsoll_core::groups::{GroupMap, Layout, Rule};
use plimsoll_core::key::Value;
use plimsoll_store::StoreError;
use plimsoll_store::disk::Disk;

const FILE: (&str, [u8; 8]) = ("groups", *b"groups01");
const LAYOUT: (&str, [u8; 8]) = ("layout", *b"layout01");

/// What identifies the map of a replica with groups.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Partition {
    /// How many groups own keys.
    pub groups: u32,
    fingerprint: u128,
}

impl Partition {
    /// That of this map.
    pub fn of(map: &GroupMap) -> Self {
        Self {
            groups: map.all().len() as u32,
            fingerprint: map.fingerprint(),
        }
    }

    /// Reads it from the folder on `disk`. Returns `None` for a replica without groups.
    ///
    /// # Errors
    ///
    /// The file is damaged, or the medium fails.
    pub fn load(disk: &dyn Disk) -> Result<Option<Self>, StoreError> {
        Ok(load_groups(disk)?.map(|(partition, _)| partition))
    }

    /// Writes it to `disk`, durably.
    ///
    /// # Errors
    ///
    /// The medium fails.
    pub fn save(&self, disk: &dyn Disk) -> Result<(), StoreError> {
        save_sealed(disk, FILE, self)
    }
}

/// Reads the [`Partition`], with the rules that the program's tables implied when the database was
/// created.
///
/// # Errors
///
/// The file is damaged, or the medium fails.
pub fn load_groups(disk: &dyn Disk) -> Result<Option<(Partition, Vec<Rule>)>, StoreError> {
    const FAULT: &str = "it is not a valid group map";
    load_sealed(disk, FILE, FAULT, |partition| Some((partition, Vec::new())))
        .or_else(|_| load_sealed(disk, FILE, FAULT, Some))
}

/// Writes both, durably.
///
/// # Errors
///
/// The medium fails.
pub fn save_groups(disk: &dyn Disk, partition: Partition, implied: &[Rule]) -> Result<(), StoreError> {
    match implied {
        [] => partition.save(disk),
        _ => save_sealed(disk, FILE, &(partition, implied)),
    }
}

/// Reads the layout of the cluster from the folder of a node. Returns `None` without groups, and
/// for an embedded database, whose program has the layout.
///
/// # Errors
///
/// The file is damaged, or the medium fails.
pub fn load_layout(disk: &dyn Disk) -> Result<Option<Layout>, StoreError> {
    load_sealed(disk, LAYOUT, "it is not a valid layout of groups", |encoded: Value| {
        Layout::decode(&encoded)
    })
}

/// Writes the layout to `disk`, or removes one that an interrupted attempt has left. The genesis
/// must follow it.
///
/// # Errors
///
/// The medium fails.
pub fn save_layout(disk: &dyn Disk, layout: Option<&Layout>) -> Result<(), StoreError> {
    match layout {
        Some(layout) => save_sealed(disk, LAYOUT, &layout.encode()),
        None if load_layout(disk)?.is_none() => Ok(()),
        None => disk
            .remove(LAYOUT.0)
            .and_then(|()| disk.sync())
            .map_err(|error| StoreError::of_medium(disk, LAYOUT.0, "remove", error)),
    }
}
