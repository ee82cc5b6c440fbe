//! The file `quarantine`: which replicas of a node have diverged.
//!
//! A restart would otherwise put them back into service with their wrong rows, and the restart that
//! brings the fix is the first thing that an operator does. Tests: `tests/deploys/quarantine.rs`.

use std::collections::BTreeMap;

use super::identity::{load_sealed, save_sealed};
use plimsoll_core::id::GroupId;
use plimsoll_protocol::Divergence;
use plimsoll_store::StoreError;
use plimsoll_store::disk::Disk;

const FILE: (&str, [u8; 8]) = ("quarantine", *b"quaran01");

pub(super) type Quarantined = BTreeMap<GroupId, Divergence>;

pub(super) fn load(disk: &dyn Disk) -> Result<Quarantined, StoreError> {
    match load_sealed(disk, FILE, "", Some) {
        Err(StoreError::Damaged { file, place, .. }) => {
            let reason = "it says which replicas have diverged, so replace this node".to_owned();
            Err(StoreError::Damaged { file, place, reason })
        }
        loaded => loaded.map(Option::unwrap_or_default),
    }
}

pub(super) fn save(disk: &dyn Disk, quarantined: &Quarantined) -> Result<(), StoreError> {
    if !quarantined.is_empty() {
        return save_sealed(disk, FILE, quarantined);
    }
    let removed = disk.remove(FILE.0).and_then(|()| disk.sync());
    removed.map_err(|error| StoreError::of_medium(disk, FILE.0, "remove", error))
}
