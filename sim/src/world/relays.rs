//! The calls that nodes relay to each other, on their way there and back.
//!
//! They travel on connections of their own, which repeat what is lost. So they take a link's plain
//! delay, and only a cut or a crash loses them.

use std::collections::BTreeMap;

use plimsoll::query::ReadMode;
use plimsoll_core::transaction::Transaction;
use plimsoll_engine::engine::{Call, Callee, Relayed, Ticket};

use super::caller::Caller;
use super::event::Event;
use super::outside::Outside;
use crate::queue::Slab;

/// After this long without an answer the relaying node gives up, as if its peer had fallen silent.
const TIMEOUT_US: u64 = 2_000_000;

#[derive(Default)]
pub(super) struct Relays {
    open: BTreeMap<u64, Pending>,
    count: u64,
    events: Slab<RelayEvent>,
}

/// A call whose end the relaying node does not know yet.
pub(super) struct Pending {
    /// The machine that has relayed it, and the incarnation of its node then.
    pub(super) origin: (usize, u32),
    /// The places of that node and of the target.
    pub(super) link: (usize, usize),
    pub(super) caller: Caller,
    pub(super) ticket: Option<Ticket>,
}

/// What is sent of a call.
pub(super) enum Request {
    Submit(Transaction),
    DryRun(ReadMode, Callee, Transaction),
}

impl Request {
    /// Splits off the ticket, which stays with the relaying node.
    pub(super) fn of(call: Call) -> (Self, Option<Ticket>) {
        match call {
            Call::Submit {
                transaction, ticket, ..
            } => (Self::Submit(transaction), Some(ticket)),
            Call::DryRun {
                callee,
                mode,
                transaction,
                ..
            } => (Self::DryRun(mode, callee, transaction), None),
            other => unreachable!("{other:?} runs no thunk, so any node can answer it"),
        }
    }
}

#[allow(clippy::large_enum_variant, reason = "few relays are under way at once")]
enum RelayEvent {
    Arrive(u64, usize, Request),
    End(u64, Relayed),
}

/// What a host has to take from a relay event.
pub(super) enum Delivery {
    /// To the node at this place.
    Request(usize, u64, Request),
    End(Pending, Relayed),
}

impl Outside {
    pub(super) fn relay(&mut self, at_us: u64, pending: Pending, request: Request) {
        let relays = &mut self.relays;
        let (number, (from, to)) = (relays.count, pending.link);
        relays.count += 1;
        relays.open.insert(number, pending);
        *self.faults.entry("relayed-call").or_default() += 1;
        if let Some(arrives_us) = self.network.word_arrives(at_us, from, to) {
            self.push_relay_event(arrives_us, RelayEvent::Arrive(number, to, request));
        }
        self.push_relay_event(at_us + TIMEOUT_US, RelayEvent::End(number, Relayed::Lost));
    }

    pub(super) fn answer_relayed(&mut self, at_us: u64, number: u64, relayed: Relayed) {
        let pending = self.relays.open.get(&number);
        let way_back = |&Pending { link: (from, to), .. }| self.network.word_arrives(at_us, to, from);
        if let Some(arrives_us) = pending.and_then(way_back) {
            self.push_relay_event(arrives_us, RelayEvent::End(number, relayed));
        }
    }

    fn push_relay_event(&mut self, at_us: u64, event: RelayEvent) {
        let slot = self.relays.events.insert(event);
        self.queue.push(at_us, Event::Relay { slot });
    }

    /// Returns `None` for the second end of a call: its timeout, or an answer after that.
    pub(super) fn take_relay_event(&mut self, slot: u32) -> Option<Delivery> {
        let relays = &mut self.relays;
        Some(match relays.events.take(slot) {
            RelayEvent::Arrive(number, to, request) => Delivery::Request(to, number, request),
            RelayEvent::End(number, relayed) => Delivery::End(relays.open.remove(&number)?, relayed),
        })
    }
}
