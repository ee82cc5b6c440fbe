//! One table of users with six fields, a unique index and a plain one.

use plimsoll::prelude::*;
use serde::{Deserialize, Serialize};

pub(crate) const PAGE: usize = 20;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Row)]
#[row(table = "users", key = id)]
pub(crate) struct User {
    pub(crate) id: u64,
    #[row(unique)]
    pub(crate) email: String,
    #[row(index)]
    pub(crate) city: String,
    pub(crate) name: String,
    pub(crate) balance: i64,
    pub(crate) joined: u64,
}

/// The next release has one more index.
pub(crate) mod next {
    use super::*;
    #[derive(Serialize, Deserialize, Row)]
    #[row(table = "users", key = id)]
    pub(crate) struct User {
        id: u64,
        #[row(unique)]
        email: String,
        #[row(index)]
        city: String,
        name: String,
        balance: i64,
        #[row(index)]
        joined: u64,
    }
}

#[thunk]
pub(crate) fn add_users(tx: &mut Evaluation<'_>, users: &[User]) -> Result<(), Abort> {
    users.iter().try_for_each(|user| user.save(tx))
}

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
    User::TABLE.scan_by(tx, &User::BY_CITY.prefix((&user.city,)), PAGE, Direction::Forward)
}

#[query]
pub(crate) fn balance(db: &mut Evaluation<'_>, id: u64) -> Result<Option<i64>, Abort> {
    Ok(User::load(db, id)?.map(|user| user.balance))
}

pub(crate) type Thunks = (AddUsers, PayIn);
