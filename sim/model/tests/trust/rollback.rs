//! A rollback that waits for readiness, while the active build is stuck at a record.
//!
//! Three nodes start with the faulty build, and all its records trust all of them. An operator
//! restarts them in turn with another build, each on its own data directory, and goes on only while
//! those already replaced are ready. Voiding is one step, as the model of held results justifies.
//!
//! An answered result is *lost* if no journal has it and no node has the build to run it again. R-2
//! still keeps its record from being voided, so the cluster would wait for the faulty build.

use std::collections::BTreeSet;

use super::search::{Counterexample, Property, Set, contains, explore, reaches, select};

const NODES: usize = 3;
const ALL_NODES: Set = 0b111;

/// The log has a record that ends, the one at which the build is stuck, and one after that.
const EARLIER: usize = 0;
const STUCK: usize = 1;
const LATER: usize = 2;
const RECORDS: usize = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Bug {
    ReadyBeforeCopy,
    ReadyBeforeSync,
    LaterResultsIgnored,
    NeverReady,
}

/// When a helper may run `LATER` out of order, and answer it.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Helpers {
    Never,
    BeforeRollback,
    Always,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Node {
    journal: Set,
    /// The part of the journal that survives a power cut.
    synced: Set,
    /// Whether it has reported that it is stuck. A report holds until its node is replaced,
    /// because an earlier expiry only takes steps away.
    has_reported: bool,
    /// The members whose journals this process has copied to their end while it awaited `STUCK`.
    copied_to_end: Set,
    /// Whether this process has synced its journal because the build is stuck, which it does once.
    has_synced: bool,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct State {
    nodes: [Node; NODES],
    /// The nodes below this index have the other build.
    replaced: usize,
    /// The nodes of the faulty build that the others take for down or unfit. They may still run.
    absent: Set,
    answered: Set,
    void: Set,
    has_lost_power: bool,
}

impl State {
    /// The nodes that have the faulty build.
    fn faulty(&self) -> Set {
        select(NODES, |node| node >= self.replaced)
    }

    fn results(&self) -> Set {
        self.nodes.iter().fold(0, |results, node| results | node.journal)
    }

    /// The first record whose outcome the node lacks.
    fn awaited(&self, me: usize) -> usize {
        (self.nodes[me].journal | self.void).trailing_ones() as usize
    }

    fn is_safe(&self) -> bool {
        self.answered & self.void == 0 && (self.faulty() != 0 || self.answered & !self.results() == 0)
    }

    /// After a power cut the stuck record cannot be voided, because a trusted member has doubts.
    fn has_ended(&self) -> bool {
        self.faulty() == 0 && (self.has_lost_power || (0..NODES).all(|me| self.awaited(me) == RECORDS))
    }

    fn restart(&mut self, me: usize) {
        let node = &mut self.nodes[me];
        node.copied_to_end = 0;
        node.has_synced = false;
    }
}

/// A step in a counterexample. The first number is the node that takes it.
#[derive(Debug)]
#[expect(dead_code, reason = "the fields are only printed")]
enum Action {
    Answer(usize, usize),
    ReportStuck(usize),
    Copy(usize, usize),
    ReachEndOf(usize, usize),
    Sync(usize),
    Replace(usize),
    Void(usize),
    Vanish(usize),
    Return(usize),
    PowerCut(Set),
}

type Steps = Vec<(Action, State)>;

/// In every scene any nodes may lose power together once the last one is replaced.
#[derive(Clone, Copy)]
struct Scene {
    helpers: Helpers,
    /// Whether `STUCK` is merely slow, so that a node may yet answer it.
    is_slow: bool,
    /// Whether the power cut may also come before the last node is replaced.
    has_early_power_cut: bool,
    /// Whether one node of the faulty build at a time may be absent.
    has_absence: bool,
    /// Whether only the steps are taken that progress may rest on.
    is_calm: bool,
    bug: Option<Bug>,
}

impl Scene {
    fn has(&self, bug: Bug) -> bool {
        self.bug == Some(bug)
    }

    fn steps(&self, state: &State) -> Steps {
        let mut steps = Vec::new();
        let mut step = |action, change: &dyn Fn(&mut State)| {
            let mut next = *state;
            change(&mut next);
            steps.push((action, next));
        };
        for me in 0..NODES {
            match contains(state.faulty(), me) {
                true => self.evaluate(state, me, &mut step),
                false => self.follow(state, me, &mut step),
            }
        }
        self.replace(state, &mut step);
        void(state, &mut step);
        if !self.is_calm {
            self.disturb(state, &mut step);
        }
        steps
    }

    fn evaluate(&self, state: &State, me: usize, step: &mut impl FnMut(Action, &dyn Fn(&mut State))) {
        let is_stuck = state.awaited(me) == STUCK;
        let has_helper = match self.helpers {
            Helpers::Never => false,
            Helpers::BeforeRollback => state.replaced == 0,
            Helpers::Always => true,
        };
        let may_run = |record| match record {
            EARLIER => true,
            STUCK => is_stuck && self.is_slow && !self.is_calm,
            _ => is_stuck && has_helper && !self.is_calm || state.awaited(me) == LATER,
        };
        for record in (0..RECORDS).filter(|record| may_run(*record) && !contains(state.nodes[me].journal, *record)) {
            step(Action::Answer(me, record), &|next| {
                next.nodes[me].journal |= 1 << record;
                next.answered |= 1 << record;
            });
        }
        if is_stuck {
            step(Action::ReportStuck(me), &|next| next.nodes[me].has_reported = true);
        }
    }

    fn follow(&self, state: &State, me: usize, step: &mut impl FnMut(Action, &dyn Fn(&mut State))) {
        let node = state.nodes[me];
        for source in (0..NODES).filter(|source| *source != me && !contains(state.absent, *source)) {
            let missing = state.nodes[source].journal & !node.journal;
            if missing != 0 {
                let record = missing.trailing_zeros() as usize;
                step(Action::Copy(me, record), &|next| next.nodes[me].journal |= 1 << record);
            } else if state.awaited(me) == STUCK && contains(state.faulty(), source) {
                step(Action::ReachEndOf(me, source), &|next| {
                    next.nodes[me].copied_to_end |= 1 << source
                });
            }
        }
        if !node.has_synced && self.waits_only_for_stuck_build(state, me) {
            step(Action::Sync(me), &|next| {
                next.nodes[me].synced = node.journal;
                next.nodes[me].has_synced = true;
            });
        }
    }

    fn waits_only_for_stuck_build(&self, state: &State, me: usize) -> bool {
        let live = state.faulty() & !state.absent;
        let reported = select(NODES, |node| state.nodes[node].has_reported);
        let are_all_stuck = reported != 0 && live & !reported == 0;
        let has_earlier = state.awaited(me) == STUCK;
        let has_later = live & !state.nodes[me].copied_to_end == 0 || self.has(Bug::LaterResultsIgnored);
        are_all_stuck && (has_earlier && has_later || self.has(Bug::ReadyBeforeCopy))
    }

    fn is_ready(&self, state: &State, me: usize) -> bool {
        // The first follower is ready until it notices that it lags. With the second one a switch
        // is due, which cannot be applied, so R-7 keeps both unready.
        if state.replaced == 1 && !self.is_calm {
            return true;
        }
        self.waits_only_for_stuck_build(state, me)
            && (state.nodes[me].has_synced || self.has(Bug::ReadyBeforeSync))
            && !self.has(Bug::NeverReady)
    }

    /// The old process is killed, so its journal stays but is not synced.
    fn replace(&self, state: &State, step: &mut impl FnMut(Action, &dyn Fn(&mut State))) {
        let me = state.replaced;
        if me < NODES && (0..me).all(|node| self.is_ready(state, node)) {
            step(Action::Replace(me), &|next| {
                next.replaced += 1;
                next.absent &= !(1 << me);
                next.nodes[me].has_reported = false;
                for node in &mut next.nodes {
                    node.copied_to_end &= !(1 << me);
                }
            });
        }
    }

    fn disturb(&self, state: &State, step: &mut impl FnMut(Action, &dyn Fn(&mut State))) {
        for me in state.replaced..NODES {
            if contains(state.absent, me) {
                step(Action::Return(me), &|next| next.absent = 0);
            } else if self.has_absence && state.absent == 0 {
                step(Action::Vanish(me), &|next| next.absent = 1 << me);
            }
        }
        if state.has_lost_power || state.faulty() != 0 && !self.has_early_power_cut {
            return;
        }
        for nodes in 1..=ALL_NODES {
            step(Action::PowerCut(nodes), &|next| {
                next.has_lost_power = true;
                for me in (0..NODES).filter(|me| contains(nodes, *me)) {
                    next.nodes[me].journal = state.nodes[me].synced;
                    next.restart(me);
                }
            });
        }
    }

    /// Whether the rollback can end once all nodes are heard and their reports have expired.
    fn can_end(&self, state: &State, proven: &mut BTreeSet<State>) -> bool {
        let calm = Scene { is_calm: true, ..*self };
        let mut first = State { absent: 0, ..*state };
        first.nodes.iter_mut().for_each(|node| node.has_reported = false);
        // A build that has passed the record is no longer stuck, and R-7 ends its rollback.
        contains(state.answered, STUCK) || reaches(first, |state| calm.steps(state), State::has_ended, proven)
    }

    fn search(&self) -> Result<usize, Counterexample> {
        let mut proven = BTreeSet::new();
        let check = |state: &State| {
            if !state.is_safe() {
                Err((Property::Safety, "an answered result is lost".to_owned()))
            } else if !self.can_end(state, &mut proven) {
                Err((Property::Progress, "the rollback cannot end".to_owned()))
            } else {
                Ok(())
            }
        };
        explore(State::default(), State::clone, |state| self.steps(state), check)
    }

    fn holds(self) {
        println!("{} states", self.search().expect("the rules are refuted"));
    }

    fn breaks(self, property: Property) {
        let (broken, schedule) = self.search().expect_err(&format!("nothing breaks with {:?}", self.bug));
        println!("{:?}: {schedule}", self.bug);
        assert_eq!(broken, property, "{:?}", self.bug);
    }

    fn catches(mut self, property: Property, bug: Bug) {
        self.bug = Some(bug);
        self.breaks(property);
    }
}

/// Every member is trusted, and refuses if it has a result or may have lost one.
fn void(state: &State, step: &mut impl FnMut(Action, &dyn Fn(&mut State))) {
    let record = (state.results() | state.void).trailing_ones() as usize;
    if record < RECORDS && state.faulty() == 0 && !state.has_lost_power {
        step(Action::Void(record), &|next| next.void |= 1 << record);
    }
}

const IN_ORDER: Scene = Scene {
    helpers: Helpers::Never,
    is_slow: false,
    has_early_power_cut: false,
    has_absence: false,
    is_calm: false,
    bug: None,
};

const OUT_OF_ORDER: Scene = Scene {
    helpers: Helpers::BeforeRollback,
    ..IN_ORDER
};

#[test]
fn a_rollback_ends_and_keeps_the_results_before_the_stuck_record() {
    let scene = Scene {
        has_early_power_cut: true,
        has_absence: true,
        ..IN_ORDER
    };
    scene.holds();
    scene.catches(Property::Safety, Bug::ReadyBeforeCopy);
    scene.catches(Property::Safety, Bug::ReadyBeforeSync);
    scene.catches(Property::Progress, Bug::NeverReady);
}

#[test]
fn a_rollback_keeps_what_helpers_have_answered_before_it() {
    OUT_OF_ORDER.holds();
    OUT_OF_ORDER.catches(Property::Safety, Bug::LaterResultsIgnored);
}

// The remaining scenes have no planted bug. They show where R-14 ends: in each, a power cut takes
// the result of the stuck record or of a later one.

#[test]
fn a_result_that_a_helper_answers_during_the_rollback_can_be_lost() {
    Scene {
        helpers: Helpers::Always,
        ..IN_ORDER
    }
    .breaks(Property::Safety);
}

#[test]
fn a_later_result_of_an_absent_member_can_be_lost() {
    Scene {
        has_absence: true,
        ..OUT_OF_ORDER
    }
    .breaks(Property::Safety);
}

#[test]
fn a_later_result_that_a_power_cut_has_taken_is_not_waited_for() {
    Scene {
        has_early_power_cut: true,
        ..OUT_OF_ORDER
    }
    .breaks(Property::Safety);
}

#[test]
fn the_result_of_a_slow_record_that_ends_during_the_rollback_can_be_lost() {
    Scene {
        is_slow: true,
        ..IN_ORDER
    }
    .breaks(Property::Safety);
}
