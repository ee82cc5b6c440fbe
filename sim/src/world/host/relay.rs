//! A machine's two roles in relaying: it passes its clients' calls on, and serves those of its
//! peers.

use plimsoll::id::NodeId;
use plimsoll_engine::engine::{Answer, Call, Input, Relayed};
use plimsoll_protocol::Reply;

use super::super::caller::Caller;
use super::super::outside::Outside;
use super::super::relays::{Pending, Request};
use super::Host;
use crate::port::RequestBody;

impl Host {
    pub(super) fn allow_relaying(&mut self) {
        if let Some(running) = &mut self.running {
            running.engine.allow_relaying();
        }
    }

    pub(super) fn relay(&mut self, to: NodeId, caller: Caller, call: Call, outside: &mut Outside) {
        let to = outside.topology.node_of(to).expect("the engine relays to members");
        let (request, ticket) = Request::of(call);
        let pending = Pending {
            origin: (self.machine, self.incarnation),
            link: (self.place, to),
            caller,
            ticket,
        };
        outside.relay(self.protocol.work(outside.prices.call), pending, request);
    }

    /// Counts an outcome that a client gets before its own node has it. The client's next snapshot
    /// read could miss that write, so a node lets this happen only if it cannot catch up soon.
    pub(super) fn count_if_ahead(&self, answer: &Answer, outside: &mut Outside) {
        let engine = self.running.as_ref().map(|running| &running.engine);
        if let (Answer::Settled(settlement, _), Some(engine)) = (answer, engine)
            && engine.host().is_none()
            && settlement.record.node != self.id
            && engine.node().evaluated() < settlement.record.hlc
        {
            *outside.faults.entry("outcome-ahead-of-node").or_default() += 1;
        }
    }

    /// A peer's call arrives. A transaction is admitted again, since this build may declare other
    /// keys for it.
    pub(in crate::world) fn on_relayed_call(
        &mut self,
        time_us: u64,
        number: u64,
        request: Request,
        outside: &mut Outside,
    ) {
        let Some(running) = self.running.as_ref().filter(|_| self.is_of_cluster(outside)) else {
            return outside.answer_relayed(time_us, number, Relayed::NotSent);
        };
        let call = match request {
            Request::DryRun(mode, callee, transaction) => Ok(Call::DryRun {
                callee,
                mode,
                transaction,
                client: None,
            }),
            Request::Submit(transaction) => running.call_of(RequestBody::Submit {
                id: transaction.id,
                call: transaction.call,
            }),
        };
        match call {
            Ok(call) => self.step(
                time_us,
                outside.prices.call,
                Input::Call(Caller::Peer(number), call),
                outside,
            ),
            Err(refusal) => {
                let answer = Box::new(Answer::Reply(Reply::Refused(refusal)));
                outside.answer_relayed(time_us, number, Relayed::Answered(answer));
            }
        }
    }

    /// A call that this machine has relayed ends, perhaps after the process that made it.
    pub(in crate::world) fn on_relay_ended(
        &mut self,
        time_us: u64,
        pending: Pending,
        relayed: Relayed,
        outside: &mut Outside,
    ) {
        if self.is_current(pending.origin.1) {
            let input = Input::Relayed(pending.caller, pending.ticket, relayed);
            self.step(time_us, outside.prices.call, input, outside);
        }
    }
}
