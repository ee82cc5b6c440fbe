//! The tape: frames, calls and watermarks of a part of a run, for pictures.
//!
//! A tape only reads. It draws no number and adds no event, so a run is the same with and without
//! one. Nodes are named by their places. Tests are in [`recording`](crate::recording).

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use plimsoll::id::{NodeId, TransactionId};
use plimsoll::time::{Hlc, Timestamp};
use plimsoll::transaction::Outcome;
use plimsoll_protocol::frame::Frame;
use plimsoll_protocol::message::Message;
use serde::{Serialize, Serializer};

use super::durability::Durability;
use crate::clock::START_UNIX_MS;
use crate::cost::us;
use crate::network::Arrival;
use crate::port::{ClientRequest, ClientResponse, RequestBody, ResponseBody};
use crate::topology::Topology;

/// What has happened within a window of time.
#[derive(Debug)]
pub(crate) struct Tape {
    /// What is recorded, in virtual microseconds.
    pub(crate) window: Range<u64>,
    pub(crate) topology: Topology,
    /// The frames that were on their way at some moment of the window.
    pub(crate) flights: Vec<Flight>,
    /// The records in them.
    pub(crate) records: BTreeMap<Timestamp, TransactionId>,
    /// The calls that were open at some moment of the window, by their numbers.
    pub(crate) calls: BTreeMap<u64, Call>,
    pub(crate) rises: Vec<Rise>,
    /// When a transaction that was submitted in the window became durable at which node.
    pub(crate) durable: Vec<(u64, usize, TransactionId)>,
    nodes: Vec<Known>,
}

/// What the tape knows of a node since its last step.
#[derive(Clone, Debug, Default)]
struct Known {
    bounds: (Hlc, Hlc),
    waits_for: Option<NodeId>,
    /// Submitted transactions that its disk does not hold.
    lacks: BTreeSet<TransactionId>,
}

/// The most notable content of a frame. The scripts of the pages know these by their numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Cargo {
    /// Promises, rows and introductions.
    Progress,
    /// Records, or a transaction that is passed on.
    Transactions,
    /// Requests for missing records, and snapshots.
    Repair,
    /// A decree, for a node that is still in the epoch which it has ended.
    Decree,
    /// A step of the decision on the end of an epoch.
    Succession,
}

/// A frame on its way.
#[derive(Clone, Debug)]
pub(crate) struct Flight {
    pub(crate) from: usize,
    pub(crate) to: usize,
    pub(crate) sent_us: u64,
    /// When it arrives, or would have arrived.
    pub(crate) due_us: u64,
    pub(crate) is_lost: bool,
    pub(crate) cargo: Cargo,
    pub(crate) transactions: Vec<TransactionId>,
}

/// A call of a client, with the moments that it has reached.
#[derive(Debug, Default, Serialize)]
pub(crate) struct Call {
    pub(crate) node: usize,
    /// The transaction that it is about.
    #[serde(skip)]
    pub(crate) id: Option<TransactionId>,
    pub(crate) sent_us: u64,
    pub(crate) arrived_us: Option<u64>,
    pub(crate) answered_us: Option<u64>,
    pub(crate) returned_us: Option<u64>,
    /// The answer in words; empty before it has returned.
    pub(crate) answer: String,
}

/// A step in which the watermark or the evaluated bound of a node moved.
#[derive(Debug)]
pub(crate) struct Rise {
    pub(crate) node: usize,
    /// From the arrival of the input until the processor took it.
    pub(crate) waited: Range<u64>,
    /// The watermark and the evaluated bound before and after the step.
    pub(crate) bounds: Range<(Hlc, Hlc)>,
    /// The coordinator whose stream was furthest behind before the step.
    pub(crate) waited_for: Option<NodeId>,
}

/// A position in milliseconds since the start of the run. The counter is the fraction.
pub(crate) fn position_ms(position: Hlc) -> f64 {
    let since = i128::from(position.bits()) - i128::from(Hlc::from_unix_millis(START_UNIX_MS).bits());
    since as f64 / Hlc::ZERO.plus(Duration::from_millis(1)).bits() as f64
}

impl Tape {
    pub(super) fn new(topology: Topology, window: Range<u64>) -> Self {
        Self {
            window,
            nodes: vec![Known::default(); topology.node_count()],
            topology,
            flights: Vec::new(),
            records: BTreeMap::new(),
            calls: BTreeMap::new(),
            rises: Vec::new(),
            durable: Vec::new(),
        }
    }

    /// Keeps only the frames that are on their way at `now_us`, and the records of the window.
    pub(crate) fn keep_present(&mut self, now_us: u64) {
        let oldest_ms = self.window.start as f64 / 1e3;
        self.flights.retain(|flight| flight.due_us >= now_us);
        self.records.retain(|at, _| position_ms(at.hlc) >= oldest_ms);
        self.calls.clear();
        self.rises.clear();
        self.durable.clear();
        self.nodes.iter_mut().for_each(|known| known.lacks.clear());
    }

