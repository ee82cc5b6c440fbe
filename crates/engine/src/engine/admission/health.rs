//! Detects that a replica has fallen behind, and decides whether to redirect its callers.
//!
//! Evaluation follows the cluster's time even without transactions, by the same path that a commit
//! takes. So the lag of evaluation, and the wait for a sync, show the latency that a caller would
//! meet. The exception is a node without peers, whose evaluation is idle between calls. Tests:
//! `tests/recovery/health.rs`, and `outages` in the simulator.

use std::time::Duration;

use crate::engine::context::Context;
use crate::engine::log::durability::Durability;
use plimsoll_core::time::{Hlc, Monotonic, Now};
use plimsoll_protocol::SyncMark;
use plimsoll_protocol::node::{Node, Standing};

/// How often a replica that accepts callers checks its lag.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Evaluation is late if it lags this much more than while a coordinator is replaced. The replica
/// is behind once evaluation has been late for this long.
const GRACE: Duration = Duration::from_millis(500);

/// A sync that takes this long counts as a hung disk.
const SYNC_TIMEOUT: Duration = Duration::from_millis(1_500);

/// A member whose evaluation lags no more than this would answer redirected callers.
const PEER_LAG_MAX: Duration = Duration::from_millis(750);

/// Watches the lag of evaluation and the syncs of the log.
#[derive(Debug, Default)]
pub(crate) struct HealthMonitor {
    next_check_at: Monotonic,
    on_time: OnTime,
    /// The sync that is being timed. It may have completed since the last check.
    sampled_sync: Option<SampledSync>,
    is_redirecting: bool,
}

/// When evaluation was last on time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum OnTime {
    /// Not since the start, so the replica gets no grace period while it recovers.
    #[default]
    Never,
    /// At this check.
    At(Monotonic),
    /// The node [was idle](is_idle) in its last step, and so is on time until its next one.
    WhileIdle,
}

/// The end of the log at one check.
#[derive(Clone, Copy, Debug)]
struct SampledSync {
    mark: SyncMark,
    sampled_at: Monotonic,
}

/// The replica of one group on this node, and the lag of its evaluation.
struct ReplicaLag<'a> {
    replica: &'a Node,
    lag: Duration,
}

impl HealthMonitor {
    /// Runs in every step of the engine. Returns whether the replica has just begun to redirect
    /// callers, in which case the calls that already wait must be answered too.
    pub(crate) fn poll(&mut self, cx: &Context, log: &Durability, now: Now) -> bool {
        let is_idle = is_idle(cx);
        if is_idle {
            self.on_time = OnTime::WhileIdle;
        } else if self.on_time == OnTime::WhileIdle {
            // The call that ends an idle period finds evaluation lagging by the whole period. The
            // grace period starts only now, or every such call would find the replica behind.
            self.on_time = OnTime::At(now.monotonic);
        }

        // While callers are redirected every step checks, so that the replica accepts them again
        // as soon as it has caught up.
        if !self.is_redirecting && now.monotonic < self.next_check_at {
            return false;
        }
        self.next_check_at = now.monotonic.plus(CHECK_INTERVAL);

        if !is_idle && is_on_time(cx, now) {
            self.on_time = OnTime::At(now.monotonic);
        }
        if self.pending_sync(log).is_none() {
            self.sampled_sync = Some(SampledSync {
                mark: log.mark(),
                sampled_at: now.monotonic,
            });
        }

        let should_redirect = self.should_redirect(cx, log, now);
        let has_begun = should_redirect && !self.is_redirecting;
        self.is_redirecting = should_redirect;
        has_begun
    }

    fn should_redirect(&self, cx: &Context, log: &Durability, now: Now) -> bool {
        if self.behind_by(cx, log, now).is_none() {
            return false;
        }

        // A redirect helps only if the callers are served better elsewhere. When the whole cluster
        // is slow, every member would refuse them, and a delay would become an outage.
        let Some(evaluated_by_peers) = slowest_replica(cx, now).replica.others_evaluated() else {
            return false;
        };
        if lag_of(cx, evaluated_by_peers, now) > PEER_LAG_MAX {
            return false;
        }

        // In every other state the protocol refuses callers itself, with a more precise reason.
        let standing = cx.root.standing(now.monotonic);
        matches!(standing, Standing::Serving | Standing::Behind { .. })
    }

    /// Whether callers are sent to other members, because this replica is behind and they are not.
    pub(crate) fn is_redirecting(&self) -> bool {
        self.is_redirecting
    }

