//! The beginning of a cluster, as a folder keeps it: the first members, and a number that no other
//! beginning has.
//!
//! The number is drawn once and is the same in the folders of all nodes. It distinguishes two
//! clusters that began separately, even if one authority signed the certificates of both. The file
//! is written under another name and renamed, so it exists completely or not at all. See
//! `docs/internals/protocol.md#node-identity`.

use super::identity::{load_sealed, save_sealed};
use plimsoll_core::id::{Epoch, GenesisId, NodeId};
use plimsoll_protocol::config::{Membership, MembershipError};
use plimsoll_store::StoreError;
use plimsoll_store::disk::Disk;

const NAME: &str = "genesis";
const FILE: (&str, [u8; 8]) = (NAME, *b"genesis1");

/// The beginning of a cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Genesis {
    /// The number that no other beginning has.
    pub id: GenesisId,
    /// The first epoch.
    pub first: Membership,
}

impl Genesis {
    /// A beginning with these first members. All of them are coordinators.
    ///
    /// # Errors
    ///
    /// There are no members or too many, or one is named twice.
    pub fn new(id: GenesisId, members: impl IntoIterator<Item = NodeId>) -> Result<Self, MembershipError> {
        let members: Vec<NodeId> = members.into_iter().collect();
        let first = Membership::new(Epoch::FIRST, members.clone(), members)?;
        Ok(Self { id, first })
    }

    /// Reads the beginning from the folder on `disk`. Returns `None` if the folder has none.
    ///
    /// # Errors
    ///
    /// The file is damaged, or the medium fails.
    pub fn load(disk: &dyn Disk) -> Result<Option<Self>, StoreError> {
        load_sealed(
            disk,
            FILE,
            "it is not a genesis file",
            |(id, members): (_, Vec<NodeId>)| Self::new(id, members).ok(),
        )
    }

    /// Writes the beginning to `disk`, durably. It replaces an earlier one.
    ///
    /// # Errors
    ///
    /// The medium fails. An earlier beginning is still there.
    pub fn save(&self, disk: &dyn Disk) -> Result<(), StoreError> {
        save_sealed(disk, FILE, &(self.id, &self.first.members))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use plimsoll_store::disk::SimulatedDisk;

    #[test]
    fn a_genesis_is_read_back_and_a_flipped_bit_is_found() {
        let disk = SimulatedDisk::new(1);
        assert_eq!(Genesis::load(&disk).expect("sound"), None);
        let genesis = Genesis::new(GenesisId::new(1 << 90), [3, 1, 2].map(NodeId::new)).expect("three nodes");
        genesis.save(&disk).expect("sound");
        assert_eq!(Genesis::load(&disk).expect("sound"), Some(genesis));
        for offset in 0..30 {
            let damaged = disk.fork().reopen();
            assert!(damaged.flip(NAME, offset, 3));
            assert!(
                matches!(Genesis::load(&damaged), Err(StoreError::Damaged { .. })),
                "byte {offset}"
            );
        }
    }
}
