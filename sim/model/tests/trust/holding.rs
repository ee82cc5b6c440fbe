//! The rules by which results are held, released and voided.
//!
//! Until an outage, any member may run a record and any voiding may be proposed, so builds,
//! restarts and beliefs about liveness or fitness need no steps of their own.

use super::search::{Set, contains, is_majority, select};
use super::state::{EPOCHS, Epoch, Fault, JOINER, LEAVER, Node, Scene, State, UNFIT};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Bug {
    // Holding.
    AppliedAtOnce,
    BoundBeforeJournal,
    ToldBeforeStored,
    BoundNotDurable,
    EvaluatedUntold,
    LaterEpoch,
    HeldKept,
    SnapshotWithoutEpoch,
    ChainAcrossTrust,
    // Promises.
    CopiedAfterConsent,
    ToldAfterConsent,
    OwnCountedAfterConsent,
    PromiseNotDurable,
    PromiseOutlivesEpoch,
    // Voiding.
    TrustedUnasked,
    MinorityVoids,
    EveryoneAsked,
    DoubtIgnored,
    UntrustedDoubts,
    ChainVoidedInPart,
    // Fitness.
    UnfitCountsAsEvaluator,
    UnfitAlwaysAsked,
    UnfitNeverAsked,
    UnfitNeedsNoConsent,
    // Replacements.
    OldMembersUnasked,
    NewMembersUnasked,
    SeatedForEver,
    NodesCountedForSeats,
    BoundDeletedWithReplica,
    OnlyMembersCopied,
    // Groups.
    RootMajorityVoids,
    OneEvaluatedWithGroups,
    BoundOfOtherGroup,
    TailOfAllGroups,
    PartnerGetsHeld,
    PartnerGetsProposedVoid,
    SnapshotReleases,
    NoReleaseBelowSnapshot,
    DeletedBeforePartner,
}

/// A step in a counterexample. The first number is the node, and the second the record.
#[derive(Debug)]
#[expect(dead_code, reason = "the fields are only printed")]
pub(super) enum Action {
    Run(usize, usize),
    Copy(usize, usize),
    Release(usize, usize),
    TellPartner(usize, usize),
    Consent(usize, usize),
    StoreBound(usize),
    Snapshot(usize),
    LearnDecree(usize),
    LearnReplacement(usize),
    PowerCut(usize),
    DeleteReplica,
    Void,
    Abandon,
    Seat,
    Replace,
}

/// The nodes that stay up and fit from some moment on, and the nodes that are heard and have the
/// records' build.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Outage {
    pub(super) live: Set,
    pub(super) evaluators: Set,
}

type Steps = Vec<(Action, State)>;

#[derive(Clone, Copy)]
pub(super) struct Model {
    pub(super) scene: Scene,
    pub(super) bug: Option<Bug>,
    /// Once there is an outage, no further fault happens and no operator acts.
    pub(super) outage: Option<Outage>,
}

impl Model {
    pub(super) fn steps(&self, state: &State) -> Steps {
        let mut steps = Vec::new();
        for me in 0..self.scene.nodes() {
            if self.is_live(me) {
                if self.has_replica(state, me) {
                    for record in 0..self.scene.records.len() {
                        self.release(state, me, record, &mut steps);
                        self.get_result(state, me, record, &mut steps);
                        self.tell_partner(state, me, record, &mut steps);
                    }
                    self.store_bound(state, me, &mut steps);
                    self.take_snapshot(state, me, &mut steps);
                }
                self.learn(state, me, &mut steps);
            }
        }
        let may_decide = match self.outage {
            Some(outage) => !self.has_evaluator(outage) && state.epoch + 1 < EPOCHS,
            None => state.epoch < self.scene.decrees,
        };
        if may_decide {
            self.decide(state, &mut steps);
            self.consent(state, &mut steps);
        }
        if self.outage.is_none() {
            self.replace(state, &mut steps);
            self.cut_power(state, &mut steps);
        }
        steps
    }

    fn has(&self, bug: Bug) -> bool {
        matches!(self.bug, Some(planted) if planted == bug)
    }

