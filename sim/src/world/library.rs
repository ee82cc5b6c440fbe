//! The handles of the library between clients and nodes. They run its [`failover`] machine in virtual
//! time. All clients of one node share a handle.
//!
//! [`failover`]: plimsoll_engine::client::failover

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use plimsoll::id::NodeId;
use plimsoll::query::ReadMode;
use plimsoll_core::time::Monotonic;
use plimsoll_engine::client::failover::{Failure, Kind, Miss, Next, Question, Race, Reach, Router};

use crate::cost::us;
use crate::port::{ClientRequest, ClientResponse, RequestBody, ResponseBody};
use crate::scenario::{ClientKind, Layout, Scenario};
use crate::topology::Topology;

/// How often handles learn which nodes are silent, and look for calls whose time has come.
pub(super) const LOOK_US: u64 = 5_000;

/// The handles of all clients.
pub(super) struct Library {
    /// Requests that are to be sent, each with its node.
    pub(super) sends: VecDeque<(usize, ClientRequest)>,
    /// What clients are to be told, each with its client.
    pub(super) told: VecDeque<(usize, ClientResponse)>,
    /// By their own nodes. Nodes in the clients' process have one handle.
    handles: Vec<Handle>,
    /// By the numbers that clients gave their requests.
    calls: BTreeMap<u64, Call>,
    /// The requests that nodes have, by the numbers that they have there.
    attempts: BTreeMap<u64, Attempt>,
    last_attempt: u64,
    deadline: Duration,
}

struct Handle {
    router: Router,
    /// The node at each place of the router: its own, and then the others from near to far.
    nodes: Vec<usize>,
}

/// A client's request.
struct Call {
    request: ClientRequest,
    handle: usize,
    race: Race,
    attempts: Vec<u64>,
}

struct Attempt {
    call: u64,
    place: usize,
    /// Why the answer that is on its way is no result. The client's form of it has only words.
    miss: Option<Miss>,
}

impl Library {
    /// The handles of a scenario; `None` if its clients have none.
    pub(super) fn new(scenario: &Scenario, topology: &Topology) -> Option<Self> {
        let (count, machine) = (topology.node_count(), scenario.world.machine.as_ref());
        let (reach, handles) = match machine.is_some_and(|machine| machine.layout == Layout::Embedded) {
            true => (Reach::InProcess, 1),
            false => (Reach::Network, count),
        };
        let handle = |own: usize| {
            let fronts = (own..count).chain(0..own).filter(|node| topology.is_front(*node));
            let mut nodes: Vec<usize> = fronts.collect();
            nodes[1..].sort_by_key(|node| us(topology.one_way_ms(own, *node)));
            let mut router = Router::new(reach, nodes.iter().map(|node| topology.id_of(*node)));
            for node in nodes.iter().filter(|_| reach == Reach::Network) {
                let round_trip = Duration::from_micros(2 * us(topology.one_way_ms(own, *node)));
                router.set_round_trip(topology.id_of(*node), Some(round_trip));
            }
            Handle { router, nodes }
        };
        (scenario.world.client == ClientKind::Library).then(|| Self {
            sends: VecDeque::new(),
            told: VecDeque::new(),
            handles: (0..handles).map(handle).collect(),
            calls: BTreeMap::new(),
            attempts: BTreeMap::new(),
            last_attempt: 0,
            deadline: Duration::from_micros(us(scenario.workload.deadline_ms)),
        })
    }

    /// A client makes a request with the handle of a node. `home` are the nodes with its data.
    pub(super) fn on_request(
        &mut self,
        now_us: u64,
        node: usize,
        request: ClientRequest,
        home: &[NodeId],
        is_testified: bool,
    ) {
        let (kind, bytes) = match &request.body {
            RequestBody::Submit { call, .. } => (Kind::Transaction, call.bytes()),
            RequestBody::Resolve { .. } => (Kind::Transaction, 0),
            RequestBody::Status { .. } => (Kind::Read(ReadMode::Snapshot), 0),
            RequestBody::Read { mode, .. } => (Kind::Read(*mode), 0),
        };
        let question = Question {
            kind,
            bytes,
            deadline: self.deadline,
            is_impatient: false,
        };
        let mut race = Race::new(question, Monotonic(now_us));
        race.prefer(home);
        if is_testified {
            race.set_testified();
        }
        let call = Call {
            request,
            handle: node % self.handles.len(),
            race,
            attempts: Vec::new(),
        };
        self.advance(Monotonic(now_us), call);
    }

