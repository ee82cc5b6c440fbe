//! What a handle of the library does between a client and the nodes: hedging and fail-over.
//!
//! A request without an answer after three times the usual time also goes to the next node. It does
//! so at once if its node refuses, or if other nodes call that node silent. The first answer counts.
//! The handle stays with the next node until its own is heard again. All clients of one node share
//! a handle.
//!
//! The library's handle runs on timers of tokio, so this is a model of it. Rules and constants are
//! those of its `runtime/handle/race.rs`, `pace.rs` and `shared.rs`.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use plimsoll::protocol::ReadMode;

use crate::cost::us;
use crate::port::{ClientRequest, ClientResponse, RequestBody, ResponseBody};
use crate::scenario::{ClientKind, Layout, Scenario};
use crate::topology::Topology;

/// How often handles learn which nodes are silent, and look for requests that take long.
pub(super) const LOOK_US: u64 = 5_000;

/// How long a request waits for one node: at least, before any answer was measured, and as a
/// multiple of the usual time.
const PATIENCE_US_MIN: u64 = 50_000;
const PATIENCE_US_FIRST: u64 = 100_000;
const TIMES_USUAL: u64 = 3;

/// How many requests of a handle may be under way at a second node.
const SECONDS_MAX: usize = 64;

/// How often a handle tries its own node while it asks another one first.
const PROBE_US: u64 = 5_000_000;

/// The handles of all clients.
pub(super) struct Library {
    /// Requests that are to be sent, each with its node.
    pub(super) sends: VecDeque<(usize, ClientRequest)>,
    /// By their own nodes.
    handles: Vec<Handle>,
    /// By the numbers that clients gave their requests.
    races: BTreeMap<u64, Race>,
    /// The race of each attempt that is under way.
    attempts: BTreeMap<u64, u64>,
    last_attempt: u64,
    silent: BTreeSet<usize>,
    /// Whether all nodes are in the clients' process. Then they take turns, and none is hedged.
    is_embedded: bool,
    deadline_us: u64,
}

#[derive(Default)]
struct Handle {
    /// Its own node, and then the others from near to far.
    nodes: Vec<usize>,
    /// The place among them that is asked first.
    first: usize,
    probe_us: u64,
    /// The smoothed time of answers that need other nodes, and of the rest; 0 before the first.
    usual_us: [u64; 2],
    seconds: usize,
}

/// A client's request, and the nodes that are asked for it.
struct Race {
    request: ClientRequest,
    handle: usize,
    began_us: u64,
    /// The nodes that are still to be asked, the next one last.
    unasked: Vec<usize>,
    open: Vec<Attempt>,
    /// When the next node is asked as well.
    due_us: u64,
    /// How many of the handle's `seconds` are its own.
    seconds: usize,
    /// Why the request may have taken effect, if a node has said so.
    doubt: Option<String>,
}

struct Attempt {
    number: u64,
    node: usize,
    asked_us: u64,
}

impl Race {
    /// Its place in [`Handle::usual_us`].
    fn pace(&self) -> usize {
        usize::from(matches!(
            self.request.body,
            RequestBody::Read {
                mode: ReadMode::Snapshot | ReadMode::At(_),
                ..
            }
        ))
    }
}

impl Handle {
    /// The nodes in the reverse of the order in which to ask them. Silent ones are asked last.
    fn turns(&mut self, now_us: u64, silent: &BTreeSet<usize>) -> Vec<usize> {
        let mut nodes = self.nodes.clone();
        match self.first != 0 && self.probe_us <= now_us {
            true => self.probe_us = now_us + PROBE_US,
            false => nodes.rotate_left(self.first),
        }
        nodes.sort_by_key(|node| silent.contains(node));
        nodes.reverse();
        nodes
    }

    fn pass_over(&mut self, now_us: u64, node: usize) {
        if self.nodes[self.first] == node {
            self.first = (self.first + 1) % self.nodes.len();
            self.probe_us = now_us + PROBE_US;
        }
    }

