//! Changes of the code while the cluster runs: of the program's build, and of Plimsoll's level.
//!
//! `docs/internals/deploys.md` states the rules.

pub(crate) mod builds;
pub(crate) mod code;
mod consent;
pub(crate) mod fitness;
pub(crate) mod following;
mod handover;
mod holding;
pub(crate) mod levels;
mod poison;
mod stuck;
mod takeover;
mod trusting;
mod voiding;

use super::context::Context;
use super::messages::Effect;
use super::peer::DeployMessage;
use crate::legacy::frames::Format;
use builds::{Builds, LOOK_EVERY, SwitchStep};
use fitness::{Fitness, Own};
use following::Following;
use handover::Handover;
use holding::Holding;
use plimsoll_core::id::NodeId;
use plimsoll_core::time::{Hlc, Monotonic, Now, Timestamp};
use plimsoll_protocol::node::Standing;
use plimsoll_protocol::{Change, ChangeError};
use poison::Poison;
use stuck::Stuck;
use voiding::Voids;

/// The parts that together let builds take turns.
#[derive(Debug)]
pub(crate) struct Deploys<C> {
    pub(crate) builds: Builds,
    pub(crate) following: Following,
    holding: Holding,
    fitness: Fitness,
    poison: Poison,
    pub(crate) stuck: Stuck,
    pub(crate) voids: Voids,
    pub(crate) handover: Handover<C>,
    /// When to look again while a result or a handover is awaited.
    poll_at: Option<Monotonic>,
}

/// What the deploys ask of the cluster.
#[derive(Debug)]
pub(crate) struct Proposals {
    pub(crate) switch: Option<SwitchStep>,
    /// A voiding, or the skip of a poison call.
    pub(crate) voiding: Option<Change>,
}

impl<C> Deploys<C> {
    pub(crate) fn new() -> Self {
        Self {
            builds: Builds::default(),
            following: Following::default(),
            holding: Holding::default(),
            fitness: Fitness::default(),
            poison: Poison::default(),
            stuck: Stuck::default(),
            voids: Voids::default(),
            handover: Handover::new(),
            poll_at: None,
        }
    }

    pub(crate) fn wake_at(&self) -> Monotonic {
        self.builds.wake_at().min(self.poll_at.unwrap_or(Monotonic::NEVER))
    }

    pub(crate) fn on_message(
        &mut self,
        cx: &mut Context,
        (from, message): (NodeId, DeployMessage),
        now: Now,
        effects: &mut Vec<Effect<C>>,
    ) {
        match message {
            DeployMessage::ResultBound(bound) => self.holding.on_bound(from, bound),
            DeployMessage::Leaving => self.builds.trusting.on_leaving(cx, from, now, effects),
            DeployMessage::TrustEnded(last) => self.handover.on_trust_ended(from, last),
            DeployMessage::Vacancy(vacancy) => self.builds.takeover.on_report(from, vacancy, now.monotonic),
            DeployMessage::Poisoned(call) => self.poison.on_stopped(from, call, now.monotonic),
            DeployMessage::Fit(is_fit) => cx.root.on_fitness(from, is_fit, now.monotonic),
            DeployMessage::Stuck(group, record) => self.stuck.on_report(from, group, record, now.monotonic),
        }
    }

    /// Does what is due after an input. A registry without a build takes no part in deploys, but
    /// its log may have records whose results it holds.
    pub(crate) fn tend(
        &mut self,
        cx: &mut Context,
        own: Own<'_, C>,
        now: Now,
        effects: &mut Vec<Effect<C>>,
    ) -> Option<Proposals> {
        if self.holding.is_needed(cx) {
            self.holding.tend(cx, now, effects);
        }
        if cx.start.has_stops {
            poison::pardon_slow_records(cx);
        }
        let build = cx.registry.build()?;
        self.following.tend(cx, now, effects);
        self.handover.tend(cx, now, effects);
        let waits = !self.following.wanted.is_empty() || !cx.applied.held.is_empty() || self.handover.is_under_way();
        let planned = self.poll_at.filter(|at| *at > now.monotonic);
        self.poll_at = waits.then(|| planned.unwrap_or(now.monotonic.plus(LOOK_EVERY)));
        if !self.builds.on_step(cx, now.monotonic) {
            return None;
        }
        // Only the nodes of a cluster have builds, and distances between them.
        cx.root.allow_lead();
        match cx.frame_format() {
            Format::Current => cx.root.enable_pre_vote(),
            // A sick member may be what keeps the level from rising.
            Format::Level6 { .. } => cx.root.offer_pre_vote(now.monotonic),
        }
        cx.note_silent_members(now.monotonic);
        self.fitness.poll(cx, &own, now, effects);
        self.stuck.poll(cx, &self.following, own.watchdog, now, effects);
        self.builds.declare_applied(cx);
        self.builds.trusting.review(cx, now.monotonic);
        self.builds.takeover.tend(cx, now, effects);
        let switch = self.builds.next_switch(cx, build, now);
        let voiding = self.voids.poll(cx, &self.following, now, effects);
        let poison = self.poison.tend(cx, &mut self.following, now, effects);
        let voiding = voiding.or_else(|| self.voids.propose_skip(cx, poison?, now.monotonic));
        self.builds.announce(cx, now, effects);
        self.builds.show(cx, now.monotonic);
        Some(Proposals { switch, voiding })
    }

    /// See [`Voids::propose_for_operator`].
    pub(crate) fn propose_skip(
        &mut self,
        cx: &mut Context,
        record: Timestamp,
        now: Monotonic,
    ) -> Result<bool, ChangeError> {
        self.voids.propose_for_operator(cx, &self.following, record, now)
    }

    /// What a deploy makes of the node's standing, if it changes it.
    pub(crate) fn standing(&self, cx: &Context, standing: &Standing, now: Monotonic) -> Option<Standing> {
        let blocked = || voiding::blocked_by_build(cx, &self.following, now);
        match standing {
            Standing::Serving | Standing::Behind { .. } => blocked().or_else(|| self.builds.switching(cx, now)),
            Standing::Learning => blocked(),
            _ => None,
        }
    }
}

/// Lets the journal drop what no other member of any group needs, once it is flushed here, and
/// nothing above `retained`. A sole member needs nothing up to `flushing`, which saves it from
/// waiting for the flush after this one.
pub(crate) fn release_journal(cx: &Context, flushing: Hlc, retained: Hlc, now: Monotonic) {
    let floor = match cx.root.membership().members == [cx.id()] {
        true => flushing,
        false => cx.host.log_floor(&cx.root).min(cx.host.needed_above(now)).min(retained),
    };
    cx.journal().release(floor);
}
