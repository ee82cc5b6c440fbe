//! The worker's part in healing: it serves rows to peers, and patches its own blocks with theirs.

use std::sync::atomic::Ordering;

use super::replica::Replica;
use super::{Change, Worker};
use crate::engine::messages::{HealingTask, RepairEvent, Report};
use crate::engine::peer::RepairMessage;
use crate::engine::state::damage::Condition;
use crate::replica::ReplicaState;
use plimsoll_core::id::{GroupId, NodeId};
use plimsoll_core::maps::IntoMap;
use plimsoll_store::{StoreError, Versions};

/// After so many attempts at one block the next one has its turn. By then every peer was asked.
const ATTEMPTS_AT_ONE: usize = 5;

impl<S: ReplicaState> Worker<S> {
    fn heed_alarm(&mut self) -> bool {
        let damage = &self.shared.pipeline().damage;
        self.is_ailing |=
            damage.is_alarmed() && damage.alarm().is_some_and(|alarm| alarm.swap(false, Ordering::AcqRel));
        self.is_ailing
    }

    /// Carries out a task, unless the replica has moved away, and returns its report.
    pub(super) fn heal(&mut self, group: GroupId, task: HealingTask) -> Result<Report, StoreError> {
        let mut answer = None;
        if let Some(replica) = self.replicas.get_mut(&group) {
            answer = self.shared.pipeline().damage.excuse(replica.heal(task))?.flatten();
            if replica.healing.wants_flush && !self.flushes.urged.contains(&group) {
                self.flushes.urged.push(group);
                // The node offers a snapshot only once it is told of the flush.
                self.gauge.on_asked();
                self.change.get_or_insert(Change::Flushes);
            }
        }
        let answer = answer.map(|(to, message)| (to, group, message));
        Ok(Report::repair(RepairEvent::TaskDone(answer)))
    }

    /// Lets every replica go on mending. Returns whether any may be damaged.
    pub(super) fn mend(&mut self) -> bool {
        let is_ailing = self.heed_alarm();
        if is_ailing {
            self.replicas.values_mut().for_each(Replica::go_on_mending);
        }
        is_ailing
    }

    pub(super) fn report_conditions(&mut self) -> Option<Report> {
        self.mend().then_some(())?;
        let replicas = self.replicas.iter();
        let all = replicas
            .filter_map(|(group, one)| Some((*group, one.condition()?)))
            .into_map();
        self.is_ailing = !all.is_empty();
        Some(Report::repair(RepairEvent::Conditions(all)))
    }
}

impl<S: ReplicaState> Replica<S> {
    /// Returns the answer to a peer, if the task has one.
    fn heal(&mut self, task: HealingTask) -> Result<Option<(NodeId, RepairMessage)>, StoreError> {
        let (state, healing) = (self.shared.read(), &mut self.healing);
        let Some(versions) = state.on_disk().map(|state| state.versions()) else {
            return Ok(None);
        };
        match task {
            HealingTask::Serve(to, question, wanted) => {
                healing.wants_flush |= wanted.needs_flush(versions.flushed());
                return Ok(Some((to, RepairMessage::Rows(question, versions.rows_for(&wanted)?))));
            }
            HealingTask::Mend(question, found) => {
                if let Some(mending) = healing.mending.as_mut().filter(|_| question == healing.question) {
                    healing.question += 1;
                    versions.mend(mending, found)?;
                }
            }
            HealingTask::Flush => healing.wants_flush = true,
            HealingTask::GiveUp => {
                let damage = versions.damage();
                drop(state);
                self.shared
                    .write()
                    .on_disk_mut()
                    .zip(damage)
                    .map(|(state, why)| state.give_up(why));
            }
        }
        Ok(None)
    }

    /// Ends the attempt that has all its rows, begins the next, and lets reads succeed again.
    fn go_on_mending(&mut self) {
        let (mut state, healing) = (self.shared.write(), &mut self.healing);
        let Some(state) = state.on_disk_mut() else { return };
        let versions = state.versions_mut();
        if let Some(mending) = healing
            .mending
            .take_if(|mending| mending.wanted.is_none() && !versions.is_flushing())
        {
            healing.failures = if versions.end_mending(mending) {
                0
            } else {
                healing.failures + 1
            };
        }
        if healing.mending.is_none() || versions.damage().is_none() {
            healing.mending = versions.begin_mending(healing.failures / ATTEMPTS_AT_ONE);
            healing.question += 1;
        }
        state.forgive();
    }

    fn condition(&self) -> Option<Condition> {
        let (state, healing) = (self.shared.read(), &self.healing);
        let (state, versions) = state.on_disk().map(|state| (state, state.versions()))?;
        let is_lost = versions.loss().is_some();
        let found = Condition {
            damage: versions.loss().cloned().or_else(|| versions.damage()),
            is_lost,
            is_beyond_patches: versions.is_beyond_patches(),
            flaws: if is_lost { 1 } else { versions.flaws() },
            awaits_rewrite: !is_lost && versions.awaits_rewrite(),
            wanted: healing
                .mending
                .as_ref()
                .and_then(|mending| Some((healing.question, mending.wanted.clone()?))),
            failures: healing.failures,
            blocked: healing.blocked,
            received: state.received(),
            is_cramped: state.is_cramped(),
        };
        let is_receiving = found.received.is_some() || found.is_cramped;
        (found.flaws > 0 || found.blocked.is_some() || is_receiving).then_some(found)
    }
}
