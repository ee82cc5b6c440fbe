//! What callers who ask for too much cost an honest one: `cargo bench --bench hostile`. Three nodes
//! over QUIC on loopback, each a process with a folder of its own; the honest client and the others
//! are in this one.
//!
//! The honest client puts a key and reads it strictly, every 20 ms. In each round others do one
//! thing as fast as they can. Printed are how long the honest client waited for both together, how
//! often it got an error, and the most memory that any node had resident. What a node has taken it
//! seldom gives back to the system, so a round shows at least what the rounds before it left. All
//! processes share the machine: more cores give shorter times.
//!
//! With `-- --short` it is a test of half a minute: a few short rounds, and it fails if a node has
//! ended, held more than [`RESIDENT_MAX`], or the honest client got an error. How long that client
//! waited is not judged, as the machine may have other work.

#![expect(clippy::disallowed_methods, reason = "a bench measures time")]

use std::env;
use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::net::{SocketAddr, UdpSocket};
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use plimsoll::Plimsoll;
use plimsoll::id::{ClusterId, NodeId};
use plimsoll::internal::{ClientConnection, Endpoint};
use plimsoll::key::{Key, KeyRange, Value};
use plimsoll::limits::FOOTPRINT_KEYS_MAX;
use plimsoll::net::{Address, Authority, Bounds, Caller, Credentials, CredentialsFiles, Issued};
use plimsoll::query::{Query, ReadMode, Scan};
use plimsoll::thunk::{Merge, Operator, Put};
use plimsoll_core::codec;
use tokio::runtime::{Builder, Runtime};
use tokio::task::JoinSet;
use tokio::time::{interval, sleep, timeout};

/// Which node a process is, if it is one.
const NODE: &str = "PLIMSOLL_HOSTILE_NODE";

/// Where the files of all nodes are, and the addresses.
const PLACE: &str = "PLIMSOLL_HOSTILE_PLACE";

const NODES: u32 = 3;
const ROUND: Duration = Duration::from_secs(5);
const SHORT_ROUND: Duration = Duration::from_secs(3);
/// What a node may hold in memory beside these callers.
const RESIDENT_MAX: u64 = 1 << 30;
const HONEST_EVERY: Duration = Duration::from_millis(20);
const ROWS: u32 = 100_000;
const LARGE_BYTES: usize = 1_000_000;

/// What the others were answered in a round, and how often with an error.
static ANSWERS: AtomicUsize = AtomicUsize::new(0);
static ERRORS: AtomicUsize = AtomicUsize::new(0);

fn count(is_ok: bool) {
    let counter = if is_ok { &ANSWERS } else { &ERRORS };
    counter.fetch_add(1, Ordering::Relaxed);
}

type Doing = Pin<Box<dyn Future<Output = ()> + Send>>;

/// What others do in a round, so many of them at a time, each over and over.
struct Attack {
    name: &'static str,
    callers: usize,
    /// Whether it is among the short rounds.
    is_short: bool,
    act: fn(Arc<Site>, Plimsoll) -> Doing,
}

const ATTACKS: [Attack; 10] = [
    Attack {
        name: "nobody else",
        callers: 0,
        is_short: false,
        act: |_, _| Box::pin(async {}),
    },
    Attack {
        name: "2,000 full scans in one request",
        callers: 4,
        is_short: true,
        act: |_, database| {
            Box::pin(async move {
                let (keys, all) = (Vec::new(), Scan::forward(rows(), usize::MAX));
                let ranges = vec![all; 2_000];
                let _ = timeout(ROUND / 5, database.read(ReadMode::Snapshot, Query { keys, ranges })).await;
            })
        },
    },
    Attack {
        name: "300 slow readers of large answers",
        callers: 1,
        is_short: false,
        act: |site, _| Box::pin(async move { site.read_slowly().await }),
    },
    Attack {
        name: "10,000 keys of 1 MB in one request",
        callers: 8,
        is_short: true,
        act: |_, database| {
            Box::pin(async move {
                let keys = Query::keys(vec![Key::from("large"); 10_000]);
                let _ = timeout(ROUND / 5, database.read(ReadMode::Snapshot, keys)).await;
            })
        },
    },
    Attack {
        name: "dry runs of the greatest price",
        callers: 8,
        is_short: false,
        act: |_, database| Box::pin(async move { count(database.dry_run(&unions()).await.is_ok()) }),
    },
    Attack {
        name: "merges of the greatest price",
        callers: 8,
        is_short: true,
        act: |_, database| Box::pin(async move { count(database.submit(&unions()).await.is_ok()) }),
    },
    Attack {
        name: "sums under 10,000 keys at a time",
        callers: 8,
        is_short: false,
        act: |_, database| Box::pin(async move { count(database.submit(&sums()).await.is_ok()) }),
    },
    Attack {
        name: "1,000 idle connections",
        callers: 1,
        is_short: false,
        act: |site, _| Box::pin(async move { site.idle().await }),
    },
    Attack {
        name: "a flood of small requests",
        callers: 256,
        is_short: true,
        act: |_, database| Box::pin(async move { count(database.get("a").await.is_ok()) }),
    },
    Attack {
        name: "a flood of puts of 900 KB",
        callers: 16,
        is_short: true,
        act: |_, database| {
            Box::pin(async move {
                let entries = vec![("flood".into(), Value::new(vec![1; 900_000]))];
                count(database.submit(&Put { entries }).await.is_ok());
            })
        },
    },
];

