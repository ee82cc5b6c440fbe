//! How a driver raises the level of its cluster, and what it refuses until then.

use std::time::Duration;

use super::super::call::{Call, Caller};
use super::super::code::CodeStatus;

use super::super::work::Work;
use super::jobs::id_of_bytes;
use super::{Driver, Effect, Waiting};
use crate::protocol::{Refusal, Reply};
use crate::thunk::{Level, Order, Wrapped, needs_stamp};
use crate::time::{Monotonic, Now};
use crate::transaction::Outcome;

/// The pause between two attempts to raise the level.
const RAISE_AGAIN: Duration = Duration::from_millis(100);

impl<C: Caller> Driver<C> {
    /// The level of the cluster, as far as this replica has evaluated.
    pub fn level(&self) -> Level {
        self.code.findings.level()
    }

    /// Uses the level of this release from the start. Every replica of the database must be in
    /// this process.
    pub fn assume_current_level(&mut self) {
        self.code.findings.raise_to(Level::CURRENT);
    }

    /// Sets the commit that the replica reports as that of its program.
    pub fn set_commit(&mut self, commit: &'static str) {
        self.code.commit = commit;
    }

    /// Refuses what the cluster's level does not have yet. Handles then submit the transaction as
    /// the release of that level did.
    pub(super) fn check_level(&self, call: &Call, now: Now) -> Result<(), Refusal> {
        let level = self.level();
        let is_new =
            |thunk| level < Level::WRAPPER && Wrapped::is(thunk) || level < Level::ORDERS && Order::is_given_by(thunk);
        let thunk = match call {
            Call::Submit { transaction, .. } if is_new(&transaction.thunk) => transaction.thunk.clone(),
            Call::Submit { transaction, .. }
                if level < Level::SCHEMAS && needs_stamp(&transaction.submitted_thunk()) =>
            {
                transaction.submitted_thunk()
            }
            _ => return Ok(()),
        };
        let nodes = self.node.lacking(&thunk, now.monotonic);
        Err(Refusal::Lacking { thunk, nodes })
    }

    /// Submits the record that raises the level by one, once every member supports that.
    pub(super) fn raise_level(&mut self, now: Now) {
        let Some(next) = self
            .level()
            .above()
            .next()
            .filter(|_| now.monotonic >= self.code.raise_at)
        else {
            return;
        };
        if !self.node.is_member() || !self.node.is_everywhere(&next.thunk(), now.monotonic) {
            self.code.raise_at = now.monotonic.plus(RAISE_AGAIN);
            return;
        }
        self.code.raise_at = Monotonic::NEVER;

        let unique = [self.node.id().number().into(), now.wall.0].map(u64::to_le_bytes);

        let transaction = next.raising(id_of_bytes(unique.as_flattened(), self.node.time(now).unix_millis()));
        self.submit(Waiting::Raise(next), transaction);
    }

    /// Takes the answer to that record. A node that holds no group learns of the level only so.
    pub(super) fn on_raised(&mut self, level: Level, reply: &Reply, now: Now) {
        self.code.raise_at = now.monotonic.plus(RAISE_AGAIN);
        if matches!(reply, Reply::Settled(settlement) if matches!(settlement.outcome, Outcome::Committed(_))) {
            self.limits.watchdog.pipeline().notes().raise_level(level);
            self.code.findings.raise_to(level);
        }
    }

    /// Has the worker name the suspects of a dispute that has just begun, while it remembers them.
    pub(super) fn look_for_disputes(&mut self, effects: &mut Vec<Effect<C>>) {
        let arose = self
            .nodes()
            .find_map(|(group, node)| Some((group, node.dispute_arose()?)));
        if std::mem::replace(&mut self.code.dispute, arose) != arose
            && let Some((group, between)) = arose
        {
            effects.push(Effect::Work(Work::Suspect { group, between }));
        }
    }

    pub(super) fn code_status(&self, now: Now) -> CodeStatus {
        let is_deadlocked = self.nodes().any(|(_, node)| node.is_deadlocked(now.monotonic));
        self.code.status(
            self.node.id(),
            self.host.log_floor(&self.node),
            is_deadlocked,
            now.monotonic,
        )
    }
}
