//! When the replicas of a worker are flushed. They share a disk, so one is written at a time.

use std::collections::BTreeMap;
use std::sync::Weak;

use super::replica::Replica;
use super::{Change, Worker};
use crate::engine::messages::Report;
use crate::engine::policy::Policy;
use crate::replica::ReplicaState;
use crate::replica::restatement::Restater;
use plimsoll_core::id::GroupId;
use plimsoll_core::maps::IntoMap;
use plimsoll_core::time::Hlc;
use plimsoll_protocol::host::News;
use plimsoll_protocol::{Input, SyncMark};
use plimsoll_store::StoreError;
use plimsoll_store::versions::{AfterFlush, Flushed};

#[derive(Debug, Default)]
pub(super) struct Flushes {
    pub(super) policy: Policy,
    /// The versions become durable no earlier than these log entries.
    pub(super) behind: SyncMark,
    pub(super) under_way: Option<GroupId>,
    /// The replicas that are flushed next, however little they have.
    pub(super) urged: Vec<GroupId>,
    pub(super) is_closing: bool,
    /// Whether the last flush found no room. The next one then waits for its time.
    pub(super) was_full: bool,
}

impl Flushes {
    pub(super) fn new(policy: Policy) -> Self {
        Self {
            policy,
            ..Self::default()
        }
    }

    pub(super) fn close<S>(&mut self, replicas: &BTreeMap<GroupId, Replica<S>>) {
        (self.urged, self.is_closing) = (replicas.keys().copied().collect(), true);
    }
}

/// Restates the log beside versions with these bounds, unless it is closed or only in memory.
#[derive(Debug)]
struct Restating {
    restater: Weak<Restater>,
    flushed: BTreeMap<GroupId, Hlc>,
}

impl AfterFlush for Restating {
    fn write(&self) {
        if let Some(restater) = self.restater.upgrade() {
            restater.write(&self.flushed);
        }
    }
}

impl<S: ReplicaState> Worker<S> {
    /// Has every replica flushed once, since they all keep records in one memory and one log.
    pub(super) fn relieve(&mut self) {
        self.gauge.on_asked();
        self.change = Some(Change::Flushes);
        let Flushes { urged, under_way, .. } = &mut self.flushes;
        if urged.is_empty() {
            urged.extend(self.replicas.keys().filter(|group| Some(**group) != *under_way));
        }
    }

    /// Begins the flush of the replica that has waited longest, among those that are due.
    pub(super) fn begin_flush(&mut self, is_urgent: bool, has_evaluated: bool) -> Option<Report> {
        if self.flushes.under_way.is_some() {
            return None;
        }
        while let Some(group) = self.flushes.urged.pop() {
            if let Some(flush) = self.flush_if_due(group, None) {
                return Some(flush);
            }
        }
        let share = (self.credit.churn.flush_bytes(self.flushes.policy.flush_bytes) / self.owners() as u64).max(1);
        let bytes = if is_urgent { 1 } else { has_evaluated.then_some(share)? };
        let mut order = Vec::from_iter(
            self.replicas
                .iter()
                .map(|(group, one)| (one.flush_begun.0.max(one.flushed()), *group)),
        );
        order.sort_unstable();
        order
            .iter()
            .find_map(|(_, group)| self.flush_if_due(*group, Some(bytes)))
    }

    /// Begins a flush if the replica has so many bytes, if it is late, or with `None` if it is
    /// urged.
    fn flush_if_due(&mut self, group: GroupId, bytes: Option<u64>) -> Option<Report> {
        let owners = self.owners();
        let (replica, flushes) = (self.replicas.get_mut(&group)?, &mut self.flushes);
        let effort = self.shared.pipeline().effort();
        let mut state = replica.shared.write();
        if let Some(state) = state.on_disk_mut() {
            state.retain_among(owners);
        }
        if flushes.is_closing {
            state.flush_history();
        }
        let (upto, (last, effort_then)) = (state.evaluated(), replica.flush_begun);
        let passed_ms = upto.unix_millis().saturating_sub(last.unix_millis());
        let is_late = u128::from(passed_ms) >= flushes.policy.flush_after.as_millis()
            || effort - effort_then >= flushes.policy.flush_effort;
        // A group without changes holds back the shared log, and the contributions of its partners.
        let least = u64::from(!self.shared.has_groups());
        let bytes = match bytes {
            _ if replica.healing.wants_flush => 0,
            Some(bytes) if !is_late => bytes,
            None if !replica.has_records && !self.gauge.last.is_disk_low() => 1,
            _ => least,
        };
        let is_possible = state.executor().is_between_batches();
        let (mut flush, behind) = (is_possible.then(|| state.begin_flush(bytes))??, flushes.behind);
        (replica.flush_begun, replica.has_records, flushes.under_way) = ((upto, effort), false, Some(group));
        drop(state);
        replica.healing.wants_flush = false;
        self.shared.pipeline().journal().seal();
        let mut restating = self.restating();
        restating.flushed.insert(group, flush.bound());
        flush.afterwards = Some(Box::new(restating));
        Some(Report::Flush { flush, behind })
    }

    fn restating(&self) -> Restating {
        let log = self.shared.pipeline().damage.archive();
        Restating {
            restater: log.map(|log| Weak::clone(&log.restater)).unwrap_or_default(),
            flushed: self
                .replicas
                .iter()
                .map(|(group, one)| (*group, one.flushed()))
                .into_map(),
        }
    }

    pub(super) fn end_flush(&mut self, flushed: Flushed) -> Result<(), StoreError> {
        let (node, group) = (self.node, self.flushes.under_way.take().unwrap_or(GroupId::ROOT));
        self.flushes.was_full = flushed.has_failed();
        let replica = self.replica(group);
        let ended = replica.shared.write().end_flush(flushed);
        match ended {
            Ok(report) => {
                tracing::debug!(%node, ?report, "the replica has flushed");
                // The root group's bound is the lowest of all, and is reported with the pressure.
                let flushed = (group != GroupId::ROOT).then(|| Input::Flushed(replica.flushed()));
                replica.news.extend(flushed.map(News::Node));
                self.note_table_sizes();
            }
            Err(error @ StoreError::Full { .. }) => {
                tracing::warn!(%node, %error, "flush failed on a full disk; no data is lost; will retry");
            }
            Err(error) => self.is_ailing |= self.shared.pipeline().damage.excuse::<()>(Err(error))?.is_none(),
        }
        self.tidy_journal();
        self.gauge.on_flushed();
        self.change = Some(Change::Flushes);
        Ok(())
    }

    fn tidy_journal(&self) {
        let flushed = self.replicas.values().map(Replica::flushed).min();
        self.shared.pipeline().notes().tidy_journal(flushed.unwrap_or_default());
    }

    /// Begins the next of the last flushes, or reports that there is none left.
    pub(super) fn close_next(&mut self) -> Option<Report> {
        let flush = self.begin_flush(false, false);
        if self.flushes.under_way.is_some() {
            return flush;
        }
        self.flushes.is_closing = false;
        // A process with nothing to flush has still logged its votes.
        self.restating().write();
        self.tidy_journal();
        self.shared.pipeline().notes().close();
        Some(Report::Closed)
    }

    /// The group whose flush has begun and not ended. None without groups.
    pub fn flushing(&self) -> Option<GroupId> {
        self.flushes.under_way.filter(|_| self.shared.has_groups())
    }
}