fn rows() -> KeyRange {
    KeyRange::prefix("row/".into())
}

/// Unions with large sets, as many as one transaction may pay for.
fn unions() -> Merge {
    let one = codec::encode_value(&vec![b"x".to_vec()]).expect("it is small");
    let operands = ["set", "smaller set"].map(|key| (key.into(), Operator::Union, one.clone()));
    Merge {
        operands: operands.into(),
    }
}

/// A sum under each key that one transaction may name.
fn sums() -> Merge {
    let one = Operator::of_number(1);
    let keys = (0..FOOTPRINT_KEYS_MAX).map(|number| Key::from(format!("sum/{number:05}").as_str()));
    Merge {
        operands: keys.map(|key| (key, Operator::Add, one.clone())).collect(),
    }
}

/// A set of so many elements, with four bytes for each.
fn set(elements: u32) -> Value {
    let elements = (0..elements).map(|number| number.to_be_bytes()[1..].to_vec());
    codec::encode_value(&elements.collect::<Vec<_>>()).expect("it is below the bound")
}

/// Where the nodes are, and who may speak to them.
struct Site {
    folder: PathBuf,
    addresses: Vec<SocketAddr>,
}

impl Site {
    fn new() -> Self {
        let folder = env::temp_dir().join(format!("plimsoll-hostile-{}", std::process::id()));
        fs::create_dir_all(&folder).expect("a folder for temporary files");
        let sockets: Vec<_> = (0..NODES)
            .map(|_| UdpSocket::bind("127.0.0.1:0").expect("loopback has a free port"))
            .collect();
        let addresses = sockets.iter().map(|socket| socket.local_addr().expect("it is bound"));
        let site = Self {
            addresses: addresses.collect(),
            folder,
        };
        let authority = Authority::new(ClusterId::new(7), None).expect("entropy");
        site.write("authority.pem", authority.certificate());
        for node in 1..=NODES {
            site.keep(
                &node.to_string(),
                &authority.node(NodeId::new(node), None).expect("entropy"),
            );
        }
        for name in ["honest", "hostile"] {
            let client = Caller::Writer(name.parse().expect("a name"));
            site.keep(name, &authority.issue(&client, None).expect("entropy"));
        }
        let addresses: Vec<_> = site.addresses.iter().map(ToString::to_string).collect();
        site.write("addresses", &addresses.join("\n"));
        Plimsoll::begin((1..=NODES).map(|node| (node, site.folder_of(node)))).expect("the folders are new");
        site
    }

    /// That of the process which has started this one.
    fn found(folder: &Path) -> Self {
        let addresses = fs::read_to_string(folder.join("addresses")).expect("it was written");
        Self {
            folder: folder.to_owned(),
            addresses: addresses
                .lines()
                .map(|line| line.parse().expect("an address"))
                .collect(),
        }
    }

    /// For this user alone: a private key that others can read is refused.
    fn write(&self, name: &str, text: &str) {
        let mut options = File::options();
        options.write(true).create_new(true);
        #[cfg(unix)]
        std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
        let mut file = options.open(self.folder.join(name)).expect("the folder is new");
        file.write_all(text.as_bytes()).expect("there is room");
    }

    fn keep(&self, name: &str, issued: &Issued) {
        self.write(&format!("{name}.pem"), &issued.certificate);
        self.write(&format!("{name}.key"), &issued.key);
    }

