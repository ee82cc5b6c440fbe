//! Keeps a node that has resigned running until no group depends on results that only it has, and
//! until it has run the records that trust it, if too few members of their build stay.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::engine::call::Answer;
use crate::engine::context::Context;
use crate::engine::messages::Effect;
use crate::engine::peer::DeployMessage;
use plimsoll_core::id::NodeId;
use plimsoll_core::quorum::majority;
use plimsoll_core::time::{Hlc, Monotonic, Now};
use plimsoll_protocol::node::Node;

/// How long it waits for another node to get its last results.
const HANDOVER_MAX: Duration = Duration::from_secs(2);
const ASK_AGAIN: Duration = Duration::from_millis(20);

#[derive(Debug)]
pub(crate) struct Handover<C> {
    /// The callers that wait until the node may stop; `None` once it may.
    callers: Option<Vec<C>>,
    /// After the host has resigned: how far each group was handed out then, and the deadline.
    awaited: Option<(Vec<Hlc>, Monotonic)>,
    /// The last record that may trust this node, according to each member that has answered.
    trusted_upto: BTreeMap<NodeId, Hlc>,
    ask_at: Monotonic,
}

impl<C> Handover<C> {
    pub(super) fn new() -> Self {
        Self {
            callers: Some(Vec::new()),
            awaited: None,
            trusted_upto: BTreeMap::new(),
            ask_at: Monotonic(0),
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

    pub(crate) fn on_resigned(&mut self, cx: &Context, now: Now, effects: &mut Vec<Effect<C>>) {
        let bounds = cx.owners().map(|(_, node)| node.handed().unwrap_or_default());
        self.awaited = Some((bounds.collect(), now.monotonic.plus(HANDOVER_MAX)));
        self.tend(cx, now, effects);
    }

    pub(super) fn on_trust_ended(&mut self, from: NodeId, last: Hlc) {
        self.trusted_upto.entry(from).or_insert(last);
    }

    /// Asks the members of its build to trust it no longer, if a group has no majority of them
    /// without it. Returns whether it has run all records that they would otherwise run alone.
    fn gives_up_trust(&mut self, cx: &Context, now: Now, effects: &mut Vec<Effect<C>>) -> bool {
        let Some(own) = cx.registry.build().filter(|_| !cx.follows(cx.id())) else {
            return true;
        };
        let mut live = cx.live_members(now.monotonic);
        live.retain(|member| *member != cx.id());
        let staying = Vec::from_iter(cx.running(own, &live, now.monotonic));
        let loses_majority = |node: &&Node| {
            let members = &node.membership().members;
            let [staying, live] = [&staying, &live].map(|all| all.iter().filter(|one| members.contains(one)).count());
            node.is_member() && (staying + 1..=live).contains(&majority(members.len()))
        };
        let weakened = cx.owners().map(|(_, node)| node).filter(loses_majority);
        let Some(evaluated) = weakened.map(Node::evaluated).min() else {
            return true;
        };
        if now.monotonic >= self.ask_at {
            self.ask_at = now.monotonic.plus(ASK_AGAIN);
            cx.tell(&staying, DeployMessage::Leaving, now, effects);
        }
        let has_run = |member| self.trusted_upto.get(member).is_some_and(|last| *last <= evaluated);
        staying.iter().all(has_run)
    }

    pub(super) fn is_under_way(&self) -> bool {
        self.awaited.is_some()
    }

    pub(super) fn tend(&mut self, cx: &Context, now: Now, effects: &mut Vec<Effect<C>>) {
        let is_trusted = self.is_under_way() && !self.gives_up_trust(cx, now, effects);
        let (Some((bounds, deadline)), now) = (&self.awaited, now.monotonic) else {
            return;
        };
        let own = cx.registry.build().filter(|_| cx.active.is_some());
        let is_other = |member: &NodeId| cx.root.follows(*member, own) && cx.health(*member, now).is_heard();
        let is_needed = |((_, node), bound): ((_, &Node), &Hlc)| {
            node.is_member() && node.membership().members.iter().any(is_other) && node.others_evaluated() < Some(*bound)
        };
        if now >= *deadline || !is_trusted && !cx.owners().zip(bounds).any(is_needed) {
            self.awaited = None;
            let callers = self.callers.take().into_iter().flatten();
            effects.extend(callers.map(|caller| Effect::Answer(caller, Answer::Resigned)));
        }
    }
}
