//! Skips a call that has crashed every live member of its build.
//!
//! Otherwise no node would become ready again, and a rollback that waits for readiness could not
//! end.

use std::collections::BTreeMap;
use std::time::Duration;

use super::following::own_exposure;
use super::holding::names_trust;
use crate::engine::context::Context;
use crate::engine::messages::Effect;
use crate::engine::peer::DeployMessage;
use crate::id::NodeId;
use crate::record::Header;
use crate::thunk::build::Build;
use crate::time::{Monotonic, Now, Timestamp};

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

    /// Tells the members if this node has stopped before a poison call. Returns the call once all
    /// live members of its build have.
    pub(super) fn tend<C>(&mut self, cx: &Context, now: Now, effects: &mut Vec<Effect<C>>) -> Option<Timestamp> {
        let (call, build) = own_stop(cx)?;
        let members = &cx.root.membership().members;
        self.on_stopped(cx.id(), call, now.monotonic);
        if now.monotonic >= self.tell_at {
            self.tell_at = now.monotonic.plus(TELL_EVERY);
            cx.tell_members(DeployMessage::Poisoned(call), now, effects);
        }
        let has_stopped = |member| {
            let stop = self.stopped.get(&member);
            stop.is_some_and(|(at, since)| *at == call && now.monotonic.since(*since) >= SKIP_AFTER)
        };
        cx.running(build, members, now.monotonic)
            .all(has_stopped)
            .then_some(call)
    }
}

/// The call that has crashed this node, if its journal proves that it has never answered that call.
/// A job is left to the operator, because its next run would crash the nodes again.
fn own_stop(cx: &Context) -> Option<(Timestamp, Build)> {
    let stop = cx
        .root
        .stands_before()
        .filter(|_| names_trust(cx) && cx.root.is_member())?;
    let header = Header::of(cx.root.transaction_at(stop.at)?);
    let is_call = header.call.is_of_program() && header.call.run().is_none();
    let has_crashed = cx.pipeline.notes().has_crashed_in(stop.at);
    let is_poison = is_call && has_crashed && own_exposure(cx).doubtful_upto < stop.at.hlc;
    Some((stop.at, header.build().filter(|_| is_poison)?))
}
