//! What becomes of a record whose result no peer has: it is voided, passed by a snapshot, run by a
//! stand-in, or reported.

use std::time::Duration;

use super::callers::Waiting;
use super::following::{Claim, Wanted};
use super::{Driver, Effect};
use crate::driver::call::Caller;
use crate::driver::work::Work;
use crate::groups::Route;
use crate::handoff::Voiding;
use crate::id::{GroupId, NodeId};
use crate::names::tracing;
use crate::protocol::host::{HostInput, News};
use crate::protocol::node::{Node, Standing, Stop};
use crate::protocol::{Change, Input};
use crate::thunk::build::Build;
use crate::time::{Hlc, Monotonic, Now, Timestamp};

/// How much later each further member proposes.
const STAGGER: Duration = Duration::from_millis(250);
/// The longest pause after proposals that have failed.
const BACKOFF_MAX: Duration = Duration::from_secs(8);
/// From this wait on a result counts as missing, and not as late.
const MISSING_AFTER: Duration = Duration::from_millis(1_500);
/// How long a stand-in waits for a member that does not answer, and that may have the result.
const ABSENT_AFTER: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
pub(super) struct Voids {
    /// The build whose records an operator lets this one run.
    pub(super) stand_in: Option<Build>,
    /// No record above this has been left to a stand-in.
    stood_in_upto: Hlc,
    /// The start of the last epoch whose decree the journal knows.
    known: Hlc,
    /// The proposal that was judged last in that epoch.
    judged: Option<Timestamp>,
    pub(super) is_proposing: bool,
    backoff: Duration,
    paused_until: Monotonic,
}

impl Voids {
    pub(super) fn on_reply(&mut self, is_decided: bool, now: Monotonic) {
        self.backoff = if is_decided {
            Duration::ZERO
        } else {
            BACKOFF_MAX.min(2 * self.backoff + STAGGER)
        };
        (self.is_proposing, self.paused_until) = (false, now.plus(self.backoff));
    }
}

impl<C: Caller> Driver<C> {
    /// Passes new decrees to the journal, and judges a new proposal. This comes before any batch of
    /// the same step is handed out, and before the promise leaves, which waits for a sync.
    pub(super) fn note_voids(&mut self, effects: &mut Vec<Effect<C>>) {
        let known = std::mem::replace(&mut self.voids.known, self.node.epoch_start());
        if known != self.voids.known {
            self.voids.judged = None;
            if self
                .node
                .voidings(known)
                .map(|(voiding, start)| self.journal().void(voiding, start))
                .count()
                > 0
            {
                effects.push(Effect::Work(Work::credit()));
            }
        }
        let skip = self.node.may_skip();
        if std::mem::replace(&mut self.voids.judged, skip) != skip {
            let voiding = self.node.voiding_asked().filter(|voiding| self.consents_to(*voiding));
            self.node.consent_to(voiding);
        }
    }

    /// Whether this process has run none of the records, and cannot. The promise keeps
    /// the next process from running them, and this one from receiving further ones.
    fn consents_to(&self, voiding: Voiding) -> bool {
        let (Some(own), from) = (self.code.registry.build(), voiding.to_skip().hlc) else {
            return false;
        };
        let may_run = match voiding {
            Voiding::From(_, tag) => tag == Voiding::tag(own) || self.claim().highest >= from,
            Voiding::Record(at) => {
                self.runs_here(at) || self.journal().may_hold(at) || self.claim().doubtful_upto >= from
            }
        };
        !may_run && self.voids.stood_in_upto < from && self.asks_all_since(from)
    }

    fn runs_here(&self, at: Timestamp) -> bool {
        self.owners().any(|(group, node)| {
            let own = node
                .transaction_at(at)
                .filter(|transaction| self.code.registry.foreign(transaction).is_none());
            own.is_some_and(|transaction| {
                !self.host.is_divided
                    || self.host.holds(group) && Route::runners(transaction, self.host.layout().map()).contains(group)
            })
        })
    }

    /// Whether a decree needs the consent of every node that may have run a record since this time.
    fn asks_all_since(&self, time: Hlc) -> bool {
        let is_asked = |member: &NodeId| self.node.membership().is_member(*member);
        !self.node.has_lost_member_since(time)
            && self
                .owners()
                .all(|(_, node)| node.membership().members.iter().all(is_asked))
    }

    /// Has a replica that cannot evaluate the record at `at` go on from a snapshot.
    pub(super) fn leap_over(&mut self, group: GroupId, at: Timestamp) {
        match group {
            GroupId::ROOT => self.node.leap_over(at.hlc),
            _ => self.inputs.push(HostInput::News(vec![(group, News::Forgotten(at))])),
        }
    }

    pub(super) fn node_of(&self, group: GroupId) -> &Node {
        self.nodes()
            .find(|(of, _)| *of == group)
            .expect("the worker has the same groups")
            .1
    }

