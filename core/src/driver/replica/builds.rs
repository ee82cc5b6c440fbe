//! Which build a driver takes for the active one: it marks calls, switches, and reports.
//!
//! All of this is advice. A wrong mark makes a call void, and a switch checks the one before it.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bincode::{Decode, Encode};

use super::callers::Waiting;
use super::jobs::id_of_bytes;
use super::{Driver, Effect};
use crate::driver::call::{Call, Caller};
use crate::driver::code::Applied;
use crate::driver::inquiry::encoded;
use crate::executor::content_of;
use crate::id::{GroupId, NodeId};
use crate::names::tracing;
use crate::protocol::host::HostInput;
use crate::protocol::node::{Node, Standing};
use crate::protocol::{Doubt, Input, Refusal, Reply};
use crate::quorum::majority;
use crate::thunk::build::{self, Active, Build, Marked};
use crate::thunk::job::MAINTENANCE_PREFIX;
use crate::thunk::stamp::stamp;
use crate::thunk::{Level, is_of_program};
use crate::time::{Hlc, Monotonic, Now};
use crate::transaction::{Abort, Footprint, Outcome, Settlement, Transaction};

pub(super) const LOOK_EVERY: Duration = Duration::from_millis(20);
/// How much later each further node of a build tries to switch.
const STAGGER: Duration = Duration::from_millis(300);
/// The rows that stand in the way of a switch may be corrected.
const REFUSED_FOR: Duration = Duration::from_secs(2);

/// What a node knows of the builds in its cluster.
#[derive(Clone, Debug, Default, Encode, Decode)]
pub struct Rollout {
    /// Its own build.
    pub own: Option<Build>,
    /// `None` before the first switch.
    pub active: Option<Arc<Active>>,
    /// What each member has declared last.
    pub members: BTreeMap<NodeId, Option<Build>>,
    /// The fewest members of the active build that run in any group.
    pub evaluators: usize,
    /// Whether in some group no majority has the active build, running or not.
    pub is_minority: bool,
    /// How many records of each thunk that it has issued needed wider claims.
    pub misses: BTreeMap<String, u64>,
}

#[derive(Debug, Default)]
pub(super) struct Builds {
    pub(super) applied: Applied,
    /// The last switch that was applied here, or of which a peer has told.
    pub(super) active: Option<Arc<Active>>,
    /// Whether calls are marked before the first switch. In an upgraded cluster they are not, since
    /// a node that has yet to learn of the level would repeat an id with another content.
    marks_from_start: bool,
    /// How many switches this node has declared as applied.
    declared: u32,
    look_at: Monotonic,
    /// When to submit the switch to this build; `None` unless one is due.
    switch_at: Option<Monotonic>,
    pub(super) is_switching: bool,
    refusal: Option<String>,
    /// When this node last had others issue its calls.
    forwarded_at: Option<Monotonic>,
    pub(super) shown: Arc<Mutex<Rollout>>,
}

impl Builds {
    pub(super) fn new(first_level: Level) -> Self {
        Self {
            marks_from_start: first_level >= Level::SCHEMAS,
            ..Self::default()
        }
    }

    pub(super) fn wake_at(&self) -> Monotonic {
        self.switch_at.map_or(Monotonic::NEVER, |_| self.look_at)
    }

    pub(super) fn switches(&self) -> u32 {
        self.active.as_ref().map_or(0, |active| active.switches)
    }

    pub(super) fn build(&self) -> Option<Build> {
        self.active.as_ref().map(|active| active.build)
    }

    pub(super) fn learn(&mut self, active: Arc<Active>) {
        if active.switches > self.switches() {
            tracing::info!(build = %active.build, switches = active.switches, "this build is active");
            (self.active, self.refusal, self.look_at) = (Some(active), None, Monotonic(0));
        }
    }

