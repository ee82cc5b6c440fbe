//! Delivery: the oldest new order of each district of a warehouse.

use plimsoll::thunk::{Direction, Evaluation, Thunk};
use plimsoll::transaction::Abort;
use serde::{Deserialize, Serialize};

use super::schema::{CUSTOMER, NEW_ORDER, ORDER, ORDER_LINE, present};
use super::{Dice, Scale, between};

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Delivery {
    warehouse: u32,
    /// How many districts the warehouse has.
    districts: u32,
    carrier: u32,
}

impl Delivery {
    pub fn draw(scale: &Scale, dice: &mut dyn Dice) -> Self {
        Self {
            warehouse: between(1, scale.warehouses, dice),
            districts: scale.districts,
            carrier: between(1, 10, dice),
        }
    }
}

impl Thunk for Delivery {
    const NAME: &'static str = "tpcc.delivery";
    const VERSION: u32 = 1;
    const FINDS_KEYS: bool = true;
    /// How many orders were delivered.
    type Output = u32;

    fn evaluate(&self, tx: &mut Evaluation<'_>) -> Result<u32, Abort> {
        let mut delivered = 0;
        for district in 1..=self.districts {
            let waiting = NEW_ORDER.prefix((self.warehouse, district));
            if let Some((oldest, ())) = NEW_ORDER.scan(tx, &waiting, 1, Direction::Forward)?.pop() {
                deliver(tx, oldest, self.carrier)?;
                delivered += 1;
            }
        }
        Ok(delivered)
    }
}

/// Delivers the order with this key, which must be new, and charges its customer.
pub fn deliver(tx: &mut Evaluation<'_>, (w, d, number): (u32, u32, u32), carrier: u32) -> Result<(), Abort> {
    NEW_ORDER.delete(tx, (w, d, number))?;
    let mut order = present(ORDER.get(tx, (w, d, number))?, "the order")?;
    order.carrier = Some(carrier);
    ORDER.put(tx, (w, d, number), &order)?;
    let mut customer = present(CUSTOMER.get(tx, (w, d, order.customer))?, "the customer")?;
    let lines = ORDER_LINE.prefix((w, d, number));
    for (key, mut line) in ORDER_LINE.scan(tx, &lines, usize::MAX, Direction::Forward)? {
        line.delivered = Some(tx.now().hlc);
        customer.balance += line.amount;
        ORDER_LINE.put(tx, key, &line)?;
    }
    customer.deliveries += 1;
    CUSTOMER.put(tx, (w, d, order.customer), &customer)
}
