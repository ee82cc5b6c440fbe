//! What Plimsoll's own tests and command line need, and programs must not use. It may change in any
//! release.
//!
//! Programs construct and match the types of a [`Scenario`](crate::scenario::Scenario), so these
//! cannot grow. Further conditions and faults are set here, by [`Options`] and on the world that
//! [`run_prepared`](crate::run::run_prepared) hands out.

use std::collections::BTreeMap;
use std::ops::Range;

use plimsoll_core::thunk::Level;
use plimsoll_workload::random::Seed;

use crate::client::Fleet;
pub use crate::kit::features::{KitFeatures, run_once, with_features};
use crate::port::Clients;
use crate::recording::{Around, Recording};
use crate::run::Finished;
pub use crate::run::options::{Features, Options};
use crate::scenario::{Problem, Scenario};
use crate::shrink::Shrunk;
use crate::sweep::Summary;
use crate::watch::Session;
pub use crate::world::rot::Spread;
pub use crate::world::sickness::make_room_for_sickness;
use crate::world::{Progress, World};

/// The released entry points, with options. Each has the errors of the function that it names.
impl Options {
    /// [`run_prepared`](crate::run::run_prepared).
    pub fn run(
        self,
        name: &str,
        scenario: &Scenario,
        seed: u64,
        prepare: impl FnOnce(&mut World<Fleet>),
        on_progress: &mut dyn FnMut(Progress),
    ) -> Result<Finished, Vec<Problem>> {
        crate::run::run_with(name, scenario, seed, self, prepare, on_progress)
    }

    /// [`sweep`](crate::sweep::sweep).
    pub fn sweep(
        self,
        name: &str,
        scenario: &Scenario,
        seeds: Range<u64>,
        jobs: usize,
        replay: impl Fn(u64) -> String,
        on_done: &(dyn Fn(bool) + Sync),
    ) -> Result<Summary, Vec<Problem>> {
        crate::sweep::sweep_with(name, scenario, seeds, self, jobs, replay, on_done)
    }

    /// [`of_sweep`](crate::page::of_sweep).
    pub fn sweep_page(
        self,
        summary: &Summary,
        scenario: &Scenario,
        shrunk: &BTreeMap<u64, Shrunk>,
        again: &str,
    ) -> String {
        crate::page::of_sweep_with(summary, scenario, self, shrunk, again)
    }

    /// [`shrink`](crate::shrink::shrink).
    pub fn shrink(self, scenario: &Scenario, seed: u64) -> Option<Shrunk> {
        crate::shrink::shrink_with(scenario, seed, self)
    }

    /// [`Recording::of`].
    pub fn record(
        self,
        finished: &Finished,
        scenario: &Scenario,
        around: Option<&Around>,
    ) -> Result<Recording, String> {
        Recording::with(finished, scenario, self.features, around)
    }

    /// [`Session::new`].
    pub fn watch(self, name: &str, scenario: &Scenario, seed: u64) -> Result<Session, String> {
        Session::with(name, scenario, seed, self)
    }
}

/// The round trip from each region of a valid scenario to its nearest majority, in milliseconds.
pub fn limits_ms(scenario: &Scenario) -> BTreeMap<String, f64> {
    let by_region = |topology| crate::run::by_region(&topology, crate::bound::limit_ms);
    BTreeMap::from_iter(scenario.check().map(by_region).unwrap_or_default())
}

/// Makes the cluster one that began at this level.
pub fn begin_at<C: Clients>(world: &mut World<C>, level: Level) {
    world.begin_at(level);
}

/// Damages the stores again and again. The run does not end before they have healed.
pub fn let_rot<C: Clients>(world: &mut World<C>, spread: Spread, seed: u64) {
    world.let_rot(spread, Seed(seed).stream("rot"));
}

/// Chooses whether clients run the library's machines for quorum reads and paging. Without them,
/// each read is one request, and a strict one takes a promise.
pub fn set_read_machines<C: Clients>(world: &mut World<C>, is_enabled: bool) {
    world.set_read_machines(is_enabled);
}

/// Turns [the read machines](set_read_machines) on, checks every answer against the testimonies,
/// and adds a client with live queries.
pub fn add_readers<C: Clients>(world: &mut World<C>, seed: u64) {
    world.set_read_machines(true);
    world.add_subscriber(Seed(seed).stream("subscriber"));
}
