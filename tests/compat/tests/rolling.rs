//! Upgrades of real processes under load. `.ci/long upgrade` builds the programs against the last
//! two releases, and runs this.

#[path = "../../shape/ports.rs"]
mod ports;
#[path = "../programs/rolling.rs"]
#[allow(dead_code)]
mod program;

use std::fs::{self, File};
use std::ops::RangeInclusive;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use plimsoll::id::{ClusterId, NodeId};
use plimsoll::net::{Authority, Caller};
use plimsoll::prelude::*;
use plimsoll::thunk::Put;
use plimsoll::time::Hlc;
use plimsoll_core::thunk::Level;
use plimsoll_workload::check::{Checks, Observed, Verdict, Workload};
use plimsoll_workload::history::{Entry, History, MicroOperation, Phase};
use tempfile::TempDir;
use tokio::time::{sleep, timeout};

use crate::support::run;

const NEW: &str = env!("CARGO_BIN_EXE_compat-rolling");
/// The level of the last release.
const LAST_LEVEL: u32 = 6;

/// How long the clients work after each step. It is longer than the time between two flushes.
const STEP: Duration = Duration::from_secs(7);
const TIMEOUT: Duration = Duration::from_secs(180);

/// The program of a release, whose path is in this variable.
fn released(variable: &str) -> String {
    std::env::var(variable).unwrap_or_else(|_| panic!("`.ci/long upgrade` sets {variable}"))
}

/// Waits until the condition holds.
async fn until(what: &str, condition: impl AsyncFn() -> bool) {
    let holds = async {
        while !condition().await {
            sleep(Duration::from_millis(200)).await;
        }
    };
    let waited = timeout(TIMEOUT, holds).await;
    waited.unwrap_or_else(|_| panic!("timed out waiting until {what}"));
}

/// A process that is killed when it is dropped.
struct Process(Child);

impl Process {
    fn end(&mut self) {
        drop(self.0.stdin.take());
        assert!(self.0.wait().unwrap().success());
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}

struct Site {
    directory: TempDir,
    addresses: Vec<String>,
}

impl Site {
    fn new(count: u32) -> Self {
        let (directory, authority) = (
            tempfile::tempdir().unwrap(),
            Authority::new(ClusterId::new(7), None).unwrap(),
        );
        let nodes = (1..=count).map(|node| (format!("node-{node}"), Caller::Node(NodeId::new(node))));
        for (name, caller) in nodes.chain([("client".to_owned(), Caller::Admin("ann".parse().unwrap()))]) {
            let (folder, issued) = (directory.path().join(name), authority.issue(&caller, None).unwrap());
            fs::create_dir(&folder).unwrap();
            fs::write(folder.join("certificate.pem"), issued.certificate).unwrap();
            fs::write(folder.join("key.pem"), issued.key).unwrap();
            fs::set_permissions(folder.join("key.pem"), fs::Permissions::from_mode(0o600)).unwrap();
            fs::write(folder.join("authority.pem"), authority.certificate()).unwrap();
        }
        let addresses = (0..count).map(|_| ports::reserve().to_string()).collect();
        Self { directory, addresses }
    }

    fn output(&self, task: &str, number: u32) -> PathBuf {
        self.directory.path().join(format!("{task}-{number}.txt"))
    }

    fn start(&self, program: &str, task: &str, number: u32) -> Process {
        let mut command = Command::new(program);
        command
            .arg(task)
            .arg(self.directory.path())
            .arg(number.to_string())
            .args(&self.addresses);
        let output = File::create(self.output(task, number)).unwrap();
        Process(command.stdin(Stdio::piped()).stdout(output).spawn().unwrap())
    }

