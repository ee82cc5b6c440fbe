//! What becomes of a record whose result no peer has: it is voided, passed by a snapshot, run by a
//! stand-in, or reported.

use std::time::Duration;

use super::consent::{consents_to, suffices};
use super::following::{Following, Wanted, own_exposure};
use crate::engine::context::Context;
use crate::engine::messages::{Effect, Work};
use crate::engine::peer::Exposure;
use plimsoll_core::handoff::{Class, Voiding};
use plimsoll_core::id::{GroupId, NodeId};
use plimsoll_core::record::Trust;
use plimsoll_core::thunk::build::Build;
use plimsoll_core::time::{Hlc, Monotonic, Now, Timestamp};
use plimsoll_protocol::node::{Standing, Stop};
use plimsoll_protocol::{Change, ChangeError, Reply};

/// How much later each further member proposes.
const STAGGER: Duration = Duration::from_millis(250);
/// The longest pause after proposals that have failed.
const BACKOFF_MAX: Duration = Duration::from_secs(8);
/// A proposal may fail because the epoch ends anyway. From this backoff on, a member is taken to
/// refuse the whole tail, and records go one at a time.
const TAIL_BACKOFF_MAX: Duration = Duration::from_secs(1);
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
    /// The members that this proposal has to ask although they cannot evaluate.
    asked_unfit: Vec<NodeId>,
    backoff: Duration,
    paused_until: Monotonic,
    /// When a proposal for an earlier record than this node's was last under way. Members consent
    /// only to the earliest, so two groups that go on proposing together would both fail.
    preceded_at: Option<Monotonic>,
}

