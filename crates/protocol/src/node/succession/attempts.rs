//! When a node tries to end the epoch, with which goal, and how long it gives an attempt.

use std::collections::BTreeSet;
use std::time::Duration;

use rand::RngExt;

use super::{Aim, Succession};
use crate::config::Profile;
use crate::detector::Liveness;
use crate::message::{Accept, Message, Prepare, Promise, Suspicion};
use crate::proposer::{Goal, Proposal};
use plimsoll_core::id::NodeId;
use plimsoll_core::limits;
use plimsoll_core::quorum::majority;
use plimsoll_core::time::Monotonic;

impl Succession {
    /// Does what is due: begins an attempt if the epoch should end, and sends again what was not
    /// answered.
    pub(in crate::node) fn on_time(
        &mut self,
        liveness: &Liveness,
        now: Monotonic,
        profile: &Profile,
        said: &mut Vec<(NodeId, Message)>,
    ) {
        if !self.ending.is_member(self.own) {
            return;
        }
        self.proposer.on_time(now);
        if !self.proposer.is_busy() && now >= self.look_at.min(self.try_at) {
            self.look(liveness, now, profile);
            self.report_suspects(liveness, now, profile, said);
        }
        let Some(proposal) = self.proposer.proposal().filter(|_| now >= self.say_at) else {
            return;
        };
        self.say_at = now.plus(repeat_after(profile));
        // This node's own promise comes first. So it is durable before any other node hears of the
        // ballot, and a node that restarts never uses a ballot twice.
        let is_ballot_durable = !matches!(proposal, Proposal::Prepare(..)) || !self.proposer.awaits(self.own);
        for member in self
            .ending
            .members
            .iter()
            .filter(|member| self.proposer.awaits(**member))
            .filter(|member| is_ballot_durable || **member == self.own)
        {
            let epoch = self.ending.epoch;
            let message = match &proposal {
                Proposal::Prepare(ballot, skip) => Message::Prepare(Prepare {
                    epoch,
                    ballot: *ballot,
                    skip: skip.clone(),
                }),
                Proposal::Accept(ballot, decree) => Message::Accept(Accept {
                    ballot: *ballot,
                    decree: decree.clone(),
                }),
            };
            said.push((*member, message));
        }
    }

    /// Checks whether the epoch should end. Begins an attempt once this node's turn has come.
    fn look(&mut self, liveness: &Liveness, now: Monotonic, profile: &Profile) {
        let suspects_at = self.detector.suspects_at(liveness, &self.ending, now, profile);
        self.look_at = now.plus(profile.suspect_after / 5).min(suspects_at);
        let Some(goal) = self.wish(liveness, now, profile) else {
            self.try_at = Monotonic::NEVER;
            return;
        };
        if self.try_at == Monotonic::NEVER || self.is_attempt_abandoned(liveness, now, profile) {
            let turn_at = now.plus(self.back_off(liveness, &goal.coordinators, profile));
            self.try_at = self.try_at.min(turn_at);
        }
        if now >= self.try_at {
            self.attempts += 1;
            let patience = self.patience(liveness, now, profile);
            let again = self.back_off(liveness, &goal.coordinators, profile);
            let (node, epoch, coordinators) = (self.own, self.ending.epoch, &goal.coordinators);
            let silence_max = self.detector.patience(liveness, now, profile);
            tracing::info!(%node, %epoch, ?coordinators, ?silence_max, "proposing an epoch change");
            self.proposer.begin(goal, now, patience);
            // The proposer is told of every ballot that the acceptor sees, also after a restart.
            let (proposal, promised) = (self.proposer.proposal(), self.acceptor.promised);
            assert!(
                matches!(proposal, Some(Proposal::Prepare(ballot, _)) if ballot > promised),
                "I-5: {proposal:?} does not outbid {promised}"
            );
            self.try_at = now.plus(patience + again);
            self.say_at = now;
        }
    }

    /// Whether the proposer for whose attempt this node waits has died. Nothing commits meanwhile,
    /// so the wait ends before the attempt's timeout.
    fn is_attempt_abandoned(&self, liveness: &Liveness, now: Monotonic, profile: &Profile) -> bool {
        let proposer = self.acceptor.promised.proposer;
        if !self.is_fenced() || proposer == self.own {
            return false;
        }
        if self.proposer_run.is_some() && liveness.run_of(proposer) > self.proposer_run {
            return true;
        }
        // Silence is no proof. Where all links are poor, nodes would keep outbidding each other if
        // they did so for this reason more than once.
        let is_silent =
            liveness.misses(proposer, now, profile) && self.detector.silent(liveness, now, profile).contains(&proposer);
        self.attempts == 0 && (is_silent || !self.health(liveness, proposer, now, profile).is_heard())
    }

    /// Tells the other members which coordinators this one would agree to remove. It does so even
    /// if it hears no majority, because a proposer that hears it may. A member whose log is out of
    /// space names itself, so that the others need not wait for its stream to stop.
    fn report_suspects(
        &mut self,
        liveness: &Liveness,
        now: Monotonic,
        profile: &Profile,
        said: &mut Vec<(NodeId, Message)>,
    ) {
        if !liveness.has_pre_vote {
            return;
        }
        let doubted = self
            .detector
            .doubted(liveness, &self.ending, self.is_fenced(), now, profile);
        let own = liveness.is_log_full.then_some(self.own);
        let suspects = Vec::from_iter(own.into_iter().chain(doubted).take(limits::COORDINATORS_MAX));
        if suspects.is_empty() {
            return;
        }
        // Each report makes its receivers check, so without this pause they would answer each other
        // without end.
        if now >= self.report_at {
            self.report_at = now.plus(repeat_after(profile));
            let epoch = self.ending.epoch;
            let report = Message::Suspicion(Suspicion { epoch, suspects });
            let others = self.ending.members.iter().filter(|member| **member != self.own);
            said.extend(others.map(|member| (*member, report.clone())));
        }
        self.look_at = self.look_at.min(self.report_at);
    }

