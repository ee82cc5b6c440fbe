//! Groups on different nodes, over QUIC.

#![allow(clippy::disallowed_methods, reason = "these tests wait for real time")]

use std::collections::BTreeMap;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use futures_util::future::join_all;
use plimsoll::Known;
use plimsoll::Profile;
use plimsoll::Refusal;
use plimsoll::prelude::*;
use plimsoll::query::Query;
use plimsoll::runtime::{NodeBuilder, SubmitError};
use plimsoll::thunk::Put;
use plimsoll::transaction::{Footprint, ThunkId};
use plimsoll_core::record::legacy;
use plimsoll_core::thunk::{Guarded, Guards};
use rand::{RngExt, SeedableRng};
use rand_xoshiro::Xoshiro256PlusPlus;
use serde::{Deserialize, Serialize};
use tokio::time::{sleep, timeout};

use super::discovery::{self, pop_from_a_large_queue};
use super::{ACCOUNTS, Audit, Pay, audit, by_tens, pay};
use crate::loopback::{Cluster, PATIENCE};

/// Writes the number of its build in both groups.
#[derive(Serialize, Deserialize)]
pub(super) struct Mark<const BUILD: i64>;

impl<const BUILD: i64> Thunk for Mark<BUILD> {
    const NAME: &'static str = "mark";
    const VERSION: u32 = 1;
    type Output = ();

    fn footprint(&self) -> Footprint {
        Footprint::new().write_all([10, 20].map(|account| ACCOUNTS.key(account)))
    }

    fn evaluate(&self, tx: &mut Evaluation<'_>) -> Result<(), Abort> {
        [10, 20]
            .into_iter()
            .try_for_each(|account| ACCOUNTS.put(tx, account, &BUILD))
    }
}

/// So many groups, each on nodes of its own. One further node has an address.
pub(super) fn cluster(name: &str, groups: u32, replicas: u32) -> Cluster {
    let divided = Plimsoll::cluster()
        .groups(groups)
        .replicas(replicas)
        .place(by_tens(groups));
    Cluster::begun(name, (groups * replicas + 1) as usize, groups * replicas, divided)
}

/// Waits until the nodes have declared their tables, which takes transactions over all groups.
pub(super) async fn declared(nodes: &[Plimsoll]) {
    for node in nodes {
        for table in node.registry().tables() {
            node.table_ready(table.name()).await.unwrap();
        }
    }
}

pub(super) fn node(cluster: &Cluster, number: u32) -> NodeBuilder {
    let builder = cluster
        .node(number, cluster.credentials(Some(number)))
        .deadline(PATIENCE);
    // Unoptimised nodes would fill the machine with their gossip.
    let profile = Profile {
        active_tick: Duration::from_millis(20),
        retransmit_min: Duration::from_millis(200),
        ..Profile::wan()
    };
    builder
        .profile(profile)
        .thunks::<(Pay, Audit)>()
        .thunks::<discovery::Thunks>()
        .table(ACCOUNTS)
        .table(discovery::QUEUE)
}

pub(super) async fn open(cluster: &Cluster, numbers: impl IntoIterator<Item = u32>) -> Vec<Plimsoll> {
    let open = async |number| {
        // On a loaded machine a dropped node can hold its socket for longer than opening waits.
        let address = cluster.address(number).to_string();
        let freed = async {
            while std::net::UdpSocket::bind(&address).is_err() {
                sleep(Duration::from_millis(20)).await;
            }
        };
        timeout(PATIENCE, freed).await.expect("the address is freed");
        node(cluster, number).open().await.unwrap()
    };
    join_all(numbers.into_iter().map(open)).await
}

/// A handle that knows one node, and nothing of groups.
pub(super) async fn client(cluster: &Cluster, number: u32) -> Plimsoll {
    let builder = Plimsoll::remote(cluster.credentials(None))
        .node(number, cluster.address(number))
        .deadline(PATIENCE);
    builder
        .thunks::<(Pay, Audit, Mark<1>)>()
        .thunks::<discovery::Thunks>()
        .connect_lazily()
        .open()
        .await
        .unwrap()
}

