//! An abstract model of builds: switches, voiding, flushes, a power cut and the removal of a member.
//!
//! Three nodes share a final log of two records, each a call or a switch of one of two builds. A
//! node may restart with either build before any step, and calls run out of order. The log and the
//! choice of one decree for each epoch are assumed: the other tests here explore their code.

use std::collections::BTreeSet;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Bug {
    PastSwitch,
    MajorityVoids,
    RemovedForgotten,
    FlushForgotten,
    HolesIgnored,
    DoubtIgnored,
    PromiseForgotten,
    SentFirst,
}

/// Sets of records are bits.
type Records = u8;

#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Node {
    /// The results that it has, and those of them that are in its journal.
    results: Records,
    journal: Records,
    doubtful: Records,
    voided: Records,
    is_promised: bool,
    /// Whether it has consented to the proposal of this epoch.
    consents: bool,
    is_removed: bool,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct State {
    nodes: [Node; 3],
    proposed: Records,
    voided: Records,
    /// Whether the one power cut or removal has happened.
    has_fault: bool,
    /// The records that any node has ever taken for run by their build, and for void.
    told: [Records; 2],
}

/// In the log `a` is a call that build A has admitted, and `A` a switch to A, which is active at first.
struct Model([char; 2], Option<Bug>);

impl Model {
    fn has(&self, bug: Bug) -> bool {
        self.1 == Some(bug)
    }

    /// The records that a node takes for run, for void, and for ready to run.
    fn view(&self, node: Node) -> [Records; 3] {
        let (mut active, [mut run, mut void, mut ready]) = (Some('a'), [0; 3]);
        for (record, bit) in self.0.into_iter().zip([1, 2]) {
            if node.voided & bit != 0 || record.is_lowercase() && active.is_some_and(|active| active != record) {
                void |= bit;
            } else if node.results & bit != 0 {
                run |= bit;
            } else if active.is_some() {
                ready |= bit;
            }
            if record.is_uppercase() && void & bit == 0 && (run & bit != 0 || !self.has(Bug::PastSwitch)) {
                active = (run & bit != 0).then(|| record.to_ascii_lowercase());
            }
        }
        [run, void, ready]
    }

    fn claim(&self, node: Node) -> Records {
        node.doubtful
            | if self.has(Bug::HolesIgnored) && node.journal == 2 {
                0
            } else {
                node.journal
            }
    }

    fn steps_of(&self, state: State, index: usize, next: &mut Vec<State>) {
        let node = state.nodes[index];
        let mut step = |mut state: State, node: Node| {
            let [run, void, _] = self.view(node);
            (state.nodes[index], state.told) = (node, [state.told[0] | run, state.told[1] | void]);
            next.push(state);
        };
        let [run, void, ready] = self.view(node);
        for bit in [1, 2].into_iter().filter(|bit| ready & bit != 0) {
            let with_result = Node {
                results: node.results | bit,
                journal: node.journal | if self.has(Bug::SentFirst) { 0 } else { bit },
                ..node
            };
            if !node.is_promised
                || self.has(Bug::PromiseForgotten)
                || state.nodes.iter().any(|peer| peer.journal & bit != 0)
            {
                step(state, with_result);
            }
        }
        if !node.consents {
            // It learns how the epoch has ended.
            step(
                state,
                Node {
                    voided: state.voided,
                    is_promised: false,
                    ..node
                },
            );
        }
        for proposed in
            (1..=3).filter(|proposed| [0, *proposed].contains(&state.proposed) && proposed & state.voided == 0)
        {
            if node.voided == state.voided && !node.is_promised && !node.is_removed && self.claim(node) & proposed == 0
            {
                step(
                    State { proposed, ..state },
                    Node {
                        is_promised: true,
                        consents: true,
                        ..node
                    },
                );
            }
        }
        if (run | void) & 1 != 0 {
            // A flush lets the journal drop its results.
            let doubtful = node.doubtful | if self.has(Bug::FlushForgotten) { 0 } else { node.journal };
            step(
                state,
                Node {
                    journal: 0,
                    doubtful,
                    ..node
                },
            );
        }
        if !state.has_fault {
            let (state, doubtful) = (
                State {
                    has_fault: true,
                    ..state
                },
                if self.has(Bug::DoubtIgnored) { node.doubtful } else { 3 },
            );
            step(
                state,
                Node {
                    results: node.results & !node.journal,
                    journal: 0,
                    doubtful,
                    ..node
                },
            );
            step(
                ended(state, 0),
                Node {
                    is_removed: true,
                    consents: false,
                    ..node
                },
            );
        }
    }

    fn steps(&self, state: State) -> Vec<State> {
        let mut next = vec![ended(state, 0)];
        (0..3).for_each(|index| self.steps_of(state, index, &mut next));
        let consents = |node: &&Node| node.consents || node.is_removed && self.has(Bug::RemovedForgotten);
        if state.nodes.iter().filter(consents).count() >= if self.has(Bug::MajorityVoids) { 2 } else { 3 } {
            next.push(ended(state, state.proposed));
        }
        next
    }

    /// All reachable states, or `None` if a record gets two outcomes.
    fn explore(&self) -> Option<BTreeSet<State>> {
        let (mut seen, mut open) = (BTreeSet::new(), vec![State::default()]);
        while let Some(mut state) = open.pop() {
            state.nodes.sort_unstable();
            if state.told[0] & state.told[1] != 0 {
                return None;
            } else if seen.insert(state) {
                open.extend(self.steps(state));
            }
        }
        Some(seen)
    }
}

fn ended(state: State, voided: Records) -> State {
    State {
        nodes: state.nodes.map(|node| Node {
            consents: false,
            ..node
        }),
        proposed: 0,
        voided: state.voided | voided,
        ..state
    }
}

fn logs() -> impl Iterator<Item = [char; 2]> {
    "aBbA"
        .chars()
        .flat_map(|first| "aBbA".chars().map(move |second| [first, second]))
}

#[test]
fn no_record_gets_two_outcomes() {
    for log in logs() {
        let states = Model(log, None)
            .explore()
            .unwrap_or_else(|| panic!("one of {log:?} does"));
        assert!(states.iter().any(|state| state.voided == 3 && state.has_fault));
    }
}

#[test]
fn each_planted_bug_gives_a_record_two_outcomes() {
    use Bug::*;
    for bug in [
        PastSwitch,
        MajorityVoids,
        RemovedForgotten,
        FlushForgotten,
        HolesIgnored,
        DoubtIgnored,
        PromiseForgotten,
        SentFirst,
    ] {
        assert!(logs().any(|log| Model(log, Some(bug)).explore().is_none()), "{bug:?}");
    }
}
