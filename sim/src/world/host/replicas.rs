//! The replicas of a machine: one for each of its groups, or that of the root group alone. This
//! module notes what they evaluate, and reads what they hold in the end.

use plimsoll::id::GroupId;
use plimsoll::key::{Key, KeyRange};
use plimsoll::time::Hlc;
use plimsoll_core::transaction::{Abort, Outcome, Settlement, Versioned};
use plimsoll_engine::engine::{Engine, Report, Rollout};
use plimsoll_engine::replica::{DiskState, ReplicaState};
use plimsoll_protocol::host::News;
use plimsoll_protocol::node::Counters;
use plimsoll_protocol::node::Standing;
use plimsoll_protocol::{Input, Query, Scan};
use plimsoll_workload::check::{EvaluatedTransaction, FinalEntry, ReplicaTrace};

use super::super::caller::Caller;
use super::super::event::content_of;
use super::super::outcome::Rule;
use super::super::outside::Outside;
use super::Host;

/// What one replica has evaluated. While no node runs, some of it may be lost.
#[derive(Clone, Default)]
pub(super) struct Trail {
    /// The replica got everything at or below this bound by a snapshot.
    start: Hlc,
    /// The transactions above it. With groups, these are those whose home the group is.
    pub(super) evaluated: Vec<EvaluatedTransaction>,
}

impl Trail {
    /// The trail of a replica that has just installed a snapshot.
    pub(super) fn from_snapshot(start: Hlc) -> Self {
        Self {
            start,
            evaluated: Vec::new(),
        }
    }

    /// Drops what lies above `bound`.
    pub(super) fn cut(&mut self, bound: Hlc) {
        self.evaluated.retain(|one| one.timestamp.hlc <= bound);
        self.start = self.start.min(bound);
    }
}

impl Host {
    /// What its node shows an operator; `None` if it does not answer.
    pub(in crate::world) fn inspect(&self, time_us: u64) -> Option<(Standing, Rollout)> {
        let engine = self.engine().next().filter(|_| self.is_up(time_us))?;
        Some(engine.rollout(self.clock.now(time_us)))
    }

    /// Whether the replica of a group that runs here is quarantined; `None` if there is none.
    pub(in crate::world) fn is_quarantined(&self, group: GroupId) -> Option<bool> {
        let (_, node) = self.engine().flat_map(Engine::nodes).find(|(of, _)| *of == group)?;
        Some(node.quarantine().is_some())
    }

    /// Whether its worker has learnt of a quarantine. From then on the run does not count on it.
    pub(in crate::world) fn note_divergence(&mut self) -> bool {
        self.has_diverged = self.dump.is_some();
        self.has_diverged
    }

    pub(in crate::world) fn has_diverged(&self) -> bool {
        self.has_diverged
    }

    /// The engine that runs here, if one does.
    pub(super) fn engine(&self) -> impl Iterator<Item = &Engine<Caller>> {
        self.running.iter().map(|running| &running.engine)
    }

    /// The groups whose jobs this machine is to submit, each with whether the group takes its records.
    pub(in crate::world) fn job_groups(&self) -> impl Iterator<Item = (GroupId, bool)> {
        let coordinates = self.membership().is_some_and(|root| root.is_coordinator(self.id));
        self.engine()
            .flat_map(Engine::nodes)
            .filter(move |(_, node)| coordinates && node.is_member())
            .map(|(group, node)| (group, node.membership().is_coordinator(self.id)))
    }

    /// How far each replica that runs here has evaluated.
    pub(in crate::world) fn bounds(&self) -> impl Iterator<Item = (GroupId, Hlc)> {
        self.engine()
            .flat_map(Engine::nodes)
            .filter(|(_, node)| self.storage.layout().is_none() || node.is_member())
            .map(|(group, node)| (group, node.evaluated()))
    }

    /// What all nodes have counted that ran here or still do.
    pub(super) fn counters(&self) -> Counters {
        let mut counters = self.counted;
        self.engine()
            .flat_map(Engine::nodes)
            .for_each(|(_, node)| counters += *node.counters());
        counters
    }

