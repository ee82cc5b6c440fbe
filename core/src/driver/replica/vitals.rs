//! Whether a replica has lately been able to commit and read, and what it tells its callers if not.
//!
//! Evaluation follows the cluster's time even without transactions, by the same way that a commit
//! takes. So its lag, and the wait for a sync, show what a caller would meet. Tests:
//! `tests/recovery/health.rs`, and `outages` in the simulator.

use std::time::Duration;

use super::super::call::{Call, Caller};
use super::super::health::Health;
use super::{Driver, Effect};
use crate::protocol::node::{Node, Standing};
use crate::protocol::{ReadMode, Refusal, SyncMark};
use crate::time::{Hlc, Monotonic, Now};

const LOOK_EVERY: Duration = Duration::from_millis(100);

/// Evaluation is late if it lags this much more than while a coordinator is replaced. The replica
/// is behind once that has lasted as long again.
const GRACE: Duration = Duration::from_millis(500);

/// A sync that takes this long counts as a disk that hangs.
const HANGS_AFTER: Duration = Duration::from_millis(1_500);

/// A member whose evaluation lags less than this would answer callers.
const CURRENT_WITHIN: Duration = Duration::from_millis(750);

/// A member counts as unheard after this much more silence than makes it suspect.
const UNHEARD_AFTER: Duration = Duration::from_secs(2);

#[derive(Debug, Default)]
pub(super) struct Vitals {
    look_at: Monotonic,
    /// When evaluation was last found on time; `None` if it has not been in this run.
    on_time_at: Option<Monotonic>,
    /// A mark that is not durable yet, and when that was first seen.
    awaited: Option<(SyncMark, Monotonic)>,
    /// Whether callers are sent to other members.
    pub(super) turns_away: bool,
}

impl<C: Caller> Driver<C> {
    fn lag_of(&self, bound: Hlc, now: Now) -> Duration {
        Duration::from_millis(self.node.time(now).unix_millis().saturating_sub(bound.unix_millis()))
    }

    /// The replica here that is furthest behind, and its lag (P-4). One that waits for an
    /// unavailable
    /// group does not count, because it does so on every node, and serves its other keys.
    fn slowest(&self, now: Now) -> (&Node, Duration) {
        let (host, root) = (&self.host, &self.node);
        let is_down = |group| !host.is_available(group, root, now.monotonic);
        let waits = |node: &Node| node.handed() > Some(node.evaluated()) && host.nodes().any(|(id, _)| is_down(id));
        let others = host.nodes().filter(|(_, node)| node.is_member() && !waits(node));
        // They follow the root group, which takes another tick.
        let lag = |node: &Node| self.lag_of(node.evaluated().plus(root.idle_lag(now.monotonic)), now);
        let first = (root, self.lag_of(root.evaluated(), now));
        others.fold(first, |worst, (_, node)| {
            std::cmp::max_by_key((node, lag(node)), worst, |one| one.1)
        })
    }

    fn is_on_time(&self, now: Now) -> bool {
        self.slowest(now).1 <= self.node.suspect_after() + GRACE
    }

    fn sync_wait(&self, now: Now) -> Duration {
        let awaited = self
            .limits
            .vitals
            .awaited
            .filter(|(mark, _)| *mark > self.durability.durable);
        awaited.map_or(Duration::ZERO, |(_, since)| now.monotonic.since(since))
    }

    /// By how much the replica is behind, if it is.
    pub(super) fn behind_by(&self, now: Now) -> Option<Duration> {
        let ((slowest, lag), wait) = (self.slowest(now), self.sync_wait(now));
        let on_time_at = &self.limits.vitals.on_time_at;
        let was_on_time = on_time_at.is_some_and(|at| now.monotonic.since(at) < GRACE);
        let is_behind = wait >= HANGS_AFTER || !was_on_time && !self.is_on_time(now);
        // A replica that has evaluated nothing lags by the age of its process, and not since 1970.
        let age = now.monotonic.since(Monotonic(0));
        let has_evaluated = slowest.evaluated().unix_millis() > 0;
        is_behind.then(|| if has_evaluated { lag.max(wait) } else { age })
    }

    /// Sends the waiting callers to other members, if the replica is behind and they are not.
    pub(super) fn tend_vitals(&mut self, now: Now, effects: &mut Vec<Effect<C>>) {
        if now.monotonic < self.limits.vitals.look_at && !self.limits.vitals.turns_away {
            return;
        }
        self.limits.vitals.look_at = now.monotonic.plus(LOOK_EVERY);
        if self.is_on_time(now) {
            self.limits.vitals.on_time_at = Some(now.monotonic);
        }
        let awaited = &self.limits.vitals.awaited;
        if awaited.is_none_or(|(mark, _)| mark <= self.durability.durable) {
            self.limits.vitals.awaited = Some((self.durability.mark, now.monotonic));
        }
        let is_current = |bound| self.lag_of(bound, now) <= CURRENT_WITHIN;
        let turns_away = self.behind_by(now).is_some()
            && self.slowest(now).0.others_evaluated().is_some_and(is_current)
            // In every other state the core has a better answer.
            && matches!(self.node.standing(now.monotonic), Standing::Serving | Standing::Behind { .. });
        if !std::mem::replace(&mut self.limits.vitals.turns_away, turns_away) && turns_away {
            let node = self.node.id();
            self.callers.abandon(node, effects);
            let room = &mut self.limits.room;
            room.refuse_until(now.monotonic, &Refusal::Behind { node }, effects);
        }
    }

    /// Refuses what needs the present, while other members would answer it and this one would not.
    pub(super) fn check_current(&self, call: &Call) -> Result<(), Refusal> {
        let needs_present = match call {
            Call::Submit { .. } => !self.limits.room.is_log_full,
            Call::Read { mode, .. } | Call::DryRun { mode, .. } => *mode == ReadMode::Strict,
            _ => false,
        };
        match self.limits.vitals.turns_away && needs_present {
            true => Err(Refusal::Behind { node: self.node.id() }),
            false => Ok(()),
        }
    }

    pub(super) fn health(&self, now: Now) -> Health {
        let measured = self.limits.room.measured();
        Health {
            disk_free_bytes: measured.space.map(|space| space.free()),
            disk_reserve_bytes: measured.space.map_or(0, |space| space.reserve()),
            is_disk_low: measured.is_disk_low() || self.limits.room.is_full(),
            memory_budget_bytes: self.limits.room.budget.bytes() as u64,
            sync_wait_ms: self.sync_wait(now).as_millis() as u64,
            unheard: self.node.unheard(UNHEARD_AFTER, now.monotonic),
            clocks_apart_ms: self.node.clocks_apart_ms(now).collect(),
            idle_lag_ms: self.node.idle_lag(now.monotonic).as_millis() as u64,
        }
    }
}
