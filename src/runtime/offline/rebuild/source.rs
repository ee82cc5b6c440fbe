//! The folders from which a database is rebuilt. They are locked and read, but not changed.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use plimsoll_core::internal::{LogDamage, first_hole, salvage};

use super::super::first_format;
use crate::groups::Layout;
use crate::id::{GroupId, NodeId};
use crate::protocol::Recovered;
use crate::quorum::majority;
use crate::replica::load_layout;
use crate::replica::{Genesis, Identity, Notes, Partition};
use crate::runtime::setup::failure::OpenError;
use crate::runtime::setup::folders::{folder_when_free, has_replica};
use crate::runtime::setup::inspection::check_knows_groups;
use crate::runtime::setup::machine;
use crate::runtime::setup::storage::{embedding, replicas_in};
use crate::store::disk::FolderDisk;
use crate::time::{Hlc, Timestamp};
use crate::transaction::Record;

/// Where a replay stops before the end of the logs.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Cut {
    pub(super) after: Hlc,
    pub(super) why: String,
}

impl Cut {
    /// At a hole in the log of a member that was still catching up.
    pub(super) fn at_hole(after: Hlc) -> Self {
        let why = format!("the log has a hole after {after}");
        Self { after, why }
    }
}

/// One replica of the old database.
pub(super) struct Source {
    pub(super) folder: PathBuf,
    pub(super) disk: FolderDisk,
    pub(super) recovered: Recovered,
    /// What its log has lost, unless the last flush has restated that.
    damage: Option<LogDamage>,
    /// How many groups own keys; 0 without groups.
    pub(super) groups: u32,
    /// The first layout, if it is a node of a cluster with groups.
    pub(super) layout: Option<Layout>,
    pub(super) is_first_format: bool,
    pub(super) identity: Identity,
    genesis: Option<Genesis>,
    /// The members of its last epoch.
    pub(super) members: Vec<NodeId>,
}

impl Source {
    fn open(folder: &Path) -> Result<Self, OpenError> {
        let no_replica = || OpenError::NoReplica {
            folder: folder.to_owned(),
        };
        if !has_replica(folder) {
            return Err(no_replica());
        }
        let first = first_format::Log::read(folder)?;
        let disk = folder_when_free(folder)?;
        check_knows_groups(folder, &disk)?;
        let layout = load_layout(&disk)?;
        let identity = Identity::load(&disk)?.ok_or_else(no_replica)?;
        let genesis = match (Genesis::load(&disk)?, embedding(folder)) {
            (None, Some(above)) => Genesis::load(&folder_when_free(above)?)?,
            (genesis, _) => genesis,
        };
        let is_first_format = first.is_some();
        let ((recovered, damage), first_members) = match first {
            Some(log) => ((log.recovered, None), log.members),
            None => {
                let members = Vec::from_iter(genesis.iter().flat_map(|genesis| genesis.first.members.clone()));
                (
                    salvage(&(Arc::new(disk.clone()) as _), identity.storage, &members)?,
                    members,
                )
            }
        };
        Ok(Self {
            folder: folder.to_owned(),
            groups: match &layout {
                Some(layout) => layout.map().all().len() as u32,
                None => Partition::load(&disk)?.map_or(0, |partition| partition.groups),
            },
            layout,
            members: recovered.members().map_or(first_members, <[NodeId]>::to_vec),
            disk,
            recovered,
            damage,
            is_first_format,
            identity,
            genesis,
        })
    }

    /// Whether it has a replica of a group that owns keys.
    pub(super) fn holds(&self, group: GroupId) -> bool {
        let held = |first| self.recovered.held(first, self.identity.node);
        self.layout.as_ref().is_none_or(|first| held(first).contains(group))
    }

    /// The error that names this source.
    pub(super) fn fault(&self, reason: impl Into<String>) -> OpenError {
        let (folder, reason) = (self.folder.clone(), reason.into());
        match self.is_first_format {
            true => OpenError::FirstFormat { folder, reason },
            false => OpenError::NotRebuilt { folder, reason },
        }
    }
}

/// Replicas of one database. The state of the first one is kept.
pub(super) struct Sources(Vec<Source>);

