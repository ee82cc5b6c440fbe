//! What becomes of a record whose result no peer has: it is voided, passed by a snapshot, run by a
//! stand-in, or reported.
//!
//! Voiding discards transactions, so it is safe only if none of them can have been answered. This
//! module chooses what to propose, and each member judges that for itself in
//! [`consent`](super::consent). in `docs/internals/deploys.md`.

use std::collections::BTreeSet;
use std::time::Duration;

use super::consent::{consents_to, suffices};
use super::following::{Following, Wanted, own_exposure};
use crate::engine::context::Context;
use crate::engine::messages::{Effect, Work};
use crate::engine::peer::Exposure;
use plimsoll_core::id::{GroupId, NodeId};
use plimsoll_core::record::{Class, Encoding, Skip, Trust, Voiding};
use plimsoll_core::thunk::build::Build;
use plimsoll_core::time::{Hlc, Monotonic, Now, Timestamp};
use plimsoll_core::transaction::Transaction;
use plimsoll_protocol::node::{Standing, Stop};
use plimsoll_protocol::{Change, ChangeError, Reply};

/// How much later each further member proposes.
const STAGGER: Duration = Duration::from_millis(250);
/// The longest pause after proposals that have failed.
const BACKOFF_MAX: Duration = Duration::from_secs(8);
/// A proposal may fail because the epoch ends anyway. From this backoff on, a member is taken to
/// refuse the whole tail or list, and records go one at a time.
const TAIL_BACKOFF_MAX: Duration = Duration::from_secs(1);
/// How many records one decree names at most. Every node keeps all decrees for good.
const GAPS_MAX: usize = 256;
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
    known_epoch_start: Hlc,
    /// The proposal that was judged last in that epoch.
    judged: Option<Skip>,
    /// This node's proposal, until it is answered.
    proposal: Option<Proposal>,
    backoff: Duration,
    paused_until: Monotonic,
    /// When a proposal for an earlier record than this node's was last under way. Members consent
    /// only to the earliest, so two groups that go on proposing together would both fail.
    preceded_at: Option<Monotonic>,
}

#[derive(Debug)]
struct Proposal {
    /// The members that it has to ask although they cannot evaluate.
    asked_unfit: Vec<NodeId>,
}

/// The first record of a group that waits for a result.
#[derive(Clone, Copy)]
struct Missing {
    group: GroupId,
    wanted: Wanted,
}

impl Voids {
    /// Passes new decrees to the journal, and judges a new proposal. This comes before any batch of
    /// the same step is handed out, and before the promise leaves, which waits for a sync.
    ///
    /// A message to the worker would be too late: while that is busy, helpers take batches straight
    /// from the engine, and could run and answer a record that is void.
    pub(crate) fn on_host_input<C>(&mut self, cx: &mut Context, effects: &mut Vec<Effect<C>>) {
        if cx.root.epoch_start() != self.known_epoch_start {
            self.on_new_epoch(cx, effects);
        }
        let asked = cx.root.may_skip();
        if asked != self.judged.as_ref() {
            self.judged = asked.cloned();
            let consent = asked.filter(|skip| self.consents_to(cx, skip)).cloned();
            cx.root.consent_to(consent);
        }
    }

    fn on_new_epoch<C>(&mut self, cx: &Context, effects: &mut Vec<Effect<C>>) {
        let known = self.known_epoch_start;
        self.known_epoch_start = cx.root.epoch_start();
        // A consent holds for one epoch, so the same proposal must be judged again.
        self.judged = None;

        let mut has_decided = false;
        for (voiding, start) in cx.root.voidings(known) {
            cx.journal().void(voiding, start);
            has_decided = true;
        }
        // The protocol replaces a skipped record when it hands it out. But a follower has been
        // given the record already, and so may a member that was not asked.
        for (record, start) in cx.root.skips(known) {
            cx.journal().skip(record, start);
            has_decided = true;
        }
        if has_decided {
            effects.push(Effect::Work(Work::Resume));
        }
    }

