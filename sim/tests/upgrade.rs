//! Rolling upgrades under load and faults: the order that is safe, and the ones that are not.
//!
//! Each node starts with its own code, which changes when it is started again. Clients submit
//! transactions on lists by the first version of a thunk and by the second; what they saw is judged
//! as ever.

use std::panic::catch_unwind;
use std::sync::Arc;

use plimsoll_core::thunk::{Level, Registry, registry_at};

use plimsoll_workload::check::{Checks, Observed, Verdict, Workload as Judged};
use plimsoll_workload::history::{Entry, Phase};
use plimsoll_workload::random::{Seed, Stream};
use plimsoll_workload::{Call, ListCode, Workload, build, in_second_version};

use plimsoll_sim::internal::client::{Doubts, Fleet, FleetSettings, Mix, Pace};
use plimsoll_sim::internal::clock::START_UNIX_MS;
use plimsoll_sim::internal::world::{Ending, Run, World};
use plimsoll_sim::scenario::Scenario;

use crate::some_of;

const LOAD_S: f64 = 16.0;

/// The three nodes of a data centre with a bad network: frames are lost, come twice and overtake
/// each other.
fn scenario(crashes: &str) -> Scenario {
    let text = format!(
        r#"
[world]
regions = ["us-east-1"]
nodes_per_region = 3
delays = "aws"
load_s = {LOAD_S:?}
drain_s = 20

[world.network]
jitter_ms = 0.2

[world.profile]
base = "lan"
active_tick_ms = 5.0

[workload]
kind = "list-append"
keys = 20

[faults]
loss = 0.01
duplicate = 0.01
reorder = 0.01
reorder_extra_ms = 5.0
until_s = 14.0
{crashes}
"#
    );
    Scenario::parse("upgrade", &text, &[]).unwrap_or_else(|error| panic!("{error}"))
}

/// A node's crash or orderly end, and its start 800 ms later.
fn restart(node: usize, at_s: f64, resign: bool) -> String {
    let number = node + 1;
    format!("[[faults.crash]]\nplace = {number}\nat_s = {at_s:?}\nrestart_after_s = 0.8\nresign = {resign}\n")
}

/// Transactions on lists, in several forms.
struct Mixed {
    lists: Box<dyn Workload>,
    calls: u64,
    /// Changes the call with this number.
    vary: Box<dyn Fn(u64, Call) -> Call + Send>,
}

impl Workload for Mixed {
    fn transaction(&mut self, random: &mut Stream) -> Call {
        self.calls += 1;
        let call = self.lists.transaction(random);
        (self.vary)(self.calls, call)
    }

    fn read(&mut self, random: &mut Stream) -> Call {
        self.lists.read(random)
    }

    fn final_reads(&mut self) -> Vec<Call> {
        self.lists.final_reads()
    }
}

/// What came of an upgrade.
struct Outcome {
    run: Run,
    entries: Vec<Entry>,
}

/// Runs the cluster, which starts with the first version everywhere. *Given* which code lies on
/// which node from when on, and which calls are of the second version.
fn upgrade(seed: u64, scenario: &Scenario, installs: &[(f64, usize, ListCode)], is_second: fn(u64) -> bool) -> Outcome {
    let vary = move |number, call| {
        if is_second(number) {
            in_second_version(call)
        } else {
            call
        }
    };
    judged(seed, scenario, ListCode::First.registry(), vary, |world| {
        // New versions must be safe even if every restart is a power cut.
        world.lose_journals();
        for (at_s, node, code) in installs {
            world.install(*at_s, *node, Arc::new(code.registry()));
        }
    })
}

