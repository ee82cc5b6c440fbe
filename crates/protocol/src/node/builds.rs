//! What a node knows of builds, and its part in voiding the records that none of them can run. The
//! driver decides, because it has the journal.

use super::stops::SkipProposal;
use super::{GroupState, Node};
use crate::declared::Declarations;
use plimsoll_core::id::{GroupId, NodeId};
use plimsoll_core::record::{Skip, Voiding};
use plimsoll_core::thunk::build::Build;
use plimsoll_core::time::{Hlc, Monotonic, Timestamp};
use plimsoll_core::transaction::{ThunkId, Transaction};

/// What a replica does with calls that name no build.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Unmarked {
    Run,
    /// No member has declared its build yet.
    Wait,
    /// Other code may have run them, so a snapshot takes their place.
    Leap,
}

impl Unmarked {
    pub(super) fn holds_back(self, transaction: &Transaction) -> bool {
        self != Self::Run && transaction.header.build.is_none() && transaction.call.is_of_program()
    }
}

impl Node {
    /// The build that a node has declared last.
    pub fn build_of(&self, node: NodeId) -> Option<Build> {
        Some(self.process.declarations.build_of(node)?.0)
    }

    /// How many switches it has declared as applied.
    pub fn switches_of(&self, node: NodeId) -> Option<u32> {
        Some(self.process.declarations.build_of(node)?.1)
    }

    pub(crate) fn note_switched(&mut self, has_switched: bool) {
        self.state.replica.has_switched = has_switched;
    }

    /// Whether this replica's state differs from another one's, and no majority has decided.
    pub fn is_in_dispute(&self, now: Monotonic) -> bool {
        !self.state.disputed_with(now).is_empty()
    }

    /// From now on, a coordinator is removed only if a majority suspects it. Every member must
    /// take part in that.
    pub fn enable_pre_vote(&mut self) {
        self.process.liveness.numbers_frames = true;
        self.process.liveness.has_pre_vote = true;
    }

    /// The same until the next call, if all nodes that are heard take part. The driver must send
    /// the messages for it in their [legacy](crate::message::legacy) form.
    pub fn offer_pre_vote(&mut self, now: Monotonic) {
        let config = &self.state.config;
        self.process.liveness.offer_pre_vote(config.id, now, &config.profile);
    }

    /// Notes whether the log is out of space. While it is, the others remove this node from the
    /// coordinators.
    pub fn set_log_full(&mut self, is_full: bool) {
        self.process.liveness.is_log_full = is_full;
    }

    /// Lets this process have a standing lead from now on.
    pub fn allow_lead(&mut self) {
        self.process.lead.is_allowed = true;
    }

    /// Its standing lead, which is half the round trip to its nearest majority.
    pub fn standing_lead(&self) -> std::time::Duration {
        self.process.lead.standing()
    }

    pub fn note_following(&mut self, is_following: bool) {
        self.process.is_following = is_following;
    }

    pub fn note_holding(&mut self, is_holding: bool) {
        self.state.replica.is_holding = is_holding;
    }

    /// Whether any node has declared another build than this one.
    pub fn has_mixed_builds(&self) -> bool {
        let code = &self.process.declarations;
        code.builds().any(|(build, _)| code.is_foreign(Some(build)))
    }

    /// What decrees have skipped or voided since `after`, each with the start of its epoch.
    fn decreed(&self, after: Hlc) -> impl Iterator<Item = (&Skip, Hlc)> {
        let later = self
            .state
            .epochs
            .decrees
            .iter()
            .filter(move |decree| decree.start > after);
        later.filter_map(|decree| Some((decree.skipped.as_ref()?, decree.start)))
    }

    /// The voidings among those.
    pub fn voidings(&self, after: Hlc) -> impl Iterator<Item = (Voiding, Hlc)> {
        self.decreed(after)
            .filter_map(|(skip, start)| Some((self.state.voiding(skip)?, start)))
    }

