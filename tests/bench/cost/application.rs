//! What the meter adds to the users: accounts, and the thunks that it counts.

use plimsoll::prelude::*;
use serde::{Deserialize, Serialize};

use crate::users::{AddUsers, User};
use crate::workload::BATCH;

pub(crate) const ACCOUNTS: Table<u64, i64> = Table::new("accounts");

#[thunk]
pub(crate) fn add_accounts(tx: &mut Evaluation<'_>, first: u64) -> Result<(), Abort> {
    (first..first + BATCH).try_for_each(|id| ACCOUNTS.put(tx, id, &1_000))
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Balances {
    from: i64,
    to: i64,
}

#[thunk(writes(ACCOUNTS.key(from), ACCOUNTS.key(to)))]
pub(crate) fn transfer(tx: &mut Evaluation<'_>, from: u64, to: u64, amount: i64) -> Result<Balances, Abort> {
    let left = ACCOUNTS.get(tx, from)?.unwrap_or(0) - amount;
    ACCOUNTS.put(tx, from, &left)?;
    let more = ACCOUNTS.get(tx, to)?.unwrap_or(0) + amount;
    ACCOUNTS.put(tx, to, &more)?;
    Ok(Balances { from: left, to: more })
}

#[thunk]
pub(crate) fn pay_in(tx: &mut Evaluation<'_>, id: u64, amount: i64) -> Result<i64, Abort> {
    let mut user = User::load(tx, id)?.ok_or_else(|| Abort::Refused("no such user".into()))?;
    user.balance += amount;
    user.save(tx)?;
    Ok(user.balance)
}

pub(crate) type Thunks = (AddAccounts, Transfer, AddUsers, PayIn);