    pub(super) fn on_switched(&mut self, reply: &Reply, now: Monotonic) {
        let mut pause = LOOK_EVERY;
        match reply {
            Reply::Settled(Settlement {
                outcome: Outcome::Aborted(abort),
                ..
            }) => match abort {
                Abort::Stale { .. } | Abort::Void { .. } => {}
                abort => {
                    pause = REFUSED_FOR;
                    if self.refusal.replace(abort.to_string()).is_none() {
                        tracing::error!(why = %abort, "the switch to this build is refused");
                    }
                }
            },
            Reply::Settled(_) => pause = STAGGER,
            _ => {}
        }
        (self.is_switching, self.switch_at) = (false, Some(now.plus(pause)));
    }

    /// The reply to a call that was made at `since`. If it was void, its handle submits it again.
    pub(super) fn unless_void(&self, reply: Reply, node: NodeId, since: Monotonic) -> Reply {
        match reply {
            Reply::Settled(Settlement {
                outcome: Outcome::Aborted(Abort::Void { index, .. }),
                ..
            }) => match index {
                // A second coordinator may yet issue it.
                _ if self.forwarded_at >= Some(since) => Reply::Unknown(Doubt::Behind { node }),
                Some(index) => Reply::Refused(Refusal::IndexBuilding { index }),
                None => Reply::Refused(Refusal::Behind { node }),
            },
            reply => reply,
        }
    }
}

impl<C: Caller> Driver<C> {
    /// Shows the builds to other threads, and names the one for which this process may stand in.
    pub(crate) fn show_builds(&mut self, shown: Arc<Mutex<Rollout>>, stand_in: Option<Build>) {
        (self.builds.shown, self.voids.stand_in) = (shown, stand_in);
    }

    /// Whether a node runs another build than the active one.
    pub(super) fn follows(&self, node: NodeId) -> bool {
        self.node.follows(node, self.builds.build())
    }

    /// The nodes of the groups that own keys.
    pub(super) fn owners(&self) -> impl Iterator<Item = (GroupId, &Node)> {
        self.nodes().skip(self.host.is_divided.into())
    }

    /// Those of these nodes that are heard and run `build`.
    pub(super) fn running(&self, build: Build, nodes: &[NodeId], now: Monotonic) -> impl Iterator<Item = NodeId> {
        nodes
            .iter()
            .copied()
            .filter(move |node| self.node.build_of(*node) == Some(build) && self.node.hears_at(*node, now))
    }

    /// Puts a transaction under the rules of the cluster's level, and names the build that runs it.
    pub(super) fn stamp(&self, transaction: &mut Transaction) {
        stamp(transaction, self.level());
        Marked::take(&mut transaction.footprint);
        let registry = &self.code.registry;
        let is_switch = build::is_switch(&transaction.thunk);
        let is_bound = is_switch || self.builds.active.is_some();
        if let Some(build) = registry.build().or(self.builds.build())
            && (is_bound || self.builds.marks_from_start)
            && (is_switch || is_of_program(transaction))
        {
            // Separately compiled members never switch, and must not depend on one of them.
            let build = (is_bound || self.builds.switch_at.is_some() || !self.node.has_mixed_builds()).then_some(build);
            let Transaction {
                thunk,
                arguments,
                footprint,
                ..
            } = transaction;
            let content = registry
                .content_by_name(thunk, arguments)
                .unwrap_or_else(|| content_of(thunk, arguments));
            Marked { build, content }.put(footprint);
        }
    }

    /// Refuses what only the active build may admit.
    pub(super) fn check_build(&self, call: &Call) -> Result<(), Refusal> {
        let (Call::Submit { transaction, .. } | Call::DryRun { transaction, .. }) = call else {
            return Ok(());
        };
        let node = self.node.id();
        if !self.follows(node) || !is_of_program(transaction) {
            return Ok(());
        }
        match transaction.submitted_thunk() {
            thunk if thunk.name.starts_with(MAINTENANCE_PREFIX) => {
                let nodes = self
                    .node
                    .all_members()
                    .into_iter()
                    .filter(|member| !self.follows(*member))
                    .collect();
                Err(Refusal::Lacking { thunk, nodes })
            }
            _ => Err(Refusal::Behind { node }),
        }
    }

