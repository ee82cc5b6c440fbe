//! The result of a run: counters, samples, replica traces, and how it ended.

use std::collections::{BTreeMap, BTreeSet};

use plimsoll::id::{Epoch, NodeId};
use plimsoll::key::Key;
use plimsoll::time::Hlc;
use plimsoll::transaction::Versioned;
use plimsoll_protocol::node::Counters;
use plimsoll_protocol::{Divergence, LogEntry};
use plimsoll_workload::check::{ReplicaTrace, WatermarkSample};

use super::crash::Crash;
use super::event::{EventKind, TraceEntry};
use super::machines::ThreadSummary;
use crate::network::NetworkCounts;

/// Everything that a run returns, except what its clients saw.
#[derive(Clone, Debug)]
pub struct Run {
    /// A hash of all events: equal for the same scenario, seed and code.
    pub trace_hash: u64,
    /// How many events there were.
    pub events: u64,
    /// How many of each kind.
    pub event_counts: Vec<(EventKind, u64)>,
    /// What happened to the frames.
    pub network: NetworkCounts,
    /// For each cut of the scenario, how many frames it has lost.
    pub cut_frames: Vec<u64>,
    /// How many times each kind of fault has happened to a machine.
    pub faults: BTreeMap<&'static str, u64>,
    /// The epochs after the first, in order: when the first node was in it, in virtual
    /// microseconds, and the epoch's start.
    pub epochs: Vec<(u64, Hlc)>,
    /// The nodes that tried to end each epoch.
    pub proposers: BTreeMap<Epoch, BTreeSet<NodeId>>,
    /// The crashes, in the order of time.
    pub crashes: Vec<Crash>,
    /// The messages in these frames.
    pub messages: MessageCounts,
    /// What each node did, by its place.
    pub nodes: Vec<NodeSummary>,
    /// What each thread did; empty without calibrated machines.
    pub threads: Vec<ThreadSummary>,
    /// For each node, how long the busiest link from it carried bytes, in microseconds.
    pub links_busy_us: Vec<u64>,
    /// The watermark of each node, every [`SAMPLE_US`], in the order of time.
    pub watermarks: Vec<WatermarkSample>,
    /// What was on each node's disk, every [`DISK_SAMPLE_US`], in the order of time.
    pub disks: Vec<DiskSample>,
    /// The logs that [`World::keep_logs`](super::World::keep_logs) asked for, by the places of
    /// their nodes; `None` if that moment did not come.
    pub logs: Option<Vec<Vec<LogEntry>>>,
    /// What each replica evaluated and holds.
    pub replicas: Vec<ReplicaTrace>,
    /// How the run ended.
    pub ending: Ending,
    /// Rules that a node broke and the world itself noticed, in the order of time. Empty in a
    /// correct run.
    pub breaches: Vec<Breach>,
    /// The times in which clients waited, and nothing got an outcome.
    pub pauses: Pauses,
    /// The faults that lasted to the end, by the places of their nodes: when each began, and what
    /// it is in words.
    pub lasting_faults: BTreeMap<usize, (u64, String)>,
    /// The last events, oldest first.
    pub last_events: Vec<TraceEntry>,
}

/// Virtual microseconds between two looks at the watermarks.
pub const SAMPLE_US: u64 = 100_000;

/// Virtual microseconds between two looks at the disks.
pub const DISK_SAMPLE_US: u64 = 60_000_000;

/// What a running node had on its disk at one moment, and what it held in memory because it was not
/// flushed. In bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskSample {
    /// When, in virtual microseconds.
    pub time_us: u64,
    /// Which node.
    pub node: NodeId,
    /// Everything on the disk.
    pub disk: u64,
    /// The log's files, spares included.
    pub log: u64,
    /// Keys and values of versions that were not flushed.
    pub unflushed: u64,
}

