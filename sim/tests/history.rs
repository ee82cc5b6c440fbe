//! Under faults, deploys and restores, the history of each row is that of a serial replay.
//!
//! Each thunk also notes what it does to a row in a plain table, which the kit compares with its
//! replay. The history, which the database derives from the writes alone, must say the same.
#![allow(clippy::unwrap_used, reason = "a helper of tests fails the test that calls it")]

use std::future::ready;
use std::pin::pin;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use plimsoll::prelude::*;
use plimsoll::table::RowError;
use plimsoll_core::table::history::reading::{Found, Past, Wanted};
use plimsoll_sim::Kit;
use plimsoll_sim::kit::State;
use serde::{Deserialize, Serialize};

const OWNERS: u64 = 3;
const NUMBERS: u64 = 3;
const PURSES: u64 = 4;

/// A change as its thunk has meant it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Step {
    at: Timestamp,
    cents: Option<i64>,
    ticket: Option<u64>,
}

/// The steps of each row, by its owner and number. Those of a purse have the number [`NUMBERS`].
const STEPS: Table<(u64, u64), Vec<Step>> = Table::new("steps");

/// Its rows are hashed, so transfers span groups.
#[derive(Serialize, Deserialize, Row)]
#[row(table = "purses", key = id, history = "1h")]
struct Purse {
    id: u64,
    cents: i64,
}

/// Notes a step, unless it leaves the amount as it is.
fn note(tx: &mut Evaluation<'_>, row: (u64, u64), cents: Option<i64>, ticket: Option<u64>) -> Result<(), Abort> {
    let mut steps = STEPS.get(tx, row)?.unwrap_or_default();
    let is_change = steps.last().and_then(|last| last.cents) != cents;
    steps.extend(is_change.then_some(Step {
        at: tx.now(),
        cents,
        ticket,
    }));
    STEPS.put(tx, row, &steps)
}

#[thunk(
    audit(ticket),
    writes(Purse::TABLE.key(from), Purse::TABLE.key(to), STEPS.key((from, NUMBERS)), STEPS.key((to, NUMBERS)))
)]
fn transfer(tx: &mut Evaluation<'_>, from: u64, to: u64, ticket: u64) -> Result<(), Abort> {
    if from == to {
        return Err(Abort::Refused("it needs two purses".into()));
    }
    for (id, amount) in [(from, -1), (to, 1)] {
        let cents = Purse::load(tx, id)?.map_or(0, |purse| purse.cents) + amount;
        Purse { id, cents }.save(tx)?;
        note(tx, (id, NUMBERS), Some(cents), Some(ticket))?;
    }
    Ok(())
}