    /// The member to which a shell may pass a call that this one would refuse: for its build, or
    /// because it is suspended as a coordinator, since fronts do not forward by the protocol.
    pub(crate) fn relay_for(&self, call: &Call, now: Monotonic) -> Option<NodeId> {
        let Err(Refusal::Behind { .. }) = self.check_build(call) else {
            return (self.host.is_divided && matches!(call, Call::Submit { .. })).then(|| self.seated_front(now))?;
        };
        self.node.check_serves().ok()?;
        let membership = self.node.membership();
        let members = self.running(self.builds.build()?, &membership.members, now);
        members.min_by_key(|member| (!membership.is_coordinator(*member), self.node.distance(*member)))
    }

    /// The nearest front that coordinates in all available groups, unless this one does.
    fn seated_front(&self, now: Monotonic) -> Option<NodeId> {
        let is_seated = |front: NodeId| {
            self.nodes().all(|(group, node)| {
                node.membership().is_coordinator(front)
                    || group != GroupId::ROOT && !self.host.is_available(group, &self.node, now)
            })
        };
        if is_seated(self.node.id()) || self.level() < Level::SCHEMAS || self.limits.vitals.turns_away {
            return None;
        }
        self.node.check_serves().and(self.node.check_takes(now)).ok()?;
        let fronts = self.running(self.code.registry.build()?, &self.node.membership().coordinators, now);
        fronts
            .filter(|front| is_seated(*front))
            .min_by_key(|front| self.node.distance(*front))
    }

    /// What the node declares to its peers.
    pub(super) fn declaration(&self) -> HostInput {
        let registry = &self.code.registry;
        let build = registry.build().map(|build| build.declared(self.builds.declared));
        let mut thunks = Vec::from_iter(registry.ids().cloned().chain(build));
        thunks.sort();
        HostInput::Node(Input::Declare { thunks })
    }

    /// Takes what the worker has found.
    pub(super) fn on_applied(&mut self) {
        let Some(applied) = self.code.findings.take_applied() else {
            return;
        };
        if applied.active != self.builds.applied.active {
            applied
                .active
                .values()
                .for_each(|active| self.builds.learn(Arc::clone(active)));
            self.builds.look_at = Monotonic(0);
        }
        self.host
            .note_switched(&mut self.node, |group| applied.active.contains_key(&group));
        self.builds.applied = applied;
    }

    pub(super) fn tend_builds(&mut self, now: Now, effects: &mut Vec<Effect<C>>) {
        let Some(own) = self.code.registry.build() else { return };
        if !self.node.membership().is_coordinator(self.node.id()) {
            self.builds.forwarded_at = Some(now.monotonic);
        }
        self.follow(now, effects);
        if now.monotonic < self.builds.look_at {
            return;
        }
        self.builds.look_at = now.monotonic.plus(LOOK_EVERY);
        let applied = |(group, _)| {
            self.builds
                .applied
                .active
                .get(&group)
                .map_or(0, |active| active.switches)
        };
        let applied = self.owners().filter(|(_, node)| node.is_member()).map(applied).min();
        let applied = applied.unwrap_or(self.builds.switches());
        if std::mem::replace(&mut self.builds.declared, applied) != applied {
            self.inputs.push(self.declaration());
        }
        self.tend_switch(own, now);
        self.tend_voids(now, effects);
        self.tell_active(now, effects);
        let rollout = self.rollout(now.monotonic);
        let mut shown = self.builds.shown.lock().unwrap_or_else(PoisonError::into_inner);
        let misses = std::mem::take(&mut shown.misses);
        *shown = Rollout { misses, ..rollout };
    }

    /// Whether this build should take over. A member of which nothing is known counts for the
    /// other.
    fn is_due(&self, own: Build, now: Monotonic) -> bool {
        if self.builds.build() == Some(own) || !self.node.is_member() || self.level() < Level::SCHEMAS {
            return false;
        }
        let (members, active) = (self.node.all_members(), self.builds.build());
        let count = |build| {
            members
                .iter()
                .filter(|member| self.node.build_of(**member).or(active) == Some(build))
                .count()
        };
        let outnumbers = match active {
            Some(active) => count(own) > count(active),
            None => count(own) >= majority(members.len()) && self.code.registry.has_program(),
        };
        outnumbers
            && self
                .owners()
                .all(|(_, node)| self.running(own, &node.membership().members, now).next().is_some())
    }