    pub(super) fn on_send(&mut self, sent_us: u64, (from, to): (usize, usize), arrival: Arrival, bytes: &[u8]) {
        let first_us = arrival
            .first_us
            .unwrap_or_else(|| sent_us + us(self.topology.one_way_ms(from, to)));
        for due_us in [Some(first_us), arrival.second_us, arrival.late_us]
            .into_iter()
            .flatten()
        {
            if due_us < self.window.start || sent_us >= self.window.end {
                continue;
            }
            let messages = Frame::decode(bytes).map(|frame| frame.messages).unwrap_or_default();
            let transactions = self.note_transactions(&messages);
            self.flights.push(Flight {
                from,
                to,
                sent_us,
                due_us,
                is_lost: arrival.first_us.is_none(),
                cargo: messages.iter().map(cargo_of).max().unwrap_or(Cargo::Progress),
                transactions,
            });
        }
    }

    fn note_transactions(&mut self, messages: &[Message]) -> Vec<TransactionId> {
        let mut ids = Vec::new();
        for message in messages {
            match message {
                Message::Forward(forward) => ids.push(forward.transaction.id),
                Message::Append(append) => {
                    for record in &append.records {
                        let (hlc, node) = (record.hlc, append.coordinator);
                        self.records.insert(Timestamp { hlc, node }, record.transaction.id);
                        ids.push(record.transaction.id);
                    }
                }
                _ => {}
            }
        }
        ids
    }

    pub(super) fn on_call(&mut self, sent_us: u64, node: usize, request: &ClientRequest) {
        if sent_us >= self.window.end {
            return;
        }
        let id = match request.body {
            RequestBody::Submit { id, .. } | RequestBody::Status { id } => Some(id),
            RequestBody::Resolve { target, .. } => Some(target),
            RequestBody::Read { .. } => None,
        };
        if self.window.contains(&sent_us) {
            self.nodes.iter_mut().for_each(|known| known.lacks.extend(id));
        }
        let call = Call {
            node,
            id,
            sent_us,
            ..Call::default()
        };
        self.calls.insert(request.call, call);
    }

    pub(super) fn on_request(&mut self, time_us: u64, call: u64) {
        self.calls
            .entry(call)
            .and_modify(|call| call.arrived_us = Some(time_us));
    }

    pub(super) fn on_answer(&mut self, time_us: u64, call: u64) {
        self.calls
            .entry(call)
            .and_modify(|call| call.answered_us = Some(time_us));
    }

    pub(super) fn on_response(&mut self, time_us: u64, response: &ClientResponse) {
        if time_us < self.window.start {
            self.calls.remove(&response.call);
        } else if let Some(call) = self.calls.get_mut(&response.call) {
            call.returned_us = Some(time_us);
            call.answer = in_words(&response.body);
        }
    }

    pub(super) fn on_synced(&mut self, time_us: u64, node: usize, durability: &Durability) {
        let Some(known) = self.nodes.get_mut(node).filter(|_| self.window.contains(&time_us)) else {
            return;
        };
        known.lacks.retain(|id| {
            let is_durable = durability.is_on(node, *id);
            self.durable.extend(is_durable.then_some((time_us, node, *id)));
            !is_durable
        });
    }

    pub(super) fn on_step(
        &mut self,
        waited: Range<u64>,
        node: usize,
        bounds: (Hlc, Hlc),
        streams: impl Iterator<Item = (NodeId, Hlc)>,
    ) {
        let known = &mut self.nodes[node];
        let before = std::mem::replace(&mut known.bounds, bounds);
        if !self.window.contains(&waited.end) {
            return;
        }
        let lowest = streams.min_by_key(|(_, reached)| *reached).map(|(lowest, _)| lowest);
        let waited_for = std::mem::replace(&mut known.waits_for, lowest);
        if bounds != before {
            self.rises.push(Rise {
                node,
                waited,
                bounds: before..bounds,
                waited_for,
            });
        }
    }
}

/// Frames are many, so each is a short list: from, to, sent, time on the way, cargo, whether lost.
impl Serialize for Flight {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let (took_us, lost) = (self.due_us - self.sent_us, u8::from(self.is_lost));
        (self.from, self.to, self.sent_us, took_us, self.cargo as u8, lost).serialize(serializer)
    }
}

fn cargo_of(message: &Message) -> Cargo {
    match message {
        Message::Append(append) if !append.records.is_empty() => Cargo::Transactions,
        Message::Forward(_) => Cargo::Transactions,
        Message::Fetch(_)
        | Message::Logged(_)
        | Message::Gone(_)
        | Message::LegacyFetch(_)
        | Message::LegacyGone(_)
        | Message::LegacyDeclared(_)
        | Message::SnapshotRequest(_)
        | Message::SnapshotChunk(_) => Cargo::Repair,
        Message::Suspicion(_)
        | Message::Prepare(_)
        | Message::Promise(_)
        | Message::Accept(_)
        | Message::Accepted(_)
        | Message::Outbid(_) => Cargo::Succession,
        Message::Decided(_) => Cargo::Decree,
        _ => Cargo::Progress,
    }
}

fn in_words(answer: &ResponseBody) -> String {
    match answer {
        ResponseBody::Settled(settlement) => match &settlement.outcome {
            Outcome::Committed(_) => "committed".to_owned(),
            Outcome::Aborted(why) => format!("aborted: {why}"),
        },
        ResponseBody::Rows { at, .. } => format!("the state as of {:.3} s", position_ms(*at) / 1e3),
        ResponseBody::Status(_) => "its status".to_owned(),
        ResponseBody::Refused(why) => format!("refused: {why}"),
        ResponseBody::Unknown(why) => format!("unknown: {why}"),
    }
}
