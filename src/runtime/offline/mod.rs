//! Works on data directories that no process has open: rebuilds, recovers, repairs and migrates
//! them.

mod first_format;
pub(crate) mod migration;
pub(crate) mod rebuild;
pub(crate) mod recovery;
pub(crate) mod repair;
mod swap;
