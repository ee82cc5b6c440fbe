//! What becomes of a record whose result no peer has: it is voided, passed by a snapshot, run by a
//! stand-in, or reported.

use std::time::Duration;

use super::following::{Following, Wanted, own_exposure};
use super::holding::names_trust;
use crate::engine::context::Context;
use crate::engine::messages::{Effect, Work};
use crate::engine::peer::Exposure;
use crate::groups::Route;
use crate::handoff::Voiding;
use crate::id::{GroupId, NodeId};
use crate::names::tracing;
use crate::protocol::node::{Standing, Stop};
use crate::protocol::{Change, Reply};
use crate::quorum::majority;
use crate::record::Trust;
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
pub(crate) struct Voids {
    /// The build whose records an operator lets this one run.
    pub(crate) stand_in: Option<Build>,
    /// No record above this has been left to a stand-in.
    stood_in_upto: Hlc,
    /// The start of the last epoch whose decree the journal knows.
    known: Hlc,
    /// The proposal that was judged last in that epoch.
    judged: Option<Timestamp>,
    is_proposing: bool,
    /// The members without which the last proposal was made.
    unasked: Vec<NodeId>,
    backoff: Duration,
    paused_until: Monotonic,
}

impl Voids {
    /// Passes new decrees to the journal, and judges a new proposal. This comes before any batch of
    /// the same step is handed out, and before the promise leaves, which waits for a sync.
    pub(crate) fn on_host_input<C>(&mut self, cx: &mut Context, effects: &mut Vec<Effect<C>>) {
        let known = std::mem::replace(&mut self.known, cx.root.epoch_start());
        if known != self.known {
            self.judged = None;
            let mut has_voided = false;
            for (voiding, start) in cx.root.voidings(known) {
                cx.journal().void(voiding, start);
                has_voided = true;
            }
            // A follower has been given the record already, and so may a member that was not asked.
            for (record, start) in cx.root.skips(known).filter(|_| !cx.host.is_divided) {
                cx.journal().skip(record, start);
                has_voided = true;
            }
            effects.extend(has_voided.then_some(Effect::Work(Work::Resume)));
        }
        let skip = cx.root.may_skip();
        if std::mem::replace(&mut self.judged, skip) != skip {
            // A follower cannot run a record, so it judges a skip like a voiding.
            let is_followed = |at: &Timestamp| {
                let record = cx.root.transaction_at(*at).filter(|_| names_trust(cx));
                record.is_some_and(|record| cx.registry.foreign(record).is_some())
            };
            let asked = cx
                .root
                .voiding_asked()
                .or(skip.filter(is_followed).map(Voiding::Record));
            let consents = asked.is_some_and(|voiding| self.consents_to(cx, voiding));
            cx.root.consent_to(skip.filter(|_| consents));
        }
    }

    /// Whether this process has run none of the records, and cannot. The promise keeps
    /// the next process from running them, and this one from receiving further ones.
    fn consents_to(&self, cx: &Context, voiding: Voiding) -> bool {
        let (Some(own), from) = (cx.registry.build(), voiding.to_skip().hlc) else {
            return false;
        };
        let may_run = match voiding {
            Voiding::From(_, tag) => {
                let is_own = |(at, one)| voiding.covers(at, one) && cx.registry.foreign(one).is_none();
                tag == Voiding::tag(own, Trust::All)
                    || cx.root.handed_out().any(is_own)
                    || own_exposure(cx).highest >= from
            }
            Voiding::Record(at) => {
                runs_here(cx, at) || cx.journal().may_hold(at) || own_exposure(cx).doubtful_upto >= from
            }
        };
        !may_run && self.stood_in_upto < from
    }

