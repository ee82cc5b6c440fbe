//! Observers of the protocol core inside the engine.
//!
//! Checkers judge the core by its inputs and effects, which the engine does not show. So an
//! observer is passed in with each step. Production passes in `()`, which does nothing.

use plimsoll_core::id::NodeId;
use plimsoll_protocol::host::Seen;
use plimsoll_protocol::node::Node;
use plimsoll_protocol::{Effect, Input};

/// Sees every step of a protocol core.
pub trait Observer {
    /// The core of `node` is about to take this input.
    fn on_input(&mut self, node: NodeId, input: &Input);

    /// The core has taken a step and wants these effects.
    fn on_step(&mut self, node: &Node, effects: &[Effect]);

    /// In a cluster of groups, this is called in place of the other two.
    fn on_groups(&mut self, _: Seen<'_>) {}
}

/// Passes on what a host shows, in the form that an observer expects with groups or without.
pub(super) fn show(observer: &mut dyn Observer, has_groups: bool) -> impl FnMut(Seen<'_>) {
    move |seen| match seen {
        _ if has_groups => observer.on_groups(seen),
        Seen::Input(node, _, input) => observer.on_input(node, input),
        Seen::Step(_, node, effects) => observer.on_step(node, effects),
        _ => {}
    }
}

/// Observes nothing.
impl Observer for () {
    fn on_input(&mut self, _: NodeId, _: &Input) {}

    fn on_step(&mut self, _: &Node, _: &[Effect]) {}
}

impl<O: Observer> Observer for Option<&mut O> {
    fn on_input(&mut self, node: NodeId, input: &Input) {
        if let Some(observer) = self {
            observer.on_input(node, input);
        }
    }

    fn on_step(&mut self, node: &Node, effects: &[Effect]) {
        if let Some(observer) = self {
            observer.on_step(node, effects);
        }
    }

    fn on_groups(&mut self, seen: Seen<'_>) {
        if let Some(observer) = self {
            observer.on_groups(seen);
        }
    }
}
