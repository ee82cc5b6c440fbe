//! Flow control for evaluation, in bytes.
//!
//! A record of fifty bytes may read, write and return megabytes, so neither the number nor the size
//! of records bounds what a batch takes. The worker therefore evaluates on credit, and cuts a batch
//! where that runs out. It asks for more unless it waits for a flush, and the engine grants it once
//! callers have taken their answers. No result depends on where a batch is cut. Tests:
//! `tests/recovery/slices.rs`, and `tight` in the simulator.

use super::churn::Churn;
use crate::engine::quota::budget::Budget;
use crate::executor::{BatchRun, Computed};
use crate::replica::ReplicaState;

/// What the worker has used of its credit. All groups of a process share it.
#[derive(Debug)]
pub(super) struct Credit {
    bytes: u64,
    used: u64,
    is_asked: bool,
    /// The last measurement, and what was applied since.
    pub(super) churn: Churn,
}

impl Credit {
    pub(super) fn new(budget: Budget) -> Self {
        Self {
            bytes: budget.credit_bytes(),
            used: 0,
            is_asked: false,
            churn: Churn::default(),
        }
    }

    pub(super) fn is_spent(&self) -> bool {
        self.used >= self.bytes
    }

    /// Applies a result, and charges for it.
    pub(super) fn apply(&mut self, state: &mut impl ReplicaState, run: &mut BatchRun<'_>, computed: Computed) {
        // A repeated id returns its output at no price, and a deleted range writes more than it
        // says.
        let (stated, before) = (
            computed.price().max(computed.bytes() as u64),
            state.unflushed_memory_bytes(),
        );
        let churned = Churn::bytes_of(state);
        state.apply(run, computed);
        let churned_more = Churn::bytes_of(state).saturating_sub(churned);
        self.churn.bytes += churned_more;
        self.used += stated.max(state.unflushed_memory_bytes().saturating_sub(before));
        if self.bytes < u64::MAX && churned_more > 0 && self.churn.is_outgrown() {
            self.used = self.used.max(self.bytes);
        }
    }

    /// Whether to ask the engine for more now. That happens at half, so that under an ordinary load
    /// the answer comes before the worker has to stop.
    pub(super) fn ask(&mut self, has_backlog: bool) -> bool {
        let is_due = !self.is_asked && (has_backlog || self.used > self.bytes / 2);
        self.is_asked |= is_due;
        is_due
    }

    pub(super) fn renew(&mut self) {
        (self.used, self.is_asked) = (0, false);
    }
}
