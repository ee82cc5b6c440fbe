//! The invariants I-1 to I-14, I-20 to I-30 and I-39, as an observer outside all nodes checks them.
//!
//! A [`Watcher`] is told of every step of every node, of what the disks have really synced, and of
//! crashes and restarts. It believes no node. It keeps its own account of three things: what was
//! issued, what is durable on which disk, and which decrees a majority has voted for. From these
//! facts alone it derives the one final order of transactions. It compares everything that a node
//! shows with this account: what the node takes in, says, evaluates and answers. So it names the
//! first step that breaks an invariant, long before a client could see anything wrong.
//!
//! The work of a step is proportional to what changed in it, not to the history: a pointer follows
//! every bound, and only goes up. Checks that cost more are made with [`Thoroughness::Full`] only.
//! Where an invariant is cheap to assert in the code itself, it is asserted there too, in release
//! builds, and the message names it.
//!
//! The observer does not look at clients. The simulator's checkers judge what clients saw, and know
//! nothing of the inside. The tests are in `tests/invariants/`, with a planted violation of each
//! invariant. The argument behind each one is in `docs/internals/protocol.md`, or in `groups.md`
//! beside it.

mod decrees;
mod groups;
mod observer;
mod order;
pub mod placement;
mod seen;
mod stability;
mod streams;

use std::fmt;

pub use observer::Watching;
use order::Order;
use plimsoll_core::id::{Epoch, NodeId};
use plimsoll_core::time::Hlc;
use plimsoll_protocol::config::Membership;
use plimsoll_protocol::node::Node;
use plimsoll_protocol::node_map::NodeMap;
use plimsoll_protocol::{Effect, Input, LogEntry};
use seen::{EpochSeen, NodeSeen, Run};

/// One rule that every history of a cluster obeys.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Invariant {
    /// I-1: in one epoch, two members at or above `h` in a stream hold the same records of it up to
    /// `h`.
    Prefix,
    /// I-2: a coordinator issues nothing at or below anything it has promised, over restarts too.
    Promise,
    /// I-3: if any node computes `stable(c) >= h`, a majority of the epoch's members durably hold
    /// the stream to `h`.
    Stable,
    /// I-4: a decided cut contains every record at or below any watermark computed in the epoch it
    /// ends.
    Cut,
    /// I-5: two decided decrees of one epoch are equal.
    OneDecree,
    /// I-6: the start of an epoch is above every record, cut and watermark of the one before.
    Order,
    /// I-7: two replicas evaluated to `h` have the same transactions, order, outcomes and versions
    /// up to `h`.
    Agreement,
    /// I-8: a transaction whose outcome was told to any client is in every later history.
    Durability,
    /// I-9: if T1 was answered before T2 was submitted, T1's timestamp is lower.
    RealTime,
    /// I-10: a transaction id has at most one effect, however often and at whichever nodes it is
    /// submitted.
    Once,
    /// I-11: strict reads see everything answered before they began.
    StrictReads,
    /// I-12: watermark, evaluated bound and positions never go back at a node within a run, nor the
    /// evaluated state over a restart below what was flushed.
    Monotone,
    /// I-13: a member that acknowledges in an epoch holds the whole history below its start.
    Complete,
    /// I-14: no record is dropped that some member still needs, unless a snapshot covers it.
    Kept,
    /// I-20: a host issues nothing at or below anything it has promised in any group.
    OneClock,
    /// I-21: a cut of the root group lies at or above every root watermark of its epoch.
    RootCut,
    /// I-22: nothing is evaluated above the root watermark, or outside the tenure of its front.
    Tenure,
    /// I-23: all groups that may be written run a thunk with the same outcome, or none does.
    Verdict,
    /// I-24: a group calls a record present or absent only at or below its bound.
    Present,
    /// I-25: a contribution is a function of the group's records below the timestamp.
    Below,
    /// I-27: an id has at most one effect in all groups, and a void record leaves no outcome.
    OneHome,
    /// I-28: each key has one owner.
    Owner,
    /// I-29: a contribution is kept until a majority of every group has flushed past its record.
    Inputs,
    /// I-30: a read sees all its groups at one timestamp, up to which each is final.
    OneSnapshot,
    /// I-39: a member that has left deletes its replica only when the group can do without it.
    Leaving,
}

