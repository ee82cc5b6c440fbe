//! Clients that want to know which nodes are silent. Each is answered when the set of silent nodes
//! differs from the one that it knows.

use std::time::Duration;

use crate::engine::call::{Answer, Caller};
use plimsoll_core::id::NodeId;
use plimsoll_core::time::Monotonic;
use plimsoll_protocol::node::Node;

/// The callers that wait for such an answer.
#[derive(Debug)]
pub(crate) struct Listeners<C> {
    /// The callers, each with the nodes that it knows to be silent, ascending.
    waiting: Vec<(Vec<NodeId>, C)>,
    look_at: Monotonic,
}

/// How often the engine checks whether a node has fallen silent.
const LOOK_EVERY: Duration = Duration::from_millis(5);

/// How many callers may wait. Any further caller is answered at once.
const WAITING_MAX: usize = 4_096;

impl<C> Default for Listeners<C> {
    fn default() -> Self {
        Self {
            waiting: Vec::new(),
            look_at: Monotonic::NEVER,
        }
    }
}

impl<C: Caller> Listeners<C> {
    /// Adds a caller that knows these nodes to be silent.
    pub(crate) fn add(&mut self, known: Vec<NodeId>, caller: C) {
        self.waiting.retain(|(_, caller)| !caller.is_gone());
        self.waiting.push((known, caller));
        self.look_at = Monotonic(0);
    }

    /// The answers to callers that know another set than the present one, if it is time to check.
    pub(crate) fn answers(&mut self, node: &Node, now: Monotonic) -> Vec<(C, Answer)> {
        let mut answers = Vec::new();
        if now < self.look_at {
            return answers;
        }
        let silent = node.silent(now);
        for (known, caller) in std::mem::take(&mut self.waiting) {
            match known == silent && self.waiting.len() < WAITING_MAX {
                true => self.waiting.push((known, caller)),
                false => answers.push((caller, Answer::Silent(silent.clone()))),
            }
        }
        self.look_at = match self.waiting.is_empty() {
            true => Monotonic::NEVER,
            false => now.plus(LOOK_EVERY),
        };
        answers
    }
}
