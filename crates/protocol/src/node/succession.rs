//! The end of the epoch, as one node takes part in it: it suspects, proposes, fences, answers and
//! votes.
//!
//! This module implements `docs/internals/protocol.md#epoch-changes`. It routes between the
//! acceptor, the proposer and the detector. Answers and votes wait here for their sync marks, so
//! the node says nothing before it is durable. `Node` installs the decree, and decides what that
//! does to the streams.

mod attempts;
mod suspicions;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::hash::{Hash, Hasher};
use std::time::Duration;

use rand::SeedableRng;
use rand_xoshiro::Xoshiro256PlusPlus;

use self::suspicions::Suspicions;
use super::super::acceptor::{Acceptor, Outbid};
use super::super::config::{Membership, NodeConfig, Profile};
use super::super::decree::{Answer, Ballot, Decree};
use super::super::detector::{Detector, Liveness, PeerHealth, Rest};
use super::super::message::{self, Accept, Accepted, Message, Promise, Suspicion};
use super::super::placement::Placement;
use super::super::proposer::Proposer;
use super::super::{Planted, SyncMark};
use plimsoll_core::id::NodeId;
use plimsoll_core::quorum::majority;
use plimsoll_core::record::Skip;
use plimsoll_core::time::{Hlc, Monotonic, Now};

/// One node's part in ending one epoch.
#[derive(Clone, Debug)]
pub(super) struct Succession {
    own: NodeId,
    /// The epoch that may end, with the members that decide on it.
    ending: Membership,
    acceptor: Acceptor,
    proposer: Proposer,
    detector: Detector,
    suspicions: Suspicions,
    /// When this node may report its suspects again.
    report_at: Monotonic,
    /// This node has restarted in the epoch. The epoch must end before this node coordinates again.
    is_resumed: bool,
    /// The same holds for a coordinator that is no member.
    has_stranded: bool,
    /// The incarnation of the proposer whose ballot this node has promised, if that is known.
    proposer_run: Option<u64>,
    /// What the next epoch must bring, because it was requested here.
    aim: Option<Aim>,
    /// What this node may say once the mark has come back.
    held: VecDeque<(SyncMark, Held)>,
    /// The decree that this node is to vote for once it holds the streams up to its cut.
    asked: Option<(Ballot, Decree)>,
    /// The votes of each ballot. Every member gets them, so it knows as soon as the proposer does
    /// what is decided.
    votes: BTreeMap<Ballot, BTreeSet<NodeId>>,
    /// When to look next whether the epoch should end.
    look_at: Monotonic,
    /// When to make the next attempt, if the epoch should still end; [`Monotonic::NEVER`] if it
    /// should not.
    try_at: Monotonic,
    /// When to send the proposal again to the members that have not answered.
    say_at: Monotonic,
    /// How often this node has tried to end the epoch.
    attempts: u32,
    random: Xoshiro256PlusPlus,
}

/// What a member reports of itself in its answer to a prepare.
#[derive(Clone, Debug)]
pub(super) struct Reached {
    /// How far it durably holds each stream.
    pub(super) positions: Vec<(NodeId, Hlc)>,
    /// It lies at or above everything that the member has issued, promised or acknowledged.
    pub(super) clock: Hlc,
    /// Up to where the member may have evaluated, see [`Answer::evaluated`].
    pub(super) evaluated: Hlc,
}

/// What the next epoch must bring, because it was requested here.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Aim {
    /// Its members.
    pub(super) members: Vec<NodeId>,
    /// Which nodes operators want as coordinators.
    pub(super) placement: Placement,
    /// A record that all replicas skip from then on.
    pub(super) skip: Option<Skip>,
    /// The members that need not agree to that.
    pub(super) unasked: Vec<NodeId>,
}

/// An answer or a vote that is not durable yet.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Held {
    /// The ballot, and the record that its proposer wants to skip.
    Promise(Ballot, Option<Skip>),
    Accepted(Ballot),
}

impl Succession {
    pub(super) fn new(config: &NodeConfig, ending: &Membership, now: Monotonic) -> Self {
        Self::with(config, ending, Detector::new(config.id, ending, now))
    }

    /// The state for the epoch that follows.
    pub(super) fn succeed(
        &self,
        liveness: &mut Liveness,
        config: &NodeConfig,
        ending: &Membership,
        now: Monotonic,
    ) -> Self {
        assert_eq!(ending.epoch, self.ending.epoch.next(), "I-16: an epoch is left out");
        let mut next = Self {
            look_at: now,
            ..Self::with(
                config,
                ending,
                self.detector.succeed(liveness, &self.ending, ending, now),
            )
        };
        next.plant(self.proposer.planted);
        next
    }

