//! Actions call a provider on loopback that fails a fifth of its calls, while nodes and workers are
//! killed and a deploy is rolled back. `ACTIONS` in the environment sets their number.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::{StreamExt, stream};
use plimsoll::prelude::*;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;
use tokio::process::Child;
use tokio::time::sleep;

use super::program::{ORDERS, RESULTS, Role, Site, first, is_refused};
use super::until;
use crate::support::Cluster;

#[derive(Default)]
struct Provider {
    calls: u64,
    /// The keys under which each order was tried.
    keys: BTreeMap<u64, BTreeSet<String>>,
    /// The receipt of each key that was charged.
    receipts: BTreeMap<String, String>,
    /// The calls that got a receipt, of which a killed worker loses some.
    answered: u64,
}

impl Provider {
    /// A tenth of the calls fail before the charge, and a tenth after it.
    fn call(&mut self, request: &str) -> Option<String> {
        let (order, key) = request.strip_suffix('\n')?.split_once(' ')?;
        self.calls += 1;
        self.keys.entry(order.parse().unwrap()).or_default().insert(key.into());
        (self.calls % 10 != 3).then_some(())?;
        let receipt = self.receipts.entry(key.into()).or_insert(format!("R{}", self.calls));
        (self.calls % 10 != 8).then_some(())?;
        self.answered += 1;
        Some(format!("{receipt}\n"))
    }
}

async fn provide(listener: TcpListener, provider: Arc<Mutex<Provider>>) {
    loop {
        let (mut stream, provider) = (listener.accept().await.unwrap().0, Arc::clone(&provider));
        tokio::spawn(async move {
            let mut request = String::new();
            BufReader::new(&mut stream).read_line(&mut request).await?;
            let answer = provider.lock().unwrap().call(&request);
            sleep(Duration::from_millis(50)).await;
            stream.write_all(answer.unwrap_or_default().as_bytes()).await
        });
    }
}

/// Repeats an order until its outcome is known, and returns the release that has taken it.
async fn buy(database: &Plimsoll, order: u64) -> Option<u32> {
    let mut release = None;
    until("an order is answered", async || {
        match database.submit(&first::buy(order)).await {
            Ok(done) => release = Some(done.output),
            Err(error) => return error.to_string().contains("sold out"),
        }
        true
    })
    .await;
    release
}

async fn kill(process: &mut Child) {
    assert_eq!(process.try_wait().unwrap(), None, "a process has exited by itself");
    process.kill().await.unwrap();
}

async fn run(nodes: u32, groups: u32) {
    let count: usize = std::env::var("ACTIONS").map_or(10_000, |count| count.parse().unwrap());
    let accepted = Vec::from_iter((0..).filter(|order| !is_refused(*order)).take(count));
    let orders = Vec::from_iter(0..=accepted[count - 1]);
    let (cluster, all) = (Cluster::new(nodes), Vec::from_iter(1..=nodes));
    let (site, provider) = (Site::begin(&cluster, nodes, groups), Arc::<Mutex<Provider>>::default());
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    tokio::spawn(provide(listener, Arc::clone(&provider)));
    let worker = |release| {
        site.spawn(
            Role::Worker {
                provider: address.clone(),
            },
            release,
        )
    };
    let is_healthy = async || {
        // Each question starts a process and connects to every node.
        sleep(Duration::from_secs(1)).await;
        cluster.ask(&all, &["status"]).await.status.success()
    };
    let mut members = Vec::from_iter(all.iter().map(|node| site.spawn(Role::Node(*node), 1)));
    until("the cluster serves", is_healthy).await;
    let (mut workers, database) = ([worker(1), worker(1)], site.connect(first::registry()).await);

    // Each phase kills a zone and a worker amid its share of the orders, and restarts them with this
    // release: a crash, a deploy, and its rollback.
    let phases = [(1, 1), (0, 2), (1, 2), (2, 2), (0, 1), (1, 1), (2, 1)];
    let began = tokio::time::Instant::now();
    let shares = orders.chunks(orders.len().div_ceil(phases.len()));
    for (phase, ((zone, release), share)) in phases.into_iter().zip(shares).enumerate() {
        let (answered, calls) = (AtomicU64::new(0), provider.lock().unwrap().calls);
        let load = stream::iter(share).for_each_concurrent(32, async |order| {
            assert_eq!(buy(&database, *order).await.is_none(), is_refused(*order));
            answered.fetch_add(1, Relaxed);
        });
        let faults = async {
            let third = share.len() as u64 / 3;
            until("actions run", async || {
                provider.lock().unwrap().calls > calls + third / 2
            })
            .await;
            kill(&mut workers[phase % 2]).await;
            for member in members.iter_mut().skip(zone).step_by(3) {
                kill(member).await;
            }
            workers[phase % 2] = worker(release);
            until("the others go on", async || answered.load(Relaxed) > 2 * third).await;
            for (node, member) in (1..).zip(&mut members).skip(zone).step_by(3) {
                *member = site.spawn(Role::Node(node), release);
            }
            until("the cluster is healthy", is_healthy).await;
        };
        tokio::join!(load, faults);
        let active = if (2..5).contains(&phase) { 2 } else { 1 };
        until("the builds switch", async || buy(&database, 0).await == Some(active)).await;
        println!(
            "phase {phase}: {} calls after {:.0?}",
            provider.lock().unwrap().calls,
            began.elapsed()
        );
    }

    for charged in (0..count).step_by(100) {
        until("the workers catch up", async || {
            provider.lock().unwrap().receipts.len() > charged
        })
        .await;
    }
    for prefix in ["~plimsoll.actions", "~plimsoll.jobs"] {
        let left = async || database.scan(KeyRange::prefix(prefix.into()), 1).await;
        until("all actions end", async || {
            left().await.is_ok_and(|left| left.is_empty())
        })
        .await;
    }
    check(&database, &provider, &accepted).await;
    for process in workers.iter_mut().chain(&mut members) {
        kill(process).await;
    }
}

async fn check(database: &Plimsoll, provider: &Mutex<Provider>, accepted: &[u64]) {
    let ids = database.rows(ReadMode::Strict, ORDERS, Scan::forward(ORDERS.all(), usize::MAX));
    let results = database.rows(ReadMode::Strict, RESULTS, Scan::forward(RESULTS.all(), usize::MAX));
    let (ids, results) = (ids.await.unwrap(), results.await.unwrap());
    let (provider, mut by_release) = (provider.lock().unwrap(), BTreeMap::<u32, u64>::new());
    assert!(
        provider.keys.keys().eq(accepted),
        "just the committed orders were charged"
    );
    assert_eq!([ids.len(), results.len()], [accepted.len(); 2]);
    for ((order, id), (_, results)) in ids.iter().zip(&results) {
        let key = id.to_string();
        assert_eq!(provider.keys[order], [key.clone()].into(), "the keys of order {order}");
        let [(release, Ok(receipt))] = &results[..] else {
            panic!("order {order} has the results {results:?}");
        };
        assert_eq!(*receipt, provider.receipts[&key]);
        *by_release.entry(*release).or_default() += 1;
    }
    let (count, calls, answered) = (accepted.len(), provider.calls, provider.answered);
    println!("{count} actions: {calls} calls, {answered} receipts sent, results by release {by_release:?}");
    assert_eq!(by_release.len(), 2);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "minutes of real processes"]
async fn each_result_is_committed_once_without_groups() {
    run(3, 1).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "minutes of real processes"]
async fn each_result_is_committed_once_with_groups() {
    run(6, 2).await;
}