impl Sources {
    pub(super) fn open(folders: &[PathBuf]) -> Result<Self, OpenError> {
        let mut sources = Vec::<Source>::new();
        for folder in folders {
            let mut named = replicas_in(folder);
            if named.is_empty() {
                named.push(folder.clone());
            }
            let is_same = |one: &Path, other: &Path| one.canonicalize().ok() == other.canonicalize().ok();
            named.retain(|folder| !sources.iter().any(|source| is_same(&source.folder, folder)));
            let mut opened = named
                .iter()
                .map(|folder| Source::open(folder))
                .collect::<Result<Vec<_>, _>>()?;
            // The logs of the others reach back to the versions of the first.
            opened.sort_by_key(|source| Reverse(source.recovered.highest_covered()));
            sources.extend(opened);
        }
        let kept = sources.first().ok_or(OpenError::NoFolder)?;
        let database = |source: &Source| (source.identity.cluster, source.genesis.clone(), source.is_first_format);
        if let Some(other) = sources.iter().find(|source| database(source) != database(kept)) {
            return Err(other.fault(format!("it belongs to another database than {}", kept.folder.display())));
        }
        let sources = Self(sources);
        let (kept, missing) = (sources.kept(), sources.missing());
        if kept.is_first_format && !sources.are_majority() {
            return Err(kept.fault(format!(
                "it is one node of a cluster, and the others may hold acknowledged transactions; stop all nodes, and \
                 give the data directories of {missing:?} too"
            )));
        }
        Ok(sources)
    }

    pub(super) fn kept(&self) -> &Source {
        &self.0[0]
    }

    pub(super) fn all(&self) -> &[Source] {
        &self.0
    }

    /// The members that are not among the sources.
    pub(super) fn missing(&self) -> Vec<NodeId> {
        let is_missing = |member: &NodeId| self.0.iter().all(|source| source.identity.node != *member);
        self.kept().members.iter().copied().filter(is_missing).collect()
    }

    /// Records up to this bound may have been acknowledged although no journal here has their
    /// result.
    pub(super) fn unjournalled_upto(&self) -> Hlc {
        let of = |source: &Source| Notes::unjournalled_on(&source.disk, machine::boot());
        // Without its genesis, a log of the first epoch does not say who the members are.
        let has_all = self.missing().is_empty() && !self.kept().members.is_empty();
        let highest = self.0.iter().map(of).max().filter(|_| has_all);
        highest.unwrap_or(Hlc::MAX)
    }

    /// What the logs of all sources have of a group.
    pub(super) fn log(&self, group: GroupId) -> Recovered {
        Recovered::merged(self.0.iter().map(|source| &source.recovered), group)
    }

    /// The records of a group above a bound that any source holds, and that no decree has made
    /// void.
    pub(super) fn records(&self, group: GroupId, above: Hlc) -> BTreeMap<Timestamp, Arc<Record>> {
        self.log(group)
            .records(GroupId::ROOT)
            .filter(|(at, _)| at.hlc > above)
            .map(|(at, record)| (at, Arc::clone(record)))
            .collect()
    }

    /// The bound behind which the logs are known to lack records of a group, and their coordinator.
    /// A majority lacks none.
    pub(super) fn hole(&self, group: GroupId, above: Hlc) -> Option<(Hlc, NodeId)> {
        first_hole(self.0.iter().map(|source| &source.recovered), group, above)
    }

    /// Where a replay has to stop because a damaged log may have lost records of a group with these
    /// members, above what is `flushed`.
    pub(super) fn damage(
        &self,
        (group, members): (GroupId, &[NodeId]),
        flushed: Hlc,
    ) -> Result<Option<Cut>, OpenError> {
        let (mut sound, mut cuts) = (BTreeSet::<NodeId>::new(), Vec::new());
        for source in self
            .0
            .iter()
            .filter(|source| group == GroupId::ROOT || source.holds(group))
        {
            match source
                .damage
                .as_ref()
                .and_then(|damage| Some((damage.hole(group, flushed)?, &damage.finding)))
            {
                Some((after, finding)) => cuts.push((after, finding, source)),
                None => sound.extend(members.iter().find(|member| **member == source.identity.node)),
            }
        }
        match cuts.into_iter().max_by_key(|(after, ..)| *after) {
            Some((after, finding, _)) if sound.is_empty() => Ok(Some(Cut {
                after,
                why: format!("the log is damaged ({finding}), and may have lost acknowledged transactions there"),
            })),
            // Stopping at the damage would give up what the sound logs have after it.
            Some((_, finding, source)) if sound.len() < majority(members.len()) => Err(source.fault(format!(
                "its log is damaged ({finding}); give the directories of more members, or leave this one out to give \
                 up the transactions that only it has"
            ))),
            _ => Ok(None),
        }
    }

    pub(super) fn are_majority(&self) -> bool {
        self.kept().members.len() - self.missing().len() >= majority(self.kept().members.len())
    }

    /// Whether a decree skips the record at `at`.
    pub(super) fn is_skipped(&self, at: Timestamp) -> bool {
        self.0.iter().any(|source| source.recovered.is_skipped(at))
    }
}