    fn is_live(&self, node: usize) -> bool {
        self.outage.is_none_or(|outage| contains(outage.live, node))
    }

    fn has_evaluator(&self, outage: Outage) -> bool {
        match self.has(Bug::UnfitCountsAsEvaluator) {
            true => outage.evaluators != 0,
            false => outage.evaluators & outage.live != 0,
        }
    }

    /// Whether the node is a member or a learner, as far as it knows.
    fn has_replica(&self, state: &State, me: usize) -> bool {
        let node = &state.nodes[me];
        contains(self.scene.members(node.knows_replacement), me) || me == JOINER && state.epochs[node.epoch].is_seated
    }

    /// Changes a node, which tells its bounds at once. That loses no schedule, since others need
    /// not act on them.
    pub(super) fn change(&self, state: &State, me: usize, change: impl FnOnce(&mut Node)) -> State {
        let mut state = *state;
        let node = &mut state.nodes[me];
        change(node);
        if !node.has_promised || self.has(Bug::ToldAfterConsent) {
            node.told[node.epoch].result |= self.bound(node);
        }
        if !self.scene.has_groups || self.has(Bug::OneEvaluatedWithGroups) {
            node.told[node.epoch].evaluated |= node.passed();
        }
        state
    }

    fn bound(&self, node: &Node) -> Set {
        match self.bug {
            Some(Bug::ToldBeforeStored) => node.journal | node.passed(),
            Some(Bug::EvaluatedUntold) => node.stored,
            Some(Bug::BoundOfOtherGroup) => node.stored | node.stored >> 1 | node.passed(),
            _ => node.stored | node.passed(),
        }
    }

    /// Whether the node still needs the outcome, for its own state or for the partner.
    fn wants(&self, node: &Node, record: usize) -> bool {
        let serves_partner = self.scene.has_partner && !self.has(Bug::NoReleaseBelowSnapshot);
        !contains(if serves_partner { node.released } else { node.passed() }, record)
    }

    fn get_result(&self, state: &State, me: usize, record: usize, steps: &mut Steps) {
        let (scene, node) = (&self.scene, &state.nodes[me]);
        if !self.wants(node, record) || contains(node.journal | state.epochs[node.epoch].void, record) {
            return;
        }
        let unapplied = scene.before(record) & !node.passed();
        if unapplied & !node.journal != 0 {
            return;
        }
        let journal = |has_read_first: bool| {
            self.change(state, me, |node| {
                node.journal |= 1 << record;
                node.has_read_first |= has_read_first && record == 1;
            })
        };
        let (members, trusted) = (scene.members(node.knows_replacement), scene.records[record].trusted);
        let is_chain = scene.records[0].trusted | trusted == 0 || self.has(Bug::ChainAcrossTrust);
        if contains(self.outage.map_or(members, |outage| outage.evaluators), me)
            && !contains(node.installed, record)
            && (unapplied == 0 || is_chain)
            && !(node.has_promised && contains(trusted, me))
        {
            let has_read_first = unapplied | scene.before(record) & state.applied != 0;
            steps.push((Action::Run(me, record), journal(has_read_first)));
        }
        if node.has_promised && !self.has(Bug::CopiedAfterConsent) {
            return;
        }
        for (source, other) in state.nodes.iter().enumerate() {
            if contains(other.journal, record)
                && self.is_live(source)
                && (contains(members, source) || !self.has(Bug::OnlyMembersCopied))
            {
                steps.push((Action::Copy(me, record), journal(other.has_read_first)));
            }
        }
    }

    fn store_bound(&self, state: &State, me: usize, steps: &mut Steps) {
        let node = &state.nodes[me];
        let held = node.journal & !(node.stored | node.passed() | self.scene.trusting(me));
        for record in 0..self.scene.records.len() {
            if contains(held, record) {
                let bound = self.scene.before(record) | 1 << record;
                steps.push((
                    Action::StoreBound(me),
                    self.change(state, me, |node| node.stored |= bound),
                ));
            }
        }
    }

