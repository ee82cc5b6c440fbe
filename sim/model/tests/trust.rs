//! An abstract model of trust and held results: three nodes, two calls of which the second reads the
//! first, one voiding and one power cut.
//!
//! A node may get its next result at any time, by running the call or copying it, so builds and
//! restarts need no steps of their own. What a node has told may be heard at any later time. The log
//! and the choice of one decree for the epoch are assumed.

use std::collections::BTreeSet;

const CALLS: u8 = 2;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Bug {
    AppliedAtOnce,
    BoundBeforeJournal,
    CopiedAfterConsent,
    TrustedUnasked,
    MinorityVoids,
    DoubtIgnored,
    LaterEpoch,
    HeldKept,
}

/// Results, bounds and applied calls are counts from the start of the log.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Node {
    is_trusted: bool,
    /// 1 once it knows the decree.
    epoch: usize,
    results: u8,
    /// The calls that it has applied, or passed as void.
    passed: u8,
    /// The result bound and the evaluated bound that it has told in each epoch.
    bounds: [u8; 2],
    evaluated: [u8; 2],
    consents: bool,
    has_doubt: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct State {
    nodes: [Node; 3],
    /// The first call of the proposed voiding.
    proposed: Option<u8>,
    is_decided: bool,
    /// The most results that any node has ever applied.
    applied: u8,
}

impl State {
    fn void_from(&self) -> u8 {
        self.proposed.filter(|_| self.is_decided).unwrap_or(CALLS)
    }
}

struct Model {
    bug: Option<Bug>,
    /// This node takes no step. No node runs a call then, and none loses power.
    dead: Option<usize>,
}

impl Model {
    fn has(&self, bug: Bug) -> bool {
        self.bug == Some(bug)
    }

    fn released(&self, state: &State, node: Node) -> u8 {
        let mut bounds = state.nodes.map(|other| other.bounds[node.epoch]);
        bounds.sort_unstable();
        let evaluated = |other: &Node| other.evaluated[if self.has(Bug::LaterEpoch) { 1 } else { node.epoch }];
        state.nodes.iter().map(evaluated).fold(bounds[1], u8::max)
    }

    fn steps_of(&self, state: State, index: usize, next: &mut Vec<State>) {
        let node = state.nodes[index];
        let mut step = |change: &dyn Fn(&mut State, &mut Node)| {
            let (mut state, mut node) = (state, node);
            change(&mut state, &mut node);
            // Others need not act on a bound, so telling it at once loses no schedule.
            let bound = CALLS.min(node.results + u8::from(self.has(Bug::BoundBeforeJournal)));
            node.bounds[node.epoch] = node.bounds[node.epoch].max(bound);
            node.evaluated[node.epoch] = node.evaluated[node.epoch].max(node.passed);
            state.nodes[index] = node;
            next.push(state);
        };
        let mut live = (0..3).filter(|other| Some(*other) != self.dead);
        let may_copy = live.any(|other| state.nodes[other].results > node.results);
        let may_get = match node.consents {
            true => may_copy && self.has(Bug::CopiedAfterConsent),
            false => may_copy || self.dead.is_none(),
        };
        if node.results < CALLS && may_get {
            step(&|_, node| node.results += 1);
        }
        let is_free = node.is_trusted || self.has(Bug::AppliedAtOnce) || node.passed < self.released(&state, node);
        if node.epoch == 1 && node.passed >= state.void_from() && !self.has(Bug::HeldKept) {
            step(&|_, node| node.passed = CALLS);
        } else if node.passed < node.results && is_free {
            step(&|state, node| (node.passed, state.applied) = (node.passed + 1, state.applied.max(node.passed + 1)));
        }
        let has_doubt = node.has_doubt && !self.has(Bug::DoubtIgnored);
        if node.epoch == 0 && !has_doubt {
            for from in (node.results..CALLS).filter(|from| state.proposed.is_none_or(|proposed| proposed == *from)) {
                step(&|state, node| (state.proposed, node.consents) = (Some(from), true));
            }
        }
        if state.is_decided {
            step(&|_, node| (node.epoch, node.consents) = (1, false));
        }
        if self.dead.is_none() && !state.nodes.iter().any(|node| node.has_doubt) {
            step(&|_, node| (node.results, node.passed, node.has_doubt) = (0, 0, true));
        }
    }

