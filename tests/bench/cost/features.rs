//! What a total and a history add to a write: `update` and `insert` of the meter's users, embedded,
//! in one database for each kind of table.

use std::ops::Range;
use std::time::Duration;

use futures_util::future::try_join_all;
use plimsoll::prelude::*;
use plimsoll::table::Definition;

use crate::application::{ACCOUNTS, Transfer};
use crate::fallible::{Fallible, ensure};
use crate::meter::mark;
use crate::ours::Ours;
use crate::workload::{BATCH, Call, SCALE, rows, subject};

const CLIENTS: u64 = 64;
const CALLS: u64 = 1_024;

macro_rules! users {
    ($module:ident $($options:tt)*) => {
        mod $module {
            use plimsoll::prelude::*;
            use serde::{Deserialize, Serialize};

            use crate::fallible::Fallible;

            #[derive(Clone, Debug, Serialize, Deserialize, Row)]
            #[row(table = "users", key = id $($options)*)]
            struct User {
                id: u64,
                #[row(unique)]
                email: String,
                #[row(index)]
                city: String,
                name: String,
                balance: i64,
                joined: u64,
            }

            fn user(id: u64) -> User {
                let crate::users::User { id, email, city, name, balance, joined } = crate::users::user(id);
                User { id, email, city, name, balance, joined }
            }

            #[thunk]
            fn add_users(tx: &mut Evaluation<'_>, users: &[User]) -> Result<(), Abort> {
                users.iter().try_for_each(|user| user.save(tx))
            }

            #[thunk]
            fn pay_in(tx: &mut Evaluation<'_>, id: u64, amount: i64) -> Result<i64, Abort> {
                let mut user = User::load(tx, id)?.ok_or_else(|| Abort::Refused("no such user".into()))?;
                user.balance += amount;
                user.save(tx)?;
                Ok(user.balance)
            }

            pub(super) async fn run() -> Fallible {
                let add = |ids: std::ops::Range<u64>| add_users(Vec::from_iter(ids.map(user)));
                super::measure(stringify!($module), User::TABLE.into(), add, |id| pay_in(id, 1)).await
            }
        }
    };
}

users!(plain);
users!(total, total(balance, by = city));
users!(history, history = "1d");

pub(crate) async fn run() -> Fallible {
    plain::run().await?;
    total::run().await?;
    history::run().await
}

async fn measure<Add: Thunk + 'static, Pay: Thunk + 'static>(
    kind: &str,
    table: Definition,
    add: impl Fn(Range<u64>) -> Add,
    pay: impl Fn(u64) -> Pay,
) -> Fallible {
    let builder = Plimsoll::builder().folder(kind).evaluate_once().memory(4 << 30);
    let builder = builder.table(ACCOUNTS).table(table).thunk::<Transfer>();
    let db = builder.thunk::<Add>().thunk::<Pay>().open().await?;
    db.table_ready("users").await?;
    for first in (0..rows()).step_by(BATCH as usize) {
        db.submit(&add(first..first + BATCH)).await?;
    }
    Ours::rest(&db).await?;
    mark(kind, "begin");
    Ours::rest(&db).await?;
    mark(kind, "rest 0 -");
    count(&db, kind, "update", |number| pay(subject(Call::Update, number))).await?;
    count(&db, kind, "insert", |number| add(rows() + number..rows() + number + 1)).await?;
    let found = db.check_indexes("users").await?;
    ensure!(
        found.rows == rows() + CALLS * *SCALE && found.faults == 0,
        "{kind}: {found:?}"
    );
    db.shutdown().await;
    tokio::time::sleep(Duration::from_millis(500)).await;
    Ok(())
}

async fn count<T: Thunk>(db: &Plimsoll, kind: &str, figure: &str, call: impl Fn(u64) -> T) -> Fallible {
    let calls = CALLS * *SCALE;
    let client = async |first: u64| -> Fallible {
        for number in (first..calls).step_by(CLIENTS as usize) {
            db.submit(&call(number)).await?;
        }
        Ok(())
    };
    mark(kind, "begin");
    try_join_all((0..CLIENTS).map(&client)).await?;
    Ours::rest(db).await?;
    mark(kind, &format!("{figure} {calls} rest"));
    Ok(())
}
