//! Whose consent a voiding needs, and when this node gives its own.

use std::collections::BTreeSet;

use super::following::own_exposure;
use crate::engine::context::Context;
use crate::executor::StoredBound;
use plimsoll_core::id::{GroupId, NodeId};
use plimsoll_core::quorum::majority;
use plimsoll_core::record::{Trust, Voiding};
use plimsoll_core::time::{Hlc, Timestamp};
use plimsoll_protocol::node::Node;

/// Whether the consent of the `asked` members suffices for records with this trust from `time` on.
/// They must include every node that may have applied a result at once, and one of every majority
/// that may have released a held one.
pub(super) fn suffices(cx: &Context, asked: &[NodeId], (time, trust): (Hlc, &Trust)) -> bool {
    // Only the members of the root group answer a prepare.
    let is_unasked = |node: &&NodeId| !asked.contains(node) || !cx.root.membership().is_member(**node);
    let suffices_among = |members: &[NodeId]| {
        let unasked = || members.iter().filter(is_unasked);
        unasked().count() < majority(members.len()) && !unasked().any(|node| trust.includes(*node))
    };
    let seat_of = |node: &NodeId| {
        cx.host
            .layout()
            .seating()
            .and_then(|all| all.zone_of(*node))
            .ok_or(*node)
    };
    let was_member = |node: &NodeId| cx.root.members_since(time).any(|members| members.contains(node));
    // A group changes its members by its own decrees, of which this node may not know the last.
    // But it never has two members in one zone.
    let suffices_in = |(group, node): (GroupId, &Node)| {
        let mut possible = BTreeSet::from_iter(cx.root.ever_seated(group).filter(was_member));
        possible.extend(node.members_since(time).flatten());
        let seats = BTreeSet::from_iter(possible.iter().filter(is_unasked).map(seat_of));
        seats.len() < majority(node.membership().members.len()) && node.members_since(time).all(suffices_among)
    };
    cx.root.members_since(time).all(suffices_among) && cx.nodes().skip(1).all(suffices_in)
}

/// Whether none of the records has been applied here or on this node's word, and none can be. The
/// promise keeps the next process from running them, and this one from receiving further ones or
/// telling a bound.
pub(super) fn consents_to(cx: &Context, voiding: &Voiding) -> bool {
    let (Some(own), from) = (cx.registry.build(), voiding.start()) else {
        return false;
    };
    let is_unpromised = |group| match (cx.journal().stored_bound(group), voiding) {
        (StoredBound::None, _) => true,
        (StoredBound::Upto(bound), Voiding::From(..)) => bound.hlc < from,
        (StoredBound::Upto(bound), _) => voiding.named().iter().all(|at| bound < *at),
        (StoredBound::Damaged, _) => own_exposure(cx).highest < from,
    };
    match trust_of(cx, voiding) {
        Some(Trust::Nobody(group)) => return is_unpromised(group),
        Some(trust) if !trust.includes(cx.id()) && cx.owners().all(|(group, _)| is_unpromised(group)) => return true,
        _ => {}
    }
    let may_run = match voiding {
        Voiding::From(_, class) => {
            let is_own = |(at, one)| voiding.covers(at, one) && cx.registry.foreign(one).is_none();
            class.is(own, &Trust::All)
                || cx.owners().any(|(_, node)| node.handed_out().any(is_own))
                || own_exposure(cx).highest >= from
        }
        Voiding::Record(_) | Voiding::Records(_) => {
            voiding.named().iter().any(|at| runs_here(cx, *at))
                || cx.journal().may_hold(voiding.named())
                || own_exposure(cx).doubtful_upto >= from
        }
    };
    !may_run
}

/// The trust that all records of a voiding have, if this node can tell it.
fn trust_of(cx: &Context, voiding: &Voiding) -> Option<Trust> {
    let trust_at = |at| cx.transaction_at(at).map(|one| &one.header.trust);
    let class = match voiding {
        Voiding::Record(_) | Voiding::Records(_) => {
            let (first, others) = voiding.named().split_first()?;
            let trust = trust_at(*first)?;
            if others.iter().any(|other| trust_at(*other) != Some(trust)) {
                return None;
            }
            return Some(trust.clone());
        }
        Voiding::From(_, class) => class,
    };
    if let Some(group) = class.held_by() {
        return Some(Trust::Nobody(group));
    }
    // The class has only a hash of the members, so a record of it must be at hand.
    let mut awaited = cx.applied.awaited.values();
    awaited.find_map(|(at, build)| trust_at(*at).filter(|trust| class.is(*build, trust)).cloned())
}

fn runs_here(cx: &Context, at: Timestamp) -> bool {
    cx.owners().any(|(group, node)| {
        node.transaction_at(at)
            .is_some_and(|one| cx.registry.foreign(one).is_none() && cx.runs_in(group, at, one))
    })
}

#[cfg(test)]
mod tests;
