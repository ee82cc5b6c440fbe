//! What the replicas from which a database is rebuilt have together.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::executor::Decreed;
use crate::replica::salvage::LogDamage;
use crate::replica::{Notes, quarantine};
use plimsoll_core::groups::Layout;
use plimsoll_core::id::{Epoch, GroupId, NodeId};
use plimsoll_core::quorum::majority;
use plimsoll_core::time::{Hlc, Timestamp};
use plimsoll_core::transaction::Record;
use plimsoll_protocol::Recovered;
use plimsoll_store::StoreError;
use plimsoll_store::disk::Disk;

/// Why nothing is rebuilt. A source is named by its [number](Source::number).
#[derive(Debug)]
pub enum RebuildError {
    /// The sources do not suffice.
    Refused {
        /// The one that the reason speaks of.
        source: usize,
        /// What is wrong, and what to do.
        reason: String,
    },
    /// The versions that were to be kept are damaged.
    Damaged {
        /// Whose they are.
        source: usize,
        /// Their group.
        group: GroupId,
        /// What is wrong, and what to do.
        reason: String,
    },
    /// A medium has failed.
    Store(StoreError),
}

impl From<StoreError> for RebuildError {
    fn from(error: StoreError) -> Self {
        Self::Store(error)
    }
}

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

/// One replica of the old database. It is only read.
#[derive(Debug)]
pub struct Source {
    /// By this the shell knows it.
    pub number: usize,
    /// Its node.
    pub node: NodeId,
    /// Where its journal and its small files are.
    pub disk: Arc<dyn Disk>,
    /// What its log has.
    pub recovered: Recovered,
    /// What its log has lost, unless the last flush has restated that.
    pub damage: Option<LogDamage>,
    /// How many groups own keys; 0 without groups.
    pub groups: u32,
    /// The first layout, if it is a node of a cluster with groups.
    pub layout: Option<Layout>,
    /// The members of the first epoch, if they are known.
    pub first_members: Vec<NodeId>,
}

impl Source {
    /// The members of its last epoch.
    pub fn members(&self) -> &[NodeId] {
        self.recovered.members().unwrap_or(&self.first_members)
    }

    pub(super) fn has_diverged(&self, group: GroupId) -> bool {
        self.recovered.quarantine(group).is_some()
    }

    /// Whether it has a replica of a group that owns keys.
    pub(super) fn holds(&self, group: GroupId) -> bool {
        let held = |first| self.recovered.held(first, self.node);
        self.layout.as_ref().is_none_or(|first| held(first).contains(group))
    }

    pub(super) fn fault(&self, reason: impl Into<String>) -> RebuildError {
        RebuildError::Refused {
            source: self.number,
            reason: reason.into(),
        }
    }
}

/// Replicas of one database. The state of the first one is kept.
#[derive(Debug)]
pub struct Sources(Vec<Source>);

impl Sources {
    /// These sources in their order, except that quarantined ones come last. There must be one.
    ///
    /// # Errors
    ///
    /// A medium fails, or it cannot be told whether a source is quarantined.
    pub fn new(mut sources: Vec<Source>) -> Result<Self, StoreError> {
        assert!(!sources.is_empty(), "a rebuild has a source");
        for source in &mut sources {
            source.recovered.note_quarantined(quarantine::load(&*source.disk)?);
        }
        sources.sort_by_key(|source| source.has_diverged(GroupId::ROOT));
        Ok(Self(sources))
    }

    /// The one whose state is kept.
    pub fn kept(&self) -> &Source {
        &self.0[0]
    }

    pub(super) fn all(&self) -> &[Source] {
        &self.0
    }

    /// The members that are not among the sources.
    pub fn missing(&self) -> Vec<NodeId> {
        let is_missing = |member: &NodeId| self.0.iter().all(|source| source.node != *member);
        self.kept().members().iter().copied().filter(is_missing).collect()
    }

    /// Records up to this bound may have been acknowledged although no journal here has their
    /// result.
    pub(super) fn unjournalled_upto(&self, boot: Option<u64>) -> Hlc {
        let of = |source: &Source| Notes::unjournalled_on(&*source.disk, boot);
        // Without its genesis, a log of the first epoch does not say who the members are.
        let has_all = self.missing().is_empty() && !self.kept().members().is_empty();
        let highest = self.0.iter().map(of).max().filter(|_| has_all);
        highest.unwrap_or(Hlc::MAX)
    }