    /// Does what the race of a call says, and keeps the call unless it has failed.
    fn advance(&mut self, now: Monotonic, mut call: Call) {
        let (handle, number) = (&mut self.handles[call.handle], call.request.call);
        match call.race.next(&mut handle.router, now) {
            Next::Wait => {}
            Next::Ask(place) => {
                self.last_attempt += 1;
                call.attempts.push(self.last_attempt);
                let (call_there, miss) = (self.last_attempt, None);
                self.attempts.insert(
                    call_there,
                    Attempt {
                        call: number,
                        place,
                        miss,
                    },
                );
                let request = ClientRequest {
                    call: call_there,
                    ..call.request.clone()
                };
                self.sends.push_back((handle.nodes[place], request));
            }
            Next::Fail(failure) => return self.end(call, body_of(failure)),
        }
        self.calls.insert(number, call);
    }

    fn end(&mut self, mut call: Call, body: Option<ResponseBody>) {
        call.race.end(&mut self.handles[call.handle].router);
        for attempt in &call.attempts {
            self.attempts.remove(attempt);
        }
        let ClientRequest { client, call, .. } = call.request;
        self.told
            .extend(body.map(|body| (client, ClientResponse { call, body })));
    }

    /// Ends the race of a call whose result is no longer needed.
    pub(super) fn abandon(&mut self, call: u64) {
        if let Some(call) = self.calls.remove(&call) {
            self.end(call, None);
        }
    }

    /// The number that a client gave the request which a node has under this one.
    pub(super) fn request_of(&self, attempt: u64) -> Option<u64> {
        Some(self.attempts.get(&attempt)?.call)
    }

    /// A node sends an answer that is no result.
    pub(super) fn expect_miss(&mut self, attempt: u64, miss: Miss) {
        if let Some(attempt) = self.attempts.get_mut(&attempt) {
            attempt.miss = Some(miss);
        }
    }

    /// A node's answer has arrived.
    pub(super) fn on_response(&mut self, now_us: u64, response: ClientResponse) {
        let Some(Attempt { call, place, miss }) = self.attempts.remove(&response.call) else {
            return;
        };
        let mut call = self.calls.remove(&call).expect("attempts end with their call");
        let (router, now) = (&mut self.handles[call.handle].router, Monotonic(now_us));
        match miss {
            Some(miss) => {
                call.race.on_miss(router, (place, miss), now);
                self.advance(now, call);
            }
            None => {
                call.race.on_result(router, place, now);
                self.end(call, Some(response.body));
            }
        }
    }

    /// Takes note of the nodes that each witness calls silent, and goes on with the calls whose time
    /// has come.
    pub(super) fn look(&mut self, now_us: u64, words: &[(NodeId, Vec<NodeId>)]) {
        let mut informed = BTreeSet::new();
        for (number, handle) in self.handles.iter_mut().enumerate() {
            for (witness, silent) in words {
                if handle.router.on_word(*witness, silent) {
                    informed.insert(number);
                }
            }
        }
        let now = Monotonic(now_us);
        let is_due = |_: &u64, call: &mut Call| call.race.wake_at() <= now || informed.contains(&call.handle);
        let due: Vec<_> = self.calls.extract_if(.., is_due).collect();
        due.into_iter().for_each(|(_, call)| self.advance(now, call));
    }
}

/// What a client is told of a failure. It notices its deadline by itself.
fn body_of(failure: Failure) -> Option<ResponseBody> {
    Some(match failure {
        Failure::Deadline => return None,
        Failure::Refused(refusal) => ResponseBody::Refused(refusal.to_string()),
        Failure::Unreadable(error) => ResponseBody::Refused(error.to_string()),
        Failure::Stopped => ResponseBody::Refused("every replica has stopped".to_owned()),
        Failure::Unknown(doubt) => ResponseBody::Unknown(doubt.map_or_else(String::new, |doubt| doubt.to_string())),
    })
}