    fn credentials(&self, name: &str) -> Credentials {
        let files = CredentialsFiles {
            certificate: self.folder.join(format!("{name}.pem")),
            key: self.folder.join(format!("{name}.key")),
            authority: self.folder.join("authority.pem"),
        };
        Credentials::read(&files).expect("they were written")
    }

    fn folder_of(&self, node: u32) -> PathBuf {
        self.folder.join(format!("node-{node}"))
    }

    fn address(&self, node: u32) -> Address {
        Address::Socket(self.addresses[node as usize - 1])
    }

    async fn open(&self, node: u32) -> Plimsoll {
        let builder = Plimsoll::node(self.credentials(&node.to_string()))
            .folder(self.folder_of(node))
            .listen(self.addresses[node as usize - 1]);
        let peers = (1..=NODES).filter(|peer| *peer != node);
        let builder = peers.fold(builder, |builder, peer| builder.peer(peer, self.address(peer)));
        builder.open().await.expect("it opens")
    }

    async fn client(&self, name: &str) -> Plimsoll {
        let builder = Plimsoll::remote(self.credentials(name));
        let builder = (1..=NODES).fold(builder, |builder, node| builder.node(node, self.address(node)));
        builder.open().await.expect("it opens")
    }

    /// Begins 300 scans of large values over one connection, whose thread is busy with something
    /// else nearly all the time.
    async fn read_slowly(self: Arc<Self>) {
        let reading = move || {
            runtime(1).block_on(async {
                let database = self.client("hostile").await;
                let Ok(snapshot) = database.snapshot(ReadMode::Snapshot).await else {
                    return;
                };
                let mut scans = JoinSet::new();
                for _ in 0..300 {
                    let query = Query::keys(vec![Key::from("large"); 100]);
                    let snapshot = snapshot.clone();
                    scans.spawn(async move { drop(snapshot.read(query).await) });
                }
                scans.spawn(async {
                    loop {
                        std::thread::sleep(Duration::from_millis(50));
                        tokio::task::yield_now().await;
                    }
                });
                sleep(ROUND).await;
            });
        };
        tokio::task::spawn_blocking(reading).await.expect("no panic");
    }

    /// Holds 1,000 connections and says nothing.
    async fn idle(self: Arc<Self>) {
        let anywhere = "127.0.0.1:0".parse().expect("an address");
        let endpoint = Endpoint::open(anywhere, &self.credentials("hostile"), Bounds::default()).expect("a free port");
        let mut connections = Vec::new();
        for _ in 0..1_000 {
            connections.push(ClientConnection::open(&endpoint, NodeId::new(1), self.addresses[0]).await);
        }
        sleep(ROUND).await;
    }
}

fn runtime(threads: usize) -> Runtime {
    let runtime = Builder::new_multi_thread().worker_threads(threads).enable_all().build();
    runtime.expect("the machine has room for threads")
}

/// A node, in a process of its own.
struct Node(Child);

impl Node {
    fn start(site: &Site, node: u32) -> Self {
        let mut command = Command::new(env::current_exe().expect("it runs"));
        command
            .env(NODE, node.to_string())
            .env(PLACE, &site.folder)
            .stdin(Stdio::piped());
        Self(command.spawn().expect("the machine has room for a process"))
    }

    /// Bytes that it has resident; none where the system does not tell, or the process has ended.
    fn resident(&self) -> Option<u64> {
        let status = fs::read_to_string(format!("/proc/{}/status", self.0.id())).ok()?;
        let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"))?;
        line.split_whitespace().next()?.parse::<u64>().ok().map(|kib| kib << 10)
    }
}

