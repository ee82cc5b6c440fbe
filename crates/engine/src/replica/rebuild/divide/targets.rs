//! The versions of the new groups, while they are written.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::super::states::{FLUSH_BYTES, bound, flush};
use super::Division;
use crate::executor::Computed;
use crate::replica::{DiskState, ReplicaState, StateOptions};
use plimsoll_core::groups::GroupMap;
use plimsoll_core::groups::keys::copy_of;
use plimsoll_core::id::GroupId;
use plimsoll_core::key::{Key, Value};
use plimsoll_core::thunk::Registry;
use plimsoll_core::time::{Hlc, Timestamp};
use plimsoll_store::versions::Standing;
use plimsoll_store::{DiskVersions, History, OutcomeTable, StoreError, Versions};

/// The stores of the groups that own keys. In a database without groups, group 1 stands for the
/// root group.
pub(super) struct Targets<'a> {
    map: &'a GroupMap,
    stores: BTreeMap<GroupId, DiskVersions>,
    /// The evaluated bound of all of them, which lies above every old version.
    end: Hlc,
    /// Each store's share of the memory.
    flush_bytes: u64,
}

impl<'a> Targets<'a> {
    /// Creates stores that can be read from the snapshot `oldest` up to `end`.
    pub(super) fn create(division: &Division<'a>, oldest: Hlc, end: Hlc) -> Result<Self, StoreError> {
        let groups = division.map.all();
        let cache_bytes = StateOptions::default().cache_bytes / groups.len();
        let mut stores = BTreeMap::new();
        for group in groups.iter() {
            let disk = (division.create)(if groups.len() > 1 { group } else { GroupId::ROOT })?;
            let mut versions = DiskState::open_versions(&disk, cache_bytes)?;
            versions.collect(oldest);
            versions.set_evaluated(end);
            stores.insert(group, versions);
        }
        Ok(Self {
            map: division.map,
            stores,
            end,
            flush_bytes: 2 * FLUSH_BYTES / groups.len() as u64,
        })
    }

    pub(super) fn map(&self) -> &'a GroupMap {
        self.map
    }

    /// The timestamp of what the division itself writes.
    pub(super) fn now(&self) -> Timestamp {
        Timestamp::last_at(self.end)
    }

    pub(super) fn free_bytes(&self) -> Option<u64> {
        Some(self.stores[&GroupId::FIRST].space()?.free())
    }

    /// Adds a version to a group. The versions of one key must ascend.
    pub(super) fn put(
        &mut self,
        group: GroupId,
        key: Key,
        at: Timestamp,
        value: Option<Value>,
    ) -> Result<(), StoreError> {
        let versions = self.stores.get_mut(&group).expect("the map names only its groups");
        versions.put(key, at, value);
        if versions.unflushed_memory_bytes() >= self.flush_bytes {
            write_out(versions, OutcomeTable::default())?;
        }
        Ok(())
    }

    /// Adds a version of a user's key to its owner, and its copies if it is shared or belongs to
    /// the catalog.
    pub(super) fn put_row(&mut self, key: Key, at: Timestamp, value: Option<Value>) -> Result<(), StoreError> {
        if self.stores.len() > 1 && self.map.is_copied(&key) {
            for group in self.map.all().iter() {
                self.put(group, copy_of(group, &key), at, value.clone())?;
            }
        }
        self.put(self.map.owner(&key), key, at, value)
    }

    /// Flushes every group, and gives each these outcomes.
    pub(super) fn flush_with(&mut self, outcomes: &OutcomeTable) -> Result<(), StoreError> {
        let mut stores = self.stores.values_mut();
        stores.try_for_each(|versions| write_out(versions, outcomes.clone()))
    }

    /// Gives the root group its map, once everything else is flushed. Returns the bound of each
    /// state.
    pub(super) fn finish(
        self,
        division: &Division<'_>,
        registry: Arc<Registry>,
    ) -> Result<BTreeMap<GroupId, Hlc>, StoreError> {
        let is_flushed = |versions: &DiskVersions| versions.unflushed_bytes() == 0 && versions.flushed() == self.end;
        assert!(self.stores.values().all(is_flushed), "the last flush has everything");
        let mut bounds = BTreeMap::from([(GroupId::ROOT, self.end)]);
        if self.stores.len() > 1 {
            let mut root = DiskState::open((division.create)(GroupId::ROOT)?, registry, StateOptions::default())?;
            let batch = bound(self.end);
            let mut run = root.executor().begin(&batch);
            root.apply(&mut run, Computed::of_map(self.map, self.end.prev()));
            root.finish(run)?;
            flush(&mut root, 0)?;
            bounds.extend(self.stores.keys().map(|group| (*group, self.end)));
        }
        Ok(bounds)
    }
}

/// Flushes a store. Its digest begins anew, alike in all replicas since they get the same files.
fn write_out(versions: &mut DiskVersions, outcomes: OutcomeTable) -> Result<(), StoreError> {
    let standing = Standing {
        last: Timestamp::last_at(versions.evaluated()),
        ..Standing::default()
    };
    let flushed = versions.begin_flush(outcomes, standing).write();
    versions.end_flush(flushed).map(drop)
}
