//! Groups: the map, evaluation over groups, and databases in this process and over QUIC. The
//! simulator and the model have the tests under faults.

#![allow(
    clippy::unwrap_used,
    reason = "these are tests, and helpers of tests: a failed expectation is to stop them"
)]

mod claims;
mod cluster;
mod database;
mod discovery;
mod evaluation;
mod late;
mod map;
mod moves;
mod open;
mod regroup;
mod safeguards;

use plimsoll::groups::Rule;
use plimsoll::prelude::*;

const ACCOUNTS: Table<u64, i64> = Table::new("accounts");

/// Moves money. Every account begins at zero.
#[thunk(writes(ACCOUNTS.key(from), ACCOUNTS.key(to)))]
fn pay(tx: &mut Evaluation<'_>, from: u64, to: u64, amount: i64) -> Result<i64, Abort> {
    let left = ACCOUNTS.get(tx, from)?.unwrap_or(0) - amount;
    ACCOUNTS.put(tx, from, &left)?;
    let held = ACCOUNTS.get(tx, to)?.unwrap_or(0) + amount;
    ACCOUNTS.put(tx, to, &held)?;
    if held > 1_000 {
        Err(Abort::Refused("too rich".into()))
    } else {
        Ok(held)
    }
}

/// Returns the last accounts.
#[thunk(scans(ACCOUNTS.all()))]
fn audit(tx: &mut Evaluation<'_>, limit: usize) -> Result<Vec<(u64, i64)>, Abort> {
    ACCOUNTS.scan(tx, &ACCOUNTS.all(), limit, Direction::Backward)
}

/// The accounts from 10 on are in group 1, those from 20 on in group 2, and so on.
fn by_tens(groups: u32) -> impl Iterator<Item = Rule> {
    (1..=groups).map(|group| Rule::in_group(ACCOUNTS.range(u64::from(group) * 10..), group))
}
