//! What all nodes and clients share: the event queue, the network, what is in transit, and the
//! counters.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use plimsoll::id::{ClusterId, Epoch, GenesisId, NodeId, TransactionId};
use plimsoll::time::Hlc;
use plimsoll::time::Timestamp;
use plimsoll_core::groups::Given;
use plimsoll_core::thunk::Level;
use plimsoll_core::transaction::Transaction;
use plimsoll_engine::engine::{Answer, SpeculationBug};
use plimsoll_invariants::Watcher;
use plimsoll_protocol::Bug;
use plimsoll_protocol::config::Membership;
use plimsoll_protocol::frame::Frame;
use plimsoll_protocol::message::{HostMessage, Message};
use plimsoll_protocol::node::witness::Testimony;
use plimsoll_workload::random::Seed;

use super::crash::Crash;
use super::divergence::FaultyMemory;
use super::durability::Durability;
use super::event::Event;
use super::faults::FaultCounts;
use super::library::Library;
use super::machines::Machines;
use super::outcome::MessageCounts;
use super::poison_call::PoisonCall;
use super::relays::Relays;
use super::stranger::STRANGER;
use super::tape::Tape;
use super::waiting::ForWaitingClient;
use crate::cost::{ns, us};
use crate::network::{DATAGRAM_BYTES_MAX, Network};
use crate::port::{ClientRequest, ClientResponse};
use crate::queue::{Queue, Slab};
use crate::scenario::{Layout, Planted, Scenario, Transport};
use crate::topology::Topology;
#[cfg(test)]
use plimsoll_engine::engine::Report;

#[cfg(test)]
pub(super) type Distort = Box<dyn Fn(usize, &mut plimsoll_protocol::Evaluated)>;

/// Transactions by their timestamps, shared with the owner of a world.
pub(crate) type Noted = Rc<RefCell<BTreeMap<Timestamp, Transaction>>>;

/// The id of each record that any replica has evaluated, shared with the owner of a world.
pub(crate) type Positions = Rc<RefCell<BTreeMap<Timestamp, TransactionId>>>;

/// Where each transaction has taken effect, shared with the owner of a world.
pub(crate) type Commits = Rc<RefCell<BTreeMap<TransactionId, Timestamp>>>;

/// Everything outside the nodes.
pub(super) struct Outside {
    /// Answers on their way to the client with live queries.
    pub(super) for_subscriber: Vec<(u64, Answer)>,
    pub(super) for_consumer: Vec<(u64, Answer)>,
    pub(super) for_waiting_client: Option<ForWaitingClient>,
    /// The level at which the cluster begins.
    pub(super) first_level: Level,
    pub(super) topology: Topology,
    pub(super) cluster: ClusterId,
    pub(super) queue: Queue<Event>,
    pub(super) network: Network,
    pub(super) prices: Prices,
    /// Calibrated machines, whose costs count in place of the prices.
    pub(super) machines: Option<Machines>,
    pub(super) relays: Relays,
    /// Set if the machines' data is larger than their memory.
    pub(super) cold: Option<plimsoll_workload::random::Stream>,
    /// The node whose results no longer reach its peers, because it is about to be lost.
    pub(super) withholding: Option<usize>,
    /// The handles of the clients, if they use the library.
    pub(super) library: Option<Library>,
    /// The open requests that are attempts at quorum reads, and what a node has last testified for each.
    pub(super) testified: BTreeMap<u64, Option<Testimony>>,
    /// Over QUIC: the last frame of each link, if it was lost. It goes with the next one again.
    echoes: Option<BTreeMap<(usize, usize), Packet>>,
    pub(super) messages: MessageCounts,
    pub(super) packets: Slab<Packet>,
    pub(super) requests: Slab<ClientRequest>,
    /// Answers in transit, each with its client.
    pub(super) responses: Slab<(usize, ClientResponse)>,
    pub(super) durability: Durability,
    /// Observes the inside of every node.
    pub(super) watcher: Watcher,
    /// Records what happens, if the run is observed.
    pub(super) tape: Option<Box<Tape>>,
    pub(super) planted: Option<Planted>,
    /// A bug of the core that is planted in every node.
    pub(super) bug: Option<Bug>,
    pub(super) speculation_bug: Option<SpeculationBug>,
    /// Changes the results of evaluation, by the node's place: for replicas with faults.
    #[cfg(test)]
    pub(super) distort: Option<Distort>,
    /// Where to note the transactions that nodes submit by themselves, or mark with a build.
    pub(super) of_schedule: Option<Noted>,
    pub(super) positions: Option<Positions>,
    pub(super) commits: Option<Commits>,
    /// The node whose memory is faulty.
    pub(super) faulty_memory: Option<FaultyMemory>,
    pub(super) poison_call: Option<Rc<PoisonCall>>,
    /// How many times each kind of fault has happened to a machine.
    pub(super) faults: FaultCounts,
    /// Nodes that have crashed by their own trigger, each with the time after which it starts
    /// again.
    pub(super) fallen: Vec<(usize, Option<u64>)>,
    /// The epochs after the first: when the first node was in it, in microseconds, and the epoch's
    /// start.
    pub(super) epochs: Vec<(u64, Hlc)>,
    /// How many times a vote on the end of an epoch, or a decision, has become durable.
    pub(super) syncs_of_votes: u32,
    /// The nodes that have tried to end each epoch.
    pub(super) proposers: BTreeMap<Epoch, BTreeSet<NodeId>>,
    /// The crashes, in the order of time.
    pub(super) crashes: Vec<Crash>,
    /// Machines with copies of disks, by the place of the original.
    pub(super) twins: BTreeMap<usize, Twin>,
    /// Whether a machine goes on when its process has ended.
    hosts_live: bool,
    client_delay_us: u64,
    /// How much longer the answer takes, for each call from another region.
    ways_back_us: BTreeMap<u64, u64>,
    /// Buffers of packets that have arrived, to be reused.
    buffers: Vec<Vec<u8>>,
}