impl fmt::Display for Invariant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = match self {
            Self::Prefix => "I-1 prefix",
            Self::Promise => "I-2 promise",
            Self::Stable => "I-3 stable",
            Self::Cut => "I-4 cut",
            Self::OneDecree => "I-5 one decree",
            Self::Order => "I-6 order",
            Self::Agreement => "I-7 agreement",
            Self::Durability => "I-8 durability",
            Self::RealTime => "I-9 real time",
            Self::Once => "I-10 once",
            Self::StrictReads => "I-11 strict reads",
            Self::Monotone => "I-12 monotone",
            Self::Complete => "I-13 complete",
            Self::Kept => "I-14 kept",
            Self::OneClock => "I-20 one clock",
            Self::RootCut => "I-21 root cut",
            Self::Tenure => "I-22 tenure",
            Self::Verdict => "I-23 verdict",
            Self::Present => "I-24 present",
            Self::Below => "I-25 below",
            Self::OneHome => "I-27 one home",
            Self::Owner => "I-28 owner",
            Self::Inputs => "I-29 inputs",
            Self::OneSnapshot => "I-30 one snapshot",
            Self::Leaving => "I-39 leaving",
        };
        f.write_str(name)
    }
}

/// An invariant that the observer found broken.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// Which one.
    pub invariant: Invariant,
    /// The node at whose step this was found. The fault may be in another node.
    pub node: NodeId,
    /// What was seen.
    pub what: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} at {}: {}", self.invariant, self.node, self.what)
    }
}

/// How closely a [`Watcher`] looks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Thoroughness {
    /// The observer checks what a node takes in, says, evaluates and answers. This is all that can
    /// harm another node or a client.
    #[default]
    Cheap,
    /// After every step, it also checks what a node believes of every stream, and the content of
    /// every piece that the node sends or relays.
    Full,
}

/// How many violations are kept. Later ones are most likely consequences of the first.
const VIOLATIONS_KEPT_MAX: usize = 64;

/// What an observer outside all nodes has seen of a cluster so far.
///
/// The driver tells it of everything, in the order in which it happens. It calls
/// [`Watcher::on_input`] before each step of a node, and [`Watcher::on_step`] after it. When a disk
/// has synced, it calls [`Watcher::on_durable`] before it tells the node. It reports crashes and
/// restarts as they come.
#[derive(Clone, Debug)]
pub struct Watcher {
    thoroughness: Thoroughness,
    /// By number, from the first epoch on.
    epochs: Vec<EpochSeen>,
    nodes: Vec<NodeSeen>,
    /// The place of each node in `nodes`.
    places: NodeMap<usize>,
    order: Order,
    found: Found,
    /// The other groups, if this is the observer of a root group.
    groups: Option<Box<groups::Groups>>,
}

/// The violations that were found and are not taken yet.
#[derive(Clone, Debug, Default)]
struct Found {
    violations: Vec<Violation>,
    count: usize,
}

impl Found {
    fn add(&mut self, invariant: Invariant, node: NodeId, what: impl FnOnce() -> String) {
        self.count += 1;
        if self.count <= VIOLATIONS_KEPT_MAX {
            let what = what();
            self.violations.push(Violation { invariant, node, what });
        }
    }
}

impl Watcher {
    /// An observer of a cluster that begins with this membership. It must be there before the first
    /// step of any node.
    pub fn new(genesis: &Membership, thoroughness: Thoroughness) -> Self {
        let mut watcher = Self {
            thoroughness,
            epochs: Vec::new(),
            nodes: Vec::new(),
            places: NodeMap::from_iter([]),
            order: Order::default(),
            found: Found::default(),
            groups: None,
        };
        watcher.begin_epoch(genesis.clone(), Hlc::ZERO);
        watcher
    }

