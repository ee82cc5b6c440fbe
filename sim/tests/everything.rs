//! One swarm that draws all features together. Tenants with typed tables, indexes, expiry, jobs and
//! staged transactions run in the worlds and under the faults of the bundled swarms, which change
//! the members too. Each seed adds groups, live queries, actions, a feed, cold reads, deploys,
//! damage, a divergence, a fault that lasts and the loss of an evaluator, or leaves them out. Every run
//! goes on in a rebuilt or restored database.
#![allow(clippy::unwrap_used, reason = "a helper of tests fails the test that calls it")]

use std::collections::BTreeMap;
use std::time::Duration;

use plimsoll::prelude::*;
use plimsoll_sim::Kit;
use plimsoll_sim::internal::swarm;
use plimsoll_sim::internal::{KitConfig, make_room_for_sickness, run_once};
use plimsoll_sim::scenario::{ClientKind, Damage, FaultClass, FeaturesConfig, Scenario};
use plimsoll_workload::WorkloadKind;
use plimsoll_workload::random::Seed;

use crate::actions::{Provider, with_orders, with_payments};
use crate::boards::{check_boards, with_boards};
use crate::history::{self, check_histories};
use crate::majority::draw_for_deploys;
use crate::partitions::{PRICES, build, check_books};
use crate::{chosen_seeds, plain_swarm, show_chosen_logs, some_of, totals};

/// What a seed adds to its world and its faults.
#[derive(Clone, Debug)]
struct Draw {
    seed: u64,
    has_groups: bool,
    deploys: bool,
    has_actions: bool,
    has_history: bool,
    has_totals: bool,
    is_damaged: bool,
    has_sickness: bool,
    features: FeaturesConfig,
    kit: KitConfig,
}

impl Draw {
    fn of(seed: u64) -> Self {
        let mut random = Seed(seed).stream("everything");
        let [has_groups, deploys, is_separate, has_live_queries, is_damaged] =
            [0.3, 0.5, 0.3, 0.6, 0.3].map(|share| random.chance(share));
        let diverges = !is_damaged && Seed(seed).stream("divergence").chance(0.35);
        let has_sickness = !is_damaged && !diverges && Seed(seed).stream("is-sick").chance(0.6);
        let may_lose = deploys && !has_groups && !is_damaged && !diverges && !has_sickness;
        let deploys_freely = deploys && random.chance(0.5);
        let features = FeaturesConfig {
            live_queries: has_live_queries,
            cold: random.chance(0.4),
            feed: ["orders", "ledger"]
                .get(random.below(3) as usize)
                .map(ToString::to_string),
            late_rules: Seed(seed).stream("has-late-rules").chance(0.5),
            ..FeaturesConfig::default()
        };
        let kit = KitConfig {
            is_compiled_separately: deploys && is_separate,
            deploys_freely,
            diverges,
            stops_in_call: Seed(seed).stream("stops").chance(0.3),
            loses_evaluator: may_lose && Seed(seed).stream("loss").chance(0.4),
            checks_captures: true,
            // Long enough for what was due at the moment of the backup, and for a deploy.
            afterlife: Some(Duration::from_secs(4)),
            ..KitConfig::default()
        };
        Self {
            seed,
            has_groups,
            deploys,
            has_actions: Seed(seed).stream("actions").chance(0.5),
            has_history: false,
            has_totals: false,
            is_damaged,
            has_sickness,
            features,
            kit,
        }
    }

    /// The same with further tables. Tests that pin a seed's trace go without them.
    fn with_all_tables(seed: u64) -> Self {
        Self {
            has_history: Seed(seed).stream("history").chance(0.6),
            has_totals: Seed(seed).stream("totals").chance(0.6),
            ..Self::of(seed)
        }
    }

