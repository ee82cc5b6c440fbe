//! The groups that a rebuild is asked for, and the directory in which they are put together.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::files::versions_in;
use crate::runtime::setup::folders::folder_when_free;
use crate::runtime::setup::group_folders::inode;
use plimsoll_core::groups::implied::implied_rules;
use plimsoll_core::groups::{GroupMap, GroupsError, Layout, Rule};
use plimsoll_core::id::GroupId;
use plimsoll_core::thunk::Registry;
use plimsoll_core::time::Hlc;
use plimsoll_engine::replica::Partition;
use plimsoll_engine::replica::partition::save_groups;
use plimsoll_engine::replica::rebuild::{Division, Gathered, RebuildError, Sources, Stage, divide};
use plimsoll_store::disk::Disk;

/// What a program has said of the new groups.
#[derive(Debug, Default)]
pub(super) struct Asked {
    /// `None` keeps their number.
    pub(super) groups: Option<u32>,
    pub(super) rules: Vec<Rule>,
}

/// The new groups.
pub(super) struct Regrouping {
    pub(super) map: GroupMap,
    /// The rules that the tables imply, if the new database is an embedded one with groups. Its
    /// program gives only the others when it opens it.
    implied: Option<Vec<Rule>>,
}

impl Regrouping {
    pub(super) fn new(
        asked: Asked,
        sources: &Sources,
        registry: &Registry,
        is_embedded: bool,
    ) -> Result<Self, GroupsError> {
        let groups = asked.groups.unwrap_or(sources.kept().groups.max(1));
        let implied = implied_rules(registry, &asked.rules);
        Ok(Self {
            map: GroupMap::new(groups, [implied.clone(), asked.rules].concat())?,
            implied: (is_embedded && groups > 1).then_some(implied),
        })
    }

    /// Writes the versions of the new groups into `divided`, which is laid out like the directory
    /// of a replica that holds them all. Returns how far they reach.
    pub(super) fn write(
        &self,
        sources: &Sources,
        gathered: &Gathered,
        divided: &Path,
        copies: u64,
        report: fn(Stage),
    ) -> Result<BTreeMap<GroupId, Hlc>, RebuildError> {
        let create = |group| Ok(Arc::new(folder_when_free(versions_in(divided, group))?) as Arc<dyn Disk>);
        let division = Division {
            map: &self.map,
            create: &create,
            copies,
            report: &report,
        };
        let bounds = divide(sources, gathered, &division)?;
        if let Some(implied) = &self.implied {
            save_groups(&folder_when_free(divided)?, Partition::of(&self.map), implied)?;
        }
        Ok(bounds)
    }
}

/// How many copies of the data go to the disk of the first of the `outer` directories, for so many
/// new replicas. If others lie elsewhere, only one is certain.
pub(super) fn copies_on_first_disk(outer: &[PathBuf], replicas: usize, layout: Option<&Layout>) -> u64 {
    let device = |folder: &PathBuf| inode(folder).map(|(device, _)| device);
    let first = device(&outer[0]);
    match first.is_some() && outer.iter().all(|folder| device(folder) == first) {
        true => layout.map_or(replicas, |layout| layout.members(GroupId::FIRST).len()) as u64,
        false => 1,
    }
}