    /// Must be called before a node is given this input.
    #[inline]
    pub fn on_input(&mut self, node: NodeId, input: &Input) {
        match input {
            Input::Receive { .. }
            | Input::Wake
            | Input::Reachable(_)
            | Input::Gone(_)
            | Input::Persisted(_)
            | Input::Declare { .. }
            | Input::Change { .. }
            | Input::ChunkTaken(_)
            | Input::RecordsServed { .. }
            | Input::ChunkServed { .. }
            | Input::Resign => {}
            Input::Restored { .. } => {
                // With groups, a snapshot takes the place of the batches that are out.
                let place = self.place_of(node);
                self.nodes[place].run.batches.clear();
            }
            Input::Flushed(bound) => {
                let place = self.place_of(node);
                self.nodes[place].flushed = self.nodes[place].flushed.max(*bound);
                // A flush lets the node drop records, which must be judged by the members of this
                // moment.
                self.nodes[place].run.has_evaluated = true;
            }
            Input::Submit { transaction, .. } => self.order.on_submit(transaction.id),
            Input::Read { request, mode, .. } => self.on_read(node, *request, *mode),
            Input::Settled { settlements, reads } => {
                self.on_settled(node, settlements);
                self.on_reads_ahead(node, reads);
            }
            Input::Evaluated(evaluated) => self.on_evaluated(node, evaluated),
        }
    }

    /// Must be called after each step of a node, with the effects of the step.
    pub fn on_step(&mut self, node: &Node, effects: &[Effect]) {
        let place = self.place_of(node.id());
        for effect in effects {
            if let Effect::Persist { entries, .. } = effect {
                entries.iter().for_each(|entry| self.on_written(place, entry));
            }
        }
        self.on_bounds(place, node);
        // Every frame of a step carries the same own row.
        let mut is_row_seen = false;
        for effect in effects {
            match effect {
                Effect::Send { messages, .. } => self.on_said(place, messages, &mut is_row_seen),
                Effect::Evaluate(batch) => self.on_batch(place, batch),
                Effect::Read { request, at, .. } => self.on_read_given(place, *request, *at),
                Effect::Reply { request, reply } => self.on_reply(place, *request, reply),
                Effect::Persist { .. }
                | Effect::ServeRecords(_)
                | Effect::ServeChunk { .. }
                | Effect::AddChunk { .. }
                | Effect::Restore { .. }
                | Effect::DiscardChunks
                | Effect::Resigned
                | Effect::Halt { .. }
                | Effect::Quarantine(_) => {}
            }
        }
        if std::mem::take(&mut self.nodes[place].run.has_evaluated) {
            self.on_dropped(place, node);
        }
        if self.thoroughness == Thoroughness::Full {
            self.on_streams(place, node);
        }
    }

    /// Must be called when the disk of a node has synced these entries, which are in the order of
    /// their writing.
    pub fn on_durable(&mut self, node: NodeId, entries: &[LogEntry]) {
        let place = self.place_of(node);
        for entry in entries {
            self.on_synced(place, entry);
            self.on_synced_in_groups(node, entry);
        }
    }

    /// Must be called when a node has stopped. What its disk had not synced is lost, and the
    /// callers that waited for it get no answer.
    pub fn on_crash(&mut self, node: NodeId) {
        self.on_crash_in_groups(node);
        let place = self.place_of(node);
        self.nodes[place].run = Run::default();
    }

    /// Must be called when a node has started again from what its disk holds, before its first
    /// step.
    ///
    /// Everything that the node holds now has survived, so it counts as durable. This includes what
    /// the disk had kept without reporting it as synced.
    pub fn on_restart(&mut self, node: &Node) {
        let place = self.place_of(node.id());
        self.nodes[place].run = Run::default();
        self.on_recovered_decrees(place, node);
        self.on_recovered_streams(place, node);
        self.on_recovered_bounds(place, node);
    }

