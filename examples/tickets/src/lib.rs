//! The tables and transactions of a ticket shop.

mod provider;

use std::time::Duration;

use plimsoll::Stage;
use plimsoll::action::{Action, ActionError, Failed, Run, action};
use plimsoll::prelude::*;
use plimsoll::table::{Number, Taken};
use plimsoll::thunk::{Registry, RegistryError};
use plimsoll::time::Hlc;
use serde::{Deserialize, Serialize};

pub use provider::Provider;

pub const SEATS: u32 = 40;
pub const HOLD_LASTS: Duration = Duration::from_secs(20);

#[derive(Debug, Serialize, Deserialize, Row)]
#[row(table = "shop.holds", key = seat)]
pub struct Hold {
    pub seat: u32,
    #[row(unique)]
    pub customer: String,
    pub cents: i64,
    #[row(expires)]
    pub ends: Hlc,
}

#[derive(Debug, Serialize, Deserialize, Row)]
#[row(table = "shop.tickets", key = seat)]
pub struct Ticket {
    pub seat: u32,
    pub customer: String,
    pub cents: i64,
    pub receipt: Option<String>,
    #[cfg(feature = "sold-at")]
    pub sold_at_ms: Option<u64>,
}

/// How many seats were held lately.
pub const DEMAND: Table<(), Number> = Table::new("shop.demand");

/// The price of the next hold, in cents.
pub fn price(demand: Option<Number>) -> i64 {
    2_000 + 100 * demand.unwrap_or_default().0
}

/// Holds a seat at the present price, and raises the price for a while.
#[thunk(name = "shop.reserve")]
pub fn reserve(tx: &mut Evaluation<'_>, seat: u32, customer: &str) -> Result<(), Abort> {
    if !(1..=SEATS).contains(&seat) || Hold::TABLE.contains(tx, seat)? || Ticket::TABLE.contains(tx, seat)? {
        return Err(Abort::Refused(format!("seat {seat} is not available")));
    }
    let hold = Hold {
        seat,
        customer: name(customer)?,
        cents: price(DEMAND.get(tx, ())?),
        ends: tx.now().hlc.plus(HOLD_LASTS),
    };
    hold.save(tx).map_err(|abort| match abort.reason::<Taken>() {
        Some(_) => Abort::Refused(format!("{customer} already holds a seat")),
        None => abort,
    })?;
    tx.schedule(hold.ends, &cool_down())?;
    DEMAND.add(tx, (), 1)
}

#[thunk(name = "shop.cool-down", internal)]
pub fn cool_down(tx: &mut Evaluation<'_>) -> Result<(), Abort> {
    DEMAND.add(tx, (), -1)
}

/// Decides what a customer pays for a held seat. It runs in the client, perhaps more than once.
pub async fn check_out(stage: Stage, seat: u32, customer: String, voucher: String) -> Result<Sell, Abort> {
    let hold = stage.row(Hold::TABLE, seat).await?;
    let Some(hold) = hold.filter(|hold| hold.customer == customer) else {
        return Err(Abort::Refused(format!("{customer} does not hold seat {seat}")));
    };
    let cents = match voucher.as_str() {
        "" => hold.cents,
        "HALF" => hold.cents / 2,
        _ => return Err(Abort::Refused(format!("there is no voucher {voucher}"))),
    };
    Ok(sell(seat, customer, cents))
}

/// The last stage of [`check_out`]. It runs only if the hold is still as that has read it.
#[thunk(name = "shop.sell")]
pub fn sell(tx: &mut Evaluation<'_>, seat: u32, customer: &str, cents: i64) -> Result<i64, Abort> {
    Hold::TABLE.delete(tx, seat)?;
    let ticket = Ticket {
        seat,
        customer: customer.to_owned(),
        cents,
        receipt: None,
        #[cfg(feature = "sold-at")]
        sold_at_ms: Some(tx.now().hlc.unix_millis()),
    };
    ticket.save(tx)?;
    charge(seat, customer, cents).enqueue(tx)?;
    Ok(cents)
}

/// Runs in a worker after the sale has committed, perhaps more than once.
#[action(name = "shop.charge", timeout = "5s", then = charged)]
pub async fn charge(run: Run<'_, Provider>, seat: u32, customer: &str, cents: i64) -> Result<String, ActionError> {
    let receipt = run.state().charge(run.key(), customer, cents).await?;
    receipt.ok_or_else(|| ActionError::Fail(format!("the card for seat {seat} is declined")))
}

/// Takes the result of [`charge`], once.
#[thunk(name = "shop.charged")]
pub fn charged(tx: &mut Evaluation<'_>, call: Charge, result: Result<String, Failed>) -> Result<(), Abort> {
    let mut ticket = sold(tx, call.seat)?;
    match result {
        Ok(receipt) => ticket.receipt = Some(receipt),
        Err(Failed::Refused(_)) => return Ticket::TABLE.delete(tx, call.seat),
        // The card may have been charged, so the seat stays taken, and `plimsoll jobs` lists the case.
        Err(unknown) => return Err(Abort::Refused(unknown.to_string())),
    }
    ticket.save(tx)
}

/// Passes a ticket on to another customer.
#[thunk(name = "shop.give")]
pub fn give(tx: &mut Evaluation<'_>, seat: u32, customer: &str) -> Result<(), Abort> {
    let mut ticket = sold(tx, seat)?;
    ticket.customer = shortened(name(customer)?);
    ticket.save(tx)
}

/// The first release has a bug here, which the tutorial finds.
fn shortened(mut name: String) -> String {
    if cfg!(feature = "sold-at") {
        return name.chars().take(12).collect();
    }
    name.truncate(12);
    name
}

/// All that the page shows.
#[derive(Serialize, Deserialize)]
pub struct Hall {
    seats: u32,
    cents: i64,
    holds: Vec<(u32, Hold)>,
    tickets: Vec<(u32, Ticket)>,
}

#[query(name = "shop.hall")]
pub fn show_hall(db: &mut Evaluation<'_>) -> Result<Hall, Abort> {
    Ok(Hall {
        seats: SEATS,
        cents: price(DEMAND.get(db, ())?),
        holds: Hold::TABLE.scan(db, &Hold::TABLE.all(), usize::MAX, Direction::Forward)?,
        tickets: Ticket::TABLE.scan(db, &Ticket::TABLE.all(), usize::MAX, Direction::Forward)?,
    })
}

fn sold(tx: &mut Evaluation<'_>, seat: u32) -> Result<Ticket, Abort> {
    Ticket::load(tx, seat)?.ok_or_else(|| Abort::Refused(format!("seat {seat} is not sold")))
}

fn name(customer: &str) -> Result<String, Abort> {
    if customer.trim().is_empty() || customer.chars().count() > 40 {
        return Err(Abort::Refused("enter a name of 1 to 40 characters".into()));
    }
    Ok(customer.to_owned())
}

pub fn registry() -> Result<Registry, RegistryError> {
    let mut registry = Registry::with_builtins();
    registry.table(Hold::TABLE)?.table(Ticket::TABLE)?.table(DEMAND)?;
    registry.register::<Reserve>()?.register::<CoolDown>()?;
    registry.register::<Sell>()?.register::<Give>()?.query::<ShowHall>()?;
    registry.action::<Charge>()?;
    Ok(registry)
}
