//! A process: it steps the nodes of all its groups as one. Without groups that is the root group's.
//!
//! Each group runs the same protocol. The host adds the rules between them,
//! which `docs/internals/groups.md` states and argues. Like a node it is a plain state
//! machine. To its driver it shows one log, one frame for each peer, and one answer for each
//! request.
//!
//! A step lets the nodes take all inputs up to the next wake, which the host asks for at once. So
//! a busy process makes fewer and larger steps, and its peers cannot flood it.
//!
//! At the end of a step the root group's node decides which peers get a
//! frame, and how far groups may evaluate. The other nodes end their steps, and the root group's
//! node ends last, as it writes and sends for all. Tests: `tests/groups/`, and the simulator.

mod changes;
mod exchange;
mod frames;
mod group;
mod held_window;
mod inputs;
mod issuing;
mod limits;
mod pairs;
mod placing;
mod reading;
mod replicas;
mod stops;
mod tasks;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

pub use tasks::{Gathered, HostEffects, HostInput, News, Seen, Task};

use super::config::{Membership, NodeConfig, Profile, Start};
use super::message::{HostMessage, Message};
use super::node::{GroupState, Node, Process};
use super::{Effect, Input, LogEntry, Placement, Recovered, Refusal};
use super::{ReadMode, Trace};
use changes::Changes;
use exchange::Exchange;
use frames::Frames;
use group::Group;
use issuing::Issuing;
use limits::Limits;
pub use limits::Notice;
use pairs::Pairs;
use placing::Placing;
use plimsoll_core::groups::{GroupBug, GroupMap, GroupSet, Layout};
use plimsoll_core::id::TransactionId;
use plimsoll_core::id::{Epoch, GroupId, NodeId};
use plimsoll_core::maps::IntoMap;
use plimsoll_core::record::Trusted;
use plimsoll_core::time::{Hlc, Monotonic, Now, Timestamp};
use reading::Reading;

/// Gossip grows with the square of the fronts, so each further one makes the tick this much longer.
const TICK_PER_PEER: Duration = Duration::from_micros(400);

/// The groups of one process. Its owner keeps the root group's node beside it.
#[derive(Clone, Debug)]
pub struct Host {
    /// The layout with which the cluster began, and the one that follows from the decrees up to
    /// this epoch of the root group.
    first: Arc<Layout>,
    layout: Arc<Layout>,
    followed: Option<Epoch>,
    /// The first one with all late rules so far. No further rule can hold up to the bound.
    mapped: Arc<Layout>,
    mapped_upto: Hlc,
    /// The time constants that the process was given.
    profile: Profile,
    /// Whether the keys are in other groups than the root group.
    pub is_divided: bool,
    /// All groups at a front, and elsewhere those whose member this node is.
    groups: BTreeMap<GroupId, Group>,
    issuing: Issuing,
    reading: Reading,
    exchange: Exchange,
    pairs: Pairs,
    changes: Changes,
    placing: Placing,
    stopped: stops::Stopped,
    /// Whether a majority of the root group has answered this run.
    is_settled_in: bool,
    /// Whether the groups were told to resign, and whether the driver was told that all have.
    resignation: (bool, bool),
    pub limits: Limits,
    pub trusted: Trusted,
    /// When to look next for what was lost, and when to try what is held back.
    look_at: Monotonic,
    release_at: Monotonic,
    /// What the groups send in this step, and the effects of the root group's node.
    frames: Frames,
    of_root: Vec<Effect>,
    /// When the present step began, in which epoch of the root group, and its effects so far.
    begun: Option<(Monotonic, Epoch)>,
    effects: HostEffects,
}

/// What a process finds when it starts again.
#[derive(Clone, Copy, Debug)]
pub struct Restart<'a> {
    /// The content of its log.
    pub recovered: &'a Recovered,
    /// How far the versions are durable, of the root group and of each group that it holds.
    pub flushed: &'a BTreeMap<GroupId, Hlc>,
    /// The time.
    pub now: Monotonic,
}

impl Restart<'_> {
    /// The node of a group, with what the process has found. Without a restart it is a new one.
    pub(crate) fn node(restart: Option<Self>, group: GroupId, config: NodeConfig, first: Membership) -> Node {
        let Some(found) = restart else {
            return Node::new(config, first, Hlc::ZERO);
        };
        let flushed = found.flushed.get(&group).copied().unwrap_or_default();
        Node::recover(config, first, &found.recovered.of(group), flushed, found.now)
    }
}

