//! What a node finds in its log when it starts again.
//!
//! Recovery is the durable side of epoch changes and restarts. It reads the entries of the log in
//! the order of writing. From them it collects the small state (ceiling, decrees, the vote) and the
//! records of every stream. `node` decides what follows from them.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::decree::Decree;
use super::hello::{Acquaintance, Unwelcome};
use super::{Acceptor, Divergence, LogEntry, Reach, SyncMark};
use plimsoll_core::groups::{GroupSet, Layout, Mismatch};
use plimsoll_core::id::{Epoch, GroupId, NodeId};
use plimsoll_core::maps::IntoMap;
use plimsoll_core::record::Skip;
use plimsoll_core::time::{Hlc, Timestamp};
use plimsoll_core::transaction::Record;

/// The durable state of a node that is not running.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Recovered {
    ceiling: Hlc,
    decrees: BTreeMap<Epoch, Decree>,
    votes: BTreeMap<Epoch, Acceptor>,
    streams: BTreeMap<(Epoch, NodeId), Vec<Arc<Record>>>,
    held: BTreeMap<(Epoch, NodeId), Hlc>,
    /// The bounds of the snapshots that were to be installed, and those below which records were
    /// dropped.
    covered: BTreeSet<Hlc>,
    /// The number of the last run.
    run: u64,
    written: SyncMark,
    /// How far earlier runs may have evaluated in each group, and the records that have ended them.
    /// These do not come from the log.
    reached: BTreeMap<GroupId, Reach>,
    deadly: Vec<Timestamp>,
    quarantined: BTreeMap<GroupId, Divergence>,
    /// The records whose results are in the journal.
    journalled: Arc<BTreeSet<Timestamp>>,
    met: BTreeMap<NodeId, Acquaintance>,
    outdated: Option<(NodeId, Unwelcome)>,
    mismatches: Vec<Mismatch>,
    /// Whether the node has a replica, unless that is as in the first layout.
    holds: Option<bool>,
    /// The entries of the groups that own keys.
    groups: BTreeMap<GroupId, Self>,
}

impl Recovered {
    /// Collects the state from these entries, which must be in the order of writing.
    pub fn from_entries(entries: impl IntoIterator<Item = LogEntry>) -> Self {
        let mut recovered = Self::default();
        entries.into_iter().for_each(|entry| recovered.add(entry));
        recovered
    }

    /// Adds the next entry.
    pub fn add(&mut self, entry: LogEntry) {
        match entry {
            LogEntry::Records {
                epoch,
                coordinator,
                records,
            } => self.streams.entry((epoch, coordinator)).or_default().extend(records),
            LogEntry::Of(group, entry) => self.groups.entry(group).or_default().add(*entry),
            LogEntry::Held { epoch, positions } | LogEntry::Promised { epoch, positions } => {
                for (coordinator, position) in positions {
                    let held = self.held.entry((epoch, coordinator)).or_default();
                    *held = position.max(*held);
                }
            }
            LogEntry::Ceiling(ceiling) => self.ceiling = ceiling.max(self.ceiling),
            LogEntry::Vote { epoch, acceptor } => {
                self.votes.insert(epoch, acceptor);
            }
            LogEntry::Decree(decree) => {
                // The log may hold a decree more than once.
                self.decrees.insert(decree.epoch, decree);
            }
            LogEntry::Covered { bound } => {
                self.covered.insert(bound);
            }
            LogEntry::Retained { .. } => {}
            LogEntry::Outdated { by, why } => self.outdated = Some((by, why)),
            LogEntry::Mismatch(mismatch) => self.mismatches.push(mismatch),
            LogEntry::Holds(true) => self.holds = Some(true),
            LogEntry::Holds(false) => {
                *self = Self {
                    decrees: std::mem::take(&mut self.decrees),
                    holds: Some(false),
                    ..Self::default()
                };
            }
            LogEntry::Run(number) => self.run = number.max(self.run),
            LogEntry::Written(mark) => self.written = mark.max(self.written),
            LogEntry::Met(met) => {
                self.met.insert(met.node, met);
            }
        }
    }

    /// Notes that a group's versions hold its records up to `bound`, in place of any lower bound.
    pub fn cover(&mut self, group: GroupId, bound: Hlc) {
        let found = match group {
            GroupId::ROOT => self,
            _ => self.groups.entry(group).or_default(),
        };
        if found.holds != Some(false) {
            found.covered.retain(|other| *other > bound);
            found.covered.insert(bound);
        }
    }

