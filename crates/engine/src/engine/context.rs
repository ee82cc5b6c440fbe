//! What every part of the engine may see of its process, and ask of it.

use std::collections::BTreeSet;
use std::sync::Arc;

use xxhash_rust::xxh3::xxh3_128;

use super::call::Answer;
use super::messages::Effect;
use super::observer::Observer;
use super::peer::{DeployMessage, Envelope, Frame, PeerMessage, SwitchTime};
use super::state::damage::Damage;
use super::state::findings::{Applied, Findings};
use super::state::pipeline::Pipeline;
use crate::executor::Journal;
use crate::legacy::frames::Format;
use crate::legacy::origin::Origin;
use plimsoll_core::id::{GroupId, NodeId, RequestId, TransactionId};
use plimsoll_core::record::Route;
use plimsoll_core::thunk::build::{Active, Build};
use plimsoll_core::thunk::{Level, Registry};
use plimsoll_core::time::{Hlc, Monotonic, Now, Timestamp};
use plimsoll_core::transaction::Transaction;
use plimsoll_protocol::host::{Host, HostInput, News};
use plimsoll_protocol::message::Message;
use plimsoll_protocol::node::{Node, PeerHealth};

/// The protocol's state, and the facts about the process that several parts rely on.
#[derive(Debug)]
pub(crate) struct Context {
    pub(crate) host: Host,
    /// The node of the root group.
    pub(crate) root: Node,
    /// Inputs that the host gets after the present one, within the same step of the engine.
    pub(crate) inputs: Vec<HostInput>,
    pub(crate) registry: Arc<Registry>,
    pub(crate) pipeline: Arc<Pipeline>,
    pub(crate) findings: Arc<Findings>,
    /// The worker's last word on switches, awaited results and restores.
    pub(crate) applied: Applied,
    /// The last switch that was applied here, or that a peer has announced.
    pub(crate) active: Option<Arc<Active>>,
    /// The latest switch whose time a peer has told.
    pub(crate) told_switch: Option<SwitchTime>,
    pub(crate) start: Start,
    pub(crate) origin: Origin,
    /// The members that have sent nothing since this start, or since they were last found silent.
    pub(crate) unheard: BTreeSet<NodeId>,
    /// The number of the last request to the host.
    requests: u64,
}

/// How this process started.
#[derive(Debug)]
pub(crate) struct Start {
    pub(crate) at: Monotonic,
    /// The highest record that it found in its log.
    pub(crate) highest_record: Hlc,
    /// Whether it was the only member.
    pub(crate) is_alone: bool,
    /// Whether the process before it may have lost its last results.
    pub(crate) has_doubt: bool,
    /// Whether earlier processes have left records that this one must not evaluate.
    pub(crate) has_stops: bool,
    /// Whether the process before it ended while it knew that it was suspended as a coordinator.
    pub(crate) was_suspended: bool,
}

/// The arguments of one step of the engine.
pub(crate) struct Step<'a, C> {
    pub(crate) now: Now,
    pub(crate) observer: &'a mut dyn Observer,
    pub(crate) effects: &'a mut Vec<Effect<C>>,
}

impl<C> Step<'_, C> {
    pub(crate) fn emit(&mut self, effect: impl Into<Option<Effect<C>>>) {
        if let Some(effect) = effect.into() {
            self.effects.push(effect);
        }
    }

    pub(crate) fn answer(&mut self, caller: C, answer: Answer) {
        self.effects.push(Effect::Answer(caller, answer));
    }
}

impl Context {
    pub(crate) fn new(host: Host, root: Node, origin: Origin, at: Monotonic, highest_record: Hlc) -> Self {
        Self {
            start: Start {
                at,
                highest_record,
                is_alone: root.all_members() == [root.id()],
                has_doubt: false,
                has_stops: false,
                was_suspended: root.is_suspended(),
            },
            origin,
            unheard: root
                .all_members()
                .into_iter()
                .filter(|member| *member != root.id())
                .collect(),
            host,
            root,
            inputs: Vec::new(),
            registry: Arc::default(),
            pipeline: Arc::default(),
            findings: Arc::default(),
            applied: Applied::default(),
            active: None,
            told_switch: None,
            requests: 0,
        }
    }