    /// By how much the replica is behind; `None` if it is healthy.
    pub(crate) fn behind_by(&self, cx: &Context, log: &Durability, now: Now) -> Option<Duration> {
        // A hung disk needs a check of its own: the peers form a majority without this node, so
        // its evaluation may stay on time although nothing that it issues becomes durable.
        if !self.has_hung_disk(log, now) && !self.is_late_beyond_grace(cx, now) {
            return None;
        }

        let slowest = slowest_replica(cx, now);
        if slowest.replica.evaluated().unix_millis() == 0 {
            // A replica that has evaluated nothing lags by the age of its process, and not by the
            // time since 1970.
            let process_start = Monotonic(0);
            return Some(now.monotonic.since(process_start));
        }
        Some(slowest.lag.max(self.sync_wait(log, now)))
    }

    fn is_late_beyond_grace(&self, cx: &Context, now: Now) -> bool {
        let is_within_grace = match self.on_time {
            OnTime::Never => false,
            OnTime::At(checked_at) => now.monotonic.since(checked_at) < GRACE,
            OnTime::WhileIdle => true,
        };
        !is_within_grace && !is_on_time(cx, now)
    }

    pub(crate) fn has_hung_disk(&self, log: &Durability, now: Now) -> bool {
        self.sync_wait(log, now) >= SYNC_TIMEOUT
    }

    /// For how long the oldest write has waited for its sync, counted from the check that first
    /// saw the write.
    pub(crate) fn sync_wait(&self, log: &Durability, now: Now) -> Duration {
        match self.pending_sync(log) {
            Some(sync) => now.monotonic.since(sync.sampled_at),
            None => Duration::ZERO,
        }
    }

    /// The sampled sync, unless it has completed.
    fn pending_sync(&self, log: &Durability) -> Option<SampledSync> {
        let sync = self.sampled_sync?;
        // A mark beyond the end of the log would never become durable, and the disk would count as
        // hung for ever.
        assert!(sync.mark <= log.mark(), "the marks of a log only grow");
        if sync.mark <= log.durable() {
            return None;
        }
        Some(sync)
    }

    /// How much lag the lack of traffic explains.
    pub(crate) fn idle_lag(cx: &Context, now: Now) -> Duration {
        if is_idle(cx) {
            // Nothing waits for evaluation, so all of the lag is harmless.
            return lag_of(cx, cx.root.evaluated(), now);
        }
        cx.root.idle_lag(now.monotonic)
    }
}

fn is_on_time(cx: &Context, now: Now) -> bool {
    if is_idle(cx) {
        return true;
    }
    // A failed coordinator stalls the watermark on every node until the failure is detected, so
    // that much lag says nothing about this replica.
    let lag_max = cx.root.suspect_after() + GRACE;
    slowest_replica(cx, now).lag <= lag_max
}

/// Whether the node has no peers, and has evaluated all that was asked of it.
fn is_idle(cx: &Context) -> bool {
    let Some(final_promise) = cx.root.final_promise() else {
        return false;
    };
    let has_caught_up = |replica: &Node| replica.evaluated() >= final_promise;
    has_caught_up(&cx.root) && cx.host.nodes().all(|(_, replica)| has_caught_up(replica))
}

/// The replica on this node that is furthest behind (P-4).
fn slowest_replica(cx: &Context, now: Now) -> ReplicaLag<'_> {
    let mut slowest = ReplicaLag {
        replica: &cx.root,
        lag: lag_of(cx, cx.root.evaluated(), now),
    };
    for (_, replica) in cx.host.nodes() {
        if !replica.is_member() {
            // A learner serves no callers.
            continue;
        }
        let has_backlog = replica.handed() > Some(replica.evaluated());
        if has_backlog && is_any_group_unavailable(cx, now) {
            // The replica may be waiting for the unavailable group. Its peers would wait in the
            // same way, and it still serves its other keys, so a redirect would gain nothing.
            continue;
        }
        // The other groups follow the time of the root group, which takes another tick.
        let expected_delay = cx.root.idle_lag(now.monotonic);
        let lag = lag_of(cx, replica.evaluated().plus(expected_delay), now);
        if lag > slowest.lag {
            slowest = ReplicaLag { replica, lag };
        }
    }
    slowest
}

/// Whether a group that has a replica on this node is unavailable.
fn is_any_group_unavailable(cx: &Context, now: Now) -> bool {
    let is_available = |group| cx.host.is_available(group, &cx.root, now.monotonic);
    cx.host.nodes().any(|(group, _)| !is_available(group))
}

/// How far `bound` lies behind the cluster's time.
fn lag_of(cx: &Context, bound: Hlc, now: Now) -> Duration {
    let cluster_time_ms = cx.root.time(now).unix_millis();
    Duration::from_millis(cluster_time_ms.saturating_sub(bound.unix_millis()))
}