    /// Whether a switch would be evaluated at once, or could else be voided. Any other switch would
    /// leave a rollback waiting for this build.
    fn may_switch(&self, now: Monotonic) -> bool {
        // Members that lost power together each doubt all records below their own last ceiling.
        let is_in_doubt = self.start.has_doubt && now.since(self.start.at) < self.node.profile().ceiling_ahead;
        // A record from before the restart may wait for the active build.
        let backlog = self.start.highest_record.max(self.node.epoch_start());
        let has_passed = |(_, node): (_, &Node)| {
            node.others_evaluated().max(node.is_member().then(|| node.evaluated())) >= Some(backlog)
        };
        self.node.is_settled_in(now)
            && (self.builds.active.is_none() && self.start.highest_record == Hlc::ZERO
                || !is_in_doubt && self.owners().all(has_passed))
    }

    fn tend_switch(&mut self, own: Build, now: Now) {
        if !self.is_due(own, now.monotonic) {
            self.builds.switch_at = None;
            return;
        }
        let before = self
            .running(own, &self.node.membership().members, now.monotonic)
            .filter(|node| *node < self.node.id())
            .count();
        let due_at = *self
            .builds
            .switch_at
            .get_or_insert(now.monotonic.plus(STAGGER * before as u32));
        if self.builds.is_switching || now.monotonic < due_at || !self.may_switch(now.monotonic) {
            return;
        }
        self.builds.is_switching = true;
        let thunks = self.code.registry.described(self.builds.active.as_deref());
        let unique = [self.node.id().number().into(), now.wall.0, own.bits()].map(u64::to_le_bytes);
        let switch = Transaction {
            id: id_of_bytes(unique.as_flattened(), self.node.time(now).unix_millis()),
            thunk: build::switch(),
            arguments: encoded(&Active {
                build: own,
                switches: self.builds.switches() + 1,
                thunks,
            }),
            footprint: Footprint::new().write(Active::key()),
        };
        self.submit(Waiting::Switch, switch);
    }

    /// Why the next node of a deploy must not be stopped yet, if so.
    pub(super) fn switching(&self, now: Monotonic) -> Option<Standing> {
        let (own, active) = (self.code.registry.build()?, self.builds.active.as_ref()?);
        let is_live = |member: &&NodeId| self.node.hears_at(**member, now);
        let lags = |member: &&NodeId| self.node.switches_of(**member) < Some(active.switches);
        let is_unconfirmed = |(_, node): (_, &Node)| {
            let members = &node.membership().members;
            members.len() - members.iter().filter(lags).count() < majority(members.len())
                && members.iter().filter(lags).any(|one| is_live(&one))
        };
        let is_switching = match own == active.build {
            // The first switch replaces no build.
            true => active.switches > 1 && self.owners().any(is_unconfirmed),
            false => self.is_due(own, now) || self.node.awaits_builds(now),
        };
        is_switching.then(|| Standing::Switching {
            refusal: self.builds.refusal.clone(),
        })
    }

    /// All but the misses, which are counted where they are shown.
    pub(crate) fn rollout(&self, now: Monotonic) -> Rollout {
        let groups = || self.owners().map(|(_, node)| &node.membership().members);
        let evaluating = |members: &[NodeId]| {
            members
                .iter()
                .copied()
                .filter(|member| !self.follows(*member))
                .collect::<Vec<_>>()
        };
        let live = |members: &Vec<NodeId>| {
            evaluating(members)
                .iter()
                .filter(|member| self.node.hears_at(**member, now))
                .count()
        };
        Rollout {
            own: self.code.registry.build(),
            misses: BTreeMap::new(),
            active: self.builds.active.clone(),
            members: self
                .node
                .all_members()
                .into_iter()
                .map(|member| (member, self.node.build_of(member)))
                .collect(),
            evaluators: groups().map(live).min().unwrap_or_default(),
            is_minority: groups().any(|members| evaluating(members).len() < majority(members.len())),
        }
    }
}
