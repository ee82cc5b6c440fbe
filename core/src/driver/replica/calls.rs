//! The calls of a driver: those that it answers itself, and those that it passes to the core.

use std::sync::PoisonError;

use super::super::call::{Answer, Call, Caller};
use super::super::inquiry::Inquiry;
use super::super::observer::Observer;
use super::super::queues::Queues;
use super::super::status::ReplicaStatus;
use super::{Driver, Effect, Waiting};
use crate::id::RequestId;
use crate::protocol::host::HostInput;
use crate::protocol::node::Standing;
use crate::protocol::{self, Query, ReadMode, Refusal, Reply};
use crate::time::Now;

impl<C: Caller> Driver<C> {
    /// Hands calls to the core, which does what follows from them at its next step. Returns the
    /// input for that step, if one is needed.
    pub(super) fn on_calls(
        &mut self,
        observer: &mut impl Observer,
        now: Now,
        calls: Vec<(C, Call)>,
        effects: &mut Vec<Effect<C>>,
    ) -> Option<protocol::Input> {
        let mut last = None;
        for (caller, call) in calls {
            match last.take() {
                Some(input) if self.groups.is_some() => self.step_node(observer, now, input, effects),
                Some(input) => {
                    observer.on_input(self.node.id(), &input);
                    self.node.take_ahead(now, input, &mut self.steps);
                    last = Some(protocol::Input::Wake);
                }
                None => {}
            }
            last = self.on_call(now, caller, call, effects).or(last);
        }
        last
    }

    /// Converts a call into an input for the core. Returns `None` if the core need not know of it.
    pub(super) fn on_call(
        &mut self,
        now: Now,
        caller: C,
        call: Call,
        effects: &mut Vec<Effect<C>>,
    ) -> Option<protocol::Input> {
        let has_to_wait =
            matches!(call, Call::Submit { .. }) && (!self.room.waiting.is_empty() || self.is_short_of_memory());
        if has_to_wait && !self.room.is_full() && self.check_current(&call).is_ok() {
            self.room.waiting.push_back((caller, call, now.monotonic));
            return None;
        }
        self.take_call(now, caller, call, effects)
    }

    /// The same for a call that need not wait for memory.
    pub(super) fn take_call(
        &mut self,
        now: Now,
        caller: C,
        call: Call,
        effects: &mut Vec<Effect<C>>,
    ) -> Option<protocol::Input> {
        let in_groups = self.groups.as_mut().map_or(Ok(()), |groups| groups.admit(&call, now));
        let checked = in_groups.and_then(|()| self.check_level(&call, now));
        if let Err(refusal) = checked.and_then(|()| self.check_current(&call)) {
            // Its place is free before the caller wakes up.
            drop(call);
            effects.push(Effect::Answer(caller, Answer::Reply(Reply::Refused(refusal))));
            return None;
        }
        if call.waits_for_evaluation() {
            self.gate.note(caller.share(), now.monotonic);
        }
        let request = RequestId(self.requests + 1);
        let (waiting, input) = match call {
            Call::Submit { transaction, ticket } if !self.room.takes(&transaction) => {
                drop(ticket);
                let node = self.node.id();
                let refused = Answer::Reply(Reply::Refused(Refusal::StorageFull { node }));
                effects.push(Effect::Answer(caller, refused));
                return None;
            }
            Call::Submit { transaction, ticket } => (
                Waiting::Submit(caller, ticket, now.monotonic),
                protocol::Input::Submit { request, transaction },
            ),
            Call::Change(change) => (Waiting::Change(caller), protocol::Input::Change { request, change }),
            Call::Read { mode, query } => {
                let since = (mode == ReadMode::Strict).then_some(now.monotonic);
                let input = protocol::Input::Read { request, mode, query };
                (Waiting::Read(caller, since), input)
            }
            Call::DryRun { mode, transaction } => {
                // For the node this is a read of nothing. The node only chooses the snapshot.
                let query = Query::default();
                let input = protocol::Input::Read { request, mode, query };
                (Waiting::DryRun(caller, transaction), input)
            }
            Call::Changes(query) => {
                // If the node serves at all, changes that are evaluated are reported without it.
                effects.extend(match self.node.check_tells(query.after.timestamp.hlc, now) {
                    Ok(()) => self.inquire(caller, Inquiry::Changes(query), now),
                    Err(refusal) => Some(Effect::Answer(caller, Answer::Reply(Reply::Refused(refusal)))),
                });
                return None;
            }
            Call::Status(id) => {
                effects.extend(self.inquire(caller, Inquiry::Status(id), now));
                return None;
            }
            Call::End(id) => {
                effects.extend(match self.node.check_answers(now.monotonic) {
                    Ok(()) => self.inquire(caller, Inquiry::Status(id), now),
                    Err(refusal) => Some(Effect::Answer(caller, Answer::Reply(Reply::Refused(refusal)))),
                });
                return None;
            }
            Call::Groups | Call::Resume(_) => {
                if let (Call::Resume([one, other]), Some(groups)) = (call, &mut self.groups) {
                    groups.inputs.push(HostInput::Resume([one.min(other), one.max(other)]));
                }
                let loads = self.groups.as_ref().map(|groups| groups.loads());
                effects.push(Effect::Answer(caller, Answer::Groups(loads.unwrap_or_default())));
                return None;
            }
            Call::Trace(id) => {
                effects.push(Effect::Answer(caller, Answer::Traced(self.traces.find(id))));
                return None;
            }
            Call::Silent(known) => {
                self.listeners.add(known, caller);
                return None;
            }
            Call::Inspect => {
                effects.push(Effect::Answer(caller, Answer::Inspected(Box::new(self.status(now)))));
                return None;
            }
            Call::Code => {
                effects.push(Effect::Answer(caller, Answer::Code(Box::new(self.code_status(now)))));
                return None;
            }
            Call::Health => {
                effects.push(Effect::Answer(caller, Answer::Health(Box::new(self.health(now)))));
                return None;
            }
            Call::Resign if self.has_resigned => {
                effects.push(Effect::Answer(caller, Answer::Resigned));
                return None;
            }
            Call::Resign => {
                self.resigning.push(caller);
                return Some(protocol::Input::Resign);
            }
        };
        self.requests += 1;
        self.waiting.insert(request, waiting);
        Some(input)
    }

    fn status(&self, now: Now) -> ReplicaStatus {
        let long = self.watchdog.long(now.monotonic);
        let mut status = ReplicaStatus {
            refusals: self.gate.refusals(),
            queues: Queues::of(&self.node, self.gate.transactions(), self.gate.answer_bytes()),
            transactions: self.transactions,
            stages: self.traces.stages(),
            slowest: self.traces.slowest(now.monotonic),
            strict_reads: self.strict_reads,
            syncs: self.syncs,
            flushes: self.flushes,
            tables: self.table_sizes.lock().unwrap_or_else(PoisonError::into_inner).clone(),
            ..ReplicaStatus::of(&self.node, &self.registry, (self.room.is_full(), long), now)
        };
        if let Some(host) = self.host() {
            status.add_groups(host, &self.node, long, now);
        }
        if let (Standing::Serving, Some(by)) = (&status.standing, self.behind_by(now)) {
            status.standing = Standing::Behind {
                ms: by.as_millis() as u64,
            };
        }
        status
    }
}
