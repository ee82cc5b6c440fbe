//! What the engine does only for a cluster that began below the floor.

pub mod announcement;
pub(super) mod deafness;
pub(crate) mod homes;
pub(super) mod records;
