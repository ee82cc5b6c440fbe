//! The embedded databases of 0.1.0 open whole.

use std::process::Command;

use crate::support::{run, unpacked};

const API: &str = env!("CARGO_BIN_EXE_compat-api");
const KILLED: &str = env!("CARGO_BIN_EXE_compat-killed");

#[test]
fn a_database_that_the_release_shut_down_opens_whole() {
    let directory = unpacked("embedded.tgz");
    let data = directory.path().join("api-folder-ddcce5b");
    run(Command::new(API).arg(data));
}

#[test]
fn unflushed_records_of_the_release_replay_to_the_same_bytes() {
    let directory = unpacked("killed.tar.xz");
    run(Command::new(KILLED).arg(directory.path()).arg("0"));
}

#[test]
fn unflushed_records_of_the_release_replay_to_the_same_bytes_in_groups() {
    let directory = unpacked("killed-groups.tar.xz");
    run(Command::new(KILLED).arg(directory.path()).arg("3"));
}
