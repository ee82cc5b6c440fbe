//! The storages that a cluster had met when a node with an empty directory joined it (I-15).
//!
//! The node has no log yet when it learns of them, so they wait in a file until its first start.

use super::identity::{load_sealed, save_sealed};
use super::log::ReplicaLog;
use plimsoll_core::encoding::{Decode, Encode};
use plimsoll_core::id::GenesisId;
use plimsoll_protocol::hello::Acquaintance;
use plimsoll_protocol::{LogEntry, Recovered};
use plimsoll_store::disk::Disk;
use plimsoll_store::{Log, StoreError};

const NAME: &str = "acquaintances";
const FILE: (&str, [u8; 8]) = (NAME, *b"acquai01");

/// What the peers of a joining node have told it of the identities of all nodes.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Acquaintances {
    /// The cluster of these peers.
    pub genesis: GenesisId,
    /// One entry for each node id. That of the joining node is kept too, for those who join
    /// through it.
    pub met: Vec<Acquaintance>,
}

impl Acquaintances {
    /// Writes the file to `disk`, durably. The genesis must follow it.
    ///
    /// # Errors
    ///
    /// The medium fails.
    pub fn save(&self, disk: &dyn Disk) -> Result<(), StoreError> {
        save_sealed(disk, FILE, self)
    }

    /// If `disk` has the file, appends its entries to the log and removes it.
    ///
    /// # Errors
    ///
    /// The medium fails, or the file is damaged. The call can be repeated.
    pub fn move_into_log<L: Log<Entry = LogEntry, Error = StoreError>>(
        disk: &dyn Disk,
        genesis: GenesisId,
        log: &mut ReplicaLog<L>,
        recovered: &mut Recovered,
    ) -> Result<(), StoreError> {
        let Some(told): Option<Self> = load_sealed(disk, FILE, "it is not a list of nodes", Some)? else {
            return Ok(());
        };
        // An interrupted attempt to join another cluster may have left the file.
        if told.genesis == genesis && !told.met.is_empty() {
            let entries: Vec<LogEntry> = told.met.into_iter().map(LogEntry::Met).collect();
            log.append(entries.clone())?;
            log.sync()?;
            entries.into_iter().for_each(|entry| recovered.add(entry));
        }
        let removed = disk.remove(NAME).and_then(|()| disk.sync());
        removed.map_err(|error| StoreError::of_medium(disk, NAME, "remove", error))
    }
}