    /// The state after a restart in the epoch. `vote` is the last durable vote on the epoch's end.
    pub(super) fn recover(config: &NodeConfig, ending: &Membership, vote: Option<&Acceptor>, now: Monotonic) -> Self {
        let acceptor = vote.cloned().unwrap_or_default();
        Self {
            proposer: Proposer::recover(config.id, acceptor.promised),
            acceptor,
            is_resumed: true,
            ..Self::new(config, ending, now)
        }
    }

    fn with(config: &NodeConfig, ending: &Membership, detector: Detector) -> Self {
        // Every node and epoch draws its own back-off; the seed is all that tells runs apart.
        let seed = config.seed ^ u64::from(config.id.number()).rotate_left(32) ^ ending.epoch.number();
        Self {
            own: config.id,
            ending: ending.clone(),
            acceptor: Acceptor::new(),
            proposer: Proposer::new(config.id),
            detector,
            suspicions: Suspicions::default(),
            report_at: Monotonic(0),
            is_resumed: false,
            has_stranded: false,
            proposer_run: None,
            aim: None,
            attempts: 0,
            held: VecDeque::new(),
            asked: None,
            votes: BTreeMap::new(),
            look_at: Monotonic(0),
            try_at: Monotonic::NEVER,
            say_at: Monotonic::NEVER,
            random: Xoshiro256PlusPlus::seed_from_u64(seed),
        }
    }

    /// For checkers only.
    pub(super) fn plant(&mut self, planted: Planted) {
        self.proposer.planted = planted;
    }

    /// Plants a bug: the epoch need not end because of the restart.
    pub(super) fn continue_stream(&mut self) {
        self.is_resumed = false;
    }

    /// Starts to judge the silence of other nodes. Nothing was known of them before, so none of
    /// them counts as silent.
    pub(super) fn begin(&mut self, liveness: &mut Liveness, now: Monotonic) {
        self.detector.begin(liveness, &self.ending, now);
        self.look_at = now;
    }

    /// Learns from earlier epoch changes which nodes have been sick, including this one.
    /// `had_resigned` says whether the process before this one has ended its stream.
    pub(super) fn recall(&mut self, liveness: &mut Liveness, decrees: &[Decree], had_resigned: bool, now: Now) {
        self.detector.recall_suspensions(decrees, now);
        if self.is_resumed && !had_resigned {
            let was_proposing = self.acceptor.promised.proposer == self.own;
            self.detector.recall_crash(liveness, decrees, was_proposing, now);
        }
    }

    /// Notes which coordinators another member suspects.
    pub(super) fn on_suspicion(&mut self, member: NodeId, suspicion: Suspicion, now: Monotonic) {
        assert!(self.ending.is_member(member), "only members may say this");
        self.suspicions.on_report(member, suspicion.suspects, now);
        self.look_at = now;
    }

    pub(super) fn detector(&mut self) -> &mut Detector {
        &mut self.detector
    }

    /// Notes the coordinators of the root group.
    pub(super) fn follow(&mut self, seated: &[NodeId], now: Monotonic) {
        if self.detector.follow(seated, now) {
            self.look_at = now;
        }
    }

    /// Notes that a coordinator that is no member has restarted in the epoch.
    pub(super) fn on_stranded(&mut self, now: Monotonic) {
        if !std::mem::replace(&mut self.has_stranded, true) {
            self.look_at = now;
        }
    }

    /// Sets what the next epoch must bring, as requested here.
    pub(super) fn aim(&mut self, aim: Option<Aim>, now: Monotonic) {
        if self.aim != aim {
            // A skip may be waiting for a member that has failed, and the epoch is fenced
            // meanwhile.
            if self.proposer.give_up_skip() {
                self.try_at = now;
            }
            self.aim = aim;
            self.look_at = now;
        }
    }

    pub(super) fn health(&self, liveness: &Liveness, node: NodeId, now: Monotonic, profile: &Profile) -> PeerHealth {
        self.detector.health(liveness, node, &self.ending, now, profile)
    }

