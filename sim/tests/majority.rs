//! The shop of `deploys.rs` is deployed as people really do it: compiled on each machine, with three
//! builds at once, in any order, while a node is lost or stays sick, and one call or all of a build
//! crash their node. A majority must go on committing, and the operator helps only where the manual
//! says that the cluster waits.
#![allow(clippy::unwrap_used, reason = "a helper of tests fails the test that calls it")]

use std::collections::BTreeMap;

use plimsoll_sim::Kit;
use plimsoll_sim::internal::swarm;
use plimsoll_sim::internal::{KitConfig, make_room_for_sickness, run_once};
use plimsoll_sim::scenario::{ClientKind, FaultClass, Scenario};
use plimsoll_workload::WorkloadKind;
use plimsoll_workload::random::Seed;

use crate::deploys::shop_with_coupons;
use crate::{chosen_seeds, plain_swarm, show_chosen_logs, some_of};

/// Draws until every node is a member of the root group, as in each cluster that can be deployed to.
pub(crate) fn draw_for_deploys(scenario: &Scenario, seed: u64) -> Scenario {
    let has_only_fronts = |drawn: &Scenario| drawn.world.groups.iter().all(|groups| groups.fronts.is_empty());
    let mut draws = (0..).map(|turn: u64| swarm::draw(scenario, seed + (turn << 32)));
    draws.find(has_only_fronts).unwrap()
}

#[derive(Clone, Copy, Debug)]
struct Draw {
    seed: u64,
    has_groups: bool,
    /// The swarm's crashes and partitions are left out, so that a lost node leaves a majority.
    is_calm: bool,
    is_cold: bool,
    has_sickness: bool,
    kit: KitConfig,
}

impl Draw {
    fn of(seed: u64) -> Self {
        let mut random = Seed(seed).stream("majority");
        let [has_groups, is_calm, is_separate, loses, is_poisoned, is_cold] =
            [0.35, 0.6, 0.5, 0.7, 0.3, 0.3].map(|share| random.chance(share));
        let [has_sickness, is_bad, stops_in_call] = [0.4, 0.3, 0.3].map(|share| random.chance(share));
        let has_bad_build = is_bad && !has_sickness;
        let kit = KitConfig {
            deploys_freely: true,
            is_compiled_separately: is_separate,
            loses_evaluator: is_calm && loses && !has_sickness && !has_bad_build,
            has_poison_call: is_calm && is_poisoned && !has_sickness,
            has_bad_build,
            stops_in_call,
            ..KitConfig::default()
        };
        Self {
            seed,
            has_groups,
            is_calm,
            is_cold,
            has_sickness,
            kit,
        }
    }

    fn scenario(self) -> Scenario {
        let mut scenario = plain_swarm(if self.has_groups { "groups-swarm" } else { "swarm" });
        (scenario.workload.kind, scenario.world.load_s) = (WorkloadKind::Transfer, 12.0);
        let config = scenario.swarm.as_mut().unwrap();
        // A run costs by its ticks, so these are few and long.
        config.ticks_ms = Some(if self.has_groups { [25.0, 30.0] } else { [15.0, 20.0] });
        if self.is_calm {
            config.classes = vec![FaultClass::Loss, FaultClass::SlowCpu];
        }
        let mut drawn = draw_for_deploys(&scenario, self.seed);
        // A poison call that trusts a lost member waits for an operator.
        if self.has_sickness || self.kit.has_bad_build {
            make_room_for_sickness(&mut drawn.faults);
        }
        if self.is_calm {
            drawn.faults.crash.clear();
            drawn.world.load_s = scenario.world.load_s;
        }
        // As in a cluster of processes, all nodes are fronts, and a group has a member in each zone.
        let nodes = drawn.world.node_count();
        if let Some(groups) = drawn.world.groups.as_mut().filter(|_| self.is_calm) {
            let member = |group: u32, zone: u32| zone + 3 * (group % ((nodes - zone) / 3 + 1));
            groups.count = groups.count.min(3);
            groups.members =
                Vec::from_iter((0..groups.count).map(|group| [1, 2, 3].map(|zone| member(group, zone)).to_vec()));
            groups.fronts.clear();
        }
        drawn.faults.lasting = self.has_sickness;
        drawn.world.client = ClientKind::Library;
        drawn
    }

