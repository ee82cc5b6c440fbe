//! Actions on real processes: what operators see of them, and their results under faults.

#![allow(clippy::unwrap_used, reason = "a helper of tests fails the test that calls it")]

mod faults;
mod program;

use std::time::Duration;

use serde_json::Value as Json;
use tokio::time::{Instant, sleep};

use crate::support::{Cluster, PATIENCE};
use program::{Mail, Role, Site, announce, first};

/// The test as which nodes and workers are started.
const ENTRY: &str = "actions::actions_are_listed_counted_restored_retried_and_cancelled";

async fn until(what: &str, mut has_happened: impl AsyncFnMut() -> bool) {
    let began = Instant::now();
    while !has_happened().await {
        assert!(began.elapsed() < 8 * PATIENCE, "it never happens that {what}");
        sleep(Duration::from_millis(100)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn actions_are_listed_counted_restored_retried_and_cancelled() {
    program::act_if_child().await;
    let cluster = Cluster::new(1);
    let site = Site::begin(&cluster, 1, 2);
    let _node = site.spawn(Role::Node(1), 1);
    until("it serves", async || {
        cluster.ask(&[1], &["status"]).await.status.success()
    })
    .await;
    let database = site.connect(first::registry()).await;
    database.submit(&first::buy(7)).await.unwrap();
    let id = database.submit(&announce()).await.unwrap().output.to_string();
    tokio::spawn(database.worker(()).action::<Mail>().run());
    let line = format!("{id}\tfailed\t-\taction mail\t{{\"to\":\"ann\"}}\tno mailbox ann\n");
    until("the mail fails", async || {
        cluster.asked(&[1], &["jobs", "--failed"]).await == line
    })
    .await;
    let list = async || cluster.asked(&[1], &["jobs"]).await;
    until("the tables are built", async || list().await.lines().count() == 3).await;

    let (mut restored, archive) = (Cluster::new(1), cluster.folder().join("archive"));
    let archive = archive.to_str().unwrap();
    cluster.asked(&[1], &["backup", archive]).await;
    restored
        .start_with(1, &[1], "http = '127.0.0.1:0'", "it answers http://")
        .await;
    restored.asked(&[1], &["restore", archive]).await;
    assert_eq!(restored.asked(&[1], &["jobs"]).await, list().await);
    let warns = |line: &str| line.contains("scheduled but not registered") && line.contains("forgotten");
    until("the log names the job", async || restored.log(1).lines().any(warns)).await;

    let url = format!("{}/metrics", crate::http::http(&restored, 1));
    let shows = async |waiting: f64, failed: f64| {
        let text = reqwest::get(&url).await.unwrap().text().await.unwrap();
        let [waits, fails, late] = ["waiting", "failed", "late_seconds"].map(|name| {
            let line = text
                .lines()
                .find(|line| line.starts_with(&format!("plimsoll_jobs_{name}")));
            line?.rsplit(' ').next()?.parse::<f64>().ok()
        });
        (waits, fails) == (Some(waiting), Some(failed)) && late > Some(0.0)
    };
    until("the metrics count them", async || shows(2.0, 1.0).await).await;
    let unknown = restored.ask(&[1], &["jobs", "retry", "--name", "mails"]).await;
    assert_eq!(unknown.status.code(), Some(3));
    let retried = restored.asked(&[1], &["jobs", "retry", "--name", "mail"]).await;
    assert_eq!(retried, "1 retried\n");
    until("the mail waits again", async || shows(3.0, 0.0).await).await;
    assert_eq!(
        restored.asked(&[1], &["jobs", "cancel", &id, &id]).await,
        "1 cancelled\n"
    );
    let left: Json = serde_json::from_str(&restored.asked(&[1], &["jobs", "--json"]).await).unwrap();
    assert!(
        left["actions"][0]["arguments"]["order"] == 7 && left["actions"][1].is_null(),
        "{left}"
    );
    assert_eq!(left["jobs"][0]["thunk"], "forgotten");
}
