//! TPC-C over typed tables: its five transactions, its data, and its conditions of consistency. One
//! implementation for the simulator (`sim/tests/tpcc.rs`), an embedded database (`tests/`) and
//! the example `tpcc`; `docs/reference/scenarios.md` says what is as in the standard and what is
//! not.
//!
//! Each transaction is one open thunk, because its keys depend on what it reads: an order lies
//! under the next number of its district, and a customer may be looked up by name.

pub mod conditions;
pub mod delivery;
pub mod drive;
pub mod load;
pub mod new_order;
pub mod order_status;
pub mod payment;
pub mod schema;
pub mod stock_level;
#[cfg(test)]
mod tests;

use plimsoll::thunk::{Direction, Evaluation};
use plimsoll::transaction::Abort;
use rand::{Rng, SeedableRng};
use rand_xoshiro::Xoshiro256PlusPlus;
use serde::{Deserialize, Serialize};

use crate::random::Stream;

use schema::{CUSTOMER_BY_NAME, present};

/// How much there is. Numbers of warehouses, districts, customers and items begin at 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Scale {
    pub warehouses: u32,
    /// Of each warehouse.
    pub districts: u32,
    /// Of each district: at least three.
    pub customers: u32,
    pub items: u32,
    /// Orders of each district from the first, not more than customers; the last three of ten are
    /// not delivered.
    pub orders: u32,
}

impl Scale {
    /// What the standard has in each warehouse.
    pub const STANDARD: Self = Self {
        warehouses: 1,
        districts: 10,
        customers: 3_000,
        items: 100_000,
        orders: 3_000,
    };

    /// How many last names there are: three customers of a district have the same, as in the
    /// standard.
    pub fn names(&self) -> u32 {
        (self.customers / 3).clamp(1, 1_000)
    }
}

/// Where draws come from.
pub trait Dice {
    /// A number below `end`.
    fn below(&mut self, end: u64) -> u64;
}

impl Dice for Stream {
    fn below(&mut self, end: u64) -> u64 {
        Stream::below(self, end)
    }
}

/// Draws of a seed.
pub struct Seeded(Xoshiro256PlusPlus);

impl Seeded {
    pub fn new(seed: u64) -> Self {
        Self(Xoshiro256PlusPlus::seed_from_u64(seed))
    }
}

impl Dice for Seeded {
    fn below(&mut self, end: u64) -> u64 {
        // The bias of so small an end is too small to be seen.
        self.0.next_u64() % end
    }
}

/// A number from `low` to `high`, both of them among it.
pub fn between(low: u32, high: u32, dice: &mut dyn Dice) -> u32 {
    low + dice.below(u64::from(high - low) + 1) as u32
}

pub fn percent(share: u64, dice: &mut dyn Dice) -> bool {
    dice.below(100) < share
}

/// The standard's NURand: some numbers are drawn more often. *Given* its A, which belongs to the
/// range that the standard has.
fn not_uniform(a: u32, low: u32, high: u32, dice: &mut dyn Dice) -> u32 {
    // Its C: any constant will do that is the same throughout a run.
    const C: u32 = 123;
    let drawn = between(0, a, dice) | between(low, high, dice);
    (drawn + C) % (high - low + 1) + low
}

pub fn any_customer(scale: &Scale, dice: &mut dyn Dice) -> u32 {
    not_uniform(1_023, 1, scale.customers, dice)
}

pub fn any_item(scale: &Scale, dice: &mut dyn Dice) -> u32 {
    not_uniform(8_191, 1, scale.items, dice)
}

/// The last name of this number, of syllables as in the standard.
pub fn last_name(number: u32) -> String {
    const SYLLABLES: [&str; 10] = [
        "BAR", "OUGHT", "ABLE", "PRI", "PRES", "ESE", "ANTI", "CALLY", "ATION", "EING",
    ];
    [number / 100, number / 10, number]
        .map(|digit| SYLLABLES[digit as usize % 10])
        .concat()
}

/// How a customer of a district is meant.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Who {
    Number(u32),
    /// The middle one of all who have this last name, by their first names.
    Named(String),
}

impl Who {
    /// By name in six cases of ten.
    pub fn draw(scale: &Scale, dice: &mut dyn Dice) -> Self {
        match percent(60, dice) {
            true => Self::named(scale, dice),
            false => Self::Number(any_customer(scale, dice)),
        }
    }

    pub fn named(scale: &Scale, dice: &mut dyn Dice) -> Self {
        Self::Named(last_name(not_uniform(255, 0, scale.names() - 1, dice)))
    }

    /// The number of the customer.
    pub fn find(&self, tx: &mut Evaluation<'_>, warehouse: u32, district: u32) -> Result<u32, Abort> {
        let name = match self {
            Self::Number(number) => return Ok(*number),
            Self::Named(name) => name,
        };
        let range = CUSTOMER_BY_NAME.prefix((warehouse, district, name.as_str()));
        let named = CUSTOMER_BY_NAME.scan(tx, &range, usize::MAX, Direction::Forward)?;
        // Of an even number the first of the two in the middle.
        let middle = named.len().saturating_sub(1) / 2;
        let ((.., customer), ()) = present(named.into_iter().nth(middle), "the last name")?;
        Ok(customer)
    }
}
