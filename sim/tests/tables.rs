//! A table gets another type, indexes, expiry and a migration while clients write and schedule jobs,
//! under the faults of the swarm.

#![allow(clippy::unwrap_used, reason = "a helper of tests fails the test that calls it")]

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use plimsoll::prelude::*;
use plimsoll::schedule::{FAILURES, JOBS, JobId};
use plimsoll::table::catalog::TABLES;
use plimsoll::table::{IndexedTable, Indexing};
use plimsoll::time::Hlc;
use plimsoll_core::thunk::DeleteRanges;
use plimsoll_sim::Kit;
use plimsoll_sim::internal::bundled;
use plimsoll_sim::internal::clock::START_UNIX_MS;
use plimsoll_sim::kit::{State, sometimes};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::{chosen_seeds, some_of};

/// The rows before the deploy. They are long, so that few of them make a build of several batches.
const OLD_ROWS: Range<u64> = 0..24;
const PADDING_BYTES: usize = 48 << 10;

#[derive(Serialize, Deserialize)]
struct Before {
    name: String,
    padding: Value,
}

#[derive(Debug, Serialize, Deserialize)]
struct Item {
    padding: Value,
    name: String,
    end: Option<Hlc>,
    #[serde(default)]
    migrated: u32,
}

const BY_NAME: Table<String, ()> = Table::new("items.by-name");
const ENDS: Table<(Hlc, u64), ()> = Table::new("items.ends");
const ITEMS: IndexedTable<u64, Item> = Table::new("items")
    .indexed(|id, item: &Item, entries| {
        entries.unique(BY_NAME, &item.name, &());
        item.end.inspect(|end| entries.ends(ENDS, *end, id));
    })
    .declaring(&[BY_NAME.index(1), ENDS.index(1)]);

/// Each timer: its job, its time, when it ran, and whether it was cancelled.
const TIMERS: Table<u64, (JobId, Hlc, Vec<Hlc>, bool)> = Table::new("timers");

#[thunk]
fn fill(tx: &mut Evaluation<'_>) -> Result<(), Abort> {
    OLD_ROWS.into_iter().try_for_each(|id| {
        let padding = Value::new(vec![0; PADDING_BYTES]);
        Table::<u64, Before>::new("items").put(
            tx,
            id,
            &Before {
                name: format!("old{id}"),
                padding,
            },
        )
    })
}

fn migrate(tx: &mut Evaluation<'_>, id: u64, item: Item) -> Result<(), Abort> {
    ITEMS.put(
        tx,
        id,
        &Item {
            padding: Value::default(),
            migrated: item.migrated + 1,
            ..item
        },
    )
}

#[thunk]
fn write(tx: &mut Evaluation<'_>, id: u64, name: Option<u64>, lasts_ms: u64) -> Result<(), Abort> {
    sometimes(
        "a write during the build",
        TABLES.get(tx, "items")?.is_some_and(|table| table.building.is_some()),
    );
    let Some(name) = name else { return ITEMS.delete(tx, id) };
    let end = Some(tx.now().hlc.plus(Duration::from_millis(lasts_ms)));
    let written = ITEMS.put(
        tx,
        id,
        &Item {
            padding: Value::default(),
            name: format!("new{name}"),
            end,
            migrated: 0,
        },
    );
    sometimes("a name is taken", written.is_err());
    written
}

#[thunk]
fn ring(tx: &mut Evaluation<'_>, number: u64) -> Result<(), Abort> {
    let mut timer = TIMERS.get(tx, number)?.unwrap();
    sometimes("a job runs", true);
    timer.2.push(tx.now().hlc);
    TIMERS.put(tx, number, &timer)
}

/// Sets a timer, or cancels it if it was set before.
#[thunk]
fn toggle(tx: &mut Evaluation<'_>, number: u64, after_ms: u64) -> Result<(), Abort> {
    let at = tx.now().hlc.plus(Duration::from_millis(after_ms));
    let timer = match TIMERS.get(tx, number)? {
        None => (tx.schedule(at, &ring(number))?, at, Vec::new(), false),
        Some((job, at, runs, was_cancelled)) => (job, at, runs, tx.cancel(job)? || was_cancelled),
    };
    sometimes("a job is cancelled", timer.3);
    TIMERS.put(tx, number, &timer)
}

