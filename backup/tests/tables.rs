//! A backup carries the catalog, the schedule and the expiry of rows.

#![allow(clippy::unwrap_used, reason = "a helper of tests fails the test that calls it")]

use std::sync::Arc;
use std::time::Duration;

use object_store::memory::InMemory;
use plimsoll::prelude::*;
use plimsoll::schedule::JOBS;
use plimsoll::table::IndexedTable;
use plimsoll::time::Hlc;
use plimsoll_backup::Archive;
use tokio::time::{sleep, timeout};

const PATIENCE: Duration = Duration::from_secs(120);
const BY_NAME: Table<String, ()> = Table::new("leases.by-name");
const ENDS: Table<(Hlc, u64), ()> = Table::new("leases.ends");
const LEASES: IndexedTable<u64, (String, Hlc)> = Table::new("leases")
    .indexed(|id, (name, end): &(String, Hlc), entries| {
        entries.unique(BY_NAME, name, &());
        entries.ends(ENDS, *end, id);
    })
    .declaring(&[BY_NAME.index(1), ENDS.index(1)]);
const RUNS: Table<(), u32> = Table::new("runs");

#[thunk]
fn count(tx: &mut Evaluation<'_>) -> Result<(), Abort> {
    let runs = RUNS.get(tx, ())?.unwrap_or(0);
    RUNS.put(tx, (), &(runs + 1))
}

#[thunk]
fn fill(tx: &mut Evaluation<'_>) -> Result<(), Abort> {
    let (now, soon) = (tx.now().hlc, tx.now().hlc.plus(Duration::from_secs(2)));
    for (id, end) in [(1, now), (2, soon), (3, Hlc::MAX)] {
        LEASES.put(tx, id, &(format!("n{id}"), end))?;
    }
    tx.schedule(soon, &count()).map(drop)
}

async fn open() -> Plimsoll {
    let builder = Plimsoll::builder()
        .in_memory()
        .deadline(PATIENCE)
        .thunks::<(Count, Fill)>();
    builder.table(LEASES).table(RUNS).open().await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restored_database_has_its_indexes_runs_its_jobs_and_lets_its_rows_expire() {
    let (first, archive) = (
        open().await,
        Archive::in_store(Arc::new(InMemory::new()), "shop".into()),
    );
    first.submit(&fill()).await.unwrap();
    archive.backup(&first).await.unwrap();
    first.shutdown().await;

    let second = open().await;
    archive.restore(&second, None).await.unwrap();
    assert_eq!(second.row(ReadMode::Strict, LEASES, 1).await.unwrap(), None);
    let has_run = async {
        while !second.scan(JOBS.all(), 1).await.unwrap().is_empty() {
            sleep(Duration::from_millis(20)).await;
        }
    };
    timeout(PATIENCE, has_run).await.unwrap();
    assert_eq!(second.row(ReadMode::Strict, RUNS, ()).await.unwrap(), Some(1));
    let by_name = Scan::forward(BY_NAME.all(), 9);
    let rows = second.rows_by(ReadMode::Strict, LEASES, by_name).await.unwrap();
    assert_eq!(rows, [(3, ("n3".to_owned(), Hlc::MAX))]);
    assert_eq!(second.check_indexes("leases").await.unwrap().faults, 0);
    second.shutdown().await;
}

const RENTS: Table<u64, i64> = Table::new("rents").keeping_history(3_600);

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_keeps_the_history_of_its_moment_and_adds_nothing_to_it() {
    let open = async |groups| {
        let builder = Plimsoll::builder().in_memory().deadline(PATIENCE).groups(groups);
        builder.table(RENTS).open().await.unwrap()
    };
    let set = async |database: &Plimsoll, id, cents| {
        let put = RENTS.putting(id, &cents).unwrap();
        database.submit(&put).await.unwrap().timestamp
    };
    let archive = Archive::in_store(Arc::new(InMemory::new()), "shop".into());
    let first = open(1).await;
    let mut times = Vec::new();
    for id in 0..6 {
        times.push([set(&first, id, 1).await, set(&first, id, 2).await]);
    }
    archive.backup(&first).await.unwrap();
    // Without its rows the database still has their history, which a restore would erase.
    first.clear_table("rents").await.unwrap();
    let refused = archive.restore(&first, None).await.unwrap_err().to_string();
    assert!(refused.contains("not empty"), "{refused}");
    first.shutdown().await;

    let second = open(3).await;
    archive.restore(&second, None).await.unwrap();
    for (id, [inserted, updated]) in (0..).zip(times) {
        let last = set(&second, id, 3).await;
        let changes = second.history(ReadMode::Strict, RENTS, id, None, 9).await;
        let found = Vec::from_iter(changes.unwrap().iter().map(|change| change.timestamp));
        assert_eq!(found, [last, updated, inserted]);
        let then = second.row_at(ReadMode::Strict, RENTS, id, inserted.hlc).await;
        assert_eq!(then.unwrap(), Some(1));
    }
    second.shutdown().await;
}
