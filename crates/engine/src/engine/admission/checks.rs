//! The reasons for which the engine refuses a call that the host would take.

use super::claims::needs_claims;
use super::health::HealthMonitor;
use super::resources::Resources;
use crate::engine::call::Call;
use crate::engine::context::Context;
use crate::engine::legacy::homes::is_by_id;
use crate::engine::state::snapshot::is_of_data;
use plimsoll_core::capture::CaptureRequest;
use plimsoll_core::id::GroupId;
use plimsoll_core::limits::ID_AHEAD_MAX;
use plimsoll_core::thunk::Resolve;
use plimsoll_core::thunk::job::MAINTENANCE_PREFIX;
use plimsoll_core::time::{Hlc, Now};
use plimsoll_core::transaction::Transaction;
use plimsoll_protocol::{ReadMode, Refusal};

const RESTORING: &str = "it serves no data until a restore has finished; if that was interrupted, run it again";

pub(crate) fn check<C>(
    cx: &Context,
    call: &Call,
    resources: &mut Resources<C>,
    health: &HealthMonitor,
    now: Now,
) -> Result<(), Refusal> {
    let needs_current_replica = match call {
        Call::Submit { .. } => !resources.is_log_full(),
        Call::Read { mode, .. } | Call::DryRun { mode, .. } => *mode == ReadMode::Strict,
        _ => false,
    };
    if needs_current_replica && health.is_redirecting() {
        return Err(Refusal::Behind { node: cx.id() });
    }
    check_build(cx, call)?;
    check_not_internal(cx, call)?;
    check_fence(cx, call)?;
    match call {
        Call::DryRun { transaction, .. } if cx.host.is_divided && Resolve::is(&transaction.call.thunk) => {
            let what = "a dry run of a resolve".into();
            Err(Refusal::NotWithGroups { what })
        }
        Call::Submit { transaction, .. } if needs_claims(cx, transaction) => Ok(()),
        Call::Submit { transaction, .. } if cx.host.is_divided && lacks_home(cx, transaction, now) => {
            Err(Refusal::Behind { node: cx.id() })
        }
        Call::Submit { transaction, .. } => resources.check_disks(cx, transaction),
        // If the node serves at all, changes that are evaluated are reported without it.
        Call::Changes(query) => {
            cx.host.check_answers(now.monotonic)?;
            cx.root.check_tells(query.after.timestamp.hlc, now)
        }
        Call::AnnounceWatch => {
            cx.host.check_answers(now.monotonic)?;
            cx.root.check_serves()
        }
        Call::Capture(request) => {
            // A replica that may have diverged would explain a call by rows that it never saw.
            cx.host.check_answers(now.monotonic)?;
            cx.root.check_serves()?;
            match **request {
                CaptureRequest::Read { below, group, .. } if !has_applied(cx, group, below.hlc) => {
                    Err(Refusal::Behind { node: cx.id() })
                }
                _ => Ok(()),
            }
        }
        Call::End(_) => {
            cx.host.check_answers(now.monotonic)?;
            cx.root.check_answers(now.monotonic)
        }
        _ => Ok(()),
    }
}

/// Whether a replica here has applied all records of a group up to `at`. A client may name any
/// group.
fn has_applied(cx: &Context, group: GroupId, at: Hlc) -> bool {
    if !cx.host.is_divided {
        return cx.root.evaluated() >= at;
    }
    cx.host.nodes().any(|(held, _)| held == group) && cx.host.has_applied(group, at)
}

/// Whether this node cannot tell the home of a call yet. An id from the future needs none, since
/// any group refuses it.
fn lacks_home(cx: &Context, transaction: &Transaction, now: Now) -> bool {
    is_by_id(cx, transaction.id).is_none()
        && transaction.id.unix_millis() <= cx.root.time(now).unix_millis() + ID_AHEAD_MAX.as_millis() as u64
        && transaction.call.is_declared_by_program()
}

/// Refuses a client's call of an internal thunk. Every call of a handle or a connection passes
/// here, on a node of the active build, and no run of a job does.
fn check_not_internal(cx: &Context, call: &Call) -> Result<(), Refusal> {
    let (Call::Submit { transaction, .. } | Call::DryRun { transaction, .. }) = call else {
        return Ok(());
    };
    let thunk = &transaction.call.thunk;
    if !cx.registry.is_internal(thunk) {
        return Ok(());
    }
    let reason = format!("thunk {thunk} is internal, so only other thunks, jobs and actions can call it");
    Err(Refusal::NotAdmitted { node: cx.id(), reason })
}

/// Refuses what only the active build may admit.
pub(super) fn check_build(cx: &Context, call: &Call) -> Result<(), Refusal> {
    let (Call::Submit { transaction, .. } | Call::DryRun { transaction, .. }) = call else {
        return Ok(());
    };
    if !cx.follows(cx.id()) || !transaction.call.is_of_program() {
        return Ok(());
    }
    let thunk = transaction.call.thunk.clone();
    if !thunk.name.starts_with(MAINTENANCE_PREFIX) {
        return Err(Refusal::Behind { node: cx.id() });
    }
    let mut nodes = cx.root.all_members();
    nodes.retain(|member| !cx.follows(*member));
    Err(Refusal::Lacking { thunk, nodes })
}

/// Refuses to show or change the data of a database that is half restored.
fn check_fence(cx: &Context, call: &Call) -> Result<(), Refusal> {
    let is_refused = cx.applied.is_fenced
        && match call {
            Call::Submit { transaction, .. } | Call::DryRun { transaction, .. } => transaction.is_fenced_out(),
            Call::Read { query, .. } => is_of_data(query),
            _ => false,
        };
    match is_refused {
        // Clients of every release know this refusal, and wait for it to pass.
        true => Err(Refusal::Unreachable {
            node: cx.id(),
            reason: RESTORING.to_owned(),
        }),
        false => Ok(()),
    }
}