    /// Entries that give the same state again, without its records.
    pub fn restate(&self) -> Vec<LogEntry> {
        let Self {
            ceiling,
            decrees,
            votes,
            held,
            covered,
            run,
            written,
            met,
            outdated,
            mismatches,
            holds,
            groups,
            streams: _,
            reached: _,
            deadly: _,
            quarantined: _,
            journalled: _,
        } = self.clone();
        let mut entries = Vec::from_iter(holds.map(LogEntry::Holds));
        entries.extend([
            LogEntry::Ceiling(ceiling),
            LogEntry::Run(run),
            LogEntry::Written(written),
        ]);
        entries.extend(decrees.into_values().map(LogEntry::Decree));
        entries.extend(
            votes
                .into_iter()
                .map(|(epoch, acceptor)| LogEntry::Vote { epoch, acceptor }),
        );
        entries.extend(held.into_iter().map(|((epoch, node), position)| LogEntry::Held {
            epoch,
            positions: vec![(node, position)],
        }));
        entries.extend(covered.into_iter().map(|bound| LogEntry::Covered { bound }));
        entries.extend(met.into_values().map(LogEntry::Met));
        entries.extend(outdated.map(|(by, why)| LogEntry::Outdated { by, why }));
        entries.extend(mismatches.into_iter().map(LogEntry::Mismatch));
        for (group, found) in groups {
            entries.extend(
                found
                    .restate()
                    .into_iter()
                    .map(|entry| LogEntry::Of(group, Box::new(entry))),
            );
        }
        entries
    }

    /// The groups that have entries, the root group too.
    pub fn groups(&self) -> impl Iterator<Item = GroupId> {
        self.groups.keys().copied().chain([GroupId::ROOT])
    }

    /// The highest record of any group, or [`Hlc::ZERO`].
    pub fn highest_record(&self) -> Hlc {
        let own = self.streams.values().filter_map(|records| Some(records.last()?.hlc));
        own.chain(self.groups.values().map(Self::highest_record))
            .max()
            .unwrap_or_default()
    }

