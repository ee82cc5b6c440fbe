//! A row that has expired is gone for every reader, and one that has not is never collected.

use std::time::Duration;

use plimsoll::prelude::*;
use plimsoll::table::IndexedTable;
use plimsoll::time::Hlc;

use super::{HOUR, all, builder, now, until};

const ENDS: Table<(Hlc, u64), ()> = Table::new("leases.ends");
const BY_NAME: Table<String, u64> = Table::new("leases.by-name");
const LEASES: IndexedTable<u64, (String, Hlc)> = Table::new("leases")
    .indexed(|id, (name, end): &(String, Hlc), entries| {
        entries.unique(BY_NAME, name, &id);
        entries.ends(ENDS, *end, id);
    })
    .declaring(&[BY_NAME.index(1), ENDS.index(1)]);
/// The same table in a build that lets leases last a day longer.
const LONGER: IndexedTable<u64, (String, Hlc)> = Table::new("leases")
    .indexed(|id, (name, end): &(String, Hlc), entries| {
        entries.unique(BY_NAME, name, &id);
        entries.ends(ENDS, end.plus(Duration::from_secs(86_400)), id);
    })
    .declaring(&[BY_NAME.index(1), ENDS.index(1)]);

#[thunk]
fn grant(tx: &mut Evaluation<'_>, ids: std::ops::Range<u64>, name: &str, end: Hlc) -> Result<(), Abort> {
    ids.clone()
        .try_for_each(|id| LEASES.put(tx, id, &(format!("{name}{}", id - ids.start), end)))
}

#[thunk]
fn first(tx: &mut Evaluation<'_>) -> Result<Option<u64>, Abort> {
    Ok(LEASES
        .scan(tx, &LEASES.all(), 1, Direction::Forward)?
        .first()
        .map(|(id, _)| *id))
}

#[thunk]
fn grant_and_extend(tx: &mut Evaluation<'_>, end: Hlc) -> Result<(), Abort> {
    LEASES.put(tx, 1, &("a".into(), end))?;
    LONGER.put(tx, 1, &("a".into(), end))
}

fn with_thunks() -> plimsoll::runtime::Builder {
    builder().thunks::<(Grant, First, GrantAndExtend)>().table(LEASES)
}

async fn until_after(database: &Plimsoll, time: Hlc) {
    until("the time comes", async || now(database).await > time).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_expired_row_is_gone_for_all_readers_and_is_collected_in_an_idle_database() {
    let database = with_thunks().open().await.unwrap();
    let mut watch = database.watch(KeyRange::prefix("leases".into()));
    watch.begin().await.unwrap();
    let end = now(&database).await.plus(Duration::from_millis(200));
    let written = database.submit(&grant(1..2, "lock", end)).await.unwrap().timestamp.hlc;
    until_after(&database, end.max(written)).await;
    for (at, count) in [(written, if written < end { 3 } else { 0 }), (end.max(written), 0)] {
        let snapshot = database.snapshot(ReadMode::At(at)).await.unwrap();
        let found = snapshot
            .read(Query::scan(Scan::forward(KeyRange::prefix("leases".into()), 9)))
            .await
            .unwrap();
        assert_eq!(found.ranges[0].len(), count);
        assert_eq!(snapshot.row(BY_NAME, "lock0").await.unwrap().is_some(), count > 0);
    }
    let mut deleted = 0;
    while deleted < 3 {
        let changes = watch.next().await.unwrap().changes;
        let deletions = changes.iter().filter(|change| change.value.is_none());
        deleted += deletions.inspect(|change| assert!(change.timestamp.hlc >= end)).count();
    }
    database.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_unique_key_of_an_expired_row_is_free_at_once_and_survives_its_collection() {
    let database = with_thunks().open().await.unwrap();
    let (start, mut watch) = (now(&database).await, database.watch(LEASES.range(..2)));
    watch.begin().await.unwrap();
    database.submit(&grant(1..2, "lock", start)).await.unwrap();
    database.submit(&grant(2..3, "lock", start.plus(HOUR))).await.unwrap();
    while watch
        .next()
        .await
        .unwrap()
        .changes
        .iter()
        .all(|change| change.value.is_some())
    {}
    assert_eq!(all(&database, BY_NAME).await, [("lock0".to_owned(), 2)]);
    database.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn rows_that_are_renewed_extended_or_never_end_are_kept() {
    let database = with_thunks().open().await.unwrap();
    let start = now(&database).await;
    assert_eq!(
        [
            start.plus(Duration::from_secs(140 * 31_557_600)),
            start.plus(Duration::MAX),
            Hlc::from_unix_millis(u64::MAX)
        ],
        [Hlc::MAX; 3]
    );
    database.submit(&grant_and_extend(start.minus(HOUR))).await.unwrap();
    database.submit(&grant(2..3, "never", Hlc::MAX)).await.unwrap();
    database
        .submit(&grant(3..4, "renewed", start.plus(Duration::from_secs(1))))
        .await
        .unwrap();
    let renewed = database
        .submit(&grant(3..4, "renewed", start.plus(HOUR)))
        .await
        .unwrap()
        .timestamp
        .hlc;
    until_after(&database, renewed.plus(Duration::from_millis(2_500))).await;
    assert_eq!(
        (all(&database, LONGER).await.len(), all(&database, BY_NAME).await.len()),
        (3, 3)
    );
    database.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stage_runs_again_if_a_row_that_it_saw_expires_before_its_commit() {
    for groups in [1, 2] {
        let database = with_thunks().groups(groups).open().await.unwrap();
        let end = now(&database).await.plus(Duration::from_secs(1));
        database.submit(&grant(1..2, "lock", end)).await.unwrap();
        let staged = database.staged(async |stage| {
            stage
                .row(LEASES, 1)
                .await?
                .ok_or(Abort::Refused("the lease has ended".into()))?;
            until_after(&database, end).await;
            Ok(plimsoll::thunk::Get { keys: Vec::new() })
        });
        let error = staged.await.unwrap_err().to_string();
        assert!(error.contains("the lease has ended"), "{error}");
        database.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn expired_rows_cost_a_scan_nothing() {
    let database = with_thunks().evaluate_once().open().await.unwrap();
    let start = now(&database).await;
    for from in (0..3_000).step_by(1_000) {
        database
            .submit(&grant(from..from + 1_000, format!("{from}-"), start))
            .await
            .unwrap();
    }
    database
        .submit(&grant(9_000..9_001, "live", start.plus(HOUR)))
        .await
        .unwrap();
    let tried = database.dry_run(&first()).await.unwrap();
    assert!(tried.cost < 10_000, "{}", tried.cost);
    assert_eq!(database.submit(&first()).await.unwrap().output, Some(9_000));
    let (mut entries, _) = database.follow(LEASES.all()).await.unwrap();
    assert_eq!(entries.next().await.unwrap().unwrap().0, LEASES.key(9_000));
    database.shutdown().await;
}

super::also_with_groups!(
    an_expired_row_is_gone_for_all_readers_and_is_collected_in_an_idle_database,
    the_unique_key_of_an_expired_row_is_free_at_once_and_survives_its_collection,
    rows_that_are_renewed_extended_or_never_end_are_kept,
    expired_rows_cost_a_scan_nothing,
);
