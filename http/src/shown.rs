//! What is said of nodes and transactions in JSON: the same over HTTP and on the command line.

use std::time::Duration;

use plimsoll::id::{NodeId, TransactionId};
use plimsoll::net::Validity;
use plimsoll::runtime::{Distant, QueryError, ReplicaStatus, SubmitError, Trace};
use plimsoll::thunk::{RESERVED_PREFIX, Resolution};
use plimsoll::time::{Hlc, Timestamp};
use plimsoll::transaction::{Abort, Outcome, ThunkId};
use plimsoll_core::thunk::details::detail_of;
use plimsoll_engine::engine::{GroupStatus, Health};
use plimsoll_engine::executor::{Known, Status};
use plimsoll_protocol::node::{Rest, Standing as State};
use serde_json::{Value, json};

/// A clock that is further off than this is named, in milliseconds.
const CLOCK_OFF_MS: i64 = 250;

/// A sync that has taken this long is named, in milliseconds.
const SYNC_SLOW_MS: u64 = 1_000;

/// What to do about a member that is not heard.
const UNHEARD: &str = "if that runs, check that the link passes UDP with an MTU of at least 1,228 (IPv6: 1,248)";

/// How many tables are shown at most, the largest first.
pub(crate) const TABLES_SHOWN: usize = 20;

/// From how many days before its end on a certificate is named.
const WARN_DAYS: u64 = 30;

/// A transaction that has taken effect.
pub fn committed(id: TransactionId, timestamp: Timestamp) -> Value {
    json!({ "outcome": "committed", "id": id.to_string(), "timestamp": timestamp.to_string() })
}

/// Adds an abort, with the variant and fields of a typed refusal.
pub(crate) fn aborted(abort: &Abort, mut json: Value) -> Value {
    (json["outcome"], json["reason"]) = (json!("aborted"), json!(abort.to_string()));
    if let Some(detail) = detail_of(abort) {
        json["detail"] = json!(detail);
    }
    json
}

/// A query that has no output, and why.
pub fn not_queried(error: &QueryError) -> Value {
    match error {
        QueryError::Aborted { at, abort, .. } => {
            let mut json = aborted(abort, json!({ "at": at.to_string() }));
            if let Abort::TooCostly { limit } = abort {
                json["reason"] = json!(plimsoll_core::thunk::query::too_costly(*limit));
            }
            json
        }
        other => json!({ "outcome": "refused", "reason": other.to_string() }),
    }
}

/// A transaction that has no output, and why.
pub fn not_answered(error: &SubmitError) -> Value {
    match error {
        // Only this attempt was aborted. An earlier one under the same id may have committed.
        SubmitError::Aborted { id, abort, .. } if error.may_have_happened() => json!({
            "outcome": "unknown", "id": id.to_string(), "expired": true, "reason": abort.to_string(),
        }),
        SubmitError::Aborted { id, timestamp, abort } => aborted(
            abort,
            json!({ "id": id.to_string(), "timestamp": timestamp.to_string() }),
        ),
        SubmitError::Unknown { id, why } => json!({
            "outcome": "unknown", "id": id.to_string(), "reason": why.to_string(),
        }),
        SubmitError::Output { id, timestamp, error } => {
            let mut json = committed(*id, *timestamp);
            json["reason"] = json!(error.to_string());
            json
        }
        // It did certainly nothing.
        other => json!({ "outcome": "refused", "reason": other.to_string() }),
    }
}

/// What became of a transaction whose end was in doubt.
pub fn resolution(resolution: &Resolution) -> Value {
    match resolution {
        Resolution::Committed { effective, output } => json!({
            "outcome": "committed",
            "timestamp": effective.to_string(),
            "output": output.as_ref().map(|output| json!({ "hex": output.hex() })),
        }),
        Resolution::Aborted { effective, abort } => aborted(abort, json!({ "timestamp": effective.to_string() })),
        Resolution::Cancelled { effective, by } => {
            json!({ "outcome": "cancelled", "timestamp": effective.to_string(), "by": by.to_string() })
        }
        Resolution::Expired => json!({ "outcome": "expired" }),
    }
}

/// What a node knows of a transaction.
pub fn status(id: TransactionId, status: &Status) -> Value {
    let mut json = match &status.known {
        Known::NotYet => json!({ "outcome": "none" }),
        Known::Expired => json!({ "outcome": "expired" }),
        Known::Settled { effective, outcome, .. } => {
            let mut json = resolution(&Resolution::of(*effective, outcome));
            // An output may be too large for a resolution, and is not too large here.
            if let Outcome::Committed(output) = outcome {
                json["output"] = json!({ "hex": output.hex() });
            }
            json
        }
    };
    json["id"] = json!(id.to_string());
    json["evaluated"] = json!(status.evaluated.to_string());
    json
}