    /// Deals with the first record that waits for a result. Returns the change to propose, if any.
    pub(super) fn tend<C>(
        &mut self,
        cx: &mut Context,
        following: &Following,
        now: Now,
        effects: &mut Vec<Effect<C>>,
    ) -> Option<Change> {
        let is_settled = |member: &NodeId| self.unasked.contains(member) || cx.root.hears_at(*member, now.monotonic);
        if !cx.root.all_members().iter().all(is_settled) {
            // The epoch must be able to end without that member.
            cx.root.propose_skip(None, &[]);
        }
        let (&group, &wanted) = following.wanted.iter().min_by_key(|(_, wanted)| wanted.at)?;
        let node = cx.node_of(group);
        let has_passed = |member: &NodeId| {
            node.row_of(*member).is_some_and(|row| row.flushed >= wanted.at.hlc)
                && following.exposure_of(*member, wanted.since).is_some()
        };
        let members = &node.membership().members;
        if now.monotonic.since(wanted.since) >= MISSING_AFTER && members.iter().any(has_passed) {
            cx.skip_by_snapshot(group, wanted.at);
        } else if let Some(voiding) = self.voiding_of(cx, following, (group, wanted), now.monotonic) {
            let rank = members.iter().filter(|member| **member < cx.id()).count();
            let due_at = wanted.since.max(self.paused_until).plus(STAGGER * rank as u32);
            if due_at <= now.monotonic && !self.is_proposing && cx.root.may_skip().is_none() {
                tracing::info!(node = %cx.id(), ?voiding, "voiding transactions that never ran, and whose build is gone");
                return Some(self.propose(cx, voiding.to_skip(), now.monotonic));
            }
        } else if let Some(upto) = self.stands_in_upto(cx, following, (group, wanted), now) {
            tracing::warn!(build = %wanted.build, "running transactions of another build, whose results are lost");
            self.stood_in_upto = upto.max(self.stood_in_upto);
            cx.journal().stand_in(wanted.build, upto);
            effects.push(Effect::Work(Work::Resume));
        }
        None
    }

    /// The change that skips a poison call, if the live members suffice and it is this one's turn.
    pub(super) fn propose_skip(&mut self, cx: &mut Context, call: Timestamp, now: Monotonic) -> Option<Change> {
        let mut live = cx.root.all_members();
        live.retain(|member| cx.root.hears_at(*member, now));
        let record = cx.root.transaction_at(call)?;
        let trust = match Trust::of(&record.footprint) {
            // An absent member may hold results that rest on this one.
            Trust::Nobody => Trust::All,
            trust => trust,
        };
        let is_first = cx.running(Build::of(record)?, &live, now).next() == Some(cx.id());
        let is_due = is_first && self.paused_until <= now && !self.is_proposing && cx.root.may_skip().is_none();
        if !is_due || !may_void(cx, &live, (call.hlc, trust)) {
            return None;
        }
        let thunk = record.submitted_thunk();
        tracing::error!(node = %cx.id(), %call, %thunk, "skipping a transaction that crashes every node of its build");
        Some(self.propose(cx, call, now))
    }

    fn propose(&mut self, cx: &mut Context, skip: Timestamp, now: Monotonic) -> Change {
        self.unasked = cx.root.all_members();
        self.unasked.retain(|member| !cx.root.hears_at(*member, now));
        cx.root.propose_skip(Some(skip), &self.unasked);
        self.is_proposing = true;
        Change::Skip(skip)
    }

    /// Takes the reply to this node's proposal.
    pub(crate) fn on_reply(&mut self, reply: &Reply, now: Monotonic) {
        assert!(self.is_proposing, "only a change that was proposed is answered");
        self.backoff = match reply {
            Reply::Changed { .. } => Duration::ZERO,
            _ => BACKOFF_MAX.min(2 * self.backoff + STAGGER),
        };
        (self.is_proposing, self.paused_until) = (false, now.plus(self.backoff));
    }

    /// How far this process runs the records of the wanted build itself, if it does.
    ///
    /// An operator decides about an incident that has happened, and the flag may stay in the node's
    /// settings. So it covers no record that was issued after this start.
    fn stands_in_upto(
        &self,
        cx: &Context,
        following: &Following,
        (group, Wanted { at, build, since, .. }): (GroupId, Wanted),
        now: Now,
    ) -> Option<Hlc> {
        let upto = cx.started(now).max(cx.start.highest_record).min(cx.root.watermark());
        let (now, waited) = (now.monotonic, now.monotonic.since(since));
        let has_answered = |member: &NodeId| *member == cx.id() || following.exposure_of(*member, since).is_some();
        let timeout = match cx.root.all_members().iter().all(has_answered) && !cx.root.awaits_builds(now) {
            true => MISSING_AFTER,
            false => ABSENT_AFTER,
        };
        let is_lost = waited >= timeout && !has_evaluator(cx, group, build, now);
        // A sole member has checked at its start what an embedded database checks.
        let is_allowed = cx.start.is_alone && at.hlc <= cx.start.highest_record
            || self.stand_in == Some(build) && cx.root.is_member() && is_lost;
        (is_allowed && at.hlc <= upto && cx.root.may_skip().is_none()).then_some(upto)
    }

