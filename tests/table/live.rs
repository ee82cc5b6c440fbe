//! Live queries through writes, expiry, failures and deploys.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::try_join_all;
use plimsoll::limits::{LIVE_QUERIES_MAX, MEMORY_BYTES_MIN};
use plimsoll::prelude::*;
use plimsoll::runtime::{Live, QueryError};
use tokio::sync::Semaphore;
use tokio::time::timeout;

use super::queries::{Guest, check_in, guest, guests_in, open, registry, room_of};
use crate::loopback::{Cluster, PATIENCE};

async fn next<O>(live: &mut Live<O>) -> O {
    timeout(PATIENCE, live.next())
        .await
        .expect("a result follows")
        .unwrap()
        .output
}

super::also_with_groups!(a_result_follows_each_change_and_each_expiry);

#[tokio::test(flavor = "multi_thread")]
async fn a_result_follows_each_change_and_each_expiry() {
    let db = open().await;
    let (mut room, mut second) = (
        db.live(&guests_in(1)).await.unwrap(),
        db.live(&room_of(2)).await.unwrap(),
    );
    assert!(next(&mut room).await.is_empty());
    assert!(matches!(second.next().await, Err(QueryError::Aborted { .. })));
    for (id, to, expected) in [(2, 1, &[2][..]), (1, 1, &[1, 2]), (3, 1, &[1, 2, 3]), (2, 5, &[1, 3])] {
        db.submit(&check_in([guest(id, to)])).await.unwrap();
        assert_eq!(next(&mut room).await, expected);
    }
    assert_eq!(next(&mut second).await, 5, "a slow subscriber skips results");
    let (mut leaving, end) = (guest(3, 1), super::now(&db).await.plus(Duration::from_millis(400)));
    leaving.leaves = end;
    db.submit(&check_in([leaving])).await.unwrap();
    let after = room.next().await.unwrap();
    assert!(after.output == [1] && after.at >= end, "{after:?}");
    db.shutdown().await;
    timeout(PATIENCE, room.into_stream().count())
        .await
        .expect("the stream ends");
}

static RUNS: AtomicUsize = AtomicUsize::new(0);

#[query]
fn counted(db: &mut Evaluation<'_>) -> Result<bool, Abort> {
    RUNS.fetch_add(1, Ordering::Relaxed);
    Guest::TABLE.contains(db, 1)
}