/// A release with these attributes on the amount, and with these further fields.
macro_rules! release {
    ($name:ident, $history:literal, [$($attribute:meta)?], [$($field:ident)?]) => {
        pub(crate) mod $name {
            use super::*;

            #[derive(Default, Serialize, Deserialize, Row)]
            #[row(table = "bills", key = (owner, number), partition = owner, history = $history)]
            pub(super) struct Bill {
                owner: u64,
                number: u64,
                $(#[$attribute])?
                pub(super) cents: i64,
                $(#[serde(default)] $field: u8,)?
            }

            /// Its first write is overwritten.
            #[thunk(name = "bills.charge", audit(ticket))]
            fn charge(tx: &mut Evaluation<'_>, owner: u64, number: u64, cents: i64, ticket: u64) -> Result<(), Abort> {
                let mut bill = Bill::load(tx, (owner, number))?.unwrap_or_default();
                // A row of another release would be stored as this one's, and so change.
                let is_as_stored = Bill::TABLE.contains(tx, (owner, number))? && bill.cents == cents;
                if !is_as_stored {
                    (bill.owner, bill.number, bill.cents) = (owner, number, -1);
                    bill.save(tx)?;
                    bill.cents = cents;
                    bill.save(tx)?;
                }
                note(tx, (owner, number), Some(cents), Some(ticket))
            }

            #[thunk(name = "bills.close")]
            fn close(tx: &mut Evaluation<'_>, owner: u64) -> Result<(), Abort> {
                Bill::TABLE.delete_later(tx, Bill::TABLE.prefix((owner,)))?;
                (0..NUMBERS).try_for_each(|number| note(tx, (owner, number), None, None))
            }

            #[thunk]
            fn close_soon(tx: &mut Evaluation<'_>, owner: u64) -> Result<(), Abort> {
                let due = tx.now().hlc.plus(Duration::from_millis(300));
                tx.schedule(due, &close(owner)).map(drop)
            }

            pub(crate) fn with_history(kit: Kit) -> Kit {
                kit.registered(Bill::TABLE)
                    .registered(Purse::TABLE)
                    .registered(STEPS)
                    .thunk::<Close>()
                    .weighted(6, |random| {
                        let cents = random.below(3) as i64;
                        charge(random.below(OWNERS), random.below(NUMBERS), cents, random.bits())
                    })
                    .weighted(4, |random| transfer(random.below(PURSES), random.below(PURSES), random.bits()))
                    .weighted(1, |random| close_soon(random.below(OWNERS)))
            }
        }
    };
}

release!(first, "1h", [], []);
release!(second, "2h", [row(index)], [colour]);

fn at_once<T>(reading: impl Future<Output = Result<T, RowError>>) -> T {
    match pin!(reading).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(result) => result.unwrap(),
        Poll::Pending => unreachable!("a state answers at once"),
    }
}

fn read(state: &State<'_>, query: &Query) -> Found {
    let mut entries = Vec::new();
    for scan in &query.ranges {
        entries.extend(
            state
                .range(&scan.range)
                .map(|(key, value)| (key.clone(), value.clone())),
        );
        if scan.direction == Direction::Backward {
            entries.reverse();
        }
        entries.truncate(scan.limit);
    }
    let keys = Vec::from_iter(query.keys.iter().map(|key| state.get(key).cloned()));
    Found { keys, entries }
}

fn check_row(state: &State<'_>, row: &Key, steps: &[Step], cents: fn(&Value) -> i64) {
    let past = || {
        at_once(Past::of(row.clone(), state.at(), |query| {
            ready(Ok(read(state, &query)))
        }))
    };
    let wanted = Wanted {
        before: None,
        limit: usize::MAX,
        bytes: usize::MAX,
    };
    let changes = at_once(past().changes(wanted)).changes;
    let found = changes.iter().rev().map(|change| Step {
        at: change.timestamp,
        cents: change.after.as_ref().map(cents),
        ticket: change.argument("ticket"),
    });
    assert_eq!(Vec::from_iter(found), steps, "the changes of {row}");
    // Of several changes within one value of the clock, a snapshot has the last.
    for same_time in steps.chunk_by(|one, next| one.at.hlc == next.at.hlc) {
        let step = same_time.last().unwrap();
        let then = at_once(past().row_at(step.at.hlc));
        assert_eq!(then.as_ref().map(cents), step.cents, "{row} at {}", step.at);
    }
    assert!(changes.last().is_none_or(|first| first.before.is_none()), "{row}");
}

pub(crate) fn check_histories(state: &State<'_>) -> Result<(), String> {
    let steps = |row| state.get_as::<Vec<Step>>(&STEPS.key(row)).unwrap().unwrap_or_default();
    for row in (0..OWNERS).flat_map(|owner| (0..NUMBERS).map(move |number| (owner, number))) {
        let cents = |value: &Value| plimsoll::decode_value::<second::Bill>(value).unwrap().cents;
        check_row(state, &first::Bill::TABLE.key(row), &steps(row), cents);
    }
    for id in 0..PURSES {
        let cents = |value: &Value| plimsoll::decode_value::<Purse>(value).unwrap().cents;
        check_row(state, &Purse::TABLE.key(id), &steps((id, NUMBERS)), cents);
    }
    Ok(())
}

/// Runs two seeds, and further ones until the database of one has been restored.
fn sweep(kit: impl Fn() -> Kit) {
    for seed in 1..=20 {
        let passed = kit()
            .at_end("each history has the steps of its row", |state, _| {
                check_histories(state)
            })
            .deploying(second::with_history(Kit::new()))
            .clients(2)
            .seconds(9)
            .swarm_faults()
            .scenario(|scenario| {
                scenario.kit.afterlife = Some(Duration::from_secs(2));
                scenario.kit.checks_captures = true;
            })
            .seeds([seed])
            .run();
        println!("seed {seed}: {} commits under {:?}", passed.committed, passed.faults);
        if seed >= 2 && passed.faults.contains_key("afterlife-restored") && passed.faults["switch"] >= 2 {
            return;
        }
    }
    panic!("no seed has had a deploy and a restore");
}

#[test]
fn each_history_is_that_of_a_serial_replay() {
    sweep(|| first::with_history(Kit::new()));
}

#[test]
fn each_history_is_that_of_a_serial_replay_with_groups() {
    sweep(|| first::with_history(Kit::new()).groups(2));
}