/// A machine that runs the same node as another one. Frames to the node reach the two machines in
/// turn.
#[derive(Clone, Copy, Debug)]
pub(super) struct Twin {
    pub(super) machine: usize,
    /// Whether this machine gets the next frame.
    pub(super) is_next: bool,
}

/// An encoded frame in transit.
pub(super) struct Packet {
    /// The sender, which a real transport would have authenticated.
    pub(super) from: NodeId,
    pub(super) bytes: Vec<u8>,
}

/// The cost of work, in nanoseconds.
pub(super) struct Prices {
    pub(super) frame: u64,
    pub(super) kib: u64,
    pub(super) record: u64,
    pub(super) call: u64,
    pub(super) evaluation: u64,
    pub(super) read: u64,
}

impl Outside {
    pub(super) fn new(scenario: &Scenario, topology: Topology, genesis: &Membership, seed: Seed) -> Self {
        let (cpu, thoroughness) = (&scenario.world.cpu, scenario.world.invariants.resolve());
        let mut cluster = seed.stream("cluster");
        let mut outside = Self {
            network: Network::new(scenario, &topology, seed),
            machines: Machines::new(scenario, seed),
            relays: Relays::default(),
            cold: scenario.features.cold.then(|| seed.stream("cold")),
            withholding: None,
            library: Library::new(scenario, &topology),
            testified: BTreeMap::new(),
            echoes: (scenario.world.network.transport == Transport::Quic).then(BTreeMap::new),
            durability: Durability::new(topology.layout().cloned()),
            watcher: match topology.layout() {
                Some(layout) => Watcher::of_groups(layout, thoroughness),
                None => Watcher::new(genesis, thoroughness),
            },
            tape: None,
            first_level: Level::CURRENT,
            planted: scenario.faults.planted,
            bug: scenario.faults.core_bug(),
            speculation_bug: scenario.faults.speculation_bug(),
            #[cfg(test)]
            distort: None,
            of_schedule: None,
            positions: None,
            commits: None,
            faulty_memory: None,
            poison_call: None,
            for_subscriber: Vec::new(),
            for_consumer: Vec::new(),
            for_waiting_client: None,
            topology,
            cluster: ClusterId::new(u128::from(cluster.bits()) << u64::BITS | u128::from(cluster.bits())),
            queue: Queue::default(),
            prices: Prices {
                frame: ns(cpu.frame_us),
                kib: ns(cpu.kib_us),
                record: ns(cpu.record_us),
                call: ns(cpu.call_us),
                evaluation: ns(cpu.evaluation_us),
                read: ns(cpu.read_us),
            },
            messages: MessageCounts::default(),
            packets: Slab::default(),
            requests: Slab::default(),
            responses: Slab::default(),
            faults: FaultCounts::new(),
            fallen: Vec::new(),
            epochs: Vec::new(),
            syncs_of_votes: 0,
            proposers: BTreeMap::new(),
            crashes: Vec::new(),
            twins: BTreeMap::new(),
            hosts_live: scenario.faults.hosts_live,
            client_delay_us: us(scenario.world.network.client_delay_ms),
            ways_back_us: BTreeMap::new(),
            buffers: Vec::new(),
        };
        outside.begin_epoch(genesis);
        outside
    }

