//! Payment: a customer, known by number or by name, pays at a district.

use plimsoll::thunk::{Evaluation, Thunk};
use plimsoll::transaction::Abort;
use serde::{Deserialize, Serialize};

use super::new_order::other_warehouse;
use super::schema::{CUSTOMER, DISTRICT, HISTORY, History, WAREHOUSE, present};
use super::{Dice, Scale, Who, any_customer, between, percent};

/// Bytes that are kept of what is noted of a customer with bad credit.
const DATA_BYTES_MAX: usize = 500;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Payment {
    /// Where it is made.
    pub warehouse: u32,
    pub district: u32,
    /// The warehouse and the district of the customer.
    pub home: (u32, u32),
    pub who: Who,
    pub amount: i64,
}

/// What became of a payment.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Paid {
    /// The key of its row in [`HISTORY`].
    pub history: (u32, u32, u32, u32),
    pub balance: i64,
}

impl Payment {
    /// Of a customer who is known by number; 15 in a hundred are of another warehouse.
    pub fn draw(scale: &Scale, dice: &mut dyn Dice) -> Self {
        let warehouse = between(1, scale.warehouses, dice);
        let district = between(1, scale.districts, dice);
        let home = match percent(15, dice) {
            true => (
                other_warehouse(scale, warehouse, dice),
                between(1, scale.districts, dice),
            ),
            false => (warehouse, district),
        };
        Self {
            warehouse,
            district,
            home,
            who: Who::Number(any_customer(scale, dice)),
            amount: i64::from(between(100, 500_000, dice)),
        }
    }

    /// The same of a customer who is known by name.
    pub fn draw_named(scale: &Scale, dice: &mut dyn Dice) -> Self {
        let payment = Self::draw(scale, dice);
        let who = Who::named(scale, dice);
        Self { who, ..payment }
    }
}

impl Thunk for Payment {
    const NAME: &'static str = "tpcc.payment";
    const VERSION: u32 = 1;
    const FINDS_KEYS: bool = true;
    type Output = Paid;

    fn evaluate(&self, tx: &mut Evaluation<'_>) -> Result<Paid, Abort> {
        let (w, d) = (self.warehouse, self.district);
        let mut warehouse = present(WAREHOUSE.get(tx, w)?, "the warehouse")?;
        warehouse.ytd += self.amount;
        WAREHOUSE.put(tx, w, &warehouse)?;
        let mut district = present(DISTRICT.get(tx, (w, d))?, "the district")?;
        district.ytd += self.amount;
        DISTRICT.put(tx, (w, d), &district)?;
        let (home_w, home_d) = self.home;
        let c = self.who.find(tx, home_w, home_d)?;
        let key = (home_w, home_d, c);
        let mut customer = present(CUSTOMER.get(tx, key)?, "the customer")?;
        customer.balance -= self.amount;
        customer.paid += self.amount;
        customer.payments += 1;
        if customer.has_bad_credit {
            let noted = format!("{key:?} {w} {d} {};{}", self.amount, customer.data);
            customer.data = noted.chars().take(DATA_BYTES_MAX).collect();
        }
        CUSTOMER.put(tx, key, &customer)?;
        let history = (home_w, home_d, c, customer.payments);
        let row = History {
            warehouse: w,
            district: d,
            amount: self.amount,
        };
        HISTORY.put(tx, history, &row)?;
        let balance = customer.balance;
        Ok(Paid { history, balance })
    }
}
