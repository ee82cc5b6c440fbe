//! The worker's part in healing: it serves rows to peers, and patches its own blocks with theirs.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use super::super::upkeep::{Condition, Help, Outcome, Upkeep, WorkerChore};
use super::super::work::{Done, Report};
use super::replica::Replica;
use super::{Change, Worker};
use crate::replica::ReplicaState;
use crate::store::{StoreError, Versions};

/// After so many attempts at one block the next one has its turn. By then every peer was asked.
const ATTEMPTS_AT_ONE: usize = 5;

impl<S: ReplicaState> Worker<S> {
    fn heed_alarm(&mut self) -> bool {
        let upkeep = &self.shared.pipeline().upkeep;
        self.is_ailing |=
            upkeep.is_alarmed() && upkeep.alarm().is_some_and(|alarm| alarm.swap(false, Ordering::AcqRel));
        self.is_ailing
    }

    /// Does the chores that wait, before anything is evaluated.
    pub(super) fn heal<C>(&mut self, done: &mut Vec<Done<C>>) -> Result<(), StoreError> {
        let upkeep = &self.shared.pipeline().upkeep;
        for (group, chore) in upkeep.for_worker.take() {
            let Some(replica) = self.replicas.get_mut(&group) else {
                continue;
            };
            upkeep.excuse(replica.do_chore(chore, upkeep))?;
            if replica.healing.wants_flush && !self.flushes.urged.contains(&group) {
                self.flushes.urged.push(group);
                self.change.get_or_insert(Change::Flushes);
            }
            done.push(Done::Report(Report::NUDGE));
        }
        if self.heed_alarm() {
            self.replicas.values_mut().for_each(Replica::go_on_mending);
        }
        Ok(())
    }

    pub(super) fn report_conditions<C>(&mut self, done: &mut Vec<Done<C>>) {
        if self.heed_alarm() {
            self.replicas.values_mut().for_each(Replica::go_on_mending);
            let all = BTreeMap::from_iter(
                self.replicas
                    .iter()
                    .filter_map(|(group, one)| Some((*group, one.condition()?))),
            );
            self.is_ailing = !all.is_empty();
            self.shared.pipeline().upkeep.for_driver.put(Outcome::Conditions(all));
            done.push(Done::Report(Report::NUDGE));
        }
    }
}

impl<S: ReplicaState> Replica<S> {
    fn do_chore(&mut self, chore: WorkerChore, upkeep: &Upkeep) -> Result<(), StoreError> {
        let (state, healing) = (self.shared.read(), &mut self.healing);
        let Some(versions) = state.on_disk().map(|state| state.versions()) else {
            return Ok(());
        };
        match chore {
            WorkerChore::Serve(to, question, wanted) => {
                healing.wants_flush |= wanted.needs_flush(versions.flushed());
                let rows = Help::Rows(question, versions.rows_for(&wanted)?);
                upkeep.for_driver.put(Outcome::Say(to, self.shared.id, rows));
            }
            WorkerChore::Mend(question, found) => {
                if let Some(mending) = healing.mending.as_mut().filter(|_| question == healing.question) {
                    healing.question += 1;
                    versions.mend(mending, found)?;
                }
            }
            WorkerChore::Flush => healing.wants_flush = true,
            WorkerChore::GiveUp => {
                let damage = versions.damage();
                drop(state);
                self.shared
                    .write()
                    .on_disk_mut()
                    .zip(damage)
                    .map(|(state, why)| state.give_up(why));
            }
        }
        Ok(())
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
        (found.flaws > 0 || found.blocked.is_some() || found.received.is_some()).then_some(found)
    }
}
