//! The calls of a driver: those that it answers itself, and those that it passes to the core.

use super::super::call::{Answer, Call, Caller};
use super::super::inquiry::Inquiry;
use super::super::observer::Observer;
use super::super::work::Question;
use super::{Driver, Effect, Waiting, refuse};
use crate::driver::snapshot::is_of_data;
use crate::executor::Search;
use crate::protocol::host::HostInput;
use crate::protocol::{Input, Query, ReadMode, Refusal};
use crate::thunk::stamp::stamp;
use crate::thunk::{Level, Resolve, is_fenced_out};
use crate::time::Now;

const RESTORING: &str = "it serves no data until a restore has finished; if that was interrupted, run it again";

impl<C: Caller> Driver<C> {
    /// Hands calls to the host in one step. Returns the last input of that step, if one is needed.
    pub(super) fn on_calls(
        &mut self,
        observer: &mut impl Observer,
        now: Now,
        calls: Vec<(C, Call)>,
        effects: &mut Vec<Effect<C>>,
    ) -> Option<HostInput> {
        let mut last = None;
        for (caller, call) in calls {
            let wake = last.take().map(|input| {
                self.tell_host(observer, now, input, false);
                HostInput::Node(Input::Wake)
            });
            last = self.on_call(now, caller, call, effects).or(wake);
        }
        last
    }

    /// Converts a call into an input for the host. Returns `None` if the host need not know of it
    /// now.
    pub(super) fn on_call(
        &mut self,
        now: Now,
        caller: C,
        call: Call,
        effects: &mut Vec<Effect<C>>,
    ) -> Option<HostInput> {
        if let Err(refusal) = self.check(&call, now) {
            // Its place is free before the caller wakes up.
            drop(call);
            effects.push(refuse(caller, refusal));
            return None;
        }
        if let Some(group) = self.awaited_flush(&call) {
            self.limits.room.hold_back(group, (caller, call, now.monotonic));
            return None;
        }
        if call.waits_for_evaluation() {
            self.callers.gate.note(caller.share(), now.monotonic);
        }
        let node = |input| Some(HostInput::Node(input));
        let answer = match call {
            Call::Submit { transaction, ticket } => {
                return self.enter(Waiting::Submit(caller, ticket, now.monotonic), transaction);
            }
            Call::Change(change) => {
                let request = self.callers.wait(Waiting::Change(caller));
                return node(Input::Change { request, change });
            }
            Call::Read { mode, query } => {
                let since = (mode == ReadMode::Strict).then_some(now.monotonic);
                let request = self.callers.wait(Waiting::Read(caller, since));
                return node(Input::Read { request, mode, query });
            }
            Call::DryRun { mode, mut transaction } => {
                stamp(&mut transaction, self.level());
                // For the host this is a read of nothing. It only chooses the snapshot.
                let (request, query) = (
                    self.callers.wait(Waiting::DryRun(caller, transaction)),
                    Query::default(),
                );
                return node(Input::Read { request, mode, query });
            }
            Call::Changes(query) => return self.inquire(caller, Inquiry::Changes(query), now, effects),
            Call::Status(id) | Call::End(id) => return self.inquire(caller, Inquiry::Status(id), now, effects),
            Call::Silent(known) => {
                self.callers.listeners.add(known, caller);
                return None;
            }
            Call::Resign => match &mut self.callers.resigning {
                Some(resigning) => {
                    resigning.push(caller);
                    return node(Input::Resign);
                }
                None => Answer::Resigned,
            },
            Call::Resume([one, other]) => {
                self.inputs.push(HostInput::Resume([one.min(other), one.max(other)]));
                Answer::Groups(self.loads())
            }
            Call::Groups => Answer::Groups(self.loads()),
            Call::Trace(id) => Answer::Traced(self.meters.traces.find(id)),
            Call::Inspect => Answer::Inspected(Box::new(self.status(now))),
            Call::Code => Answer::Code(Box::new(self.code_status(now))),
            Call::Health => Answer::Health(Box::new(self.health(now))),
        };
        effects.push(Effect::Answer(caller, answer));
        None
    }

    /// Checks what the host does not.
    fn check(&mut self, call: &Call, now: Now) -> Result<(), Refusal> {
        let not_with_groups = |what: &'static str| Err(Refusal::NotWithGroups { what: what.into() });

        self.check_level(call, now)?;
        self.check_current(call)?;
        self.check_build(call)?;
        // Clients of every release know this refusal, and wait for it to pass.
        let restoring = || {
            Err(Refusal::Unreachable {
                node: self.node.id(),
                reason: RESTORING.to_owned(),
            })
        };
        let is_fenced = self.builds.applied.is_fenced;
        match call {
            Call::Submit { transaction, .. } | Call::DryRun { transaction, .. }
                if is_fenced && is_fenced_out(transaction) =>
            {
                restoring()
            }
            Call::Read { query, .. } if is_fenced && is_of_data(query) => restoring(),
            Call::DryRun { transaction, .. } if self.host.is_divided && Resolve::is(&transaction.thunk) => {
                not_with_groups("a dry run of a resolve")
            }
            Call::Submit { transaction, .. } if self.needs_claims(transaction) => match self.level() >= Level::CLAIMS {
                true => Ok(()),
                // Its handle then discovers the keys.
                false => not_with_groups("a transaction that is open in all groups"),
            },
            Call::Submit { transaction, .. } => self.check_disks(transaction),
            // If the node serves at all, changes that are evaluated are reported without it.
            Call::Changes(query) => {
                self.callers.watched = self.callers.readable.filter(|_| self.host.is_divided);
                self.host.check_answers(now.monotonic)?;
                self.node.check_tells(query.after.timestamp.hlc, now)
            }
            Call::End(_) => {
                self.host.check_answers(now.monotonic)?;
                self.node.check_answers(now.monotonic)
            }
            _ => Ok(()),
        }
    }

    /// Has the reader answer a question, or the members of the groups if some are elsewhere.
    fn inquire(&mut self, caller: C, inquiry: Inquiry, now: Now, effects: &mut Vec<Effect<C>>) -> Option<HostInput> {
        match inquiry {
            _ if !self.host.layout().is_uniform() && self.node.is_member() => {
                self.callers.relay.add(caller, inquiry, &self.host, now.monotonic)
            }
            Inquiry::Changes(query) => {
                let search = Search::new(query);
                effects.push(Effect::Ask(Question::Changes { search, caller }));
            }
            Inquiry::Status(id) => effects.push(Effect::Ask(Question::Status { id, caller })),
        }
        None
    }
}