/// Runs a cluster whose nodes start with the code `first`. Panics if a checker finds a fault.
fn judged(
    seed: u64,
    scenario: &Scenario,
    first: Registry,
    vary: impl Fn(u64, Call) -> Call + Send + 'static,
    prepare: impl FnOnce(&mut World<Fleet>),
) -> Outcome {
    let settings = FleetSettings {
        seed: Seed(seed),
        nodes: vec![vec![0, 1, 2]],
        clients_per_region: 6,
        roaming_clients: 0,
        quiet_regions: Vec::new(),
        id_age_us_max: 0,
        spread: Default::default(),
        pace: Pace::Closed { think_us: 20_000 },
        mix: Mix {
            strict_reads: 0.1,
            ..Mix::default()
        },
        doubts: Doubts {
            // Who is in doubt about the second version is refused by all until the last node has
            // it, and asks nothing else meanwhile.
            retry: 0.5,
            ..Doubts::default()
        },
        deadline_us: 250_000,
        refused_wait_us: 20_000,
        wall_start_us: START_UNIX_MS * 1_000,
        warm_up_us: 0,
        load_us: (LOAD_S * 1e6) as u64,
    };
    let workload: Box<dyn Workload> = Box::new(Mixed {
        lists: build(&scenario.workload).expect("uniform"),
        calls: 0,
        vary: Box::new(vary),
    });
    let fleet = Fleet::new(settings, workload);
    let first = Arc::new(first);
    let mut world = World::new(scenario, Seed(seed), fleet, &first).unwrap_or_else(|problems| panic!("{problems:?}"));
    prepare(&mut world);
    let (run, fleet) = world.run(&mut |_| {}, &mut |_, _| {});
    assert_eq!(fleet.final_reads_unanswered(), Some(0), "seed {seed}");
    let history = fleet.into_recorder().history;
    let observed = Observed {
        history: &history,
        replicas: &run.replicas,
        watermarks: &run.watermarks,
        finals: &[],
    };
    for (name, verdict) in Checks::new(Judged::ListAppend).run(&observed) {
        assert!(matches!(verdict, Verdict::Pass), "seed {seed}, {name}: {verdict:?}");
    }
    assert!(run.breaches.is_empty(), "seed {seed}: {:?}", run.breaches);
    assert!(
        matches!(run.ending, Ending::Settled { .. }),
        "seed {seed}: {:?}",
        run.ending
    );
    Outcome {
        run,
        entries: history.entries,
    }
}

impl Outcome {
    /// How often evaluation stopped before unknown code, by node.
    fn blocked(&self) -> Vec<u64> {
        self.run.nodes.iter().map(|node| node.counters.blocked).collect()
    }

    /// The ends of calls of one kind within these seconds.
    fn ends<'a>(&'a self, function: &'a str, from_s: f64, until_s: f64) -> impl Iterator<Item = &'a Entry> {
        let within = move |entry: &&Entry| {
            entry.phase != Phase::Invoke
                && entry.function == function
                && (from_s * 1e6..until_s * 1e6).contains(&(entry.time_us as f64))
        };
        self.entries.iter().filter(within)
    }

    fn answered(&self, function: &str, from_s: f64, until_s: f64) -> usize {
        let ends = self.ends(function, from_s, until_s);
        ends.filter(|entry| entry.phase == Phase::Ok).count()
    }

    /// The words of all refusals of a kind within these seconds.
    fn refusals<'a>(&'a self, function: &'a str, from_s: f64, until_s: f64) -> Vec<&'a str> {
        let ends = self.ends(function, from_s, until_s);
        let refused = ends.filter(|entry| entry.phase == Phase::Fail);
        refused.filter_map(|entry| entry.error.as_deref()).collect()
    }
}

#[test]
fn a_new_version_is_refused_with_the_nodes_that_lack_it_until_the_last_one_has_it_and_nothing_blocks() {
    for seed in 1..=3 {
        // One is killed, the others end in order; and one more crash on the way, of a node that has
        // the new code.
        let crashes = [
            restart(0, 3.0, true),
            restart(1, 5.0, seed % 2 == 0),
            restart(0, 6.5, false),
            restart(2, 8.0, true),
        ];
        let installs = [
            (3.0, 0, ListCode::Both),
            (5.0, 1, ListCode::Both),
            (8.0, 2, ListCode::Both),
        ];
        let outcome = upgrade(seed, &scenario(&crashes.concat()), &installs, |call| {
            call.is_multiple_of(2)
        });
        assert_eq!(outcome.blocked(), [0, 0, 0], "seed {seed}");
        assert_eq!(outcome.answered("txn-2", 0.0, 8.0), 0, "seed {seed}");
        // At a node that has the new code, while others have not.
        let early = outcome.refusals("txn-2", 3.8, 5.0);
        let named = "thunk workload.lists v2 is not registered on n2 and n3; deploy it to those nodes first";
        assert!(early.iter().any(|why| why.contains(named)), "seed {seed}: {early:?}");
        let late = outcome.refusals("txn-2", 5.8, 8.0);
        let named = "thunk workload.lists v2 is not registered on n3; deploy it to that node first";
        assert!(late.iter().any(|why| why.contains(named)), "seed {seed}: {late:?}");
        assert_eq!(
            outcome.refusals("txn-2", 11.0, LOAD_S),
            Vec::<&str>::new(),
            "seed {seed}"
        );
        for function in ["txn", "txn-2"] {
            let answered = outcome.answered(function, 11.0, LOAD_S);
            assert!(answered > 100, "seed {seed}, {function}: {answered}");
        }
        let lacking = outcome.refusals("txn", 0.0, LOAD_S);
        let lacking = lacking.iter().filter(|why| why.contains("not registered"));
        assert_eq!(lacking.count(), 0, "seed {seed}: the old version is taken throughout");
    }
}

