//! What the releases left behind when they were killed opens whole: every acknowledged call keeps
//! its outcome, and every logged record evaluates to the same bytes.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::sync::Mutex;
use std::time::UNIX_EPOCH;

use crate::support::{run, unpacked};

/// Runs the check of a program on an archive, with the clock ten seconds after its writing, because
/// a retry is recognised only for ten minutes.
fn check(program: &str, archive: &str) {
    let directory = unpacked(&format!("{archive}.tar.xz"));
    let (shim, offset) = (directory.path().join("clock.so"), directory.path().join("offset"));
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../cli/tests/cases/clock.c");
    let mut compiler = Command::new("cc");
    run(compiler
        .args(["-shared", "-fPIC", "-o"])
        .args([&shim, &source])
        .arg("-ldl"));

    let written_ms: i128 = fs::read_to_string(directory.path().join("clock"))
        .unwrap()
        .parse()
        .unwrap();
    let now_ms = UNIX_EPOCH.elapsed().unwrap().as_millis() as i128;
    fs::write(&offset, (written_ms + 10_000 - now_ms).to_string()).unwrap();
    run(Command::new(program)
        .arg("check")
        .arg(directory.path())
        .env("LD_PRELOAD", shim)
        .env("CLOCK_OFFSET_FILE", offset));
}

fn check_clusters(archives: &[&str]) {
    // Several clusters that recover at once starve each other on a small machine.
    static TURN: Mutex<()> = Mutex::new(());
    let _turn = TURN.lock();
    for archive in archives {
        println!("{archive}");
        check(env!("CARGO_BIN_EXE_compat-crashed"), archive);
    }
}

#[test]
fn a_killed_cluster_of_level_2_keeps_every_acknowledged_call() {
    check_clusters(&["crashed-plain-2"]);
}

#[test]
fn killed_clusters_of_level_3_keep_every_acknowledged_call() {
    check_clusters(&["crashed-plain-3", "crashed-groups-3"]);
}

#[test]
fn killed_clusters_of_level_4_keep_every_acknowledged_call() {
    check_clusters(&["crashed-plain-4", "crashed-groups-4"]);
}

#[test]
fn killed_clusters_of_level_5_keep_every_acknowledged_call() {
    check_clusters(&["crashed-plain-5", "crashed-groups-5"]);
}

#[test]
fn killed_clusters_of_level_6_keep_every_acknowledged_call() {
    check_clusters(&["crashed-plain-6", "crashed-groups-6"]);
}

#[test]
fn a_killed_cluster_that_was_regrouped_and_has_a_late_rule_keeps_every_acknowledged_call() {
    check_clusters(&["crashed-regrouped-6"]);
}

#[test]
fn logs_without_a_journal_replay_to_the_same_bytes_under_each_set_of_rules() {
    for level in 2..=6 {
        println!("level {level}");
        check(env!("CARGO_BIN_EXE_compat-replayed"), &format!("replayed-{level}"));
    }
}