fn rows<K: TableKey, V: DeserializeOwned, I: Indexing<K, V>>(state: &State<'_>, table: Table<K, V, I>) -> Vec<(K, V)> {
    state
        .range(&table.all())
        .map(|(key, value)| table.decode_row(key, value).unwrap())
        .collect()
}

fn check_table(state: &State<'_>) -> Result<(), String> {
    let (items, table) = (rows(state, ITEMS), rows(state, TABLES).remove(0).1);
    assert!(
        items
            .iter()
            .all(|(_, item)| item.end.is_none_or(|end| state.at() < end)),
        "an expired row is seen"
    );
    let names: BTreeSet<_> = items.iter().map(|(_, item)| item.name.clone()).collect();
    let indexed: BTreeSet<_> = rows(state, BY_NAME).into_iter().map(|(name, ())| name).collect();
    assert!(
        names.len() == items.len() && indexed.is_subset(&names),
        "{names:?} and {indexed:?}"
    );
    assert!(
        table.problems.is_empty() && (table.building.is_some() || indexed == names),
        "{table:?}"
    );
    for (id, item) in items.iter().filter(|(_, item)| item.name.starts_with("old")) {
        assert!(
            item.migrated == 1 || item.migrated == 0 && !table.is_settled(),
            "row {id}"
        );
    }
    sometimes("the table is settled", table.is_settled());
    Ok(())
}

fn check_timers(state: &State<'_>) -> Result<(), String> {
    for (number, (job, at, runs, is_cancelled)) in rows(state, TIMERS) {
        let waits = state.get(&JOBS.key(job)).is_some();
        let ends = runs.len() + usize::from(is_cancelled) + usize::from(waits);
        assert!(
            ends == 1 && runs.iter().all(|ran| *ran >= at),
            "timer {number} at {at}: {runs:?}"
        );
    }
    assert_eq!(rows(state, FAILURES), []);
    Ok(())
}

fn sweep(kit: Kit, seeds: Range<u64>) {
    kit.swarm_faults()
        .clients(3)
        .thunk::<Ring>()
        .setup(fill())
        .registered(TIMERS)
        .registered(ITEMS.migrating([("count", migrate)]).online())
        .workload(|random| {
            write(
                16 + random.below(14),
                Some(random.below(7)).filter(|name| *name > 0),
                random.below(1_500),
            )
        })
        .workload(|random| toggle(random.below(60), random.below(800)))
        .invariant(
            "indexes agree with the rows, and each row is migrated once",
            check_table,
        )
        .invariant("a job waits, is cancelled, or has run once and not early", check_timers)
        .sometimes("a write during the build")
        .sometimes("a name is taken")
        .sometimes("the table is settled")
        .sometimes("a job runs")
        .sometimes("a job is cancelled")
        .seeds(seeds)
        .run();
}

#[test]
fn tables_and_jobs_hold_under_faults() {
    sweep(Kit::new(), 0..6);
}

#[test]
fn tables_and_jobs_hold_under_faults_with_groups() {
    sweep(Kit::new().groups(2), 0..4);
}

#[test]
#[ignore = "1,000 seeds: with --release in some minutes"]
fn a_thousand_seeds() {
    std::thread::scope(|scope| {
        scope.spawn(|| sweep(Kit::new(), some_of(0..750)));
        sweep(Kit::new(), some_of(750..1_000));
        sweep(Kit::new().groups(3), some_of(0..100));
    });
}

