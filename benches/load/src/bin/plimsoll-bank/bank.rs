//! The accounts, and three ways to make a transfer.

use std::error::Error;

use plimsoll::client::staged::Stage;
use plimsoll::prelude::*;

/// A tenant, and the number of one of its accounts.
pub(crate) type Account = (u32, u32);

pub(crate) const ACCOUNTS: Table<Account, i64> = Table::new("accounts");

/// What an account holds before its first transfer.
const BALANCE: i64 = 1_000_000;

pub(crate) type Thunks = (Declared, Found);

/// How the database learns the keys of a transfer.
#[derive(Clone, Copy)]
pub(crate) enum Keys {
    Declared,
    Found,
    /// A stage reads the payer's account first.
    Staged,
}

fn pay(tx: &mut Evaluation<'_>, from: Account, to: Account) -> Result<(), Abort> {
    for (account, amount) in [(from, -1), (to, 1)] {
        let balance = ACCOUNTS.get(tx, account)?.unwrap_or(BALANCE);
        ACCOUNTS.put(tx, account, &(balance + amount))?;
    }
    Ok(())
}

#[thunk(name = "bank.declared", writes(ACCOUNTS.key(from), ACCOUNTS.key(to)))]
pub(crate) fn declared(tx: &mut Evaluation<'_>, from: Account, to: Account) -> Result<(), Abort> {
    pay(tx, from, to)
}

#[thunk(name = "bank.found")]
pub(crate) fn found(tx: &mut Evaluation<'_>, from: Account, to: Account) -> Result<(), Abort> {
    pay(tx, from, to)
}

pub(crate) async fn transfer(bank: &Plimsoll, keys: Keys, [from, to]: [Account; 2]) -> Result<(), Box<dyn Error>> {
    match keys {
        Keys::Declared => bank.submit(&declared(from, to)).await?.output,
        Keys::Found => bank.submit(&found(from, to)).await?.output,
        Keys::Staged => {
            let stages = move |stage: Stage| async move {
                match stage.get_as::<i64>(ACCOUNTS.key(from)).await? {
                    Some(..1) => Err(Abort::Refused("the account is empty".to_owned())),
                    _ => Ok(declared(from, to)),
                }
            };
            Box::pin(bank.staged(stages)).await?;
        }
    }
    Ok(())
}
