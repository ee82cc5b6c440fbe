//! A balance, several builds of the thunk that pays into it, and helpers for the tests beside.

#![allow(clippy::unwrap_used, reason = "a helper of tests fails the test that calls it")]

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use plimsoll::prelude::*;
use plimsoll::runtime::Builder;
use tokio::time::{sleep, timeout};

use crate::loopback::PATIENCE;

pub(super) const BALANCES: Table<u64, u64> = Table::new("balances");

#[thunk(name = "pay")]
pub(super) fn pay(tx: &mut Evaluation<'_>, amount: u64) -> Result<u64, Abort> {
    let balance = BALANCES.get(tx, 0)?.unwrap_or(0) + amount;
    BALANCES.put(tx, 0, &balance).map(|()| balance)
}

/// The same thunk after a developer has added a limit.
#[thunk(name = "pay")]
pub(super) fn limited(tx: &mut Evaluation<'_>, amount: u64) -> Result<u64, Abort> {
    let balance = BALANCES.get(tx, 0)?.unwrap_or(0) + amount;
    if balance > 100 {
        return Err(Abort::Refused("over the limit".into()));
    }
    BALANCES.put(tx, 0, &balance).map(|()| balance)
}

/// The same after a developer has added an argument.
#[thunk(name = "pay")]
pub(super) fn with_fee(tx: &mut Evaluation<'_>, amount: u64, fee: u64) -> Result<u64, Abort> {
    BALANCES.put(tx, 0, &(amount - fee)).map(|()| amount - fee)
}

#[thunk(name = "pay", version = 2)]
pub(super) fn second(tx: &mut Evaluation<'_>, amount: u64) -> Result<u64, Abort> {
    BALANCES.put(tx, 0, &amount).map(|()| amount)
}

pub(super) fn embedded(folder: &Path, replicas: u32) -> Builder {
    crate::shape::builder()
        .replicas(replicas)
        .folder(folder)
        .deadline(PATIENCE)
        .table(BALANCES)
}

/// Pays 100 ten times, and returns the last payment.
pub(super) async fn pay_thousand(db: &Plimsoll) -> Committed<u64> {
    for _ in 0..9 {
        db.submit(&pay(100)).await.unwrap();
    }
    db.submit(&pay(100)).await.unwrap()
}

pub(super) async fn balance(db: &Plimsoll) -> Option<u64> {
    db.row(ReadMode::Strict, BALANCES, 0).await.unwrap()
}

/// Asks again until there is an answer.
pub(crate) async fn soon<T>(mut ask: impl AsyncFnMut() -> Option<T>) -> T {
    let asking = async {
        loop {
            match ask().await {
                Some(answer) => return answer,
                None => sleep(Duration::from_millis(50)).await,
            }
        }
    };
    timeout(PATIENCE, asking).await.expect("it happens soon")
}

/// The length of every file below a folder.
pub(crate) fn files(folder: &Path) -> BTreeMap<PathBuf, u64> {
    let below = |path: PathBuf| match path.is_dir() {
        true => files(&path),
        // A running node renames and removes files at any time.
        false => BTreeMap::from_iter(path.metadata().ok().map(|found| (path.clone(), found.len()))),
    };
    fs::read_dir(folder)
        .unwrap()
        .flat_map(|entry| below(entry.unwrap().path()))
        .collect()
}