    /// Writes on the tape, if there is one.
    pub(super) fn record(&mut self, write: impl FnOnce(&mut Tape)) {
        if let Some(tape) = &mut self.tape {
            write(tape);
        }
    }

    /// The calibrated machines, if their nodes have threads for a network.
    pub(super) fn networked(&mut self) -> Option<&mut Machines> {
        self.machines.as_mut().filter(|all| all.layout != Layout::Embedded)
    }

    /// The genesis id of the cluster.
    pub(super) fn genesis(&self) -> GenesisId {
        self.first_level.genesis(self.cluster.number())
    }

    /// Changes the result of an evaluation, if the replica at this place has a fault.
    #[cfg(test)]
    pub(super) fn distorted(&self, place: usize, mut report: Report) -> Report {
        use plimsoll_protocol::{Input, host::News};
        if let (Some(distort), Report::News { news, .. }) = (&self.distort, &mut report)
            && let [(plimsoll::id::GroupId::ROOT, News::Node(Input::Evaluated(evaluated)))] = &mut news[..]
        {
            distort(place, evaluated);
        }
        report
    }

    /// Notes that an epoch with these members has begun.
    pub(super) fn begin_epoch(&mut self, membership: &Membership) {
        let members = membership
            .members
            .iter()
            .filter_map(|member| self.topology.node_of(*member));
        self.durability.on_epoch(membership.epoch, members);
    }

    /// Encodes messages as the bytes of a frame.
    pub(super) fn encode(&mut self, from: NodeId, messages: Vec<Message>) -> Packet {
        let mut is_of_root = true;
        for message in &messages {
            match message {
                Message::Host(HostMessage::Group(_)) => is_of_root = false,
                Message::Host(HostMessage::Want { records, .. }) => self.messages.wanted += records.len() as u64,
                Message::Host(HostMessage::Give { given, .. }) => given.iter().for_each(|(_, given)| match given {
                    Given::Present(_) => self.messages.contributions += 1,
                    Given::Absent => self.messages.absent += 1,
                    Given::Forgotten => self.messages.forgotten += 1,
                }),
                Message::Append(append) if append.records.is_empty() => self.messages.promises += 1,
                Message::Append(append) => {
                    self.messages.appends += 1;
                    self.messages.records += append.records.len() as u64;
                }
                Message::Row(_) => self.messages.rows += 1,
                Message::Fetch(_) | Message::LegacyFetch(_) => self.messages.fetches += 1,
                Message::Prepare(prepare) if is_of_root => {
                    self.messages.succession += 1;
                    self.proposers.entry(prepare.epoch).or_default().insert(from);
                }
                Message::Suspicion(_)
                | Message::Prepare(_)
                | Message::Promise(_)
                | Message::Accept(_)
                | Message::Accepted(_)
                | Message::Outbid(_)
                | Message::Decided(_) => self.messages.succession += 1,
                Message::Logged(_)
                | Message::Gone(_)
                | Message::LegacyGone(_)
                | Message::LegacyDeclared(_)
                | Message::SnapshotRequest(_)
                | Message::SnapshotChunk(_)
                | Message::Declared(_)
                | Message::Acquainted(_)
                | Message::Forward(_)
                | Message::Ask(_)
                | Message::Promised(_)
                | Message::Host(_)
                | Message::Serial(_)
                | Message::Hello(_) => {}
            }
        }
        let mut bytes = self.buffers.pop().unwrap_or_default();
        Frame::encode(self.cluster, from, &messages, &mut bytes).expect("a node keeps its frames within the bound");
        Packet { from, bytes }
    }

    /// Returns the messages of a packet that has arrived. Returns `None`, and counts the packet, if
    /// a node's transport would refuse it.
    pub(super) fn open(&mut self, packet: &Packet) -> Option<Vec<Message>> {
        match Frame::decode(&packet.bytes) {
            Ok(frame) if frame.cluster == self.cluster && frame.from == packet.from => Some(frame.messages),
            _ => {
                self.messages.undecodable += 1;
                None
            }
        }
    }

