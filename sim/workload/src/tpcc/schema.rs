//! The tables. Money is in cents, rates are in hundredths of a percent, times are those of
//! transactions.

use plimsoll::table::Table;
use plimsoll::time::Hlc;
use plimsoll::transaction::Abort;
use serde::{Deserialize, Serialize};

/// By warehouse.
pub const WAREHOUSE: Table<u32, Warehouse> = Table::new("warehouse");
/// By warehouse and number.
pub const DISTRICT: Table<(u32, u32), District> = Table::new("district");
/// By warehouse, district and number.
pub const CUSTOMER: Table<(u32, u32, u32), Customer> = Table::new("customer");
/// By warehouse, district, last name, first name and number.
pub const CUSTOMER_BY_NAME: Table<(u32, u32, String, String, u32), ()> = Table::new("customer-by-name");
/// By warehouse, district and number.
pub const ORDER: Table<(u32, u32, u32), Order> = Table::new("order");
/// By warehouse, district, customer and number of the order.
pub const ORDER_BY_CUSTOMER: Table<(u32, u32, u32, u32), ()> = Table::new("order-by-customer");
/// The keys of the orders that are not delivered.
pub const NEW_ORDER: Table<(u32, u32, u32), ()> = Table::new("new-order");
/// By warehouse, district, order and number.
pub const ORDER_LINE: Table<(u32, u32, u32, u32), OrderLine> = Table::new("order-line");
/// By warehouse and item.
pub const STOCK: Table<(u32, u32), Stock> = Table::new("stock");
/// By number.
pub const ITEM: Table<u32, Item> = Table::new("item");
/// Payments, by the key of the customer and its count of payments. The standard gives them no key.
pub const HISTORY: Table<(u32, u32, u32, u32), History> = Table::new("history");

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Warehouse {
    pub tax: i64,
    pub ytd: i64,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct District {
    pub tax: i64,
    pub ytd: i64,
    pub next_order: u32,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Customer {
    pub first: String,
    pub last: String,
    pub has_bad_credit: bool,
    pub discount: i64,
    pub balance: i64,
    pub paid: i64,
    pub payments: u32,
    pub deliveries: u32,
    pub data: String,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Order {
    pub customer: u32,
    pub entered: Hlc,
    /// Who delivered it; absent until then.
    pub carrier: Option<u32>,
    pub lines: u32,
    pub is_local: bool,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct OrderLine {
    pub item: u32,
    pub supplier: u32,
    pub quantity: u32,
    pub amount: i64,
    /// Absent until then.
    pub delivered: Option<Hlc>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Stock {
    pub quantity: u32,
    pub sold: u32,
    pub orders: u32,
    pub remote_orders: u32,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Item {
    pub price: i64,
    pub name: String,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct History {
    /// Where the payment was made.
    pub warehouse: u32,
    pub district: u32,
    pub amount: i64,
}

/// A row that is always there. A thunk that misses one has not refused, it is wrong: the test kit
/// tells the two apart by this.
pub fn present<V>(row: Option<V>, what: &str) -> Result<V, Abort> {
    row.ok_or_else(|| Abort::Malformed(format!("{what} has no row")))
}
