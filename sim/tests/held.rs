//! Every node has a build of its own, so no build has a majority and all results are held, while
//! clients also submit built-in thunks.
#![allow(clippy::unwrap_used, reason = "a helper of tests fails the test that calls it")]

use plimsoll::prelude::*;
use plimsoll::thunk::Put;
use plimsoll_sim::Kit;

const COUNTERS: Table<u64, u64> = Table::new("counters");
const SUMS: Table<u64, u64> = Table::new("sums");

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

/// Thunks count in the first four counters, and built-in ones overwrite four from `first_put` on.
fn program(first_put: u64) -> Kit {
    let kit = Kit::new().workload(|random| count(random.below(4)));
    kit.workload(move |random| {
        let value = plimsoll::encode_value(&random.below(1_000)).unwrap();
        let entries = vec![(COUNTERS.key(first_put + random.below(4)), value)];
        Put { entries }
    })
}

fn between_regions(program: impl Fn() -> Kit, clients: usize) -> Kit {
    let kit = program().deploying(program()).clients(clients).fail_on_any_stall();
    kit.scenario(|scenario| {
        for rtt_ms in scenario.world.rtt_ms.values_mut().flat_map(|row| row.values_mut()) {
            *rtt_ms = 150.0;
        }
        scenario.kit.is_compiled_separately = true;
    })
}

#[test]
fn built_in_thunks_among_held_results_take_no_round_trip_each() {
    let passed = between_regions(|| program(4), 32).seeds([1]).run();
    assert!(passed.faults.contains_key("switch"), "{:?}", passed.faults);
    assert!(passed.commit_ms.p90 < Some(1_000.0), "{:?}", passed.commit_ms);
}

/// The kit compares each outcome with that of a serial replay.
#[test]
fn a_held_result_sees_what_the_built_in_thunks_before_it_write() {
    let passed = between_regions(|| program(2).workload(|_| sum()), 8)
        .seeds([1, 2])
        .run();
    assert!(passed.faults.contains_key("switch"), "{:?}", passed.faults);
}
