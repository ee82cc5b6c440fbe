//! Passes the calls of a node that does not run the active build to a member that does, and
//! likewise the transactions of a front that is suspended as a coordinator, because the protocol
//! does not forward between fronts.

use std::collections::BTreeMap;
use std::time::Duration;

use super::checks::check_build;
use super::health::HealthMonitor;
use crate::engine::call::{Answer, Call, Caller};
use crate::engine::callers::{Callers, Waiting};
use crate::engine::context::Context;
use crate::engine::messages::{Effect, Relayed};
use crate::engine::quota::gate::Ticket;
use plimsoll_core::id::{GroupId, NodeId, RequestId};
use plimsoll_core::time::Monotonic;
use plimsoll_core::transaction::Outcome;
use plimsoll_protocol::host::HostInput;
use plimsoll_protocol::{Doubt, Input, Query, ReadMode, Refusal, Reply};

/// How long an outcome waits for this replica, so that its caller's next snapshot read sees it.
const CATCH_UP_MAX: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(crate) struct Relay<C> {
    /// Whether the shell can reach peers with a call.
    pub(crate) is_allowed: bool,
    /// Outcomes that wait for this replica, by the read that tells when it has caught up. Later
    /// requests have later deadlines.
    held: BTreeMap<RequestId, Held<C>>,
}

#[derive(Debug)]
struct Held<C> {
    caller: C,
    ticket: Option<Ticket>,
    answer: Answer,
    deadline: Monotonic,
}

impl<C> Held<C> {
    fn new(caller: C, mut ticket: Option<Ticket>, answer: Answer, now: Monotonic) -> Self {
        if let (Some(ticket), Answer::Settled(settlement, _)) = (&mut ticket, &answer) {
            // The member that evaluated the call has charged its price to this node's share there.
            // The client's share here must still learn of the end, or each of its calls would count
            // as the first of its thunk, of which only one may be open.
            let is_committed = matches!(settlement.outcome, Outcome::Committed(_));
            drop(ticket.end((0, is_committed), 0, now));
        }
        Self {
            caller,
            ticket,
            answer,
            deadline: now.plus(CATCH_UP_MAX),
        }
    }

    fn release(self) -> Effect<C> {
        // The caller may need the ticket for its next transaction.
        drop(self.ticket);
        Effect::Answer(self.caller, self.answer)
    }
}

impl<C: Caller> Relay<C> {
    pub(crate) fn new() -> Self {
        Self {
            is_allowed: false,
            held: BTreeMap::new(),
        }
    }

    /// The member that should get a call which this one would refuse.
    pub(crate) fn target(
        &self,
        cx: &Context,
        caller: &C,
        call: &Call,
        health: &HealthMonitor,
        now: Monotonic,
    ) -> Option<NodeId> {
        self.is_allowed.then_some(())?;
        let target = match check_build(cx, call) {
            Err(Refusal::Behind { .. }) => nearest_evaluator(cx, now),
            _ if cx.host.is_divided && matches!(call, Call::Submit { .. }) && !health.is_redirecting() => {
                nearest_coordinator(cx, now)
            }
            _ => None,
        };
        assert_ne!(target, Some(cx.id()), "a node does not relay to itself");
        target.filter(|_| caller.may_be_relayed())
    }

    pub(crate) fn on_relayed(
        &mut self,
        cx: &mut Context,
        callers: &mut Callers<C>,
        (caller, ticket, relayed): (C, Option<Ticket>, Relayed),
        now: Monotonic,
    ) -> Option<Effect<C>> {
        let held = Held::new(caller, ticket, answer_of(relayed, cx.id()), now);
        let Answer::Settled(settlement, _) = &held.answer else {
            return Some(held.release());
        };
        let mode = ReadMode::After(settlement.record);
        let (request, query) = (callers.wait(cx, Waiting::CatchUp), Query::default());
        cx.inputs.push(HostInput::Node(Input::Read { request, mode, query }));
        self.held.insert(request, held);
        None
    }

