//! Clients of an embedded database: each draws a transaction of the standard's mix, waits for its
//! end, and draws the next.

#![allow(
    clippy::disallowed_methods,
    reason = "what clients measure is real time; no test depends on it"
)]

use std::collections::BTreeMap;
use std::fmt;
use std::time::Instant;

use plimsoll::Plimsoll;
use plimsoll::key::{Key, KeyRange, Value};
use plimsoll::query::{Query, ReadMode, Scan};
use plimsoll::runtime::{Builder, Committed, ReadError, SubmitError};
use plimsoll::transaction::Abort;

use super::conditions;
use super::delivery::Delivery;
use super::load;
use super::new_order::{NO_SUCH_ITEM, NewOrder};
use super::order_status::OrderStatus;
use super::payment::Payment;
use super::schema;
use super::stock_level::StockLevel;
use super::{Dice, Scale, Seeded, percent};

/// The thunks of all transactions.
pub fn with_thunks(builder: Builder) -> Builder {
    builder
        .table(schema::WAREHOUSE)
        .table(schema::DISTRICT)
        .table(schema::CUSTOMER)
        .table(schema::CUSTOMER_BY_NAME)
        .table(schema::ORDER)
        .table(schema::ORDER_BY_CUSTOMER)
        .table(schema::NEW_ORDER)
        .table(schema::ORDER_LINE)
        .table(schema::STOCK)
        .table(schema::ITEM)
        .table(schema::HISTORY)
        .thunk::<NewOrder>()
        .thunk::<Payment>()
        .thunk::<Delivery>()
        .thunk::<OrderStatus>()
        .thunk::<StockLevel>()
}

/// Writes the data.
pub async fn load(database: &Plimsoll, scale: &Scale, seed: u64) -> Result<(), SubmitError> {
    for put in load::puts(scale, seed)? {
        database.submit(&put).await?;
    }
    Ok(())
}

/// The conditions that do not hold in one snapshot of this mode.
pub async fn broken(database: &Plimsoll, mode: ReadMode) -> Result<Vec<(&'static str, String)>, ReadError> {
    let query = Query {
        keys: Vec::new(),
        ranges: vec![Scan::forward(KeyRange::from(Key::default()), usize::MAX)],
    };
    let rows = database.read(mode, query).await?;
    let entries = rows.answer.ranges.into_iter().flatten();
    let picture: BTreeMap<Key, Value> = entries.map(|(key, found)| (key, found.value)).collect();
    Ok(conditions::broken(&picture))
}

/// How it went.
#[derive(Clone, Debug, Default)]
pub struct Tally {
    /// The latencies of the transactions that committed, by kind, in microseconds.
    pub kinds: BTreeMap<&'static str, Vec<u64>>,
    /// New orders that were rolled back because of an item that does not exist.
    pub invalid_items: u64,
    /// What ended otherwise, by cause.
    pub failed: BTreeMap<String, u64>,
}

impl Tally {
    pub fn add(&mut self, other: Self) {
        self.invalid_items += other.invalid_items;
        for (cause, times) in other.failed {
            *self.failed.entry(cause).or_default() += times;
        }
        for (name, latencies) in other.kinds {
            self.kinds.entry(name).or_default().extend(latencies);
        }
    }

    pub fn committed(&self) -> usize {
        self.kinds.values().map(Vec::len).sum()
    }

    fn ended<O>(&mut self, name: &'static str, started: Instant, end: Result<Committed<O>, SubmitError>) {
        match end {
            Ok(_) => {
                let latency_us = started.elapsed().as_micros() as u64;
                self.kinds.entry(name).or_default().push(latency_us);
            }
            Err(SubmitError::Aborted {
                abort: Abort::Refused(why),
                ..
            }) if why == NO_SUCH_ITEM => self.invalid_items += 1,
            Err(error) => *self.failed.entry(format!("{name}: {error}")).or_default() += 1,
        }
    }
}

impl fmt::Display for Tally {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "{:<22} {:>9} {:>8} {:>8} {:>8} {:>8} {:>8}",
            "", "committed", "p50 ms", "p90", "p99", "p99.9", "max"
        )?;
        for (name, latencies) in &self.kinds {
            let mut sorted = latencies.clone();
            sorted.sort_unstable();
            let at = |share: f64| {
                let place = (sorted.len() as f64 * share).ceil() as usize;
                sorted.get(place.saturating_sub(1)).map_or(0.0, |us| *us as f64 / 1e3)
            };
            writeln!(
                f,
                "{name:<22} {:>9} {:>8.2} {:>8.2} {:>8.2} {:>8.2} {:>8.2}",
                sorted.len(),
                at(0.5),
                at(0.9),
                at(0.99),
                at(0.999),
                at(1.0),
            )?;
        }
        writeln!(f, "rolled back for an invalid item: {}", self.invalid_items)?;
        for (cause, times) in &self.failed {
            writeln!(f, "failed {times} times: {cause}")?;
        }
        Ok(())
    }
}

/// Calls until it has done enough.
///
/// *Given* what says whether it goes on after so many transactions.
pub async fn client(database: Plimsoll, scale: Scale, seed: u64, goes_on: impl Fn(u64) -> bool) -> Tally {
    let mut dice = Seeded::new(seed);
    let mut tally = Tally::default();
    let mut done = 0;
    while goes_on(done) {
        one(&database, &scale, &mut dice, &mut tally).await;
        done += 1;
    }
    tally
}

async fn one(database: &Plimsoll, scale: &Scale, dice: &mut Seeded, tally: &mut Tally) {
    let drawn = dice.below(100);
    let started = Instant::now();
    match drawn {
        0..45 => {
            let order = NewOrder::draw(scale, dice);
            tally.ended("new order", started, database.submit(&order).await);
        }
        45..88 if percent(60, dice) => {
            let payment = Payment::draw_named(scale, dice);
            tally.ended("payment by name", started, database.submit(&payment).await);
        }
        45..88 => {
            let payment = Payment::draw(scale, dice);
            tally.ended("payment by number", started, database.submit(&payment).await);
        }
        88..92 => {
            let status = OrderStatus::draw(scale, dice);
            tally.ended("order status", started, database.submit(&status).await);
        }
        92..96 => {
            let delivery = Delivery::draw(scale, dice);
            tally.ended("delivery", started, database.submit(&delivery).await);
        }
        _ => {
            let level = StockLevel::draw(scale, dice);
            tally.ended("stock level", started, database.submit(&level).await);
        }
    }
}
