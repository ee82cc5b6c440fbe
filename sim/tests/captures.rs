//! Captures in the test kit: calls of every kind replay to the outcome and the writes that they had.

use std::collections::BTreeMap;
use std::time::Duration;

use plimsoll::Stage;
use plimsoll::prelude::*;
use plimsoll_sim::Kit;

/// Two tables, which lie in different groups if there are any.
const JARS: Table<u64, i64> = Table::new("jars");
const POURS: Table<u64, u64> = Table::new("pours");

const JAR_COUNT: u64 = 6;

fn add(tx: &mut Evaluation<'_>, jar: u64, drops: i64) -> Result<i64, Abort> {
    let level = JARS.get(tx, jar)?.unwrap_or(0) + drops;
    JARS.put(tx, jar, &level)?;
    Ok(level)
}

#[thunk(writes(JARS.key(jar), POURS.key(jar)))]
fn pour(tx: &mut Evaluation<'_>, jar: u64) -> Result<i64, Abort> {
    let pours = POURS.get(tx, jar)?.unwrap_or(0) + 1;
    POURS.put(tx, jar, &pours)?;
    let level = add(tx, jar, 3)?;
    if level % 11 == 0 {
        return Err(Abort::Refused(format!("jar {jar} has cracked")));
    }
    Ok(level)
}

/// Finds its keys, and depends on the time.
#[thunk]
fn sip(tx: &mut Evaluation<'_>, first: u64) -> Result<(u64, i64), Abort> {
    let jar = (first + POURS.get(tx, first)?.unwrap_or(0)) % JAR_COUNT;
    let level = add(tx, jar, -1)?;
    if level < 0 {
        return Err(Abort::Refused(format!("jar {jar} is empty")));
    }
    tx.schedule(tx.now().hlc.plus(Duration::from_millis(200)), &refill(jar))?;
    Ok((jar, level))
}

#[thunk]
fn refill(tx: &mut Evaluation<'_>, jar: u64) -> Result<(), Abort> {
    let pours = POURS.get(tx, jar)?.unwrap_or(0);
    add(tx, jar, 1 + (pours % 2) as i64).map(drop)
}

#[thunk(writes(JARS.key(jar)))]
fn top_up(tx: &mut Evaluation<'_>, jar: u64, drops: i64) -> Result<i64, Abort> {
    add(tx, jar, drops)
}

fn cellar(kit: Kit) -> Kit {
    kit.registered(JARS)
        .registered(POURS)
        .workload(|random| pour(random.below(JAR_COUNT)))
        .workload(|random| sip(random.below(JAR_COUNT)))
        .thunk::<Refill>()
        .staged(|random| {
            let jar = random.below(JAR_COUNT);
            async move |stage: Stage| {
                let pours = stage.get_as::<u64>(POURS.key(jar)).await?.unwrap_or(0);
                Ok(top_up(jar, (pours % 3) as i64))
            }
        })
        .clients(4)
        .seconds(4)
        .scenario(|scenario| scenario.kit.checks_captures = true)
}

#[test]
fn captures_of_open_declared_and_staged_calls_and_of_jobs_replay_to_their_outcomes_and_writes() {
    let grouped = Kit::new().groups(2).place([JARS.in_group(1), POURS.in_group(2)]);
    for kit in [Kit::new(), grouped] {
        let counts: BTreeMap<String, u64> = cellar(kit).swarm_faults().seeds(1..=3).run().faults;
        for kind in ["open", "declared", "staged", "job"] {
            let captured = counts.get(&format!("captured-{kind}"));
            assert!(captured.is_some_and(|count| *count >= 10), "{kind}: {counts:?}");
        }
    }
}
