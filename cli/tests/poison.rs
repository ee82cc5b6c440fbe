//! A thunk that ends every process which evaluates it, in a cluster of three: the nodes are started
//! again, stand still before its transaction, say so, and skip it by themselves.
//!
//! The nodes are this program, started again: `a_node` is what they do.

#![allow(clippy::unwrap_used, reason = "a helper of tests fails the test that calls it")]

use std::env;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use crate::support::{Cluster, PATIENCE};
use plimsoll::Plimsoll;
use plimsoll::net::{Credentials, CredentialsFiles};
use plimsoll::thunk::{Evaluation, Put, Thunk};
use plimsoll::transaction::{Abort, Footprint};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep, timeout};

/// Which node a process is, and where the others are: `1=127.0.0.1:7401,2=...`.
const NODE: &str = "POISONED_NODE";
const PEERS: &str = "POISONED_PEERS";
const FOLDER: &str = "POISONED_FOLDER";

#[derive(Serialize, Deserialize)]
struct Exit;

impl Thunk for Exit {
    const NAME: &'static str = "exit";
    const VERSION: u32 = 1;
    type Output = ();

    fn footprint(&self) -> Footprint {
        Footprint::new()
    }

    fn evaluate(&self, _: &mut Evaluation<'_>) -> Result<(), Abort> {
        std::process::exit(7)
    }
}

fn credentials(folder: &Path) -> Credentials {
    Credentials::read(&CredentialsFiles {
        certificate: folder.join("certificate.pem"),
        key: folder.join("key.pem"),
        authority: folder.join("authority.pem"),
    })
    .unwrap()
}

/// One node, until something ends it. Where no process was told to be one it does nothing.
#[tokio::test(flavor = "multi_thread")]
async fn a_node() {
    let (Ok(own), Ok(peers), Ok(folder)) = (env::var(NODE), env::var(PEERS), env::var(FOLDER)) else {
        return;
    };
    let folder = Path::new(&folder);
    let mut node = Plimsoll::node(credentials(&folder.join(format!("credentials/node-{own}"))))
        .folder(folder.join(format!("data-{own}")))
        .thunk::<Exit>();
    for peer in peers.split(',') {
        let (number, address) = peer.split_once('=').unwrap();
        node = match number == own {
            true => node.listen(address.parse().unwrap()),
            false => node.peer(number.parse().unwrap(), address.parse().unwrap()),
        };
    }
    node.open().await.unwrap().stopped().await;
}

/// Processes that are started again as often as they end, as a supervisor does.
struct Supervised {
    nodes: Vec<(u32, Child)>,
    peers: String,
    folder: String,
    starts: usize,
}

impl Supervised {
    fn start(cluster: &Cluster) -> Self {
        let peers: Vec<String> = (1..=3)
            .map(|node| format!("{node}={}", cluster.address(node)))
            .collect();
        let mut supervised = Self {
            nodes: Vec::new(),
            peers: peers.join(","),
            folder: cluster.folder().to_str().unwrap().to_owned(),
            starts: 0,
        };
        supervised.nodes = (1..=3).map(|node| (node, supervised.spawn(node))).collect();
        supervised
    }

    fn spawn(&self, node: u32) -> Child {
        let mut command = Command::new(env::current_exe().unwrap());
        command.args(["--exact", "poison::a_node"]).stdin(Stdio::null());
        command.stdout(Stdio::null()).stderr(Stdio::null());
        command.env(NODE, node.to_string()).env(PEERS, &self.peers);
        command.env(FOLDER, &self.folder).spawn().unwrap()
    }

    fn restart_ended(&mut self, which: &[u32]) {
        for place in 0..self.nodes.len() {
            let (node, child) = &mut self.nodes[place];
            if which.contains(node) && child.try_wait().unwrap().is_some() {
                let node = *node;
                self.nodes[place].1 = self.spawn(node);
                self.starts += 1;
            }
        }
    }
}

impl Drop for Supervised {
    fn drop(&mut self) {
        for (_, child) in &mut self.nodes {
            // One that has ended needs no kill.
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_gets_over_a_thunk_that_ends_every_node() {
    let cluster = Cluster::new(3);
    Plimsoll::begin((1..=3).map(|node| (node, cluster.folder().join(format!("data-{node}"))))).unwrap();
    let mut nodes = Supervised::start(&cluster);
    let all = [1, 2, 3];
    // A handle does not wait for nodes that have yet to listen.
    let started = Instant::now();
    while !cluster.ask(&all, &["put", "up", "yes"]).await.status.success() {
        assert!(started.elapsed() < 4 * PATIENCE, "the nodes do not start");
        sleep(Duration::from_millis(100)).await;
    }
    let mut client = Plimsoll::remote(credentials(&cluster.credentials("client"))).thunk::<Exit>();
    for node in all {
        client = client.node(node, cluster.address(node).parse().unwrap());
    }
    let client = client.deadline(PATIENCE).open().await.unwrap();
    let put = |key: &str| Put {
        entries: vec![(key.into(), "value".into())],
    };
    client.submit(&put("before")).await.unwrap();
    let submitted = timeout(Duration::from_secs(2), client.submit(&Exit)).await;
    assert!(!matches!(submitted, Ok(Ok(_))), "nobody can have evaluated it");

    let since = Instant::now();
    let place = loop {
        // The last node stays down, so that the others wait for it however slow this test is.
        nodes.restart_ended(&[1, 2]);
        let status = cluster.ask(&all, &["status", "--json"]).await;
        let status: serde_json::Value = serde_json::from_slice(&status.stdout).unwrap_or_default();
        let mut members = status["nodes"].as_array().into_iter().flatten();
        if let Some(stopped) = members
            .find(|node| node["state"] == "blocked")
            .and_then(|node| node["reason"].as_str())
        {
            let (_, command) = stopped.split_once("`plimsoll skip ").unwrap();
            break command.split('`').next().unwrap().to_owned();
        }
        assert!(since.elapsed() < 4 * PATIENCE, "{status}");
        sleep(Duration::from_millis(100)).await;
    };
    while !matches!(
        timeout(Duration::from_millis(500), client.submit(&put("after"))).await,
        Ok(Ok(_))
    ) {
        nodes.restart_ended(&all);
        assert!(nodes.starts <= 9, "three ends of each node are enough");
        assert!(since.elapsed() < 8 * PATIENCE, "the transaction is not skipped");
        sleep(Duration::from_millis(100)).await;
    }
    // An operator who comes too late is told that it is done.
    cluster.asked(&all, &["skip", &place]).await;
    assert!(client.get("before").await.unwrap().is_some());
}