    /// Whether this node must leave requested changes to the others, because it or its links are
    /// sick. Nothing commits from its prepare to its decree, so all would wait for its round trips,
    /// or for its next start. A coordinator is exempt: unless all nodes are as sick, it is about to
    /// be removed.
    pub(super) fn is_sidelined(&self, liveness: &Liveness, now: Monotonic, profile: &Profile) -> bool {
        let is_sick = liveness.has_reported_fault(self.own, now);
        !self.ending.is_coordinator(self.own)
            && (is_sick || !self.detector.can_judge(liveness, &self.ending, now, profile))
    }

    /// Whether a majority of the members was heard recently.
    pub(super) fn hears_majority(&self, liveness: &Liveness, now: Monotonic, profile: &Profile) -> bool {
        let members = &self.ending.members;
        let is_heard = |member: &&NodeId| self.health(liveness, **member, now, profile).is_heard();
        members.iter().filter(is_heard).count() >= majority(members.len())
    }

    /// The nodes that are silent now, or suspended and sick, ascending. The list is empty if this
    /// node is suspended or hears no majority, because the fault may then be its own, and clients
    /// would prefer it to the healthy nodes that it names.
    pub(super) fn silent(&self, liveness: &Liveness, now: Monotonic, profile: &Profile) -> Vec<NodeId> {
        if self.detector.is_suspended(self.own, &self.ending, now) {
            return Vec::new();
        }
        let mut silent = self.detector.silent(liveness, now, profile);
        let members = &self.ending.members;
        let heard = members.iter().filter(|member| !silent.contains(member)).count();
        if heard < majority(members.len()) {
            return Vec::new();
        }
        for &member in members {
            if self.detector.is_suspended(member, &self.ending, now)
                && !self.health(liveness, member, now, profile).is_healthy()
                && let Err(index) = silent.binary_search(&member)
            {
                silent.insert(index, member);
            }
        }
        silent
    }

    /// Whether `node` counts in this epoch when code is checked.
    pub(super) fn is_present(&self, liveness: &Liveness, node: NodeId, now: Monotonic, profile: &Profile) -> bool {
        self.detector.is_present(liveness, node, &self.ending, now, profile)
    }

    /// Whether the epoch is fenced here. Then this node issues and acknowledges nothing more in it.
    pub(super) fn is_fenced(&self) -> bool {
        self.acceptor.is_fenced()
    }

    /// This node's vote, which must be durable before any node is told of it.
    pub(super) fn acceptor(&self) -> &Acceptor {
        &self.acceptor
    }

    /// The decree that this node was asked to vote for. It must first hold the streams up to the
    /// cut.
    pub(super) fn asked(&self) -> Option<&Decree> {
        self.asked.as_ref().map(|(_, decree)| decree)
    }

    /// Notes that this node runs, later than planned by `late`. `active_since` says since when the
    /// cluster has been active.
    pub(super) fn on_step(
        &mut self,
        liveness: &mut Liveness,
        late: Duration,
        active_since: Option<Monotonic>,
        now: Monotonic,
        profile: &Profile,
    ) {
        self.detector.on_step(liveness, late, active_since, now, profile);
    }

    /// Notes that the silence of other nodes until now is no sign of a failure.
    pub(super) fn forgive_silence(&mut self, liveness: &mut Liveness, now: Monotonic) {
        self.detector.forgive_silence(liveness, now);
    }

    /// Notes how long messages of `node` are on their way.
    pub(super) fn on_measured(&mut self, liveness: &mut Liveness, node: NodeId, one_way: Duration) {
        self.detector.on_measured(liveness, node, one_way);
    }

    /// Notes that this node or another one holds the stream of `node` up to `position`. `carried`
    /// is how long this news was on its way from the other node.
    pub(super) fn on_moved(
        &mut self,
        liveness: &mut Liveness,
        node: NodeId,
        position: Hlc,
        carried: Duration,
        now: Monotonic,
    ) {
        self.detector.on_moved(liveness, node, position, carried, now);
    }

    /// The members that were removed from the coordinators within the last ten minutes and do not
    /// coordinate now.
    pub(super) fn resting(&self, liveness: &Liveness, now: Monotonic, profile: &Profile) -> BTreeMap<NodeId, Rest> {
        self.detector.resting(liveness, &self.ending, now, profile)
    }

    /// Notes that the process of `node` has ended.
    pub(super) fn on_gone(&mut self, liveness: &mut Liveness, node: NodeId, now: Monotonic) {
        self.detector.on_gone(liveness, node);
        self.look_at = now;
    }

    /// Whether it is time to compare how far the coordinators' streams have come.
    pub(super) fn compares_streams(&self, liveness: &Liveness, now: Monotonic) -> bool {
        self.detector.compares_streams(liveness, now)
    }

