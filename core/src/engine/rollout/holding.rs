//! Whom the calls of this node trust, and when the results that it holds may be applied
//!

use std::collections::BTreeMap;
use std::time::Duration;

use crate::engine::context::Context;
use crate::engine::messages::{Effect, Work};
use crate::engine::peer::DeployMessage;
use crate::id::{Epoch, NodeId};
use crate::quorum::majority;
use crate::record::Trust;
use crate::thunk::Level;
use crate::time::{Monotonic, Now, Timestamp};

/// A member that still holds results repeats its bound after this long, in case a frame was lost.
const TELL_AGAIN: Duration = Duration::from_millis(50);
/// A member that has said that it stops is gone by then, or has started again.
const LEAVING_FOR: Duration = Duration::from_secs(2);

/// Whether records of this cluster say whom they trust. With groups they trust all members.
pub(super) fn names_trust(cx: &Context) -> bool {
    !cx.host.is_divided && cx.level() >= Level::TRUST
}

/// The trust that this node gives its calls.
#[derive(Debug, Default)]
pub(crate) struct Trusting {
    /// The members that are down or about to stop.
    absent: Vec<[u8; 4]>,
    lacks_majority: bool,
    /// When each member has last said that it stops.
    leaving: BTreeMap<NodeId, Monotonic>,
}

impl Trusting {
    #[inline]
    pub(super) fn trust(&self) -> Trust<'_> {
        match &self.absent[..] {
            _ if self.lacks_majority => Trust::Nobody,
            [] => Trust::All,
            absent => Trust::AllBut(absent),
        }
    }

    /// Trusts the live members, if those with this node's build are a majority. After any failure
    /// that leaves a majority, one of these can then run the call.
    pub(super) fn review(&mut self, cx: &Context, now: Monotonic) {
        let (Some(own), true) = (cx.registry.build(), names_trust(cx)) else {
            return;
        };
        self.leaving.retain(|_, said_at| now.since(*said_at) < LEAVING_FOR);
        let (members, leaving) = (&cx.root.membership().members, &self.leaving);
        let is_absent = |member: &&NodeId| leaving.contains_key(member) || !cx.root.hears_at(**member, now);
        self.absent = Vec::from_iter(members.iter().filter(is_absent).map(|node| node.number().to_be_bytes()));
        let staying = cx.running(own, members, now).filter(|node| !leaving.contains_key(node));
        self.lacks_majority = staying.count() < majority(members.len());
    }

    /// Stops trusting a member, and tells it the last record that may still do so.
    pub(super) fn on_leaving<C>(&mut self, cx: &Context, from: NodeId, now: Now, effects: &mut Vec<Effect<C>>) {
        self.leaving.insert(from, now.monotonic);
        self.review(cx, now.monotonic);
        cx.send(from, DeployMessage::TrustEnded(cx.root.last_record()), now, effects);
    }
}

/// How far the members have all results.
#[derive(Debug, Default)]
pub(crate) struct Holding {
    /// The highest bound of each other member in its latest epoch.
    bounds: BTreeMap<NodeId, (Epoch, Timestamp)>,
    /// The own bound that was sent last, and when.
    told: Option<((Epoch, Timestamp), Monotonic)>,
}

impl Holding {
    pub(super) fn on_bound(&mut self, from: NodeId, bound: (Epoch, Timestamp)) {
        let known = self.bounds.entry(from).or_insert(bound);
        *known = bound.max(*known);
    }

    /// Tells the members how far this one has all results, and lets the worker apply what no decree
    /// can void any more.
    ///
    /// Only bounds of this node's own epoch count. A member in a later one may have passed a record
    /// because it is void, and one in an earlier epoch may since have consented to that.
    pub(super) fn tend<C>(
        &mut self,
        cx: &Context,
        (turn, own): (Timestamp, Option<Timestamp>),
        now: Now,
        effects: &mut Vec<Effect<C>>,
    ) {
        let (epoch, members) = (cx.root.membership().epoch, &cx.root.membership().members);
        let is_told = |(told, at): (_, Monotonic)| {
            Some(told) == own.map(|own| (epoch, own)) && now.monotonic.since(at) < TELL_AGAIN
        };
        if let Some(own) = own.filter(|_| cx.root.is_member() && !self.told.is_some_and(is_told)) {
            self.told = Some(((epoch, own), now.monotonic));
            cx.tell_members(DeployMessage::ResultBound(epoch, own), now, effects);
        }
        let bound_of = |member: &NodeId| match *member == cx.id() {
            true => own,
            false => self
                .bounds
                .get(member)
                .filter(|(of, _)| *of == epoch)
                .map(|(_, bound)| *bound),
        };
        let mut bounds = Vec::from_iter(members.iter().map(bound_of));
        bounds.sort_unstable();
        let of_majority = bounds[members.len() - majority(members.len())];
        let applied_elsewhere = cx.root.others_evaluated().map(Timestamp::last_at);
        if let Some(upto) = of_majority.max(applied_elsewhere).filter(|upto| *upto >= turn)
            && cx.pipeline.release(upto)
        {
            effects.push(Effect::Work(Work::Resume));
        }
    }
}