    fn release(&self, state: &State, me: usize, record: usize, steps: &mut Steps) {
        let node = &state.nodes[me];
        if !self.wants(node, record) || self.scene.before(record) & !node.passed() != 0 {
            return;
        }
        let has_result = contains(node.journal, record);
        if has_result && self.may_apply(state, me, record)
            || !has_result && contains(state.epochs[node.epoch].void, record)
        {
            let mut next = self.change(state, me, |node| node.released |= 1 << record);
            take_outcome(&mut next, node, record);
            steps.push((Action::Release(me, record), next));
        }
    }

    ///
    fn may_apply(&self, state: &State, me: usize, record: usize) -> bool {
        let (node, nodes) = (&state.nodes[me], self.scene.nodes());
        let members = self.scene.members(node.knows_replacement);
        let epoch = if self.has(Bug::LaterEpoch) {
            state.epoch
        } else {
            node.epoch
        };
        let counts_own = !node.has_promised || self.has(Bug::OwnCountedAfterConsent);
        let have_result = select(nodes, |other| match other == me {
            true => counts_own && contains(self.bound(node), record),
            false => contains(state.nodes[other].told[epoch].result, record),
        });
        let have_evaluated = select(nodes, |other| {
            other != me && contains(state.nodes[other].told[epoch].evaluated, record)
        });
        contains(self.scene.records[record].trusted & members, me)
            || is_majority(have_result, members)
            || have_evaluated & members != 0
            || self.has(Bug::AppliedAtOnce)
    }

    /// A snapshot releases nothing, because the journal may still have a result that a decree
    /// unknown to this node has voided.
    fn tell_partner(&self, state: &State, me: usize, record: usize, steps: &mut Steps) {
        let node = &state.nodes[me];
        let offered = node.released
            | match self.bug {
                Some(Bug::PartnerGetsHeld) => node.stored & node.journal,
                Some(Bug::PartnerGetsProposedVoid) if node.has_promised => state.proposed.unwrap_or(0) & !node.journal,
                Some(Bug::SnapshotReleases) => node.installed & node.journal,
                _ => 0,
            };
        if self.scene.has_partner && contains(offered & !state.partner_passed, record) {
            let mut next = *state;
            next.partner_passed |= 1 << record;
            take_outcome(&mut next, node, record);
            steps.push((Action::TellPartner(me, record), next));
        }
    }

    fn take_snapshot(&self, state: &State, me: usize, steps: &mut Steps) {
        if !self.scene.has_snapshots {
            return;
        }
        let node = &state.nodes[me];
        let ignores_epoch = self.scene.has_groups || self.has(Bug::SnapshotWithoutEpoch);
        for (source, donor) in state.nodes.iter().enumerate() {
            if donor.passed() & !node.passed() != 0
                && self.is_live(source)
                && (ignores_epoch || donor.epoch <= node.epoch)
            {
                steps.push((
                    Action::Snapshot(me),
                    self.change(state, me, |node| node.installed |= donor.passed()),
                ));
            }
        }
    }

    fn learn(&self, state: &State, me: usize, steps: &mut Steps) {
        let node = &state.nodes[me];
        if node.epoch < state.epoch {
            let next = self.change(state, me, |node| self.enter(node, node.epoch + 1, state));
            steps.push((Action::LearnDecree(me), next));
        }
        if self.scene.has_groups && state.is_replaced && !node.knows_replacement {
            steps.push((
                Action::LearnReplacement(me),
                self.change(state, me, |node| node.knows_replacement = true),
            ));
        }
    }

    /// Installs the decrees up to this epoch. A voiding does not lower the stored bound.
    pub(super) fn enter(&self, node: &mut Node, epoch: usize, state: &State) {
        node.epoch = epoch;
        node.has_promised &= self.has(Bug::PromiseOutlivesEpoch);
        node.knows_replacement |= !self.scene.has_groups && state.epochs[epoch].is_seated;
        if !self.has(Bug::HeldKept) {
            node.journal &= !state.epochs[epoch].void;
            node.has_read_first &= contains(node.journal, 1);
        }
    }

