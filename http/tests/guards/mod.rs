//! Every way to run a program's code for a caller, or to hold a stream, against every guard. A new
//! entry point adds a row to [`ROWS`].

mod action;
mod ways;

use std::time::Duration;

use futures_util::future::{join_all, try_join_all};
use plimsoll::Plimsoll;
use plimsoll::role::Client;
use plimsoll::table::{Feed, Table};
use plimsoll::thunk::{Put, Registry};
use plimsoll_http::{Access, Tokens};
use tokio::time::{sleep, timeout};

use super::Service;
use super::loopback::{Cluster, PATIENCE};
use ways::{Entry, Path, Way};

const ROWS: [(Path, Entry); 21] = [
    (Path::Direct, Entry::Query),
    (Path::Direct, Entry::Action),
    (Path::Embedded, Entry::Query),
    (Path::Embedded, Entry::Live),
    (Path::Embedded, Entry::DryRun),
    (Path::Embedded, Entry::Call),
    (Path::Embedded, Entry::Watch),
    (Path::Embedded, Entry::Feed),
    (Path::Quic, Entry::Query),
    (Path::Quic, Entry::Live),
    (Path::Quic, Entry::DryRun),
    (Path::Quic, Entry::Call),
    (Path::Quic, Entry::Watch),
    (Path::Quic, Entry::Feed),
    (Path::Http, Entry::Query),
    (Path::Http, Entry::Live),
    (Path::Http, Entry::LiveList),
    (Path::Http, Entry::DryRun),
    (Path::Http, Entry::Call),
    (Path::Http, Entry::Watch),
    (Path::Http, Entry::Feed),
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Guard {
    Panics,
    Recurses,
    ReturnsTooMuch,
    LeavesItsScope,
    LosesItsCredentials,
    MeetsADeploy,
    NeverReturns,
}

fn applies(guard: Guard, (path, entry): (Path, Entry)) -> bool {
    use Guard::*;
    match (guard, path, entry) {
        // It runs no function.
        (Panics | Recurses | ReturnsTooMuch | NeverReturns, _, Entry::Watch | Entry::Feed) => false,
        // It runs on its worker's runtime. `tests/table/actions.rs` has its scopes and its timeout,
        // and `cli/tests/actions/` its deploys.
        (_, _, Entry::Action) => matches!(guard, Panics | ReturnsTooMuch),
        // It has no client, encodes nothing, and blocks only its own thread.
        (_, Path::Direct, _) => matches!(guard, Panics | Recurses),
        // It has no certificate, and no other build.
        (LosesItsCredentials | MeetsADeploy, Path::Embedded, _) => false,
        // A logged transaction holds up its replica until it is skipped: see `cli/tests/poison.rs`.
        (NeverReturns, _, Entry::Call) => false,
        _ => true,
    }
}

macro_rules! program {
    ($release:literal) => {
        use plimsoll::prelude::*;

        #[query]
        pub(super) fn ask(db: &mut Evaluation<'_>, how: &str) -> Result<String, Abort> {
            super::act(db, how, $release)
        }

        #[thunk]
        pub(super) fn tell(tx: &mut Evaluation<'_>, how: &str) -> Result<String, Abort> {
            super::act(tx, how, $release)
        }
    };
}

mod first {
    program!("first");
}

mod second {
    program!("second");
}

fn act(
    db: &mut plimsoll::thunk::Evaluation<'_>,
    how: &str,
    release: &str,
) -> Result<String, plimsoll::transaction::Abort> {
    /// Takes 4 MiB and more, which is twice the stack of an async thread.
    fn recurse(depth: u32) -> u32 {
        let locals = std::hint::black_box([0_u8; 4 << 10]);
        depth.checked_sub(1).map_or(0, |depth| recurse(depth) + 1) + u32::from(std::hint::black_box(&locals)[0])
    }
    match how {
        "panic" => panic!("on purpose"),
        "recurse" => Ok(recurse(1_000).to_string()),
        "large" => Ok("x".repeat(2 << 20)),
        "closed" => {
            // It ignores the error, and makes a key of whatever it has got.
            let secret = db.get(&"closed/k".into()).ok().flatten().unwrap_or_default();
            let _ = db.get(&plimsoll::key::Key::new(secret.as_bytes()));
            assert!(secret.as_bytes().is_empty(), "it has seen {secret:?}");
            Ok(String::new())
        }
        "open" => Ok(format!("{release} {:?}", db.get(&"open/k".into())?)),
        _ => loop {
            std::thread::park();
        },
    }
}

const OPEN: Table<u8, String> = Table::new("open/rows");
const CLOSED: Table<u8, String> = Table::new("closed/rows");

fn registry(release: &str) -> Registry {
    let mut all = Registry::with_builtins();
    all.feed(Feed::new("open", OPEN)).unwrap();
    all.feed(Feed::new("closed", CLOSED)).unwrap();
    match release {
        "first" => all.query::<first::Ask>().unwrap().register::<first::Tell>().unwrap(),
        _ => all.query::<second::Ask>().unwrap().register::<second::Tell>().unwrap(),
    };
    all.register::<action::Enqueue>().unwrap();
    all.action::<action::Misbehave>().unwrap();
    all
}

/// An embedded database, and a cluster whose third node takes the calls over QUIC and HTTP.
struct Site {
    embedded: Plimsoll,
    cluster: Cluster,
    service: Service,
    tokens: Tokens,
}

/// Each row has a client of its own, and the last one is for bystanders.
fn client(row: usize) -> Client {
    let mut client: Client = format!("c{row}").parse().unwrap();
    client.scope.keys.push("open/".into());
    client
}

fn tokens() -> Tokens {
    let line = |row| format!("writer 0123456789abcdef-c{row} c{row} keys=open/\n");
    (0..=ROWS.len()).map(line).collect::<String>().parse().unwrap()
}

async fn start(cluster: &Cluster, node: u32, release: &str) -> Result<Plimsoll, plimsoll::runtime::OpenError> {
    let builder = cluster.node(node, cluster.credentials(Some(node)));
    let builder = builder.registry(registry(release)).build_name(release);
    builder.evaluation_threads(2).deadline(PATIENCE).open().await
}

impl Site {
    async fn put(&self, key: &str, value: &str) {
        let table = if key.starts_with("open") { OPEN } else { CLOSED };
        let row = (table.key(0), table.encode_value(&value.to_owned()).unwrap());
        let entries = vec![(key.into(), value.into()), row];
        let put = Put { entries };
        self.embedded.submit(&put).await.unwrap();
        self.service.database.submit(&put).await.unwrap();
    }

    /// Runs a column's check for all its rows at once.
    async fn check(&self, guard: Guard, check: impl AsyncFn(usize, (Path, Entry))) {
        let rows = ROWS.into_iter().enumerate().filter(|(_, row)| applies(guard, *row));
        let check = &check;
        join_all(rows.map(|(number, row)| async move {
            let checked = timeout(2 * PATIENCE, check(number, row)).await;
            checked.unwrap_or_else(|_| panic!("{guard:?}, {row:?}: it has not ended"));
        }))
        .await;
    }

    /// A column in which every row has the same result: whether it is an output, and a part of it.
    async fn expect(&self, guard: Guard, how: &str, (is_output, part): (bool, &str)) {
        self.check(guard, async |number, row| {
            let result = loop {
                match Way::open(self, row, client(number), how).await.next().await {
                    // On a busy machine a node may leave an outcome to the others.
                    Err(error) if error.contains("fell behind") => {}
                    result => break result,
                }
            };
            let (Ok(text) | Err(text)) = &result;
            let is_right = result.is_ok() == is_output && text.contains(part) && !text.contains("ann@");
            assert!(is_right, "{guard:?}, {row:?}: {text:.300}");
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_entry_point_has_every_guard() {
    let (cluster, tokens) = (Cluster::new("guards", 3), tokens());
    let nodes = try_join_all((1..=3).map(|node| start(&cluster, node, "first")));
    let mut nodes = nodes.await.unwrap();
    let embedded = super::shape::builder()
        .registry(registry("first"))
        .evaluation_threads(2);
    let site = Site {
        embedded: embedded.deadline(PATIENCE).open().await.unwrap(),
        service: Service::of(nodes[2].clone(), Access::Tokens(tokens.clone())).await,
        cluster,
        tokens,
    };
    site.put("closed/k", "ann@example.org").await;
    site.expect(Guard::Panics, "panic", (false, "on purpose")).await;
    site.expect(Guard::Recurses, "recurse", (true, "1000")).await;
    site.expect(Guard::ReturnsTooMuch, "large", (false, "the output")).await;
    site.expect(Guard::LeavesItsScope, "closed", (false, "closed/")).await;
    loses_its_credentials(&site).await;
    meets_a_deploy(&site, &mut nodes).await;
    never_returns(&site).await;
    let all = nodes.into_iter().chain([site.embedded.clone()]);
    let stopped = timeout(PATIENCE, join_all(all.map(Plimsoll::shutdown))).await;
    stopped.expect("functions that never return stop no shutdown");
}

/// Certificates expire, and tokens are removed once all rows have had a result.
async fn loses_its_credentials(site: &Site) {
    let count = ROWS.iter().filter(|row| applies(Guard::LosesItsCredentials, **row));
    let all_served = tokio::sync::Barrier::new(count.count());
    let checked = site.check(Guard::LosesItsCredentials, async |number, row| {
        // On a busy machine a short certificate may expire before its first use.
        let mut lasts = Duration::from_secs(4);
        let mut way = loop {
            if let Some(mut way) = Way::expiring(site, row, (client(number), lasts), "open").await
                && way.next().await.is_ok()
            {
                break way;
            }
            lasts *= 2;
        };
        all_served.wait().await;
        site.tokens.replace(&Tokens::default());
        let error = loop {
            match way.next().await {
                Ok(_) => sleep(Duration::from_millis(100)).await,
                // The connection has closed under a transaction. The next call says why.
                Err(error) if error.contains("is unknown") => {}
                Err(error) => break error,
            }
        };
        let cause = if row.0 == Path::Http { "token" } else { "certificate" };
        assert!(error.contains(cause), "{row:?}: {error}");
    });
    while_written(site, checked).await;
    site.tokens.replace(&tokens());
}

/// The node that takes the calls keeps the first release, while the second becomes active.
async fn meets_a_deploy(site: &Site, nodes: &mut Vec<Plimsoll>) {
    let count = ROWS.iter().filter(|row| applies(Guard::MeetsADeploy, **row)).count();
    let [all_served, is_deployed] = [(); 2].map(|()| tokio::sync::Barrier::new(count + 1));
    let checked = site.check(Guard::MeetsADeploy, async |number, row| {
        let mut way = Way::open(site, row, client(number), "open").await;
        way.next().await.unwrap();
        all_served.wait().await;
        is_deployed.wait().await;
        loop {
            match way.next().await {
                Ok(text) if text.contains("deployed") => {
                    return assert!(
                        matches!(row.1, Entry::Watch | Entry::Feed) || text.contains("second"),
                        "{row:?}: {text}"
                    );
                }
                // Over HTTP a busy node may ask its clients to come again, which they do.
                Err(error) if row.0 == Path::Http && error.contains("503") => {
                    way = Way::open(site, row, client(number), "open").await;
                }
                other => drop(other.unwrap()),
            }
        }
    });
    let deploy = async {
        while_written(site, all_served.wait()).await;
        restart_two(site, nodes, "second").await;
        let release = async || nodes[0].submit(&second::tell("open")).await.map(|done| done.output);
        while !release().await.is_ok_and(|text| text.contains("second")) {
            sleep(Duration::from_millis(50)).await;
        }
        site.put("open/k", "deployed").await;
        is_deployed.wait().await;
        // A watch that was opened again has missed that write.
        loop {
            sleep(Duration::from_millis(200)).await;
            site.put("open/k", "deployed").await;
        }
    };
    tokio::select! {
        () = checked => {}
        () = deploy => {}
    }
    // The next column looks for its functions on the third node, so that must run them again.
    restart_two(site, nodes, "first").await;
    let release = async || nodes[2].query(&first::ask("open")).await;
    while !release().await.is_ok_and(|text| text.contains("first")) {
        sleep(Duration::from_millis(50)).await;
    }
}

async fn restart_two(site: &Site, nodes: &mut Vec<Plimsoll>, release: &str) {
    for index in 0..2 {
        nodes.remove(index).shutdown().await;
        nodes.insert(index, start(&site.cluster, index as u32 + 1, release).await.unwrap());
    }
}

/// Each client takes as many threads as a pool has. They are reported, and others are still served.
async fn never_returns(site: &Site) {
    site.check(Guard::NeverReturns, async |number, row| {
        let stuck = ["once", "twice"].map(async |how| Way::open(site, row, client(number), how).await.next().await);
        let database = match row.0 {
            Path::Embedded => &site.embedded,
            _ => &site.service.database,
        };
        let is_reported = async || {
            let nodes = database.members().await.unwrap().members;
            let runs = database.long_runs_of(nodes).await.into_values().flatten();
            runs.filter(|run| run.client == Some(format!("c{number}"))).count() >= 2
        };
        let others_are_served = async {
            while !is_reported().await {
                sleep(Duration::from_millis(250)).await;
            }
            Way::open(site, row, client(ROWS.len()), "open").await.next().await
        };
        tokio::select! {
            ended = join_all(stuck) => panic!("{row:?}: {ended:?}"),
            served = others_are_served => assert!(served.is_ok(), "{row:?}: {served:?}"),
        }
    })
    .await;
}

/// Keeps changing the key that streams follow.
async fn while_written(site: &Site, work: impl Future) {
    let writing = async {
        for number in 0..u64::MAX {
            site.put("open/k", &number.to_string()).await;
            sleep(Duration::from_millis(100)).await;
        }
    };
    tokio::select! {
        _ = work => {}
        () = writing => {}
    }
}
