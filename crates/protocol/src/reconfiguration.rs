//! The changes that were requested at this node: of the members (join, leave, replace), of the
//! coordinators, and the skip of a record.
//!
//! This module implements `docs/internals/protocol.md#membership-and-placement`. It knows the
//! learners and how far they have come. It says which members the next decree should name, and
//! when. It also says when the change is complete. That is the case once a majority of the new
//! members acknowledges in an epoch of theirs, because these members then hold the whole history.
//! It proposes nothing itself: `succession` does that.

use std::collections::BTreeMap;
use std::time::Duration;

use super::Refusal;
use super::change::{Change, ChangeError};
use super::config::{Membership, Profile};
use super::decree::Decree;
use super::placement::Placement;
use plimsoll_core::id::{Epoch, NodeId, RequestId};
use plimsoll_core::limits::MEMBERS_MAX;
use plimsoll_core::quorum::majority;
use plimsoll_core::time::{Hlc, Monotonic, Timestamp};

/// A learner that is at most this far behind may become a member. It can fetch the rest in about
/// that time.
pub(crate) const NEARLY: Duration = Duration::from_secs(2);

/// How long this node waits, at least, for a learner that it does not hear at all. A learner that
/// runs is heard several times within it.
const HEARD_WITHIN: Duration = Duration::from_secs(1);

/// How long this node waits for a learner that is too far behind.
const LEARNER_PATIENCE: Duration = Duration::from_secs(60);

/// How long this node waits for all members to agree to a skip.
const SKIP_PATIENCE: Duration = Duration::from_secs(30);

/// The shortest pause between two attempts to skip a record.
const SKIP_PAUSE: Duration = Duration::from_millis(200);

/// The changes that were requested at one node. Only one can be pending.
#[derive(Clone, Debug, Hash)]
pub(crate) struct Reconfiguration {
    own: NodeId,
    pending: Option<Pending>,
    learners: BTreeMap<NodeId, Learner>,
}

#[derive(Clone, Debug, Hash)]
struct Pending {
    request: RequestId,
    change: Change,
    since: Monotonic,
    /// The epoch in which the change was requested. For a skip, it later becomes the epoch that the
    /// next attempt should end.
    epoch: Epoch,
    /// When to propose the skip again.
    again_at: Monotonic,
    /// Whether the new members were proposed. From then on a decree may name them.
    is_proposed: bool,
}

/// What a learner has reported of itself.
#[derive(Clone, Copy, Debug, Hash)]
struct Learner {
    evaluated: Hlc,
    heard_at: Monotonic,
}

/// What to do for the pending change.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Progress {
    /// Nothing can be proposed yet, or there is nothing to propose.
    Wait,
    /// The next decree should name these members, and this placement.
    Propose(Vec<NodeId>, Placement),
    /// The next decree should skip this record.
    Skip(Timestamp),
    /// The change is made. After a change of the members, a majority of the new ones holds
    /// everything.
    Done(RequestId),
    /// The change will not be made.
    Failed(RequestId, ChangeError),
}

impl Reconfiguration {
    /// The state without any change. `own` is this node.
    pub(crate) fn new(own: NodeId) -> Self {
        Self {
            own,
            pending: None,
            learners: BTreeMap::new(),
        }
    }

    /// Notes how far a learner has evaluated.
    pub(crate) fn on_learner(&mut self, node: NodeId, evaluated: Hlc, now: Monotonic) {
        self.learners.insert(
            node,
            Learner {
                evaluated,
                heard_at: now,
            },
        );
    }

    /// Takes in a change. It fails if these members cannot make the change, or if another one is
    /// pending. Then this change is not kept.
    pub(crate) fn request(
        &mut self,
        request: RequestId,
        change: Change,
        membership: &Membership,
        now: Monotonic,
    ) -> Result<(), Refusal> {
        if let Some(pending) = &self.pending {
            return Err(Refusal::Change(ChangeError::Busy(pending.change.clone())));
        }
        check(&change, membership).map_err(Refusal::Change)?;
        self.pending = Some(Pending {
            request,
            change,
            since: now,
            epoch: membership.epoch,
            again_at: now,
            is_proposed: false,
        });
        Ok(())
    }

