//! Lets a [`Watcher`] see the steps of the protocol inside an engine.

use plimsoll_core::id::NodeId;
use plimsoll_engine::engine::Observer;
use plimsoll_protocol::host::Seen;
use plimsoll_protocol::node::Node;
use plimsoll_protocol::{Effect, Input};

use crate::Watcher;

impl Observer for Watcher {
    fn on_input(&mut self, node: NodeId, input: &Input) {
        Watcher::on_input(self, node, input);
    }

    fn on_step(&mut self, node: &Node, effects: &[Effect]) {
        Watcher::on_step(self, node, effects);
    }

    fn on_groups(&mut self, seen: Seen<'_>) {
        Watcher::on_groups(self, seen);
    }
}