    fn on_answer(&mut self, node: usize, pace: usize, took_us: u64) {
        self.usual_us[pace] = match self.usual_us[pace] {
            0 => took_us.max(1),
            usual_us => (7 * usual_us + took_us) / 8,
        };
        if self.nodes[0] == node {
            self.first = 0;
        }
    }
}

impl Library {
    /// The handles of a scenario; `None` if its clients have none.
    pub(super) fn new(scenario: &Scenario, topology: &Topology) -> Option<Self> {
        let (count, machine) = (topology.node_count(), scenario.world.machine.as_ref());
        let handle = |own: usize| {
            let mut nodes: Vec<usize> = (own..count)
                .chain(0..own)
                .filter(|node| topology.is_front(*node))
                .collect();
            nodes[1..].sort_by_key(|node| us(topology.one_way_ms(own, *node)));
            Handle {
                nodes,
                ..Handle::default()
            }
        };
        (scenario.world.client == ClientKind::Library).then(|| Self {
            sends: VecDeque::new(),
            handles: (0..count).map(handle).collect(),
            races: BTreeMap::new(),
            attempts: BTreeMap::new(),
            last_attempt: 0,
            silent: BTreeSet::new(),
            is_embedded: machine.is_some_and(|machine| machine.layout == Layout::Embedded),
            deadline_us: us(scenario.workload.deadline_ms),
        })
    }

    /// A client makes a request with the handle of a node.
    pub(super) fn on_request(&mut self, now_us: u64, node: usize, request: ClientRequest) {
        let handle = match self.is_embedded {
            true => (self.last_attempt % self.handles.len() as u64) as usize,
            false => node,
        };
        let race = Race {
            request,
            handle,
            began_us: now_us,
            unasked: self.handles[handle].turns(now_us, &self.silent),
            open: Vec::new(),
            due_us: 0,
            seconds: 0,
            doubt: None,
        };
        self.ask_next(now_us, race);
    }

    /// Asks the next node if there is one, and keeps the race.
    fn ask_next(&mut self, now_us: u64, mut race: Race) {
        if let Some(node) = race.unasked.pop() {
            self.last_attempt += 1;
            let number = self.last_attempt;
            race.open.push(Attempt {
                number,
                node,
                asked_us: now_us,
            });
            self.attempts.insert(number, race.request.call);
            self.sends.push_back((
                node,
                ClientRequest {
                    call: number,
                    ..race.request.clone()
                },
            ));
        }
        race.due_us = match self.handles[race.handle].usual_us[race.pace()] {
            0 => now_us + PATIENCE_US_FIRST,
            usual_us => now_us + PATIENCE_US_MIN.max(usual_us * TIMES_USUAL),
        };
        self.races.insert(race.request.call, race);
    }

    /// A node has answered. Returns what the client is told, if its request is over.
    pub(super) fn on_response(&mut self, now_us: u64, response: ClientResponse) -> Option<ClientResponse> {
        let call = self.attempts.remove(&response.call)?;
        let mut race = self.races.remove(&call).expect("attempts end with their race");
        let place = race.open.iter().position(|open| open.number == response.call);
        let attempt = race.open.remove(place.expect("it is under way"));
        match &response.body {
            ResponseBody::Unknown(why) => race.doubt = Some(why.clone()),
            ResponseBody::Refused(_) => {}
            _ => {
                self.handles[race.handle].on_answer(attempt.node, race.pace(), now_us - attempt.asked_us);
                self.end(&race);
                return Some(ClientResponse { call, ..response });
            }
        }
        if !race.open.is_empty() {
            // A refusal says nothing of what the other nodes do with the request.
            self.races.insert(call, race);
            return None;
        }
        if !race.unasked.is_empty() {
            self.ask_next(now_us, race);
            return None;
        }
        self.end(&race);
        let body = race.doubt.map_or(response.body, ResponseBody::Unknown);
        Some(ClientResponse { call, body })
    }

    fn end(&mut self, race: &Race) {
        self.handles[race.handle].seconds -= race.seconds;
        for open in &race.open {
            self.attempts.remove(&open.number);
        }
    }

