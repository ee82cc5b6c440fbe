//! The changes that operators request of a host, and when they are answered.
//!
//! The root group decides a change of the seating at once. Its caller waits here until the groups
//! have followed, but they do so without it too.

use std::time::Duration;

use super::super::message::HostMessage;
use super::super::{Change, ChangeError, Doubt, Input, Refusal, Reply};
use super::Step;
use plimsoll_core::groups::{GroupSet, SeatingError};
use plimsoll_core::id::{GroupId, RequestId};
use plimsoll_core::time::Monotonic;

/// How long a caller waits for a group that cannot go on.
const PATIENCE: Duration = Duration::from_secs(10);

/// The changes whose callers wait.
#[derive(Clone, Debug, Default)]
pub(super) struct Changes(Vec<Awaited>);

#[derive(Clone, Debug)]
struct Awaited {
    request: RequestId,
    change: Change,
    /// Whether only the groups are waited for.
    is_decided: bool,
    /// When nothing was last found to be in its way.
    hopeful_at: Monotonic,
}

impl Changes {
    pub(super) fn is_idle(&self) -> bool {
        self.0.is_empty()
    }

    /// Takes an answer of the root group. Returns whether its caller must wait for more.
    pub(super) fn holds_back(&mut self, request: RequestId, reply: &Reply, now: Monotonic) -> bool {
        let is_decided = matches!(reply, Reply::Changed { .. });
        self.0.retain(|awaited| awaited.request != request || is_decided);
        let awaited = self.0.iter_mut().find(|awaited| awaited.request == request);
        awaited
            .map(|awaited| (awaited.is_decided, awaited.hopeful_at) = (true, now))
            .is_some()
    }
}

impl Step<'_> {
    pub(super) fn on_change(&mut self, request: RequestId, change: Change) {
        if let Err(refusal) = self.check_change(&change) {
            return self.refuse(request, refusal);
        }
        let is_decided = matches!(change, Change::Rebuild(_));
        if matches!(
            change,
            Change::Move { .. } | Change::Replace { .. } | Change::Rebuild(_)
        ) {
            self.host.changes.0.push(Awaited {
                request,
                change: change.clone(),
                is_decided,
                hopeful_at: self.now.monotonic,
            });
        }
        if !is_decided {
            self.take_at_root(Input::Change { request, change });
        }
    }

    /// Checks what the root group cannot know.
    fn check_change(&self, change: &Change) -> Result<(), Refusal> {
        let (layout, own) = (&self.host.layout, self.root.id());
        let refused = |what: &str| Err(Refusal::NotWithGroups { what: what.into() });
        let checked = match (change, layout.seating()) {
            (Change::Skip(_), _) => Ok(()),
            (Change::Place(_), _) | (_, None) => {
                return refused("choosing the coordinators, or changing the members of an embedded database");
            }
            (Change::Leave(node), _) => layout.held_by(*node).iter().next().map_or(Ok(()), |group| {
                let (node, group) = (*node, group.number());
                Err(SeatingError::Holds { node, group })
            }),
            (Change::Move { group, to }, Some(seating)) => {
                let is_new = |node| !seating.wanted(*group).contains(&node) && layout.fronts().contains(&node);
                let silent = to
                    .iter()
                    .find(|node| is_new(**node) && !self.root.health(**node, self.now.monotonic).is_heard());
                silent.map_or(Ok(()), |node| Err(SeatingError::Unreachable(*node)))
            }
            (Change::Rebuild(group), Some(seating)) => seating.check_group(*group).and_then(|()| {
                let (node, holds, group) = (own, self.host.groups[group].holds(), group.number());
                holds.then_some(()).ok_or(SeatingError::NoReplica { node, group })
            }),
            (Change::Join(_) | Change::JoinZone { .. } | Change::Replace { .. }, _) => Ok(()),
        };
        Ok(checked.map_err(ChangeError::from)?)
    }

    /// Answers the callers whose changes are complete, or stand still.
    pub(super) fn look_at_changes(&mut self) {
        let now = self.now.monotonic;
        for mut awaited in std::mem::take(&mut self.host.changes.0) {
            if awaited.is_decided {
                let Some(group) = self.unfinished(&awaited.change).iter().next() else {
                    let epoch = self.root.membership().epoch;
                    self.reply(awaited.request, Reply::Changed { epoch });
                    continue;
                };
                if let Change::Rebuild(_) = awaited.change {
                    self.with(group, |state, _, _| state.rebuild());
                }
                if self.may_finish(group, &awaited.change) {
                    awaited.hopeful_at = now;
                } else if now.since(awaited.hopeful_at) > PATIENCE {
                    let group = group.number();
                    self.reply(awaited.request, Reply::Unknown(Doubt::Unfinished { group }));
                    continue;
                }
            }
            self.host.changes.0.push(awaited);
        }
    }

    /// The groups that have yet to follow a change.
    fn unfinished(&self, change: &Change) -> GroupSet {
        let layout = &self.host.layout;
        let is_unfinished = |id: &GroupId| {
            let (group, members) = (&self.host.groups[id], layout.members(*id));
            match change {
                Change::Move { group: moved, to } => {
                    moved == id && (!group.is_complete() || to.iter().any(|node| !members.contains(node)))
                }
                Change::Replace { leaves, .. } => members.contains(leaves) || group.leaver() == Some(*leaves),
                Change::Rebuild(rebuilt) => rebuilt == id && group.node.quarantine().is_some(),
                _ => false,
            }
        };
        layout.map().all().iter().filter(is_unfinished).collect()
    }

    /// Whether the nodes that `group` needs for a change are heard, and it is still wanted.
    fn may_finish(&self, group: GroupId, change: &Change) -> bool {
        let layout = &self.host.layout;
        let wanted = layout.seating().map_or(&[][..], |seating| seating.wanted(group));
        !matches!(change, Change::Move { to, .. } if to.iter().any(|node| !wanted.contains(node)))
            && layout
                .learners(group)
                .all(|learner| self.root.health(learner, self.now.monotonic).is_heard())
            && self.host.is_available(group, self.root, self.now.monotonic)
            && self.root.standing(self.now.monotonic).is_sound()
    }

    /// Tells the fronts which contributions the learners of the groups here may need (I-38).
    pub(super) fn look_at_learners(&mut self) {
        let host = &mut *self.host;
        for group in host.groups.values() {
            if let Some(above) = group.node.kept_for_learners() {
                for front in host.layout.fronts() {
                    host.frames.add(*front, HostMessage::Keeps(group.id, above), 0);
                }
            }
        }
    }
}
