//! Order status: a customer and the last order that it has.

use plimsoll::thunk::{Direction, Evaluation, Thunk};
use plimsoll::transaction::Abort;
use serde::{Deserialize, Serialize};

use super::schema::{CUSTOMER, ORDER, ORDER_BY_CUSTOMER, ORDER_LINE, present};
use super::{Dice, Scale, Who, between};

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct OrderStatus {
    warehouse: u32,
    district: u32,
    who: Who,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Status {
    pub balance: i64,
    /// The number of the order, how many lines it has to have, and those that were found.
    pub order: Option<(u32, u32, u32)>,
}

impl OrderStatus {
    pub fn draw(scale: &Scale, dice: &mut dyn Dice) -> Self {
        Self {
            warehouse: between(1, scale.warehouses, dice),
            district: between(1, scale.districts, dice),
            who: Who::draw(scale, dice),
        }
    }
}

impl Thunk for OrderStatus {
    const NAME: &'static str = "tpcc.order-status";
    const VERSION: u32 = 1;
    const FINDS_KEYS: bool = true;
    type Output = Status;

    fn evaluate(&self, tx: &mut Evaluation<'_>) -> Result<Status, Abort> {
        let (w, d) = (self.warehouse, self.district);
        let c = self.who.find(tx, w, d)?;
        let customer = present(CUSTOMER.get(tx, (w, d, c))?, "the customer")?;
        let orders = ORDER_BY_CUSTOMER.prefix((w, d, c));
        let order = match ORDER_BY_CUSTOMER.scan(tx, &orders, 1, Direction::Backward)?.pop() {
            Some(((.., number), ())) => {
                let order = present(ORDER.get(tx, (w, d, number))?, "the last order")?;
                let range = ORDER_LINE.prefix((w, d, number));
                let lines = ORDER_LINE.scan(tx, &range, usize::MAX, Direction::Forward)?;
                Some((number, order.lines, lines.len() as u32))
            }
            None => None,
        };
        Ok(Status {
            balance: customer.balance,
            order,
        })
    }
}