    pub(crate) fn id(&self) -> NodeId {
        self.root.id()
    }

    /// The nodes of all groups, from that of the root group on.
    pub(crate) fn nodes(&self) -> impl Iterator<Item = (GroupId, &Node)> {
        self.host.all(&self.root)
    }

    /// The nodes of the groups that own keys.
    pub(crate) fn owners(&self) -> impl Iterator<Item = (GroupId, &Node)> {
        self.nodes().skip(self.host.is_divided.into())
    }

    /// The node of a group in which this process is known to take part.
    pub(crate) fn node_of(&self, group: GroupId) -> &Node {
        let found = self.nodes().find(|(of, _)| *of == group);
        found.expect("the worker and the host have the same groups").1
    }

    /// The node of a group, if this process has a replica of it that is not quarantined.
    pub(crate) fn holder(&self, group: GroupId) -> Option<&Node> {
        let (_, node) = self.nodes().find(|(of, _)| *of == group)?;
        Some(node).filter(|node| node.logs_records() && node.quarantine().is_none())
    }

    /// The level of the cluster, as far as this process has evaluated.
    pub(crate) fn level(&self) -> Level {
        self.findings.level()
    }

    pub(crate) fn active_build(&self) -> Option<Build> {
        self.active.as_ref().map(|active| active.build)
    }

    /// How many switches this node knows of.
    pub(crate) fn switches(&self) -> u32 {
        self.active.as_ref().map_or(0, |active| active.switches)
    }

    /// When this process started, in the cluster's time.
    pub(crate) fn started(&self, now: Now) -> Hlc {
        let uptime_ms = now.monotonic.since(self.start.at).as_millis() as u64;
        Hlc::from_unix_millis(self.root.time(now).unix_millis().saturating_sub(uptime_ms))
    }

    /// Whether a node runs another build than the active one.
    pub(crate) fn follows(&self, node: NodeId) -> bool {
        self.root.follows(node, self.active_build())
    }

    /// The verdict on a node's health. It decides when to propose and whom new records
    /// trust, but never whose consent a voiding needs.
    pub(crate) fn health(&self, node: NodeId, now: Monotonic) -> PeerHealth {
        if self.unheard.contains(&node) {
            // The protocol gives a dead node the benefit of the doubt after each start and idle
            // time, but a record that trusted it could never be voided.
            return PeerHealth::Absent;
        }
        self.root.health(node, now)
    }

    /// Whether `node` has its turn before this one, where several would propose the same. Healthy
    /// nodes go in the order of their ids, and a sick one after all of them.
    pub(crate) fn goes_first(&self, node: NodeId, now: Monotonic) -> bool {
        self.health(node, now).is_healthy() && (node < self.id() || !self.health(self.id(), now).is_healthy())
    }

    pub(crate) fn note_silent_members(&mut self, now: Monotonic) {
        let members = self.root.all_members().into_iter();
        self.unheard = members.filter(|member| !self.health(*member, now).is_heard()).collect();
    }

    /// Those of `nodes` that have `build`, and can evaluate.
    pub(crate) fn running(&self, build: Build, nodes: &[NodeId], now: Monotonic) -> impl Iterator<Item = NodeId> {
        let runs =
            move |node: &NodeId| self.root.build_of(*node) == Some(build) && self.health(*node, now).is_healthy();
        nodes.iter().copied().filter(runs)
    }

    /// Whether every group has a member that is [running](Self::running) `build`.
    pub(crate) fn can_serve(&self, build: Build, now: Monotonic) -> bool {
        self.owners()
            .all(|(_, node)| self.running(build, &node.membership().members, now).next().is_some())
    }

    /// The members of all groups that this node hears, and itself.
    pub(crate) fn live_members(&self, now: Monotonic) -> Vec<NodeId> {
        let mut members = self.root.all_members();
        members.retain(|member| self.health(*member, now).is_heard());
        members
    }

