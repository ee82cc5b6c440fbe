//! I-20 to I-30: the rules between groups, which `docs/internals/groups.md` states.
//!
//! Each group has a watcher for I-1 to I-14, and that of the root group holds the others.
//! Their accounts say which records are final where. From these alone follows which transactions
//! exist. I-26 is I-7 within each group. Tests: `sim/tests/groups.rs`, with every planted bug.

mod exchange;
mod moves;
mod tenure;
mod verdicts;

use std::collections::BTreeMap;
use std::sync::Arc;

use super::{Invariant, Thoroughness, Watcher};
use plimsoll_core::groups::{GroupBug, Layout, Route};
use plimsoll_core::id::{Epoch, GroupId, NodeId, RequestId, TransactionId};
use plimsoll_core::maps::IntoMap;
use plimsoll_core::time::{Hlc, Timestamp};
use plimsoll_protocol::decree::Decree;
use plimsoll_protocol::host::{HostEffects, HostInput, News, Seen, Task, first_membership};
use plimsoll_protocol::node::Node;
use plimsoll_protocol::{Effect, Input, LogEntry, ReadMode, Reply};

/// What the observer has seen of the groups that own keys.
#[derive(Clone, Debug)]
pub(super) struct Groups {
    layout: Arc<Layout>,
    watchers: BTreeMap<GroupId, Watcher>,
    hosts: BTreeMap<NodeId, HostSeen>,
    /// The records of clients that some replica was handed.
    records: BTreeMap<Timestamp, RecordSeen>,
    /// For each id, the highest timestamp that had been answered when it was first submitted.
    submitted: BTreeMap<TransactionId, Option<Timestamp>>,
    /// For each id, the record whose thunk was run.
    effects: BTreeMap<TransactionId, Timestamp>,
    answered: Option<Timestamp>,
}

/// A process, in all its runs.
#[derive(Clone, Debug, Default)]
struct HostSeen {
    /// Its highest promise in any group: before this step, and with it.
    promised: Hlc,
    promising: Hlc,
    /// How far its disk holds the streams of the root group.
    logged: BTreeMap<(Epoch, NodeId), Hlc>,
    /// Its strict reads, each with the highest timestamp that had been answered when it began.
    strict_reads: BTreeMap<RequestId, Option<Timestamp>>,
    reads_ahead: std::collections::BTreeSet<RequestId>,
}

#[derive(Clone, Debug)]
struct RecordSeen {
    route: Route,
    breaks_late_rules: bool,
    /// What the first evaluator reported: a hash of the outcome, or none if it ran no thunk.
    verdict: Option<Option<u64>>,
    /// A hash of each group's contributions, by the numbers of their notes.
    given: Vec<((GroupId, usize), u64)>,
    /// A hash of each partner's values, as it has given them or as the runner has used them.
    inputs: Vec<(GroupId, u64)>,
}

/// The checks of one event at one host.
struct Look<'a> {
    root: &'a mut Watcher,
    groups: &'a mut Groups,
    node: NodeId,
}

impl Watcher {
    /// An observer of a cluster of groups. It gets [`Watcher::on_groups`] in place of inputs and
    /// steps. Restarts and snapshots are told [to each group](Watcher::in_group).
    pub fn of_groups(layout: &Arc<Layout>, thoroughness: Thoroughness) -> Self {
        let watcher = |group| Self::new(&first_membership(layout, group), thoroughness);
        let mut sound = Layout::clone(layout);
        sound.bug.take_if(|bug| GroupBug::OF_LATE_RULES.contains(bug));
        let groups = Groups {
            layout: Arc::new(sound),
            watchers: layout
                .map()
                .all()
                .iter()
                .map(|group| (group, watcher(group)))
                .into_map(),
            hosts: BTreeMap::new(),
            records: BTreeMap::new(),
            submitted: BTreeMap::new(),
            effects: BTreeMap::new(),
            answered: None,
        };
        Self {
            groups: Some(Box::new(groups)),
            ..watcher(GroupId::ROOT)
        }
    }

    /// Tells the observer of one group something. A cluster without groups is its root group.
    pub fn in_group(&mut self, group: GroupId, tell: impl FnOnce(&mut Self)) {
        let Some(watcher) = self.groups.as_mut().and_then(|groups| groups.watchers.get_mut(&group)) else {
            return tell(self);
        };
        tell(watcher);
        for found in watcher.take_violations() {
            self.found
                .add(found.invariant, found.node, || format!("in {group}: {}", found.what));
        }
    }

    /// The same for every group that owns keys.
    pub(super) fn in_groups(&mut self, tell: impl Fn(&mut Self)) {
        let all = self.groups.as_ref().map(|groups| groups.layout.map().all());
        all.unwrap_or_default()
            .iter()
            .for_each(|group| self.in_group(group, &tell));
    }

    /// Must be called with everything that a host shows of its steps.
    pub fn on_groups(&mut self, seen: Seen<'_>) {
        match seen {
            Seen::HostInput(node, HostInput::Node(input)) => self.look(node, |look| look.on_request(input)),
            Seen::HostInput(node, HostInput::News(news)) => {
                for (group, news) in news {
                    self.look(node, |look| look.on_news(*group, news));
                    if let News::Ended(settlements) = news {
                        self.in_group(*group, |watcher| watcher.on_settled(node, settlements));
                    }
                }
            }
            Seen::HostInput(_, HostInput::Inquire { .. } | HostInput::Resume(_) | HostInput::Gather { .. }) => {}
            Seen::Input(node, group, input) => self.in_group(group, |watcher| watcher.on_input(node, input)),
            Seen::Step(group, node, effects) => {
                self.in_group(group, |watcher| watcher.on_step(node, effects));
                self.look(node.id(), |look| look.on_step(group, node, effects));
            }
            Seen::Anew(group, node) => self.in_group(group, |watcher| watcher.on_begun_anew(node)),
            Seen::HostStep(node, out) => self.look(node, |look| look.on_host_step(out)),
        }
    }

