//! The log of format 1. Its segments are those of today, but its entries are not.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use crate::runtime::remote::directory::Directory;
use crate::runtime::setup::failure::OpenError;
use crate::runtime::setup::folders::folder_when_free;
use crate::runtime::setup::storage::embedding;
use plimsoll_core::encoding::{Decode, Encode};
use plimsoll_core::id::{Epoch, NodeId};
use plimsoll_core::time::Hlc;
use plimsoll_core::transaction::Record;
use plimsoll_engine::replica::Identity;
use plimsoll_protocol::decree::{Ballot, Decree};
use plimsoll_protocol::{LogEntry, Placement, Recovered};
use plimsoll_store::StoreError;
use plimsoll_store::disk::FolderDisk;
use plimsoll_store::segments::SegmentLog;

#[derive(Encode, Decode)]
enum Entry {
    Records(Epoch, NodeId, Vec<Arc<Record>>),
    Ceiling(Hlc),
    Vote(Epoch, Ballot, Option<(Ballot, FirstDecree)>),
    Decree(FirstDecree),
    Held(Epoch, Vec<(NodeId, Hlc)>),
    Covered(Hlc),
}

#[derive(Encode, Decode)]
struct FirstDecree {
    epoch: Epoch,
    cut: Vec<(NodeId, Hlc)>,
    start: Hlc,
    members: Vec<NodeId>,
    coordinators: Vec<NodeId>,
}

/// What a migration needs of such a log.
pub(in super::super) struct Log {
    pub(in super::super) recovered: Recovered,
    /// The nodes that the replica has heard of. Format 1 did not store the first members.
    pub(in super::super) members: Vec<NodeId>,
}

impl Log {
    /// Reads the log of the replica in `folder`. Returns `None` if it is not of format 1: every
    /// later log begins with an entry that format 1 did not have.
    pub(in super::super) fn read(folder: &Path) -> Result<Option<Self>, OpenError> {
        if !folder.join("identity").exists() || folder.join("genesis").exists() || embedding(folder).is_some() {
            return Ok(None);
        }
        // If this fails, opening the folder says what to do.
        let _ = FolderDisk::make_private(folder);
        let disk = folder_when_free(folder)?;
        let (mut recovered, mut is_empty) = (Recovered::default(), true);
        let mut members: BTreeSet<NodeId> = Directory::load(folder).addresses().into_keys().collect();
        let mut add = |entry| {
            is_empty = false;
            match entry {
                Entry::Records(epoch, coordinator, records) => {
                    members.insert(coordinator);
                    recovered.add(LogEntry::Records {
                        epoch,
                        coordinator,
                        records,
                    });
                }
                Entry::Decree(FirstDecree {
                    epoch,
                    cut,
                    start,
                    members,
                    coordinators,
                }) => {
                    let (placement, skipped) = (Placement::default(), None);
                    recovered.add(LogEntry::Decree(Decree {
                        epoch,
                        cut,
                        start,
                        members,
                        coordinators,
                        placement,
                        skipped,
                    }));
                }
                Entry::Held(_, positions) => members.extend(positions.iter().map(|(coordinator, _)| coordinator)),
                Entry::Covered(bound) => recovered.add(LogEntry::Covered { bound }),
                Entry::Ceiling(_) | Entry::Vote(..) => {}
            }
        };
        let read = Identity::load(&disk).and_then(|identity| {
            let read =
                |identity: Identity| SegmentLog::read_all(&disk, identity.storage, &mut add).map(|()| identity.node);
            identity.map(read).transpose()
        });
        match read {
            Ok(Some(own)) if !is_empty => {
                members.insert(own);
                Ok(Some(Self {
                    recovered,
                    members: members.into_iter().collect(),
                }))
            }
            Ok(_) | Err(StoreError::Damaged { .. }) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }
}