pub(super) async fn close(nodes: Vec<Plimsoll>) {
    join_all(nodes.into_iter().map(Plimsoll::shutdown)).await;
}

pub(super) async fn until(what: &str, mut has_happened: impl AsyncFnMut() -> bool) {
    let waiting = async {
        while !has_happened().await {
            sleep(Duration::from_millis(50)).await;
        }
    };
    timeout(PATIENCE, waiting).await.expect(what);
}

#[tokio::test(flavor = "multi_thread")]
async fn transfers_and_a_watch_outlast_a_zone_and_all_nodes_restart() {
    let cluster = cluster("groups-zone", 2, 3);
    let (zone, others) = tokio::join!(open(&cluster, [1, 4]), open(&cluster, [2, 3, 5, 6]));
    let client = client(&cluster, 2).await;
    let mut watch = others[0].watch(ACCOUNTS.all());
    watch.begin().await.unwrap();
    let pay_all = async || {
        join_all((0..40).map(async |number| client.submit(&pay(10 + number % 2, 20, 1)).await.unwrap().timestamp)).await
    };
    let mut paid = pay_all().await;
    paid.extend(tokio::join!(pay_all(), async { drop(zone) }).0);
    paid.sort_unstable();
    let mut seen = Vec::new();
    while seen.len() < 2 * paid.len() {
        seen.extend(
            timeout(PATIENCE, watch.next())
                .await
                .unwrap()
                .unwrap()
                .changes
                .iter()
                .map(|change| change.timestamp),
        );
    }
    assert_eq!(seen, Vec::from_iter(paid.iter().flat_map(|at| [*at; 2])));
    drop(watch);
    close(others).await;

    let held = |node: u32| [1, 2].map(|group| cluster.folder.join(format!("node-{node}/group-{group}")).exists());
    assert_eq!([held(2), held(5)], [[true, false], [false, true]]);
    Plimsoll::compact(cluster.folder.join("node-5")).unwrap();
    let nodes = open(&cluster, 1..=6).await;
    assert_eq!(
        client.dry_run(&audit(9)).await.unwrap().outcome.unwrap(),
        [(20, 80), (11, -40), (10, -40)]
    );
    close(nodes).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn reads_of_many_pages_find_what_one_map_has() {
    let cluster = cluster("groups-pages", 3, 1);
    let (nodes, mut random) = (open(&cluster, 1..=3).await, Xoshiro256PlusPlus::seed_from_u64(1));
    let (client, key) = (client(&cluster, 1).await, |number: u32| {
        Key::new(format!("k{number:03}"))
    });
    let mut model = BTreeMap::new();
    for number in (0..120).step_by(2) {
        let value = Value::new(vec![
            number as u8;
            [1, 9_000, 60_000, 300_000][random.random_range(0..4)]
        ]);
        model.insert(key(number), value.clone());
        client
            .submit(&Put {
                entries: vec![(key(number), value)],
            })
            .await
            .unwrap();
    }
    for round in 0..10 {
        let mut query = Query::keys((0..round).map(|_| key(random.random_range(0..120))));
        for number in 0..4 {
            let start = random.random_range(0..120);
            let (range, limit) = (
                KeyRange::new(key(start), key(start + 30)),
                [0, 1, 3, usize::MAX][random.random_range(0..4)],
            );
            query
                .ranges
                .push([Scan::forward, Scan::backward][number % 2](range, limit));
        }
        let found = [&client, &nodes[1]][round % 2]
            .read(ReadMode::Strict, query.clone())
            .await
            .unwrap()
            .answer;
        let values = found.keys.iter().map(|found| found.as_ref().map(|found| &found.value));
        assert!(values.eq(query.keys.iter().map(|key| model.get(key))), "{query:?}");
        assert_eq!(found.ranges.len(), query.ranges.len());
        for (scan, found) in query.ranges.iter().zip(&found.ranges) {
            let mut expected = Vec::from_iter(model.iter().filter(|(key, _)| scan.range.contains(key)));
            if scan.direction == Direction::Backward {
                expected.reverse();
            }
            expected.truncate(scan.limit);
            assert!(
                found.iter().map(|(key, found)| (key, &found.value)).eq(expected),
                "{scan:?} of {query:?}"
            );
        }
    }
    close(nodes).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_are_discovered_in_groups_elsewhere() {
    let cluster = cluster("groups-discovery", 2, 1);
    let nodes = open(&cluster, 1..=2).await;
    pop_from_a_large_queue(&client(&cluster, 2).await).await;
    close(nodes).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dead_group_keeps_no_client_from_the_others() {
    let cluster = cluster("groups-dead", 3, 1);
    let nodes = open(&cluster, 1..=2).await;
    let client = client(&cluster, 1).await;
    client.snapshot(ReadMode::Strict).await.unwrap();
    let id = client.submit(&pay(20, 21, 5)).await.unwrap().id;
    until("a node of another group tells the outcome", async || {
        matches!(nodes[0].status(id).await.unwrap().known, Known::Settled { .. })
    })
    .await;
    close(nodes).await;
}

#[query]
fn balance(db: &mut Evaluation<'_>, account: u64) -> Result<Option<i64>, Abort> {
    ACCOUNTS.get(db, account)
}

#[tokio::test(flavor = "multi_thread")]
async fn chosen_ids_and_live_queries_need_no_group_between_their_keys() {
    let cluster = cluster("groups-between", 3, 1);
    let mut nodes =
        join_all([1, 3, 2].map(async |number| node(&cluster, number).query::<Balance>().open().await.unwrap())).await;
    until("the first switch is applied", async || {
        nodes[0]
            .builds_of([1, 2, 3].map(plimsoll::id::NodeId::new))
            .await
            .values()
            .filter(|build| build.active.is_some())
            .count()
            == 3
    })
    .await;
    declared(&nodes).await;
    nodes[0].submit(&audit(1)).await.unwrap();
    nodes.pop().unwrap().shutdown().await;
    let (db, call) = (&nodes[0], pay(11, 10, 1));
    let (mut first, mut last) = (
        db.live(&balance(10)).await.unwrap(),
        db.live(&balance(30)).await.unwrap(),
    );
    assert_eq!(
        [first.next().await.unwrap().output, last.next().await.unwrap().output],
        [None; 2]
    );
    let (thunk, arguments) = (ThunkId::of::<Pay>(), plimsoll_engine::client::arguments(&call).unwrap());
    for held in 1..=6 {
        assert_eq!(db.submit_as(db.id_for(&call), &call).await.unwrap().output, held);
        assert_eq!(first.next().await.unwrap().output, Some(held));
    }
    // On a busy machine a client's call may go without the choice.
    until("ids for clients have the home of the call", async || {
        let mut homes = Vec::new();
        for _ in 0..12 {
            sleep(Duration::from_millis(1)).await;
            homes.push(db.id_for_encoded(&thunk, &arguments).await.unix_millis() % 3);
        }
        homes == [0; 12]
    })
    .await;
    close(nodes).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn groups_with_different_code_are_stopped_until_an_administrator_resumes_them() {
    let cluster = cluster("groups-edited", 2, 1);
    let first = node(&cluster, 1).thunk::<Mark<1>>().open().await.unwrap();
    let second = node(&cluster, 2).thunk::<Mark<2>>().open().await.unwrap();
    let client = client(&cluster, 1).await;
    // Only a record that names no runner is run by both groups, such as a guarded one of level 2.
    let arguments = plimsoll_core::codec::encode_value(&Mark::<1>).unwrap();
    let guarded = Guarded::new(&ThunkId::of::<Mark<1>>(), arguments, Guards::default(), None);
    let guarded = legacy::unwrap(
        ThunkId::of::<Guarded>(),
        plimsoll_core::codec::encode_value(&guarded).unwrap(),
    );
    client.settle_call(client.next_id(), guarded).await.unwrap();
    let has_dump = |node: u32| {
        let files = std::fs::read_dir(cluster.folder.join(format!("node-{node}")))
            .unwrap()
            .flatten();
        let mut dumps = files.filter(|file| file.file_name().to_string_lossy().starts_with("divergence-"));
        dumps.any(|dump| std::fs::read_to_string(dump.path()).unwrap().contains("mark v1"))
    };
    until("both groups name the transaction", async || has_dump(1) && has_dump(2)).await;
    let refused = Err(SubmitError::Refused(Refusal::GroupsDiffer(1, 2)));
    assert_eq!(client.submit(&pay(10, 20, 1)).await, refused);
    client.submit(&pay(20, 21, 1)).await.unwrap();

    second.shutdown().await;
    let second = node(&cluster, 2).thunk::<Mark<1>>().open().await.unwrap();
    until("a restart does not end it", async || {
        second.submit(&pay(10, 20, 1)).await == refused
    })
    .await;
    assert_eq!(first.resume_groups(2, 1).await, Ok(true));
    until("the other node hears of it", async || {
        second.submit(&Mark::<1>).await.is_ok()
    })
    .await;
    assert_eq!(
        client.submit(&audit(9)).await.unwrap().output,
        [(21, 1), (20, 1), (10, 1)]
    );
    close(vec![first, second]).await;
}

const VISITS: Table<(u32, u32), u64> = Table::new("visits");
static DRY_RUNS: AtomicU64 = AtomicU64::new(0);

#[thunk]
fn visit(tx: &mut Evaluation<'_>, tenants: &[u32]) -> Result<u64, Abort> {
    let mut visits = 0;
    for tenant in tenants {
        visits = VISITS.get(tx, (*tenant, 0))?.unwrap_or(0) + 1;
        VISITS.put(tx, (*tenant, 0), &visits)?;
    }
    // No record has such a timestamp.
    DRY_RUNS.fetch_add(
        (tx.now() == plimsoll::time::Timestamp::last_at(tx.now().hlc)).into(),
        Relaxed,
    );
    Ok(visits)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_thunk_that_stays_with_its_tenant_needs_no_dry_run_and_may_still_leave() {
    let divided = Plimsoll::cluster()
        .groups(2)
        .replicas(1)
        .place([VISITS.hashed_by::<u32>()]);
    let cluster = Cluster::begun("groups-local", 2, 2, divided);
    let nodes = join_all([1, 2].map(async |number| {
        node(&cluster, number)
            .table(VISITS)
            .thunk::<Visit>()
            .open()
            .await
            .unwrap()
    }))
    .await;
    let remote = Plimsoll::remote(cluster.credentials(None)).node(1, cluster.address(1));
    let remote = remote.deadline(PATIENCE).thunk::<Visit>().open().await.unwrap();
    let (calls, mut visits) = (Vec::from_iter((0..8).map(|tenant| visit([tenant]))), 0);
    until("a round of calls has no dry run", async || {
        let before = DRY_RUNS.load(Relaxed);
        join_all(calls.iter().map(async |call| {
            remote.submit(call).await.unwrap();
            nodes[0].submit_as(nodes[0].id_for(call), call).await.unwrap();
        }))
        .await;
        visits += 2;
        before > 0 && DRY_RUNS.load(Relaxed) == before
    })
    .await;
    assert_eq!(
        remote.submit(&visit(Vec::from_iter(0..8))).await.unwrap().output,
        visits + 1
    );
    close(nodes).await;
}

/// That is more tables than a transaction may make round trips to a group, or could pay for.
#[tokio::test(flavor = "multi_thread")]
async fn a_build_with_two_thousand_new_tables_becomes_active() {
    let cluster = Cluster::begun("many-tables", 1, 1, Plimsoll::cluster().groups(2).replicas(1));
    let mut builder = cluster.node(1, cluster.credentials(Some(1))).deadline(PATIENCE);
    for number in 0..2_000 {
        builder = builder.table(Table::<u32, String>::new(format!("table-{number}").leak()));
    }
    let node = builder.open().await.unwrap();
    crate::deploys::rollouts::build_of(&node).await;
    node.table_ready("table-1999").await.unwrap();
    node.shutdown().await;
}
