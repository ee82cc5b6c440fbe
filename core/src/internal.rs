//! What Plimsoll's other crates need of the core, and programs must not use.
//!
//! `plimsoll` re-exports every other module, so whatever is `pub` there is promised for good. This
//! one may change in any release, which is why those crates depend on the core's exact version.

use crate::replica::Identity;
use crate::store::StoreError;
use crate::store::disk::Disk;
use crate::thunk::{Level, Registry};

pub use crate::store::disk::stray::{is_empty_directory, is_stray_file};

/// The level with this number.
pub const fn level(number: u32) -> Level {
    Level::new(number)
}

/// Marks a data directory as one that releases below `level` must not open.
///
/// # Errors
///
/// This release does not support the level, or the identity file cannot be rewritten.
pub fn raise_level(disk: &dyn Disk, level: Level) -> Result<(), StoreError> {
    Identity::raise_level(disk, level)
}

/// Makes a registry stand for the release of `level`, in tests of upgrades.
pub fn registry_at(registry: Registry, level: Level) -> Registry {
    match level < Level::WRAPPER {
        true => registry.without_wrapper(),
        false => registry.without_levels_above(level),
    }
}
