//! The released interface of the engine.

use std::sync::Arc;

use super::convert::release_effects;
use super::messages::{Effect, Input};
use crate::engine::{self, Caller, Engine, Gate, Observer, Policy, Shape, Worker};
use crate::replica::ReplicaState;
use plimsoll_core::groups::Rule;
use plimsoll_core::id::GroupId;
use plimsoll_core::thunk::{Level, Registry};
use plimsoll_core::time::{Monotonic, Now};
use plimsoll_protocol::config::NodeConfig;
use plimsoll_protocol::host::{Host, Restart};
use plimsoll_protocol::node::Node;

/// Drives one process.
#[derive(Debug)]
pub struct Driver<C>(Engine<C>);

impl<C: Caller> Driver<C> {
    /// The driver of a replica. Without `restart` it has written and evaluated nothing.
    pub fn new(
        config: NodeConfig,
        shape: Shape,
        restart: Option<Restart<'_>>,
        policy: Policy,
        gate: Arc<Gate>,
    ) -> Self {
        Self(Engine::new(config, shape, restart, policy, gate))
    }

    /// Plants a bug in the core, to show that a checker finds it. Never use this in production.
    pub fn plant(&mut self, bug: plimsoll_protocol::Bug) {
        self.0.plant(bug);
    }

    /// Watches over the worker of this replica, which reports the record that it is evaluating.
    /// From now on the driver counts large outputs together with the answers of the readers beside
    /// the worker. It also publishes how far each [`LocalReader`](crate::driver::LocalReader)
    /// beside the worker may read.
    pub fn watch_over<S: ReplicaState>(&mut self, worker: &Worker<S>) {
        self.0.watch_over(worker);
    }

    /// Uses the level of this release from the start. Every replica of the database must be in
    /// this process.
    pub fn assume_current_level(&mut self) {
        self.0.assume_current_level();
    }

    /// Sets the commit that the replica reports as that of its program.
    pub fn set_commit(&mut self, commit: &'static str) {
        self.0.set_commit(commit);
    }

    /// Stops the replica: from now on no [`LocalReader`](crate::driver::LocalReader) can read it.
    pub fn end(&mut self) {
        self.0.end();
    }

    /// The time at which the next [`Input::Wake`] is due; [`Monotonic::NEVER`] if none is.
    pub fn wake_at(&self) -> Monotonic {
        self.0.wake_at()
    }

    /// The protocol core, for inspection.
    pub fn node(&self) -> &Node {
        self.0.node()
    }

    /// The nodes of all groups, from that of the root group on, for inspection.
    pub fn nodes(&self) -> impl Iterator<Item = (GroupId, &Node)> {
        self.0.nodes()
    }

    /// The groups beside the root group, for inspection; none in a cluster without groups.
    pub fn host(&self) -> Option<&Host> {
        self.0.host()
    }

    /// Whether the effects of the last inputs wait for an [`Input::Wake`], which is due now. A
    /// shell gives it when no more inputs wait, and before many more.
    pub fn is_in_step(&self) -> bool {
        self.0.is_in_step()
    }

    /// The thunks that are registered here.
    pub fn registry(&self) -> &Registry {
        self.0.registry()
    }

    /// The level of the cluster, as far as this replica has evaluated.
    pub fn level(&self) -> Level {
        self.0.level()
    }

    /// How many calls the core has accepted and not answered.
    pub fn calls_open(&self) -> usize {
        self.0.calls_open()
    }

    /// Processes an input, and adds the effects to `effects`, in order. Call [`Driver::write_out`]
    /// when no more inputs wait.
    pub fn step(&mut self, now: Now, input: Input<C>, effects: &mut Vec<Effect<C>>) {
        self.step_before(&mut (), now, input, effects);
    }

    /// The same, with an observer of the core.
    pub fn step_before(
        &mut self,
        observer: &mut impl Observer,
        now: Now,
        input: Input<C>,
        effects: &mut Vec<Effect<C>>,
    ) {
        release_effects(effects, |effects| {
            self.0.step(observer, now, input.into_engine(), effects)
        });
    }

    /// [`Driver::step`] for a call that adds late rules, which the released messages cannot
    /// express.
    #[doc(hidden)]
    pub fn place(&mut self, now: Now, caller: C, rules: Vec<Rule>, effects: &mut Vec<Effect<C>>) {
        let input = engine::Input::Call(caller, engine::Call::Place(rules));
        release_effects(effects, |effects| self.0.step(&mut (), now, input, effects));
    }

    /// Hands the accumulated entries to the log, so that one sync makes them durable.
    pub fn write_out(&mut self, effects: &mut Vec<Effect<C>>) {
        release_effects(effects, |effects| self.0.write_out(effects));
    }

    /// Begins to close the replica: it flushes what it has evaluated, and nothing else. From now
    /// on, give it only the inputs of its own log and worker, through [`Driver::step_closing`].
    pub fn close(&mut self, effects: &mut Vec<Effect<C>>) {
        release_effects(effects, |effects| self.0.close(effects));
    }

    /// Processes an input of a replica that closes. Returns whether there is more to wait for.
    pub fn step_closing(&mut self, input: Input<C>, effects: &mut Vec<Effect<C>>) -> bool {
        release_effects(effects, |effects| self.0.step_closing(input.into_engine(), effects))
    }
}