#[tokio::test(flavor = "multi_thread")]
async fn subscribers_share_a_run_and_other_rows_cause_none() {
    let db = super::builder()
        .replicas(1)
        .registry(registry())
        .query::<Counted>()
        .open()
        .await
        .unwrap();
    let mut tasks = tokio::task::JoinSet::new();
    for _ in 0..50 {
        let mut live = db.live(&counted()).await.unwrap();
        tasks.spawn(async move { [next(&mut live).await, next(&mut live).await] });
    }
    RUNS.store(0, Ordering::Relaxed);
    for id in (1..100).rev() {
        db.submit(&check_in([guest(id, 1), guest(0, id)])).await.unwrap();
    }
    assert_eq!(tasks.join_all().await, [[false, true]; 50]);
    assert!(RUNS.load(Ordering::Relaxed) < 10, "{RUNS:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_query_beyond_the_limit_is_refused_until_another_ends() {
    let db = super::builder().replicas(1).registry(registry()).open().await.unwrap();
    let (db, last) = (&db, LIVE_QUERIES_MAX as u32);
    let all = futures_util::stream::iter(0..last).map(async |id| db.live(&room_of(id)).await.unwrap());
    let mut all: Vec<_> = all.buffered(100).collect().await;
    assert!(matches!(db.live(&room_of(last)).await, Err(QueryError::TooManyLive)));
    all.pop();
    let mut live = db.live(&room_of(last)).await.unwrap();
    live.next().await.unwrap_err();
    db.submit(&check_in([guest(last, 4)])).await.unwrap();
    assert_eq!(next(&mut live).await, 4);
}

const LINES: Table<(u32, u32), u32> = Table::new("lines");

#[query]
fn page(db: &mut Evaluation<'_>, viewer: u32) -> Result<u32, Abort> {
    (0..100)
        .map(|line| Ok(LINES.get(db, (viewer, line))?.unwrap_or(0)))
        .sum()
}

#[tokio::test(flavor = "multi_thread")]
async fn pages_whose_keys_exceed_their_share_of_memory_are_all_served_and_stay_current() {
    let builder = super::builder().replicas(1).memory(MEMORY_BYTES_MIN);
    let db = &builder.table(LINES).query::<Page>().open().await.unwrap();
    let pages = futures_util::stream::iter(0..1_000).map(async |viewer| {
        let mut live = db.live(&page(viewer)).await.unwrap();
        assert_eq!(next(&mut live).await, 0);
        live
    });
    let mut pages: Vec<_> = pages.buffered(10).collect().await;
    for viewer in [0, 451, 999] {
        db.submit(&LINES.putting((viewer, viewer % 100), &7).unwrap())
            .await
            .unwrap();
        assert_eq!(next(&mut pages[viewer as usize]).await, 7);
    }
}

/// How many runs of `costly` may return once it has a row.
static TICKETS: Semaphore = Semaphore::const_new(0);

#[query]
fn costly(db: &mut Evaluation<'_>, viewer: u32) -> Result<Option<u32>, Abort> {
    let found = LINES.get(db, (0, 0))?;
    while found.is_some() && TICKETS.forget_permits(1) == 0 {
        std::thread::sleep(Duration::from_millis(1));
    }
    Ok(found.map(|_| viewer))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_plain_query_passes_a_crowd_of_its_clients_live_ones_and_each_of_those_gets_its_turn() {
    const CROWD: u32 = 400;
    let builder = super::builder().replicas(1).evaluation_threads(2);
    let db = builder.table(LINES).query::<Costly>().open().await.unwrap();
    let ann = db.limited_to("ann".parse().unwrap());
    let mut crowd = tokio::task::JoinSet::new();
    for viewer in 0..CROWD {
        let mut live = ann.live(&costly(viewer)).await.unwrap();
        assert_eq!(next(&mut live).await, None);
        crowd.spawn(async move { assert_eq!(live.next().await.unwrap().output, Some(viewer)) });
    }
    db.submit(&LINES.putting((0, 0), &1).unwrap()).await.unwrap();
    TICKETS.add_permits(10);
    for _ in 0..10 {
        crowd.join_next().await.unwrap().unwrap();
    }
    let (plain, mut passed) = (costly(CROWD), 0);
    let mut plain = std::pin::pin!(ann.query(&plain));
    while timeout(Duration::from_millis(10), &mut plain).await.is_err() {
        TICKETS.add_permits(1);
        passed += 1;
    }
    TICKETS.add_permits(CROWD as usize);
    assert!(passed < 300, "it has waited for {passed} runs");
    crowd.join_all().await;
}

#[query(name = "release")]
fn first_release(_: &mut Evaluation<'_>) -> Result<u8, Abort> {
    Ok(1)
}

#[query(name = "release")]
fn second_release(_: &mut Evaluation<'_>) -> Result<u8, Abort> {
    Ok(2)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_subscription_outlives_every_node_through_a_deploy_and_a_rollback() {
    let cluster = Cluster::new("live-deploy", 3);
    let open = |node, release: u8| {
        let node = cluster
            .node(node, cluster.credentials(Some(node)))
            .registry(registry())
            .build_name(release.to_string());
        if release == 1 {
            node.query::<FirstRelease>()
        } else {
            node.query::<SecondRelease>()
        }
        .deadline(PATIENCE)
        .open()
    };
    let mut nodes = try_join_all((1..=3).map(|node| open(node, 1))).await.unwrap();
    let (db, mut room) = (cluster.client(&[1, 2, 3]).await, 0);
    nodes[0].submit(&check_in([guest(1, room)])).await.unwrap();
    let (mut live, mut code) = (
        db.live(&room_of(1)).await.unwrap(),
        db.live(&first_release()).await.unwrap(),
    );
    assert_eq!((next(&mut live).await, next(&mut code).await), (0, 1));
    for release in [2, 1] {
        for place in 0..3 {
            nodes.remove(place).shutdown().await;
            nodes.insert(place, open(place as u32 + 1, release).await.unwrap());
            room += 1;
            nodes[place].submit(&check_in([guest(1, room)])).await.unwrap();
            assert_eq!(db.query(&room_of(1)).await.unwrap(), room);
            assert_eq!(next(&mut live).await, room);
        }
        assert_eq!(next(&mut code).await, release);
    }
    db.shutdown().await;
    timeout(PATIENCE, live.into_stream().count())
        .await
        .expect("the stream ends with its remote handle");
}
