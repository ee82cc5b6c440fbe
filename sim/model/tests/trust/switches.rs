//! Which build is active, while nodes stop, become unfit, return and get another build (R-1, R-11,
//!
//!
//! Every record trusts nobody and runs in the first group. A result is released once a majority of
//! that group has it, and voiding is one step, as the model of held results justifies. There are no
//! timers, so builds that qualify race with each other.

use std::collections::BTreeSet;

use super::search::{Counterexample, Property, Set, contains, explore, is_majority, reaches, select};

/// No scene needs a longer log, unless builds keep taking over from each other.
const RECORDS_MAX: usize = 8;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Bug {
    HeldSwitchApplied,
    StaleSwitchCommits,
    MinorityChangesTables,
    NoTakeover,
    SwitchNeverVoided,
    OneReportSuffices,
    GroupWithoutEvaluator,
    UnfitCountsAsLive,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Build {
    code: u8,
    tables: usize,
}

const A: Build = Build { code: 0, tables: 0 };
const B: Build = Build { code: 1, tables: 0 };
const C: Build = Build { code: 2, tables: 0 };
const CONVERTING: Build = Build { code: 3, tables: 1 };

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Active {
    build: Build,
    switches: u8,
}

const FIRST: Active = Active { build: A, switches: 0 };

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Record {
    build: Build,
    /// For a switch, how many switches its submitter had applied. `None` for a call.
    follows: Option<u8>,
    holders: Set,
    /// The result that the holders have.
    commits: bool,
    is_void: bool,
}

impl Record {
    fn should_commit(&self, active: Active) -> bool {
        self.follows
            .map_or(self.build == active.build, |switches| switches == active.switches)
    }

    fn apply(&self, mut active: Active) -> Active {
        if self.follows.is_some() && self.commits && !self.is_void {
            (active.build, active.switches) = (self.build, active.switches + 1);
        }
        active
    }
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Node {
    passed: usize,
    build: Build,
    active: Active,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct State {
    /// The nodes that are up and can evaluate.
    live: Set,
    /// The nodes that are heard, but can neither evaluate nor supply results.
    unfit: Set,
    /// The nodes that are taken for fit although they are not, or for unfit although they are fit.
    misjudged: Set,
    /// The stops, errors about fitness, deploys and calls that may yet happen.
    stops: u8,
    errors: u8,
    deploys: u8,
    calls: u8,
    /// The first tables, and all that a majority has declared since.
    agreed_tables: Set,
    nodes: Vec<Node>,
    log: Vec<Record>,
}

impl State {
    fn nodes_with(&self, test: impl Fn(&Node) -> bool) -> Set {
        select(self.nodes.len(), |node| test(&self.nodes[node]))
    }

    fn majority_declares(&self, tables: usize) -> bool {
        is_majority(
            self.nodes_with(|node| node.build.tables == tables),
            self.nodes_with(|_| true),
        )
    }

    /// Whether each node has what a serial run of the records gives, and tables that were agreed.
    fn is_safe(&self) -> bool {
        self.nodes.iter().all(|node| {
            let serial = self.log[..node.passed].iter().try_fold(FIRST, |active, record| {
                (record.is_void || record.commits == record.should_commit(active)).then(|| record.apply(active))
            });
            serial == Some(node.active) && contains(self.agreed_tables, node.active.build.tables)
        })
    }
}

type Steps = Vec<((&'static str, usize), State)>;

#[derive(Clone, Copy)]
struct Scene {
    builds: &'static [Build],
    groups: &'static [Set],
    /// Nodes that cannot hear each other.
    severed: Set,
    stops: u8,
    /// Whether a stop leaves its node heard, and unfit for good.
    stops_are_unfit: bool,
    /// How often the members may become wrong about the fitness of one of them.
    errors: u8,
    /// A deploy gives one node `CONVERTING`, or rolls it back.
    deploys: u8,
    calls: u8,
    bug: Option<Bug>,
}

impl Scene {
    fn has(&self, bug: Bug) -> bool {
        self.bug == Some(bug)
    }

    /// The nodes of a build that are believed to be able to evaluate.
    fn running(&self, state: &State, build: Build) -> Set {
        let heard = state.live | state.unfit;
        let counted = match self.has(Bug::UnfitCountsAsLive) {
            true => heard,
            false => heard & (state.live ^ state.misjudged),
        };
        counted & state.nodes_with(|node| node.build == build)
    }

    fn steps(&self, state: &State, with_faults: bool) -> Steps {
        let mut steps = Vec::new();
        for me in 0..state.nodes.len() {
            let mut step = |name, change: &dyn Fn(&mut State)| {
                let mut next = state.clone();
                change(&mut next);
                steps.push(((name, me), next));
            };
            if contains(state.live, me) {
                self.evaluate(state, me, &mut step);
            }
            if contains(state.live | state.unfit, me) {
                self.submit(state, me, &mut step);
            }
            if with_faults {
                self.disturb(state, me, &mut step);
            }
        }
        steps
    }

    fn evaluate(&self, state: &State, me: usize, step: &mut impl FnMut(&'static str, &dyn Fn(&mut State))) {
        let (node, runners) = (state.nodes[me], self.groups[0]);
        let (at, active) = (node.passed, node.active);
        let Some(record) = state.log.get(at) else { return };
        let is_held = contains(record.holders, me);
        // A partner hears the outcome from a runner that has released it.
        let is_released = match contains(runners, me) {
            true => record.is_void || is_held && is_majority(record.holders, runners),
            false => state.live & runners & state.nodes_with(|other| other.passed > at) != 0,
        };
        if is_released || is_held && self.has(Bug::HeldSwitchApplied) {
            return step("apply", &|next| {
                (next.nodes[me].passed, next.nodes[me].active) = (at + 1, record.apply(active))
            });
        }
        if !contains(runners & !record.holders, me) {
            return;
        }
        if record.holders & state.live != 0 {
            step("copy", &|next| next.log[at].holders |= 1 << me);
        } else if record.build == node.build {
            let commits = record.should_commit(active) || record.follows.is_some() && self.has(Bug::StaleSwitchCommits);
            step("run", &|next| {
                (next.log[at].holders, next.log[at].commits) = (record.holders | 1 << me, commits)
            });
        } else if self.running(state, record.build) & runners == 0
            && !(record.follows.is_some() && self.has(Bug::SwitchNeverVoided))
        {
            step("void", &|next| {
                for later in next.log[at..].iter_mut().filter(|later| later.build == record.build) {
                    (later.is_void, later.holders, later.commits) = (true, 0, false);
                }
            });
        }
    }

    fn submit(&self, state: &State, me: usize, step: &mut impl FnMut(&'static str, &dyn Fn(&mut State))) {
        let Node { passed, build, active } = state.nodes[me];
        let record = |follows| Record {
            build,
            follows,
            holders: 0,
            commits: false,
            is_void: false,
        };
        if build == active.build {
            if state.calls > 0 {
                step("call", &|next| {
                    next.calls -= 1;
                    next.log.push(record(None));
                });
            }
            return;
        }
        let count = |build| state.nodes_with(|node| node.build == build).count_ones();
        if state.log.len() <= RECORDS_MAX
            && !state.log[passed..]
                .iter()
                .any(|own| own.build == build && own.follows.is_some())
            && (count(build) > count(active.build) || self.is_vacant(state, me) && !self.has(Bug::NoTakeover))
            && (self.can_serve(state, build) || self.has(Bug::GroupWithoutEvaluator))
            && (may_declare(state, build, active) || self.has(Bug::MinorityChangesTables))
        {
            step("switch", &|next| next.log.push(record(Some(active.switches))));
        }
    }

    /// Whether this node and a majority of some group hear no member of the active build in it.
    fn is_vacant(&self, state: &State, me: usize) -> bool {
        let active = state.nodes[me].active;
        self.groups.iter().any(|group| {
            let evaluators = self.running(state, active.build) & group;
            let reports = state.live
                & select(state.nodes.len(), |node| {
                    let heard = if contains(self.severed, node) {
                        !self.severed | 1 << node
                    } else {
                        !0
                    };
                    evaluators & heard == 0 && state.nodes[node].active == active
                });
            contains(reports, me) && (is_majority(reports, *group) || self.has(Bug::OneReportSuffices))
        })
    }

    fn can_serve(&self, state: &State, build: Build) -> bool {
        self.groups.iter().all(|group| self.running(state, build) & group != 0)
    }

    fn disturb(&self, state: &State, me: usize, step: &mut impl FnMut(&'static str, &dyn Fn(&mut State))) {
        let others = state.live & !(1 << me);
        if !contains(state.live | state.unfit, me) {
            step("return", &|next| next.live |= 1 << me);
        } else if state.stops > 0 && others != state.live && self.groups.iter().all(|group| is_majority(others, *group))
        {
            step("stop", &|next| {
                (next.live, next.stops) = (others, state.stops - 1);
                next.unfit |= Set::from(self.stops_are_unfit) << me;
            });
        }
        if contains(state.misjudged, me) {
            step("judge rightly", &|next| next.misjudged &= !(1 << me));
        } else if state.errors > 0 {
            step("misjudge", &|next| {
                next.misjudged |= 1 << me;
                next.errors -= 1;
            });
        }
        if state.deploys > 0 {
            let build = if state.nodes[me].build == CONVERTING {
                A
            } else {
                CONVERTING
            };
            step("deploy", &|next| {
                (next.nodes[me].build, next.deploys) = (build, state.deploys - 1);
                next.agreed_tables |= Set::from(next.majority_declares(build.tables)) << build.tables;
            });
        }
    }

    /// Whether the live nodes have passed all records, and the active build serves unless no build
    /// qualifies.
    fn has_recovered(&self, state: &State) -> bool {
        let active = state.nodes[state.live.trailing_zeros() as usize].active;
        // What the members believe does not count here.
        let can_serve = |build| {
            let evaluators = state.live & state.nodes_with(|node| node.build == build);
            self.groups.iter().all(|group| evaluators & group != 0)
        };
        let qualifies = |node: &Node| can_serve(node.build) && may_declare(state, node.build, active);
        state.live & state.nodes_with(|node| node.passed < state.log.len()) == 0
            && (can_serve(active.build) || state.nodes_with(qualifies) == 0)
    }

    fn search(&self) -> Result<usize, Counterexample> {
        let (passed, active) = (0, FIRST);
        let first = State {
            live: (1 << self.builds.len()) - 1,
            unfit: 0,
            misjudged: 0,
            stops: self.stops,
            errors: self.errors,
            deploys: self.deploys,
            calls: self.calls,
            agreed_tables: 1 << A.tables,
            nodes: Vec::from_iter(self.builds.iter().map(|&build| Node { passed, build, active })),
            log: Vec::new(),
        };
        let mut proven = BTreeSet::new();
        let check = |state: &State| {
            let calm = State {
                misjudged: 0,
                stops: 0,
                errors: 0,
                deploys: 0,
                calls: 0,
                ..state.clone()
            };
            if !state.is_safe() {
                Err((Property::Safety, "wrong outcome or tables".to_owned()))
            } else if state.log.len() > RECORDS_MAX {
                Err((Property::Progress, "switches do not end".to_owned()))
            } else if !reaches(
                calm,
                |state| self.steps(state, false),
                |state| self.has_recovered(state),
                &mut proven,
            ) {
                Err((Property::Progress, "stuck".to_owned()))
            } else {
                Ok(())
            }
        };
        explore(first, State::clone, |state| self.steps(state, true), check)
    }

    fn holds(self) {
        println!("{} states", self.search().expect("the rules are refuted"));
    }

    fn catches(mut self, property: Property, bug: Bug) {
        self.bug = Some(bug);
        let (broken, schedule) = self.search().expect_err(&format!("{bug:?} is missed"));
        println!("{bug:?}: {schedule}");
        assert_eq!(broken, property, "{bug:?}");
    }
}

fn may_declare(state: &State, build: Build, active: Active) -> bool {
    build.tables == active.build.tables || state.majority_declares(build.tables)
}

const THREE_BUILDS: Scene = Scene {
    builds: &[A, B, C],
    groups: &[0b111],
    severed: 0,
    stops: 1,
    stops_are_unfit: false,
    errors: 0,
    deploys: 0,
    calls: 0,
    bug: None,
};

#[test]
fn one_of_two_builds_takes_over() {
    let scene = Scene {
        calls: 1,
        ..THREE_BUILDS
    };
    scene.holds();
    scene.catches(Property::Safety, Bug::StaleSwitchCommits);
    scene.catches(Property::Progress, Bug::NoTakeover);
}

#[test]
fn a_switch_whose_only_evaluator_dies_is_copied_or_voided() {
    let scene = Scene {
        builds: &[A, B, CONVERTING],
        stops: 2,
        calls: 1,
        ..THREE_BUILDS
    };
    scene.holds();
    scene.catches(Property::Safety, Bug::HeldSwitchApplied);
    scene.catches(Property::Safety, Bug::MinorityChangesTables);
    scene.catches(Property::Progress, Bug::SwitchNeverVoided);
}

#[test]
fn another_build_takes_over_from_an_unfit_member() {
    let scene = Scene {
        stops_are_unfit: true,
        calls: 1,
        ..THREE_BUILDS
    };
    scene.holds();
    scene.catches(Property::Progress, Bug::UnfitCountsAsLive);
}

#[test]
fn a_wrong_belief_about_fitness_changes_no_outcome() {
    Scene {
        builds: &[A, A, B],
        stops_are_unfit: true,
        errors: 1,
        calls: 1,
        ..THREE_BUILDS
    }
    .holds();
}

#[test]
fn a_deploy_that_converts_rows_is_finished_or_rolled_back() {
    Scene {
        builds: &[A, A, CONVERTING],
        deploys: 2,
        ..THREE_BUILDS
    }
    .holds();
}

#[test]
fn a_broken_link_causes_no_takeover() {
    let scene = Scene {
        severed: 0b011,
        stops: 0,
        calls: 1,
        ..THREE_BUILDS
    };
    scene.holds();
    scene.catches(Property::Progress, Bug::OneReportSuffices);
}

#[test]
fn a_takeover_needs_a_live_member_in_each_group() {
    let scene = Scene {
        builds: &[CONVERTING, A, B, C],
        groups: &[0b0111, 0b1110],
        ..THREE_BUILDS
    };
    scene.holds();
    scene.catches(Property::Progress, Bug::GroupWithoutEvaluator);
}

#[test]
#[ignore = "too many states for an unoptimised build"]
fn racing_takeovers_survive_a_second_stop() {
    Scene {
        stops: 2,
        calls: 1,
        ..THREE_BUILDS
    }
    .holds();
}