    fn steps(&self, state: State) -> Vec<State> {
        let mut next = Vec::new();
        for index in (0..3).filter(|index| Some(*index) != self.dead) {
            self.steps_of(state, index, &mut next);
        }
        let is_satisfied = |node: &Node| node.consents || !node.is_trusted || self.has(Bug::TrustedUnasked);
        let needed = if self.has(Bug::MinorityVoids) { 1 } else { 2 };
        if state.nodes.iter().all(is_satisfied) && state.nodes.iter().filter(|node| node.consents).count() >= needed {
            let is_decided = true;
            next.push(State { is_decided, ..state });
        }
        next
    }

    /// All states that follow from `first`, or `None` as soon as one of them is `sought`.
    fn explore(&self, first: State, sought: impl Fn(&State) -> bool) -> Option<BTreeSet<State>> {
        let (mut seen, mut open) = (BTreeSet::new(), vec![first]);
        while let Some(mut state) = open.pop() {
            if self.dead.is_none() {
                state.nodes.sort_unstable();
            }
            if sought(&state) {
                return None;
            } else if seen.insert(state) {
                open.extend(self.steps(state));
            }
        }
        Some(seen)
    }
}

/// All states of calls that trust so many nodes, or `None` if an applied result can be voided.
fn safe_states(trusted: usize, bug: Option<Bug>) -> Option<BTreeSet<State>> {
    let first = State {
        nodes: [0, 1, 2].map(|index| Node {
            is_trusted: index < trusted,
            ..Node::default()
        }),
        proposed: None,
        is_decided: false,
        applied: 0,
    };
    Model { bug, dead: None }.explore(first, |state| state.applied > state.void_from())
}

/// Whether the other two nodes can get past all calls without running any.
fn survives(state: State, dead: usize) -> bool {
    let is_through = |state: &State| (0..3).all(|index| index == dead || state.nodes[index].passed == CALLS);
    let (bug, dead) = (None, Some(dead));
    Model { bug, dead }.explore(state, is_through).is_none()
}

#[test]
fn no_applied_result_is_voided_and_only_the_trusted_are_waited_for() {
    for trusted in [0, 2] {
        let states = safe_states(trusted, None).expect("a result was applied and voided");
        assert!(states.iter().any(|state| state.is_decided && state.applied == 1));
        // A proposal that fails ends its epoch, and the next one begins without it.
        let is_calm = |state: &&State| state.proposed.is_none() && !state.nodes.iter().any(|node| node.has_doubt);
        let mut waits_for_trusted = false;
        for state in states.iter().filter(is_calm) {
            for dead in 0..3 {
                match state.nodes[dead].is_trusted {
                    true => waits_for_trusted = waits_for_trusted || !survives(*state, dead),
                    false => assert!(survives(*state, dead), "the others wait for a node that is not trusted"),
                }
            }
        }
        assert_eq!(waits_for_trusted, trusted > 0);
    }
}

#[test]
fn each_planted_bug_voids_an_applied_result() {
    use Bug::*;
    for bug in [
        AppliedAtOnce,
        BoundBeforeJournal,
        CopiedAfterConsent,
        TrustedUnasked,
        MinorityVoids,
        DoubtIgnored,
        LaterEpoch,
        HeldKept,
    ] {
        assert!(
            [2, 0].iter().any(|trusted| safe_states(*trusted, Some(bug)).is_none()),
            "{bug:?}"
        );
    }
}
