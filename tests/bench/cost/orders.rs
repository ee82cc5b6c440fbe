//! A second row type, with what real rows have: options, an enum, a list, a nested struct and a date.

use std::fmt;

use plimsoll::prelude::*;
use serde::{Deserialize, Serialize};

use crate::users::city;
use crate::workload::BATCH;

#[derive(Serialize, Deserialize, Row)]
#[row(table = "orders", key = id)]
pub(crate) struct Order {
    id: u64,
    #[row(index)]
    customer: u64,
    placed: Date,
    status: Status,
    address: Address,
    lines: Vec<Line>,
    coupon: Option<String>,
    discount: Option<u32>,
    paid: i64,
}

#[derive(Serialize, Deserialize)]
enum Status {
    Open,
    Shipped { parcel: u64 },
    Cancelled(String),
}

#[derive(Serialize, Deserialize)]
struct Address {
    street: String,
    city: String,
    floor: Option<u8>,
}

#[derive(Serialize, Deserialize)]
struct Line {
    product: u64,
    quantity: u32,
    price: i64,
}

/// Stored as text, like the dates of `chrono` and `jiff`.
struct Date(u16, u8, u8);

impl Serialize for Date {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(&format_args!("{:04}-{:02}-{:02}", self.0, self.1, self.2))
    }
}

impl<'de> Deserialize<'de> for Date {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Text;
        impl serde::de::Visitor<'_> for Text {
            type Value = Date;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a date")
            }

            fn visit_str<E: serde::de::Error>(self, text: &str) -> Result<Date, E> {
                let parse = || {
                    Some(Date(
                        text.get(..4)?.parse().ok()?,
                        text.get(5..7)?.parse().ok()?,
                        text.get(8..)?.parse().ok()?,
                    ))
                };
                parse().ok_or_else(|| E::custom("expected a date"))
            }
        }
        deserializer.deserialize_str(Text)
    }
}

/// The orders come in 96 combinations of options, variants and list lengths.
fn order(id: u64) -> Order {
    let line = |number| Line {
        product: id * 31 + number,
        quantity: 1 + number as u32,
        price: 1_999,
    };
    Order {
        id,
        customer: id * 7 % 500,
        placed: Date(2026, (id % 12) as u8 + 1, (id % 28) as u8 + 1),
        status: match id % 3 {
            0 => Status::Open,
            1 => Status::Shipped { parcel: id * 7_919 },
            _ => Status::Cancelled("out of stock".into()),
        },
        address: Address {
            street: format!("{id} Harbour Road"),
            city: city(id),
            floor: (id / 3 % 2 == 1).then_some(2),
        },
        lines: (0..=id / 6 % 4).map(line).collect(),
        coupon: (id / 24 % 2 == 1).then(|| "SPRING".into()),
        discount: (id / 48 % 2 == 1).then_some(10),
        paid: 0,
    }
}

#[thunk]
pub(crate) fn add_orders(tx: &mut Evaluation<'_>, first: u64) -> Result<(), Abort> {
    (first..first + BATCH).try_for_each(|id| order(id).save(tx))
}

#[thunk]
pub(crate) fn pay_order(tx: &mut Evaluation<'_>, id: u64, amount: i64) -> Result<i64, Abort> {
    let mut order = Order::load(tx, id)?.ok_or_else(|| Abort::Refused("no such order".into()))?;
    order.paid += amount;
    order.save(tx)?;
    Ok(order.paid)
}

pub(crate) type OrderThunks = (AddOrders, PayOrder);