    pub(super) fn tend_voids(&mut self, now: Now, effects: &mut Vec<Effect<C>>) {
        let (clocks, now, members) = (now, now.monotonic, self.node.all_members());
        if !members.iter().all(|member| self.node.hears_at(*member, now)) {
            // The epoch must be able to end without that member.
            self.node.propose_voiding(None);
        }
        let first = self.following.wanted.iter().min_by_key(|(_, wanted)| wanted.at);
        let Some((&group, &wanted)) = first else { return };
        let is_missing = now.since(wanted.since) >= MISSING_AFTER;
        let node = self.node_of(group);
        let has_passed = |member: &NodeId| {
            node.row_of(*member).is_some_and(|row| row.flushed >= wanted.at.hlc)
                && self.following.claim_of(*member, wanted.since).is_some()
        };
        if is_missing && node.membership().members.iter().any(has_passed) {
            self.leap_over(group, wanted.at);
        } else if let Some(voiding) = self.voiding_of(group, wanted, now) {
            let rank = node
                .membership()
                .members
                .iter()
                .filter(|member| **member < self.node.id())
                .count();
            let due_at = wanted.since.max(self.voids.paused_until).plus(STAGGER * rank as u32);
            if due_at <= now && !self.voids.is_proposing && self.node.may_skip().is_none() {
                self.propose(voiding);
            }
        } else if let Some(upto) = self.stands_in_upto(group, wanted, clocks) {
            tracing::warn!(build = %wanted.build, "running transactions of another build, whose results are lost");
            self.voids.stood_in_upto = upto.max(self.voids.stood_in_upto);
            self.journal().stand_in(wanted.build, upto);
            effects.push(Effect::Work(Work::credit()));
        }
    }

    /// How far this process runs the records of the wanted build itself, if it does.
    ///
    /// An operator decides about an incident that has happened, and the flag may stay in the node's
    /// settings. So it covers no record that was issued after this start.
    fn stands_in_upto(&self, group: GroupId, Wanted { at, build, since, .. }: Wanted, now: Now) -> Option<Hlc> {
        let uptime_ms = now.monotonic.since(self.start.at).as_millis() as u64;
        let started = Hlc::from_unix_millis(self.node.time(now).unix_millis().saturating_sub(uptime_ms));
        let upto = started.max(self.start.highest_record).min(self.node.watermark());
        let (now, waited) = (now.monotonic, now.monotonic.since(since));
        let has_answered =
            |member: &NodeId| *member == self.node.id() || self.following.claim_of(*member, since).is_some();
        let timeout = match self.node.all_members().iter().all(has_answered) && !self.node.awaits_builds(now) {
            true => MISSING_AFTER,
            false => ABSENT_AFTER,
        };
        let is_lost = waited >= timeout
            && self
                .running(build, &self.node_of(group).membership().members, now)
                .next()
                .is_none();
        // A sole member has checked at its start what an embedded database checks.
        let is_allowed = self.start.is_alone && at.hlc <= self.start.highest_record
            || self.voids.stand_in == Some(build) && self.node.is_member() && is_lost;
        (is_allowed && at.hlc <= upto && self.node.may_skip().is_none()).then_some(upto)
    }

    /// What to void so that evaluation goes on, if every member is likely to consent.
    fn voiding_of(&self, group: GroupId, Wanted { at, build, since, .. }: Wanted, now: Monotonic) -> Option<Voiding> {
        let members = self.node.all_members();
        let runs = |members: &[NodeId]| self.running(build, members, now).next().is_some();
        if runs(&self.node_of(group).membership().members) || !self.node.is_member() || !self.asks_all_since(at.hlc) {
            return None;
        }
        let claim = |member: &NodeId| match *member == self.node.id() {
            true => Some(self.claim()),
            false => self
                .following
                .claim_of(*member, since)
                .filter(|_| self.node.hears_at(*member, now)),
        };
        let claims: Vec<Claim> = members.iter().map(claim).collect::<Option<_>>()?;
        if claims.iter().any(|claim| claim.doubtful_upto >= at.hlc) {
            return None;
        }
        // One decree takes all behind the last result. The gaps between results go one at a time.
        let (from, tag) = (
            claims.iter().map(|claim| claim.highest.next()).fold(at.hlc, Hlc::max),
            Voiding::tag(build),
        );
        let has_tail = self
            .node
            .voidings(at.hlc)
            .any(|(voiding, _)| matches!(voiding, Voiding::From(_, of) if of == tag));
        let takes_tail = !runs(&members) && from <= self.node.watermark() && self.voids.backoff.is_zero();
        Some(if takes_tail && (from == at.hlc || !has_tail) {
            Voiding::From(from, tag)
        } else {
            Voiding::Record(at)
        })
    }

    fn propose(&mut self, voiding: Voiding) {
        tracing::info!(node = %self.node.id(), ?voiding, "voiding transactions that never ran, and whose build is gone");
        self.node.propose_voiding(Some(voiding));
        self.voids.is_proposing = true;
        let (request, change) = (self.callers.wait(Waiting::Void), Change::Skip(voiding.to_skip()));
        self.inputs.push(HostInput::Node(Input::Change { request, change }));
    }

    /// The record that waits for a build which no member of its group runs.
    pub(super) fn blocked_by_build(&self, now: Monotonic) -> Option<Standing> {
        self.following
            .wanted
            .iter()
            .find_map(|(group, &Wanted { at, build, since, .. })| {
                let node = self.node_of(*group);
                let is_missing = now.since(since) >= MISSING_AFTER
                    && self.running(build, &node.membership().members, now).next().is_none();
                let id = node.transaction_at(at).filter(|_| is_missing)?.id;
                Some(Standing::Blocked(Stop {
                    at,
                    id,
                    thunk: build.declared(0),
                    is_registered: false,
                }))
            })
    }
}

#[cfg(test)]
mod tests;
