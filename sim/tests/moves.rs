//! Groups move under faults, and the planted bugs of moves are caught.

#![allow(clippy::unwrap_used, reason = "helpers of tests")]

use plimsoll_sim::internal::report::Judgement;

use crate::groups::{finished, passed};

/// The slow move with less data, and with a link that stays slow. The drain is too short for a
/// transfer that succeeds only once the load has ended.
const BRIEF: &str = "world.load_s=100 world.drain_s=6 workload.deadline_ms=6000 \
                     faults.change=[{at_s=40,node=2,joins=4,leaves=1}] \
                     faults.link=[{from=4,to='a',both=true,from_s=40,delay_ms=900}]";

#[test]
fn a_transfer_that_outlasts_the_contributions_ends_only_because_they_are_kept() {
    let run = passed("groups-slow-move", BRIEF);
    assert_eq!(
        (run.report.faults["move"], run.nodes[3].counters.snapshots_installed),
        (1, 1)
    );
    let planted = finished(
        "groups-slow-move",
        &format!("{BRIEF} faults.bug='learner-forgotten'"),
        2,
    );
    assert!(planted.nodes[3].counters.snapshots_installed > 2);
    assert_ne!(planted.report.judgement(), Judgement::Pass);
}

#[test]
fn of_two_moves_of_one_seat_at_the_same_time_one_prevails() {
    let rivals = "faults.change=[{at_s=1,node=2,joins=4,leaves=1},{at_s=1,node=3,joins=1,leaves=4},{at_s=1.1,node=4,joins=1,leaves=4}]";
    let run = passed("groups-slow-move", &format!("world.load_s=3 faults.link=[] {rivals}"));
    assert!(run.epoch_changes <= 4, "{} epochs", run.epoch_changes);
}

#[test]
fn a_replica_that_is_deleted_early_is_caught() {
    let settings = "world.load_s=3 faults.link=[] faults.change=[{at_s=1,node=2,joins=4,leaves=1}]";
    assert_eq!(passed("groups-slow-move", settings).report.faults["move"], 1);
    let violations = finished("groups-slow-move", &format!("{settings} faults.bug='early-delete'"), 1)
        .report
        .violations;
    assert!(
        violations.iter().any(|found| found.violation.message.contains("I-39")),
        "{violations:?}"
    );
}
