//! The groups of a replica, as its folder keeps them. With another map, a replica would look for
//! its keys in the wrong groups. The root group's state has the whole map, but only a flush makes
//! that durable. This file is written before the replica takes any record.

use super::identity::{load_sealed, save_sealed};
use crate::encoding::{Decode, Encode};
use crate::groups::GroupMap;
use crate::store::StoreError;
use crate::store::disk::Disk;

const FILE: (&str, [u8; 8]) = ("groups", *b"groups01");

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
        load_sealed(disk, FILE, "it is not a valid group map", Some)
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
