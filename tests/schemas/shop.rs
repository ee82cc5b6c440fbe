//! The program that `plimsoll-nemesis deploys` rolls out. One executable stands for all releases:
//! `SHOP_RELEASE` decides its price and its declared keys, and `SHOP_BROKEN=true` gives it a bug.

use std::process::ExitCode;
use std::time::Duration;

use plimsoll::prelude::*;
use plimsoll::thunk::RegistryError;

/// Every price that was charged for an order, so that a second charge shows.
const RECEIPTS: Table<u64, Vec<u64>> = Table::new("receipts");
/// Shared by many orders, so that a result depends on earlier ones.
const TILLS: Table<u64, u64> = Table::new("tills");
/// Sorts first, and each release writes other keys of it.
const AUDIT: Table<u64, u64> = Table::new("audit");

fn setting<T: std::str::FromStr>(name: &str) -> T {
    let value = std::env::var(name).ok().and_then(|text| text.parse().ok());
    value.expect("the nemesis sets it")
}

fn audit_key(order: u64) -> u64 {
    order + (setting::<u64>("SHOP_RELEASE") << 48)
}

#[thunk(name = "buy")]
fn buy(tx: &mut Evaluation<'_>, order: u64) -> Result<u64, Abort> {
    if order == 0 && setting("SHOP_BROKEN") {
        std::process::exit(70);
    }
    #[expect(clippy::disallowed_methods, reason = "kills must often meet a call in progress")]
    std::thread::sleep(Duration::from_millis(5));
    let price = setting("SHOP_RELEASE");
    let mut charged = RECEIPTS.get(tx, order)?.unwrap_or_default();
    charged.push(price);
    RECEIPTS.put(tx, order, &charged)?;
    let takings = TILLS.get(tx, order % 7)?.unwrap_or(0);
    TILLS.put(tx, order % 7, &(takings + price))?;
    Ok(price)
}

#[thunk(name = "buy_declared", writes(AUDIT.key(audit_key(order)), RECEIPTS.key(order), TILLS.key(order % 7)))]
fn buy_declared(tx: &mut Evaluation<'_>, order: u64) -> Result<u64, Abort> {
    AUDIT.put(tx, audit_key(order), &order)?;
    tx.call(&buy(order))
}

fn main() -> Result<ExitCode, RegistryError> {
    let mut registry = plimsoll_cli::registry();
    registry.register::<Buy>()?.register::<BuyDeclared>()?;
    registry.table(RECEIPTS)?.table(TILLS)?.table(AUDIT)?;
    Ok(plimsoll_cli::main_with(registry))
}
