//! Walks with wider bounds than a search can have: all holds, and everything happens.

use plimsoll_core::id::{Epoch, TransactionId};
use plimsoll_core::time::Hlc;
use plimsoll_model::history::History;
use plimsoll_model::property::{Broken, Milestone};
use plimsoll_model::settings::{Disk, Settings};
use plimsoll_model::walk::walk;
use plimsoll_protocol::Bug;

fn wide() -> Settings {
    Settings {
        transactions: 3,
        reads: 1,
        crashes: 2,
        duplicates: 2,
        silences: 4,
        ..Settings::default()
    }
}

#[test]
fn wide_walks_break_nothing_and_see_everything() {
    let (mut slow, mut reached) = (wide(), [0; Milestone::ALL.len()]);
    slow.frames = 3;
    let instant = Settings {
        disk: Disk::Instant,
        ..wide()
    };
    for settings in [slow, instant] {
        let walked = walk(&settings, 0..250);
        assert!(walked.failed.is_none(), "{walked}");
        for (sum, count) in reached.iter_mut().zip(walked.reached) {
            *sum += count;
        }
    }
    for (milestone, count) in Milestone::ALL.iter().zip(reached) {
        assert!(count > 0, "{} never happens", milestone.name());
    }
}

#[test]
fn with_the_pre_vote_epochs_still_change_and_nothing_breaks() {
    let settings = Settings {
        pre_vote: true,
        disk: Disk::Instant,
        ..wide()
    };
    let walked = walk(&settings, 0..500);
    assert!(walked.failed.is_none(), "{walked}");
    for (milestone, count) in Milestone::ALL.iter().zip(walked.reached) {
        assert!(count > 0, "{} never happens", milestone.name());
    }
}

#[test]
fn a_node_that_has_resigned_and_restarted_issues_in_the_next_epoch() {
    for disk in [Disk::Slow, Disk::Instant] {
        let settings = Settings {
            resignations: 1,
            disk,
            ..wide()
        };
        let walked = walk(&settings, 0..250);
        assert!(walked.failed.is_none(), "{walked}");
    }
}

#[test]
fn a_resignation_binds_in_its_epoch_and_the_promise_before_it_for_ever() {
    let node = Settings::node_id(0);
    let may_issue = |epoch, at| {
        let mut history = History::default();
        history.promise(node, Hlc::from_bits(5));
        history.resign(node, Epoch::FIRST);
        let mut broken = Broken::default();
        history.on_record(
            (epoch, node, Hlc::from_bits(at)),
            TransactionId::from_u128(1),
            &mut broken,
        );
        broken.is_empty()
    };
    assert!(!may_issue(Epoch::FIRST, 6));
    assert!(!may_issue(Epoch::FIRST.next(), 5));
    assert!(may_issue(Epoch::FIRST.next(), 6));
}

#[test]
fn walks_find_a_planted_bug_too() {
    let planted = Settings {
        bug: Some(Bug::StartBelowPromise),
        ..wide()
    };
    let walked = walk(&planted, 0..250);
    assert!(walked.failed.is_some(), "{walked}");
}