impl Node {
    fn has_ended(&mut self) -> bool {
        !matches!(self.0.try_wait(), Ok(None))
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// How long the honest client waited, ascending, and how often for nothing.
async fn honest(database: Plimsoll, lasts: Duration) -> (Vec<Duration>, usize) {
    let (mut waits, mut errors, begun) = (Vec::new(), 0, Instant::now());
    let mut ticks = interval(HONEST_EVERY);
    while begun.elapsed() < lasts {
        ticks.tick().await;
        let since = Instant::now();
        let entries = vec![("honest".into(), "value".into())];
        let is_put = database.submit(&Put { entries }).await.is_ok();
        let is_read = database.get("honest").await.is_ok();
        errors += usize::from(!is_put || !is_read);
        waits.push(since.elapsed());
    }
    waits.sort();
    (waits, errors)
}

/// *Gives* how often the honest client got an error, and the most bytes that a node had resident.
async fn round(
    site: &Arc<Site>,
    nodes: &[Node],
    clients: &[Plimsoll; 2],
    (attack, lasts): (&Attack, Duration),
) -> (usize, u64) {
    let mut others = JoinSet::new();
    let [honest_one, database] = clients;
    for _ in 0..attack.callers {
        let (site, database, act) = (Arc::clone(site), database.clone(), attack.act);
        others.spawn(async move {
            loop {
                act(Arc::clone(&site), database.clone()).await;
            }
        });
    }
    let measured = tokio::spawn(honest(honest_one.clone(), lasts));
    let mut most = 0;
    while !measured.is_finished() {
        most = most.max(nodes.iter().filter_map(Node::resident).max().unwrap_or_default());
        sleep(Duration::from_millis(50)).await;
    }
    let (waits, errors) = measured.await.expect("no panic");
    others.shutdown().await;
    // What the others have left is worked off before the next round.
    while timeout(HONEST_EVERY, database.get("a")).await.is_err() {}
    let at = |share: usize| waits[(waits.len() - 1) * share / 100].as_secs_f64() * 1e3;
    println!(
        "{:<36} {:>5} {:>6} {:>9.1} {:>9.1} {:>9.1} {:>8} {:>7} {:>6}",
        attack.name,
        waits.len(),
        errors,
        at(50),
        at(99),
        at(100),
        most >> 20,
        ANSWERS.swap(0, Ordering::Relaxed),
        ERRORS.swap(0, Ordering::Relaxed)
    );
    (errors, most)
}

async fn load(database: &Plimsoll) {
    let numbers: Vec<u32> = (0..ROWS).collect();
    for part in numbers.chunks(5_000) {
        let row = |number: &u32| {
            (
                Key::from(format!("row/{number:06}").as_str()),
                Value::new(vec![b'r'; 50]),
            )
        };
        let entries = part.iter().map(row).collect();
        database.submit(&Put { entries }).await.expect("a majority is there");
    }
    for entry in [
        ("set", set(240_000)),
        ("smaller set", set(170_000)),
        ("large", Value::new(vec![7; LARGE_BYTES])),
        ("a", "1".into()),
    ] {
        let entries = vec![(entry.0.into(), entry.1)];
        database.submit(&Put { entries }).await.expect("a majority is there");
    }
}

fn main() {
    if let (Ok(node), Ok(place)) = (env::var(NODE), env::var(PLACE)) {
        let site = Site::found(Path::new(&place));
        let runtime = runtime(2);
        let _open = runtime.block_on(site.open(node.parse().expect("a number")));
        // It ends with the process that has started it.
        let _ = io::stdin().read(&mut [0]);
        return;
    }
    let is_short = env::args().any(|argument| argument == "--short");
    let chosen = env::args().skip(1).find(|argument| !argument.starts_with('-'));
    let site = Arc::new(Site::new());
    let mut nodes: Vec<Node> = (1..=NODES).map(|node| Node::start(&site, node)).collect();
    let (errors, most) = runtime(2).block_on(async {
        let clients = [site.client("honest").await, site.client("hostile").await];
        load(&clients[0]).await;
        println!(
            "{:<36} calls errors  p50 (ms)  p99 (ms)  max (ms)  RSS MiB  theirs errors",
            "beside the honest client"
        );
        let lasts = if is_short { SHORT_ROUND } else { ROUND };
        let (mut all_errors, mut most) = (0, 0);
        for attack in &ATTACKS {
            let is_chosen = chosen
                .as_ref()
                .is_none_or(|chosen| attack.name.contains(chosen.as_str()));
            if is_chosen && (attack.is_short || !is_short) {
                let (errors, resident) = round(&site, &nodes, &clients, (attack, lasts)).await;
                (all_errors, most) = (all_errors + errors, most.max(resident));
            }
        }
        (all_errors, most)
    });
    let ended = nodes
        .iter_mut()
        .map(Node::has_ended)
        .filter(|has_ended| *has_ended)
        .count();
    drop(nodes);
    let _ = fs::remove_dir_all(&site.folder);
    if is_short {
        assert!(ended == 0, "{ended} nodes have ended");
        assert!(errors == 0, "the honest client got {errors} errors");
        assert!(most <= RESIDENT_MAX, "a node had {} MiB resident", most >> 20);
    }
}
