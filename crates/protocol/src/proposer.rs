//! One node's attempt to end the epoch: the proposer of single-decree Paxos.
//!
//! The proposer takes step 2 of `docs/internals/protocol.md#epoch-changes`. It collects the answers
//! of a majority. Then it takes the decree that may have been decided already, or builds one from
//! the answers, and collects the votes for it. It holds no durable state. A proposer that forgets
//! its attempt uses a higher ballot next time.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::config::Membership;
use super::decree::{Answer, Ballot, Decree};
use super::placement::Placement;
use super::{Bug, Planted};
use plimsoll_core::id::NodeId;
use plimsoll_core::quorum::majority;
use plimsoll_core::record::Skip;
use plimsoll_core::time::{Hlc, Monotonic};

/// What the next epoch should have, if this proposer may choose.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Goal {
    pub(crate) members: Vec<NodeId>,
    pub(crate) coordinators: Vec<NodeId>,
    pub(crate) placement: Placement,
    /// A record that all replicas should skip from then on.
    pub(crate) skip: Option<Skip>,
    /// The members that need not agree to that, because they cannot have applied its result alone.
    pub(crate) unasked: Vec<NodeId>,
}

/// The attempts of one node to end one epoch.
#[derive(Clone, Debug, Hash)]
pub(crate) struct Proposer {
    own: NodeId,
    state: State,
    /// The highest round seen in any ballot. The next attempt uses a higher one.
    round: u64,
    /// For checkers only.
    pub(crate) planted: Planted,
}

#[derive(Clone, Debug, Hash)]
enum State {
    Idle,
    /// Waits for the answers of a majority.
    Preparing {
        ballot: Ballot,
        goal: Goal,
        answers: BTreeMap<NodeId, Answer>,
        slow_at: Monotonic,
        give_up_at: Monotonic,
    },
    /// Waits for the votes of a majority.
    Accepting {
        ballot: Ballot,
        decree: Decree,
        votes: BTreeSet<NodeId>,
        give_up_at: Monotonic,
    },
}

/// What a proposer sends to every member, itself included, until the member answers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Proposal {
    Prepare(Ballot, Option<Skip>),
    Accept(Ballot, Decree),
}

impl Proposer {
    pub(crate) fn new(own: NodeId) -> Self {
        Self {
            own,
            state: State::Idle,
            round: 0,
            planted: Planted::default(),
        }
    }

    /// The state after a restart. `promised` is the highest ballot that this node had promised. It
    /// is at or above every ballot that this node had used.
    pub(crate) fn recover(own: NodeId, promised: Ballot) -> Self {
        Self {
            round: promised.round,
            ..Self::new(own)
        }
    }

    /// Begins an attempt with a ballot above all that this node has seen.
    pub(crate) fn begin(&mut self, goal: Goal, now: Monotonic, patience: Duration) {
        assert!(!self.is_busy(), "an attempt begins during another: {:?}", self.state);
        self.round += 1;
        let ballot = Ballot {
            round: self.round,
            proposer: self.own,
        };
        self.state = State::Preparing {
            ballot,
            goal,
            answers: BTreeMap::new(),
            slow_at: now.plus(patience / 4),
            give_up_at: now.plus(patience),
        };
    }

    /// The message that is due for the members that have not answered; none if no attempt is under
    /// way.
    pub(crate) fn proposal(&self) -> Option<Proposal> {
        match &self.state {
            State::Idle => None,
            State::Preparing { ballot, goal, .. } => Some(Proposal::Prepare(*ballot, goal.skip.clone())),
            State::Accepting { ballot, decree, .. } => Some(Proposal::Accept(*ballot, decree.clone())),
        }
    }

    /// Whether `member` has not yet answered the current message.
    pub(crate) fn awaits(&self, member: NodeId) -> bool {
        match &self.state {
            State::Idle => false,
            State::Preparing { answers, .. } => !answers.contains_key(&member),
            State::Accepting { votes, .. } => !votes.contains(&member),
        }
    }

