//! How many groups the databases of the tests have, unless a test chooses: `TEST_GROUPS`, or one.
//! `tests/shape/run` runs the tests with several. The tests of other crates include this file.

#![allow(dead_code, reason = "each test program uses a part of it")]

pub(crate) mod ports;

use plimsoll::Plimsoll;
use plimsoll::runtime::{Builder, ClusterBuilder};

pub(crate) fn groups() -> u32 {
    std::env::var("TEST_GROUPS").map_or(1, |count| count.parse().expect("TEST_GROUPS is a number"))
}

pub(crate) fn builder() -> Builder {
    Plimsoll::builder().in_memory().groups(groups())
}

/// A cluster in which each of so many members holds everything.
pub(crate) fn cluster(members: usize) -> ClusterBuilder {
    Plimsoll::cluster().groups(groups()).replicas(members as u32)
}