/// Where the time of a transaction went: in milliseconds after the node that issued it had it.
pub fn trace(trace: &Trace) -> Value {
    let ms = |us: u64| us as f64 / 1e3;
    json!({
        "thunk": trace.thunk.to_string(),
        "timestamp": trace.at.to_string(),
        "coordinator": trace.at.node.number(),
        "logged_ms": ms(trace.logged_us),
        "replicated_ms": ms(trace.replicated_us),
        "ordered_ms": ms(trace.ordered_us),
        "evaluated_ms": ms(trace.evaluated_us),
        "waited_for": trace.waited_for.map(|node| node.number()),
    })
}

fn numbers(nodes: &[NodeId]) -> Vec<u32> {
    nodes.iter().map(|node| node.number()).collect()
}

/// How a node stands, in one word for programs.
pub fn word(standing: &State) -> &'static str {
    match standing {
        State::Serving => "sound",
        State::Starting { .. } => "starting",
        State::NoMajority { .. } => "no majority",
        State::Outcast { .. } => "refused",
        State::Learning => "learning",
        State::HasLeft => "left",
        State::Blocked(_) => "blocked",
        State::Evaluating { .. } => "evaluating",
        State::Quarantined => "diverged",
        State::Disputed { .. } => "disputed",
        State::Behind { .. } => "behind",
        State::Full => "full",
        State::Switching { .. } => "switching",
        State::Resigning => "stopping",
        _ => "unsound",
    }
}

/// How a node stands.
#[derive(Clone, Debug)]
pub struct Standing {
    /// In words, with what to do.
    pub words: String,
    /// Whether an operator has nothing to do about it.
    pub is_sound: bool,
    /// All that is told of it.
    pub json: Value,
}

impl Standing {
    /// *Given* why it issues no timestamps, as other nodes report it: the node itself may have been
    /// cut off or stopped. And what it costs that it does, if it is far from every majority, which
    /// all nodes together can say.
    pub fn of(status: &ReplicaStatus, rest: Option<&Rest>, far: Option<&Distant>) -> Self {
        let mut words = in_words(status);
        if let Some(rest) = rest {
            words += &format!("; {rest}");
        }
        if let Some(far) = far {
            words += &format!("; {far}");
        }
        let behind = |unix_millis: u64| status.now.unix_millis() as i64 - unix_millis as i64;
        let of_users = |thunk: &&ThunkId| !thunk.name.starts_with(RESERVED_PREFIX);
        let thunks = status.thunks.iter().filter(of_users).map(ToString::to_string);
        let lacking = status.lacking.iter();
        let lacking = lacking.map(|(thunk, nodes)| json!({ "thunk": thunk.to_string(), "nodes": numbers(nodes) }));
        let tables = status.tables.largest(TABLES_SHOWN).into_iter();
        let tables = tables.map(|(table, bytes)| json!({ "table": table, "bytes": bytes }));
        let mut json = json!({
            "node": status.node.number(),
            "state": word(&status.standing),
            "reason": (words != "sound").then_some(&words),
            "resting": rest.map(|rest| json!({
                "outings": rest.outings,
                "limping": rest.was_limping,
                "left_ms": rest.left_ms,
            })),
            "distant": far.map(distant),
            "refuses": status.refused.keys().map(|peer| peer.number()).collect::<Vec<_>>(),
            "clock_ahead_ms": status.clock_ahead_ms,
            "certificate_ends": certificate(status).map(|validity| validity.last_day()),
            "epoch": status.epoch.number(),
            "members": numbers(&status.members),
            "coordinators": numbers(&status.coordinators),
            "placement": status.placement.to_string(),
            "watermark": status.watermark.to_string(),
            "watermark_behind_ms": behind(status.watermark.unix_millis()),
            "evaluated": status.evaluated.to_string(),
            "evaluated_behind_ms": behind(status.evaluated.unix_millis()),
            "slowest": status.slowest.iter().map(trace).collect::<Vec<_>>(),
            "thunks": thunks.collect::<Vec<_>>(),
            "lacking": lacking.collect::<Vec<_>>(),
            "tables": tables.collect::<Vec<_>>(),
        });
        let of_group = |group: &GroupStatus| {
            let is_held = group.members.contains(&status.node);
            json!({
                "group": group.group.number(),
                "available": group.is_available,
                "epoch": group.epoch.number(),
                "members": numbers(&group.members),
                "evaluated_total": is_held.then_some(group.records),
                "evaluated_behind_ms": is_held.then(|| behind(group.evaluated.unix_millis())),
            })
        };
        if !status.groups.is_empty() {
            json["groups"] = status.groups.iter().map(of_group).collect();
        }
        Self {
            words,
            is_sound: status.standing.is_sound() && status.refused.is_empty(),
            json,
        }
    }

