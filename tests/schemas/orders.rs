//! The command line with a table and queries, for the tests of the Python and JavaScript clients.

use std::process::ExitCode;

use plimsoll::prelude::*;
use plimsoll::thunk::RegistryError;
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Serialize, Deserialize, Row)]
#[row(table = "orders", key = (customer, number))]
struct Order {
    customer: String,
    number: u32,
    #[row(index)]
    city: String,
    cents: u64,
}

#[derive(Debug, Serialize, Deserialize, thiserror::Error)]
enum Refusal {
    #[error("{customer} has no orders")]
    NoOrders { customer: String },
}

#[thunk(name = "place")]
fn place(tx: &mut Evaluation<'_>, orders: &[Order]) -> Result<(), Abort> {
    orders.iter().try_for_each(|order| order.save(tx))
}

#[query(name = "total")]
fn total(db: &mut Evaluation<'_>, customer: String) -> Result<u64, Abort> {
    let orders = Order::TABLE.scan(db, &Order::TABLE.prefix((&customer,)), usize::MAX, Direction::Forward)?;
    if orders.is_empty() {
        return Err(Abort::because(&Refusal::NoOrders { customer }));
    }
    Ok(orders.iter().map(|(_, order)| order.cents).sum())
}

/// The value at a key. Subscribers share no runs unless they are the same `viewer`.
#[query(name = "show")]
fn show(db: &mut Evaluation<'_>, key: &str, viewer: u64) -> Result<(u64, Option<Value>), Abort> {
    Ok((viewer, db.get(&key.into())?))
}

fn main() -> Result<ExitCode, RegistryError> {
    let mut registry = plimsoll_cli::registry();
    registry.table(Order::TABLE)?.register::<Place>()?.query::<Total>()?;
    registry.query::<Show>()?;
    Ok(plimsoll_cli::main_with(registry))
}
