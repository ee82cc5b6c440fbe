//! How the threads of a process learn of damage to its files.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use crate::replica::archive::Archive;
use plimsoll_core::time::{Hlc, Timestamp};
use plimsoll_store::StoreError;
use plimsoll_store::versions::mending::RowsWanted;

/// The condition of a replica that needs the engine's attention.
#[derive(Debug, Default)]
pub(crate) struct Condition {
    /// The first damage that needs a peer.
    pub(crate) damage: Option<StoreError>,
    /// Whether only a snapshot helps.
    pub(crate) is_lost: bool,
    /// Whether some rows are still readable, but no patch can bring back the others.
    pub(crate) is_beyond_patches: bool,
    /// How many blocks are damaged or patched.
    pub(crate) flaws: usize,
    pub(crate) awaits_rewrite: bool,
    /// The next request for rows, with its number.
    pub(crate) wanted: Option<(u64, RowsWanted)>,
    /// How many attempts in a row have failed.
    pub(crate) failures: usize,
    pub(crate) blocked: Option<Blockage>,
    /// How many entries of a snapshot have come, and how many it has.
    pub(crate) received: Option<(u64, u64)>,
    /// Whether that snapshot waits for disk space.
    pub(crate) is_cramped: bool,
}

/// How damage keeps a replica from evaluating.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Blockage {
    /// The record at this timestamp has met damage.
    Record(Timestamp),
    /// The state is unusable, whatever the record.
    State,
}

impl Blockage {
    /// The bound up to which the replica cannot evaluate records without help.
    pub(crate) fn upto(self) -> Timestamp {
        match self {
            Self::Record(at) => at,
            Self::State => Timestamp::last_at(Hlc::MAX),
        }
    }
}

#[derive(Debug, Default)]
pub(crate) struct Damage {
    /// The log, and the alarm that a read raises when it meets damage. Without them nothing heals,
    /// and damage is fatal.
    pub(crate) stores: OnceLock<(Arc<Archive>, Arc<AtomicBool>)>,
}

impl Damage {
    pub(crate) fn archive(&self) -> Option<&Archive> {
        Some(&self.stores.get()?.0)
    }

    pub(crate) fn alarm(&self) -> Option<&Arc<AtomicBool>> {
        Some(&self.stores.get()?.1)
    }

    pub(crate) fn is_alarmed(&self) -> bool {
        self.alarm().is_some_and(|alarm| alarm.load(Ordering::Acquire))
    }

    /// The result of a read; `None` if it has met damage that may heal.
    pub(crate) fn excuse<T>(&self, read: Result<T, StoreError>) -> Result<Option<T>, StoreError> {
        match read {
            Err(error) if error.is_damage() && self.alarm().is_some() => Ok(None),
            read => read.map(Some),
        }
    }
}
