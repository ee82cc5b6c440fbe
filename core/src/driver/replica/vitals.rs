//! Whether a replica has lately been able to commit and read, and what it tells its callers if not.
//!
//! Evaluation follows the cluster's time even without transactions, by the same way that a commit
//! takes. So its lag, and the wait for a sync, show what a caller would meet. Tests:
//! `tests/recovery/health.rs`, and `outages` in the simulator.

use std::time::Duration;

use super::super::call::{Answer, Call, Caller};
use super::super::health::Health;
use super::{Driver, Effect, Waiting};
use crate::protocol::node::Standing;
use crate::protocol::{Doubt, ReadMode, Refusal, Reply, SyncMark};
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
    turns_away: bool,
}

impl<C: Caller> Driver<C> {
    fn lag_of(&self, bound: Hlc, now: Now) -> Duration {
        Duration::from_millis(self.node.time(now).unix_millis().saturating_sub(bound.unix_millis()))
    }

    fn is_on_time(&self, now: Now) -> bool {
        self.lag_of(self.node.evaluated(), now) <= self.node.suspect_after() + GRACE
    }

    fn sync_wait(&self, now: Now) -> Duration {
        let awaited = self.vitals.awaited.filter(|(mark, _)| *mark > self.durable);
        awaited.map_or(Duration::ZERO, |(_, since)| now.monotonic.since(since))
    }

    /// By how much the replica is behind, if it is.
    pub(super) fn behind_by(&self, now: Now) -> Option<Duration> {
        let (lag, wait) = (self.lag_of(self.node.evaluated(), now), self.sync_wait(now));
        let was_on_time = self.vitals.on_time_at.is_some_and(|at| now.monotonic.since(at) < GRACE);
        let is_behind = wait >= HANGS_AFTER || !was_on_time && !self.is_on_time(now);
        // A replica that has evaluated nothing lags by the age of its process, and not since 1970.
        let age = now.monotonic.since(Monotonic(0));
        is_behind.then(|| {
            if self.node.evaluated() == Hlc::ZERO {
                age
            } else {
                lag.max(wait)
            }
        })
    }

    /// Sends the waiting callers to other members, if the replica is behind and they are not.
    pub(super) fn tend_vitals(&mut self, now: Now, effects: &mut Vec<Effect<C>>) {
        if now.monotonic < self.vitals.look_at && !self.vitals.turns_away {
            return;
        }
        self.vitals.look_at = now.monotonic.plus(LOOK_EVERY);
        if self.is_on_time(now) {
            self.vitals.on_time_at = Some(now.monotonic);
        }
        if self.vitals.awaited.is_none_or(|(mark, _)| mark <= self.durable) {
            self.vitals.awaited = Some((self.mark, now.monotonic));
        }
        let is_current = |bound| self.lag_of(bound, now) <= CURRENT_WITHIN;
        let turns_away = self.groups.is_none()
            && self.behind_by(now).is_some()
            && self.node.others_evaluated().is_some_and(is_current)
            // In every other state the core has a better answer.
            && matches!(self.node.standing(now.monotonic), Standing::Serving | Standing::Behind { .. });
        if !std::mem::replace(&mut self.vitals.turns_away, turns_away) && turns_away {
            self.abandon_callers(effects);
        }
    }

    fn abandon_callers(&mut self, effects: &mut Vec<Effect<C>>) {
        let node = self.node.id();
        let refused = || Answer::Reply(Reply::Refused(Refusal::Behind { node }));
        for waiting in self.waiting.values_mut() {
            match std::mem::replace(waiting, Waiting::Abandoned) {
                Waiting::Submit(caller, ..) => {
                    effects.push(Effect::Answer(
                        caller,
                        Answer::Reply(Reply::Unknown(Doubt::Behind { node })),
                    ));
                }
                Waiting::Read(caller, Some(_)) => effects.push(Effect::Answer(caller, refused())),
                other => *waiting = other,
            }
        }
        effects.extend(
            self.room
                .waiting
                .drain(..)
                .map(|(caller, ..)| Effect::Answer(caller, refused())),
        );
    }

    /// Refuses what needs the present, while other members would answer it and this one would not.
    pub(super) fn check_current(&self, call: &Call) -> Result<(), Refusal> {
        let needs_present = match call {
            Call::Submit { .. } => !self.room.is_log_full,
            Call::Read { mode, .. } | Call::DryRun { mode, .. } => *mode == ReadMode::Strict,
            _ => false,
        };
        match self.vitals.turns_away && needs_present {
            true => Err(Refusal::Behind { node: self.node.id() }),
            false => Ok(()),
        }
    }

    pub(super) fn health(&self, now: Now) -> Health {
        let measured = self.room.measured();
        Health {
            disk_free_bytes: measured.space.map(|space| space.free()),
            disk_reserve_bytes: measured.space.map_or(0, |space| space.reserve()),
            is_disk_low: measured.is_disk_low() || self.room.is_full(),
            memory_budget_bytes: self.room.budget.bytes() as u64,
            sync_wait_ms: self.sync_wait(now).as_millis() as u64,
            unheard: self.node.unheard(UNHEARD_AFTER, now.monotonic),
            clocks_apart_ms: self.node.clocks_apart_ms(now).collect(),
            idle_lag_ms: self.node.idle_lag(now.monotonic).as_millis() as u64,
        }
    }
}
