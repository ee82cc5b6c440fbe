//! Thunks that only the logs of earlier releases need.

mod guarded;

pub use guarded::Guarded;

use super::level::Raise;
use super::{Registry, RegistryError};

/// Adds [`Guarded`], and the raises up to the floor. Logs hold them, and a node of 0.5.0 expects
/// its peers to declare them.
pub(super) fn register(registry: &mut Registry) -> Result<(), RegistryError> {
    registry.add::<Guarded>()?;
    registry.add::<Raise<3>>()?.add::<Raise<4>>()?;
    registry.add::<Raise<5>>()?.add::<Raise<6>>()?;
    Ok(())
}
