//! Transactions without declared keys, stages, tables and jobs, where groups lie on different nodes.

#![allow(clippy::disallowed_methods, reason = "these tests wait for real time")]

use std::collections::BTreeSet;
use std::sync::Mutex;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::SeqCst;
use std::thread::{self, ThreadId};
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use plimsoll::Known;
use plimsoll::prelude::*;
use plimsoll::table::{Definition, IndexedTable};
use plimsoll::time::Hlc;

use super::cluster::{close, declared, node, until};
use super::{ACCOUNTS, Pay, by_tens, pay};
use crate::loopback::{Cluster, PATIENCE};

const NEXT: Table<u32, u64> = Table::new("next");
const BY_OWNER: Table<(u32, String), ()> = Table::new("tickets.by-owner");
const ENDS: Table<(Hlc, (u32, u64)), ()> = Table::new("tickets.ends");
const PLAIN: Table<(u32, u64), (String, Option<Hlc>)> = Table::new("tickets");
const TICKETS: IndexedTable<(u32, u64), (String, Option<Hlc>)> = PLAIN
    .indexed(|(tenant, number), (owner, end): &(String, Option<Hlc>), entries| {
        entries.unique(BY_OWNER, (tenant, owner), &());
        end.inspect(|end| entries.ends(ENDS, *end, (tenant, number)));
    })
    .declaring(&[BY_OWNER.index(1), ENDS.index(1)]);

/// Gives out a tenant's next ticket.
#[thunk]
fn draw(tx: &mut Evaluation<'_>, tenant: u32, end: Option<Hlc>) -> Result<u64, Abort> {
    let number = NEXT.get(tx, tenant)?.unwrap_or(0);
    NEXT.put(tx, tenant, &(number + 1))?;
    let owner = format!("owner {number}");
    TICKETS.put(tx, (tenant, number), &(owner, end))?;
    Ok(number)
}

/// Has a ticket drawn for each tenant, by one job.
#[thunk]
fn draw_later(tx: &mut Evaluation<'_>, tenants: Vec<u32>) -> Result<(), Abort> {
    tx.schedule(tx.now().hlc, &draw_each(tenants)).map(drop)
}

#[thunk]
fn draw_each(tx: &mut Evaluation<'_>, tenants: Vec<u32>) -> Result<(), Abort> {
    tenants
        .into_iter()
        .try_for_each(|tenant| tx.call(&draw(tenant, None)).map(drop))
}

/// Gives the owner of a tenant's first ticket another one, and returns whether the first is seen.
#[thunk]
fn reissue(tx: &mut Evaluation<'_>, tenant: u32) -> Result<bool, Abort> {
    TICKETS.put(tx, (tenant, 1), &("owner 0".to_owned(), None))?;
    Ok(TICKETS.get(tx, (tenant, 0))?.is_some())
}

type Thunks = (Draw, DrawLater, DrawEach, Reissue);

fn cluster(name: &str) -> Cluster {
    let tenants = [
        NEXT.hashed_by::<u32>(),
        PLAIN.hashed_by::<u32>(),
        BY_OWNER.hashed_by::<u32>(),
    ];
    let divided = Plimsoll::cluster().groups(2).replicas(1);
    Cluster::begun(name, 2, 2, divided.place(by_tens(2)).place(tenants))
}

async fn open(cluster: &Cluster) -> (Vec<Plimsoll>, Plimsoll) {
    open_with(cluster, TICKETS, "indexed").await
}

async fn open_with(cluster: &Cluster, tickets: impl Into<Definition> + Copy, build: &str) -> (Vec<Plimsoll>, Plimsoll) {
    let open = async |number| {
        let builder = node(cluster, number)
            .thunks::<Thunks>()
            .table(NEXT)
            .table(tickets)
            .build_name(build);
        builder.open().await.unwrap()
    };
    let nodes = join_all([1, 2].map(open)).await;
    let client = Plimsoll::remote(cluster.credentials(None)).node(1, cluster.address(1));
    let client = client.deadline(PATIENCE).thunks::<Thunks>().thunk::<Pay>();
    (nodes, client.open().await.unwrap())
}

async fn issued_across(client: &Plimsoll) -> u64 {
    let loads = client.group_loads().await.unwrap();
    loads.values().flatten().map(|load| load.issued_across).sum()
}