    fn scenario(&self) -> Scenario {
        use FaultClass::*;
        let mut scenario = plain_swarm(if self.has_groups { "groups-swarm" } else { "swarm" });
        // With this kind no keys of the bundled workloads are placed in groups.
        scenario.workload.kind = WorkloadKind::Transfer;
        scenario.world.load_s = if self.deploys { 12.0 } else { 8.0 };
        let config = scenario.swarm.as_mut().unwrap();
        // A run costs by its ticks, so these are few and long.
        config.ticks_ms = Some(if self.has_groups { [25.0, 30.0] } else { [15.0, 20.0] });
        // Damage spares one replica, and a fault that lasts could take that last good copy away. A
        // replica that has diverged is such a fault itself.
        let is_damaged = self.is_damaged || self.kit.diverges;
        let lasting = [
            DiskRot,
            DiskLost,
            DiskRestored,
            DiskCopied,
            OtherGenesis,
            MembershipChange,
            NumberReused,
        ];
        config.classes.retain(|class| !is_damaged || !lasting.contains(class));
        // The loss of an evaluator must leave a majority.
        let is_calm = self.kit.loses_evaluator;
        if is_calm {
            config.classes = vec![Loss, SlowCpu];
        }
        let mut drawn = match self.deploys {
            true => draw_for_deploys(&scenario, self.seed),
            false => swarm::draw(&scenario, self.seed),
        };
        if self.has_sickness {
            make_room_for_sickness(&mut drawn.faults);
        }
        drawn
            .faults
            .crash
            .retain(|crash| !is_calm && (!is_damaged || crash.restart_after_s.is_some()));
        drawn.faults.lasting = self.has_sickness;
        drawn.faults.damage = self.is_damaged.then_some(Damage::AllButOne);
        drawn.features = self.features.clone();
        drawn.kit = self.kit;
        drawn.world.client = ClientKind::Library;
        // A divergence needs some calm seconds, and then a deploy.
        drawn.world.load_s += if self.kit.diverges { 9.0 } else { 0.0 };
        drawn
            .world
            .groups
            .iter_mut()
            .for_each(|groups| groups.rules = vec![PRICES.shared()]);
        drawn
    }

    fn kit(&self) -> Kit {
        let watched = |kit: Kit| kit.weighted(2, |random| set_watched(random.below(12), random.below(8)));
        let provider = Provider::default();
        let extended = |kit| {
            if self.has_actions {
                with_orders(with_payments(watched(kit)), &provider)
            } else {
                watched(kit)
            }
        };
        let mut kit = extended(with_boards(build::<false>()));
        if self.has_history {
            kit = history::first::with_history(kit).at_end("the histories agree", |state, _| check_histories(state));
        }
        if self.has_totals {
            kit = totals::first::with_totals(kit);
        }
        if self.deploys {
            let mut next = extended(with_boards(build::<true>()));
            if self.has_history {
                next = history::second::with_history(next);
            }
            if self.has_totals {
                next = totals::second::with_totals(next);
            }
            kit = kit.deploying(if self.features.late_rules && self.has_groups {
                crate::late_rules::with_reviews(next)
            } else {
                next
            });
        }
        let drawn = self.scenario();
        kit.fail_on_any_stall()
            .at_end("the boards agree", |state, _| check_boards(state))
            .at_end("the books agree", |state, _| check_books(state))
            .scenario(move |scenario| {
                (scenario.world, scenario.faults) = (drawn.world.clone(), drawn.faults.clone());
                scenario.features = drawn.features.clone();
                scenario.kit = drawn.kit;
                scenario.workload.clients_per_region = 8_usize.div_ceil(drawn.world.regions.len());
                scenario.workload.retry_wait_ms = 100.0;
            })
    }
}

/// Writes a key that the live queries read, or deletes it.
#[thunk(writes(Key::new(format!("live/{number:x}"))))]
fn set_watched(tx: &mut Evaluation<'_>, number: u64, length: u64) -> Result<(), Abort> {
    let key = Key::new(format!("live/{number:x}"));
    match length {
        6.. => tx.delete(&key),
        _ => tx.put(&key, Value::new(vec![0; length as usize])),
    }
}

