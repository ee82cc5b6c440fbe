//! Stock level: how many of the items that a district sold of late are nearly out of stock.

use std::collections::BTreeSet;

use plimsoll::thunk::{Direction, Evaluation, Thunk};
use plimsoll::transaction::Abort;
use serde::{Deserialize, Serialize};

use super::schema::{DISTRICT, ORDER_LINE, STOCK, present};
use super::{Dice, Scale, between};

/// How many of a district's last orders are looked at.
const RECENT_ORDERS: u32 = 20;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct StockLevel {
    warehouse: u32,
    district: u32,
    threshold: u32,
}

impl StockLevel {
    pub fn draw(scale: &Scale, dice: &mut dyn Dice) -> Self {
        Self {
            warehouse: between(1, scale.warehouses, dice),
            district: between(1, scale.districts, dice),
            threshold: between(10, 20, dice),
        }
    }
}

impl Thunk for StockLevel {
    const NAME: &'static str = "tpcc.stock-level";
    const VERSION: u32 = 1;
    const FINDS_KEYS: bool = true;
    type Output = u32;

    fn evaluate(&self, tx: &mut Evaluation<'_>) -> Result<u32, Abort> {
        let (w, d) = (self.warehouse, self.district);
        let next = present(DISTRICT.get(tx, (w, d))?, "the district")?.next_order;
        let recent = ORDER_LINE.range((w, d, next.saturating_sub(RECENT_ORDERS), 0)..(w, d, next, 0));
        let lines = ORDER_LINE.scan(tx, &recent, usize::MAX, Direction::Forward)?;
        let items: BTreeSet<u32> = lines.into_iter().map(|(_, line)| line.item).collect();
        let mut low = 0;
        for item in items {
            let stock = present(STOCK.get(tx, (w, item))?, "the stock")?;
            low += u32::from(stock.quantity < self.threshold);
        }
        Ok(low)
    }
}
