//! The clients of a kit, after its set-up. The transactions of the set-up are submitted one after
//! the other, each after the answer to the one before. Then the clients begin. This module also
//! notes everything that is sent.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::rc::Rc;

use plimsoll::id::TransactionId;

use plimsoll_core::transaction::{Outcome, Settlement};
use plimsoll_workload::random::Stream;

use super::scripts::Drawn;
use super::seen::Seen;
use crate::client::{Fleet, Reply};
use crate::port::{Action, ClientRequest, ClientResponse, Clients, RequestBody, ResponseBody};

/// The client number of the set-up: higher than those of all clients.
const STEWARD: usize = u32::MAX as usize;

/// After this time without an answer, a transaction of the set-up is tried at the next node, in
/// microseconds.
const PATIENCE_US: u64 = 1_000_000;

/// The clients, once the set-up is done.
pub(super) struct Prepared {
    fleet: Fleet,
    seen: Rc<RefCell<Seen>>,
    waiting: VecDeque<(TransactionId, Drawn)>,
    /// How many nodes can be asked.
    nodes: usize,
    attempts: usize,
    /// When the waiting transaction is tried again, in microseconds.
    due_us: u64,
    /// Why the set-up failed.
    refused: Option<String>,
}

impl Prepared {
    /// `nodes` is the number of nodes that are members from the start.
    pub(super) fn new(
        fleet: Fleet,
        seen: Rc<RefCell<Seen>>,
        setup: &[Drawn],
        nodes: usize,
        start_unix_ms: u64,
        mut random: Stream,
    ) -> Self {
        let mut named = |drawn: &Drawn| {
            let mut entropy = [0; 10];
            random.fill(&mut entropy);
            (TransactionId::from_parts(start_unix_ms, entropy), drawn.clone())
        };
        Self {
            waiting: setup.iter().map(&mut named).collect(),
            fleet,
            seen,
            nodes,
            attempts: 0,
            due_us: 0,
            refused: None,
        }
    }

    /// Returns the clients with what they saw, and why the set-up failed, if it did.
    pub(super) fn into_fleet(self) -> (Fleet, Option<String>) {
        let waits = (!self.waiting.is_empty()).then(|| "a transaction of the set-up was never answered".to_owned());
        (self.fleet, self.refused.or(waits))
    }

    /// Submits the next transaction of the set-up, or lets the clients begin.
    fn go_on(&mut self, now_us: u64, actions: &mut Vec<Action>) {
        let Some((id, drawn)) = self.waiting.front().cloned() else {
            return self.fleet.start(actions);
        };
        let Drawn { call, .. } = drawn;
        let body = RequestBody::Submit { id, call };
        let request = ClientRequest {
            client: STEWARD,
            call: u64::MAX - self.attempts as u64,
            body,
        };
        let node = self.attempts % self.nodes;
        self.attempts += 1;
        actions.push(Action::Send { node, request });
        self.due_us = now_us + PATIENCE_US;
        actions.push(Action::WakeAt {
            client: STEWARD,
            time_us: self.due_us,
        });
    }

    /// Lets the first switch declare the tables before the set-up.
    pub(super) fn await_switch(&mut self) {
        self.due_us = PATIENCE_US;
    }

    fn is_preparing(&self) -> bool {
        !self.waiting.is_empty() && self.refused.is_none()
    }

    fn on_answer(&mut self, now_us: u64, body: ResponseBody, actions: &mut Vec<Action>) {
        let Some((id, drawn)) = self.waiting.front() else {
            return;
        };
        match body {
            ResponseBody::Settled(Settlement { id: of, .. }) if of != *id => {}
            ResponseBody::Settled(Settlement {
                effective: at,
                outcome: Outcome::Committed(output),
                ..
            }) => {
                let mut seen = self.seen.borrow_mut();
                seen.replies.insert(*id, Reply::Committed { at, output });
                seen.prepared = seen.prepared.max(Some(at));
                drop(seen);
                self.waiting.pop_front();
                self.go_on(now_us, actions);
            }
            ResponseBody::Settled(Settlement {
                outcome: Outcome::Aborted(abort),
                ..
            }) => {
                self.refused = Some(format!("{} of the set-up was aborted: {abort}", drawn.name));
            }
            ResponseBody::Refused(_) => {
                // A switch may have overtaken it.
                self.due_us = now_us + PATIENCE_US / 20;
                actions.push(Action::WakeAt {
                    client: STEWARD,
                    time_us: self.due_us,
                });
            }
            // In every other case the transaction is tried again at the next wake.
            _ => {}
        }
    }

    /// Does some work, and notes what is sent.
    fn noting(&mut self, actions: &mut Vec<Action>, work: impl FnOnce(&mut Self, &mut Vec<Action>)) {
        let before = actions.len();
        work(self, actions);
        self.seen.borrow_mut().note(&actions[before..]);
    }
}

impl Clients for Prepared {
    fn start(&mut self, actions: &mut Vec<Action>) {
        if self.is_preparing() && self.due_us > 0 {
            return actions.push(Action::WakeAt {
                client: STEWARD,
                time_us: self.due_us,
            });
        }
        self.noting(actions, |prepared, actions| prepared.go_on(0, actions));
    }

    fn on_wake(&mut self, now_us: u64, client: usize, actions: &mut Vec<Action>) {
        self.noting(actions, |prepared, actions| match client {
            STEWARD if prepared.is_preparing() && prepared.due_us <= now_us => prepared.go_on(now_us, actions),
            STEWARD => {}
            _ => prepared.fleet.on_wake(now_us, client, actions),
        });
    }

    fn on_response(&mut self, now_us: u64, client: usize, response: ClientResponse, actions: &mut Vec<Action>) {
        self.noting(actions, |prepared, actions| match client {
            STEWARD => prepared.on_answer(now_us, response.body, actions),
            _ => prepared.fleet.on_response(now_us, client, response, actions),
        });
    }

    fn region_of(&self, client: usize) -> Option<usize> {
        self.fleet.region_of(client)
    }

    fn is_idle(&self) -> bool {
        self.refused.is_some() || self.fleet.is_idle()
    }

    fn lighten(&mut self) {
        self.fleet.lighten();
    }

    fn stop(&mut self) {
        self.fleet.stop();
    }
}
