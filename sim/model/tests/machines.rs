//! Machines that are not what they were: a wall clock that is set, a log without its front, a node
//! that leaves, a disk that is an older copy.

use plimsoll_model::property::Invariant;
use plimsoll_model::scene::Scene;
use plimsoll_model::search::search;
use plimsoll_model::settings::{Disk, Settings};

fn assert_sound(settings: &Settings) {
    let found = search(settings);
    assert!(found.broken.is_empty() && found.is_exhaustive, "{settings:?}:\n{found}");
}

#[test]
fn no_invariant_rests_on_wall_clocks() {
    let settings = Settings {
        clocks: 1,
        disk: Disk::Instant,
        depth: 4,
        ..Settings::default()
    };
    assert_sound(&settings);
    assert_sound(&Settings {
        scene: Scene::Answered,
        ..settings
    });
}

#[test]
fn a_log_without_its_front_is_as_good_as_the_whole_one() {
    let settings = Settings {
        nodes: 2,
        prunes: 1,
        crashes: 1,
        silences: 0,
        depth: 7,
        ..Settings::default()
    };
    assert_sound(&settings);
}

#[test]
fn a_node_that_leaves_takes_nothing_with_it() {
    let settings = Settings {
        resignations: 1,
        disk: Disk::Instant,
        depth: 5,
        ..Settings::default()
    };
    assert_sound(&settings);
}

/// Why nodes ask each other who they are: the nodes of the model do not.
#[test]
fn an_older_copy_of_a_disk_loses_what_was_answered_where_nobody_asks() {
    let settings = Settings {
        scene: Scene::Answered,
        disk: Disk::Instant,
        transactions: 0,
        crashes: 2,
        restored: 1,
        frames: 1,
        depth: 7,
        ..Settings::default()
    };
    let found = search(&settings);
    assert!(
        found.broken.iter().any(|(broken, _)| *broken != Invariant::Sound),
        "{found}"
    );
}
