//! Lets a [`Watcher`] see the steps of the protocol inside an engine.

use plimsoll_core::id::NodeId;
use plimsoll_engine::engine::Observer;
use plimsoll_protocol::host::Seen;
use plimsoll_protocol::node::Node;
use plimsoll_protocol::{Effect, Input};

use crate::Watcher;

/// A watcher, as the observer of one machine.
#[derive(Debug)]
pub enum Watching<'a> {
    /// The node runs from its own disk.
    Node(&'a mut Watcher),
    /// It runs from a [copy](Watcher::on_copied), of which only the acknowledgements are noted.
    Copy(&'a mut Watcher),
}

impl Observer for Watching<'_> {
    fn on_input(&mut self, node: NodeId, input: &Input) {
        if let Self::Node(watcher) = self {
            watcher.on_input(node, input);
        }
    }

    fn on_step(&mut self, node: &Node, effects: &[Effect]) {
        match self {
            Self::Node(watcher) => watcher.on_step(node, effects),
            Self::Copy(watcher) => watcher.on_step_of_copy(node.id(), effects),
        }
    }

    fn on_groups(&mut self, seen: Seen<'_>) {
        match (self, seen) {
            (Self::Node(watcher), seen) => watcher.on_groups(seen),
            (Self::Copy(watcher), Seen::Step(group, node, effects)) => {
                watcher.in_group(group, |watcher| watcher.on_step_of_copy(node.id(), effects));
            }
            (Self::Copy(_), _) => {}
        }
    }
}
