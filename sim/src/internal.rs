//! What Plimsoll's own tests do to a world, and programs must not use. It may change in any release.
//!
//! Programs construct and match the types of a [`Scenario`](crate::scenario::Scenario), so these
//! cannot grow. Further conditions and faults are set here, on the world that
//! [`run_prepared`](crate::run::run_prepared) hands out.

use plimsoll::thunk::Level;
use plimsoll_workload::random::Seed;

use crate::port::Clients;
use crate::world::World;
pub use crate::world::rot::Spread;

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
