//! The observer's account: what was issued in every stream, and which part of it each node holds,
//! has synced and has acknowledged.
//!
//! What a node holds of a stream is a prefix. So the number of records is enough to say which ones
//! it holds. A pointer that only goes up turns a bound into this number.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use xxhash_rust::xxh3::xxh3_64_with_seed;

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use plimsoll_core::id::{Epoch, NodeId, RequestId, TransactionId};
use plimsoll_core::quorum::majority;
use plimsoll_core::time::{Hlc, Timestamp};
use plimsoll_core::transaction::Record;
use plimsoll_protocol::config::Membership;
use plimsoll_protocol::decree::{Ballot, Decree};

/// A record as its coordinator issued it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Issued {
    pub(super) hlc: Hlc,
    pub(super) id: TransactionId,
    /// A hash of the record's whole content.
    pub(super) print: u64,
}

impl Issued {
    pub(super) fn of(record: &Record) -> Self {
        Self {
            hlc: record.hlc,
            id: record.transaction.id,
            print: print(record),
        }
    }

    pub(super) fn is(&self, record: &Record) -> bool {
        self.hlc == record.hlc && self.id == record.transaction.id && self.print == print(record)
    }
}

/// A hash of everything that evaluation depends on.
fn print(record: &Record) -> u64 {
    let transaction = &record.transaction;
    let footprint = &transaction.footprint;
    let mut print = xxh3_64_with_seed(
        transaction.call.arguments.as_bytes(),
        u64::from(transaction.call.thunk.version),
    );
    print = xxh3_64_with_seed(transaction.call.thunk.name.as_bytes(), print);
    print ^= BuildHasherDefault::<DefaultHasher>::default().hash_one((transaction.call.form(), &transaction.header));
    for keys in [&footprint.reads, &footprint.writes] {
        print = print.rotate_left(1) ^ keys.len() as u64;
        for key in keys {
            print = xxh3_64_with_seed(key.as_bytes(), print);
        }
    }
    for range in &footprint.ranges {
        print = xxh3_64_with_seed(range.start().as_bytes(), print);
        print = range
            .end()
            .map_or(!print, |end| xxh3_64_with_seed(end.as_bytes(), print));
    }
    print
}

/// Everything that one coordinator issued in one epoch.
#[derive(Clone, Debug)]
pub(super) struct StreamSeen {
    pub(super) coordinator: NodeId,
    /// Ascending.
    pub(super) issued: Vec<Issued>,
    /// How many of them are final, from the first on. These lie at or below a watermark or, once
    /// the epoch has ended, at or below the cut.
    pub(super) final_count: usize,
    /// The highest bound up to which any node believed that a majority holds the stream.
    pub(super) believed: Hlc,
}

impl StreamSeen {
    pub(super) fn last(&self) -> Hlc {
        self.issued.last().map_or(Hlc::ZERO, |last| last.hlc)
    }

    /// How many records lie at or below `bound`.
    pub(super) fn count_to(&self, bound: Hlc) -> usize {
        if self.last() <= bound {
            return self.issued.len();
        }
        self.issued.partition_point(|issued| issued.hlc <= bound)
    }

    /// The same, if `count` is known to be right for a lower bound.
    pub(super) fn follow(&self, count: usize, bound: Hlc) -> usize {
        let above = self.issued.get(count..).unwrap_or_default();
        match above.first() {
            Some(next) if next.hlc <= bound => count + above.partition_point(|issued| issued.hlc <= bound),
            _ => count,
        }
    }
}

/// An epoch that has begun.
#[derive(Clone, Debug)]
pub(super) struct EpochSeen {
    pub(super) membership: Membership,
    /// The places of the members that the observer has seen.
    pub(super) members: Vec<usize>,
    pub(super) start: Hlc,
    /// By coordinator, ascending.
    pub(super) streams: Vec<StreamSeen>,
    /// The highest watermark that any node has shown in the epoch.
    pub(super) watermark: Hlc,
    /// The durable votes by ballot: the decree, and the nodes that voted for it.
    pub(super) votes: BTreeMap<Ballot, (Decree, Vec<NodeId>)>,
    pub(super) decided: Option<Decree>,
}

impl EpochSeen {
    pub(super) fn new(membership: Membership, start: Hlc) -> Self {
        let stream = |coordinator: &NodeId| StreamSeen {
            coordinator: *coordinator,
            issued: Vec::new(),
            final_count: 0,
            believed: start,
        };
        Self {
            streams: membership.coordinators.iter().map(stream).collect(),
            members: Vec::new(),
            membership,
            start,
            watermark: start,
            votes: BTreeMap::new(),
            decided: None,
        }
    }

    pub(super) fn on_node(&mut self, node: NodeId, place: usize) {
        if self.membership.is_member(node) {
            self.members.push(place);
        }
    }

    pub(super) fn majority(&self) -> usize {
        majority(self.membership.members.len())
    }

    pub(super) fn stream_place(&self, coordinator: NodeId) -> Option<usize> {
        let place = self
            .streams
            .binary_search_by_key(&coordinator, |stream| stream.coordinator);
        place.ok()
    }
}