/// The members and coordinators of a group's first epoch.
pub fn first_membership(layout: &Layout, group: GroupId) -> Membership {
    let (members, fronts) = (layout.members(group).iter().copied(), layout.fronts().iter().copied());
    let first = Membership::new(Epoch::FIRST, members, fronts).expect("a layout has checked its lists");
    let placement = match layout.seating().filter(|_| group == GroupId::ROOT) {
        Some(seating) => Placement::Seated(Arc::clone(seating)),
        None => Placement::Nodes(first.coordinators.clone()),
    };
    Membership { placement, ..first }
}

/// The tick of a process with this profile and layout.
fn tick_of(profile: &Profile, layout: &Layout) -> Duration {
    match layout.is_uniform() {
        true => profile.active_tick,
        false => profile.tick_of_at_least(TICK_PER_PEER * (layout.fronts().len() as u32 - 1)),
    }
}

impl Host {
    /// A host that has just started, and the node of its root group. Without `restart` it has
    /// written and evaluated nothing.
    pub fn new(config: &NodeConfig, layout: Arc<Layout>, restart: Option<Restart<'_>>) -> (Self, Node) {
        let genesis = layout.genesis(config.genesis);
        let profile = Profile {
            active_tick: tick_of(&config.profile, &layout),
            ..config.profile.clone()
        };
        let held = restart.map_or(layout.held_by(config.id), |restart| {
            restart.recovered.held(&layout, config.id)
        });
        // Where members can change, a node that is not in the layout learns to become a front.
        let is_front = layout.fronts().contains(&config.id) || layout.seating().is_some();
        let node = |group, start, peers: Vec<NodeId>| {
            let mut config = config.clone();
            (config.genesis, config.start, config.profile) = (genesis, start, profile.clone());
            let mut node = Restart::node(restart, group, config, first_membership(&layout, group));
            node.join_host(group, peers, held.contains(group) || group == GroupId::ROOT && is_front);
            node.state.replica.stops.deadly = restart.map_or(Vec::new(), |found| found.recovered.deadly().to_vec());
            node
        };
        let peers = |group| [layout.members(group), layout.fronts()].concat();
        let all = layout.map().all().iter();
        let joined = all.filter(|group| is_front || held.contains(*group));
        let mut root = node(GroupId::ROOT, config.start, joined.clone().flat_map(peers).collect());
        if !layout.is_planted(GroupBug::RootForgets) {
            root.keep_promises();
        }
        let groups = joined
            .map(|id| (id, Group::new(id, node(id, Start::AtOnce, peers(id)))))
            .into_map();
        let mut host = Self {
            is_divided: true,
            groups,
            ..Self::of_root(config, layout, restart)
        };
        host.follow_layout(&mut root, Monotonic(0));
        (host, root)
    }

    /// The same for a cluster whose root group has all keys.
    pub fn undivided(config: NodeConfig, first: Membership, restart: Option<Restart<'_>>) -> (Self, Node) {
        let layout = GroupMap::new(1, []).and_then(|map| Layout::new(map, |_| vec![config.id]));
        let host = Self::of_root(&config, Arc::new(layout.expect("one node may hold one group")), restart);
        (host, Restart::node(restart, GroupId::ROOT, config, first))
    }

    fn of_root(config: &NodeConfig, layout: Arc<Layout>, restart: Option<Restart<'_>>) -> Self {
        Self {
            first: Arc::clone(&layout),
            mapped: Arc::clone(&layout),
            mapped_upto: layout.seating().map_or(Hlc::MAX, |_| Hlc::ZERO),
            layout,
            followed: None,
            placing: Placing::default(),
            profile: config.profile.clone(),
            changes: Changes::default(),
            stopped: stops::Stopped::default(),
            groups: BTreeMap::new(),
            is_divided: false,
            issuing: Issuing::default(),
            reading: Reading::above(restart.map_or(Hlc::ZERO, |restart| restart.recovered.ceiling())),
            exchange: Exchange::default(),
            pairs: Pairs::recover(restart.map_or(&[], |restart| restart.recovered.mismatches())),
            is_settled_in: false,
            resignation: (false, false),
            limits: Limits::NONE,
            trusted: Trusted::default(),
            look_at: Monotonic(0),
            release_at: Monotonic(0),
            frames: Frames::default(),
            of_root: Vec::new(),
            begun: None,
            effects: HostEffects::default(),
        }
    }