    /// The host has answered or refused the read for which an outcome may still be waiting.
    pub(crate) fn on_caught_up(&mut self, request: RequestId) -> Option<Effect<C>> {
        self.held.remove(&request).map(Held::release)
    }

    pub(crate) fn wake_at(&self) -> Monotonic {
        let first = self.held.first_key_value();
        first.map_or(Monotonic::NEVER, |(_, held)| held.deadline)
    }

    /// Gives out the outcomes whose deadlines lie at or before `now`.
    pub(crate) fn expire(&mut self, now: Monotonic, effects: &mut Vec<Effect<C>>) {
        while let Some(first) = self.held.first_entry().filter(|first| first.get().deadline <= now) {
            effects.push(first.remove().release());
        }
    }
}

/// What the caller of `node` is told. It must try `node` again where the other member was unable.
pub(crate) fn answer_of(relayed: Relayed, node: NodeId) -> Answer {
    let try_again = Answer::Reply(Reply::Refused(Refusal::Behind { node }));
    match relayed {
        Relayed::Answered(answer) => match *answer {
            Answer::Reply(Reply::Refused(Refusal::Resigned { .. } | Refusal::NoConnection { .. })) => try_again,
            answer => answer,
        },
        Relayed::NotSent => try_again,
        Relayed::Lost => Answer::Reply(Reply::Unknown(Doubt::Behind { node })),
    }
}

/// The nearest live member of the active build, and a coordinator if possible.
fn nearest_evaluator(cx: &Context, now: Monotonic) -> Option<NodeId> {
    cx.root.check_serves().ok()?;
    let membership = cx.root.membership();
    let members = cx.running(cx.active_build()?, &membership.members, now);
    members.min_by_key(|member| (!membership.is_coordinator(*member), cx.root.distance(*member)))
}

/// The nearest front that coordinates in all available groups, unless this one does.
fn nearest_coordinator(cx: &Context, now: Monotonic) -> Option<NodeId> {
    let coordinates = |front: NodeId| {
        cx.nodes().all(|(group, node)| {
            node.membership().is_coordinator(front)
                || group != GroupId::ROOT && !cx.host.is_available(group, &cx.root, now)
        })
    };
    if coordinates(cx.id()) {
        return None;
    }
    cx.root.check_serves().and(cx.root.check_takes(now)).ok()?;
    let fronts = cx.running(cx.registry.build()?, &cx.root.membership().coordinators, now);
    fronts
        .filter(|front| coordinates(*front))
        .min_by_key(|front| cx.root.distance(*front))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::engine::quota::gate::Gate;
    use crate::engine::quota::share::Intent;
    use crate::testing::at;
    use plimsoll_core::id::TransactionId;
    use plimsoll_core::key::Value;
    use plimsoll_core::record::Submitted;
    use plimsoll_core::thunk::Put;
    use plimsoll_core::time::{Now, WallTime};
    use plimsoll_core::transaction::{Settlement, ThunkId};

    #[test]
    fn after_one_relayed_outcome_a_client_may_have_many_calls_open() {
        let (gate, share) = (Gate::new(100), Arc::default());
        let intent = Intent::of(&Submitted::bare(ThunkId::of::<Put>(), Value::default()));
        let now = Now {
            wall: WallTime(0),
            monotonic: Monotonic(0),
        };
        let enter = || gate.enter_as(&share, &intent, now).ok();
        let first = enter();
        assert!(first.is_some() && enter().is_none());

        let settlement = Settlement {
            record: at(1),
            id: TransactionId::from_parts(1, [0; 10]),
            effective: at(1),
            outcome: Outcome::Committed(Value::default()),
        };
        Held::new(
            (),
            first,
            Answer::Settled(settlement, Default::default()),
            now.monotonic,
        )
        .release();
        assert!([(); 64].map(|()| enter()).iter().all(Option::is_some));
    }
}