    /// Must be called when a node has durably installed another replica's versions at this bound,
    /// instead of evaluating everything up to it.
    ///
    /// The node then holds everything at or below the bound, and needs no record of it any more.
    pub fn on_snapshot(&mut self, node: NodeId, bound: Hlc) {
        let place = self.place_of(node);
        let settled = self.order.count_to(bound);
        let seen = &mut self.nodes[place];
        seen.flushed = seen.flushed.max(bound);
        seen.covered = seen.covered.max(bound);
        seen.run.settled = seen.run.settled.max(settled);
        for (epoch, part) in self.epochs.iter().zip(&mut seen.parts) {
            for (stream, holding) in epoch.streams.iter().zip(&mut part.holdings) {
                let count = stream.count_to(bound).min(stream.final_count);
                holding.held = holding.held.max(count);
                holding.durable = holding.durable.max(count);
            }
        }
    }

    /// Must be called when a node that is not running has lost its versions. Its log must still
    /// hold everything from which they came.
    pub fn on_versions_lost(&mut self, node: NodeId) {
        let place = self.place_of(node);
        let seen = &mut self.nodes[place];
        seen.lost = seen.lost.max(std::mem::take(&mut seen.flushed));
        self.in_groups(|watcher| watcher.on_versions_lost(node));
    }

    /// Must be called when the members will never accept this node again. No other node needs to
    /// keep records for it then.
    pub fn on_gone(&mut self, node: NodeId) {
        let place = self.place_of(node);
        self.nodes[place].flushed = Hlc::MAX;
        self.in_groups(|watcher| watcher.on_gone(node));
    }

    /// Must be called when a node also runs from a copy of its disk. The observer is told only
    /// [what the copy acknowledges](Self::on_step_of_copy). The cluster may accept the copy as the
    /// node. This is correct if the copy lacks nothing that another node or a client was told.
    pub fn on_copied(&mut self, node: NodeId) {
        let place = self.place_of(node);
        self.nodes[place].is_copied = true;
        self.in_groups(|watcher| watcher.on_copied(node));
    }

    /// Whether there are violations that were not taken yet.
    #[inline]
    pub fn has_found(&self) -> bool {
        !self.found.violations.is_empty()
    }

    /// Removes and returns the violations that were found, in the order of finding. After the first
    /// 64 violations of a watcher, nothing more is kept.
    pub fn take_violations(&mut self) -> Vec<Violation> {
        std::mem::take(&mut self.found.violations)
    }

    /// The place of `node`. A node that is new to the observer gets the next place.
    fn place_of(&mut self, node: NodeId) -> usize {
        if let Some(place) = self.places.get(&node) {
            return *place;
        }
        let place = self.nodes.len();
        self.places.add(node, place);
        self.nodes.push(NodeSeen::new(node, &self.epochs));
        for epoch in &mut self.epochs {
            epoch.on_node(node, place);
        }
        place
    }

    /// The account of a node that has made a step.
    fn seen(&self, node: NodeId) -> &NodeSeen {
        &self.nodes[self.places[&node]]
    }

    fn begin_epoch(&mut self, membership: Membership, start: Hlc) {
        let mut epoch = EpochSeen::new(membership, start);
        for (node, place) in self.places.iter() {
            epoch.on_node(*node, *place);
        }
        for node in &mut self.nodes {
            node.begin_epoch(&epoch);
        }
        self.epochs.push(epoch);
    }

    /// The place of an epoch that has begun; none for a later one.
    fn epoch_place(&self, epoch: Epoch) -> Option<usize> {
        let place = epoch.number().checked_sub(Epoch::FIRST.number())? as usize;
        (place < self.epochs.len()).then_some(place)
    }
}
