//! How a worker keeps the versions within their memory and their disk: it flushes early, and tells
//! the engine when that is not enough.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use super::Worker;
use super::churn::Churn;
use super::credit::Credit;
use super::replica::Replica;
use crate::engine::messages::{Pressure, Report};
use crate::engine::quota::budget::Budget;
use crate::replica::{RecentShare, ReplicaState};
use plimsoll_core::id::GroupId;
use plimsoll_core::time::Hlc;
use plimsoll_store::Space;

/// How often the disk is asked for its free space between flushes, in timestamp time.
const ASK_DISK_EVERY: Duration = Duration::from_millis(100);

/// What a worker has measured, and what the engine knows of it.
#[derive(Debug, Default)]
pub(super) struct Gauge {
    pub(super) budget: Budget,
    /// The last measurement. The engine reads it for its metrics.
    shown: Arc<Mutex<Pressure>>,
    pub(super) last: Pressure,
    ask_disk_at: Hlc,
    told: [bool; 4],
    /// Whether the engine waits for a report now, and whether for one after the flush.
    is_asked: bool,
    is_flush_awaited: bool,
}

impl Gauge {
    pub(super) fn on_asked(&mut self) {
        (self.is_asked, self.is_flush_awaited, self.ask_disk_at) = (true, true, Hlc::ZERO);
    }

    pub(super) fn on_flushed(&mut self) {
        self.is_asked |= std::mem::take(&mut self.is_flush_awaited) || self.last.is_disk_low();
        self.ask_disk_at = Hlc::ZERO;
    }
}

impl<S: ReplicaState> Worker<S> {
    /// Keeps the worker, and the readers beside it, within this budget. The engine that
    /// [watches over](crate::engine::Engine::watch_over) it from now on does the same.
    #[must_use]
    pub fn within(mut self, budget: Budget) -> Self {
        self.gauge.budget = budget;
        let policy = &mut self.flushes.policy;
        policy.flush_bytes = policy.flush_bytes.min(budget.unflushed_versions_bytes() / 2);
        self.shared.answers().set_bytes_max(budget.answers_bytes());
        self.credit = Credit::new(budget);
        self.divide_budget();
        self.measure();
        self
    }

    pub(crate) fn gauge(&self) -> (Budget, Arc<Mutex<Pressure>>) {
        (self.gauge.budget, Arc::clone(&self.gauge.shown))
    }

    /// How many replicas here own keys, or 1 if none does.
    pub(super) fn owners(&self) -> usize {
        (self.replicas.len() - 1).max(1)
    }

    /// Divides what each replica holds for itself among those here.
    pub(super) fn divide_budget(&mut self) {
        let owners = self.owners();
        let each = self.gauge.budget.of_each(owners);
        self.shared.pipeline().limit(each);
        for replica in self.replicas.values_mut() {
            replica
                .shared
                .read()
                .executor()
                .limit_changes(self.gauge.budget.changes_bytes(owners));
            replica.shared.recent().share = RecentShare {
                memory_bytes: self.gauge.budget.dump_bytes(),
                replicas: owners,
            };
            if let Some(stores) = self.stores.as_ref().filter(|_| replica.shared.id != GroupId::ROOT) {
                stores.divide(&mut replica.shared.write(), owners);
            }
        }
    }

    /// The report of the last measurement, if the engine needs one or the worker needs credit.
    pub(super) fn report_pressure(&mut self) -> Option<Report> {
        let is_outgrown = self.flushes.under_way.is_some() && self.credit.churn.is_outgrown();
        let gauge = &mut self.gauge;
        // A group that waits for another between two records of one time cannot be flushed. So if
        // no flush has begun, only further evaluation can free the memory.
        let awaits_flush = gauge.last.is_pressed && (self.flushes.under_way.is_some() || self.flushes.was_full);
        let has_backlog = self.replicas.values().any(|replica| replica.awaits_credit);
        let wants_credit = !awaits_flush && !is_outgrown && self.credit.ask(has_backlog);
        let has_changed = std::mem::replace(&mut gauge.told, gauge.last.flags()) != gauge.told;
        let is_due = std::mem::take(&mut gauge.is_asked) || has_changed || wants_credit;
        is_due.then_some(Report::Pressure(Pressure {
            wants_credit,
            ..gauge.last
        }))
    }

    /// Measures the versions. Returns whether they should be flushed before their time.
    pub(super) fn measure(&mut self) -> bool {
        self.credit.churn = self
            .states()
            .fold(Churn::default(), |churn, (_, state)| churn.with(&*state));
        let evaluated = self.states().map(|(_, state)| state.evaluated()).max();
        let (mut found, evaluated) = (self.gauge.last, evaluated.unwrap_or_default());
        let memory: u64 = self.states().map(|(_, state)| state.unflushed_memory_bytes()).sum();
        found.is_pressed = memory >= self.gauge.budget.unflushed_versions_bytes();
        let asks_disk = evaluated >= self.gauge.ask_disk_at;
        if asks_disk {
            // The groups share a disk, and flush one after the other.
            let spaces = Vec::from_iter(self.states().filter_map(|(_, state)| state.space()));
            found.expects_space = Space::is_about_to_grow(&spaces);
            found.space = spaces.into_iter().max_by_key(|space| space.reserve());
            found.stored_bytes = self.states().map(|(_, state)| state.stored_bytes()).sum();
            found.flushed = self.replicas.values().map(Replica::flushed).min().unwrap_or_default();
            self.gauge.ask_disk_at = evaluated.plus(ASK_DISK_EVERY);
            // A thread that panicked with this lock has changed nothing by halves.
            *self.gauge.shown.lock().unwrap_or_else(PoisonError::into_inner) = found;
        }
        self.gauge.last = found;
        let is_disk_short = asks_disk && found.space.is_some_and(|space| space.wants_flush());
        is_disk_short || memory >= self.gauge.budget.unflushed_versions_bytes() / 2
    }
}