    /// Notes that a node uses `ballot`. An attempt below it has failed, and the next one uses a
    /// higher round.
    pub(crate) fn on_ballot(&mut self, ballot: Ballot) {
        self.round = self.round.max(ballot.round);
        let own = match &self.state {
            State::Idle => return,
            State::Preparing { ballot, .. } | State::Accepting { ballot, .. } => *ballot,
        };
        if ballot > own {
            self.state = State::Idle;
        }
    }

    /// Takes in a member's answer to `answered`. Once enough members have answered, the decree is
    /// fixed. If that has taken long, it names no coordinator that `is_missed` and has not
    /// answered, unless none would be left. That one may have died meanwhile, and then the next
    /// epoch would have to end before anything commits in it.
    pub(crate) fn on_answer(
        &mut self,
        (member, answered, answer): (NodeId, Ballot, Answer),
        ending: &Membership,
        now: Monotonic,
        patience: Duration,
        is_missed: impl Fn(NodeId) -> bool,
    ) {
        let State::Preparing {
            ballot,
            goal,
            answers,
            slow_at,
            ..
        } = &mut self.state
        else {
            return;
        };
        if answered != *ballot || !ending.is_member(member) {
            return;
        }
        // A higher round ends the attempt, so answers never count for a ballot known to have lost.
        assert_eq!(
            ballot.round, self.round,
            "I-5: ballot {ballot} goes on after a higher round"
        );
        answers.insert(member, answer);
        // A member that does not answer may have evaluated the record to skip, and may have told a
        // client of the outcome.
        let is_awaited = |member| !answers.contains_key(member) && !goal.unasked.contains(member);
        let lacks_consent = match goal.skip {
            Some(_) if !self.planted.is(Bug::SkipAboveEvaluatedIgnored) => ending.members.iter().any(is_awaited),
            _ => false,
        };
        let needed = majority(ending.members.len());
        if lacks_consent || answers.len() < needed {
            return;
        }
        let stays = |node: &NodeId| answers.contains_key(node) || !ending.is_coordinator(*node) || !is_missed(*node);
        if now >= *slow_at && goal.coordinators.iter().any(stays) {
            goal.coordinators.retain(stays);
        }
        let accepted = answers
            .values()
            .filter_map(|answer| answer.accepted.as_ref())
            .max_by_key(|(ballot, _)| *ballot);
        let decree = match accepted {
            Some((_, decree)) => decree.clone(),
            None => build(ending, goal, answers.values(), self.planted),
        };
        let (ballot, give_up_at) = (*ballot, now.plus(patience));
        self.state = State::Accepting {
            ballot,
            decree,
            votes: BTreeSet::new(),
            give_up_at,
        };
    }

    /// Takes in a member's vote. Returns the decree once a majority has voted for it, because it is
    /// decided then.
    pub(crate) fn on_vote(&mut self, member: NodeId, voted: Ballot, ending: &Membership) -> Option<Decree> {
        let State::Accepting {
            ballot, decree, votes, ..
        } = &mut self.state
        else {
            return None;
        };
        if voted != *ballot || !ending.is_member(member) {
            return None;
        }
        assert_eq!(
            ballot.round, self.round,
            "I-5: ballot {ballot} goes on after a higher round"
        );
        votes.insert(member);
        if votes.len() < majority(ending.members.len()) {
            return None;
        }
        let decided = decree.clone();
        self.state = State::Idle;
        Some(decided)
    }

    /// Ends an attempt that still waits for consent to a skip. Returns whether there was one.
    pub(crate) fn give_up_skip(&mut self) -> bool {
        let waits = matches!(&self.state, State::Preparing { goal, .. } if goal.skip.is_some());
        if waits {
            self.state = State::Idle;
        }
        waits
    }

    /// Ends an attempt that has taken too long. Returns whether it did so.
    pub(crate) fn on_time(&mut self, now: Monotonic) -> bool {
        let is_over = now >= self.give_up_at();
        if is_over {
            self.state = State::Idle;
        }
        is_over
    }

    /// When the current attempt will have taken too long; [`Monotonic::NEVER`] if there is none.
    pub(crate) fn give_up_at(&self) -> Monotonic {
        match &self.state {
            State::Idle => Monotonic::NEVER,
            State::Preparing { give_up_at, .. } | State::Accepting { give_up_at, .. } => *give_up_at,
        }
    }