    /// The learner of a change that is not proposed yet, if it was heard lately, and the moment of
    /// the request.
    pub(crate) fn heard_learner(&self, now: Monotonic, profile: &Profile) -> Option<(NodeId, Monotonic)> {
        let pending = self.pending.as_ref().filter(|pending| !pending.is_proposed)?;
        let joins = pending.change.joins()?;
        let is_heard = now.since(self.learners.get(&joins)?.heard_at) < profile.suspect_after;
        is_heard.then_some((joins, pending.since))
    }

    /// Ends the pending change without making it. Returns its request.
    pub(crate) fn give_up(&mut self) -> Option<RequestId> {
        self.pending.take().map(|pending| pending.request)
    }

    /// The record to skip, if the pending change is a skip.
    pub(crate) fn skips(&self) -> Option<Timestamp> {
        match self.pending.as_ref()?.change {
            Change::Skip(record) => Some(record),
            _ => None,
        }
    }

    /// Whether one of these decrees has made the pending choice of coordinators, or the pending
    /// move.
    pub(crate) fn is_made_by(&self, decrees: &[Decree]) -> bool {
        let Some(pending) = &self.pending else { return false };
        let mut later = decrees.iter().rev().take_while(|decree| decree.epoch > pending.epoch);
        later.any(|decree| match (&pending.change, decree.placement.seating()) {
            (Change::Place(placement), _) => decree.placement == *placement,
            (Change::Move { group, to }, Some(seating)) => to.iter().all(|node| seating.wanted(*group).contains(node)),
            _ => false,
        })
    }

    /// Ends the pending change, because it was made. Later decrees may have changed the same again.
    pub(crate) fn end(&mut self) -> Progress {
        let pending = self.pending.take().expect("only a pending change can have been made");
        Progress::Done(pending.request)
    }

    /// What to do now for a record that is to be skipped. `is_skipped` says whether a decree skips
    /// it, and `is_passed` whether this node has evaluated past it. `epoch` is the current one.
    pub(crate) fn progress_of_skip(
        &mut self,
        (is_skipped, is_passed): (bool, bool),
        epoch: Epoch,
        now: Monotonic,
    ) -> Progress {
        let Some(Pending {
            request,
            change: Change::Skip(record),
            since,
            epoch: tried,
            again_at,
            ..
        }) = &mut self.pending
        else {
            return Progress::Wait;
        };
        let (request, record, waited) = (*request, *record, now.since(*since));
        if is_passed && !is_skipped {
            // The record could be evaluated after all.
            self.pending = None;
            return Progress::Failed(request, ChangeError::NotStandingBefore(record));
        }
        if !is_skipped && waited < SKIP_PATIENCE {
            if *tried != epoch {
                // The last epoch has ended without the skip. Each further attempt costs another
                // epoch, so the pauses grow.
                *tried = epoch;
                *again_at = now.plus(waited.max(SKIP_PAUSE));
            }
            return match now >= *again_at {
                true => Progress::Skip(record),
                false => Progress::Wait,
            };
        }
        if is_skipped && !is_passed {
            return Progress::Wait;
        }
        self.pending = None;
        let seconds = SKIP_PATIENCE.as_secs();
        match is_skipped {
            true => Progress::Done(request),
            false => Progress::Failed(request, ChangeError::NotSkipped { record, seconds }),
        }
    }