#[tokio::test(flavor = "multi_thread")]
async fn contended_transactions_within_a_group_stay_there_and_never_retry() {
    let cluster = cluster("groups-open");
    let (nodes, client) = open(&cluster).await;
    // The switch to the first build spans the groups.
    for node in &nodes {
        while !node
            .builds_of(node.asked_nodes())
            .await
            .values()
            .any(|build| build.active.is_some())
        {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }
    declared(&nodes).await;
    let switches = issued_across(&client).await;
    let drawn = join_all((0..120).map(async |number| client.submit(&draw(number % 6, None)).await.unwrap())).await;
    let staged = async |account: u64| {
        client
            .staged(async |stage| stage.row(ACCOUNTS, account).await.map(|_| pay(account, account + 1, 1)))
            .await
    };
    for staged in join_all([10, 20].repeat(8).into_iter().map(staged)).await {
        staged.unwrap();
    }
    let loads = client.group_loads().await.unwrap();
    let issued_in = |group: usize| loads.values().map(|loads| loads[group].issued).sum::<u64>();
    assert!(issued_in(0) > 20 && issued_in(1) > 20, "{loads:?}");
    assert_eq!(issued_across(&client).await, switches);

    // The home of a caller's id may be the other group, which then hears of the outcome.
    let given = async |number: u32| {
        tokio::time::sleep(Duration::from_millis(number.into())).await;
        let (id, thunk) = (client.next_id(), draw(number % 6, None));
        let (first, again) = tokio::join!(client.submit_as(id, &thunk), nodes[1].submit_as(id, &thunk));
        assert_eq!(first, again);
        first.unwrap()
    };
    let drawn = [drawn, join_all((0..60).map(given)).await].concat();
    assert!(issued_across(&client).await > switches);
    let numbers: BTreeSet<_> = drawn
        .iter()
        .enumerate()
        .map(|(index, one)| (index % 6, one.output))
        .collect();
    assert_eq!((numbers.len(), numbers.last()), (180, Some(&(5, 29))));
    for ended in drawn {
        let second = client.status(ended.id.attempt(1)).await.unwrap().known;
        assert!(!matches!(second, Known::Settled { .. }), "{second:?}");
    }
    let id = nodes[0].submit(&pay(20, 21, 1)).await.unwrap().id;
    let trace = nodes[0].trace(id).await.unwrap().expect("the front has followed it");
    assert!(
        0 < trace.replicated_us && trace.replicated_us <= trace.evaluated_us,
        "{trace:?}"
    );
    close(nodes).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_registered_table_is_built_while_jobs_write_it_and_its_rows_expire() {
    let cluster = cluster("groups-tables");
    let (nodes, client) = open_with(&cluster, PLAIN, "plain").await;
    let tenants = Vec::from_iter(0..6);
    for &tenant in &tenants {
        let row = |number| {
            PLAIN
                .entry((tenant, number), &(format!("owner {number}"), None))
                .unwrap()
        };
        let entries = (0..20).map(row).chain(NEXT.entry(tenant, &20)).collect();
        client.submit(&plimsoll::thunk::Put { entries }).await.unwrap();
    }
    close(nodes).await;

    let (nodes, client) = open(&cluster).await;
    nodes[0].table_ready("tickets").await.unwrap();
    let end = client
        .snapshot(ReadMode::Strict)
        .await
        .unwrap()
        .at()
        .plus(Duration::from_secs(1));
    for tenant in 0..6 {
        client.submit(&draw(tenant, Some(end))).await.unwrap();
        client.submit(&draw_later(vec![tenant])).await.unwrap();
    }
    client.submit(&draw_later(tenants)).await.unwrap();
    let mut watch = client.watch(PLAIN.all());
    watch.begin().await.unwrap();
    client.submit(&draw(9, Some(end))).await.unwrap();
    let is_collected =
        |change: &plimsoll_engine::executor::KeyChange| change.key == PLAIN.key((9, 0)) && change.value.is_none();
    until("a row is collected", async || {
        watch.next().await.unwrap().changes.iter().any(is_collected)
    })
    .await;
    let counts = async || client.check_indexes("tickets").await.unwrap();
    until("all jobs have run", async || counts().await.rows == 6 * 22).await;
    let check = counts().await;
    assert_eq!((check.entries, check.faults), (6 * 22, 0), "{check:?}");
    assert_eq!(client.scan(plimsoll::schedule::JOBS.all(), 1).await.unwrap(), []);

    client.drop_table("tickets").await.unwrap();
    client
        .submit(&PLAIN.putting((1, 1), &(String::new(), None)).unwrap())
        .await
        .unwrap();
    assert_eq!(client.scan(PLAIN.all(), 9).await.unwrap().len(), 1);
    close(nodes).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn for_a_dry_run_expired_rows_of_other_groups_are_gone_and_their_unique_keys_free() {
    let cluster = cluster("groups-expired");
    let (nodes, client) = open(&cluster).await;
    let now = client.snapshot(ReadMode::Strict).await.unwrap().at();
    // The index rounds ends up.
    let end = now.minus(Duration::from_secs(3_600));
    for tenant in 0..6 {
        let drawn = client.submit(&draw(tenant, Some(end))).await.unwrap();
        let before_collection = ReadMode::At(drawn.timestamp.hlc);
        for node in &nodes {
            assert_eq!(node.row(before_collection, PLAIN, (tenant, 0)).await.unwrap(), None);
            let tried = node.dry_run_at(before_collection, &reissue(tenant)).await.unwrap();
            assert_eq!(tried.outcome, Ok(false), "{tried:?}");
        }
    }
    close(nodes).await;
}

/// Whether [`linger`] has begun, and whether it may end.
static LINGERING: [AtomicBool; 2] = [const { AtomicBool::new(false) }; 2];

#[thunk(writes(ACCOUNTS.key(21)))]
fn linger(_tx: &mut Evaluation<'_>) -> Result<(), Abort> {
    LINGERING[0].store(true, SeqCst);
    while !LINGERING[1].load(SeqCst) {
        thread::sleep(Duration::from_millis(5));
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_slow_thunk_delays_no_snapshot_read_of_its_group() {
    let cluster = cluster("groups-slow");
    let nodes =
        join_all([1, 2].map(async |number| node(&cluster, number).thunk::<Linger>().open().await.unwrap())).await;
    let paid = ReadMode::At(nodes[1].submit(&pay(20, 21, 5)).await.unwrap().timestamp.hlc);
    let (slow, read) = (linger(), async {
        until("the thunk runs", async || LINGERING[0].load(SeqCst)).await;
        let found = join_all(nodes.iter().map(|node| node.row(paid, ACCOUNTS, 21))).await;
        LINGERING[1].store(true, SeqCst);
        found
    });
    let (lingered, found) = tokio::join!(nodes[1].submit(&slow), read);
    assert_eq!(found, [Ok(Some(5)), Ok(Some(5))]);
    lingered.unwrap();
    close(nodes).await;
}

static THREADS: Mutex<Vec<ThreadId>> = Mutex::new(Vec::new());

#[thunk(writes(ACCOUNTS.key(account)))]
fn ponder(tx: &mut Evaluation<'_>, account: u64) -> Result<i64, Abort> {
    let began = Instant::now();
    while began.elapsed() < Duration::from_millis(1) {}
    THREADS.lock().unwrap().push(thread::current().id());
    let count = ACCOUNTS.get(tx, account)?.unwrap_or(0) + 1;
    ACCOUNTS.put(tx, account, &count).map(|()| count)
}

#[tokio::test(flavor = "multi_thread")]
async fn costly_thunks_of_a_group_run_in_several_threads_with_the_results_of_their_order() {
    let builder = Plimsoll::builder()
        .in_memory()
        .replicas(1)
        .groups(2)
        .evaluation_threads(3)
        .evaluate_once();
    let database = builder
        .deadline(PATIENCE)
        .thunk::<Ponder>()
        .table(ACCOUNTS)
        .open()
        .await
        .unwrap();
    let mut rounds = 0;
    until("a helper takes part", async || {
        let all = join_all((0..64).map(async |number| database.submit(&ponder(number % 16)).await.unwrap())).await;
        let mut all = Vec::from_iter(all.into_iter().zip((0..16).cycle()));
        all.sort_by_key(|(ended, account)| (*account, ended.timestamp));
        let expected = (1..=4).map(|count| 4 * rounds + count).cycle();
        assert!(all.iter().map(|(ended, _)| ended.output).eq(expected.take(64)));
        rounds += 1;
        THREADS.lock().unwrap().windows(2).any(|pair| pair[0] != pair[1])
    })
    .await;
    assert_eq!(
        THREADS.lock().unwrap().len() as i64,
        64 * rounds,
        "each thunk runs once"
    );
    database.shutdown().await;
}
