//! When the results that this node holds may be applied.
//!
//! Only bounds of this node's own epoch count. A member in a later one may have passed a record
//! because it is void, and one in an earlier epoch may since have consented to that.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use crate::engine::context::Context;
use crate::engine::messages::{Effect, Work};
use crate::engine::peer::{DeployMessage, ResultBound};
use plimsoll_core::id::{Epoch, GroupId, NodeId};
use plimsoll_core::quorum::majority;
use plimsoll_core::time::{Monotonic, Now, Timestamp};

/// A member that still holds results repeats its bound after this long, in case a frame was lost.
const TELL_AGAIN: Duration = Duration::from_millis(50);

/// How far the members of each group have all results.
#[derive(Debug, Default)]
pub(crate) struct Holding {
    /// The highest bound of each other node in its latest epoch.
    bounds: BTreeMap<(GroupId, NodeId), (Epoch, Timestamp)>,
    /// The nodes that wait for this one's bound to pass a record.
    askers: BTreeMap<(GroupId, NodeId), Timestamp>,
    /// What the members of each group were told last, and when.
    told: BTreeMap<GroupId, (ResultBound, Monotonic)>,
}

impl Holding {
    pub(super) fn on_bound(&mut self, from: NodeId, bound: ResultBound) {
        let (key, new) = ((bound.group, from), (bound.epoch, bound.upto));
        let known = self.bounds.entry(key).or_insert(new);
        *known = new.max(*known);
        self.askers.extend(bound.awaits.map(|record| (key, record)));
    }

    #[inline]
    pub(super) fn is_needed(&self, cx: &Context) -> bool {
        !cx.applied.held.is_empty() || !self.askers.is_empty()
    }

    /// Exchanges bounds, and lets the worker apply what no decree can void any more.
    pub(super) fn tend<C>(&mut self, cx: &Context, now: Now, effects: &mut Vec<Effect<C>>) {
        // Until the epoch has ended, this node may consent to a voiding of what it gets meanwhile.
        if cx.root.may_skip().is_some() {
            return;
        }
        for (group, held) in &cx.applied.held {
            let Some(own) = own_bound(cx, *group) else { continue };
            self.tell(cx, own, held, now, effects);
            let released = self.released(cx, own).filter(|upto| upto >= held.start());
            if released.is_some_and(|upto| cx.pipeline.release(*group, upto)) {
                effects.push(Effect::Work(Work::Resume));
            }
        }
        self.askers.retain(|&(group, asker), awaited| {
            let Some(own) = own_bound(cx, group) else { return false };
            if own.upto >= *awaited {
                cx.send(asker, DeployMessage::ResultBound(own), now, effects);
            }
            own.upto < *awaited
        });
    }

    /// Tells the members of a group this node's bound, and asks for theirs.
    fn tell<C>(
        &mut self,
        cx: &Context,
        own: ResultBound,
        held: &RangeInclusive<Timestamp>,
        now: Now,
        effects: &mut Vec<Effect<C>>,
    ) {
        let (group, awaits) = (own.group, Some(*held.start()));
        let own = ResultBound { awaits, ..own };
        if let Some((_, at)) = self.told.get(&group).filter(|(told, _)| *told == own) {
            if now.monotonic.since(*at) < TELL_AGAIN {
                return;
            }
            // The disk may have been too full for the bound.
            effects.extend((own.upto < *held.end()).then_some(Effect::Work(Work::Resume)));
        }
        self.told.insert(group, (own, now.monotonic));
        let members = &cx.node_of(group).membership().members;
        cx.tell(members, DeployMessage::ResultBound(own), now, effects);
        self.askers
            .retain(|(of, asker), awaited| *of != group || !members.contains(asker) || own.upto < *awaited);
    }

    /// The last record of a group that no decree unknown to this node can void.
    fn released(&self, cx: &Context, own: ResultBound) -> Option<Timestamp> {
        let members = &cx.node_of(own.group).membership().members;
        let bound_of = |member: &NodeId| match self.bounds.get(&(own.group, *member)) {
            _ if *member == cx.id() => Some(own.upto),
            known => known.filter(|(epoch, _)| *epoch == own.epoch).map(|(_, upto)| *upto),
        };
        let mut bounds = Vec::from_iter(members.iter().map(bound_of));
        bounds.sort_unstable();
        // The rows and snapshots of any other group do not say which voidings they rest on.
        let applied_elsewhere = cx.root.others_evaluated().filter(|_| own.group == GroupId::ROOT);
        bounds[members.len() - majority(members.len())].max(applied_elsewhere.map(Timestamp::last_at))
    }
}

/// `None` if this node has no sound replica of the group.
fn own_bound(cx: &Context, group: GroupId) -> Option<ResultBound> {
    let evaluated = Timestamp::last_at(cx.holder(group)?.evaluated());
    // That covers all records of a time, or none. The node that owes the result of one of them may
    // be holding an earlier one, and then needs to know that it is applied here.
    let awaited = cx.applied.awaited.get(&group);
    let applied = awaited.map_or(evaluated, |(at, _)| at.prev().max(evaluated));
    Some(ResultBound {
        group,
        epoch: cx.root.membership().epoch,
        upto: cx
            .journal()
            .stored_bound(group)
            .known()
            .map_or(applied, |stored| stored.max(applied)),
        awaits: None,
    })
}
