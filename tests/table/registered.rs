//! A program uses only the tables, jobs and actions that it has registered.

use plimsoll::action::{Action, ActionError, Run, action};
use plimsoll::prelude::*;
use plimsoll::schedule::JOBS;
use plimsoll::table::Number;
use serde::{Deserialize, Serialize};

use super::{HOUR, STRICT, all, also_with_groups, builder, until};

#[derive(Debug, PartialEq, Serialize, Deserialize, Row)]
#[row(table = "users", key = id)]
struct User {
    id: u64,
    #[row(index)]
    city: String,
}

const COUNTS: Table<u64, Number> = Table::new("counts");
const USES: u8 = 9;

/// Ignores the error, which must abort the transaction all the same.
#[thunk]
fn use_table(tx: &mut Evaluation<'_>, how: u8) -> Result<(), Abort> {
    let (table, by_city) = (User::TABLE, User::BY_CITY.prefix(("Rome",)));
    let city = "Rome".to_owned();
    let _ = match how {
        0 => User { id: 1, city }.save(tx),
        1 => table.get(tx, 1).map(drop),
        2 => table.scan(tx, &table.all(), 1, Direction::Forward).map(drop),
        3 => table.scan_by(tx, &by_city, 1, Direction::Forward).map(drop),
        4 => table.count(tx, &table.all(), 1).map(drop),
        5 => table.page(tx, Scan::forward(table.all(), 1), None).map(drop),
        6 => table.delete(tx, 1),
        7 => table.delete_later(tx, table.all()),
        _ => COUNTS.add(tx, 1, 1),
    };
    Ok(())
}

#[query]
fn find(db: &mut Evaluation<'_>) -> Result<bool, Abort> {
    User::TABLE.contains(db, 1)
}

#[thunk]
fn forge_entry(tx: &mut Evaluation<'_>) -> Result<(), Abort> {
    User::BY_CITY.put(tx, ("Rome", 7), &())
}

#[thunk]
fn tick(tx: &mut Evaluation<'_>) -> Result<(), Abort> {
    tx.put(&"ticked".into(), "yes".into())
}

#[action(name = "mail")]
async fn mail(_run: Run<'_, ()>) -> Result<(), ActionError> {
    Ok(())
}

#[thunk]
fn defer(tx: &mut Evaluation<'_>, how: u8) -> Result<(), Abort> {
    let _ = match how {
        0 => tx.schedule(tx.now().hlc, &tick()).map(drop),
        1 => tx.schedule_every("tick", HOUR, &tick()).map(drop),
        _ => mail().enqueue(tx).map(drop),
    };
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn every_use_of_a_table_aborts_until_it_is_registered() {
    let folder = tempfile::tempdir().unwrap();
    let program = || builder().folder(folder.path()).thunk::<UseTable>().query::<Find>();
    for is_registered in [false, true, false] {
        let database = match is_registered {
            true => program().table(User::TABLE).table(COUNTS),
            false => program(),
        };
        let database = database.open().await.unwrap();
        let mut errors = vec![database.query(&find()).await.err().map(|error| error.to_string())];
        for how in 0..USES {
            let ended = database.submit(&use_table(how)).await;
            errors.push(ended.err().map(|error| error.to_string()));
        }
        for error in errors {
            assert_eq!(error.is_none(), is_registered, "{error:?}");
            assert!(error.is_none_or(|error| error.contains("add `.table(..)`")));
        }
        database.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_index_is_not_written_like_a_table() {
    let database = builder().table(User::TABLE).thunk::<ForgeEntry>().open().await.unwrap();
    let error = database.submit(&forge_entry()).await.unwrap_err().to_string();
    assert!(error.contains("write the rows of table users instead"), "{error}");
    assert_eq!(all(&database, User::BY_CITY).await, []);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_job_or_an_action_that_would_never_run_is_refused_and_a_late_registration_counts() {
    let database = builder().replicas(3).thunk::<Defer>().open().await.unwrap();
    for (how, line) in [(0, ".thunk::<"), (1, ".thunk::<"), (2, ".action::<")] {
        let error = database.submit(&defer(how)).await.unwrap_err().to_string();
        assert!(error.contains(line), "{error}");
    }
    assert_eq!(
        database.rows(STRICT, JOBS, Scan::forward(JOBS.all(), 1)).await,
        Ok(vec![])
    );

    database.register::<Tick>().await.unwrap();
    database.submit(&defer(0)).await.unwrap();
    until("the job runs", async || database.get("ticked").await.unwrap().is_some()).await;
}

also_with_groups!(
    every_use_of_a_table_aborts_until_it_is_registered,
    a_job_or_an_action_that_would_never_run_is_refused_and_a_late_registration_counts,
);