    /// Whether this node vouches that it has applied none of the records, and will apply none. The
    /// protocol judges any skip for which this is false by what it has handed out.
    fn consents_to(&self, cx: &Context, skip: &Skip) -> bool {
        // A follower was handed the record but cannot run it, so it judges a skip like a voiding.
        let is_followed = |at: &Timestamp| {
            let record = cx.transaction_at(*at);
            record.is_some_and(|record| cx.registry.foreign(record).is_some())
        };
        let followed = || skip.record().filter(is_followed).map(Voiding::Record);
        let Some(voiding) = cx.root.voiding_asked().or_else(followed) else {
            return false;
        };
        // As a stand-in, this node may run those records at any moment.
        self.stood_in_upto < voiding.start() && consents_to(cx, &voiding)
    }

    /// Deals with the first record that waits for a result. Returns the change to propose, if any.
    pub(super) fn poll<C>(
        &mut self,
        cx: &mut Context,
        following: &Following,
        now: Now,
        effects: &mut Vec<Effect<C>>,
    ) -> Option<Change> {
        self.withdraw_if_unanswerable(cx, now.monotonic);

        let (&group, &wanted) = following.wanted.iter().min_by_key(|(_, wanted)| wanted.at)?;
        let missing = Missing { group, wanted };
        // A member that has flushed the record has applied it, so it cannot be voided. Its result
        // is gone from that member's journal, and only a snapshot has its effects.
        if missing.is_flushed_elsewhere(cx, following, now.monotonic) {
            cx.skip_by_snapshot(group, wanted.at);
            return None;
        }
        if let Some((voiding, asked)) = self.next_voiding(cx, following, missing, now.monotonic) {
            return self.propose_in_turn(cx, missing, &voiding, &asked, now.monotonic);
        }
        if let Some(upto) = self.stands_in_upto(cx, following, missing, now) {
            tracing::warn!(build = %wanted.build, "running transactions of another build, whose results are lost");
            self.stood_in_upto = upto.max(self.stood_in_upto);
            cx.journal().stand_in(wanted.build, upto);
            effects.push(Effect::Work(Work::Resume));
        }
        None
    }

    /// A proposal keeps the epoch fenced until all whom it asks have answered. If one of them has
    /// failed meanwhile, the epoch must be able to end without that member.
    fn withdraw_if_unanswerable(&self, cx: &mut Context, now: Monotonic) {
        let Some(proposal) = &self.proposal else {
            return;
        };
        let will_answer = |member: NodeId| {
            if proposal.asked_unfit.contains(&member) {
                cx.health(member, now).is_heard()
            } else {
                cx.health(member, now).is_healthy()
            }
        };
        let is_awaited_in_vain = |member: NodeId| !cx.root.unasked().contains(&member) && !will_answer(member);
        if cx.root.all_members().into_iter().any(is_awaited_in_vain) {
            cx.root.withdraw_skip();
        }
    }

    /// Proposes a voiding once it is this member's turn. All members of the group miss the same
    /// record, and each proposal interrupts the cluster, so they take turns.
    fn propose_in_turn(
        &mut self,
        cx: &mut Context,
        Missing { group, wanted }: Missing,
        voiding: &Voiding,
        asked: &[NodeId],
        now: Monotonic,
    ) -> Option<Change> {
        let skip = Skip::voiding(voiding.clone(), Encoding::at(cx.level()));
        if cx.root.may_skip().is_some_and(|other| *other < skip) {
            self.preceded_at = Some(now);
        }

        let mut earliest = wanted.since.max(self.paused_until);
        if let Some(preceded_at) = self.preceded_at {
            earliest = earliest.max(preceded_at.plus(self.backoff + 2 * STAGGER));
        }
        let members = cx.node_of(group).membership().members.iter();
        let ahead = members.filter(|member| cx.goes_first(**member, now));
        let due_at = earliest.plus(STAGGER * ahead.count() as u32);
        if now < due_at || !self.may_propose(cx) {
            return None;
        }
        tracing::info!(node = %cx.id(), ?voiding, "voiding transactions that never ran, and whose build is gone");
        Some(self.propose(cx, wanted.at, skip, asked, now))
    }

