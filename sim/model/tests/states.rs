//! Searches that begin where the simulator's swarm was when an epoch ended.
//! `sim/model/README.md` says how the files were made.

use std::path::Path;

use plimsoll_model::logs::Logs;
use plimsoll_model::property::{Invariant, Milestone};
use plimsoll_model::search::search;
use plimsoll_model::settings::{Disk, Settings};
use plimsoll_model::walk::walk;
use plimsoll_protocol::Bug;

/// One node has promised a ballot on the end of the epoch. It lacks a record that the other two
/// hold.
const PROMISED: &str = "promised.logs";
/// Two nodes have voted for the decree, and nobody has learnt that it is decided; the third one
/// knows of nothing.
const DECIDED: &str = "decided.logs";
/// Two nodes are in the next epoch; the third one is not.
const INSTALLED: &str = "installed.logs";

fn settings(file: &str) -> Settings {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/states").join(file);
    let logs = Logs::read(&path.to_string_lossy());
    Settings {
        from: Some(logs.unwrap_or_else(|error| panic!("{file}: {error}"))),
        disk: Disk::Instant,
        frames: 1,
        silences: 0,
        ..Settings::default()
    }
}

/// All holds within so many actions, and these things happen.
#[track_caller]
fn assert_sound(file: &str, depth: u16, milestones: &[Milestone]) {
    let found = search(&Settings {
        depth,
        ..settings(file)
    });
    assert!(found.broken.is_empty() && found.is_exhaustive, "{file}:\n{found}");
    for milestone in milestones {
        let is_reached = found.reached.iter().any(|(reached, _)| reached == milestone);
        assert!(is_reached, "{}, but not from {file}:\n{found}", milestone.name());
    }
}

#[test]
fn from_a_promise_the_epoch_ends() {
    assert_sound(PROMISED, 6, &[Milestone::EpochChanged, Milestone::RestartedVotes]);
}

#[test]
fn a_decree_that_nobody_knows_to_be_decided_stands_and_transactions_are_answered() {
    // Whom the decree puts out comes back after some time only, and none passes here.
    assert_sound(DECIDED, 7, &[Milestone::Inherited, Milestone::Answered]);
}

#[test]
fn from_two_epochs_at_once_the_later_one_ends() {
    assert_sound(INSTALLED, 6, &[Milestone::EpochChanged, Milestone::RestartedVotes]);
}

/// Walks come further than a search: until nothing can happen any more.
#[test]
fn from_every_state_clients_are_answered_in_a_later_epoch() {
    for file in [PROMISED, DECIDED, INSTALLED] {
        let walked = walk(
            &Settings {
                transactions: 2,
                reads: 1,
                crashes: 1,
                silences: 3,
                frames: 2,
                ..settings(file)
            },
            0..100,
        );
        assert!(walked.failed.is_none(), "{file}:\n{walked}");
        for milestone in [Milestone::Answered, Milestone::ReadAnswered, Milestone::EpochChanged] {
            assert!(walked.reached[milestone as usize] > 0, "{file}:\n{walked}");
        }
    }
}

#[test]
fn a_cut_from_the_lowest_answer_loses_what_the_swarm_had_answered() {
    let found = search(&Settings {
        bug: Some(Bug::LowestCut),
        transactions: 0,
        depth: 3,
        ..settings(PROMISED)
    });
    let broken = found.broken.iter().map(|(invariant, _)| *invariant);
    assert!(broken.collect::<Vec<_>>().contains(&Invariant::Durability), "{found}");
}

#[test]
fn logs_that_do_not_fit_are_refused() {
    let two = Settings {
        nodes: 2,
        ..settings(PROMISED)
    };
    assert!(two.check().is_err_and(|what| what.contains("--nodes")));
    assert!(Logs::decode(b"no logs").is_err());
}
