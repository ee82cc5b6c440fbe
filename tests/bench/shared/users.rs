//! The application of `bulk`, `cost` and `typed`: one table of users with six fields, a unique
//! index and a plain one. A change here invalidates benches/cost/table.txt.

use plimsoll::prelude::*;
use serde::{Deserialize, Serialize};

// Each benchmark has as many cities as its number of rows needs.
use crate::workload::cities;

/// How many users of a city one call reads.
pub(crate) const PAGE: u64 = 20;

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
        pub(crate) joined: u64,
    }
}

#[thunk]
pub(crate) fn add_users(tx: &mut Evaluation<'_>, users: &[User]) -> Result<(), Abort> {
    users.iter().try_for_each(|user| user.save(tx))
}

pub(crate) fn email(id: u64) -> String {
    format!("user{id}@example.org")
}

pub(crate) fn city(number: u64) -> String {
    format!("city-{}", number % cities())
}

pub(crate) fn user(id: u64) -> User {
    let name = format!("Name {}", id * 2_654_435_761 % 1_000_000_007);
    User {
        id,
        email: email(id),
        city: city(id),
        name,
        balance: 0,
        joined: 1_700_000_000 + id * 7_919 % 10_000_019,
    }
}