    /// Whether this node may propose to remove a coordinator that it suspects, or itself.
    fn may_remove(&self, liveness: &Liveness, suspect: NodeId, now: Monotonic, profile: &Profile) -> bool {
        if suspect == self.own {
            // It leaves itself out of an epoch that must end, but ends none for that.
            return self.is_resumed || self.is_fenced();
        }
        // A fenced epoch must end anyway, and members that are not fenced yet judge by other signs.
        if !liveness.has_pre_vote || self.is_fenced() {
            return true;
        }
        1 + self.suspicions.count(suspect, now, profile) >= majority(self.ending.members.len())
    }

    /// When [`Succession::on_time`] may next have something to do.
    pub(in crate::node) fn wake_at(&self) -> Monotonic {
        if !self.ending.is_member(self.own) {
            return Monotonic::NEVER;
        }
        if self.proposer.is_busy() {
            self.say_at.min(self.proposer.give_up_at())
        } else {
            self.look_at.min(self.try_at)
        }
    }

    /// The members and coordinators that the next epoch should have; none if this epoch should go
    /// on. There are four reasons to end it: other nodes are alive than its coordinators, it is
    /// fenced, a coordinator has restarted in it, or another epoch was requested here.
    fn wish(&self, liveness: &Liveness, now: Monotonic, profile: &Profile) -> Option<Goal> {
        let alive = || {
            let may_remove = |suspect| self.may_remove(liveness, suspect, now, profile);
            self.detector
                .wish(liveness, &self.ending, self.is_fenced(), may_remove, now, profile)
        };
        if let Some(Aim {
            members,
            placement,
            skip,
            unasked,
        }) = self.aim.clone()
        {
            let is_able = |member: &NodeId| {
                if !self.ending.is_member(*member) {
                    true
                } else if self.ending.is_coordinator(*member) {
                    // Only a majority's vote removes a coordinator that is heard.
                    self.health(liveness, *member, now, profile).is_heard()
                } else {
                    self.detector.may_return(liveness, *member, &self.ending, now, profile)
                }
            };
            let mut able: BTreeSet<NodeId> = match self.detector.is_borrowed() {
                // The coordinators of a group that owns keys need not be its members.
                true => BTreeSet::from_iter(alive().unwrap_or_else(|| self.ending.coordinators.clone())),
                false => members.iter().copied().filter(is_able).collect(),
            };
            if able.is_empty() {
                // Every decree must name a coordinator.
                able.extend(&members);
            }
            let coordinators = placement.choose(&able, &self.ending.coordinators);
            return Some(Goal {
                members,
                coordinators: coordinators.into_iter().collect(),
                placement,
                skip,
                unasked,
            });
        }
        let must_end = self.is_fenced() || self.has_stranded || self.is_resumed && self.ending.is_coordinator(self.own);
        let coordinators = alive().or_else(|| must_end.then(|| self.ending.coordinators.clone()))?;
        let members = self.ending.members.clone();
        Some(Goal {
            members,
            coordinators,
            placement: self.ending.placement.clone(),
            skip: None,
            unasked: Vec::new(),
        })
    }

    /// How long to wait before an attempt. The node with the lowest number among the next
    /// coordinators goes first, at once. A node that has restarted, or was asked for a change, does
    /// not wait either: no other node may know of the reason yet. An unreliable one goes ahead
    /// only to end its own stream. Random delays keep later attempts apart.
    pub(super) fn back_off(&mut self, liveness: &Liveness, coordinators: &[NodeId], profile: &Profile) -> Duration {
        let turn = profile.suspect_after / 2;
        // All members of a group that owns keys have the same aim.
        let is_news = self.ending.is_coordinator(self.own) && !self.is_fenced();
        let has_restarted = self.is_resumed && (is_news || !self.detector.is_unreliable(liveness));
        if self.attempts == 0 && (has_restarted || self.aim.is_some() && !self.detector.is_borrowed()) {
            return Duration::ZERO;
        }
        let rank = self.detector.rank(liveness, &self.ending, coordinators, profile) as u32;
        let chance = if self.attempts == 0 {
            0.0
        } else {
            self.random.random_range(0.0..1.0)
        };
        turn * rank + turn.mul_f64(chance)
    }

    /// How long half an attempt may take before this node gives it up. The time grows with each
    /// failed attempt, because disks and links may be slow. Where long pauses have shown that
    /// already, the first attempt gets up to the time of the second.
    pub(super) fn patience(&self, liveness: &Liveness, now: Monotonic, profile: &Profile) -> Duration {
        const DOUBLINGS_MAX: u32 = 3;
        let by_attempts = profile.suspect_after * (2 << self.attempts.saturating_sub(1).min(DOUBLINGS_MAX));
        by_attempts.max(self.detector.patience(liveness, now, profile) * 4)
    }

    pub(in crate::node) fn on_promise(
        &mut self,
        liveness: &Liveness,
        from: NodeId,
        promise: Promise,
        now: Monotonic,
        profile: &Profile,
    ) {
        let patience = self.patience(liveness, now, profile);
        let answered = (from, promise.ballot, promise.answer);
        let is_missed = |node| node != self.own && liveness.misses(node, now, profile);
        self.proposer
            .on_answer(answered, &self.ending, now, patience, is_missed);
        self.say_at = now;
    }
}

/// The time after which a message of an epoch change is sent again.
fn repeat_after(profile: &Profile) -> Duration {
    profile.retransmit_min.max(profile.active_tick * 4)
}