    /// The skipped records among those.
    pub fn skips(&self, after: Hlc) -> impl Iterator<Item = (Timestamp, Hlc)> {
        self.decreed(after)
            .filter(|(skip, _)| self.state.voiding(skip).is_none())
            .filter_map(|(skip, start)| Some((skip.record()?, start)))
    }

    /// The present members, and every set of members that there has been since this time.
    pub fn members_since(&self, time: Hlc) -> impl Iterator<Item = &[NodeId]> {
        let earlier = self.state.epochs.history.earlier_members.iter();
        let since = earlier.filter(move |(_, until)| *until >= time);
        since
            .map(|(members, _)| &members[..])
            .chain([&self.membership().members[..]])
    }

    /// The nodes that any decree of this root group has seated in a group, some of them repeatedly.
    pub fn ever_seated(&self, group: GroupId) -> impl Iterator<Item = NodeId> {
        self.seatings()
            .flat_map(move |(_, seating)| seating.wanted(group))
            .copied()
    }

    /// The records of all coordinators with exactly this time.
    pub fn records_of_time(&self, hlc: Hlc) -> impl Iterator<Item = (Timestamp, &Transaction)> {
        let streams = self.state.epochs.periods().flat_map(|period| period.streams().iter());
        streams.filter_map(move |(&node, stream)| Some((Timestamp { hlc, node }, &stream.record_at(hlc)?.transaction)))
    }

    /// The records that the worker has been given, and is not known to have applied.
    pub fn handed_out(&self) -> impl Iterator<Item = (Timestamp, &Transaction)> {
        self.unevaluated(self.state.replica.evaluation.bound_out())
    }

    /// The records up to a bound that this replica is not known to have applied.
    pub fn unevaluated(&self, upto: Hlc) -> impl Iterator<Item = (Timestamp, &Transaction)> {
        let first = self.evaluated().next();
        let streams = self.state.epochs.periods().flat_map(|period| period.streams().iter());
        streams.flat_map(move |(&node, stream)| {
            let records = stream.records_from(first).take_while(move |record| record.hlc <= upto);
            records.map(move |record| (Timestamp { hlc: record.hlc, node }, &record.transaction))
        })
    }

    /// The time of the last record that this node has of the present epoch.
    pub fn last_record(&self) -> Hlc {
        self.state.epochs.period.last_record()
    }

    /// The thunks that stand for the definitions of a node's tables, if it has declared its code.
    pub fn tables_of(&self, node: NodeId) -> Option<impl Iterator<Item = &ThunkId>> {
        self.process.declarations.tables_of(node)
    }

    #[inline]
    pub fn follows(&self, node: NodeId, build: Option<Build>) -> bool {
        self.process.declarations.follows(node, build)
    }

    /// Whether a member is heard whose build is not known yet.
    pub fn awaits_builds(&self, now: Monotonic) -> bool {
        self.process.declarations.awaits(
            self.all_members().into_iter().filter(|member| {
                self.health(*member, now).is_heard() && !self.state.is_mute(&self.process, *member, now)
            }),
        )
    }

    /// Notes what a member, which may be this one, says of whether it can evaluate.
    pub fn on_fitness(&mut self, member: NodeId, is_fit: bool, now: Monotonic) {
        let detector = self.state.epochs.succession.detector();
        detector.on_fitness(&mut self.process.liveness, member, is_fit, now);
    }

    /// Says how the engine's next [`Change::Skip`](crate::Change::Skip) of `record` is to be made.
    /// Its proposer does not wait for the `unasked` members.
    pub fn propose_skip(&mut self, record: Timestamp, skip: Skip, unasked: Vec<NodeId>) {
        let epoch = Some(self.membership().epoch);
        self.state.replica.stops.proposal = Some(SkipProposal {
            record,
            skip,
            epoch,
            unasked,
        });
    }

    /// Makes that change fail.
    pub fn withdraw_skip(&mut self) {
        if let Some(proposal) = &mut self.state.replica.stops.proposal {
            proposal.epoch = None;
        }
    }