#[test]
fn the_old_version_is_removed_once_nobody_submits_it_and_nothing_blocks() {
    for seed in 1..=2 {
        let add = [0, 1, 2].map(|node| (1.0 + node as f64 * 1.5, node, ListCode::Both));
        let remove = [0, 1, 2].map(|node| (10.0 + node as f64 * 1.5, node, ListCode::Second));
        let installs: Vec<_> = add.into_iter().chain(remove).collect();
        let crashes: Vec<_> = installs
            .iter()
            .map(|(at_s, node, _)| restart(*node, *at_s, true))
            .collect();
        // About a thousand calls are made before 7 s.
        let outcome = upgrade(seed, &scenario(&crashes.concat()), &installs, |call| call > 1_000);
        assert_eq!(outcome.blocked(), [0, 0, 0], "seed {seed}");
        assert_eq!(
            outcome.ends("txn", 9.0, LOAD_S).count(),
            0,
            "seed {seed}: nobody submits it"
        );
        assert!(outcome.answered("txn", 0.0, 9.0) > 500, "seed {seed}");
        let answered = outcome.answered("txn-2", 10.0, LOAD_S);
        assert!(answered > 300, "seed {seed}: {answered}");
    }
}

#[test]
fn a_node_that_loses_the_old_version_too_early_blocks_alone_and_goes_on_when_it_is_back() {
    for seed in 1..=3 {
        let add = [0, 1, 2].map(|node| (1.0 + node as f64 * 1.2, node, ListCode::Both));
        // Killed in the middle of transactions of the old version.
        let mistake = [(7.0, 1, ListCode::Second), (11.0, 1, ListCode::Both)];
        let installs: Vec<_> = add.into_iter().chain(mistake).collect();
        let crashes: Vec<_> = installs
            .iter()
            .map(|(at_s, node, _)| restart(*node, *at_s, *at_s < 7.0))
            .collect();
        let outcome = upgrade(seed, &scenario(&crashes.concat()), &installs, |call| {
            call.is_multiple_of(2)
        });
        let blocked = outcome.blocked();
        assert!(
            blocked[0] == 0 && blocked[2] == 0 && blocked[1] > 0,
            "seed {seed}: {blocked:?}"
        );
        // It is blocked from its start to its next one: it runs and evaluates nothing.
        let bounds = |from_s: f64, until_s: f64| {
            let of_node = outcome.run.watermarks.iter().filter(|sample| sample.node.number() == 2);
            let within = of_node.filter(move |sample| (from_s * 1e6..until_s * 1e6).contains(&(sample.time_us as f64)));
            within.map(|sample| sample.evaluated).collect::<Vec<_>>()
        };
        let stopped = bounds(9.0, 11.0);
        assert!(stopped.len() > 3, "seed {seed}: it runs");
        assert!(
            stopped.windows(2).all(|pair| pair[0] == pair[1]),
            "seed {seed}: it stands still"
        );
        assert!(bounds(13.0, LOAD_S).last() > stopped.last(), "seed {seed}: it goes on");
        for function in ["txn", "txn-2"] {
            let answered = outcome.answered(function, 9.0, 11.0);
            assert!(
                answered > 30,
                "seed {seed}, {function}: {answered} while one is blocked"
            );
        }
        // It cannot be spared any more, so it keeps nobody from the version that it lacks but who
        // asks itself.
        let mut refusals = outcome.refusals("txn", 9.0, 11.0);
        refusals.retain(|why| !why.contains("is not registered on this node"));
        assert_eq!(refusals, Vec::<&str>::new(), "seed {seed}");
        assert_eq!(outcome.refusals("txn", 13.5, LOAD_S), Vec::<&str>::new(), "seed {seed}");
    }
}

/// Kills all nodes within 30 ms, twice. In between they run with the first version edited or
/// missing, while its records are still in their logs.
fn restart_with_other_code(seed: u64, is_edited: bool, loses_journals: bool) {
    let mut random = Seed(seed).stream("kills");
    let at_s = 2.0 + 4.0 * random.unit();
    let kills: Vec<_> = (0..6)
        .map(|kill| (kill % 3, at_s + (kill / 3) as f64 * 4.0 + 0.03 * random.unit()))
        .collect();
    let crashes: String = kills.iter().map(|(node, at_s)| restart(*node, *at_s, false)).collect();
    let other = Arc::new(if is_edited {
        ListCode::edited_registry()
    } else {
        ListCode::Second.registry()
    });
    let vary = |number: u64, call| {
        if number.is_multiple_of(2) {
            in_second_version(call)
        } else {
            call
        }
    };
    let outcome = judged(seed, &scenario(&crashes), ListCode::Both.registry(), vary, |world| {
        for node in 0..3 {
            world.install(at_s, node, Arc::clone(&other));
            world.install(at_s + 4.0, node, Arc::new(ListCode::Both.registry()));
        }
        if loses_journals {
            world.lose_journals();
        }
    });
    let meanwhile = outcome.refusals("txn", at_s + 1.0, at_s + 4.0);
    assert!(
        !is_edited || meanwhile.iter().any(|why| why.contains("was edited")),
        "seed {seed}"
    );
    assert!(outcome.answered("txn", at_s + 6.0, LOAD_S) > 50, "seed {seed}");
}

