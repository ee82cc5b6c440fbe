//! Whether a replica has lately been able to commit and read, and what it tells its callers if not.
//!
//! Evaluation follows the cluster's time even without transactions, by the same way that a commit
//! takes. So its lag, and the wait for a sync, show what a caller would meet. Only a node without
//! peers stands still between calls. Tests: `tests/recovery/health.rs`, and `outages` in the
//! simulator.

use std::time::Duration;

use crate::engine::context::Context;
use crate::engine::log::durability::Durability;
use plimsoll_core::time::{Hlc, Monotonic, Now};
use plimsoll_protocol::SyncMark;
use plimsoll_protocol::node::{Node, Standing};

const LOOK_EVERY: Duration = Duration::from_millis(100);

/// Evaluation is late if it lags this much more than while a coordinator is replaced. The replica
/// is behind once that has lasted as long again.
const GRACE: Duration = Duration::from_millis(500);

/// A sync that takes this long counts as a disk that hangs.
const HANGS_AFTER: Duration = Duration::from_millis(1_500);

/// A member whose evaluation lags less than this would answer callers.
const CURRENT_WITHIN: Duration = Duration::from_millis(750);

#[derive(Debug, Default)]
pub(crate) struct Vitals {
    look_at: Monotonic,
    /// When evaluation was last found on time; `None` if it has not been since the start.
    on_time_at: Option<Monotonic>,
    /// A mark that is not durable yet, and when that was first seen.
    awaited: Option<(SyncMark, Monotonic)>,
    turns_away: bool,
    /// Whether it [stood still](stands_still) in the last step, and so was on time until this one.
    stood_still: bool,
}

impl Vitals {
    /// Whether callers are sent to other members, because this replica is behind and they are not.
    pub(crate) fn turns_away(&self) -> bool {
        self.turns_away
    }

    /// For how long the oldest write has waited for its sync.
    pub(crate) fn sync_wait(&self, log: &Durability, now: Now) -> Duration {
        let awaited = self.awaited.filter(|(mark, _)| *mark > log.durable());
        awaited.map_or(Duration::ZERO, |(_, since)| now.monotonic.since(since))
    }

    /// How much lag the lack of traffic explains.
    pub(crate) fn idle_lag(cx: &Context, now: Now) -> Duration {
        match stands_still(cx) {
            true => lag_of(cx, cx.root.evaluated(), now),
            false => cx.root.idle_lag(now.monotonic),
        }
    }

    pub(crate) fn has_hung_disk(&self, log: &Durability, now: Now) -> bool {
        self.sync_wait(log, now) >= HANGS_AFTER
    }

    /// By how much the replica is behind, if it is.
    pub(crate) fn behind_by(&self, cx: &Context, log: &Durability, now: Now) -> Option<Duration> {
        let ((slowest, lag), wait) = (slowest(cx, now), self.sync_wait(log, now));
        let was_on_time = self.stood_still || self.on_time_at.is_some_and(|at| now.monotonic.since(at) < GRACE);
        let is_behind = wait >= HANGS_AFTER || !was_on_time && !is_on_time(cx, now);
        // A replica that has evaluated nothing lags by the age of its process, and not since 1970.
        let age = now.monotonic.since(Monotonic(0));
        let has_evaluated = slowest.evaluated().unix_millis() > 0;
        is_behind.then(|| if has_evaluated { lag.max(wait) } else { age })
    }

    /// Returns whether the replica has just begun to turn callers away.
    pub(crate) fn tend(&mut self, cx: &Context, log: &Durability, now: Now) -> bool {
        if std::mem::replace(&mut self.stood_still, stands_still(cx)) {
            self.on_time_at = Some(now.monotonic);
        }
        if now.monotonic < self.look_at && !self.turns_away {
            return false;
        }
        self.look_at = now.monotonic.plus(LOOK_EVERY);
        if is_on_time(cx, now) {
            self.on_time_at = Some(now.monotonic);
        }
        if self.awaited.is_none_or(|(mark, _)| mark <= log.durable()) {
            self.awaited = Some((log.mark(), now.monotonic));
        }
        let is_current = |bound| lag_of(cx, bound, now) <= CURRENT_WITHIN;
        let turns_away = self.behind_by(cx, log, now).is_some()
            && slowest(cx, now).0.others_evaluated().is_some_and(is_current)
            // In every other state the protocol has a better answer.
            && matches!(cx.root.standing(now.monotonic), Standing::Serving | Standing::Behind { .. });
        !std::mem::replace(&mut self.turns_away, turns_away) && turns_away
    }
}

fn lag_of(cx: &Context, bound: Hlc, now: Now) -> Duration {
    Duration::from_millis(cx.root.time(now).unix_millis().saturating_sub(bound.unix_millis()))
}

/// The replica here that is furthest behind, and its lag (P-4). One that waits for an unavailable
/// group does not count, because it does so on every node, and serves its other keys.
fn slowest(cx: &Context, now: Now) -> (&Node, Duration) {
    let (host, root) = (&cx.host, &cx.root);
    let is_down = |group| !host.is_available(group, root, now.monotonic);
    let waits = |node: &Node| node.handed() > Some(node.evaluated()) && host.nodes().any(|(id, _)| is_down(id));
    let others = host.nodes().filter(|(_, node)| node.is_member() && !waits(node));
    // They follow the root group, which takes another tick.
    let lag = |node: &Node| lag_of(cx, node.evaluated().plus(root.idle_lag(now.monotonic)), now);
    let first = (root, lag_of(cx, root.evaluated(), now));
    others.fold(first, |worst, (_, node)| {
        std::cmp::max_by_key((node, lag(node)), worst, |one| one.1)
    })
}

fn is_on_time(cx: &Context, now: Now) -> bool {
    stands_still(cx) || slowest(cx, now).1 <= cx.root.suspect_after() + GRACE
}

/// Whether the node has no peers, and has evaluated all that was asked of it.
fn stands_still(cx: &Context) -> bool {
    let has_reached =
        |bound| cx.root.evaluated() >= bound && cx.host.nodes().all(|(_, node)| node.evaluated() >= bound);
    cx.root.final_promise().is_some_and(has_reached)
}
