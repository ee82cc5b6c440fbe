//! The versions of one key in memory.
//!
//! The layout serves reads of the newest version, which nearly every read is. That version lies
//! beside its key, so the read follows no further pointer.

use plimsoll_core::key::Value;
use plimsoll_core::time::{Hlc, Timestamp};
use plimsoll_core::transaction::Versioned;

/// The value that was written at a timestamp; none is a deletion.
pub(super) type Version = (Timestamp, Option<Value>);

/// The versions of one key; at least one.
#[derive(Clone, Debug)]
pub(super) struct Chain {
    newest: Version,
    /// The versions before the newest one, ascending.
    older: Vec<Version>,
}

impl Chain {
    pub(super) fn new(version: Version) -> Self {
        Self {
            newest: version,
            older: Vec::new(),
        }
    }

    pub(super) fn newest(&self) -> &Version {
        &self.newest
    }

    /// How many versions are kept.
    pub(super) fn len(&self) -> usize {
        self.older.len() + 1
    }

    /// The newest version at or below `at`, which may be a deletion.
    fn reached(&self, at: Timestamp) -> Option<&Version> {
        if self.newest.0 <= at {
            return Some(&self.newest);
        }
        let place = self.older.partition_point(|(timestamp, _)| *timestamp <= at);
        self.older.get(place.checked_sub(1)?)
    }

    /// The newest version at or below `at`, unless it is a deletion.
    pub(super) fn visible(&self, at: Timestamp) -> Option<Versioned> {
        let (timestamp, value) = self.reached(at)?;
        Some(Versioned {
            timestamp: *timestamp,
            value: value.clone()?,
        })
    }

    /// The versions that a snapshot at or above `oldest` can see, ascending.
    fn kept(&self, oldest: Hlc) -> impl Iterator<Item = &Version> {
        self.older[self.base(oldest)..].iter().chain([&self.newest])
    }

    /// The versions that a snapshot at or above `oldest` can see, ascending. A deletion in front of
    /// all others is left out.
    pub(super) fn history(&self, oldest: Hlc) -> impl Iterator<Item = &Version> {
        let (timestamp, value) = self.older.get(self.base(oldest)).unwrap_or(&self.newest);
        let is_void = timestamp.hlc <= oldest && value.is_none();
        self.kept(oldest).skip(usize::from(is_void))
    }

    /// The place of the newest version at or below `oldest`, or of the first version if there is
    /// none.
    fn base(&self, oldest: Hlc) -> usize {
        if self.newest.0.hlc <= oldest {
            self.older.len()
        } else {
            let reached = self.older.partition_point(|(timestamp, _)| timestamp.hlc <= oldest);
            reached.saturating_sub(1)
        }
    }

    /// Adds a version, which must be above all others. `oldest` is the lowest snapshot that can
    /// still be read.
    pub(super) fn push(&mut self, version: Version, oldest: Hlc) {
        if self.older.len() == self.older.capacity() {
            // This happens only now, so that the chain of a key with many writes is not moved with
            // every write.
            self.prune(oldest);
        }
        self.older.push(std::mem::replace(&mut self.newest, version));
    }

    /// Drops the versions that are covered by a newer one at or below `oldest`.
    pub(super) fn prune(&mut self, oldest: Hlc) {
        if self.newest.0.hlc <= oldest {
            // Most keys have one version for most of the time, and then need no list.
            self.older = Vec::new();
        } else {
            let reached = self.older.partition_point(|(timestamp, _)| timestamp.hlc <= oldest);
            self.older.drain(..reached.saturating_sub(1));
        }
    }

    /// Whether every snapshot at or above `oldest` sees the key as deleted.
    pub(super) fn is_gone(&self, oldest: Hlc) -> bool {
        matches!(self.newest, (deleted, None) if deleted.hlc <= oldest)
    }
}
