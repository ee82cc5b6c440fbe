//! The files of one group on the disk of a machine. All groups share its space and its faults.

use std::io;
use std::sync::Arc;

use plimsoll::id::GroupId;
use plimsoll::thunk::Registry;
use plimsoll_engine::engine::GroupStores;
use plimsoll_engine::replica::{DiskState, StateOptions};
use plimsoll_store::StoreError;
use plimsoll_store::disk::{Disk, File};

/// The files whose names begin with a prefix.
#[derive(Debug)]
pub(super) struct Section {
    disk: Arc<dyn Disk>,
    prefix: String,
}

impl Section {
    /// Where the versions of a group lie. Those of the root group have no prefix.
    pub(super) fn of(disk: &Arc<dyn Disk>, group: GroupId) -> Arc<dyn Disk> {
        let disk = Arc::clone(disk);
        match group {
            GroupId::ROOT => disk,
            _ => Arc::new(Self {
                disk,
                prefix: format!("{group}."),
            }),
        }
    }

    fn name(&self, name: &str) -> String {
        format!("{}{name}", self.prefix)
    }
}

impl Disk for Section {
    fn open(&self, name: &str) -> io::Result<Arc<dyn File>> {
        self.disk.open(&self.name(name))
    }

    fn names(&self) -> io::Result<Vec<String>> {
        let names = self.disk.names()?;
        Ok(names
            .iter()
            .filter_map(|name| name.strip_prefix(&self.prefix))
            .map(str::to_owned)
            .collect())
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.disk.rename(&self.name(from), &self.name(to))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.disk.remove(&self.name(name))
    }

    fn sync(&self) -> io::Result<()> {
        self.disk.sync()
    }

    fn path(&self) -> String {
        format!("{}/{}", self.disk.path(), self.prefix)
    }
}

/// Makes and removes sections as groups move.
#[derive(Debug)]
pub(super) struct Sections(pub(super) Arc<dyn Disk>, pub(super) StateOptions);

impl GroupStores<DiskState> for Sections {
    fn create(&self, group: GroupId, registry: Arc<Registry>) -> Result<DiskState, StoreError> {
        DiskState::open(Section::of(&self.0, group), registry, self.1)
    }

    fn delete(&self, group: GroupId) -> Result<(), StoreError> {
        let section = Section::of(&self.0, group);
        let deleted = section.names().and_then(|names| {
            names.iter().try_for_each(|name| section.remove(name))?;
            names.first().map_or(Ok(()), |_| section.sync())
        });
        deleted.map_err(|error| StoreError::of_medium(&*section, "", "delete", error))
    }
}
