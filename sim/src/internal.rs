//! What Plimsoll's own tests do to a world, and programs must not use. It may change in any release.
//!
//! Programs construct and match the types of a [`Scenario`](crate::scenario::Scenario), so these
//! cannot grow. Further conditions and faults are set here, on the world that
//! [`run_prepared`](crate::run::run_prepared) hands out.

use plimsoll::thunk::Level;

use crate::port::Clients;
use crate::world::World;

/// Makes the cluster one that began at this level.
pub fn begin_at<C: Clients>(world: &mut World<C>, level: Level) {
    world.begin_at(level);
}