    /// What to do now for a change of the members or coordinators. A change that is done or has
    /// failed is removed.
    ///
    /// `membership` is that of the current epoch. `is_complete` says whether a majority of its
    /// members has acknowledged in it. `evaluated` is how far this node has evaluated. `is_live`
    /// says whether a node was heard recently.
    pub(crate) fn progress(
        &mut self,
        membership: &Membership,
        is_complete: bool,
        evaluated: Hlc,
        is_live: impl Fn(NodeId) -> bool,
        now: Monotonic,
        profile: &Profile,
    ) -> Progress {
        let Some(Pending {
            request, change, since, ..
        }) = self.pending.clone()
        else {
            return Progress::Wait;
        };
        // A skip changes neither members nor placement, so it would count as done at once.
        assert!(
            !matches!(change, Change::Skip(_)),
            "the {change} is taken for a change of the members"
        );
        let members = change.applied_to(&membership.members);
        let fail = |this: &mut Self, error| {
            this.pending = None;
            Progress::Failed(request, error)
        };
        let placement = match change.placed(membership) {
            Ok(placement) => placement,
            Err(error) => return fail(self, error.into()),
        };
        if (&members, &placement) == (&membership.members, &membership.placement) {
            if is_complete {
                self.pending = None;
                return Progress::Done(request);
            }
            return Progress::Wait;
        }
        if !membership.is_member(self.own) {
            // This node's proposal was for an epoch that another decree has begun.
            let own = self.own;
            return fail(self, ChangeError::HasLeft(own));
        }
        if let Err(error) = check(&change, membership) {
            // Another change was decided in the meantime.
            return fail(self, error);
        }
        let is_heard = |node: NodeId| {
            let learner = self.learners.get(&node);
            let is_learning = learner.is_some_and(|learner| now.since(learner.heard_at) < profile.suspect_after);
            is_live(node) || is_learning
        };
        if let Some(joins) = change.joins() {
            let learner = self.learners.get(&joins).filter(|_| is_heard(joins));
            if learner.is_none_or(|learner| learner.evaluated.plus(NEARLY) < evaluated) {
                let was_heard = self
                    .learners
                    .get(&joins)
                    .is_some_and(|learner| learner.heard_at >= since);
                if !was_heard && now.since(since) >= HEARD_WITHIN.max(profile.suspect_after * 2) {
                    return fail(self, ChangeError::NotHeard(joins));
                }
                if now.since(since) < LEARNER_PATIENCE {
                    return Progress::Wait;
                }
                let seconds = LEARNER_PATIENCE.as_secs();
                return fail(self, ChangeError::NotCaughtUp { node: joins, seconds });
            }
        }
        let live = members.iter().filter(|member| is_heard(**member)).count();
        if live < majority(members.len()) {
            let members = members.len();
            return fail(self, ChangeError::NoMajority { live, members });
        }
        assert!(
            (1..=MEMBERS_MAX).contains(&members.len()),
            "the {change} would leave {} members",
            members.len()
        );
        self.pending.iter_mut().for_each(|pending| pending.is_proposed = true);
        Progress::Propose(members, placement)
    }
}