/// Timers in the clusters and under the faults of a bundled swarm, which fills disks too.
fn timers(name: &str) -> Kit {
    let mut swarm = bundled::load(name, &[]).unwrap();
    // A run costs by its ticks, so these are few and long.
    let (load_s, ticks_ms) = if swarm.world.groups.is_some() {
        (4.0, [25.0, 30.0])
    } else {
        (6.0, [8.0, 10.0])
    };
    (swarm.world.load_s, swarm.swarm.as_mut().unwrap().ticks_ms) = (load_s, Some(ticks_ms));
    Kit::new()
        .scenario(move |scenario| {
            (scenario.world, scenario.swarm) = (swarm.world.clone(), swarm.swarm.clone());
            scenario.workload.retry_wait_ms = 100.0;
        })
        .clients(3)
        .thunk::<Ring>()
        .remembering(1, |random, _| {
            random
                .chance(0.3)
                .then(|| toggle(random.below(200), random.below(2_000)))
        })
        .at_end(
            "a job waits, is cancelled, or has run once and not early",
            |state, _| check_timers(state),
        )
}

fn sweep_timers(name: &str, seeds: Range<u64>) {
    let passed = timers(name).sometimes("a job runs").seeds(seeds).run();
    println!(
        "{name}: {:?} under {:?}; {} undecided checks",
        passed.reached,
        passed.faults,
        passed.undecided.len()
    );
}

#[test]
fn jobs_run_once_in_the_swarms() {
    for (name, seeds) in chosen_seeds("swarm:1..3,groups-swarm:1..3") {
        sweep_timers(&name, seeds);
    }
}

#[test]
#[ignore = "a sweep of the long tier"]
fn jobs_run_once_in_a_thousand_swarms() {
    sweep_timers("swarm", some_of(1..1_001));
}

#[test]
#[ignore = "a sweep of the long tier"]
fn jobs_run_once_in_a_thousand_swarms_with_groups() {
    sweep_timers("groups-swarm", some_of(1..1_001));
}

#[thunk]
fn divide(_tx: &mut Evaluation<'_>, by: u64, is_careful: bool) -> Result<u64, Abort> {
    if is_careful && by == 0 {
        return Err(Abort::Refused("nobody is there".into()));
    }
    Ok(100 / by)
}

#[thunk]
fn divide_later(tx: &mut Evaluation<'_>, is_careful: bool) -> Result<JobId, Abort> {
    tx.schedule(tx.now().hlc, &divide(0, is_careful))
}

#[test]
fn a_job_or_migration_that_panics_fails_the_test_and_a_refusal_does_not() {
    const NUMBERS: Table<u64, u64> = Table::new("numbers");
    fn broken(_: &mut Evaluation<'_>, id: u64, _: u64) -> Result<(), Abort> {
        panic!("no rule for row {id}")
    }
    for new in [Kit::new, || Kit::new().groups(2)] {
        let kit = |is_careful| {
            new()
                .clients(1)
                .seconds(1)
                .seeds([1])
                .thunk::<Divide>()
                .workload(move |_| divide_later(is_careful))
        };
        kit(true).run();
        let migrating = kit(true)
            .setup(NUMBERS.putting(0, &0).unwrap())
            .registered(NUMBERS.migrating([("broken", broken)]));
        for (kit, cause) in [(kit(false), "divide by zero"), (migrating, "no rule for row 0")] {
            let failed = kit.check().unwrap_err().to_string();
            assert!(failed.contains(cause), "{failed}");
        }
    }
}

const NOTES: Table<u64, u64> = Table::new("notes");

/// Notes in row 0 that the table was missing from the catalog.
#[thunk]
fn look_for_notes(tx: &mut Evaluation<'_>) -> Result<(), Abort> {
    let (is_listed, was_missing) = (TABLES.get(tx, NOTES.name())?.is_some(), NOTES.get(tx, 0)? == Some(1));
    // By then every node has made the declaration of its start.
    let is_late = tx.now().hlc.unix_millis() > START_UNIX_MS + 5_000;
    sometimes("a lost table is declared again", is_listed && was_missing && is_late);
    NOTES.put(tx, 0, &u64::from(!is_listed))
}

#[test]
fn nodes_declare_a_table_again_whenever_the_catalog_loses_it() {
    let lose = |_: &mut _| DeleteRanges {
        ranges: vec![TABLES.all()],
    };
    Kit::new()
        .registered(NOTES)
        .weighted(100, |_| look_for_notes())
        .weighted(1, lose)
        .clients(2)
        .seconds(10)
        .sometimes("a lost table is declared again")
        .seeds([1])
        .run();
}