    /// Notes how far coordinators are behind the middle one.
    pub(super) fn on_compared(
        &mut self,
        liveness: &Liveness,
        behind: impl IntoIterator<Item = (NodeId, Duration)>,
        now: Monotonic,
        profile: &Profile,
    ) {
        let unresponsive = self.detector.unresponsive(liveness, &self.ending, now, profile);
        self.detector.on_compared(liveness, behind, &unresponsive, now);
    }

    /// Notes that the stream of `node` has come to its end.
    pub(super) fn on_resigned(&mut self, node: NodeId) {
        self.detector.on_resigned(node);
    }

    /// Notes that a message of `node` has come.
    pub(super) fn on_heard(&mut self, liveness: &mut Liveness, node: NodeId, now: Monotonic, profile: &Profile) {
        self.detector.on_heard(liveness, node, now, profile);
    }

    /// The same if another node may have carried the message.
    pub(super) fn on_seen(&mut self, liveness: &mut Liveness, node: NodeId, now: Monotonic, profile: &Profile) {
        self.detector.on_seen(liveness, node, now, profile);
    }

    /// Handles a prepare. Returns whether the promise is new. Then the caller must persist it under
    /// `mark`, and the answer follows once that is durable.
    ///
    /// Otherwise `said` gets the reason for a refusal, or the same answer again. `held` returns how
    /// far this node has come, given the record to skip.
    pub(super) fn on_prepare(
        &mut self,
        liveness: &Liveness,
        (ballot, skip): (Ballot, Option<Skip>),
        (mark, now): (SyncMark, Monotonic),
        profile: &Profile,
        held: impl Fn(Option<Skip>) -> Reached,
        said: &mut Vec<(NodeId, Message)>,
    ) -> bool {
        self.proposer.on_ballot(ballot);
        if self.acceptor.promised == ballot {
            if !self.is_held(&Held::Promise(ballot, skip.clone())) {
                said.push(self.promise(ballot, held(skip)));
            }
            return false;
        }
        if let Err(outbid) = self.acceptor.prepare(ballot, skip.clone()) {
            said.extend(self.outbid(ballot, outbid));
            return false;
        }
        self.hold(mark, Held::Promise(ballot, skip));
        self.proposer_run = liveness.run_of(ballot.proposer);
        if ballot.proposer != self.own {
            // Another node is already trying. This node gives it time.
            let patience = self.patience(liveness, now, profile);
            self.try_at = now.plus(patience + self.back_off(liveness, &[], profile));
        }
        true
    }

    /// Keeps an answer or a vote back until `mark` is durable.
    fn hold(&mut self, mark: SyncMark, what: Held) {
        // A repeated prepare or accept is answered from the first one, and is not written again.
        assert!(!self.is_held(&what), "{what:?} is written twice");
        let last = self.held.back().map(|(last, _)| *last);
        assert!(last <= Some(mark), "{what:?} waits for {mark:?} behind {last:?}");
        self.held.push_back((mark, what));
    }

    fn is_held(&self, what: &Held) -> bool {
        self.held.iter().any(|(_, held)| held == what)
    }

    /// The answer to a prepare. Everything in `reached` must be durable.
    fn promise(&self, ballot: Ballot, reached: Reached) -> (NodeId, Message) {
        let promised = self.acceptor.promised;
        assert!(
            ballot <= promised,
            "I-5: ballot {ballot} is answered, but only {promised} is promised"
        );
        let answer = Answer {
            positions: reached.positions,
            clock: reached.clock,
            evaluated: reached.evaluated,
            accepted: self.acceptor.accepted.clone(),
        };
        let epoch = self.ending.epoch;
        (ballot.proposer, Message::Promise(Promise { epoch, ballot, answer }))
    }

    /// The vote, for every member. It must be durable.
    fn accepted(&self, ballot: Ballot) -> impl Iterator<Item = (NodeId, Message)> {
        let voted = self.acceptor.accepted.as_ref().map(|(voted, _)| *voted);
        assert!(
            Some(ballot) <= voted,
            "I-5: a vote in {ballot} is announced, but the last one is {voted:?}"
        );
        let accepted = Accepted {
            epoch: self.ending.epoch,
            ballot,
        };
        let members = self.ending.members.iter().copied();
        members.map(move |member| (member, Message::Accepted(accepted.clone())))
    }

