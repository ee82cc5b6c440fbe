//! The processes of an earlier release are upgraded one by one, under the load of an old and a new
//! client. `.ci/long upgrade` builds `programs/rolling.rs` against that release, and runs this.

#[path = "../../shape/ports.rs"]
mod ports;
#[path = "../programs/rolling.rs"]
#[allow(dead_code)]
mod program;

use std::fs::{self, File};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use plimsoll::id::{ClusterId, NodeId};
use plimsoll::net::{Authority, Caller};
use plimsoll::prelude::*;
use plimsoll::time::Hlc;
use plimsoll_core::thunk::Level;
use plimsoll_workload::check::{Checks, Observed, Verdict, Workload};
use plimsoll_workload::history::{Entry, History, MicroOperation, Phase};
use tempfile::TempDir;
use tokio::time::{sleep, timeout};

const NEW: &str = env!("CARGO_BIN_EXE_compat-rolling");

/// How long the clients work after each step. It is longer than the time between two flushes.
const STEP: Duration = Duration::from_secs(7);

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

    async fn handle(&self) -> Plimsoll {
        let mut builder = Plimsoll::remote(program::credentials(&self.directory.path().join("client")));
        for (node, address) in (1..).zip(&self.addresses) {
            builder = builder.node(node, address.parse().unwrap());
        }
        builder.open().await.unwrap()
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

/// Checks that all nodes serve, and that those which report a level report this one.
async fn check_level(db: &Plimsoll, count: u32, expected: u32) {
    let replicas = db.replicas().await;
    assert!(
        replicas.len() == count as usize && replicas.iter().all(|replica| replica.divergence.is_none()),
        "{replicas:#?}"
    );
    let levels = Vec::from_iter(db.code().await.into_values().map(|code| code.level.number()));
    assert!(expected == 2 || levels.len() == replicas.len(), "{levels:?}");
    assert!(
        levels.iter().all(|level| *level == expected),
        "{levels:?}, and not {expected}"
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a build of that release: `.ci/long upgrade`"]
async fn a_cluster_of_level_2_is_upgraded_under_load_without_a_failed_call() {
    upgrade(2, "begin", 3).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a build of that release: `.ci/long upgrade`"]
async fn a_cluster_of_level_3_is_upgraded_under_load_without_a_failed_call() {
    upgrade(3, "begin", 3).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a build of that release: `.ci/long upgrade`"]
async fn a_cluster_of_level_3_with_groups_is_upgraded_under_load_without_a_failed_call() {
    upgrade(3, "begin-groups", 6).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a build of that release: `.ci/long upgrade`"]
async fn a_cluster_of_level_4_is_upgraded_under_load_without_a_failed_call() {
    upgrade(4, "begin", 3).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a build of that release: `.ci/long upgrade`"]
async fn a_cluster_of_level_4_with_groups_is_upgraded_under_load_without_a_failed_call() {
    upgrade(4, "begin-groups", 6).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a build of that release: `.ci/long upgrade`"]
async fn a_cluster_of_level_5_is_upgraded_under_load_without_a_failed_call() {
    upgrade(5, "begin", 3).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a build of that release: `.ci/long upgrade`"]
async fn a_cluster_of_level_5_with_groups_is_upgraded_under_load_without_a_failed_call() {
    upgrade(5, "begin-groups", 6).await;
}

async fn upgrade(level: u32, begin: &str, count: u32) {
    let old = std::env::var(format!("PLIMSOLL_ROLLING_{level}")).expect("the path of that release's program");
    let site = Site::new(count);
    site.start(&old, begin, count).end();
    let mut nodes = Vec::from_iter((1..=count).map(|node| site.start(&old, "node", node)));
    let db = site.handle().await;
    db.get("ready").await.unwrap();
    let mut clients = [site.start(&old, "client", 1), site.start(NEW, "client", 2)];
    sleep(STEP).await;
    check_level(&db, count, level).await;

    // Node 1 is killed with the new release, and goes back once.
    let mut steps = Vec::from_iter((1..count).map(|node| (node, NEW, node % 2 == 0)));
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
        check_level(&db, count, if step < switch { level } else { Level::CURRENT.number() }).await;
    }
    clients.iter_mut().for_each(Process::end);

    let [of_old, of_new] = [1, 2].map(|client| entries(&site.output("client", client)));
    println!(
        "{} calls of the old client, {} of the new one",
        of_old.len() / 2,
        of_new.len() / 2
    );
    assert!(of_old.len() > 200 && of_new.len() > 200);
    let mut history = History {
        entries: [of_old, of_new].concat(),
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
    let is_back = async {
        while db.replicas().await.len() < count as usize {
            sleep(Duration::from_millis(100)).await;
        }
    };
    timeout(STEP * 4, is_back).await.unwrap();
}
