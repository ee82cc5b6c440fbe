//! Keeps a node that has resigned running until no group depends on results that only it has.

use std::time::Duration;

use crate::engine::call::Answer;
use crate::engine::context::Context;
use crate::engine::messages::Effect;
use crate::id::NodeId;
use crate::protocol::node::Node;
use crate::time::{Hlc, Monotonic};

/// How long it waits for another node to get its last results.
const HANDOVER_MAX: Duration = Duration::from_secs(2);

#[derive(Debug)]
pub(crate) struct Handover<C> {
    /// The callers that wait until the node may stop; `None` once it may.
    callers: Option<Vec<C>>,
    /// After the host has resigned: how far each group was handed out then, and the deadline.
    awaited: Option<(Vec<Hlc>, Monotonic)>,
}

impl<C> Handover<C> {
    pub(super) fn new() -> Self {
        Self {
            callers: Some(Vec::new()),
            awaited: None,
        }
    }

    /// Returns the caller if the node may stop already.
    pub(crate) fn wait(&mut self, caller: C) -> Option<C> {
        let Some(callers) = &mut self.callers else {
            return Some(caller);
        };
        callers.push(caller);
        None
    }

    pub(crate) fn on_resigned(&mut self, cx: &Context, now: Monotonic, effects: &mut Vec<Effect<C>>) {
        let bounds = cx.owners().map(|(_, node)| node.handed().unwrap_or_default());
        self.awaited = Some((bounds.collect(), now.plus(HANDOVER_MAX)));
        self.tend(cx, now, effects);
    }

    pub(super) fn is_under_way(&self) -> bool {
        self.awaited.is_some()
    }

    pub(super) fn tend(&mut self, cx: &Context, now: Monotonic, effects: &mut Vec<Effect<C>>) {
        let Some((bounds, deadline)) = &self.awaited else {
            return;
        };
        let own = cx.registry.build().filter(|_| cx.active.is_some());
        let is_other = |member: &NodeId| cx.root.follows(*member, own) && cx.root.hears_at(*member, now);
        let is_needed = |((_, node), bound): ((_, &Node), &Hlc)| {
            node.is_member() && node.membership().members.iter().any(is_other) && node.others_evaluated() < Some(*bound)
        };
        if now >= *deadline || !cx.owners().zip(bounds).any(is_needed) {
            self.awaited = None;
            let callers = self.callers.take().into_iter().flatten();
            effects.extend(callers.map(|caller| Effect::Answer(caller, Answer::Resigned)));
        }
    }
}
