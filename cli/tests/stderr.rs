//! Nodes and commands whose standard error is not read, or closed.

#![allow(clippy::unwrap_used, reason = "a helper of tests fails the test that calls it")]

use std::io::{PipeWriter, Write, pipe};

use plimsoll::key::Value;
use plimsoll::thunk::Put;
use rustix::fs::{OFlags, fcntl_setfl};
use rustix::process::{Pid, Signal, kill_process};
use tokio::process::{Child, Command};
use tokio::time::{sleep, timeout};

use crate::support::{Cluster, PATIENCE, PROGRAM};

fn serve(cluster: &Cluster, log: PipeWriter) -> Child {
    let folder = cluster.folder().join("data");
    crate::shape::cluster(1).begin([(1, folder.clone())]).unwrap();
    let mut command = Command::new(PROGRAM);
    command.args(["serve", "--log-level=info,plimsoll::transaction=trace"]);
    command.args(["--listen", &cluster.address(1)]);
    command.arg("--folder").arg(folder);
    command.arg("--credentials").arg(cluster.credentials("node-1"));
    command.stderr(log).kill_on_drop(true).spawn().unwrap()
}

async fn commits_and_ends_in_order(cluster: &Cluster, mut node: Child) {
    let started = async {
        while !cluster.ask(&[1], &["put", "a", "0"]).await.status.success() {
            sleep(std::time::Duration::from_millis(20)).await;
        }
    };
    timeout(PATIENCE, started).await.expect("it commits");
    let database = cluster.handle(&[1]).await;
    let entries = vec![("a".into(), Value::new(b"1"))];
    database.submit(&Put { entries }).await.unwrap();
    kill_process(Pid::from_raw(node.id().unwrap().cast_signed()).unwrap(), Signal::TERM).unwrap();
    assert!(timeout(PATIENCE, node.wait()).await.unwrap().unwrap().success());
}

fn fill(log: &mut PipeWriter) {
    fcntl_setfl(&*log, OFlags::NONBLOCK).unwrap();
    while log.write(b"\n").is_ok() {}
    fcntl_setfl(&*log, OFlags::empty()).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_whose_log_is_not_read_commits_and_ends_in_order() {
    let cluster = Cluster::new(1);
    let (_unread, mut log) = pipe().unwrap();
    fill(&mut log);
    commits_and_ends_in_order(&cluster, serve(&cluster, log)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_whose_log_is_closed_commits_and_ends_in_order() {
    let cluster = Cluster::new(1);
    let (_, log) = pipe().unwrap();
    commits_and_ends_in_order(&cluster, serve(&cluster, log)).await;
}

#[test]
fn a_command_that_cannot_say_why_it_failed_keeps_its_exit_status() {
    let (_, log) = pipe().unwrap();
    let mut command = std::process::Command::new(PROGRAM);
    let status = command.args(["serve", "--config", "/none"]).stderr(log).status();
    assert_eq!(status.unwrap().code(), Some(2));
}