impl Voids {
    /// Passes new decrees to the journal, and judges a new proposal. This comes before any batch of
    /// the same step is handed out, and before the promise leaves, which waits for a sync.
    ///
    /// A message to the worker would be too late: while that is busy, helpers take batches straight
    /// from the engine, and could run and answer a record that is void.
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
            for (record, start) in cx.root.skips(known) {
                cx.journal().skip(record, start);
                has_voided = true;
            }
            effects.extend(has_voided.then_some(Effect::Work(Work::Resume)));
        }
        let skip = cx.root.may_skip();
        if std::mem::replace(&mut self.judged, skip) != skip {
            // A follower cannot run a record, so it judges a skip like a voiding.
            let is_followed = |at: &Timestamp| {
                let record = cx.transaction_at(*at);
                record.is_some_and(|record| cx.registry.foreign(record).is_some())
            };
            let asked = cx
                .root
                .voiding_asked()
                .or(skip.filter(is_followed).map(Voiding::Record));
            let consents =
                asked.is_some_and(|voiding| self.stood_in_upto < voiding.start() && consents_to(cx, voiding));
            cx.root.consent_to(skip.filter(|_| consents));
        }
    }

    /// Deals with the first record that waits for a result. Returns the change to propose, if any.
    pub(super) fn tend<C>(
        &mut self,
        cx: &mut Context,
        following: &Following,
        now: Now,
        effects: &mut Vec<Effect<C>>,
    ) -> Option<Change> {
        let will_answer = |member: &NodeId| match self.asked_unfit.contains(member) {
            true => cx.hears(*member, now.monotonic),
            false => cx.can_evaluate(*member, now.monotonic),
        };
        let is_settled = |member: &NodeId| cx.root.unasked().contains(member) || will_answer(member);
        if self.is_proposing && !cx.root.all_members().iter().all(is_settled) {
            // The epoch must be able to end without that member.
            cx.root.withdraw_skip();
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
        } else if let Some((voiding, asked)) = self.next_voiding(cx, following, group, wanted, now.monotonic) {
            let rank = members
                .iter()
                .filter(|member| **member < cx.id() && cx.can_evaluate(**member, now.monotonic))
                .count();
            if cx.root.may_skip().is_some_and(|asked| asked < voiding.to_skip()) {
                self.preceded_at = Some(now.monotonic);
            }
            let yielded = self
                .preceded_at
                .map_or(wanted.since, |at| at.plus(self.backoff + 2 * STAGGER));
            let due_at = wanted
                .since
                .max(self.paused_until)
                .max(yielded)
                .plus(STAGGER * rank as u32);
            if due_at <= now.monotonic && !self.is_proposing && cx.root.may_skip().is_none() {
                tracing::info!(node = %cx.id(), ?voiding, "voiding transactions that never ran, and whose build is gone");
                return Some(self.propose(cx, voiding.to_skip(), &asked, now.monotonic));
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
    pub(super) fn propose_skip(
        &mut self,
        cx: &mut Context,
        (group, call): (GroupId, Timestamp),
        now: Monotonic,
    ) -> Option<Change> {
        let record = cx.transaction_at(call)?;
        let (build, trust) = (Build::of(record)?, Trust::of(&record.footprint));
        let is_first = cx.running(build, &cx.node_of(group).membership().members, now).next() == Some(cx.id());
        if !is_first || self.paused_until > now || self.is_proposing || cx.root.may_skip().is_some() {
            return None;
        }
        let asked = candidates(cx, now).find(|members| suffices(cx, members, (call.hlc, trust)))?;
        // A member that is not asked may hold later results that rest on the call's.
        if trust == Trust::Nobody(group)
            && !suffices(cx, &asked, (call.hlc, Trust::All))
            && let Some(voiding) = dependants_of(cx, (group, call), build)
        {
            return Some(self.propose(cx, voiding.to_skip(), &asked, now));
        }
        let thunk = record.submitted_thunk();
        tracing::error!(node = %cx.id(), %call, %thunk, "skipping a transaction that crashes every node of its build");
        Some(self.propose(cx, call, &asked, now))
    }

    /// Proposes an operator's skip of a record that waits for a build which nobody runs. Returns
    /// `false` for any other record, which the protocol judges by itself.
    ///
    /// Unlike a voiding, this does without the consent of nodes that have been removed,
    /// because the operator has given up their answers.
    pub(super) fn propose_for_operator(
        &mut self,
        cx: &mut Context,
        following: &Following,
        record: Timestamp,
        now: Monotonic,
    ) -> Result<bool, ChangeError> {
        let is_blocked =
            |(group, wanted): (&GroupId, &Wanted)| wanted.at == record && is_missing(cx, *group, wanted, now);
        if !following.wanted.iter().any(is_blocked) || !cx.root.is_member() {
            return Ok(false);
        }
        if self.is_proposing {
            return Err(ChangeError::Busy(Change::Skip(record)));
        }
        let asked = cx.live_members(now);
        if let Some(member) = cx.root.all_members().into_iter().find(|member| !asked.contains(member)) {
            return Err(ChangeError::MayHaveAnswered { record, member });
        }
        self.propose(cx, record, &asked, now);
        Ok(true)
    }

    fn propose(&mut self, cx: &mut Context, skip: Timestamp, asked: &[NodeId], now: Monotonic) -> Change {
        assert!(!self.is_proposing, "one proposal is under way at a time");
        assert!(asked.contains(&cx.id()), "a proposer needs its own consent");
        self.asked_unfit = Vec::from_iter(asked.iter().copied().filter(|member| !cx.can_evaluate(*member, now)));
        let mut unasked = cx.root.all_members();
        unasked.retain(|member| !asked.contains(member));
        cx.root.propose_skip(Some(skip), unasked);
        self.is_proposing = true;
        Change::Skip(skip)
    }

    /// Takes the reply to this node's proposal.
    pub(crate) fn on_reply(&mut self, cx: &mut Context, reply: &Reply, now: Monotonic) {
        cx.root.propose_skip(None, Vec::new());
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

    /// What to void so that evaluation goes on, and whom to ask.
    fn next_voiding(
        &self,
        cx: &Context,
        following: &Following,
        group: GroupId,
        wanted: Wanted,
        now: Monotonic,
    ) -> Option<(Voiding, Vec<NodeId>)> {
        // A node of the build will run the record, or has a result that this one will get.
        if has_evaluator(cx, group, wanted.build, now) || !cx.root.is_member() {
            return None;
        }
        candidates(cx, now).find_map(|asked| Some((self.voiding_among(cx, following, group, wanted, &asked)?, asked)))
    }

    /// What these members would void, if they suffice and are likely to consent.
    fn voiding_among(
        &self,
        cx: &Context,
        following: &Following,
        group: GroupId,
        wanted: Wanted,
        members: &[NodeId],
    ) -> Option<Voiding> {
        let Wanted { at, build, since, .. } = wanted;
        let node = cx.node_of(group);
        let of_record = node
            .transaction_at(at)
            .map_or(Trust::All, |one| Trust::of(&one.footprint));
        let exposure = |member: &NodeId| match *member == cx.id() {
            true => Some(own_exposure(cx)),
            false => following.exposure_of(*member, since),
        };
        let exposures: Vec<Exposure> = members.iter().map(exposure).collect::<Option<_>>()?;
        let trusted = |trust| {
            let all = members.iter().zip(&exposures);
            all.filter_map(move |(member, exposure)| Trust::includes(trust, *member).then_some(exposure))
        };
        // One decree can cover all trusts of a build, but only if every member is asked.
        let is_held = of_record == Trust::Nobody(group);
        let trust = (!is_held)
            .then_some(Trust::All)
            .into_iter()
            .chain([of_record])
            .find(|trust| {
                suffices(cx, members, (at.hlc, *trust)) && trusted(*trust).all(|one| one.doubtful_upto < at.hlc)
            })?;
        if is_held {
            // Members go on refusing only if they have promised a result that damage has destroyed.
            let is_lost = self.stand_in == Some(build) && self.backoff >= MISSING_AFTER;
            // A decree names a time, and an earlier record of the same time may be applied.
            return (!is_lost).then(|| match node.records_of_time(at.hlc).any(|(other, _)| other < at) {
                true => dependants_of(cx, (group, at), build).unwrap_or(Voiding::Record(at)),
                false => Voiding::From(at.hlc, Class::of(build, trust)),
            });
        }
        // One decree takes all records after the last result. Gaps between results go one at a
        // time.
        let after_results = trusted(trust).map(|exposure| exposure.highest.next());
        let (from, class) = (after_results.fold(at.hlc, Hlc::max), Class::of(build, trust));
        let is_tail = |(voiding, _)| matches!(voiding, Voiding::From(_, of) if of == class);
        let has_tail = cx.root.voidings(at.hlc).any(is_tail);
        let is_gone = members.iter().all(|member| cx.root.build_of(*member) != Some(build));
        let takes_tail = is_gone && from <= cx.root.watermark() && self.backoff < TAIL_BACKOFF_MAX;
        Some(match takes_tail && (from == at.hlc || !has_tail) {
            true => Voiding::From(from, class),
            false => Voiding::Record(at),
        })
    }
}

/// The record that waits for a build which no member of its group runs.
pub(super) fn blocked_by_build(cx: &Context, following: &Following, now: Monotonic) -> Option<Standing> {
    following.wanted.iter().find_map(|(group, wanted)| {
        let transaction = cx.node_of(*group).transaction_at(wanted.at);
        let transaction = transaction.filter(|_| is_missing(cx, *group, wanted, now))?;
        Some(Standing::Blocked(Stop {
            at: wanted.at,
            id: transaction.id,
            thunk: wanted.build.declared(0),
            is_registered: false,
        }))
    })
}

/// Whether a result is overdue, and no member of its group will compute it.
fn is_missing(cx: &Context, group: GroupId, wanted: &Wanted, now: Monotonic) -> bool {
    now.since(wanted.since) >= MISSING_AFTER && !has_evaluator(cx, group, wanted.build, now)
}

/// The sets of members that a proposal may ask, in the order of preference. One that cannot
/// evaluate may not be able to promise either, so it is asked only if the others do not suffice.
fn candidates(cx: &Context, now: Monotonic) -> impl Iterator<Item = Vec<NodeId>> {
    let live = cx.live_members(now);
    let mut fit = live.clone();
    fit.retain(|member| *member == cx.id() || cx.can_evaluate(*member, now));
    (fit != live)
        .then_some(fit)
        .into_iter()
        .chain([live])
        .filter(|asked| asked.contains(&cx.id()))
}

/// Whether a member of the group has this build, and can evaluate.
fn has_evaluator(cx: &Context, group: GroupId, build: Build, now: Monotonic) -> bool {
    let members = &cx.node_of(group).membership().members;
    cx.running(build, members, now).next().is_some()
}

/// What must be voided next before a record that trusts nobody can be removed by itself, because
/// some member may hold later results that rest on its writes.
fn dependants_of(cx: &Context, (group, at): (GroupId, Timestamp), build: Build) -> Option<Voiding> {
    let class = Class::of(build, Trust::Nobody(group));
    let later = Voiding::From(at.hlc.next(), class);
    if cx.root.voidings(at.hlc.prev()).all(|(voiding, _)| voiding != later) {
        return Some(later);
    }
    let of_time = cx.node_of(group).records_of_time(at.hlc).filter(|(other, one)| {
        *other > at && Voiding::From(at.hlc, class).covers(*other, one) && cx.journal().decreed(*other, one).is_none()
    });
    of_time.map(|(other, _)| other).max().map(Voiding::Record)
}