    fn consent(&self, state: &State, steps: &mut Steps) {
        let records = self.scene.records;
        for first in (0..records.len()).filter(|first| !contains(state.latest().void, *first)) {
            let tail = select(records.len(), |other| {
                other >= first && (records[other] == records[first] || self.has(Bug::TailOfAllGroups))
            });
            let may_go_alone = records[first].trusted != 0 || self.has(Bug::ChainVoidedInPart);
            let alone = (may_go_alone && tail != 1 << first).then_some(1 << first);
            for voided in alone.into_iter().chain([tail]) {
                if state.proposed.unwrap_or(voided) == voided {
                    self.ask(state, first, voided, steps);
                }
            }
        }
    }

    fn ask(&self, state: &State, first: usize, voided: Set, steps: &mut Steps) {
        let willing = select(self.scene.nodes(), |me| self.consents(state, me, first, voided));
        let is_atomic = self.scene.is_coarse || self.outage.is_some();
        for asked in 1..willing + 1 {
            if asked & !willing == 0 && (is_atomic || asked.is_power_of_two()) {
                let mut next = *state;
                next.proposed = Some(voided);
                for (me, node) in next.nodes.iter_mut().enumerate() {
                    node.has_promised |= contains(asked, me);
                }
                match is_atomic {
                    true => self.decide(&next, steps),
                    false => steps.push((Action::Consent(asked.trailing_zeros() as usize, first), next)),
                }
            }
        }
    }

    /// A node that is not trusted has vouched for a result only by its stored bound, so it needs
    /// neither its journal nor doubt.
    fn consents(&self, state: &State, me: usize, first: usize, voided: Set) -> bool {
        let node = &state.nodes[me];
        let can_promise = self.is_live(me) || me == UNFIT && self.scene.fault == Some(Fault::Quarantine);
        if node.epoch < state.epoch || node.has_promised || !can_promise || !self.gets_prepare(state, me) {
            false
        } else if contains(self.scene.records[first].trusted, me) {
            let may_have_applied = (node.journal | node.passed()) & voided != 0 || node.is_deleted;
            !may_have_applied && (!node.has_doubt || self.has(Bug::DoubtIgnored))
        } else {
            !(contains(node.stored, first) || node.has_doubt && self.has(Bug::UntrustedDoubts))
        }
    }

    fn gets_prepare(&self, state: &State, me: usize) -> bool {
        self.scene.has_groups || contains(self.scene.members(state.is_replaced), me)
    }

    /// A proposer waits for all fit members, and for an unfit one only if R-2 requires that.
    fn awaited(&self, state: &State, trusted: Set) -> Set {
        let fit = select(self.scene.nodes(), |me| {
            self.is_live(me) && self.gets_prepare(state, me)
        });
        let asks_unfit = match self.bug {
            Some(Bug::UnfitAlwaysAsked) => true,
            Some(Bug::UnfitNeverAsked) => false,
            _ => !self.may_void(state, fit, trusted),
        };
        if asks_unfit { fit | self.scene.unfit() } else { fit }
    }

    fn decide(&self, state: &State, steps: &mut Steps) {
        let Some(voided) = state.proposed else { return };
        let nodes = self.scene.nodes();
        let asked = select(nodes, |me| {
            state.nodes[me].has_promised && state.nodes[me].epoch == state.epoch
        });
        let trusted = self.scene.records[voided.trailing_zeros() as usize].trusted;
        // Progress must not rest on leaving out a member that the proposer waits for.
        let has_all = self.outage.is_none() || asked == self.awaited(state, trusted);
        let mut decide = |action, voided: Set| {
            let (mut next, void) = (*state, state.latest().void | voided);
            next.decide(Epoch { void, ..state.latest() });
            steps.push((action, next));
        };
        if has_all && self.may_void(state, asked, trusted) {
            decide(Action::Void, voided);
        }
        // A failed proposal matters only if another decree can follow.
        if self.outage.is_none() && !self.scene.is_coarse && state.epoch + 1 < self.scene.decrees {
            decide(Action::Abandon, 0);
        }
    }

