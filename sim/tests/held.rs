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

fn program() -> Kit {
    let kit = Kit::new().workload(|random| count(random.below(4)));
    let kit = kit.workload(|random| {
        let value = plimsoll::encode_value(&random.below(1_000)).unwrap();
        let entries = vec![(COUNTERS.key(2 + random.below(4)), value)];
        Put { entries }
    });
    kit.workload(|_| sum())
}

/// The kit compares each outcome with that of a serial replay.
#[test]
fn a_held_result_sees_what_the_built_in_thunks_before_it_write() {
    let kit = program().deploying(program()).clients(8).fail_on_any_stall();
    let kit = kit.scenario(|scenario| {
        for rtt_ms in scenario.world.rtt_ms.values_mut().flat_map(|row| row.values_mut()) {
            *rtt_ms = 150.0;
        }
        scenario.kit.is_compiled_separately = true;
    });
    let passed = kit.seeds([1, 2]).run();
    assert!(passed.faults.contains_key("switch"), "{:?}", passed.faults);
}
