//! What happens to a call before the protocol sees it: it is refused, held back, relayed to another
//! member, or given claims.

mod checks;
pub(crate) mod claims;
mod contention;
mod fetching;
pub(crate) mod health;
pub(crate) mod probation;
pub(crate) mod relay;
pub(crate) mod resources;
pub(crate) mod retries;

use super::call::{Call, Caller};
use super::callers::{Callers, Waiting};
use super::context::Context;
use super::log::durability::Durability;
use super::messages::Effect;
use super::quota::gate::Gate;
use claims::Claiming;
use health::HealthMonitor;
use plimsoll_core::id::{GroupId, RequestId};
use plimsoll_core::time::{Monotonic, Now};
use plimsoll_core::transaction::Transaction;
use plimsoll_protocol::host::HostInput;
use plimsoll_protocol::{Input, Refusal};
use probation::Probation;
use relay::Relay;
use resources::Resources;
use retries::Retries;

#[derive(Debug)]
pub(crate) struct Admission<C> {
    pub(crate) resources: Resources<C>,
    pub(crate) health: HealthMonitor,
    pub(crate) relay: Relay<C>,
    pub(crate) claiming: Claiming,
    pub(crate) retries: Retries,
    pub(crate) probation: Probation,
}

impl<C: Caller> Admission<C> {
    pub(crate) fn new(seed: u64) -> Self {
        Self {
            resources: Resources::new(Default::default()),
            health: HealthMonitor::default(),
            relay: Relay::new(),
            claiming: Claiming::default(),
            retries: Retries::default(),
            probation: Probation::new(seed),
        }
    }

    pub(crate) fn wake_at(&self) -> Monotonic {
        let wake_at = self.resources.wake_at().min(self.relay.wake_at());
        if self.retries.is_idle() {
            wake_at
        } else {
            wake_at.min(self.retries.wake_at())
        }
    }

    /// Returns the call, unless it is relayed, refused or held back.
    pub(crate) fn admit(
        &mut self,
        cx: &Context,
        gate: &Gate,
        (caller, call): (C, Call),
        now: Now,
        effects: &mut Vec<Effect<C>>,
    ) -> Option<(C, Call)> {
        if let Some(to) = self.relay.target(cx, &caller, &call, &self.health, now.monotonic) {
            effects.push(Effect::Relay(to, caller, Box::new(call)));
        } else if let Err(refusal) = checks::check(cx, &call, &mut self.resources, &self.health, now) {
            // Its ticket is returned before the caller wakes up.
            drop(call);
            effects.push(Effect::refuse(caller, refusal));
        } else if let Some(group) = self.resources.awaited_flush(cx, &call) {
            self.resources.hold_back(group, (caller, call, now.monotonic));
        } else {
            if call.waits_for_evaluation() {
                gate.note(caller.share(), now.monotonic);
            }
            return Some((caller, call));
        }
        None
    }

    /// Submits a transaction that has its claims. Only now is it known in which groups it needs
    /// disk space.
    pub(crate) fn submit_claimed(
        &mut self,
        cx: &mut Context,
        callers: &Callers<C>,
        request: RequestId,
        transaction: Transaction,
    ) -> Result<(), Refusal> {
        if let Some(Waiting::Submit(..)) = callers.get(request) {
            self.resources.check_disks(cx, &transaction)?;
        }
        cx.inputs.push(HostInput::Node(Input::Submit { request, transaction }));
        Ok(())
    }

    /// Whether the engine may add work of its own to a group. On a full disk, that is only work
    /// which [deletes](super::messages::DiskRoom).
    pub(crate) fn has_capacity(&self, cx: &Context, log: &Durability, group: GroupId, now: Now) -> bool {
        let is_short = |short: &GroupId| [group, GroupId::ROOT].contains(short);
        self.health.behind_by(cx, log, now).is_none()
            && !self.resources.is_log_full()
            && !self.resources.short_of_memory(cx).iter().any(is_short)
    }

    /// Answers the calls that have waited too long, or that other members would serve better.
    pub(crate) fn tend(
        &mut self,
        cx: &Context,
        (callers, log): (&mut Callers<C>, &Durability),
        now: Now,
        effects: &mut Vec<Effect<C>>,
    ) {
        if self.resources.needs_flush() {
            self.resources.expire(cx, now.monotonic, effects);
        }
        if self.health.poll(cx, log, now) {
            let refusal = Refusal::Behind { node: cx.id() };
            callers.abandon(cx.id(), effects);
            self.resources.refuse_until(now.monotonic, &refusal, effects);
        }
        self.relay.expire(now.monotonic, effects);
    }
}
