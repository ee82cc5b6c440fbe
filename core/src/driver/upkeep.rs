//! What the driver, the worker and the reader of a process tell each other about healing, and what
//! an operator sees of it.
//!
//! The enums of their channels are public and cannot grow, so chores wait here, and the channels
//! carry only a nudge.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use crate::encoding::{Decode, Encode};
use crate::id::{GroupId, NodeId};
use crate::protocol::message::{Append, Fetch};
use crate::replica::archive::Archive;
use crate::store::StoreError;
use crate::store::versions::mending::{RowsFound, RowsWanted};
use crate::time::{Hlc, Timestamp};

/// What a node knows of damage to its files, and how far it is with a snapshot.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
#[non_exhaustive]
pub struct HealingStatus {
    /// How many blocks and files are damaged and not healed yet.
    pub damaged: u64,
    /// How many have been healed since the node started.
    pub healed: u64,
    /// How many scrubs it has completed since then.
    pub scrubs: u64,
    /// How many bytes they and the present one have read.
    pub scrubbed_bytes: u64,
    /// Whether a scrub that was asked for is still under way.
    pub is_scrubbing: bool,
    /// While it receives snapshots: how many of their entries have come, and how many there are.
    pub transfer: Option<(u64, u64)>,
    /// What an operator should know.
    pub warning: Option<String>,
}

impl HealingStatus {
    /// The warning and the progress of a snapshot, in words.
    pub fn remarks(&self) -> Vec<String> {
        let progress = self
            .transfer
            .map(|(come, all)| format!("has received {}% of a snapshot", 100 * come / all.max(1)));
        self.warning.iter().cloned().chain(progress).collect()
    }
}

/// What drivers say to each other about one group.
#[derive(Debug, Encode, Decode)]
pub(super) enum Help {
    /// The number tells an answer from those to earlier questions, also of earlier runs.
    WantRows((u64, u64), RowsWanted),
    Rows((u64, u64), RowsFound),
    /// An idle replica has no snapshot above this bound unless it flushes.
    Flush(Hlc),
    WantRecords(Fetch, u32),
    /// `None` if the log lacks them.
    Records(Fetch, Option<Append>),
}

#[derive(Debug)]
pub(super) enum WorkerChore {
    Serve(NodeId, (u64, u64), RowsWanted),
    Mend(u64, RowsFound),
    Flush,
    GiveUp,
}

#[derive(Debug)]
pub(super) enum ReaderChore {
    Serve {
        to: NodeId,
        group: GroupId,
        fetch: Fetch,
        upto: Hlc,
        bytes_max: usize,
    },
    Scrub {
        anew: bool,
    },
}

#[derive(Debug)]
pub(super) enum Outcome {
    Say(NodeId, GroupId, Help),
    Conditions(BTreeMap<GroupId, Condition>),
    Scrubbed { bytes: u64, is_complete: bool },
}

/// The condition of a replica that needs the driver's attention.
#[derive(Debug, Default)]
pub(super) struct Condition {
    /// The first damage that needs a peer, and whether only a snapshot helps.
    pub(super) damage: Option<StoreError>,
    pub(super) is_lost: bool,
    pub(super) flaws: usize,
    pub(super) awaits_rewrite: bool,
    /// The next question with its number, and how many attempts in a row have failed.
    pub(super) wanted: Option<(u64, RowsWanted)>,
    pub(super) failures: usize,
    /// The record that has met damage.
    pub(super) blocked: Option<Timestamp>,
    pub(super) received: Option<(u64, u64)>,
    pub(super) is_cramped: bool,
}

/// A queue that costs no lock while it is empty.
#[derive(Debug)]
pub(super) struct Tray<T>(Mutex<Vec<T>>, AtomicBool);

impl<T> Default for Tray<T> {
    fn default() -> Self {
        Self(Mutex::default(), AtomicBool::new(false))
    }
}

impl<T> Tray<T> {
    pub(super) fn put(&self, item: T) {
        let mut items = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        items.push(item);
        self.1.store(true, Ordering::Release);
    }

    pub(super) fn len(&self) -> usize {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).len()
    }

    pub(super) fn take(&self) -> Vec<T> {
        if !self.1.load(Ordering::Acquire) {
            return Vec::new();
        }
        let mut items = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        self.1.store(false, Ordering::Release);
        std::mem::take(&mut items)
    }
}

#[derive(Debug, Default)]
pub(crate) struct Upkeep {
    /// The log, and the alarm of the states. Without them nothing heals, and damage is fatal.
    pub(crate) stores: OnceLock<(Arc<Archive>, Arc<AtomicBool>)>,
    /// Whether every member takes several pieces of a snapshot at a time.
    pub(super) may_push: AtomicBool,
    pub(super) for_worker: Tray<(GroupId, WorkerChore)>,
    pub(super) for_reader: Tray<ReaderChore>,
    pub(super) for_driver: Tray<Outcome>,
}

impl Upkeep {
    pub(super) fn archive(&self) -> Option<&Archive> {
        Some(&self.stores.get()?.0)
    }

    pub(super) fn alarm(&self) -> Option<&Arc<AtomicBool>> {
        Some(&self.stores.get()?.1)
    }

    pub(super) fn is_alarmed(&self) -> bool {
        self.alarm().is_some_and(|alarm| alarm.load(Ordering::Acquire))
    }

    /// The result of a read; `None` if it has met damage that may heal.
    pub(super) fn excuse<T>(&self, read: Result<T, StoreError>) -> Result<Option<T>, StoreError> {
        match read {
            Err(error) if error.is_damage() && self.alarm().is_some() => Ok(None),
            read => read.map(Some),
        }
    }
}