/// Runs every draw, and returns how often each fault or consequence happened.
fn sweep(draws: impl IntoIterator<Item = Draw>) -> BTreeMap<String, u64> {
    let (mut counts, mut failed) = (BTreeMap::<String, u64>::new(), Vec::new());
    show_chosen_logs();
    for draw in draws {
        match run_once(&draw.kit(), draw.seed) {
            Ok(passed) => {
                println!(
                    "{draw:?}: {} commits; undecided: {:?}; {:?}",
                    passed.committed,
                    passed.undecided,
                    passed.faults.keys()
                );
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

/// `SEEDS=everything:1..99` runs other seeds, and `LOG=info` shows the nodes' logs.
#[test]
fn all_features_hold_together() {
    for (_, seeds) in chosen_seeds("everything:1..5") {
        sweep(seeds.map(Draw::with_all_tables));
    }
}

/// All nodes restart with other builds. One gets a query before it has evaluated its log again, and
/// while the first group seems to be down.
#[test]
fn a_front_that_can_read_no_group_itself_asks_another_for_the_active_build() {
    sweep([Draw::of(3438)]);
}

/// Every member of a group meets damage while it answers a lagging replica of another group.
#[test]
fn a_member_gives_contributions_again_once_it_has_healed() {
    sweep([3712, 3743].map(Draw::of));
}

#[test]
fn a_diverged_replica_stays_out_of_service() {
    assert!(sweep([Draw::of(26)]).contains_key("divergence"));
}

#[test]
fn the_others_go_on_when_the_only_coordinator_diverges() {
    assert!(sweep([Draw::of(33)]).contains_key("divergence"));
}

/// The only node that has run the call is lost, and its journal is among the sources.
#[test]
fn a_rebuild_leaves_a_voided_call_void() {
    let counts = sweep([255, 485].map(Draw::of));
    assert!(counts.contains_key("evaluator-lost") && counts.contains_key("rebuild"));
}

#[test]
fn a_restore_changes_no_idempotency_key() {
    assert!(sweep([Draw::of(28)]).contains_key("afterlife-restored"));
}

#[test]
#[ignore = "a sweep of the long tier"]
fn all_features_hold_together_in_many_seeds() {
    let seeds = some_of(1..301);
    let counts = sweep(seeds.clone().map(Draw::with_all_tables));
    for kind in [
        "switch",
        "live-result",
        "feed-batch",
        "disk-rot",
        "membership-change",
        "move",
        "late-rule",
        "divergence",
        "rebuild",
        "afterlife-rebuilt",
        "afterlife-regrouped",
        "afterlife-restored",
        "feed-started-over",
        "lasting-hung-disk",
        "lasting-full-disk",
        "lasting-crash-loop",
        "lasting-cut",
        "stop-in-call",
    ] {
        assert!(seeds.end < 100 || counts.contains_key(kind), "{kind} never happened");
    }
}

/// A node may admit a query before it has applied a switch, and get a snapshot after the switch.
#[test]
#[ignore = "a sweep of the long tier"]
fn a_query_runs_only_in_the_build_that_is_active_in_its_snapshot() {
    let has_both = |draw: &Draw| draw.deploys && draw.features.live_queries;
    sweep(some_of(1..101).map(Draw::of).filter(has_both));
}

#[test]
fn the_level_rises_beside_all_features() {
    let seeds = chosen_seeds("everything:1..7").into_iter().flat_map(|(_, seeds)| seeds);
    let upgrading = |seed| {
        let mut draw = Draw::of(seed);
        draw.features.upgrade = true;
        draw
    };
    assert!(sweep(seeds.map(upgrading)).contains_key("upgrade"));
}

#[test]
fn histories_and_totals_hold_beside_all_features() {
    let seeds = chosen_seeds("everything:1..3").into_iter().flat_map(|(_, seeds)| seeds);
    sweep(seeds.map(|seed| Draw {
        has_history: true,
        has_totals: true,
        ..Draw::of(seed)
    }));
}

/// Only one seed in seven has both groups and late rules.
#[test]
#[ignore = "a sweep of the long tier"]
fn late_rules_hold_beside_all_features() {
    let seeds = chosen_seeds("everything:301..601")
        .into_iter()
        .flat_map(|(_, seeds)| seeds);
    let draws = seeds.map(Draw::of);
    assert!(sweep(draws.filter(|draw| draw.has_groups && draw.features.late_rules)).contains_key("new-map"));
}