    /// A client of these nodes, as soon as one of them listens.
    async fn handle(&self, nodes: RangeInclusive<u32>) -> Plimsoll {
        let began = Instant::now();
        loop {
            let mut builder = Plimsoll::remote(program::credentials(&self.directory.path().join("client")));
            for node in nodes.clone() {
                builder = builder.node(node, self.addresses[node as usize - 1].parse().unwrap());
            }
            match builder.deadline(TIMEOUT).open().await {
                Ok(db) => return db,
                Err(error) => assert!(began.elapsed() < TIMEOUT, "{error}"),
            }
            sleep(Duration::from_millis(200)).await;
        }
    }
}

/// What a client has printed. Panics if a call has failed.
fn entries(output: &Path) -> Vec<Entry> {
    let entry = |line: &str| {
        assert!(!line.contains("failed"), "{line}");
        let numbers: Vec<u64> = line.split(' ').filter_map(|word| word.parse().ok()).collect();
        let (&[time_us, process, read, key, element], end) = numbers.split_first_chunk().unwrap();
        let end = end.split_first_chunk();
        let elements = end.map(|(_, seen)| seen.to_vec());
        Entry {
            process,
            time_us,
            phase: if end.is_some() { Phase::Ok } else { Phase::Invoke },
            function: "txn",
            value: vec![
                MicroOperation::ReadList { key: read, elements },
                MicroOperation::Append { key, element },
            ],
            id: Some(TransactionId::from_u128(element.into())),
            timestamp: end.map(|(&[hlc, node], _)| Timestamp {
                hlc: Hlc::from_bits(hlc),
                node: NodeId::new(node as u32),
            }),
            error: None,
            region: 0,
        }
    };
    fs::read_to_string(output).unwrap().lines().map(entry).collect()
}

/// Waits until all nodes are at this level, and checks that none has diverged.
async fn check_level(db: &Plimsoll, count: u32, level: u32) {
    let began = Instant::now();
    loop {
        let code = db.code().await;
        let levels = Vec::from_iter(code.iter().map(|(node, code)| (*node, code.level.number())));
        if levels.len() == count as usize && levels.iter().all(|(_, own)| *own == level) {
            break;
        }
        assert!(began.elapsed() < TIMEOUT, "not all are at level {level}: {levels:?}");
        sleep(Duration::from_millis(500)).await;
    }
    let replicas = db.replicas().await;
    assert!(
        replicas.len() == count as usize && replicas.iter().all(|replica| replica.divergence.is_none()),
        "{replicas:#?}"
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs builds of the releases: `.ci/long upgrade`"]
async fn a_cluster_of_the_last_release_is_upgraded_under_load_without_a_failed_call() {
    upgrade("begin", 3).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs builds of the releases: `.ci/long upgrade`"]
async fn a_cluster_of_the_last_release_with_groups_is_upgraded_under_load_without_a_failed_call() {
    upgrade("begin-groups", 6).await;
}

#[test]
#[ignore = "needs builds of the releases: `.ci/long upgrade`"]
fn a_killed_cluster_of_an_earlier_release_starts_and_keeps_every_acknowledged_call() {
    for shape in ["plain", "groups"] {
        let directory = tempfile::tempdir().unwrap();
        let mut write = Command::new(released("EARLIER_CRASHED"));
        run(write.arg("write").arg(directory.path()).arg(shape));
        // The machine has not restarted, so the nodes must do without a stand-in.
        fs::remove_file(directory.path().join("build")).unwrap();
        let mut check = Command::new(env!("CARGO_BIN_EXE_compat-crashed"));
        assert!(check.arg("check").arg(directory.path()).status().unwrap().success());
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs builds of the releases: `.ci/long upgrade`"]
async fn a_node_of_an_earlier_release_is_refused_beside_new_ones_until_it_is_upgraded() {
    let (old, site) = (released("EARLIER_ROLLING"), Site::new(3));
    site.start(&old, "begin", 3).end();
    let mut nodes = Vec::from_iter((1..=3).map(|node| site.start(&old, "node", node)));
    site.handle(1..=3).await.get("ready").await.unwrap();
    let mut client = site.start(&old, "client", 1);
    let has_calls = async || {
        fs::read_to_string(site.output("client", 1))
            .unwrap()
            .matches(" ok ")
            .count()
            > 50
    };
    until("the old nodes serve", has_calls).await;
    client.end();

    for node in [1, 2] {
        nodes[node as usize - 1].end();
        nodes[node as usize - 1] = site.start(NEW, "node", node);
    }
    let advice = || {
        let log = fs::read_to_string(site.output("node", 1)).unwrap();
        let is_advice = |line: &&str| line.contains("peer=n3") && line.contains("start it with this release");
        log.lines().find(is_advice).map(String::from)
    };
    until("node 1 says what to do about node 3", async || advice().is_some()).await;
    println!("{}", advice().unwrap());

    // The new nodes serve, and the old one learns nothing of that.
    let db = site.handle(1..=3).await;
    let entries = vec![("beside".into(), "an old node".into())];
    let written = db.submit(&Put { entries }).await.unwrap().timestamp;
    sleep(STEP).await;
    let replicas = db.replicas().await;
    let of_old = replicas.iter().find(|replica| replica.node == NodeId::new(3)).unwrap();
    assert!(of_old.evaluated < written.hlc, "{of_old:?}");

    nodes[2].end();
    nodes[2] = site.start(NEW, "node", 3);
    check_level(&db, 3, Level::CURRENT.number()).await;
    let read = site.handle(3..=3).await.get("beside").await.unwrap();
    assert_eq!(read, Some("an old node".into()));
}

async fn upgrade(begin: &str, count: u32) {
    let old = released("LAST_ROLLING");
    let site = Site::new(count);
    site.start(&old, begin, count).end();
    let mut nodes = Vec::from_iter((1..=count).map(|node| site.start(&old, "node", node)));
    let db = site.handle(1..=count).await;
    db.get("ready").await.unwrap();
    let mut clients = vec![site.start(&old, "client", 1), site.start(NEW, "client", 2)];
    sleep(STEP).await;
    check_level(&db, count, LAST_LEVEL).await;

    // Zone by zone, since calls stop while neither build has a member in every group.
    let order = [1, 4, 2, 5, 3].into_iter().filter(|node| *node < count);
    let mut steps = Vec::from_iter(order.map(|node| (node, NEW, node % 2 == 0)));
    // Node 1 is killed with the new release, and goes back once.
    steps.extend([(1, &*old, true), (1, NEW, false)]);
    let switch = steps.len();
    steps.extend([(count, NEW, false), (2, NEW, true)]);
    for (step, (node, program, is_killed)) in steps.into_iter().enumerate() {
        let process = &mut nodes[node as usize - 1];
        if is_killed {
            process.0.kill().and_then(|()| process.0.wait()).unwrap();
        } else {
            process.end();
        }
        *process = site.start(program, "node", node);
        sleep(STEP).await;
        println!("step {step}");
        check_level(
            &db,
            count,
            if step < switch {
                LAST_LEVEL
            } else {
                Level::CURRENT.number()
            },
        )
        .await;
    }
    // An old client also works if it connects only after the rise.
    clients.push(site.start(&old, "client", 3));
    sleep(STEP).await;
    clients.iter_mut().for_each(Process::end);

    let of_clients = [1, 2, 3].map(|client| entries(&site.output("client", client)));
    let [of_old, of_new, of_late] = of_clients.each_ref().map(|entries| entries.len() / 2);
    println!("{of_old} calls of the old client, {of_new} of the new one, {of_late} of the late old one");
    assert!(of_old > 100 && of_new > 100 && of_late > 0);
    let mut history = History {
        entries: of_clients.concat(),
    };
    history.entries.sort_by_key(|entry| entry.time_us);
    let verdicts = Checks::new(Workload::ListAppend).run(&Observed::history(&history));
    println!("{verdicts:?}");
    assert!(verdicts.iter().all(|(_, verdict)| matches!(verdict, Verdict::Pass)));

    let lists = db
        .rows(
            ReadMode::Strict,
            program::LISTS,
            Scan::forward(program::LISTS.all(), 10_000),
        )
        .await
        .unwrap();
    let index = db
        .rows(
            ReadMode::Strict,
            program::BY_LENGTH,
            Scan::forward(program::BY_LENGTH.all(), 10_000),
        )
        .await;
    let mut expected: Vec<_> = lists
        .iter()
        .map(|(key, list)| ((list.len() as u64, *key), ()))
        .collect();
    expected.sort();
    assert_eq!(index.unwrap(), expected);
    let is_indexed = |entry: &&Entry| matches!(entry.value[1], MicroOperation::Append { key, .. } if key % 2 == 0);
    let appended = history.entries.iter().filter(is_indexed).count() / 2;
    assert_eq!(lists.iter().map(|(_, list)| list.len()).sum::<usize>(), appended);

    // After the switch the old release refuses the data directory, and the new one still opens it.
    nodes[0].end();
    assert!(!site.start(&old, "node", 1).0.wait().unwrap().success());
    nodes[0] = site.start(NEW, "node", 1);
    check_level(&db, count, Level::CURRENT.number()).await;
}