    /// Forgets the proposal, once its change has been answered.
    pub fn end_skip(&mut self) {
        self.state.replica.stops.proposal = None;
    }

    /// The members for which the engine's proposal does not wait.
    pub fn unasked(&self) -> &[NodeId] {
        let proposal = self.state.replica.stops.proposal.as_ref();
        proposal.map_or(&[], |proposal| &proposal.unasked)
    }

    /// The voiding for which this node has promised to wait.
    pub fn voiding_asked(&self) -> Option<Voiding> {
        self.state.voiding(self.may_skip()?)
    }

    pub fn consent_to(&mut self, skip: Option<Skip>) {
        self.state.replica.stops.consent = skip;
    }

    /// Goes on from a snapshot, because no journal has the result for which evaluation waits.
    pub fn leap_over(&mut self, at: Hlc) {
        self.state.replica.evaluation.on_stuck();
        self.state.on_forgotten(at);
    }

    /// Lets a snapshot at this replica's own bound replace its damaged rows.
    pub(crate) fn note_damage(&mut self) {
        self.state.replica.transfer.note_damage();
    }

    /// Counts the starts of this node.
    pub fn run(&self) -> u64 {
        self.state.run_number(&self.process)
    }

    /// The one-way delay to a peer, if it was measured.
    pub fn distance(&self, peer: NodeId) -> Option<std::time::Duration> {
        self.process.time.one_way(peer)
    }

    /// Whether what a peer has sent beside the protocol may be believed.
    pub fn trusts(&self, peer: NodeId) -> bool {
        self.is_introduced() && !self.process.identity.peers.is_refused(peer)
    }
}

impl GroupState {
    pub(crate) fn voiding(&self, skip: &Skip) -> Option<Voiding> {
        skip.as_voiding(|node| self.epochs.history.knows(node, self.membership()))
    }

    /// The engine's proposal for the skip of this record, unless an operator alone asks for that.
    pub(super) fn proposal_for(&self, record: Timestamp) -> Option<&SkipProposal> {
        let proposal = self.replica.stops.proposal.as_ref();
        proposal.filter(|proposal| proposal.record == record)
    }

    /// The same if it still holds. It holds for one epoch, because each attempt interrupts the
    /// cluster.
    pub(super) fn open_proposal_for(&self, record: Timestamp) -> Option<&SkipProposal> {
        self.proposal_for(record)
            .filter(|proposal| proposal.epoch == Some(self.membership().epoch))
    }

    /// What the decree must say that makes the skip of this record.
    pub(super) fn skip_for(&self, record: Timestamp) -> Skip {
        self.proposal_for(record)
            .map_or(Skip::Record(record), |proposal| proposal.skip.clone())
    }

    /// The rule for the records of an epoch with these members. They keep results for each other
    /// until all have flushed them, but not for a node that joins later.
    pub(super) fn unmarked(&self, then: &[NodeId], code: &Declarations) -> Unmarked {
        let Some((own, _)) = code
            .build_of(self.config.id)
            .filter(|_| !self.replica.has_switched && !then.contains(&self.config.id))
        else {
            return Unmarked::Run;
        };
        let donors = || then.iter().copied().filter(|node| self.membership().is_member(*node));
        let had_other_code = |(build, switches)| switches > u32::from(build == own);
        if donors().filter_map(|node| code.build_of(node)).any(had_other_code) {
            Unmarked::Leap
        } else if donors().next().is_some() && donors().all(|node| code.awaits(std::iter::once(node))) {
            Unmarked::Wait
        } else {
            Unmarked::Run
        }
    }

    /// How far this node may run marked records. No decree asks a learner whether it has run one,
    /// so it stays behind the members.
    pub(super) fn runs_marked_upto(&self) -> Hlc {
        match self.has_groups || self.epochs.history.knows(self.config.id, self.membership()) {
            true => Hlc::MAX,
            false => self.others_evaluated().max().unwrap_or_default(),
        }
    }
}
