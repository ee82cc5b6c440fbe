//! How much memory the records of a node may take, and what the node does at these bounds. The
//! driver sets them. See `docs/internals/storage.md#memory`. Tests: `tests/recovery/memory.rs`.

use std::time::Duration;

use super::{GroupState, Node};
use plimsoll_core::id::NodeId;
use plimsoll_core::time::Hlc;

/// A member whose evaluation is this far below the last flush here is away, and not just slow.
const AWAY_AFTER: Duration = Duration::from_secs(2);

/// The bounds. The default ones never apply.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Allowance {
    /// Bytes of the records of one stream that may be handed out at a time.
    pub(crate) out_bytes: usize,
    /// Bytes of records. If they wait for evaluation, further ones are not taken in. Otherwise
    /// those that only other members need are dropped.
    pub(crate) records_bytes: usize,
    /// Bytes of flushed records from which on a member that is away catches up sooner by a
    /// snapshot.
    pub(crate) replayed_bytes: usize,
    /// Bytes of records that may be on their way from a peer's log, over all streams.
    pub(crate) fetched_bytes: usize,
}

impl Default for Allowance {
    fn default() -> Self {
        Self {
            out_bytes: usize::MAX,
            records_bytes: usize::MAX,
            replayed_bytes: usize::MAX,
            fetched_bytes: usize::MAX,
        }
    }
}

impl Node {
    /// The size of the records that are not flushed here.
    pub fn unflushed_bytes(&self) -> usize {
        self.state.epochs.bytes_above(self.state.flushed())
    }
}

impl GroupState {
    pub(super) fn on_flushed(&mut self, flushed: Hlc) {
        if self.replica.quarantine.is_none() {
            let (evaluated, row) = (self.evaluated(), self.epochs.period.own_row());
            row.flushed = row.flushed.max(flushed.min(evaluated));
            self.epochs.period.drop_through(self.droppable(), 0);
            self.make_room();
        }
    }

    /// Whether records of `coordinator` must be dropped for now. The node gets them again later, or
    /// a snapshot. It still takes those of a stream for which evaluation waits.
    pub(super) fn is_swamped_by(&self, coordinator: NodeId) -> bool {
        if !self.epochs.period.is_open() {
            return self.is_swamped();
        }
        self.epochs
            .has_above(self.evaluated(), self.replica.allowance.records_bytes)
            && self.epochs.period.streams()[&coordinator].received() > self.replica.evaluation.bound_out()
    }

    /// The same for the records of an epoch that ends or has ended. Votes and later epochs wait for
    /// those, so they are dropped only while evaluation or a snapshot is about to make room.
    pub(super) fn is_swamped(&self) -> bool {
        let makes_room = self.replica.transfer.is_pending() || self.replica.evaluation.bound_out() > self.evaluated();
        makes_room
            && self
                .epochs
                .has_above(self.evaluated(), self.replica.allowance.records_bytes)
    }

    /// How many bytes of the records that are kept should be dropped.
    pub(super) fn excess_bytes(&self) -> usize {
        let (kept, replayed) = (self.epochs.records_bytes_kept(), self.replica.allowance.replayed_bytes);
        let limit = self
            .config
            .profile
            .records_kept_bytes
            .min(self.replica.allowance.records_bytes);
        let beyond_limit = kept.saturating_sub(limit);
        let is_away = |evaluated: Hlc| evaluated.plus(AWAY_AFTER) < self.flushed();
        match kept > replayed && self.others_evaluated().any(is_away) {
            true => beyond_limit.max((kept - self.epochs.bytes_above(self.flushed())).saturating_sub(replayed)),
            false => beyond_limit,
        }
    }

    /// How far each other member has evaluated, as far as it has said so in this epoch.
    pub(super) fn others_evaluated(&self) -> impl Iterator<Item = Hlc> {
        let others = self
            .membership()
            .members
            .iter()
            .filter(|member| **member != self.config.id);
        let rows = others.map(|member| self.epochs.period.watermark().matrix().row(*member));
        rows.map(|row| row.map_or(Hlc::ZERO, |row| row.evaluated))
    }
}