fn check(change: &Change, membership: &Membership) -> Result<(), ChangeError> {
    if let Some(leaves) = change.leaves() {
        let has_left = change.joins().is_some_and(|joins| membership.is_member(joins));
        if !membership.is_member(leaves) && !has_left {
            return Err(ChangeError::NotMember(leaves));
        }
        if membership.members == [leaves] && change.joins().is_none() {
            return Err(ChangeError::LastMember(leaves));
        }
    }
    if let Change::Replace { leaves, joins } = change
        && membership.is_member(*leaves)
        && membership.is_member(*joins)
    {
        return Err(ChangeError::IsMember(*joins));
    }
    if let Change::Place(placement) = change
        && (!placement.is_possible() || placement.seating().is_some())
    {
        return Err(ChangeError::NoPlacement);
    }
    if let Change::Place(Placement::Nodes(nodes)) = change
        && let Some(stranger) = nodes.iter().find(|node| !membership.is_member(**node))
    {
        return Err(ChangeError::CannotCoordinate(*stranger));
    }
    if change.applied_to(&membership.members).len() > MEMBERS_MAX {
        return Err(ChangeError::TooMany(membership.members.len()));
    }
    change.placed(membership)?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::super::testing::{hlc, node};
    use super::*;
    const NOW: Monotonic = Monotonic(1_000_000);
    const REQUEST: RequestId = RequestId(1);

    fn membership(members: &[u32]) -> Membership {
        let nodes = || members.iter().copied().map(node);
        Membership::new(Epoch::FIRST, nodes(), nodes()).unwrap()
    }

    fn progress(reconfiguration: &mut Reconfiguration, members: &[u32], is_complete: bool, live: &[u32]) -> Progress {
        let is_live = |member: NodeId| live.contains(&member.number());
        let profile = Profile::wan();
        reconfiguration.progress(&membership(members), is_complete, hlc(1), is_live, NOW, &profile)
    }

    #[test]
    fn a_learner_joins_once_it_is_heard_and_near_and_the_change_is_done_once_the_new_members_are_complete() {
        let mut reconfiguration = Reconfiguration::new(node(1));
        let join = Change::Join(node(4));
        reconfiguration
            .request(REQUEST, join.clone(), &membership(&[1, 2, 3]), NOW)
            .unwrap();
        let busy = reconfiguration.request(RequestId(2), Change::Leave(node(1)), &membership(&[1, 2, 3]), NOW);
        assert_eq!(busy, Err(Refusal::Change(ChangeError::Busy(join))));
        assert_eq!(
            progress(&mut reconfiguration, &[1, 2, 3], true, &[1, 2, 3]),
            Progress::Wait
        );
        reconfiguration.on_learner(node(4), hlc(1), NOW);
        let propose = Progress::Propose([1, 2, 3, 4].map(node).to_vec(), Placement::default());
        assert_eq!(progress(&mut reconfiguration, &[1, 2, 3], true, &[1, 2, 3]), propose);
        assert_eq!(
            progress(&mut reconfiguration, &[1, 2, 3, 4], false, &[1, 2, 3]),
            Progress::Wait
        );
        assert_eq!(
            progress(&mut reconfiguration, &[1, 2, 3, 4], true, &[1, 2, 3]),
            Progress::Done(REQUEST)
        );
    }

    #[test]
    fn who_has_left_by_another_change_gives_up_its_own_and_who_left_by_its_own_waits_for_the_end_of_it() {
        let mut reconfiguration = Reconfiguration::new(node(1));
        let all = membership(&[1, 2, 3]);
        reconfiguration
            .request(REQUEST, Change::Leave(node(2)), &all, NOW)
            .unwrap();
        let error = ChangeError::HasLeft(node(1));
        assert_eq!(
            progress(&mut reconfiguration, &[2, 3], false, &[2, 3]),
            Progress::Failed(REQUEST, error)
        );
        reconfiguration
            .request(REQUEST, Change::Leave(node(1)), &all, NOW)
            .unwrap();
        assert_eq!(progress(&mut reconfiguration, &[2, 3], false, &[2, 3]), Progress::Wait);
        assert_eq!(
            progress(&mut reconfiguration, &[2, 3], true, &[2, 3]),
            Progress::Done(REQUEST)
        );
    }

    #[test]
    fn what_would_lose_the_data_or_stop_the_cluster_is_refused() {
        let mut reconfiguration = Reconfiguration::new(node(1));
        let mut refused =
            |change, members: &[u32]| match reconfiguration.request(REQUEST, change, &membership(members), NOW) {
                Err(Refusal::Change(error)) => error,
                other => panic!("{other:?}"),
            };
        assert_eq!(refused(Change::Leave(node(1)), &[1]), ChangeError::LastMember(node(1)));
        assert_eq!(
            refused(Change::Leave(node(9)), &[1, 2]),
            ChangeError::NotMember(node(9))
        );
        let replace = Change::Replace {
            leaves: node(1),
            joins: node(2),
        };
        assert_eq!(refused(replace, &[1, 2, 3]), ChangeError::IsMember(node(2)));
        reconfiguration
            .request(REQUEST, Change::Leave(node(2)), &membership(&[1, 2, 3]), NOW)
            .unwrap();
        let error = ChangeError::NoMajority { live: 1, members: 2 };
        assert_eq!(
            progress(&mut reconfiguration, &[1, 2, 3], true, &[1, 2]),
            Progress::Failed(REQUEST, error)
        );
    }
}
