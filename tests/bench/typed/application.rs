//! The thunks and queries that `typed` adds to the users.

use plimsoll::prelude::*;
use serde::{Deserialize, Serialize};

use crate::users::{AddUsers, PAGE, User};

#[thunk]
pub(crate) fn pay_in(tx: &mut Evaluation<'_>, id: u64, moves_to: Option<String>) -> Result<i64, Abort> {
    let mut user = User::load(tx, id)?.ok_or_else(|| Abort::Refused("no such user".into()))?;
    user.balance += 1;
    user.city = moves_to.unwrap_or(user.city);
    user.save(tx)?;
    Ok(user.balance)
}

#[query]
pub(crate) fn neighbours(tx: &mut Evaluation<'_>, email: &str) -> Result<Vec<(u64, User)>, Abort> {
    let (_, user) = User::TABLE
        .get_by(tx, User::BY_EMAIL, email)?
        .ok_or_else(|| Abort::Refused("no such user".into()))?;
    User::TABLE.scan_by(
        tx,
        &User::BY_CITY.prefix((&user.city,)),
        PAGE as usize,
        Direction::Forward,
    )
}

#[query]
pub(crate) fn balance(db: &mut Evaluation<'_>, id: u64) -> Result<Option<i64>, Abort> {
    Ok(User::load(db, id)?.map(|user| user.balance))
}

#[derive(Serialize, Deserialize, Row)]
#[row(table = "payments", key = id, total(cents, by = month))]
pub(crate) struct Payment {
    id: u64,
    customer: u64,
    month: String,
    cents: u32,
}

#[thunk]
pub(crate) fn add_payment(
    tx: &mut Evaluation<'_>,
    id: u64,
    customer: u64,
    month: &str,
    cents: u32,
) -> Result<(), Abort> {
    let month = month.to_owned();
    Payment {
        id,
        customer,
        month,
        cents,
    }
    .save(tx)
}

pub(crate) type Thunks = (AddUsers, PayIn, AddPayment);
