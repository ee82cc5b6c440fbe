//! How a shell opens stores that heal.

use crate::engine::Worker;
use crate::replica::inspection::{Depth, Inspection};
use crate::replica::log::Replay;
use crate::replica::restatement::{Restatement, Restater};
use crate::replica::{DiskState, ReplicaLog, StateOptions};
use plimsoll_core::id::{GroupId, StorageId};
use plimsoll_core::thunk::Registry;
use plimsoll_core::time::Hlc;
use plimsoll_protocol::{LogEntry, Recovered};
use plimsoll_store::StoreError;
use plimsoll_store::disk::Disk;
use plimsoll_store::segments::{SegmentLog, SegmentOptions};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

type NodeLog = ReplicaLog<SegmentLog<LogEntry>>;

/// What an inspection means for the start of a process. The default is for a new directory.
#[derive(Debug, Default)]
pub struct Opening {
    /// The bound of each group up to which its records are of no use to the node.
    covered: BTreeMap<GroupId, Hlc>,
    /// The versions that only a snapshot can bring back, and what is wrong with them.
    pub lost: BTreeMap<GroupId, StoreError>,
    restatement: Option<Restatement>,
    alarm: Arc<AtomicBool>,
}

impl Opening {
    /// Checks the versions of a group.
    ///
    /// # Errors
    ///
    /// They are of a later format, or the medium fails.
    pub fn inspect(&mut self, log: &Inspection, group: GroupId, disk: &Arc<dyn Disk>) -> Result<(), StoreError> {
        let flushed = match log.check(group, disk, Depth::Indexes) {
            Err(error) if error.is_damage() => {
                self.lost.insert(group, error);
                Hlc::MAX
            }
            flushed => flushed?,
        };
        self.covered.insert(group, log.recovered.of(group).covered(flushed));
        self.restatement.clone_from(&log.restatement);
        Ok(())
    }

    /// Whether the log is opened after damage in its flushed part.
    pub fn passes_damage(&self) -> bool {
        self.restatement.is_some()
    }

    /// Opens the log. `on_progress` gets how many entries of how many were replayed.
    ///
    /// # Errors
    ///
    /// See [`SegmentLog::open`] and [`ReplicaLog::open`].
    pub fn log(
        &self,
        (disk, storage): (&Arc<dyn Disk>, StorageId),
        (options, run_bytes): (SegmentOptions, usize),
        on_progress: &mut dyn FnMut(u64, u64),
    ) -> Result<(NodeLog, Recovered), StoreError> {
        let restatement = self.restatement.as_ref();
        let needed = restatement.map(|found| &found.needed);
        let (segments, opened) =
            SegmentLog::open_needing(Arc::clone(disk), (storage, needed), options, &mut |_, _| {})?;
        if opened.is_torn {
            tracing::info!(folder = %disk.path(), "discarded a torn write that a crash left at the end of the log");
        }
        let replay = Replay {
            covered: self.covered.clone(),
            restatement,
            restater: Some(Arc::new(Restater::new(Arc::clone(disk), storage))),
        };
        ReplicaLog::replay(segments, run_bytes, replay, &mut |entries| {
            on_progress(entries, opened.entries)
        })
    }

    /// Opens the versions of a group.
    ///
    /// # Errors
    ///
    /// See [`DiskState::open`].
    pub fn state(
        &self,
        (group, disk): (GroupId, Arc<dyn Disk>),
        registry: &Arc<Registry>,
        options: StateOptions,
    ) -> Result<DiskState, StoreError> {
        let lost = self.lost.get(&group).map(|why| (self.covered[&group], why.clone()));
        DiskState::open_healing(disk, (Arc::clone(registry), options), &self.alarm, lost)
    }
}

/// Lets a process heal, and help its peers. An [`Opening`] must have opened its states.
pub fn enable_healing(worker: Worker<DiskState>, log: &NodeLog) -> Worker<DiskState> {
    let alarm = Arc::clone(worker.state().versions().alarm().expect("it outlives damage"));
    log.archive.shelf.get_or_init(|| Arc::downgrade(&log.log().shelf));
    worker
        .pipeline()
        .damage
        .stores
        .get_or_init(|| (Arc::clone(&log.archive), alarm));
    worker
}
