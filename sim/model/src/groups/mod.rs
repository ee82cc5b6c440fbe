//! Random walks through a cluster of groups, over the production engine and worker.
//!
//! A seed draws a layout, clocks, calls and faults. At the end everything heals, and the history is
//! compared with a serial execution over one store. `docs/internals/verification.md#random-walks`
//! says what is left out. Tests: `tests/groups.rs`.

mod calls;
mod cast;
mod journal;
mod late;
mod machine;
mod questions;
mod world;

use std::collections::BTreeMap;
use std::fmt;

use plimsoll_core::groups::{GroupBug, Layout};

pub use journal::{Check, Violation};
use world::World;

/// What came of the walks with some seeds.
#[derive(Clone, Debug, Default)]
pub struct Sweep {
    /// How often things happened, in all walks together.
    pub counts: BTreeMap<&'static str, u64>,
    /// The walk that failed: its seed, its nodes at the end, and what is wrong.
    pub failed: Option<(u64, String, Violation)>,
}

/// Walks with one seed after another, until a check fails. Only every eighth seed, from seed 5 on,
/// has late rules.
pub fn sweep(seeds: impl IntoIterator<Item = u64>, bug: Option<GroupBug>) -> Sweep {
    let plant = |layout: &mut Layout| bug.into_iter().for_each(|bug| layout.plant(bug));
    let mut sweep = Sweep::default();
    for seed in seeds {
        let mut world = World::new(seed, &plant);
        let walked = crate::step::catch(|| world.walk()).unwrap_or_else(|words| Check::Assertion.fail(words));
        for (what, count) in &world.journal.counts {
            *sweep.counts.entry(what).or_default() += count;
        }
        if let Err(violation) = walked {
            sweep.failed = Some((seed, world.to_string(), violation));
            break;
        }
    }
    sweep
}

impl fmt::Display for Sweep {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (what, count) in &self.counts {
            writeln!(f, "{count:>10} {what}")?;
        }
        match &self.failed {
            Some((seed, world, Violation { check, what })) => writeln!(f, "{world}seed {seed} fails {check:?}: {what}"),
            None => writeln!(f, "all checks hold"),
        }
    }
}