    /// The change that skips a poison call, if the live members suffice and it is this one's turn.
    pub(super) fn propose_skip(
        &mut self,
        cx: &mut Context,
        (group, call): (GroupId, Timestamp),
        now: Monotonic,
    ) -> Option<Change> {
        let record = cx.transaction_at(call)?;
        let (build, trust) = (record.header.build?, &record.header.trust);
        let first_of_build = cx.running(build, &cx.node_of(group).membership().members, now).next();
        if first_of_build != Some(cx.id()) || now < self.paused_until || !self.may_propose(cx) {
            return None;
        }
        let asked = candidates(cx, now).find(|members| suffices(cx, members, (call.hlc, trust)))?;

        // A member that is not asked may hold later results that rest on the call's, so
        // those are voided first.
        if *trust == Trust::Nobody(group)
            && !suffices(cx, &asked, (call.hlc, &Trust::All))
            && let Some(voiding) = dependants_of(cx, group, call, build)
        {
            let skip = Skip::voiding(voiding, Encoding::at(cx.level()));
            return Some(self.propose(cx, call, skip, &asked, now));
        }
        let thunk = &record.call.thunk;
        tracing::error!(node = %cx.id(), %call, %thunk, "skipping a transaction that crashes every node of its build");
        Some(self.propose(cx, call, Skip::Record(call), &asked, now))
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
        if self.proposal.is_some() {
            return Err(ChangeError::Busy(Change::Skip(record)));
        }
        let asked = cx.live_members(now);
        if let Some(member) = cx.root.all_members().into_iter().find(|member| !asked.contains(member)) {
            return Err(ChangeError::MayHaveAnswered { record, member });
        }
        self.propose(cx, record, Skip::Record(record), &asked, now);
        Ok(true)
    }

    /// Whether no proposal is under way, neither this node's nor one that it has promised to await.
    fn may_propose(&self, cx: &Context) -> bool {
        self.proposal.is_none() && cx.root.may_skip().is_none()
    }

    /// The change by which the protocol decides `skip`, so that evaluation gets past `record`.
    fn propose(&mut self, cx: &mut Context, record: Timestamp, skip: Skip, asked: &[NodeId], now: Monotonic) -> Change {
        assert!(self.proposal.is_none(), "one proposal is under way at a time");
        assert!(asked.contains(&cx.id()), "R-2: a proposer is among those asked");
        assert!(skip.start() >= record.hlc, "R-2: earlier records may be applied");

        let unfit = asked
            .iter()
            .copied()
            .filter(|member| !cx.health(*member, now).is_healthy());
        self.proposal = Some(Proposal {
            asked_unfit: unfit.collect(),
        });
        let mut unasked = cx.root.all_members();
        unasked.retain(|member| !asked.contains(member));
        cx.root.propose_skip(record, skip, unasked);
        Change::Skip(record)
    }

    /// Takes the reply to this node's proposal.
    pub(crate) fn on_reply(&mut self, cx: &mut Context, reply: &Reply, now: Monotonic) {
        assert!(self.proposal.is_some(), "only a change that was proposed is answered");
        self.proposal = None;
        cx.root.end_skip();
        self.backoff = match reply {
            Reply::Changed { .. } => Duration::ZERO,
            _ => BACKOFF_MAX.min(2 * self.backoff + STAGGER),
        };
        self.paused_until = now.plus(self.backoff);
    }

    /// How far this process runs the records of the wanted build itself, if it does.
    fn stands_in_upto(&self, cx: &Context, following: &Following, missing: Missing, now: Now) -> Option<Hlc> {
        let Wanted { at, build, .. } = missing.wanted;
        // An operator decides about an incident that has happened, and the flag may stay in the
        // node's settings. So it covers no record that was issued after this start.
        let upto = cx.started(now).max(cx.start.highest_record).min(cx.root.watermark());
        // This node may have consented to a voiding of the same records.
        if upto < at.hlc || cx.root.may_skip().is_some() {
            return None;
        }
        // A sole member has checked at its start what an embedded database checks.
        if cx.start.is_alone && at.hlc <= cx.start.highest_record {
            return Some(upto);
        }
        if self.stand_in == Some(build) && cx.root.is_member() && missing.is_lost(cx, following, now.monotonic) {
            return Some(upto);
        }
        None
    }

    /// What to void so that evaluation goes on, and whom to ask.
    fn next_voiding(
        &self,
        cx: &Context,
        following: &Following,
        missing: Missing,
        now: Monotonic,
    ) -> Option<(Voiding, Vec<NodeId>)> {
        // A node of the build will run the record, or has a result that this one will get.
        if has_evaluator(cx, missing.group, missing.wanted.build, now) || !cx.root.is_member() {
            return None;
        }
        candidates(cx, now).find_map(|asked| Some((self.voiding_among(cx, following, missing, &asked, now)?, asked)))
    }

