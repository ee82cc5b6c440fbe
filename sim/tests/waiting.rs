//! Calls wait for a migration and for `delete_later`, and thunks are on probation, beside deploys,
//! the faults of the swarm and groups.

#![allow(clippy::unwrap_used, reason = "a helper of tests fails the test that calls it")]

use std::cell::Cell;
use std::ops::Range;

use plimsoll::prelude::*;
use plimsoll::table::Definition;
use plimsoll_sim::Kit;
use plimsoll_sim::internal::{bundled, swarm};
use plimsoll_sim::kit::{State, sometimes};

use crate::{simulate, some_of};

/// So many rows take a migration, or a deletion, more than one batch.
const ROWS: u64 = 300;

const PRICES: Table<u64, u64> = Table::new("prices");
const COPIES: Table<u64, u128> = Table::new("copies");
/// What an audit has found wrong. An abort would not fail the run.
const MISREAD: Table<(), String> = Table::new("misread");

const MAIL: Table<u64, ()> = Table::new("mail");
/// The numbers of the messages since the inbox was last emptied.
const UNREAD: Table<(), Range<u64>> = Table::new("unread");

#[thunk]
fn stock(tx: &mut Evaluation<'_>) -> Result<(), Abort> {
    (0..ROWS).try_for_each(|item| PRICES.put(tx, item, &3))
}

fn to_cents(tx: &mut Evaluation<'_>, item: u64, euros: u64) -> Result<(), Abort> {
    let code = tx.uuid().as_u128();
    COPIES.put(tx, item, &code)?;
    PRICES.put(tx, item, &(100 * euros))
}

/// Only the build with the migration has it. It reads one table, so that each must be locked.
#[thunk]
fn audit(tx: &mut Evaluation<'_>, of_copies: bool) -> Result<(), Abort> {
    sometimes("the migrated rows are read", true);
    let is_right = match of_copies {
        true => COPIES.contains(tx, ROWS - 1)?,
        false => PRICES.get(tx, ROWS - 1)? == Some(300),
    };
    match is_right {
        true => Ok(()),
        false => MISREAD.put(tx, (), &"a call has met half a migration".to_owned()),
    }
}

#[thunk]
fn deliver(tx: &mut Evaluation<'_>, count: u64) -> Result<(), Abort> {
    let unread = UNREAD.get(tx, ())?.unwrap_or(0..0);
    (unread.end..unread.end + count).try_for_each(|number| MAIL.put(tx, number, &()))?;
    UNREAD.put(tx, (), &(unread.start..unread.end + count))
}

#[thunk]
fn empty_inbox(tx: &mut Evaluation<'_>) -> Result<(), Abort> {
    let unread = UNREAD.get(tx, ())?.unwrap_or(0..0);
    sometimes("a job empties the inbox", unread.end - unread.start >= ROWS);
    UNREAD.put(tx, (), &(unread.end..unread.end))?;
    MAIL.delete_later(tx, MAIL.all())
}

fn check(state: &State<'_>) -> Result<(), String> {
    state.get_as::<String>(&MISREAD.key(()))?.map_or(Ok(()), Err)?;
    let unread = state.get_as::<Range<u64>>(&UNREAD.key(()))?.unwrap_or(0..0);
    match state.range(&MAIL.range(unread.clone())).count() {
        kept if kept == unread.clone().count() => Ok(()),
        kept => Err(format!("{kept} of the messages {unread:?} are left")),
    }
}

fn build(prices: impl Into<Definition>) -> Kit {
    let tables = Kit::new().registered(prices).registered(COPIES).registered(MISREAD);
    tables
        .registered(MAIL)
        .registered(UNREAD)
        .thunk::<Stock>()
        .weighted(8, |random| deliver(if random.chance(0.02) { ROWS } else { 1 }))
        .workload(|_| empty_inbox())
}

fn sweep(groups: u32, seeds: Range<u64>) {
    let migrating = build(PRICES.migrating([("cents", to_cents)])).weighted(8, |random| audit(random.chance(0.5)));
    build(PRICES)
        .setup(stock())
        .setup(deliver(ROWS))
        .deploying(migrating)
        .groups(groups)
        .swarm_faults()
        .clients(4)
        .invariant("no call meets half a migration, and later mail stays", check)
        .sometimes("the migrated rows are read")
        .sometimes("a job empties the inbox")
        .seeds(seeds)
        .run();
}

#[test]
fn calls_wait_for_migrations_and_deletions_under_faults_and_deploys() {
    sweep(1, 0..3);
    sweep(2, 0..2);
}

#[test]
#[ignore = "a sweep of the long tier"]
fn calls_wait_in_two_hundred_seeds() {
    sweep(1, some_of(0..140));
    sweep(2, some_of(0..60));
}

/// Runs the seeds of a default swarm that draw the feature, until each of its counts has come to three.
fn meet_waits_in(name: &str) {
    let scenario = bundled::load(name, &[]).unwrap();
    let mut counts = [
        "migration",
        "wait-for-migration",
        "deletion-by-job",
        "wait-for-deletion",
    ]
    .map(|kind| (kind, 0));
    let mut seeds = (1..100).filter(|seed| swarm::draw(&scenario, *seed).features.waiting);
    let has_met_all = seeds.any(|seed| {
        let report = simulate(&scenario, seed).report;
        assert!(report.violations.is_empty(), "seed {seed}: {:?}", report.violations);
        for (kind, count) in &mut counts {
            *count += report.faults.get(*kind).unwrap_or(&0);
        }
        counts.iter().all(|(_, count)| *count >= 3)
    });
    assert!(has_met_all, "{counts:?}");
}

#[test]
fn calls_wait_in_the_default_swarm() {
    meet_waits_in("swarm");
}

#[test]
fn calls_wait_in_the_default_swarm_of_groups() {
    meet_waits_in("groups-swarm");
}

#[test]
fn a_scenario_in_which_calls_cannot_wait_is_refused() {
    let settings = ["features.waiting=true", "features.upgrade=true"].map(str::to_owned);
    let error = bundled::load("lan", &settings).unwrap_err().to_string();
    assert!(error.contains("calls do not wait at earlier levels"), "{error}");
}

/// Changes its result in every fourth run, which the kit's second evaluation alone would mostly miss.
#[thunk]
fn print_code(tx: &mut Evaluation<'_>) -> Result<(), Abort> {
    thread_local! {
        static RUNS: Cell<u128> = const { Cell::new(0) };
    }
    COPIES.put(tx, 0, &(RUNS.replace(RUNS.get() + 1) / 4))
}

#[test]
fn a_thunk_that_differs_aborts_on_all_replicas_and_the_database_goes_on() {
    for groups in [1, 2] {
        let failed = build(PRICES)
            .workload(|_| print_code())
            .groups(groups)
            .swarm_faults()
            .clients(2)
            .seconds(4)
            .seeds([1])
            .check()
            .unwrap_err();
        // No other check fails: the replicas agree, and every call ends.
        assert!(
            matches!(&failed.checks[..], [(name, why)] if name == "answers" && why.contains("not deterministic")),
            "{failed}"
        );
    }
}