    /// The only entrance, see [`Node::step`]. It adds to `out` only at an [`Input::Wake`], and
    /// `out` must be empty then. `observe` is for checkers.
    pub fn step(
        &mut self,
        root: &mut Node,
        raw: Now,
        input: HostInput,
        out: &mut HostEffects,
        observe: &mut dyn FnMut(Seen<'_>),
    ) {
        let ends = matches!(input, HostInput::Node(Input::Wake));
        self.take(root, raw, input, ends.then_some(out), observe);
    }

    /// Takes an input, and ends the step if it gets `out`.
    pub fn take(
        &mut self,
        root: &mut Node,
        raw: Now,
        mut input: HostInput,
        out: Option<&mut HostEffects>,
        observe: &mut dyn FnMut(Seen<'_>),
    ) {
        if let HostInput::News(news) = &mut input {
            for (group, one) in news.iter() {
                self.exchange.on_news(*group, one);
                if matches!(one, News::Missing(_)) && !self.groups[group].holds() {
                    tracing::debug!(%group, "a replica that was given up has said what it misses");
                }
            }
            // The worker goes on with a replica until it is told to delete it.
            news.retain(|(group, news)| self.groups[group].holds() || *news == News::Deleted);
        }
        observe(Seen::HostInput(root.id(), &input));
        if self.begun.is_none_or(|(since, _)| since != raw.monotonic) {
            root.state.note_step(&mut root.process, raw.monotonic);
        }
        let (_, epoch) = *self.begun.get_or_insert((raw.monotonic, root.membership().epoch));
        let mut effects = std::mem::take(&mut self.effects);
        let mut step = Step {
            host: self,
            root,
            raw,
            now: raw,
            out: &mut effects,
            observe,
        };
        step.keep_time();
        match input {
            HostInput::Node(input) => step.on_input(input),
            HostInput::Inquire {
                group,
                request,
                attempt,
                question,
            } => step.inquire((group, attempt), request, question),
            HostInput::Gather { request, at, query } => {
                step.try_to(request, |step| step.on_read(request, ReadMode::At(at), query, true))
            }
            HostInput::Resume(groups) => step.resume(groups),
            HostInput::News(news) => news.into_iter().for_each(|(group, news)| step.on_news(group, news)),
        }
        if let Some(out) = out {
            step.end();
            if step.root.membership().epoch > epoch {
                step.on_root_epoch();
            }
            assert_eq!(
                *out,
                HostEffects::default(),
                "the effects of the last step are carried out"
            );
            std::mem::swap(out, &mut effects);
            self.begun = None;
            observe(Seen::HostStep(root.id(), out));
        }
        self.effects = effects;
    }

    /// Whether inputs were taken whose effects wait for the next wake.
    pub fn is_in_step(&self) -> bool {
        self.begun.is_some()
    }

    /// When the next [`Input::Wake`] is due; [`Monotonic::NEVER`] if nothing is.
    pub fn wake_at(&self, root: &Node) -> Monotonic {
        if let Some((since, _)) = self.begun {
            return since;
        }
        if !self.is_divided {
            return root.wake_at();
        }
        let (front, holds_back) = (&root.state.front, !root.state.front.held_back.is_empty());
        let is_evaluating = |group: &Group| group.node.handed() > Some(group.node.evaluated());
        let is_idle = front.submissions.is_empty() && self.reading.placed.is_empty() && self.changes.is_idle();
        let is_idle = is_idle && self.placing.is_idle();
        let waits = !is_idle || !self.limits.noticed.is_empty() || self.groups.values().any(is_evaluating);
        let own = [
            waits.then_some(self.look_at),
            holds_back.then_some(self.release_at),
            self.frames.wake_at(),
        ];
        let of_groups = self.groups.values().map(|group| group.wake_at);
        of_groups
            .chain(own.into_iter().flatten())
            .fold(root.wake_at(), Monotonic::min)
    }

    /// The keys of all groups, and their members as far as this host knows.
    pub fn layout(&self) -> &Arc<Layout> {
        &self.layout
    }

    /// The nodes of the groups that own keys and in which this host has a part, ascending.
    pub fn nodes(&self) -> impl Iterator<Item = (GroupId, &Node)> {
        self.groups.iter().map(|(id, group)| (*id, &group.node))
    }

    /// The same behind the root group's node.
    pub fn all<'a>(&'a self, root: &'a Node) -> impl Iterator<Item = (GroupId, &'a Node)> {
        std::iter::once((GroupId::ROOT, root)).chain(self.nodes())
    }

    /// Whether transactions over `group` are taken here, as far as its progress goes.
    pub fn is_available(&self, group: GroupId, root: &Node, now: Monotonic) -> bool {
        self.groups
            .get(&group)
            .is_some_and(|group| group.check_available(root, now).is_ok())
    }

    /// How far all of these groups have evaluated, as far as this front knows.
    pub fn evaluated(&self, groups: GroupSet) -> Option<Hlc> {
        groups.iter().map(|group| self.groups[&group].evaluated()).min()
    }

    /// Whether a replica here serves `group`, and has applied every record up to `at`. A peer's
    /// snapshot may have taken it beyond the maps that this host knows.
    pub fn has_applied(&self, group: GroupId, at: Hlc) -> bool {
        let node = &self.groups[&group].node;
        node.is_member() && node.readable() >= Some(at) && at <= self.mapped_upto
    }

    /// Whether a replica here serves `group`, and has been handed every record up to `at`.
    pub fn has_handed(&self, group: GroupId, at: Hlc) -> bool {
        self.has_applied(group, Hlc::ZERO) && self.groups[&group].node.handed() >= Some(at)
    }

    /// How many transactions this front has issued in `group`, and how many of them in others too.
    pub fn issued_in(&self, group: GroupId) -> (u64, u64) {
        self.groups[&group].issued
    }

    /// The pairs of groups over which transactions are refused, because their results differ.
    pub fn differing(&self) -> impl Iterator<Item = [GroupId; 2]> {
        self.pairs.differing()
    }

    /// Up to where any key may be read here without a message, see `Node::readable`.
    pub fn readable(&self, root: &Node) -> Option<Hlc> {
        let of_root = root.readable().filter(|_| self.layout.is_uniform())?;
        let bound = |(_, node): (_, &Node)| node.quarantine().is_none().then(|| node.evaluated());
        self.nodes().map(bound).min().unwrap_or(Some(of_root))
    }

    /// Checks that every replica here may answer for what it has evaluated.
    pub fn check_answers(&self, now: Monotonic) -> Result<(), Refusal> {
        self.nodes()
            .filter(|(_, node)| node.is_member())
            .try_for_each(|(_, node)| node.check_answers(now))
    }

    /// [`Node::log_floor`] and [`Node::restate`] for the log that all groups share.
    pub fn restate(&self, root: &Node) -> (Hlc, Vec<LogEntry>) {
        assert!(
            !self.is_in_step(),
            "what is restated must follow the entries of the step"
        );
        let mut entries = root.restate();
        entries.extend(self.pairs.restate().chain(self.restate_replicas(root)));
        for group in self.groups.values() {
            entries.extend(group.node.restate().into_iter().filter_map(|entry| group.logged(entry)));
        }
        (self.log_floor(root), entries)
    }

    /// [`Node::log_floor`] for the log that all groups share.
    pub fn log_floor(&self, root: &Node) -> Hlc {
        let held = self.all(root).filter(|(_, node)| node.logs_records());
        held.map(|(_, node)| node.log_floor()).min().unwrap_or_default()
    }

    /// No group needs a contribution or a result at or below this bound from another one (I-29).
    pub fn needed_above(&self, now: Monotonic) -> Hlc {
        let needed = self.groups.values().map(|group| group.needs_above(now));
        needed.fold(Hlc::MAX, Hlc::min)
    }

    /// Plants a bug in the node of every group that owns keys. Never use it in production.
    pub fn plant(&mut self, bug: super::Bug) {
        self.groups.values_mut().for_each(|group| group.node.plant(bug));
    }

    /// Notes which replicas here have applied a switch.
    pub fn note_switched(&mut self, root: &mut Node, has_switched: impl Fn(GroupId) -> bool) {
        root.note_switched(has_switched(GroupId::ROOT));
        for (id, group) in &mut self.groups {
            group.node.note_switched(has_switched(*id));
        }
    }

    /// See `Node::note_damage`.
    pub fn note_damage(&mut self, root: &mut Node, group: GroupId) {
        match group {
            GroupId::ROOT => root.note_damage(),
            _ => self.group_mut(group).node.note_damage(),
        }
    }

    /// Removes and returns the traces of the transactions that this front has answered.
    pub fn take_traces(&mut self) -> impl Iterator<Item = (TransactionId, Trace)> {
        self.groups.values_mut().flat_map(|group| group.node.take_traces())
    }

    /// Removes and returns the prices of the costly ones among them, ascending.
    pub fn take_prices(&mut self) -> Vec<(Timestamp, u64)> {
        self.issuing.prices.sort_unstable();
        std::mem::take(&mut self.issuing.prices)
    }

    /// Whether the process has a replica of this group.
    pub fn holds(&self, group: GroupId) -> bool {
        self.groups[&group].holds()
    }

    fn group_mut(&mut self, group: GroupId) -> &mut Group {
        self.groups.get_mut(&group).expect("the host has a part in the group")
    }
}

/// A host in the middle of a step.
struct Step<'a> {
    host: &'a mut Host,
    root: &'a mut Node,
    /// What the machine's clocks show, and the cluster's time.
    raw: Now,
    now: Now,
    out: &'a mut HostEffects,
    observe: &'a mut dyn FnMut(Seen<'_>),
}