    /// What the node of one group finds.
    pub fn of(&self, group: GroupId) -> Cow<'_, Self> {
        match group {
            GroupId::ROOT => Cow::Borrowed(self),
            _ => Cow::Owned(Self {
                ceiling: self.ceiling,
                reached: [(GroupId::ROOT, self.reached(group))].into(),
                quarantined: self
                    .quarantine(group)
                    .map(|found| (GroupId::ROOT, found))
                    .into_iter()
                    .into_map(),
                journalled: self.journalled(),
                ..self.groups.get(&group).cloned().unwrap_or_default()
            }),
        }
    }

    /// The groups of which `node` has a replica, in a cluster that began with the layout `first`.
    pub fn held(&self, first: &Layout, node: NodeId) -> GroupSet {
        let logged = |group: &GroupId| self.groups.get(group)?.holds;
        let holds = |group: &GroupId| logged(group).unwrap_or(first.members(*group).contains(&node));
        first.map().all().iter().filter(holds).collect()
    }

    /// Whether the node has begun a replica of `group` whose versions the log does not need yet.
    pub fn is_new(&self, group: GroupId) -> bool {
        let found = self.groups.get(&group);
        found.is_some_and(|found| found.holds == Some(true) && found.highest_covered() == Hlc::ZERO)
    }

    /// `Recovered::lowest_covered` of each group that has entries.
    pub fn lowest_covered_by_group(&self) -> BTreeMap<GroupId, Hlc> {
        let groups = self.groups.iter().chain([(&GroupId::ROOT, self)]);
        groups.map(|(group, found)| (*group, found.lowest_covered())).into_map()
    }

    /// The node never issued, promised or acknowledged anything above it.
    pub fn ceiling(&self) -> Hlc {
        self.ceiling
    }

    /// The number of the last run of this storage; 0 if there was none.
    pub fn run(&self) -> u64 {
        self.run
    }

    /// Notes how far earlier runs of the node may have evaluated, and told others of it, even if
    /// that is not durable.
    pub fn note_reached(&mut self, group: GroupId, reached: Reach) {
        self.reached.insert(group, reached);
    }

    /// Notes the records that have ended earlier runs repeatedly.
    pub fn note_deadly(&mut self, records: Vec<Timestamp>) {
        self.deadly = records;
    }

    /// Notes the replicas that earlier runs have found to have diverged.
    pub fn note_quarantined(&mut self, quarantined: BTreeMap<GroupId, Divergence>) {
        self.quarantined = quarantined;
    }

    pub fn has_quarantine(&self) -> bool {
        !self.quarantined.is_empty()
    }

    pub fn quarantine(&self, group: GroupId) -> Option<Divergence> {
        self.quarantined.get(&group).cloned()
    }

    /// Notes the records whose results are known without their code.
    pub fn note_journalled(&mut self, records: BTreeSet<Timestamp>) {
        self.journalled = Arc::new(records);
    }

    pub(crate) fn journalled(&self) -> Arc<BTreeSet<Timestamp>> {
        Arc::clone(&self.journalled)
    }

    /// The records of one group, in no order. Those that a decree has made void are left out.
    pub fn records(&self, group: GroupId) -> impl Iterator<Item = (Timestamp, &Arc<Record>)> {
        let found = if group == GroupId::ROOT {
            Some(self)
        } else {
            self.groups.get(&group)
        };
        found.into_iter().flat_map(|found| {
            found.streams.iter().flat_map(|(&(epoch, node), records)| {
                let cut = found
                    .decrees
                    .get(&epoch.next())
                    .map_or(Hlc::MAX, |decree| decree.cut_of(node));
                let valid = records.iter().filter(move |record| record.hlc <= cut);
                valid.map(move |record| (Timestamp { hlc: record.hlc, node }, record))
            })
        })
    }

    /// The decrees and the records that these logs have of one group, as those of the root group. A
    /// record may be there several times.
    pub fn merged<'a>(logs: impl IntoIterator<Item = &'a Self>, group: GroupId) -> Self {
        let mut all = Self::default();
        for log in logs {
            let log = log.of(group);
            all.decrees.extend(log.decrees.clone());
            for (stream, records) in &log.streams {
                all.streams.entry(*stream).or_default().extend_from_slice(records);
            }
        }
        all
    }

    /// Whether a decree skips the record at this timestamp.
    pub fn is_skipped(&self, record: Timestamp) -> bool {
        self.decrees()
            .any(|decree| decree.skipped == Some(Skip::Record(record)))
    }

    /// The members of the last epoch; `None` in the first one.
    pub fn members(&self) -> Option<&[NodeId]> {
        self.decrees().next_back().map(|decree| &decree.members[..])
    }

    /// The highest bound below which records of the root group may be missing from the log.
    pub fn highest_covered(&self) -> Hlc {
        self.covered(Hlc::MAX)
    }

    /// The records that have ended earlier runs repeatedly.
    pub(crate) fn deadly(&self) -> &[Timestamp] {
        &self.deadly
    }

    /// How far earlier runs may have evaluated; nowhere if nothing is known.
    pub(crate) fn reached(&self, group: GroupId) -> Reach {
        self.reached.get(&group).cloned().unwrap_or_default()
    }

    /// The last mark under which something was written.
    pub(crate) fn written(&self) -> SyncMark {
        self.written
    }

    /// The member that has shown the storage to be an older copy, and how.
    pub(crate) fn outdated(&self) -> Option<(NodeId, Unwelcome)> {
        self.outdated
    }

    /// What was logged about groups with different results, in order.
    pub(crate) fn mismatches(&self) -> &[Mismatch] {
        &self.mismatches
    }

    /// Whether two groups differ, and no administrator has accepted that.
    pub fn has_open_mismatch(&self) -> bool {
        let last = BTreeMap::from_iter(self.mismatches.iter().map(|mismatch| (mismatch.groups, mismatch)));
        last.into_values().any(Mismatch::is_open)
    }

    /// The peers that the node had met, with its last notes on them.
    pub(crate) fn acquaintances(&self) -> impl Iterator<Item = Acquaintance> {
        self.met.values().copied()
    }

    /// The lowest bound below which records may be missing from the log; [`Hlc::ZERO`] if there is
    /// none.
    fn lowest_covered(&self) -> Hlc {
        self.covered.first().copied().unwrap_or_default()
    }

    /// Whether the log holds every record that the node ever held. This means that no record was
    /// dropped from its front, and no snapshot was installed.
    pub fn is_whole(&self) -> bool {
        self.covered.is_empty() && self.groups.values().all(Self::is_whole)
    }

    /// The decrees that were installed, ascending.
    pub fn decrees(&self) -> impl DoubleEndedIterator<Item = &Decree> {
        self.decrees.values()
    }

    /// The last vote on the end of `epoch`.
    pub fn vote(&self, epoch: Epoch) -> Option<&Acceptor> {
        self.votes.get(&epoch)
    }

    /// The bound below which records may be missing, because the versions may have come as a
    /// snapshot. The versions hold everything up to `evaluated`. So if the bound of a snapshot lies
    /// above that, the snapshot was not installed before the node stopped, and does not count.
    pub fn covered(&self, evaluated: Hlc) -> Hlc {
        self.covered
            .range(..=evaluated)
            .next_back()
            .copied()
            .unwrap_or_default()
    }

    /// The records of a stream, ascending, and how far the stream is known to be held. This
    /// position may lie above the last record.
    pub fn stream(&self, epoch: Epoch, coordinator: NodeId) -> (&[Arc<Record>], Hlc) {
        let records = self.streams.get(&(epoch, coordinator)).map_or(&[][..], Vec::as_slice);
        let held = self.held.get(&(epoch, coordinator)).copied().unwrap_or_default();
        (records, records.last().map_or(held, |last| held.max(last.hlc)))
    }

    /// Records up to this bound may have been run by a node that is no member any more.
    pub fn last_leave(&self, first_members: &[NodeId]) -> Hlc {
        let before = std::iter::once(first_members).chain(self.decrees().map(|decree| &decree.members[..]));
        let leaves = self
            .decrees()
            .zip(before)
            .filter(|(decree, before)| before.iter().any(|node| !decree.members.contains(node)));
        leaves.last().map_or(Hlc::ZERO, |(decree, _)| decree.start)
    }
}