    /// Sends a packet at `at_us`.
    pub(super) fn send(&mut self, at_us: u64, from: usize, to: usize, packet: Packet) {
        let arrival = self.network.send(at_us, from, to, packet.bytes.len());
        let node = self.machine_of(to) as u16;
        self.record(|tape| tape.on_send(at_us, (from, to), arrival, &packet.bytes));
        for again_us in [arrival.second_us, arrival.late_us].into_iter().flatten() {
            let mut bytes = self.buffers.pop().unwrap_or_default();
            bytes.extend_from_slice(&packet.bytes);
            let slot = self.packets.insert(Packet {
                from: packet.from,
                bytes,
            });
            self.queue.push(again_us, Event::Frame { node, slot });
        }
        let echo = self.echoes.as_mut().and_then(|echoes| echoes.remove(&(from, to)));
        let echo = echo.filter(|echo| echo.bytes.len() + packet.bytes.len() <= DATAGRAM_BYTES_MAX);
        if let Some((echo, first_us)) = echo.zip(arrival.first_us) {
            let slot = self.packets.insert(echo);
            self.queue.push(first_us, Event::Frame { node, slot });
        }
        match arrival.first_us {
            Some(first_us) => {
                let slot = self.packets.insert(packet);
                self.queue.push(first_us, Event::Frame { node, slot });
            }
            None => match &mut self.echoes {
                Some(echoes) => drop(echoes.insert((from, to), without_serial(packet))),
                None => self.recycle(packet),
            },
        }
    }

    /// A process has ended: its machine tells the others, if the machine goes on.
    pub(super) fn tell_gone(&mut self, at_us: u64, gone: usize) {
        let others = (0..self.topology.node_count()).filter(|node| *node != gone && self.hosts_live);
        for node in others {
            if let Some(heard_us) = self.network.word_arrives(at_us, gone, node) {
                let (node, gone) = (node as u16, gone as u16);
                self.queue.push(heard_us, Event::Gone { node, gone });
            }
        }
    }

    /// Returns the machine that gets the next frame to a place.
    fn machine_of(&mut self, place: usize) -> usize {
        match self.twins.get_mut(&place) {
            Some(twin) => {
                twin.is_next = !twin.is_next;
                if twin.is_next { place } else { twin.machine }
            }
            None => place,
        }
    }

    /// Sends a stranger's messages to a node.
    pub(super) fn forge(&mut self, at_us: u64, to: usize, messages: Vec<Message>) {
        let packet = self.encode(STRANGER, messages);
        let slot = self.packets.insert(packet);
        let node = to as u16;
        self.queue
            .push(at_us + self.client_delay_us, Event::Frame { node, slot });
    }

    /// Keeps the buffer of a packet that has arrived.
    pub(super) fn recycle(&mut self, mut packet: Packet) {
        packet.bytes.clear();
        self.buffers.push(packet.bytes);
    }

    /// Sends a client's request to a node.
    pub(super) fn request(&mut self, at_us: u64, node: usize, request: ClientRequest) {
        assert!(
            node < self.topology.node_count(),
            "client {} calls node {node}, and there are {}",
            request.client,
            self.topology.node_count()
        );
        let slot = self.requests.insert(request);
        let node = node as u16;
        self.queue
            .push(at_us + self.client_delay_us, Event::Request { node, slot });
    }

    /// Returns how long a call travels from a region to that of a node. Its answer will take as long.
    pub(super) fn travel(&mut self, call: u64, region: usize, node: usize) -> u64 {
        let way_us = us(self.topology.distance_ms(region, self.topology.region_of(node)) / 2.0);
        if way_us > 0 {
            self.ways_back_us.insert(call, way_us);
        }
        way_us
    }

    /// Sends an answer to a client.
    pub(super) fn respond(&mut self, at_us: u64, client: usize, response: ClientResponse) {
        self.record(|tape| tape.on_answer(at_us, response.call));
        let at_us = at_us + self.ways_back_us.remove(&response.call).unwrap_or(0);
        let slot = self.responses.insert((client, response));
        self.queue.push(at_us + self.client_delay_us, Event::Response { slot });
    }
}

/// What is repeated of a lost packet. Real nodes never repeat its number, so its loss is noticed.
fn without_serial(mut packet: Packet) -> Packet {
    if let Ok(mut frame) = Frame::decode(&packet.bytes) {
        frame.messages.retain(|message| !message.is_serial());
        packet.bytes.clear();
        Frame::encode(frame.cluster, frame.from, &frame.messages, &mut packet.bytes).expect("it has not grown");
    }
    packet
}