    /// Adds what the node says of its disk, its links and the clocks of its peers.
    #[must_use]
    pub fn with(mut self, health: Option<&Health>) -> Self {
        let Some(health) = health else { return self };
        if let Some(free) = health.disk_free_bytes.filter(|_| health.is_disk_low) {
            let (free, reserve) = (free >> 20, health.disk_reserve_bytes >> 20);
            self.words += &format!("; its disk has {free} MiB free, and takes only deletions below {reserve} MiB");
        }
        if health.sync_wait_ms >= SYNC_SLOW_MS {
            self.words += &format!("; its disk has not finished a sync for {} ms", health.sync_wait_ms);
        }
        let apart = health.clocks_apart_ms.iter();
        for (peer, ahead_ms) in apart.clone() {
            let way = if *ahead_ms > 0 { "ahead of" } else { "behind" };
            self.words += &format!("; the clock of {peer} is {} ms {way} its own", ahead_ms.abs());
        }
        if !health.unheard.is_empty() {
            let peers: Vec<String> = health.unheard.iter().map(ToString::to_string).collect();
            self.words += &format!("; it hears nothing from {}: {UNHEARD}", peers.join(" "));
        }
        self.json["reason"] = json!((self.words != "sound").then_some(&self.words));
        self.json["unheard"] = json!(numbers(&health.unheard));
        self.json["clocks_apart"] = apart
            .map(|(peer, ms)| json!({ "node": peer.number(), "ahead_ms": ms }))
            .collect();
        self.json["disk"] = json!({
            "free_bytes": health.disk_free_bytes, "reserve_bytes": health.disk_reserve_bytes, "low": health.is_disk_low,
        });
        self.json["memory_budget_bytes"] = json!(health.memory_budget_bytes);
        self
    }
}

/// Why a member issues no timestamps. The other nodes report it, because the node itself may have
/// been cut off or stopped.
pub fn rest<'a>(status: &ReplicaStatus, answered: &'a [ReplicaStatus]) -> Option<&'a Rest> {
    let others = answered
        .iter()
        .filter(|other| other.node != status.node && other.epoch >= status.epoch);
    let told = others.filter_map(|other| other.resting.get(&status.node));
    told.max_by_key(|rest| rest.left_ms)
        .filter(|_| !status.coordinators.contains(&status.node))
}

/// Takes the lag that only comes from idling out of a status, so that what is left is a delay that
/// a transaction would meet.
pub(crate) fn discount_idling(status: &mut ReplicaStatus, health: &Health) {
    let now = Hlc::from_unix_millis(status.now.unix_millis());
    let bounds = [&mut status.watermark, &mut status.evaluated].into_iter();
    let of_groups = status
        .groups
        .iter_mut()
        .flat_map(|group| [&mut group.watermark, &mut group.evaluated]);
    for bound in bounds.chain(of_groups).chain(status.coordinators_reached.values_mut()) {
        *bound = bound
            .plus(Duration::from_millis(health.idle_lag_ms))
            .min(now)
            .max(*bound);
    }
}

/// A coordinator that is far from every majority, and what that costs.
pub fn distant(distant: &Distant) -> Value {
    let ms = |time: Duration| (time.as_secs_f64() * 1e4).round() / 10.0;
    json!({
        "node": distant.node.number(),
        "round_trip_ms": ms(distant.round_trip),
        "best": distant.best.0.number(),
        "best_round_trip_ms": ms(distant.best.1),
        "delayed": distant.delays.map(|(node, _)| node.number()),
        "delayed_ms": distant.delays.map(|(_, longer)| ms(longer)),
    })
}

/// A node that does not say how it stands.
pub fn silent(node: NodeId, why: Option<&str>) -> Value {
    json!({ "node": node.number(), "state": "no answer", "reason": why })
}

/// Until when the certificate of a node holds.
fn certificate(status: &ReplicaStatus) -> Option<Validity> {
    let ends_unix_s = status.certificate_ends_unix_s?;
    Some(Validity {
        begins_unix_s: 0,
        ends_unix_s,
    })
}

fn in_words(status: &ReplicaStatus) -> String {
    let mut words = status.standing.to_string();
    if let Some(divergence) = &status.divergence {
        let peers: Vec<String> = divergence.peers.iter().map(ToString::to_string).collect();
        words += &format!("; it disagrees with {}", peers.join(" "));
    }
    // What is refused by the others says enough by that.
    if !matches!(status.standing, State::Outcast { .. }) {
        for (peer, why) in &status.refused {
            words += &format!("; it rejects {peer}: {why}");
        }
    }
    if let Some(ahead_ms) = status.clock_ahead_ms.filter(|ahead| ahead.abs() > CLOCK_OFF_MS) {
        let (off_ms, way) = (ahead_ms.abs(), if ahead_ms > 0 { "ahead" } else { "behind" });
        words += &format!("; its machine's clock is {off_ms} ms {way}: correct it");
    }
    if let Some(validity) = certificate(status).filter(|validity| validity.days_left() < WARN_DAYS) {
        let (day, left) = (validity.last_day(), validity.days_left());
        let when = match validity.has_ended() {
            true => format!("expired on {day}"),
            false => format!("expires on {day}, within {left} days"),
        };
        words += &format!("; its certificate {when}: renew it with `plimsoll certs renew`");
    }
    words
}