    /// Notes a decree to vote for. [`Succession::vote`] votes once the streams are held.
    pub(super) fn on_accept(&mut self, accept: Accept, said: &mut Vec<(NodeId, Message)>) {
        self.proposer.on_ballot(accept.ballot);
        if self.acceptor.has_accepted(accept.ballot) {
            if !self.is_held(&Held::Accepted(accept.ballot)) {
                said.extend(
                    self.accepted(accept.ballot)
                        .filter(|(to, _)| *to == accept.ballot.proposer),
                );
            }
            return;
        }
        match self.acceptor.check_ballot(accept.ballot) {
            Err(outbid) => said.extend(self.outbid(accept.ballot, outbid)),
            Ok(()) => self.asked = Some((accept.ballot, accept.decree)),
        }
    }

    /// Votes for the decree that was noted, and returns whether there was one. The caller must
    /// durably hold the streams up to the decree's cut, and must persist the vote under `mark`.
    pub(super) fn vote(&mut self, mark: SyncMark) -> bool {
        let Some((ballot, decree)) = self.asked.take() else {
            return false;
        };
        if self.acceptor.accept(ballot, decree).is_err() {
            return false;
        }
        self.hold(mark, Held::Accepted(ballot));
        true
    }

    /// Notes a vote. Returns the decree once a majority has voted for it, if this node has proposed
    /// it or has voted for it itself.
    pub(super) fn on_accepted(&mut self, from: NodeId, accepted: &Accepted) -> Option<Decree> {
        let ballot = accepted.ballot;
        if let Some(decree) = self.proposer.on_vote(from, ballot, &self.ending) {
            return Some(decree);
        }
        if !self.ending.is_member(from) || ballot < self.acceptor.promised {
            return None;
        }
        // Votes of ballots that cannot be accepted here any more say nothing new.
        self.votes = self.votes.split_off(&self.acceptor.promised);
        let votes = self.votes.entry(ballot).or_default();
        votes.insert(from);
        let is_decided = votes.len() >= majority(self.ending.members.len());
        let (_, decree) = self
            .acceptor
            .accepted
            .as_ref()
            .filter(|(own, _)| is_decided && *own == ballot)?;
        Some(decree.clone())
    }

    pub(super) fn on_outbid(&mut self, outbid: &message::Outbid) {
        self.proposer.on_ballot(outbid.ballot);
    }

    /// Notes that everything up to `mark` is durable, and adds the messages that may be sent now.
    /// `held` returns how far this node has come.
    pub(super) fn on_persisted(
        &mut self,
        mark: SyncMark,
        held: impl Fn(Option<Skip>) -> Reached,
        said: &mut Vec<(NodeId, Message)>,
    ) {
        while let Some((_, what)) = self.held.pop_front_if(|(held, _)| *held <= mark) {
            match what {
                // This node may have promised a higher ballot since. Its promise of the lower one
                // is still true.
                Held::Promise(ballot, skip) => said.push(self.promise(ballot, held(skip))),
                Held::Accepted(ballot) => said.extend(self.accepted(ballot)),
            }
        }
    }

    /// Nothing while this node's own ballot is not durable. With a hung disk it never will be, and
    /// would only make the others give up theirs.
    fn outbid(&self, ballot: Ballot, Outbid(higher): Outbid) -> Option<(NodeId, Message)> {
        let is_unsynced = |(_, held): &(_, Held)| matches!(held, Held::Promise(promised, _) if *promised == higher);
        let outbid = message::Outbid {
            epoch: self.ending.epoch,
            ballot: higher,
        };
        (higher.proposer != self.own || !self.held.iter().any(is_unsynced))
            .then_some((ballot.proposer, Message::Outbid(outbid)))
    }
}

impl Succession {
    /// The hash for model checks, which covers `liveness` too. The random generator is left out,
    /// because its values follow from the seed and the attempts.
    pub(super) fn fingerprint(&self, liveness: &Liveness, state: &mut impl Hasher) {
        let Self {
            own: _,
            ending,
            acceptor,
            proposer,
            detector,
            suspicions,
            report_at,
            is_resumed,
            has_stranded,
            proposer_run,
            aim,
            held,
            asked,
            votes,
            look_at,
            try_at,
            say_at,
            attempts,
            random: _,
        } = self;
        detector.fingerprint(liveness, state);
        (ending, acceptor, proposer, is_resumed, aim, held, asked).hash(state);
        (votes, has_stranded, proposer_run, suspicions, report_at).hash(state);
        (look_at, try_at, say_at, attempts).hash(state);
    }
}

#[cfg(test)]
mod tests;