#[test]
fn a_node_catches_up_from_a_log_while_the_level_has_not_risen() {
    let text = format!(
        "
        [world]
        regions = ['a']
        nodes_per_region = 3
        rtt_ms.a.a = 2
        load_s = {LOAD_S:?}
        first_level = 6
        profile = {{ active_tick_ms = 20, records_kept_bytes = 16_384 }}
        [workload]
        kind = 'list-append'
        keys = 20
        [faults]
        crash = [{{ place = 3, at_s = 12, restart_after_s = 2 }}]"
    );
    let scenario = Scenario::parse("upgrade", &text, &[]).unwrap_or_else(|error| panic!("{error}"));
    let has_caught_up = |seed| {
        crate::rare::logs("caught up from a peer's log", || {
            let old = registry_at(ListCode::First.registry(), Level::FLOOR);
            let outcome = judged(seed, &scenario, old, |_, call| call, |_| {});
            assert_eq!(outcome.run.nodes[2].level, Some(Level::FLOOR), "seed {seed}");
        })
    };
    assert!((1..10).any(has_caught_up), "no seed has needed the log");
}

/// Upgrades a cluster of the release before in a random order. The first node goes back once.
fn mix_levels(seed: u64) {
    let mut random = Seed(seed).stream("upgrades");
    let old = || registry_at(ListCode::First.registry(), Level::FLOOR);
    let new = Arc::new(ListCode::First.registry());
    let first = (random.unit() * 3.0) as usize;
    // Each step is a node, and whether it gets the new release. The last one is only a crash.
    let steps = [(0, true), (1, true), (0, false), (0, true), (2, true), (1, true)];
    let step = |(step, (node, is_new))| {
        (
            1.0 + step as f64 * 2.0 + random.unit() * 0.5,
            (first + node) % 3,
            is_new,
            random.chance(0.5),
        )
    };
    let steps: Vec<_> = steps.into_iter().enumerate().map(step).collect();
    let crashes: String = steps
        .iter()
        .map(|(at_s, node, _, resign)| restart(*node, *at_s, *resign))
        .collect();
    let vary = |_, call| call;
    let mut scenario = scenario(&crashes);
    scenario.world.first_level = Some(Level::FLOOR.number());
    let outcome = judged(seed, &scenario, old(), vary, |world| {
        for (at_s, node, is_new, _) in &steps {
            world.install(*at_s, *node, if *is_new { Arc::clone(&new) } else { Arc::new(old()) });
        }
    });
    // A node of the old release would stop before a raise that came too early.
    assert_eq!(outcome.blocked(), [0, 0, 0], "seed {seed}");
    for node in &outcome.run.nodes {
        assert_eq!(node.level, Some(Level::CURRENT), "seed {seed}");
    }
    assert!(outcome.answered("txn", 0.0, steps[4].0) > 50, "seed {seed}");
    assert!(outcome.answered("txn", 13.0, LOAD_S) > 50, "seed {seed}");
}

#[test]
fn a_restart_with_edited_or_missing_code_changes_no_outcome() {
    (1..=4).for_each(|seed| restart_with_other_code(seed, seed % 2 == 0, false));
}

#[test]
fn edited_code_without_the_journals_is_found_out() {
    assert!(catch_unwind(|| restart_with_other_code(2, true, true)).is_err());
}

#[test]
fn nodes_of_two_levels_serve_together_and_use_the_new_one_only_when_all_have_it() {
    (1..=2).for_each(mix_levels);
}

#[test]
#[ignore = "a sweep of the long tier"]
fn a_thousand_seeds_of_edited_or_missing_code() {
    some_of(1..1_001).for_each(|seed| restart_with_other_code(seed, seed % 2 == 0, false));
}

#[test]
#[ignore = "a sweep of the long tier"]
fn a_thousand_seeds_of_mixed_levels() {
    some_of(1..1_001).for_each(mix_levels);
}