    /// What to void so that evaluation goes on, if the live members suffice and are likely to
    /// consent.
    fn voiding_of(
        &self,
        cx: &Context,
        following: &Following,
        (group, Wanted { at, build, since, .. }): (GroupId, Wanted),
        now: Monotonic,
    ) -> Option<Voiding> {
        if has_evaluator(cx, group, build, now) || !cx.root.is_member() {
            return None;
        }
        let mut members = cx.root.all_members();
        members.retain(|member| cx.host.is_divided || cx.root.hears_at(*member, now));
        let of_record = cx
            .node_of(group)
            .transaction_at(at)
            .map(|one| Trust::of(&one.footprint));
        // The voiding may cover only records for which these members suffice.
        let mut trusts = [Trust::All].into_iter().chain(of_record);
        let trust = trusts.find(|trust| may_void(cx, &members, (at.hlc, *trust)))?;
        let exposure = |member: &NodeId| match *member == cx.id() {
            true => Some(own_exposure(cx)),
            false => following
                .exposure_of(*member, since)
                .filter(|_| cx.root.hears_at(*member, now)),
        };
        let exposures: Vec<Exposure> = members.iter().map(exposure).collect::<Option<_>>()?;
        if exposures.iter().any(|exposure| exposure.doubtful_upto >= at.hlc) {
            return None;
        }
        // One decree takes all records after the last result. Gaps between results go one at a
        // time.
        let after_results = exposures.iter().map(|exposure| exposure.highest.next());
        let (from, tag) = (after_results.fold(at.hlc, Hlc::max), Voiding::tag(build, trust));
        if trust == Trust::Nobody {
            // An absent member may hold results that rest on this one, so all of those must go.
            return (from == at.hlc).then_some(Voiding::From(from, tag));
        }
        let is_tail = |(voiding, _)| matches!(voiding, Voiding::From(_, of) if of == tag);
        let has_tail = cx.root.voidings(at.hlc).any(is_tail);
        let is_gone = cx.running(build, &members, now).next().is_none();
        let takes_tail = is_gone && from <= cx.root.watermark() && self.backoff.is_zero();
        Some(match takes_tail && (from == at.hlc || !has_tail) {
            true => Voiding::From(from, tag),
            false => Voiding::Record(at),
        })
    }
}

/// The record that waits for a build which no member of its group runs.
pub(super) fn blocked_by_build(cx: &Context, following: &Following, now: Monotonic) -> Option<Standing> {
    following.wanted.iter().find_map(|(group, wanted)| {
        let is_missing = now.since(wanted.since) >= MISSING_AFTER && !has_evaluator(cx, *group, wanted.build, now);
        let transaction = cx.node_of(*group).transaction_at(wanted.at).filter(|_| is_missing)?;
        Some(Standing::Blocked(Stop {
            at: wanted.at,
            id: transaction.id,
            thunk: wanted.build.declared(0),
            is_registered: false,
        }))
    })
}

/// Whether a live member of the group runs this build.
fn has_evaluator(cx: &Context, group: GroupId, build: Build, now: Monotonic) -> bool {
    let members = &cx.node_of(group).membership().members;
    cx.running(build, members, now).next().is_some()
}

fn runs_here(cx: &Context, at: Timestamp) -> bool {
    cx.owners().any(|(group, node)| {
        let own = node.transaction_at(at).filter(|one| cx.registry.foreign(one).is_none());
        own.is_some_and(|transaction| {
            !cx.host.is_divided
                || cx.host.holds(group) && Route::runners(transaction, cx.host.layout().map()).contains(group)
        })
    })
}

/// Whether the consent of the `asked` members suffices for records with this trust from `time` on
/// . They must include every node that may have applied a result at once, and one of every
/// majority that may have released a held one.
fn may_void(cx: &Context, asked: &[NodeId], (time, trust): (Hlc, Trust<'_>)) -> bool {
    // Only the members of the root group answer a prepare.
    let is_asked = |node: &NodeId| asked.contains(node) && cx.root.membership().is_member(*node);
    let suffice_for = |members: &[NodeId]| {
        members
            .iter()
            .all(|member| is_asked(member) || !trust.includes(*member))
            && members.iter().filter(|member| is_asked(member)).count() >= majority(members.len())
    };
    cx.root.members_since(time).all(suffice_for) && cx.owners().all(|(_, node)| suffice_for(&node.membership().members))
}

#[cfg(test)]
mod tests;
