//! Every node has a build of its own, so no build has a majority and all results are held, while
//! clients also submit built-in thunks and repeat their calls.
#![allow(clippy::unwrap_used, reason = "a helper of tests fails the test that calls it")]

use plimsoll::prelude::*;
use plimsoll::thunk::Put;
use plimsoll_sim::Kit;
use plimsoll_sim::scenario::{CrashConfig, PauseConfig, Place};

const COUNTERS: Table<u64, u64> = Table::new("counters");
const SUMS: Table<u64, u64> = Table::new("sums");
const ITEMS: Table<u64, u64> = Table::new("items");

const RTT_MS: f64 = 150.0;

#[thunk]
fn count(tx: &mut Evaluation<'_>, counter: u64) -> Result<u64, Abort> {
    let count = COUNTERS.get(tx, counter)?.unwrap_or(0) + 1;
    COUNTERS.put(tx, counter, &count)?;
    Ok(count)
}

#[thunk]
fn sum(tx: &mut Evaluation<'_>) -> Result<u64, Abort> {
    let counters = COUNTERS.scan(tx, &COUNTERS.all(), 100, Direction::Forward)?;
    let sum = counters.iter().map(|(_, count)| count).sum();
    SUMS.put(tx, 0, &sum)?;
    Ok(sum)
}

/// Its key changes between the dry run and the record, so with groups many records are void.
#[thunk]
fn insert(tx: &mut Evaluation<'_>) -> Result<u64, Abort> {
    let number = SUMS.get(tx, 1)?.unwrap_or(0);
    SUMS.put(tx, 1, &(number + 1))?;
    ITEMS.put(tx, number, &number)?;
    Ok(number)
}

/// Calls count in the first four counters.
fn counting() -> Kit {
    // Until one build has taken over, each node runs its own calls, and a chain ends at every
    // change of the build. The set-up keeps the clients waiting for that long.
    let kit = (0..8).fold(Kit::new(), |kit, _| kit.setup(count(0)));
    kit.workload(|random| count(random.below(4)))
}

/// Adds built-in thunks that overwrite four counters from `first` on.
fn with_puts(kit: Kit, first: u64) -> Kit {
    kit.workload(move |random| {
        let value = plimsoll::encode_value(&random.below(1_000)).unwrap();
        let entries = vec![(COUNTERS.key(first + random.below(4)), value)];
        Put { entries }
    })
}

/// The share `repeated` of the calls is submitted to two nodes.
fn between_regions(program: impl Fn() -> Kit, repeated: f64) -> Kit {
    let kit = program().deploying(program()).seconds(8).seeds([1]);
    kit.fail_on_any_stall().scenario(move |scenario| {
        for rtt_ms in scenario.world.rtt_ms.values_mut().flat_map(|row| row.values_mut()) {
            *rtt_ms = RTT_MS;
        }
        scenario.world.profile.active_tick_ms = Some(25.0);
        scenario.workload.double_submit = repeated;
        scenario.kit.stays_separate = true;
    })
}

/// Nine calls in ten end within four round trips. If the chain ends at each record that it should
/// pass over, that takes sixteen or more.
fn assert_quick(kit: &Kit) {
    let passed = kit.run();
    assert_eq!(passed.faults["switch"], 1);
    assert!(
        passed.commit_ms.p90.unwrap() < 8.0 * RTT_MS,
        "{:?} of {} commits",
        passed.commit_ms,
        passed.committed
    );
}

fn among_built_in_thunks() -> Kit {
    between_regions(|| with_puts(counting(), 4), 0.0).clients(96)
}

fn among_repetitions() -> Kit {
    between_regions(counting, 1.0).clients(48)
}

#[test]
fn built_in_thunks_among_held_results_take_no_round_trip_each() {
    assert_quick(&among_built_in_thunks());
}

#[test]
fn built_in_thunks_among_the_held_results_of_a_group_take_no_round_trip_each() {
    assert_quick(&among_built_in_thunks().groups(1));
}

#[test]
fn repeated_ids_among_held_results_take_no_round_trip_each() {
    assert_quick(&among_repetitions());
}

#[test]
fn repeated_ids_among_the_held_results_of_a_group_take_no_round_trip_each() {
    assert_quick(&among_repetitions().groups(1));
}

/// The kit compares each outcome with that of a serial replay.
fn with_conflicts() -> Kit {
    between_regions(|| with_puts(counting(), 2).workload(|_| sum()), 0.05).clients(12)
}

#[test]
fn a_held_result_sees_what_the_built_in_thunks_before_it_write() {
    with_conflicts().run();
}

#[test]
fn a_held_result_of_a_group_sees_what_the_records_that_were_passed_over_write() {
    with_conflicts().groups(1).run();
}

#[test]
fn held_results_across_groups_stay_serial_among_repeated_and_void_records() {
    let program = || with_puts(counting(), 2).workload(|_| insert());
    between_regions(program, 1.0).clients(12).groups(2).run();
}

/// The node is back too soon to count as gone.
#[test]
fn with_groups_another_build_takes_over_from_a_node_in_a_crash_loop() {
    let switches_with_crashes_of = |node| {
        let crash = move |at_s: u32| CrashConfig {
            place: Place::Node(node),
            at_s: at_s.into(),
            restart_after_s: Some(0.1),
            at_sync: None,
            at_send: None,
            resign: false,
        };
        let kit = between_regions(counting, 0.0).groups(1).clients(3).seconds(20);
        let kit = kit.scenario(move |scenario| scenario.faults.crash = Vec::from_iter((5..20).map(crash)));
        kit.run().faults["switch"]
    };
    // Only one of the nodes has the active build.
    assert!([2, 1, 3].into_iter().any(|node| switches_with_crashes_of(node) > 1));
}

/// Between its pauses the node is healthy, but it stays suspended, and so can issue no call.
#[test]
fn with_groups_another_build_takes_over_from_a_node_that_keeps_pausing() {
    let switches_with_pauses_of = |node| {
        let pause = move |at_s: u32| PauseConfig {
            place: Place::Node(node),
            at_s: at_s.into(),
            for_s: 1.2,
        };
        let kit = between_regions(counting, 0.0).groups(1).clients(3).seconds(20);
        let kit = kit.scenario(move |scenario| scenario.faults.pause = Vec::from_iter((5..19).step_by(2).map(pause)));
        kit.run().faults["switch"]
    };
    assert!([2, 1, 3].into_iter().any(|node| switches_with_pauses_of(node) > 1));
}
