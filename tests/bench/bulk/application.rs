//! The functions and the releases that `bulk` adds to the users.

use plimsoll::prelude::*;
use plimsoll::thunk::Registry;
use serde::{Deserialize, Serialize};

use crate::fallible::Fallible;
use crate::users::{AddUsers, User, next};
use crate::workload::SUMMED;

/// The variable with which this program is the command `plimsoll` of that release.
pub(crate) const RELEASE: &str = "BULK_RELEASE";

#[derive(Serialize, Deserialize, Row)]
#[row(table = "users", key = id)]
struct WithUniqueName {
    id: u64,
    #[row(unique)]
    email: String,
    #[row(index)]
    city: String,
    #[row(unique)]
    name: String,
    balance: i64,
    joined: u64,
}

#[derive(Serialize, Deserialize, Row)]
#[row(table = "users", key = id)]
struct WithoutIndex {
    id: u64,
    #[row(unique)]
    email: String,
    city: String,
    name: String,
    balance: i64,
    joined: u64,
}

#[derive(Serialize, Deserialize, Row)]
#[row(table = "users", key = id)]
struct WithNickname {
    id: u64,
    #[row(unique)]
    email: String,
    #[row(index)]
    city: String,
    name: String,
    balance: i64,
    joined: u64,
    nickname: Option<String>,
}

/// Changes the field of the next release's index.
#[thunk]
pub(crate) fn rejoin(tx: &mut Evaluation<'_>, id: u64) -> Result<(), Abort> {
    let mut user = next::User::load(tx, id)?.ok_or_else(|| Abort::Refused("no such user".into()))?;
    user.joined += 1;
    user.save(tx)
}

fn pay_in(tx: &mut Evaluation<'_>, _: u64, mut user: User) -> Result<(), Abort> {
    user.balance += 1;
    user.save(tx)
}

fn users_from(tx: &mut Evaluation<'_>, first: u64, count: u64) -> Result<Vec<(u64, User)>, Abort> {
    let range = User::TABLE.range(first..first + count);
    User::TABLE.scan(tx, &range, usize::MAX, Direction::Forward)
}

#[thunk]
pub(crate) fn pay_many(tx: &mut Evaluation<'_>, first: u64, count: u64) -> Result<(), Abort> {
    let mut users = users_from(tx, first, count)?.into_iter();
    users.try_for_each(|(id, user)| pay_in(tx, id, user))
}

#[thunk]
pub(crate) fn purge(tx: &mut Evaluation<'_>, count: u64) -> Result<(), Abort> {
    User::TABLE.delete_later(tx, User::TABLE.range(0..count))
}

#[query]
pub(crate) fn sum_of_joined(db: &mut Evaluation<'_>, first: u64) -> Result<u64, Abort> {
    Ok(users_from(db, first, SUMMED)?.iter().map(|(_, user)| user.joined).sum())
}

/// A query runs only on the active build.
#[query]
pub(crate) fn release_name(_db: &mut Evaluation<'_>) -> Result<String, Abort> {
    Ok(std::env::var(RELEASE).unwrap_or_default())
}

/// A release that changes the table is named like its figure.
pub(crate) fn registry(release: &str) -> Fallible<Registry> {
    let mut registry = Registry::with_builtins();
    registry
        .register::<AddUsers>()?
        .register::<PayMany>()?
        .register::<Purge>()?;
    registry.query::<SumOfJoined>()?.query::<ReleaseName>()?;
    match release {
        "index" | "index_busy" | "index_writer" => registry.table(next::User::TABLE)?.register::<Rejoin>()?,
        "unique" => registry.table(WithUniqueName::TABLE)?,
        "drop_index" => registry.table(WithoutIndex::TABLE)?,
        "add_field" => registry.table(WithNickname::TABLE)?,
        "migrate" => registry.table(User::TABLE.migrating([("pay-in", pay_in)]))?,
        _ => registry.table(User::TABLE)?,
    };
    Ok(registry)
}