    /// Notes the transactions that the worker reports.
    pub(super) fn note_evaluated(&mut self, report: &Report, outside: &Outside) {
        // A trail is lost with a snapshot, so the positions are also noted outside the machine.
        let is_of_cluster = self.is_of_cluster(outside);
        let positions = outside.positions.as_ref().filter(|_| is_of_cluster);
        let commits = outside.commits.as_ref().filter(|_| is_of_cluster);
        let noted = |settlement: &Settlement| {
            if let Some(positions) = positions {
                positions.borrow_mut().entry(settlement.record).or_insert(settlement.id);
            }
            if let (Some(commits), Outcome::Committed(_)) = (commits, &settlement.outcome) {
                commits
                    .borrow_mut()
                    .entry(settlement.id)
                    .or_insert(settlement.effective);
            }
            let outcome_hash = match &settlement.outcome {
                // Each replica quotes what its own runs of such a thunk have given.
                Outcome::Aborted(abort @ Abort::NotDeterministic { .. }) => {
                    content_of(&(settlement.effective, abort.without_wording().as_ref()))
                }
                outcome => content_of(&(settlement.effective, outcome)),
            };
            EvaluatedTransaction {
                timestamp: settlement.record,
                id: settlement.id,
                outcome_hash,
            }
        };
        // A void record leaves no trace, like one that a decree has cut off.
        let counts = |settlement: &&Settlement| !settlement.outcome.is_void();
        let Report::News { news, .. } = report else { return };
        for (group, news) in news {
            if let (GroupId::ROOT, News::Node(Input::Evaluated(evaluated))) = (*group, news) {
                let trail = &mut self.trails.entry(*group).or_default().evaluated;
                trail.extend(evaluated.settlements.iter().filter(counts).map(noted));
            }
            if let News::Deleted = news {
                self.trails.remove(group);
                self.storage.on_deleted(*group);
            }
            let News::Ended(settlements) = news else { continue };
            let trail = &mut self.trails.entry(*group).or_default().evaluated;
            // A record that deletes contributions ends as skipped, and is no transaction.
            for settlement in settlements
                .iter()
                .filter(counts)
                .filter(|one| one.outcome != Outcome::Aborted(Abort::Skipped))
            {
                // A transaction may end before its turn.
                trail.insert(
                    trail.partition_point(|one| one.timestamp < settlement.record),
                    noted(settlement),
                );
            }
        }
    }

    /// The keys of a group at a bound that its replica here has reached; `None` if a read fails.
    pub(in crate::world) fn entries(&self, group: GroupId, at: Hlc) -> Option<Vec<(Key, Versioned)>> {
        let mut states = self.running.as_ref()?.stores.worker.states();
        entries(&states.find(|(held, _)| *held == group)?.1, at)
    }

    /// Returns what each replica with keys has evaluated, and what it holds.
    pub(in crate::world) fn take_replicas(&mut self) -> Vec<ReplicaTrace> {
        // A disk that no longer belongs to the cluster says nothing about it.
        let Some(running) = self
            .running
            .as_ref()
            .filter(|_| !self.has_lost_disk && !self.has_diverged)
        else {
            return Vec::new();
        };
        let has_groups = self.storage.layout().is_some();
        let front = self
            .storage
            .layout()
            .filter(|layout| layout.fronts().contains(&self.id));
        let has_lost_map = front
            .is_some_and(|layout| running.stores.worker.state().executor().group_map().as_ref() != Some(layout.map()));
        let states = running.stores.worker.states().skip(usize::from(has_groups));
        let replicas = states.map(|(group, state)| {
            // An evaluated batch is in the versions, even if the node learns of it only later.
            let (end, mut trail) = (state.evaluated(), self.trails.remove(&group).unwrap_or_default());
            if has_groups {
                trail.cut(end);
            }
            let state = entries(&state, end)?.into_iter().map(|(key, versioned)| FinalEntry {
                key: key.as_bytes().to_vec(),
                timestamp: versioned.timestamp,
                value_hash: content_of(&versioned.value),
            });
            Some(ReplicaTrace {
                node: self.id,
                group,
                start: trail.start,
                end,
                evaluated: trail.evaluated,
                state: state.collect(),
            })
        });
        let replicas: Option<Vec<_>> = replicas.collect();
        // A node that only now finds its disk damaged would have stopped at the next read.
        if (replicas.is_none() || has_lost_map) && !self.storage.is_rotten() {
            let what = if has_lost_map {
                "the map"
            } else {
                "what it has evaluated"
            };
            self.breach(Rule::Storage, format!("cannot read in the end {what}"));
        }
        replicas.unwrap_or_default()
    }
}

/// The version of every key at `at`; `None` if the store has failed.
pub(in crate::world) fn entries(state: &DiskState, at: Hlc) -> Option<Vec<(Key, Versioned)>> {
    let query = Query::scan(Scan::forward(KeyRange::from(Key::default()), usize::MAX));
    state.read(at, &query).ok()?.ranges.pop()
}