    /// What these members would void, if they suffice and are likely to consent.
    fn voiding_among(
        &self,
        cx: &Context,
        following: &Following,
        missing: Missing,
        members: &[NodeId],
        now: Monotonic,
    ) -> Option<Voiding> {
        assert!(members.contains(&cx.id()), "R-2: a proposer is among those asked");
        let Wanted { at, since, .. } = missing.wanted;

        // Until each has said that its journal lacks the result, the result may still come.
        let mut exposures = Vec::with_capacity(members.len());
        for &member in members {
            let exposure = if member == cx.id() {
                own_exposure(cx)
            } else {
                following.exposure_of(member, since)?
            };
            exposures.push((member, exposure));
        }
        // A trusted member that may have run the record before a crash may have answered it too.
        let would_consent = |trust: &Trust| {
            let mut trusted = exposures.iter().filter(|(member, _)| trust.includes(*member));
            suffices(cx, members, (at.hlc, trust)) && trusted.all(|(_, exposure)| exposure.doubtful_upto < at.hlc)
        };

        let record = cx.node_of(missing.group).transaction_at(at);
        let trust = record.map_or(&Trust::All, |record| &record.header.trust);
        if *trust == Trust::Nobody(missing.group) {
            if !would_consent(trust) {
                return None;
            }
            return self.voiding_of_held(cx, missing);
        }
        // One decree can cover all trusts of a build, but only if every member is asked.
        let trust = [&Trust::All, trust].into_iter().find(|trust| would_consent(trust))?;
        Some(self.voiding_of_trusting(cx, missing, trust, &exposures, now))
    }

    /// The voiding for a record that trusts nobody. Members hold the results of later such records,
    /// which rest on its writes, so those go with it.
    fn voiding_of_held(&self, cx: &Context, Missing { group, wanted }: Missing) -> Option<Voiding> {
        let Wanted { at, build, .. } = wanted;
        // Members go on refusing only if they have promised a result that damage has destroyed.
        // Then the operator's stand-in is the only way on.
        if self.stand_in == Some(build) && self.backoff >= MISSING_AFTER {
            return None;
        }
        // A class begins at a time, and an earlier record of the same time may be applied. Then the
        // record has to be named by itself, after all that may depend on it.
        if cx.node_of(group).records_of_time(at.hlc).any(|(other, _)| other < at) {
            return Some(dependants_of(cx, group, at, build).unwrap_or(Voiding::Record(at)));
        }
        Some(Voiding::From(at.hlc, Class::Held(build, group)))
    }

    /// The voiding for a record whose result the members in `trust` would have applied at once. One
    /// decree takes all records after the last result, and another one the gaps between results.
    fn voiding_of_trusting(
        &self,
        cx: &Context,
        Missing { wanted, .. }: Missing,
        trust: &Trust,
        exposures: &[(NodeId, Exposure)],
        now: Monotonic,
    ) -> Voiding {
        let Wanted { at, build, .. } = wanted;
        if self.backoff >= TAIL_BACKOFF_MAX {
            return Voiding::Record(at);
        }
        let trusted = exposures.iter().filter(|(member, _)| trust.includes(*member));
        let tail_start = trusted.fold(at.hlc, |start, (_, exposure)| start.max(exposure.highest.next()));

        // A member with the build refuses a tail, because it may be running a record of it.
        let is_build_gone = exposures
            .iter()
            .all(|(member, _)| cx.root.build_of(*member) != Some(build));
        if !is_build_gone || cx.root.watermark() < tail_start {
            return gaps_from(cx, wanted, trust, now);
        }
        // A tail that begins after this record does not let evaluation go on, so it is worth only
        // one decree.
        let is_tail = |(voiding, _)| matches!(voiding, Voiding::From(_, class) if class.is(build, trust));
        if at.hlc < tail_start && cx.root.voidings(at.hlc).any(is_tail) {
            return gaps_from(cx, wanted, trust, now);
        }
        Voiding::From(tail_start, Class::of(build, trust))
    }
}

impl Missing {
    /// Whether the result is overdue, and a member without it in its journal has flushed the
    /// record.
    fn is_flushed_elsewhere(self, cx: &Context, following: &Following, now: Monotonic) -> bool {
        let Wanted { at, since, .. } = self.wanted;
        let node = cx.node_of(self.group);
        let has_passed = |member: &NodeId| {
            node.row_of(*member).is_some_and(|row| row.flushed >= at.hlc)
                && following.exposure_of(*member, since).is_some()
        };
        now.since(since) >= MISSING_AFTER && node.membership().members.iter().any(has_passed)
    }