    /// Takes note of the nodes that others call silent, and hedges what waits too long.
    pub(super) fn look(&mut self, now_us: u64, silent: BTreeSet<usize>) {
        if self.is_embedded {
            return;
        }
        for heard in self.silent.difference(&silent) {
            self.handles[*heard].first = 0;
        }
        let fallen = &silent - &self.silent;
        self.silent = silent;
        let is_due = |race: &&Race| race.due_us <= now_us || race.open.iter().all(|open| fallen.contains(&open.node));
        let due: Vec<u64> = self
            .races
            .values()
            .filter(is_due)
            .map(|race| race.request.call)
            .collect();
        for call in due {
            let race = self.races.remove(&call).expect("it was just found");
            self.hedge(now_us, race);
        }
    }

    fn hedge(&mut self, now_us: u64, mut race: Race) {
        let handle = &mut self.handles[race.handle];
        if race.began_us + self.deadline_us <= now_us {
            // The client gives up by itself.
            return self.end(&race);
        }
        if handle.seconds >= SECONDS_MAX {
            self.races.insert(race.request.call, race);
            return;
        }
        if race.unasked.is_empty() {
            race.unasked = handle.turns(now_us, &self.silent);
            race.unasked
                .retain(|node| race.open.iter().all(|open| open.node != *node));
        }
        if let Some(slow) = race.open.last().filter(|_| !race.unasked.is_empty()) {
            handle.pass_over(now_us, slow.node);
            handle.seconds += 1;
            race.seconds += 1;
        }
        self.ask_next(now_us, race);
    }
}

#[cfg(test)]
mod tests {
    use plimsoll::id::TransactionId;

    use super::*;

    fn library() -> Library {
        let scenario = crate::bundled::load("lan", &["world.client=library".to_owned()]).unwrap();
        Library::new(&scenario, &scenario.check().unwrap()).unwrap()
    }

    fn ask(library: &mut Library, now_us: u64, call: u64) {
        let body = RequestBody::Status {
            id: TransactionId::from_u128(1),
        };
        library.on_request(now_us, 0, ClientRequest { client: 0, call, body });
    }

    fn asked(library: &mut Library) -> Vec<usize> {
        library.sends.drain(..).map(|(node, _)| node).collect()
    }

    fn answer(library: &mut Library, call: u64, body: &ResponseBody) -> Option<(u64, ResponseBody)> {
        let told = library.on_response(
            101_000,
            ClientResponse {
                call,
                body: body.clone(),
            },
        );
        told.map(|told| (told.call, told.body))
    }

    #[test]
    fn a_slow_node_costs_one_wait_and_is_tried_again_after_seconds() {
        let (library, found) = (&mut library(), ResponseBody::Found(Default::default()));
        ask(library, 0, 70);
        library.look(95_000, BTreeSet::new());
        assert_eq!(asked(library), [0]);
        library.look(100_000, BTreeSet::new());
        assert_eq!(answer(library, 2, &found), Some((70, found.clone())));
        assert_eq!(answer(library, 1, &found), None, "a client has one answer");
        for (now_us, call) in [(200_000, 71), (6_000_000, 72), (6_000_000, 73)] {
            ask(library, now_us, call);
        }
        assert_eq!(asked(library), [1, 1, 0, 1]);
    }

    #[test]
    fn a_silent_node_is_left_at_once_and_refusals_do_not_hide_what_it_may_have_done() {
        let library = &mut library();
        let (refused, unknown) = (
            ResponseBody::Refused(String::new()),
            ResponseBody::Unknown(String::new()),
        );
        ask(library, 0, 70);
        library.look(5_000, BTreeSet::from([0]));
        assert_eq!(asked(library), [0, 1]);
        assert_eq!(
            (answer(library, 2, &refused), answer(library, 1, &unknown)),
            (None, None)
        );
        assert_eq!(answer(library, 3, &refused), Some((70, unknown)));
    }
}
