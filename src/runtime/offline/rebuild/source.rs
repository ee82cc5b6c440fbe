//! The data directories from which a database is rebuilt. They are locked and read, but not
//! changed.

use std::cmp::Reverse;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::super::first_format;
use super::files::{copy_versions, store_failed, versions_in};
use crate::runtime::setup::failure::OpenError;
use crate::runtime::setup::folders::{folder_when_free, has_replica};
use crate::runtime::setup::inspection::check_knows_groups;
use crate::runtime::setup::storage::{embedding, replicas_in};
use plimsoll_core::id::{ClusterId, GroupId};
use plimsoll_engine::replica::rebuild::{RebuildError, Source, Sources, Workspace};
use plimsoll_engine::replica::salvage::salvage;
use plimsoll_engine::replica::{Genesis, Identity, Partition, load_layout};
use plimsoll_store::StoreError;
use plimsoll_store::disk::Disk;

/// What all replicas of one database have in common.
#[derive(PartialEq)]
struct Database {
    cluster: ClusterId,
    genesis: Option<Genesis>,
    is_first_format: bool,
}

fn open(folder: &Path, number: usize) -> Result<(Source, Database), OpenError> {
    if !has_replica(folder) {
        let folder = folder.to_owned();
        return Err(OpenError::NoReplica { folder });
    }
    let first = first_format::Log::read(folder)?;
    let disk: Arc<dyn Disk> = Arc::new(folder_when_free(folder)?);
    check_knows_groups(folder, &*disk)?;
    let layout = load_layout(&*disk)?;
    let identity = Identity::load(&*disk)?.ok_or_else(|| OpenError::NotRebuilt {
        folder: folder.to_owned(),
        reason: "it comes from a rebuild or a recovery, and has not run since; start it once, or give the original directories".to_owned(),
    })?;
    let genesis = match (Genesis::load(&*disk)?, embedding(folder)) {
        (None, Some(above)) => Genesis::load(&folder_when_free(above)?)?,
        (genesis, _) => genesis,
    };
    let is_first_format = first.is_some();
    let ((recovered, damage), first_members) = match first {
        Some(log) => ((log.recovered, None), log.members),
        None => {
            let members = Vec::from_iter(genesis.iter().flat_map(|genesis| genesis.first.members.clone()));
            (salvage(&disk, identity.storage, &members)?, members)
        }
    };
    let source = Source {
        number,
        node: identity.node,
        groups: match &layout {
            Some(layout) => layout.map().all().len() as u32,
            None => Partition::load(&*disk)?.map_or(0, |partition| partition.groups),
        },
        layout,
        first_members,
        disk,
        recovered,
        damage,
    };
    let database = Database {
        cluster: identity.cluster,
        genesis,
        is_first_format,
    };
    Ok((source, database))
}

/// The directories of the sources, and that in which the new versions are put together.
pub(super) struct Directories {
    /// By the numbers of the sources.
    sources: Vec<PathBuf>,
    pub(super) gathered: PathBuf,
    pub(super) is_first_format: bool,
}

impl Directories {
    pub(super) fn open(given: &[PathBuf], gathered: PathBuf) -> Result<(Self, Sources), OpenError> {
        let (mut folders, mut opened) = (Vec::<PathBuf>::new(), Vec::new());
        for folder in given {
            let mut named = replicas_in(folder);
            if named.is_empty() {
                named.push(folder.clone());
            }
            let is_same = |one: &Path, other: &Path| one.canonicalize().ok() == other.canonicalize().ok();
            named.retain(|folder| !folders.iter().any(|known| is_same(known, folder)));
            let first = folders.len();
            for folder in named {
                opened.push(open(&folder, folders.len())?);
                folders.push(folder);
            }
            // The logs of the others reach back to the versions of the first.
            opened[first..].sort_by_key(|(source, _)| Reverse(source.recovered.highest_covered()));
        }
        let (first, database) = opened.first().ok_or(OpenError::NoFolder)?;
        if let Some((other, found)) = opened.iter().find(|(_, found)| found != database) {
            let reason = format!(
                "it belongs to another database than {}",
                folders[first.number].display()
            );
            return Err(refusal(&folders[other.number], found.is_first_format, reason));
        }
        let directories = Self {
            sources: folders,
            gathered,
            is_first_format: database.is_first_format,
        };
        let sources = Sources::new(opened.into_iter().map(|(source, _)| source).collect())?;
        if directories.is_first_format && !sources.are_majority() {
            let reason = format!(
                "it is one node of a cluster, and the others may hold acknowledged transactions; stop all nodes, and \
                 give the data directories of {:?} too",
                sources.missing()
            );
            return Err(directories.fault(sources.kept(), reason));
        }
        Ok((directories, sources))
    }

    /// The error that names a source.
    pub(super) fn fault(&self, source: &Source, reason: impl Into<String>) -> OpenError {
        refusal(&self.sources[source.number], self.is_first_format, reason.into())
    }

    pub(super) fn explain(&self, error: RebuildError) -> OpenError {
        match error {
            RebuildError::Refused { source, reason } => refusal(&self.sources[source], self.is_first_format, reason),
            RebuildError::Damaged { source, group, reason } => {
                let folder = versions_in(&self.sources[source], group);
                OpenError::NotRebuilt { folder, reason }
            }
            RebuildError::Store(error) => error.into(),
        }
    }
}

impl Workspace for Directories {
    fn copy(&self, source: &Source, group: GroupId) -> Result<Arc<dyn Disk>, StoreError> {
        let to = versions_in(&self.gathered, group);
        if to.exists() {
            fs::remove_dir_all(&to).map_err(store_failed(&to, "remove it"))?;
        }
        copy_versions(&versions_in(&self.sources[source.number], group), &to)?;
        Ok(Arc::new(folder_when_free(to)?))
    }
}

fn refusal(folder: &Path, is_first_format: bool, reason: String) -> OpenError {
    let folder = folder.to_owned();
    match is_first_format {
        true => OpenError::FirstFormat { folder, reason },
        false => OpenError::NotRebuilt { folder, reason },
    }
}