    fn kit(self) -> Kit {
        let drawn = self.scenario();
        // Where all nodes hold all groups for good, as in an embedded database, the least key gives a
        // call its home. Elsewhere the second build declares another one.
        let is_uniform = drawn
            .check()
            .unwrap()
            .layout()
            .is_some_and(|layout| layout.is_uniform());
        // A client that one build refuses for good would look like a stall.
        let shop = if is_uniform {
            shop_with_coupons::<0>(0.0)
        } else {
            shop_with_coupons::<1>(0.0)
        };
        shop.fail_on_any_stall().scenario(move |scenario| {
            (scenario.world, scenario.faults) = (drawn.world.clone(), drawn.faults.clone());
            scenario.features.cold = self.is_cold;
            scenario.kit = self.kit;
            scenario.workload.clients_per_region = 6_usize.div_ceil(drawn.world.regions.len());
            scenario.workload.retry_wait_ms = 100.0;
        })
    }
}

/// Runs every seed, and returns how often each fault or consequence happened.
fn sweep(seeds: impl IntoIterator<Item = u64>) -> BTreeMap<String, u64> {
    let (mut counts, mut failed) = (BTreeMap::<String, u64>::new(), Vec::new());
    show_chosen_logs();
    for draw in seeds.into_iter().map(Draw::of) {
        match run_once(&draw.kit(), draw.seed) {
            Ok(passed) => {
                println!("{draw:?}: {} commits; {:?}", passed.committed, passed.faults.keys());
                failed.extend((!passed.undecided.is_empty()).then_some(draw.seed));
                for (kind, times) in passed.faults {
                    *counts.entry(kind).or_default() += times;
                }
            }
            Err(checks) => {
                for (check, why) in checks {
                    println!("{draw:?}\n  {check}: {why:.600}");
                }
                failed.push(draw.seed);
            }
        }
    }
    println!("{counts:?}");
    assert!(failed.is_empty(), "seeds {failed:?} have failed");
    counts
}

/// `SEEDS=majority:1..99` runs other seeds, and `LOG=info` shows the nodes' logs.
#[test]
fn a_majority_goes_on_however_it_is_deployed() {
    for (_, seeds) in chosen_seeds("majority:6..9,majority:42..44") {
        assert!(sweep(seeds).contains_key("switch"));
    }
}

#[test]
fn another_build_takes_over_from_a_sick_evaluator() {
    let counts = sweep([35]);
    assert!(counts.contains_key("lasting-full-disk") && counts.contains_key("switch"));
}

/// Two of five nodes are sick. If the others were ready meanwhile, the operator would restart them,
/// and each restart would begin the wait for the takeover anew.
#[test]
fn a_deploy_waits_for_a_takeover() {
    assert!(sweep([56]).contains_key("switch"));
}

#[test]
fn a_poison_call_is_skipped_without_an_operator() {
    // In some runs the call is lost before any node evaluates it.
    let poisoned = (89..).filter(|seed| Draw::of(*seed).kit.has_poison_call);
    assert!(poisoned.take(10).any(|seed| sweep([seed]).contains_key("call-skipped")));
}

#[test]
fn a_node_that_was_stopped_during_a_slow_call_becomes_ready() {
    assert!(sweep([8]).contains_key("stop-in-call"));
}

#[test]
fn the_rollback_of_a_bad_build_ends() {
    assert!(sweep([26, 101, 133]).contains_key("bad-build"));
}

#[test]
#[ignore = "a sweep of the long tier"]
fn a_majority_goes_on_in_many_seeds() {
    let seeds = some_of(1..501);
    let counts = sweep(seeds.clone());
    for kind in [
        "evaluator-lost",
        "call-skipped",
        "bad-build",
        "lasting-hung-disk",
        "membership-change",
        "move",
    ] {
        assert!(seeds.end < 100 || counts.contains_key(kind), "{kind} never happened");
    }
}