    /// The transaction of a record that some group here has yet to evaluate.
    pub(crate) fn transaction_at(&self, at: Timestamp) -> Option<&Transaction> {
        self.owners().find_map(|(_, node)| node.transaction_at(at))
    }

    /// Whether this process has a replica of the group, and that runs the transaction's thunk.
    pub(crate) fn runs_in(&self, group: GroupId, at: Timestamp, transaction: &Transaction) -> bool {
        let map = self.host.layout().at(at.hlc).map();
        !self.host.is_divided || self.host.holds(group) && Route::runners(transaction, map).contains(group)
    }

    pub(crate) fn journal(&self) -> &Journal {
        self.pipeline.journal()
    }

    pub(crate) fn damage(&self) -> &Damage {
        &self.pipeline.damage
    }

    pub(crate) fn next_request(&mut self) -> RequestId {
        self.requests += 1;
        RequestId(self.requests)
    }

    /// An id at the cluster's present time, for a transaction of the engine's own.
    pub(crate) fn own_id(&self, seed: &[u8], now: Now) -> TransactionId {
        id_from_seed(seed, self.root.time(now).unix_millis())
    }

    /// Sends a message to the engine of a peer, unless the node does not trust that peer.
    pub(crate) fn send<C>(&self, to: NodeId, message: impl Into<PeerMessage>, now: Now, effects: &mut Vec<Effect<C>>) {
        let envelope = Some(Box::new(Envelope {
            incarnation: self.root.run(),
            message: message.into(),
        }));
        self.send_frame(to, |frame| frame.envelope = envelope, now, effects);
    }

    /// Sends a message to each of these members except this one.
    pub(crate) fn tell<C>(&self, members: &[NodeId], message: DeployMessage, now: Now, effects: &mut Vec<Effect<C>>) {
        for member in members.iter().filter(|member| **member != self.id()) {
            self.send(*member, message, now, effects);
        }
    }

    /// Tells the fronts what the replicas here lack.
    pub(crate) fn send_notices<C>(&mut self, now: Now, effects: &mut Vec<Effect<C>>) {
        while let Some((to, notices)) = self.host.limits.to_send.pop_first() {
            self.send_frame(to, |frame| frame.notices = notices, now, effects);
        }
    }

    /// A frame of these messages, in the format that the cluster's level allows.
    pub(crate) fn frame(&self, messages: Vec<Message>) -> Frame {
        Frame {
            messages,
            envelope: None,
            notices: Vec::new(),
            format: self.frame_format(),
        }
    }

    pub(crate) fn frame_format(&self) -> Format {
        Format::at(self.level(), self.id())
    }

    fn send_frame<C>(&self, to: NodeId, fill: impl FnOnce(&mut Frame), now: Now, effects: &mut Vec<Effect<C>>) {
        if self.root.trusts(to) {
            let mut frame = self.frame(Vec::from_iter(self.root.introduction(to, now)));
            fill(&mut frame);
            effects.push(Effect::Send { to, frame });
        }
    }

    /// Gives the node of a group an input, within the present step of the engine.
    pub(crate) fn tell_node(&mut self, group: GroupId, input: plimsoll_protocol::Input) {
        self.inputs.push(match group {
            GroupId::ROOT => HostInput::Node(input),
            _ => HostInput::News(vec![(group, News::Node(input))]),
        });
    }

    /// Makes a replica that cannot evaluate the record at `at` continue from a peer's snapshot.
    pub(crate) fn skip_by_snapshot(&mut self, group: GroupId, at: Timestamp) {
        match group {
            GroupId::ROOT => self.root.leap_over(at.hlc),
            _ => self.inputs.push(HostInput::News(vec![(group, News::Forgotten(at))])),
        }
    }
}

/// A transaction id whose random part follows from `seed`, since the core has no entropy.
pub(crate) fn id_from_seed(seed: &[u8], unix_millis: u64) -> TransactionId {
    let [random @ .., _, _, _, _, _, _] = xxh3_128(seed).to_le_bytes();
    TransactionId::from_parts(unix_millis, random)
}
