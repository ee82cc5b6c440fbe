//! The way of requests and answers on the side of the clients: through the library's handles and
//! the clients' thread, where a scenario has them.

use plimsoll_engine::client::failover::Miss;

use super::World;
use super::event::Event;
use super::host::Host;
use super::library::LOOK_US;
use super::machines::{Machines, Owned};
use super::outside::Outside;
use super::relays::Delivery;
use crate::port::{ClientRequest, ClientResponse, Clients};
use crate::scenario::Layout;

impl Outside {
    /// Tells the handle of a call why the answer that is about to be sent is no result.
    pub(super) fn expect_miss(&mut self, call: u64, miss: Option<Miss>) {
        if let (Some(library), Some(miss)) = (&mut self.library, miss) {
            library.expect_miss(call, miss);
        }
    }

    /// The machines, if clients share cores with the nodes.
    fn machines_of_clients(&mut self) -> Option<&mut Machines> {
        self.machines
            .as_mut()
            .filter(|machines| machines.layout != Layout::Apart)
    }
}

impl<C: Clients> World<C> {
    /// A client makes a request of a node.
    pub(super) fn ask(&mut self, now_us: u64, node: usize, request: ClientRequest) {
        match &mut self.outside.library {
            Some(library) => {
                let home = self.hosts[node].home_of(&request.body);
                let is_testified = self.outside.testified.contains_key(&request.call);
                library.on_request(now_us, node, request, home.unwrap_or_default(), is_testified);
            }
            None => self.hand_over(now_us, node, request),
        }
    }

    fn hand_over(&mut self, now_us: u64, node: usize, request: ClientRequest) {
        match self.outside.machines_of_clients() {
            Some(machines) => machines.post_to_clients(Owned::Request(node, request)),
            None => self.send(now_us, node, request),
        }
    }

    /// A request leaves the machine of its client.
    fn send(&mut self, now_us: u64, node: usize, request: ClientRequest) {
        self.outside.record(|tape| tape.on_call(now_us, node, &request));
        let region = self.clients.region_of(request.client);
        let way_us = region.map_or(0, |region| self.outside.travel(request.call, region, node));
        self.outside.request(now_us + way_us, node, request);
    }

    /// Carries out what handles and machines have asked for. Returns the next event, unless it is
    /// after `until_us`.
    pub(super) fn next_event(&mut self, until_us: u64) -> Option<(u64, Event)> {
        while let Some(library) = &mut self.outside.library {
            if let Some((node, request)) = library.sends.pop_front() {
                self.hand_over(self.last_us, node, request);
            } else if let Some((client, response)) = library.told.pop_front() {
                self.on_answer(self.last_us, client, response);
            } else {
                break;
            }
        }
        let Outside { machines, queue, .. } = &mut self.outside;
        let Some(machines) = machines else {
            return queue.pop_until(until_us);
        };
        machines.plan(queue);
        queue
            .pop_until(until_us)
            .inspect(|(time_us, _)| machines.now_us = *time_us)
    }

    /// An answer has reached the machine of its client.
    pub(super) fn on_response(&mut self, time_us: u64, client: usize, response: ClientResponse) {
        match self.outside.machines_of_clients() {
            Some(machines) => machines.post_to_clients(Owned::Response(client, response)),
            None => self.tell(time_us, client, response),
        }
    }

    fn tell(&mut self, time_us: u64, client: usize, response: ClientResponse) {
        match &mut self.outside.library {
            Some(library) => library.on_response(time_us, response),
            None => self.on_answer(time_us, client, response),
        }
    }

    pub(super) fn tell_client(&mut self, time_us: u64, client: usize, response: ClientResponse) {
        self.answers += 1;
        self.clients.on_response(time_us, client, response, &mut self.actions);
        self.act(time_us);
        self.look_for_the_end();
    }

    pub(super) fn on_relay_event(&mut self, time_us: u64, slot: u32) {
        let outside = &mut self.outside;
        match outside.take_relay_event(slot) {
            Some(Delivery::Request(to, number, request)) => {
                self.hosts[to].on_relayed_call(time_us, number, request, outside)
            }
            Some(Delivery::End(pending, relayed)) => {
                self.hosts[pending.origin.0].on_relay_ended(time_us, pending, relayed, outside)
            }
            None => {}
        }
    }

    /// Tells the handles which nodes the others call silent.
    pub(super) fn on_look(&mut self, time_us: u64) {
        let outside = &mut self.outside;
        let Some(library) = &mut outside.library else { return };
        // Nodes do not report on each other within one process.
        let is_embedded = outside
            .machines
            .as_ref()
            .is_some_and(|all| all.layout == Layout::Embedded);
        let witnesses = self.hosts.iter().filter(|_| !is_embedded);
        // A real handle learns of a node only when it has joined, and no member reports on it before.
        let word = |host: &Host| match host.is_unused() {
            true => vec![host.id()],
            false => host.silent(time_us),
        };
        let words: Vec<_> = witnesses.map(|host| (host.id(), word(host))).collect();
        library.look(time_us, &words);
        outside.queue.push(time_us + LOOK_US, Event::Look);
    }

    /// A thread of a calibrated machine may have finished a job.
    pub(super) fn on_thread(&mut self, time_us: u64, thread: u16) {
        match self.outside.machines.as_mut().and_then(|all| all.on_due(thread)) {
            None => return,
            Some(Owned::Host(host, job)) => self.hosts[host].on_job(time_us, job, &mut self.outside),
            Some(Owned::Request(node, request)) => self.send(time_us, node, request),
            Some(Owned::Response(client, response)) => self.tell(time_us, client, response),
        }
        if let Some(machines) = &mut self.outside.machines {
            machines.go_on(thread);
        }
        self.look_for_the_end();
    }
}