    /// Whether an attempt is under way.
    pub(crate) fn is_busy(&self) -> bool {
        !matches!(self.state, State::Idle)
    }
}

/// The decree that follows from the answers of a majority, if none can have been decided yet.
///
/// Invariant I-4: whatever was stable was durable on a majority. One of these members has answered,
/// so the record is at or below the highest position among the answers. Invariant I-6: `start` is
/// above every clock. A member that has answered had acknowledged every watermark, so each one is
/// at or below that member's clock. Invariant I-7: no member has evaluated the skipped record, and
/// none evaluates it before it knows how the epoch has ended.
fn build<'a>(
    ending: &Membership,
    goal: &Goal,
    answers: impl Iterator<Item = &'a Answer> + Clone,
    planted: Planted,
) -> Decree {
    let highest = |coordinator: &NodeId| {
        let positions = answers.clone().flat_map(|answer| &answer.positions);
        let of_coordinator = positions
            .filter(|(node, _)| node == coordinator)
            .map(|(_, position)| *position);
        let highest = match planted.is(Bug::LowestCut) {
            true => of_coordinator.min(),
            false => of_coordinator.max(),
        };
        (*coordinator, highest.unwrap_or_default())
    };
    let cut: Vec<(NodeId, Hlc)> = ending.coordinators.iter().map(highest).collect();
    // The cut of a coordinator that had resigned is above every clock, and says nothing of time.
    let cuts = cut
        .iter()
        .map(|(_, position)| *position)
        .filter(|position| *position != Hlc::MAX);
    let latest = match planted.is(Bug::StartBelowPromise) {
        true => cuts.min(),
        false => cuts.chain(answers.clone().map(|answer| answer.clock)).max(),
    };
    let start = latest.unwrap_or_default().next();
    assert!(
        cut.iter().all(|(_, cut)| *cut < start || *cut == Hlc::MAX) || planted.is(Bug::StartBelowPromise),
        "I-6: the next epoch starts at {start}, within the cut {cut:?}"
    );
    let is_untouched = |skip: &Skip| {
        let mut answers = answers.clone();
        answers.all(|answer| answer.evaluated < skip.start()) || planted.is(Bug::SkipAboveEvaluatedIgnored)
    };
    Decree {
        epoch: ending.epoch.next(),
        cut,
        start,
        members: goal.members.clone(),
        coordinators: goal.coordinators.clone(),
        placement: goal.placement.clone(),
        skipped: goal.skip.clone().filter(is_untouched),
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::{hlc, node};
    use super::*;
    use plimsoll_core::id::Epoch;

    const PATIENCE: Duration = Duration::from_secs(1);
    const NOW: Monotonic = Monotonic(0);

    fn ending() -> Membership {
        let nodes = [node(1), node(2), node(3)];
        Membership::new(Epoch::FIRST, nodes, nodes).unwrap()
    }

    fn goal() -> Goal {
        Goal {
            members: ending().members,
            coordinators: vec![node(1), node(2)],
            placement: Placement::default(),
            skip: None,
            unasked: Vec::new(),
        }
    }

    fn answer(positions: &[(u32, u64)], clock: u64, accepted: Option<(Ballot, Decree)>) -> Answer {
        let positions = positions
            .iter()
            .map(|(coordinator, position)| (node(*coordinator), hlc(*position)))
            .collect();
        Answer {
            positions,
            clock: hlc(clock),
            accepted,
            evaluated: Hlc::ZERO,
        }
    }

    fn ballot(round: u64, proposer: u32) -> Ballot {
        Ballot {
            round,
            proposer: node(proposer),
        }
    }

    fn tell(proposer: &mut Proposer, answered: (NodeId, Ballot, Answer)) {
        proposer.on_answer(answered, &ending(), NOW, PATIENCE, |_| false);
    }

    #[test]
    fn only_a_slow_attempt_leaves_out_a_missed_coordinator_and_only_one_that_has_not_answered() {
        let coordinators_after = |time| {
            let mut proposer = Proposer::new(node(1));
            let coordinators = ending().coordinators;
            proposer.begin(Goal { coordinators, ..goal() }, NOW, PATIENCE);
            for member in [1, 3] {
                let answered = (node(member), ballot(1, 1), answer(&[], 1, None));
                proposer.on_answer(answered, &ending(), NOW.plus(time), PATIENCE, |_| true);
            }
            let Some(Proposal::Accept(_, decree)) = proposer.proposal() else {
                panic!("no decree")
            };
            decree.coordinators
        };
        assert_eq!(coordinators_after(PATIENCE / 5), [1, 2, 3].map(node));
        assert_eq!(coordinators_after(PATIENCE / 2), [1, 3].map(node));
    }

    #[test]
    fn the_cut_is_the_highest_position_and_the_start_lies_above_every_clock() {
        let mut proposer = Proposer::new(node(1));
        proposer.begin(goal(), NOW, PATIENCE);
        tell(
            &mut proposer,
            (node(1), ballot(1, 1), answer(&[(1, 9), (2, 4)], 12, None)),
        );
        assert_eq!(
            proposer.proposal(),
            Some(Proposal::Prepare(ballot(1, 1), None)),
            "one answer is no majority"
        );
        tell(
            &mut proposer,
            (node(3), ballot(1, 1), answer(&[(1, 7), (2, 6)], 15, None)),
        );
        let Some(Proposal::Accept(_, decree)) = proposer.proposal() else {
            panic!("no decree")
        };
        assert_eq!(decree.cut, [(node(1), hlc(9)), (node(2), hlc(6)), (node(3), hlc(0))]);
        assert_eq!((decree.start, decree.epoch), (hlc(16), Epoch::new(2)));
        assert_eq!(proposer.on_vote(node(1), ballot(1, 1), &ending()), None);
        assert_eq!(
            proposer.on_vote(node(1), ballot(1, 1), &ending()),
            None,
            "a vote counts once"
        );
        assert_eq!(proposer.on_vote(node(2), ballot(1, 1), &ending()), Some(decree));
    }

    #[test]
    fn a_decree_that_may_have_been_decided_is_taken_over() {
        let mut old = Proposer::new(node(2));
        old.begin(goal(), NOW, PATIENCE);
        for member in [2, 3] {
            tell(&mut old, (node(member), ballot(1, 2), answer(&[(1, 5)], 8, None)));
        }
        let Some(Proposal::Accept(old_ballot, decree)) = old.proposal() else {
            panic!("no decree")
        };
        let mut proposer = Proposer::new(node(1));
        proposer.on_ballot(old_ballot);
        proposer.begin(goal(), NOW, PATIENCE);
        let accepted = answer(&[(1, 5)], 8, Some((old_ballot, decree.clone())));
        tell(&mut proposer, (node(3), ballot(2, 1), accepted));
        tell(&mut proposer, (node(1), ballot(2, 1), answer(&[(1, 50)], 80, None)));
        assert_eq!(proposer.proposal(), Some(Proposal::Accept(ballot(2, 1), decree)));
    }

    #[test]
    fn who_has_restarted_uses_no_ballot_again() {
        let mut proposer = Proposer::recover(node(1), ballot(3, 1));
        proposer.begin(goal(), NOW, PATIENCE);
        assert_eq!(proposer.proposal(), Some(Proposal::Prepare(ballot(4, 1), None)));
    }

    #[test]
    fn a_higher_ballot_ends_an_attempt_and_answers_to_others_do_not_count() {
        let mut proposer = Proposer::new(node(1));
        proposer.begin(goal(), NOW, PATIENCE);
        tell(&mut proposer, (node(1), ballot(1, 2), answer(&[], 1, None)));
        assert!(proposer.awaits(node(1)));
        proposer.on_ballot(ballot(1, 2));
        assert!(!proposer.is_busy());
        proposer.begin(goal(), NOW, PATIENCE);
        assert_eq!(proposer.proposal(), Some(Proposal::Prepare(ballot(2, 1), None)));
        assert!(!proposer.on_time(Monotonic(999_999)));
        assert!(proposer.on_time(Monotonic(1_000_000)));
    }
}
