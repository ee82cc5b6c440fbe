//! Skips a call that has crashed every live member of its build.
//!
//! Otherwise no node would become ready again, and a rollback that waits for readiness could not
//! end.

use std::collections::BTreeMap;
use std::time::Duration;

use super::following::{Following, own_exposure};
use crate::engine::context::Context;
use crate::engine::messages::Effect;
use crate::engine::peer::DeployMessage;
use plimsoll_core::id::{GroupId, NodeId};
use plimsoll_core::maps::IntoMap;
use plimsoll_core::thunk::build::Build;
use plimsoll_core::time::{Monotonic, Now, Timestamp};
use plimsoll_protocol::node::Node;

/// For this long an operator sees all nodes blocked, and one that is about to return is waited for.
const SKIP_AFTER: Duration = Duration::from_secs(2);
const TELL_EVERY: Duration = Duration::from_millis(100);

#[derive(Debug, Default)]
pub(crate) struct Poison {
    /// The call before which each member has stopped, this one included, and since when that is
    /// known.
    stopped: BTreeMap<NodeId, (Timestamp, Monotonic)>,
    tell_at: Monotonic,
}

impl Poison {
    pub(super) fn on_stopped(&mut self, member: NodeId, call: Timestamp, now: Monotonic) {
        if self.stopped.get(&member).is_none_or(|(known, _)| *known != call) {
            self.stopped.insert(member, (call, now));
        }
    }

    /// Tells the members if this node has stopped before a poison call, and has `following` look
    /// for its result. Returns the call once all live members that could run it have stopped.
    pub(super) fn tend<C>(
        &mut self,
        cx: &mut Context,
        following: &mut Following,
        now: Now,
        effects: &mut Vec<Effect<C>>,
    ) -> Option<(GroupId, Timestamp)> {
        following.stopped = own_stops(cx).into_map();
        let (&group, &(call, build)) = following.stopped.iter().min_by_key(|(_, (call, _))| *call)?;
        if cx.journal().has(call) || cx.journal().decreed(call, cx.transaction_at(call)?).is_some() {
            cx.pipeline.notes().pardon(call);
            cx.host.pardon(call);
            return None;
        }
        // A call that was merely slow when the process was stopped is not skipped unaided.
        if !cx.pipeline.notes().has_crashed_in(call) {
            return None;
        }
        // Only a whole journal proves that this node has never answered the call.
        if !cx.node_of(group).is_member() || own_exposure(cx).doubtful_upto >= call.hlc {
            return None;
        }
        self.on_stopped(cx.id(), call, now.monotonic);
        let members = &cx.node_of(group).membership().members;
        if now.monotonic >= self.tell_at {
            self.tell_at = now.monotonic.plus(TELL_EVERY);
            cx.tell(members, DeployMessage::Poisoned(call), now, effects);
        }
        let has_stopped = |member| {
            let stop = self.stopped.get(&member);
            stop.is_some_and(|(at, since)| *at == call && now.monotonic.since(*since) >= SKIP_AFTER)
        };
        cx.running(build, members, now.monotonic)
            .all(has_stopped)
            .then_some((group, call))
    }
}

/// The calls of the program before which groups here have stopped, because they have crashed
/// earlier processes or were still running when those were stopped.
fn own_stops(cx: &Context) -> impl Iterator<Item = (GroupId, (Timestamp, Build))> {
    cx.owners().filter_map(|(group, node)| {
        let at = node.stands_before()?.at;
        let transaction = node.transaction_at(at)?;
        let is_call = transaction.call.is_of_program() && cx.runs_in(group, at, transaction);
        let is_deadly = is_call && cx.pipeline.notes().has_stopped_at(at);
        Some((group, (at, transaction.header.build.filter(|_| is_deadly)?)))
    })
}

/// Evaluates again what was still running when the last process was stopped, once another member
/// has shown that it ends. This is for records without a build, whose results nodes do not copy.
pub(super) fn pardon_slow_records(cx: &mut Context) {
    let has_ended_elsewhere = |(_, node): (GroupId, &Node)| {
        let at = node.stands_before().filter(|stop| stop.is_registered)?.at;
        let is_copied = node.transaction_at(at)?.header.build.is_some();
        let was_slow = !is_copied && !cx.pipeline.notes().has_crashed_in(at);
        (was_slow && node.others_evaluated() >= Some(at.hlc)).then_some(at)
    };
    for at in Vec::from_iter(cx.owners().filter_map(has_ended_elsewhere)) {
        cx.pipeline.notes().pardon(at);
        cx.host.pardon(at);
    }
}