    /// Whether a stand-in has waited long enough for any member that could have the result.
    fn is_lost(self, cx: &Context, following: &Following, now: Monotonic) -> bool {
        let Wanted { build, since, .. } = self.wanted;
        let has_answered = |member: &NodeId| *member == cx.id() || following.exposure_of(*member, since).is_some();
        let is_all_known = cx.root.all_members().iter().all(has_answered) && !cx.root.awaits_builds(now);
        let timeout = if is_all_known { MISSING_AFTER } else { ABSENT_AFTER };
        now.since(since) >= timeout && !has_evaluator(cx, self.group, build, now)
    }
}

/// The wanted record, with the later ones of its class that would be found missing in their turn. A
/// decree for each would stop the cluster for as many epoch changes.
///
/// The caller has copied the journals of all whom it asks, so a result that is not here is nowhere.
/// If that is wrong, a member refuses.
fn gaps_from(cx: &Context, wanted: Wanted, trust: &Trust, now: Monotonic) -> Voiding {
    let class = Voiding::From(wanted.at.hlc, Class::of(wanted.build, trust));
    let mut gaps = BTreeSet::from([wanted.at]);
    for (group, node) in cx.owners() {
        if has_evaluator(cx, group, wanted.build, now) {
            continue;
        }
        let is_gap = |&(at, record): &(Timestamp, &Transaction)| {
            // Held results may rest on a record that trusts nobody, so it goes only with them
            //
            let is_held = matches!(record.header.trust, Trust::Nobody(_));
            let is_settled = cx.journal().has(at) || cx.journal().decreed(at, record).is_some();
            at > wanted.at && class.covers(at, record) && !is_held && !is_settled && cx.runs_in(group, at, record)
        };
        let final_records = node.unevaluated(node.watermark().min(cx.root.watermark()));
        gaps.extend(final_records.filter(is_gap).map(|(at, _)| at));
    }
    if gaps.len() == 1 {
        return Voiding::Record(wanted.at);
    }
    Voiding::Records(gaps.into_iter().take(GAPS_MAX).collect())
}

/// The record that waits for a build which no member of its group runs.
pub(super) fn blocked_by_build(cx: &Context, following: &Following, now: Monotonic) -> Option<Standing> {
    following.wanted.iter().find_map(|(group, wanted)| {
        let transaction = cx.node_of(*group).transaction_at(wanted.at);
        let transaction = transaction.filter(|_| is_missing(cx, *group, wanted, now))?;
        Some(Standing::Blocked(Stop {
            at: wanted.at,
            id: transaction.id,
            thunk: transaction.call.thunk.clone(),
            awaited_build: Some(wanted.build),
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
    fit.retain(|member| *member == cx.id() || cx.health(*member, now).is_healthy());
    let mut sets = vec![fit, live];
    sets.dedup();
    sets.into_iter().filter(|asked| asked.contains(&cx.id()))
}

/// Whether a member of the group has this build, and can evaluate.
fn has_evaluator(cx: &Context, group: GroupId, build: Build, now: Monotonic) -> bool {
    let members = &cx.node_of(group).membership().members;
    cx.running(build, members, now).next().is_some()
}

/// What must be voided next before a record that trusts nobody can be removed by itself, because
/// some member may hold later results that rest on its writes.
fn dependants_of(cx: &Context, group: GroupId, at: Timestamp, build: Build) -> Option<Voiding> {
    let trust = Trust::Nobody(group);
    let class = Class::of(build, &trust);
    // First all records of later times, in one decree.
    let takes_later =
        |(voiding, _)| matches!(voiding, Voiding::From(from, of) if from == at.hlc.next() && of.is(build, &trust));
    if !cx.root.voidings(at.hlc.prev()).any(takes_later) {
        return Some(Voiding::From(at.hlc.next(), class));
    }
    // Then those of the same time one by one, the last one first.
    let dependants = cx.node_of(group).records_of_time(at.hlc).filter(|(other, one)| {
        *other > at && Voiding::From(at.hlc, class).covers(*other, one) && cx.journal().decreed(*other, one).is_none()
    });
    dependants.map(|(other, _)| other).max().map(Voiding::Record)
}
