//! A machine as the source of a rebuild, and as a node of the cluster that comes of it.

use std::sync::Arc;

use plimsoll::time::Hlc;
use plimsoll_engine::replica::Identity;
use plimsoll_engine::replica::rebuild::Source;
use plimsoll_engine::replica::salvage::salvage;
use plimsoll_protocol::LogEntry;
use plimsoll_store::disk::{Crash, Disk};

use super::super::outside::Outside;
use super::Host;
use super::replicas::Trail;

impl Host {
    /// What a rebuild would find here after a kill, and the disk with the versions. Returns `None` if
    /// no node has run here, or if its log cannot be read.
    pub(in crate::world) fn as_source(&self, number: usize) -> Option<(Source, Arc<dyn Disk>)> {
        let disk = self.storage.disk().fork().crash(Crash::LoseAll);
        let disk: Arc<dyn Disk> = Arc::new(disk);
        let identity = Identity::load(&*disk).ok()??;
        let first_members = self.genesis.members.clone();
        let (recovered, damage) = salvage(&disk, identity.storage, &first_members).ok()?;
        let layout = self.storage.layout().map(|layout| (**layout).clone());
        let source = Source {
            number,
            node: self.id,
            disk: self.storage.unsynced().copy(),
            recovered,
            damage,
            groups: layout.as_ref().map_or(0, |layout| layout.map().all().len() as u32),
            layout,
            first_members,
        };
        Some((source, disk))
    }

    pub(in crate::world) fn has_damaged_disk(&self) -> bool {
        self.storage.is_rotten()
    }

    /// Whether its node knows a decree that has skipped or voided records since this time.
    pub(in crate::world) fn knows_decree_on_records(&self, since: Hlc) -> bool {
        self.engine().any(|engine| engine.node().has_decreed_since(since))
    }

    /// Gives a first member the versions of a rebuild, before its first step.
    pub(in crate::world) fn begin_rebuilt(&mut self, versions: &Arc<dyn Disk>, bound: Hlc, outside: &mut Outside) {
        if self.running.take().is_none() {
            return;
        }
        let groups = self.storage.seed(versions, bound);
        self.open_first();
        let logged = Vec::<LogEntry>::from_iter(self.storage.logged().cloned());
        outside.watcher.on_durable(self.id, &logged);
        for (group, node) in self.running.iter().flat_map(|running| running.engine.nodes()) {
            outside.watcher.in_group(group, |watcher| {
                // The watcher has not seen how the first cluster came to this bound.
                watcher.on_step(node, &[]);
                watcher.on_restart(node);
            });
        }
        for group in groups {
            self.trails.insert(group, Trail::from_snapshot(bound));
            outside
                .watcher
                .in_group(group, |watcher| watcher.on_snapshot(self.id, bound));
        }
    }
}