    /// The proposer knows the seatings, but not whether the group has followed the last one.
    fn may_void(&self, state: &State, asked: Set, trusted: Set) -> bool {
        let [old, new] = match (self.bug, self.scene.memberships(state)) {
            (Some(Bug::OldMembersUnasked), [_, new]) => [new, new],
            (Some(Bug::NewMembersUnasked), [old, _]) => [old, old],
            (Some(Bug::SeatedForEver), [_, new]) => [self.scene.members(false), new],
            (_, memberships) => memberships,
        };
        let unasked = (old | new) & !asked;
        // No membership has both the leaver and the joiner, so they count as one seat.
        let share_seat = old != new && contains(unasked, LEAVER) && contains(unasked, JOINER);
        let seats = unasked.count_ones() as usize - usize::from(share_seat && !self.has(Bug::NodesCountedForSeats));
        let has_quorum = match self.scene.has_groups {
            true => 2 * seats <= self.scene.size || self.has(Bug::RootMajorityVoids),
            false => is_majority(asked, old) && is_majority(asked, new) || self.has(Bug::MinorityVoids),
        };
        let needed = match self.has(Bug::UnfitNeedsNoConsent) {
            true => trusted & !self.scene.unfit(),
            false => trusted,
        };
        has_quorum
            && (unasked & needed == 0 || self.has(Bug::TrustedUnasked))
            && (unasked == 0 || !self.has(Bug::EveryoneAsked))
    }

    fn replace(&self, state: &State, steps: &mut Steps) {
        let (scene, mut next) = (&self.scene, *state);
        if !state.latest().is_seated {
            if scene.replacement.is_some() && state.epoch < scene.decrees {
                let is_seated = true;
                next.decide(Epoch {
                    is_seated,
                    ..state.latest()
                });
                next.is_replaced = !scene.has_groups;
                steps.push((Action::Seat, next));
            }
        } else if !state.is_replaced {
            if self.has_replica(state, JOINER) {
                next.is_replaced = true;
                for node in &mut next.nodes {
                    node.knows_replacement = scene.is_coarse;
                }
                steps.push((Action::Replace, next));
            }
        } else if scene.has_groups && state.nodes[LEAVER].knows_replacement && !state.nodes[LEAVER].is_deleted {
            // I-39 and R-5.
            let flushed = select(scene.nodes(), |me| state.nodes[me].passed() == scene.all_records());
            let is_needed = scene.has_partner && state.partner_passed != scene.all_records();
            if is_majority(flushed, scene.members(true)) && (!is_needed || self.has(Bug::DeletedBeforePartner)) {
                for node in &mut next.nodes {
                    node.installed = node.passed();
                }
                let leaver = &mut next.nodes[LEAVER];
                (leaver.journal, leaver.released, leaver.installed, leaver.is_deleted) = (0, 0, 0, true);
                if self.has(Bug::BoundDeletedWithReplica) {
                    leaver.stored = 0;
                }
                steps.push((Action::DeleteReplica, next));
            }
        }
    }

    fn cut_power(&self, state: &State, steps: &mut Steps) {
        if state.power_cuts == self.scene.power_cuts {
            return;
        }
        for me in 0..self.scene.nodes() {
            let mut next = self.change(state, me, |node| {
                match self.bug {
                    Some(Bug::BoundBeforeJournal) => node.journal = 0,
                    Some(Bug::BoundNotDurable) => node.stored = 0,
                    // A promise that is lost after the decree has still counted for it.
                    Some(Bug::PromiseNotDurable) => node.has_promised = false,
                    _ => {}
                }
                (node.journal, node.released) = (node.journal & node.stored, 0);
                node.has_read_first &= contains(node.journal, 1);
                node.has_doubt = self.scene.trusting(me) != 0 || self.has(Bug::UntrustedDoubts);
            });
            next.power_cuts += 1;
            steps.push((Action::PowerCut(me), next));
        }
    }
}

/// Notes that someone has acted on this node's outcome of the record.
fn take_outcome(state: &mut State, node: &Node, record: usize) {
    match contains(node.journal, record) {
        true => state.applied |= 1 << record | Set::from(record == 1 && node.has_read_first),
        false => state.dropped |= 1 << record,
    }
}
