//! Contention costs an open transaction no attempt, whatever its keys are made of.

use futures_util::future::join_all;
use plimsoll::Known;
use plimsoll::prelude::*;
use plimsoll::runtime::StagedError;

use super::support::{BY_END, BY_SCORE, Method, PLAYERS, ROWS, abort_of, bump, insert, lease, program, score};
use crate::loopback::PATIENCE;

/// Submits all thunks at once, and checks that none had a second attempt.
async fn all_at_once<T: Thunk>(database: &Plimsoll, thunks: &[T]) -> Vec<Committed<T::Output>> {
    let mut all = Vec::new();
    for end in join_all(thunks.iter().map(|thunk| database.submit(thunk))).await {
        let committed = end.unwrap();
        let second = database.status(committed.id.attempt(1)).await.unwrap();
        assert_eq!(second.known, Known::NotYet);
        all.push(committed);
    }
    all
}

async fn three_replicas() -> Plimsoll {
    let builder = crate::shape::builder().replicas(3).registry(program());
    builder.deadline(PATIENCE).open().await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn inserts_under_one_sequence_take_one_record_each_and_see_their_callers_ids() {
    let database = three_replicas().await;
    let mut all = all_at_once(&database, &Vec::from_iter((0..256).map(insert))).await;
    all.sort_by_key(|committed| committed.timestamp);
    for (number, committed) in (1..).zip(all) {
        assert_eq!(committed.output, (number, committed.id.as_u128()));
    }
    database.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn updates_of_ten_indexed_rows_take_one_record_each_and_keep_the_index() {
    let database = three_replicas().await;
    all_at_once(&database, &Vec::from_iter((0..250).map(|client| score(client % 10)))).await;
    let index = database.rows(ReadMode::Strict, BY_SCORE, Scan::forward(BY_SCORE.all(), 99));
    assert_eq!(index.await.unwrap(), Vec::from_iter((0..10).map(|id| ((25, id), ()))));
    assert_eq!(database.row(ReadMode::Strict, PLAYERS, 3).await.unwrap(), Some(25));
    database.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_time_of_a_transaction_may_be_part_of_an_index_key_also_behind_a_stage() {
    let database = Method::Open.open().await;
    let alone = database.submit(&lease(1)).await.unwrap().timestamp;
    let staged = database.staged(async |_| Ok(lease(2))).await.unwrap();
    let index = database.rows(ReadMode::Strict, BY_END, Scan::forward(BY_END.all(), 9));
    let expected = [((alone.hlc, 1), ()), ((staged.committed.timestamp.hlc, 2), ())];
    assert_eq!((index.await.unwrap(), staged.runs), (expected.to_vec(), 1));
    database.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn with_groups_every_insert_still_gets_a_number_of_its_own() {
    let database = Method::Groups.open().await;
    let thunk = insert(0);
    let all = join_all((0..12).map(|_| database.submit(&thunk))).await;
    let mut numbers = Vec::new();
    for committed in all.into_iter().map(Result::unwrap) {
        assert_eq!(committed.output.1, committed.id.as_u128());
        numbers.push(committed.output.0);
    }
    numbers.sort_unstable();
    assert_eq!(numbers, Vec::from_iter(1..=12));
    database.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_id_that_is_used_for_another_transaction_is_taken() {
    for method in [Method::Open, Method::Groups] {
        let database = method.open().await;
        let is_taken = |abort| matches!(abort, Abort::IdTaken { .. });
        let (id, of_stages) = (database.next_id(), database.next_id());
        let first = database.submit_as(id, &insert(1)).await.unwrap();
        assert_eq!(database.submit_as(id, &insert(1)).await.unwrap(), first);
        assert!(is_taken(abort_of(database.submit_as(id, &insert(2)).await)));
        let staged = |id| database.staged_as(id, Default::default(), async |_| Ok(insert(1)));
        staged(of_stages).await.unwrap();
        assert!(is_taken(abort_of(database.submit_as(of_stages, &insert(1)).await)));
        let Err(StagedError::Submit(error)) = staged(id).await else {
            panic!("{method:?}: the id of a thunk is taken for stages")
        };
        assert!(is_taken(abort_of::<()>(Err(error))));
        // With groups, only transactions with the same home share their outcomes.
        assert!(method == Method::Groups || is_taken(abort_of(database.submit_as(id, &score(1)).await)));
        assert_eq!(database.scan(ROWS.all(), 9).await.unwrap().len(), 2);
        database.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn five_thousand_rows_are_read_and_written_in_one_transaction() {
    for method in Method::ALL {
        let database = method.open().await;
        database.submit(&bump(5_000)).await.unwrap();
        assert_eq!(database.row(ReadMode::Strict, ROWS, 4_999).await.unwrap(), Some(1));
        database.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn ids_keep_their_outcomes_when_the_log_is_replayed() {
    let folder = tempfile::tempdir().unwrap();
    let open = || crate::shape::builder().registry(program()).folder(folder.path()).open();
    let database = open().await.unwrap();
    let before = all_at_once(&database, &Vec::from_iter((0..16).map(insert))).await;
    database.shutdown().await;
    let database = open().await.unwrap();
    for (value, committed) in (0..).zip(before) {
        assert_eq!(
            database.submit_as(committed.id, &insert(value)).await.unwrap(),
            committed
        );
    }
    assert_eq!(database.submit(&insert(0)).await.unwrap().output.0, 17);
    database.shutdown().await;
}