    /// The first layout of a cluster that goes on with these sources' rows, from one with their
    /// first map. It keeps that map beside the late rules, because homes by key follow it (L-5).
    pub fn with_late_rules(&self, layout: Layout) -> Layout {
        let (log, first) = (self.log(GroupId::ROOT), self.kept().layout.as_ref());
        let last = log
            .decrees()
            .filter_map(|decree| decree.placement.seating())
            .next_back();
        let seating = last.or(first.and_then(Layout::seating));
        let rules = seating.map(|seating| seating.late().placed.clone());
        let begun = layout.beginning_with(rules.unwrap_or_default());
        begun.expect("the rules have held among as many groups")
    }

    /// What the logs of all sources have of a group.
    pub(super) fn log(&self, group: GroupId) -> Recovered {
        Recovered::merged(self.0.iter().map(|source| &source.recovered), group)
    }

    /// The records of a group above a bound that any source holds, and that no decree has made
    /// void.
    pub fn records(&self, group: GroupId, above: Hlc) -> BTreeMap<Timestamp, Arc<Record>> {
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
    ) -> Result<Option<Cut>, RebuildError> {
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
                None => sound.extend(members.iter().find(|member| **member == source.node)),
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

    /// Whether they are a majority of the members.
    pub fn are_majority(&self) -> bool {
        self.kept().members().len() - self.missing().len() >= majority(self.kept().members().len())
    }

    /// What decrees have skipped or voided.
    pub(super) fn decreed(&self) -> Decreed {
        let log = self.log(GroupId::ROOT);
        let epoch = log.decrees().next_back().map_or(Epoch::FIRST, |decree| decree.epoch);
        // A missing member may have learnt the next decree, and told a caller that its call is
        // void. If a decree was decided, it is the last one that a majority has accepted.
        let votes = self
            .0
            .iter()
            .filter_map(|source| source.recovered.vote(epoch)?.accepted.as_ref());
        let accepted = votes.max_by_key(|(ballot, _)| *ballot).filter(|_| self.are_majority());
        let decrees = Vec::from_iter(log.decrees().chain(accepted.map(|(_, decree)| decree)));

        let mut nodes = BTreeSet::from_iter(self.0.iter().map(|source| source.node));
        nodes.extend(&self.kept().first_members);
        for decree in &decrees {
            nodes.extend(&decree.members);
            nodes.extend(decree.cut.iter().map(|(coordinator, _)| coordinator));
        }
        let mut decreed = Decreed::default();
        for decree in decrees {
            let Some(skip) = &decree.skipped else { continue };
            if let Some(voiding) = skip.as_voiding(|node| nodes.contains(&node)) {
                decreed.void(voiding, decree.start);
            } else if let Some(record) = skip.record() {
                decreed.skip(record);
            }
        }
        decreed
    }
}

/// The first hole above a bound that these logs together have in a group: the bound up to which
/// every stream of an ended epoch is whole, and the coordinator of the first one that is not.
///
/// Only a decree says how far a stream reaches, so what the last epoch lacks cannot be known.
fn first_hole<'a>(logs: impl Iterator<Item = &'a Recovered>, group: GroupId, above: Hlc) -> Option<(Hlc, NodeId)> {
    let logs = Vec::from_iter(logs.map(|log| log.of(group)));
    let decrees = || logs.iter().flat_map(|log| log.decrees());
    let cuts = decrees().flat_map(|decree| {
        decree
            .cut
            .iter()
            .map(move |(node, cut)| (decree.ends(), *node, decree.start.min(*cut)))
    });
    let holes = cuts.filter_map(|(epoch, node, cut)| {
        let starts = decrees()
            .filter(|decree| decree.epoch == epoch)
            .map(|decree| decree.start);
        let held = logs
            .iter()
            .map(|log| log.stream(epoch, node).1)
            .chain(starts)
            .fold(above, Hlc::max);
        (held < cut).then_some((held, node))
    });
    holes.min()
}