    /// Passes a durable entry on to the groups that it concerns.
    pub(super) fn on_synced_in_groups(&mut self, node: NodeId, entry: &LogEntry) {
        use std::slice::from_ref;
        match entry {
            LogEntry::Of(group, entry) if **entry == LogEntry::Holds(false) => {
                self.in_group(*group, |watcher| watcher.on_deleted(node));
            }
            LogEntry::Of(group, entry) => self.in_group(*group, |watcher| watcher.on_durable(node, from_ref(entry))),
            LogEntry::Ceiling(_) => self.in_groups(|watcher| watcher.on_durable(node, from_ref(entry))),
            LogEntry::Promised { epoch, positions } => self.look(node, |look| look.on_logged(*epoch, positions)),
            _ => {}
        }
    }

    /// Tells the groups that a process has stopped.
    pub(super) fn on_crash_in_groups(&mut self, node: NodeId) {
        self.in_groups(|watcher| watcher.on_crash(node));
        self.look(node, |look| look.host().strict_reads.clear());
    }

    fn look(&mut self, node: NodeId, check: impl FnOnce(&mut Look<'_>)) {
        if let Some(mut groups) = self.groups.take() {
            check(&mut Look {
                root: self,
                groups: &mut groups,
                node,
            });
            self.groups = Some(groups);
        }
    }

    /// The set of the group's records up to this bound is final.
    fn bound(&self) -> Hlc {
        self.epochs.last().map_or(Hlc::ZERO, |epoch| epoch.watermark)
    }
}

impl Look<'_> {
    /// The layout by the root group's decrees so far, which has the map of each time (L-4).
    fn layout(&mut self) -> Arc<Layout> {
        let decrees = self.root.epochs.iter().filter_map(|epoch| epoch.decided.as_ref());
        self.groups.layout = self.groups.layout.after(decrees.filter_map(Decree::seating));
        Arc::clone(&self.groups.layout)
    }

    fn host(&mut self) -> &mut HostSeen {
        self.groups.hosts.entry(self.node).or_default()
    }

    fn watcher(&self, group: GroupId) -> &Watcher {
        self.groups.watchers.get(&group).unwrap_or(self.root)
    }

    fn require(&mut self, holds: bool, invariant: Invariant, otherwise: impl FnOnce() -> String) {
        if !holds {
            self.root.found.add(invariant, self.node, otherwise);
        }
    }

    fn on_request(&mut self, input: &Input) {
        let answered = self.groups.answered;
        match input {
            Input::Settled { reads, .. } => self.host().reads_ahead.extend(reads),
            Input::Submit { transaction, .. } => {
                self.groups.submitted.entry(transaction.id).or_insert(answered);
            }
            Input::Read {
                request,
                mode: ReadMode::Strict,
                ..
            } => {
                self.host().strict_reads.insert(*request, answered);
            }
            _ => {}
        }
    }

    fn on_news(&mut self, group: GroupId, news: &News) {
        match news {
            News::Node(Input::Evaluated(evaluated)) => {
                evaluated.settlements.iter().for_each(|one| self.on_verdict(group, one))
            }
            News::Ended(settlements) => settlements.iter().for_each(|one| self.on_verdict(group, one)),
            News::Gave(gifts) => gifts
                .iter()
                .for_each(|gift| self.on_given(group, gift.at, &gift.given())),
            News::Answered(_, given) => given.iter().for_each(|(at, given)| self.on_given(group, *at, given)),
            News::Found(id, Ok(values)) => self.on_found(group, id.at, values),
            News::Node(_)
            | News::Found(..)
            | News::Missing(_)
            | News::Forgotten(_)
            | News::Summed(_)
            | News::Deleted
            | News::Priced(_)
            | News::Informed(..) => {}
        }
    }

    fn on_step(&mut self, group: GroupId, node: &Node, effects: &[Effect]) {
        match group {
            GroupId::ROOT => self.on_root_step(node),
            _ => self.on_issued(group, effects),
        }
        let promised = self.watcher(group).seen(self.node).promised;
        let host = self.host();
        host.promising = host.promising.max(promised);
    }

    fn on_host_step(&mut self, out: &HostEffects) {
        let host = self.host();
        host.promised = host.promising;
        for (group, task) in &out.tasks {
            if let Task::Evaluate { batch, void } = task {
                self.on_handed(*group, batch, void);
            }
        }
        for effect in &out.effects {
            match effect {
                Effect::Reply {
                    reply: Reply::Settled(settlement),
                    ..
                } => self.on_answer(settlement),
                Effect::Reply { request, .. } => drop(self.host().strict_reads.remove(request)),
                Effect::Read { request, at, query } => {
                    // The driver vouches for a read that it lets pass, and the history checks that.
                    if !self.host().reads_ahead.remove(request) {
                        self.on_read_here(*at, query);
                    }
                    self.on_snapshot_given(*request, *at);
                }
                _ => {}
            }
        }
        for read in &out.gathered {
            self.on_snapshot_given(read.request, read.at);
        }
    }
}
