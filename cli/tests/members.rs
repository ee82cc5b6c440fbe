//! `member add` of a node that starts late or does not catch up: what it says meanwhile, and when it ends.

#![allow(clippy::unwrap_used, reason = "a helper of tests fails the test that calls it")]

use std::time::Duration;

use crate::support::{Cluster, PATIENCE, refused, succeeded};
use plimsoll::Plimsoll;
use plimsoll::net::{Credentials, CredentialsFiles};
use plimsoll::runtime::NodeBuilder;
use plimsoll::thunk::{Evaluation, Thunk};
use plimsoll::transaction::{Abort, Footprint};
use serde::{Deserialize, Serialize};
use tokio::time::{sleep, timeout};

/// A thunk that the program does not have: a node that runs the program stands still before it.
#[derive(Serialize, Deserialize)]
struct Unknown;

impl Thunk for Unknown {
    const NAME: &'static str = "unknown";
    const VERSION: u32 = 1;
    type Output = ();

    fn footprint(&self) -> Footprint {
        Footprint::new()
    }

    fn evaluate(&self, _: &mut Evaluation<'_>) -> Result<(), Abort> {
        Ok(())
    }
}

/// The same thunk on a node that does not get through it while [`STALL`] is locked.
#[derive(Serialize, Deserialize)]
struct Stalled;

static STALL: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());

impl Thunk for Stalled {
    const NAME: &'static str = Unknown::NAME;
    const VERSION: u32 = 1;
    type Output = ();

    fn footprint(&self) -> Footprint {
        Footprint::new()
    }

    fn evaluate(&self, _: &mut Evaluation<'_>) -> Result<(), Abort> {
        drop(STALL.blocking_lock());
        Ok(())
    }
}

/// A node in this process.
fn node(cluster: &Cluster, number: u32) -> NodeBuilder {
    let folder = cluster.credentials(&format!("node-{number}"));
    let credentials = Credentials::read(&CredentialsFiles {
        certificate: folder.join("certificate.pem"),
        key: folder.join("key.pem"),
        authority: folder.join("authority.pem"),
    });
    let node = Plimsoll::node(credentials.unwrap()).folder(cluster.folder().join(format!("data-{number}")));
    node.listen(cluster.address(number).parse().unwrap())
}

/// The only member.
async fn member(cluster: &Cluster) -> Plimsoll {
    Plimsoll::begin([(1, cluster.folder().join("data-1"))]).unwrap();
    node(cluster, 1).thunk::<Unknown>().open().await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn adding_a_learner_that_lacks_a_thunk_names_the_thunk() {
    let mut cluster = Cluster::new(2);
    let member = member(&cluster).await;
    member.submit(&Unknown).await.unwrap();
    cluster.start_learner(2, 1).await;
    let told = refused(&cluster.ask(&[1, 2], &["member", "add", "2"]).await, 1);
    assert!(told.contains("thunk unknown v1 is not registered on n2"), "{told}");
    member.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_that_waits_for_a_learner_says_how_far_that_is_and_keeps_to_its_deadline() {
    let (cluster, _stall) = (Cluster::new(2), STALL.lock().await);
    let member = member(&cluster).await;
    let learner = node(&cluster, 2).peer(1, cluster.address(1).parse().unwrap());
    let _learner = learner.thunk::<Stalled>().open().await.unwrap();
    let late = async {
        loop {
            member.submit(&Unknown).await.unwrap();
            let status = cluster.ask(&[2], &["status", "--json"]).await;
            let status: serde_json::Value = serde_json::from_slice(&status.stdout).unwrap();
            let learner = status["nodes"]
                .as_array()
                .unwrap()
                .iter()
                .find(|node| node["node"] == 2);
            let behind_ms = learner.and_then(|learner| learner["evaluated_behind_ms"].as_u64());
            // Before it has any data, it is behind by all of the time that there was.
            if behind_ms.is_some_and(|behind_ms| (3_000..600_000).contains(&behind_ms)) {
                break;
            }
            sleep(Duration::from_millis(100)).await;
        }
    };
    timeout(PATIENCE, late).await.expect("it stands still in the thunk");
    let output = cluster.ask(&[1, 2], &["member", "add", "2", "--deadline", "7"]).await;
    let told = refused(&output, 1);
    assert!(told.contains("waiting until n2 has caught up, which is "), "{told}");
    assert!(
        told.contains("did not complete within 7 s, but n1 may still complete it"),
        "{told}"
    );
    member.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_waits_for_a_learner_that_has_yet_to_start() {
    let mut cluster = Cluster::new(2);
    Plimsoll::begin([(1, cluster.folder().join("data-1"))]).unwrap();
    cluster.has_begun = true;
    cluster.start(1, &[1]).await;
    let late = async {
        while !cluster.log(1).contains("NotHeard") {
            sleep(Duration::from_millis(20)).await;
        }
        let learner = node(&cluster, 2).peer(1, cluster.address(1).parse().unwrap());
        learner
            .registry(plimsoll_cli::registry())
            .build_name("late")
            .open()
            .await
            .unwrap()
    };
    let (added, learner) = tokio::join!(
        cluster.ask(&[1], &["member", "add", "2", "--deadline", "55"]),
        timeout(PATIENCE * 2, late)
    );
    succeeded(&added);
    learner.unwrap().shutdown().await;
}
