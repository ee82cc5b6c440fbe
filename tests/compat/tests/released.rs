//! The embedded databases of 0.1.0 open whole, and logged records keep their meaning.

use std::process::Command;

use crate::support::{run, unpacked};

const API: &str = env!("CARGO_BIN_EXE_compat-api");
const KILLED: &str = env!("CARGO_BIN_EXE_compat-killed");
const RECORDS: &str = env!("CARGO_BIN_EXE_compat-records");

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

#[test]
fn records_of_all_levels_mean_what_they_meant_to_the_last_release() {
    let directory = unpacked("records-6.tar.xz");
    let released = std::fs::read_to_string(directory.path().join("records.txt")).unwrap();
    let output = Command::new(RECORDS).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let printed = String::from_utf8(output.stdout).unwrap();
    for (now, then) in printed.lines().zip(released.lines()) {
        assert_eq!(now, then);
    }
    assert_eq!(printed.lines().count(), released.lines().count());
}