/// The whole database at the end of a run: what a replica holds, or one replica of each group.
#[derive(Clone, Debug)]
pub struct Content {
    /// The snapshot.
    pub at: Hlc,
    /// Every key with its version.
    pub entries: Vec<(Key, Versioned)>,
}

/// How a run ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Ending {
    /// Everything was answered and every replica reached the same bound.
    Settled {
        /// When, in virtual microseconds.
        at_us: u64,
        /// The bound.
        bound: Hlc,
    },
    /// The limit of the drain passed first: the cluster is not live.
    OutOfTime {
        /// What the run still waited for, in a line each.
        awaited: Vec<String>,
    },
}

/// A rule that a node broke.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Breach {
    /// When, in virtual microseconds.
    pub time_us: u64,
    /// Which node.
    pub node: NodeId,
    /// Which kind of rule.
    pub rule: Rule,
    /// What it did.
    pub what: String,
}

/// The rules that the world itself checks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rule {
    /// Everything that is answered is on the disks of a majority.
    Durability,
    /// A node keeps its engine's contract, and its bounds never go back.
    Conduct,
    /// What a disk has reported durable is there after a crash, and a disk without faults gives no
    /// errors.
    Storage,
    /// The invariants of the protocol, as an observer of all nodes sees them.
    Invariant,
}

/// The content of the frames that were sent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MessageCounts {
    /// Pieces of streams with records.
    pub appends: u64,
    /// The records in them.
    pub records: u64,
    /// Pieces of streams without records.
    pub promises: u64,
    /// Rows.
    pub rows: u64,
    /// Requests for pieces of streams.
    pub fetches: u64,
    /// Messages of the decision on the end of an epoch.
    pub succession: u64,
    /// Contributions to other groups.
    pub contributions: u64,
    /// Contributions that were asked for.
    pub wanted: u64,
    /// Answers that a group does not have a record.
    pub absent: u64,
    /// Answers that a contribution is deleted.
    pub forgotten: u64,
    /// Frames that could not be decoded when they arrived.
    pub undecodable: u64,
    /// Frames that arrived at a node that was not running, or that a flooded node dropped.
    pub unreceived: u64,
}

/// What one node did.
#[derive(Clone, Debug)]
pub struct NodeSummary {
    /// The node.
    pub node: NodeId,
    /// Its region, by its place.
    pub region: usize,
    /// What it counted, in all runs of its process.
    pub counters: Counters,
    /// Whether it is running at the end.
    pub is_running: bool,
    /// Its level at the end; `None` unless it is running.
    pub level: Option<plimsoll_core::thunk::Level>,
    /// How long its protocol processor worked, in microseconds.
    pub protocol_busy_us: u64,
    /// How long its executor's processor worked, in microseconds.
    pub executor_busy_us: u64,
    /// How long its disk worked, in microseconds.
    pub disk_busy_us: u64,
    /// How often it synced.
    pub syncs: u64,
    /// How many bytes it logged.
    pub bytes_logged: u64,
    /// Why it has stopped serving; `None` for a node without a divergence.
    pub divergence: Option<Divergence>,
    /// The transactions among which the divergence happened, in the form in which a real node
    /// writes them into a file; `None` for a node that never differed.
    pub dump: Option<String>,
    /// How far its wall clock was off at the end, in nanoseconds.
    pub clock_offset_ns: i64,
}

/// How far a run has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Progress {
    /// Virtual microseconds.
    pub time_us: u64,
    /// Virtual microseconds at which the load ends.
    pub load_us: u64,
    /// Events so far.
    pub events: u64,
    /// Answers that reached clients so far.
    pub answers: u64,
}

/// The times in which the clients of healthy nodes waited for a group, and it gave no outcome. They
/// are multiples of [`SAMPLE_US`].
#[derive(Clone, Debug, Default)]
pub struct Pauses {
    /// How long each lasted, not counting the time in which it was excused.
    pub lengths_us: Vec<u64>,
    /// For how long any was excused.
    pub excused_us: u64,
}