/// How far a node has come in one stream. Numbers count records.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Holding {
    /// In memory, in this run.
    pub(super) held: usize,
    /// On its disk.
    pub(super) durable: usize,
    /// At or below the position up to which the node believes to hold the stream.
    pub(super) received: usize,
    /// At or below the position that the node has said in this run.
    pub(super) said: usize,
    /// The same for all its runs.
    pub(super) said_ever: usize,
    /// The position that it has said in this run.
    pub(super) position: Hlc,
    /// The node has dropped the records up to here, and this was checked.
    pub(super) dropped: Hlc,
}

/// One node's part in one epoch.
#[derive(Clone, Debug)]
pub(super) struct Part {
    /// By coordinator, like the epoch's streams.
    pub(super) holdings: Vec<Holding>,
    /// How many records of each stream were durable when its first vote became durable. The node
    /// may acknowledge no more of them.
    pub(super) fenced_at: Option<Vec<usize>>,
    /// The highest ballot that it has durably promised.
    pub(super) promised: Ballot,
    /// It has restarted in the epoch, and so must issue nothing more in it.
    pub(super) is_resumed: bool,
    /// It has promised to issue nothing in the epoch any more.
    pub(super) has_resigned: bool,
    /// It has acknowledged something in this run.
    pub(super) has_acknowledged: bool,
    /// It was a member in the epoch, and has since deleted its replica. What rested on its records
    /// was checked before that.
    pub(super) is_deleted: bool,
}

impl Part {
    fn new(epoch: &EpochSeen) -> Self {
        Self {
            holdings: vec![Holding::default(); epoch.streams.len()],
            fenced_at: None,
            promised: Ballot::ZERO,
            is_resumed: false,
            has_resigned: false,
            has_acknowledged: false,
            is_deleted: false,
        }
    }
}

/// A node, in all its runs.
#[derive(Clone, Debug)]
pub(super) struct NodeSeen {
    pub(super) id: NodeId,
    /// By epoch, like the observer's epochs.
    pub(super) parts: Vec<Part>,
    /// It has promised to issue nothing at or below this.
    pub(super) promised: Hlc,
    /// The ceiling that is on its disk.
    pub(super) ceiling: Hlc,
    /// Its executor has said that its versions are durable up to here.
    pub(super) flushed: Hlc,
    /// The same for versions that it has lost since.
    pub(super) lost: Hlc,
    /// Whether the driver has made its state differ on purpose.
    pub(super) has_diverged: bool,
    /// It has installed snapshots up to here.
    pub(super) covered: Hlc,
    /// The place of the oldest epoch that it has not forgotten.
    pub(super) first_kept: usize,
    /// It has dropped records for lack of room, in any run.
    pub(super) has_lacked_room: bool,
    /// It also runs from a copy of its disk. The observer does not know what the copy holds.
    pub(super) is_copied: bool,
    /// The highest position that the copy has acknowledged, by epoch and coordinator.
    pub(super) said_by_copy: BTreeMap<(Epoch, NodeId), Hlc>,
    pub(super) run: Run,
}

/// What a node has shown since it started.
#[derive(Clone, Debug, Default)]
pub(super) struct Run {
    /// The place of its epoch.
    pub(super) epoch: usize,
    pub(super) watermark: Hlc,
    pub(super) evaluated: Hlc,
    /// The evaluated and the flushed bound in its last row.
    pub(super) said: (Hlc, Hlc),
    /// How many transactions of the final order its executor has settled.
    pub(super) settled: usize,
    /// How many records are in each of the batches that are out.
    pub(super) batches: VecDeque<usize>,
    /// The transactions that its executor has evaluated before their turn.
    pub(super) ahead: BTreeSet<Timestamp>,
    /// The reads that no unevaluated record can change, according to its executor.
    pub(super) reads_ahead: BTreeSet<RequestId>,
    /// The strict reads that wait. Each has the highest timestamp that had been answered when it
    /// began.
    pub(super) strict_reads: BTreeMap<RequestId, Hlc>,
    /// How many bytes it has dropped for lack of room, as it says.
    pub(super) dropped_for_room: u64,
    /// Its executor has finished a batch in this step.
    pub(super) has_evaluated: bool,
}

impl NodeSeen {
    pub(super) fn new(id: NodeId, epochs: &[EpochSeen]) -> Self {
        Self {
            id,
            parts: epochs.iter().map(Part::new).collect(),
            promised: Hlc::ZERO,
            ceiling: Hlc::ZERO,
            flushed: Hlc::ZERO,
            lost: Hlc::ZERO,
            first_kept: 0,
            has_lacked_room: false,
            is_copied: false,
            said_by_copy: BTreeMap::new(),
            has_diverged: false,
            covered: Hlc::ZERO,
            run: Run::default(),
        }
    }

    /// Whether its disk, or the copy of it, may hold the first `count` records of a stream.
    pub(super) fn may_hold(&self, epoch: usize, stream: usize, count: usize) -> bool {
        self.is_copied || self.parts[epoch].is_deleted || self.parts[epoch].holdings[stream].durable >= count
    }

    pub(super) fn begin_epoch(&mut self, epoch: &EpochSeen) {
        self.parts.push(Part::new(epoch));
    }
}
