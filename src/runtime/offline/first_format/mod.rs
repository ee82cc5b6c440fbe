//! Reads data directories of format 1, which commit b3330cb wrote, for a [rebuild](super::rebuild).
//!
//! Its log has other entries, two of its built-in thunks have other arguments, and its values have
//! no shape. So the log is replayed by the old rules, and the typed values are then marked as
//! shapeless.

mod log;
mod rows;
mod thunks;

pub(super) use log::Log;
pub(super) use rows::{copy_marked, typed_rows};
pub(super) use thunks::evaluate;
