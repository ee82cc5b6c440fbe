//! After any outage that leaves a majority, the live members and the partner can pass all records,
//! unless a [`Wait`] excuses them.

use std::collections::{BTreeMap, BTreeSet};

use super::holding::{Model, Outage};
use super::search::{Counterexample, Property, Set, contains, is_majority, reaches, select};
use super::state::{Fault, Node, Scene, State, UNFIT};

/// Why a record may wait for its build, if no live node has its result or can run it. In each case
/// a caller may have been answered, for all that the live nodes know.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Wait {
    TrustedIsDown,
    /// A trusted member is heard, but cannot promise that it has no result.
    TrustedCannotPromise,
    /// A trusted member has the only result, and keeps it back because it may be wrong.
    TrustedIsQuarantined,
    TrustedLostPower,
    /// Another membership or seating since the record has no live majority.
    OtherMajorityIsDown,
}

fn excuse(scene: &Scene, state: &State, Outage { live, evaluators }: Outage) -> Option<Wait> {
    let [old, new] = scene.memberships(state);
    let evaluators = evaluators & live;
    let heard = live | scene.unfit();
    let doubting = heard & select(scene.nodes(), |node| state.nodes[node].has_doubt);
    let unfit = &state.nodes[UNFIT];
    let live_with = |test: &dyn Fn(&Node) -> bool| live & select(scene.nodes(), |node| test(&state.nodes[node]));
    scene.records.iter().enumerate().find_map(|(index, record)| {
        // A snapshot serves the runner group but not the partner, and its owner cannot run the
        // record.
        let snapshots = live_with(&|node| contains(node.installed, index));
        let partner_waits = scene.has_partner && !contains(state.partner_passed, index);
        let sources = if partner_waits {
            evaluators & !snapshots
        } else {
            evaluators | snapshots
        };
        let trusted_fault = scene.fault.filter(|_| contains(record.trusted, UNFIT));
        if sources | live_with(&|node| contains(node.journal, index)) != 0 || contains(state.latest().void, index) {
            None
        } else if record.trusted & (old | new) & !heard != 0 {
            Some(Wait::TrustedIsDown)
        } else if trusted_fault == Some(Fault::Disk) {
            Some(Wait::TrustedCannotPromise)
        } else if trusted_fault.is_some() && contains(unfit.journal | unfit.passed(), index) {
            Some(Wait::TrustedIsQuarantined)
        } else if record.trusted & doubting != 0 {
            Some(Wait::TrustedLostPower)
        } else {
            (!is_majority(live, old) || !is_majority(live, new)).then_some(Wait::OtherMajorityIsDown)
        }
    })
}

#[derive(Default)]
pub(super) struct Progress {
    checked: BTreeSet<State>,
    proven: BTreeMap<Outage, BTreeSet<State>>,
    /// The excuses that some state has really needed.
    pub(super) waits: BTreeSet<Wait>,
}

impl Progress {
    pub(super) fn check(&mut self, model: &Model, state: &State) -> Result<(), Counterexample> {
        let (scene, state) = (&model.scene, in_new_epoch(model, state));
        if !self.checked.insert(scene.canonical(&state)) {
            return Ok(());
        }
        let members = scene.members(state.is_replaced);
        // Without groups, a node that is no member has left the cluster or has yet to join it.
        let is_possible = |live: &Set| is_majority(*live, members) && (scene.has_groups || live & !members == 0);
        for live in (0..1 << scene.nodes()).filter(|live| is_possible(live) && live & scene.unfit() == 0) {
            let single = (0..scene.nodes()).filter(|node| contains(live & members | scene.unfit(), *node));
            for evaluators in single.map(|node| 1 << node).chain([0]) {
                let outage = Outage { live, evaluators };
                let wait = excuse(scene, &state, outage);
                if wait.is_some_and(|wait| self.waits.contains(&wait)) || self.recovers(*model, state, outage) {
                    continue;
                }
                let stuck = || format!("stuck with live nodes {live:#b} and evaluators {evaluators:#b}");
                self.waits.insert(wait.ok_or_else(|| (Property::Progress, stuck()))?);
            }
        }
        Ok(())
    }

    fn recovers(&mut self, mut model: Model, mut state: State, outage: Outage) -> bool {
        model.outage = Some(outage);
        let (scene, all) = (model.scene, model.scene.all_records());
        for node in (0..scene.nodes()).filter(|node| !contains(outage.live, *node)) {
            match contains(scene.unfit(), node) {
                true => state.nodes[node].told = Default::default(),
                false => state.nodes[node] = Node::default(),
            }
        }
        let is_through = |state: &State| {
            let lagging = select(scene.nodes(), |node| state.nodes[node].passed() != all);
            lagging & outage.live & scene.members(state.is_replaced) == 0
                && (!scene.has_partner || state.partner_passed == all)
        };
        reaches(
            state,
            |state| model.steps(state),
            is_through,
            self.proven.entry(outage).or_default(),
        )
    }
}

/// The state after the epoch has ended without a voiding and the nodes have learned all decrees,
/// which a live majority can always bring about. Epochs are numbered from zero again, so that the
/// scene's limit on decrees does not look like a deadlock.
fn in_new_epoch(model: &Model, state: &State) -> State {
    let mut next = State {
        epoch: 0,
        proposed: None,
        dropped: 0,
        power_cuts: 0,
        epochs: Default::default(),
        ..*state
    };
    next.epochs[0] = state.latest();
    for me in 0..model.scene.nodes() {
        next = model.change(&next, me, |node| {
            (node.told, node.knows_replacement) = (Default::default(), state.is_replaced);
            model.enter(node, 0, &next);
        });
    }
    next
}