impl Step<'_> {
    fn with<T>(&mut self, group: GroupId, act: impl FnOnce(&mut GroupState, &mut Process, &mut Vec<Effect>) -> T) -> T {
        self.host.group_mut(group).with(self.root, self.raw, act)
    }

    fn keep_time(&mut self) {
        self.now = self.root.state.keep_time(&mut self.root.process, self.raw);
        let now = self.now.monotonic;
        let was_settled_in = std::mem::replace(&mut self.host.is_settled_in, self.root.is_settled_in(now));
        if self.host.is_settled_in && !was_settled_in {
            for group in self.host.groups.values_mut() {
                group.with(self.root, self.raw, |state, process, _| {
                    state.on_time_known(process, now)
                });
            }
        }
    }

    fn on_time(&mut self) {
        let now = self.now.monotonic;
        if now >= self.host.look_at {
            self.host.look_at = now.plus(self.root.profile().retransmit_min);
            self.poll_issued();
            self.poll_garbage();
            self.look_at_evaluation();
            self.look_at_reads();
            self.look_at_pairs();
            self.look_at_changes();
            self.look_at_placing();
            self.look_at_learners();
            self.look_at_stops();
            self.look_at_limits();
        }
        if now >= self.host.release_at {
            self.host.release_at = now.plus(self.root.profile().active_tick);
            self.release_held_back();
        }
        if self.root.state.front.is_done() && !std::mem::replace(&mut self.host.resignation.0, true) {
            self.take_in_groups(&Input::Resign);
        }
    }

    fn end(&mut self) {
        if self.host.is_divided {
            self.end_all();
        } else {
            let Node { state, process } = self.root;
            state.proceed(process, self.now, &mut self.host.of_root);
            state.promise_if_due(process, self.now);
            self.end_root();
        }
        let have_resigned = self.host.all(self.root).all(|(_, node)| node.state.front.has_resigned);
        if have_resigned && !std::mem::replace(&mut self.host.resignation.1, true) {
            self.out.effects.push(Effect::Resigned);
        }
    }

    fn end_all(&mut self) {
        self.on_time();
        let state = &mut self.root.state;
        state.proceed(&mut self.root.process, self.now, &mut self.host.of_root);
        self.host.follow_layout(self.root, self.now.monotonic);
        let peers = self.root.lead(self.now);
        self.host.mapped_upto = self.host.mapped_upto.max(self.root.watermark());
        self.end_groups(&peers);
        self.tend_replicas();
        self.root.state.replica.stops.all = self.host.stops(self.root);
        let blocked = self.host.nodes().find_map(|(_, node)| node.blocked_by());
        self.root.process.declarations.on_blocked(blocked);
        self.end_root();
        // Messages of the host to itself arrive at once.
        while let Some(messages) = self.host.frames.take(self.root.id()) {
            for message in messages {
                let Message::Host(message) = message else {
                    unreachable!("no node sends to itself")
                };
                self.on_message(self.root.id(), message);
            }
        }
        self.release_reads();
        let awaited = self.host.nodes().filter_map(|(_, node)| node.awaited_watermark());
        let final_upto = awaited.fold(self.root.watermark(), Hlc::min);
        let Node { state, process } = self.root;
        state.end_round(process, final_upto, self.now.monotonic);
        let frames = &mut self.host.frames;
        frames.send(self.root, (self.raw, self.now), &mut self.out.effects);
    }

    /// Ends the steps of the groups that have something to do. `peers` get a frame now.
    fn end_groups(&mut self, peers: &[NodeId]) {
        let (clocks, now) = ((self.raw, self.now), self.now.monotonic);
        let (layout, reading, frames) = (&self.host.layout, &mut self.host.reading, &mut self.host.frames);
        let is_rootless = layout.is_planted(GroupBug::NoRootWatermark);
        let ignores_tenure = is_rootless || layout.is_planted(GroupBug::RootCutIgnored);
        let limit = if is_rootless {
            Hlc::MAX
        } else {
            self.root.limit_of_groups()
        };
        for group in self.host.groups.values_mut() {
            // A replica has records of one map at a time, because their dependencies follow from
            // it.
            let change = layout.next_change_above(group.node.evaluated());
            let limit = change
                .filter(|_| group.holds())
                .map_or(limit, |change| change.min(limit));
            let has_skip = group.node.follow_skips(self.root);
            if !has_skip && !group.is_stepping && now < group.wake_at && !group.node.is_moved_by(limit, peers, now) {
                continue;
            }
            // Where every node holds all groups, snapshots lag with the slowest one.
            if !layout.is_uniform() {
                group.node.rest_beside(self.root);
            }
            // Otherwise the group would remove the front before clients could see the planted bug.
            let seated = match is_rootless {
                true => layout.fronts(),
                false => &self.root.membership().coordinators[..],
            };
            group.node.follow(limit, seated, now);
            group.wake_at = group.with(self.root, self.raw, |state, process, effects| {
                state.ride(process, clocks, peers, effects);
                state.wake_at(process)
            });
            group.is_stepping = false;
            group.chase(self.root, now);
            reading.has_news |= std::mem::replace(&mut group.reached, group.node.evaluated()) < group.reached;
            for hlc in group.node.state.front.void.drain(..) {
                self.root.state.front.take_back(hlc);
            }
            let mut effects = std::mem::take(&mut group.effects);
            (self.observe)(Seen::Step(group.id, &group.node, &effects));
            for effect in effects.drain(..) {
                match effect {
                    Effect::Send { to, mut messages } => {
                        if layout.learners(group.id).all(|learner| learner != to) {
                            group.thin_out(to, &mut messages, now);
                        }
                        if !messages.is_empty() {
                            frames.add_group(to, group.id, messages);
                        }
                        if let Some(epoch) = group.node.stranded_in()
                            && group.node.membership().is_member(to)
                        {
                            frames.add(to, HostMessage::Stranded { group: group.id, epoch }, 0);
                        }
                    }
                    Effect::Persist { mark, entries } => {
                        group.unsynced = Some(mark);
                        for entry in entries.into_iter().filter_map(|entry| group.logged(entry)) {
                            self.root.write(entry);
                        }
                    }
                    Effect::Evaluate(batch) => {
                        assert!(batch.upto <= limit, "I-22: {} is evaluated above {limit}", batch.upto);
                        let void = batch.records.iter().filter(|(at, record)| {
                            !self.root.is_in_tenure(*at) && !ignores_tenure
                                || layout.voids(at.hlc, self.root.seating_at(at.hlc), &record.transaction)
                        });
                        let void = void.map(|(at, _)| *at).collect();
                        self.out.tasks.push((group.id, Task::Evaluate { batch, void }));
                    }
                    Effect::Halt { why } => self.out.effects.push(Effect::Halt {
                        why: format!("in {}: {why}", group.id),
                    }),
                    Effect::Resigned => {}
                    effect => self.out.tasks.push((group.id, Task::Node(effect))),
                }
            }
            group.effects = effects;
        }
    }

    fn end_root(&mut self) {
        let mut effects = std::mem::take(&mut self.host.of_root);
        let state = &mut self.root.state;
        state.end_step(&mut self.root.process, self.raw, self.now, &mut effects);
        (self.observe)(Seen::Step(GroupId::ROOT, self.root, &effects));
        for effect in effects.drain(..) {
            match effect {
                Effect::Read { request, at, query } if self.host.is_divided => {
                    self.on_placed((at, request), query, false)
                }
                Effect::Reply { request, ref reply }
                    if self.host.changes.holds_back(request, reply, self.now.monotonic) => {}

                Effect::Resigned => {}
                effect => self.out.effects.push(effect),
            }
        }
        self.host.of_root = effects;
    }
}
