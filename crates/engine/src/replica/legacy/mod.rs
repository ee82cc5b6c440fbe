//! What the format of a data directory says about the earlier releases that have opened it.
//!
//! A directory from below the floor is not converted. It is *lifted*: it gets a format of its own,
//! and runs at the floor without asking the other members. See
//! `docs/internals/deploys.md#data-from-below-the-floor`.

use super::format::Format;
use super::identity::Identity;
use plimsoll_core::thunk::Level;
use plimsoll_store::StoreError;
use plimsoll_store::disk::Disk;

/// From this level on, a directory says which program has run its records.
const PROVENANCE: Level = Level::new(5);

/// Lifts the directory on `disk` if it is below the floor, so that no earlier release opens it
/// again. This must come before its first frame or log entry (M-3), and after the check of the
/// program's code (M-4).
///
/// # Errors
///
/// The identity file cannot be read or replaced. The replica must not start then, even if the disk
/// is only full.
pub fn lift(disk: &dyn Disk) -> Result<(), StoreError> {
    if Identity::format(disk)? < Some(Format::of(Level::FLOOR)) {
        Identity::raise_format(disk, Format::LIFTED)?;
    }
    Ok(())
}

/// Whether the node on `disk` may talk to nodes of earlier releases (M-2).
///
/// Only a cluster in which every member has had 0.5.0 gives a directory the floor's own format. The
/// cluster of a lifted one may have nodes that would misread its records, and so may every cluster
/// above the floor.
///
/// # Errors
///
/// The identity file cannot be read.
pub fn admits_earlier_nodes(disk: &dyn Disk) -> Result<bool, StoreError> {
    Ok(Identity::format(disk)? == Some(Format::of(Level::FLOOR)))
}

/// Whether the directory on `disk` may have been left by a release that kept no provenance.
pub(super) fn predates_provenance(disk: &dyn Disk) -> bool {
    let format = Identity::format(disk).ok().flatten();
    format < Some(Format::of(PROVENANCE))
}

#[cfg(test)]
mod tests {
    use super::*;
    use plimsoll_core::id::{ClusterId, NodeId, StorageId};
    use plimsoll_store::disk::{Crash, SimulatedDisk};

    fn directory_at(level: u32) -> SimulatedDisk {
        let identity = Identity {
            cluster: ClusterId::new(1),
            node: NodeId::new(1),
            storage: StorageId::new(1),
        };
        let disk = SimulatedDisk::new(1);
        identity.create(&disk).unwrap();
        Identity::raise_format(&disk, Format::of(Level::new(level))).unwrap();
        disk
    }

    #[test]
    fn only_a_directory_that_has_reached_the_floor_with_its_cluster_admits_earlier_nodes() {
        for (level, format, admits) in [(2, 6, false), (4, 6, false), (5, 6, false), (6, 5, true), (7, 7, false)] {
            let disk = directory_at(level);
            lift(&disk).unwrap();
            let disk = disk.crash(Crash::LoseAll);
            assert_eq!(Identity::format(&disk).unwrap(), Some(Format(format)), "level {level}");
            assert_eq!(admits_earlier_nodes(&disk).unwrap(), admits, "level {level}");
        }
    }

    #[test]
    fn a_lifted_directory_stays_lifted_until_the_level_rises_above_the_floor() {
        let disk = directory_at(4);
        lift(&disk).unwrap();
        for (level, format) in [(5, 6), (6, 6), (7, 7)] {
            Identity::raise_format(&disk, Format::of(Level::new(level))).unwrap();
            assert_eq!(Identity::format(&disk).unwrap(), Some(Format(format)));
            assert!(!admits_earlier_nodes(&disk).unwrap());
        }
    }

    #[test]
    fn a_directory_that_cannot_be_lifted_is_an_error_and_keeps_its_format() {
        let disk = directory_at(5);
        disk.set_capacity(Some(0));
        assert!(matches!(lift(&disk), Err(StoreError::Full { .. })));
        assert_eq!(Identity::format(&disk).unwrap(), Some(Format(4)));
    }
}
