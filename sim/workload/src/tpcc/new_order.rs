//! New order: takes the next number of a district, and stores the order under it.

use std::collections::BTreeSet;

use plimsoll::thunk::{Evaluation, Thunk};
use plimsoll::transaction::Abort;
use serde::{Deserialize, Serialize};

use super::schema::{
    CUSTOMER, DISTRICT, ITEM, NEW_ORDER, ORDER, ORDER_BY_CUSTOMER, ORDER_LINE, Order, OrderLine, STOCK, WAREHOUSE,
    present,
};
use super::{Dice, Scale, any_customer, any_item, between, percent};

/// Why an order of an item that does not exist comes to nothing.
pub const NO_SUCH_ITEM: &str = "item number is not valid";

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct NewOrder {
    pub warehouse: u32,
    pub district: u32,
    pub customer: u32,
    pub lines: Vec<Wanted>,
}

/// A line of an order before it is one.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Wanted {
    pub item: u32,
    pub supplier: u32,
    pub quantity: u32,
}

/// What became of an order.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Placed {
    pub number: u32,
    pub total: i64,
}

impl NewOrder {
    /// Five to fifteen lines of different items, one in a hundred from another warehouse; one order
    /// in a hundred names an item that does not exist, in its last line.
    pub fn draw(scale: &Scale, dice: &mut dyn Dice) -> Self {
        let warehouse = between(1, scale.warehouses, dice);
        let lines = between(5, 15, dice).min(scale.items);
        let mut items = BTreeSet::new();
        let mut wanted = Vec::new();
        while (wanted.len() as u32) < lines {
            let item = any_item(scale, dice);
            if !items.insert(item) {
                continue;
            }
            let supplier = match percent(1, dice) {
                true => other_warehouse(scale, warehouse, dice),
                false => warehouse,
            };
            let quantity = between(1, 10, dice);
            wanted.push(Wanted {
                item,
                supplier,
                quantity,
            });
        }
        if percent(1, dice)
            && let Some(last) = wanted.last_mut()
        {
            last.item = scale.items + 1;
        }
        Self {
            warehouse,
            district: between(1, scale.districts, dice),
            customer: any_customer(scale, dice),
            lines: wanted,
        }
    }
}

/// Another warehouse than `home`, if there is one.
pub fn other_warehouse(scale: &Scale, home: u32, dice: &mut dyn Dice) -> u32 {
    match scale.warehouses {
        1 => home,
        all => (home + between(0, all - 2, dice)) % all + 1,
    }
}

impl Thunk for NewOrder {
    const NAME: &'static str = "tpcc.new-order";
    const VERSION: u32 = 1;
    const FINDS_KEYS: bool = true;
    type Output = Placed;

    fn evaluate(&self, tx: &mut Evaluation<'_>) -> Result<Placed, Abort> {
        let (w, d, c) = (self.warehouse, self.district, self.customer);
        let warehouse = present(WAREHOUSE.get(tx, w)?, "the warehouse")?;
        let customer = present(CUSTOMER.get(tx, (w, d, c))?, "the customer")?;
        let mut district = present(DISTRICT.get(tx, (w, d))?, "the district")?;
        let number = district.next_order;
        district.next_order += 1;
        DISTRICT.put(tx, (w, d), &district)?;
        let order = Order {
            customer: c,
            entered: tx.now().hlc,
            carrier: None,
            lines: self.lines.len() as u32,
            is_local: self.lines.iter().all(|line| line.supplier == w),
        };
        ORDER.put(tx, (w, d, number), &order)?;
        ORDER_BY_CUSTOMER.put(tx, (w, d, c, number), &())?;
        NEW_ORDER.put(tx, (w, d, number), &())?;
        let mut sum = 0;
        for (line, wanted) in (1..).zip(&self.lines) {
            // What has been written before goes with the refusal.
            let item = ITEM.get(tx, wanted.item)?;
            let item = item.ok_or_else(|| Abort::Refused(NO_SUCH_ITEM.to_owned()))?;
            self.take_from_stock(wanted, tx)?;
            let amount = item.price * i64::from(wanted.quantity);
            sum += amount;
            let row = OrderLine {
                item: wanted.item,
                supplier: wanted.supplier,
                quantity: wanted.quantity,
                amount,
                delivered: None,
            };
            ORDER_LINE.put(tx, (w, d, number, line), &row)?;
        }
        let total = sum * (10_000 - customer.discount) / 10_000 * (10_000 + warehouse.tax + district.tax) / 10_000;
        Ok(Placed { number, total })
    }
}

impl NewOrder {
    fn take_from_stock(&self, wanted: &Wanted, tx: &mut Evaluation<'_>) -> Result<(), Abort> {
        let place = (wanted.supplier, wanted.item);
        let mut stock = present(STOCK.get(tx, place)?, "the stock")?;
        let refill = if stock.quantity >= wanted.quantity + 10 { 0 } else { 91 };
        stock.quantity = stock.quantity + refill - wanted.quantity;
        stock.sold += wanted.quantity;
        stock.orders += 1;
        stock.remote_orders += u32::from(wanted.supplier != self.warehouse);
        STOCK.put(tx, place, &stock)
    }
}
