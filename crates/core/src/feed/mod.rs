//! Durable feeds of a table's changes.
//!
//! For each write to a table with a feed, the executor writes a *marker* with the row's key into
//! the feed's open *round*, where further writes of that row replace it. The consumer reads the
//! round before, which no longer changes, and the present rows of its keys. Its acknowledgement
//! deletes those markers and, at the end of the round, closes the open one. So a feed has at most
//! two markers for a key, and its consumer never scans deleted ones.
//!
//! This module has what is stored. `executor/feeds.rs` writes the markers, and `client/consumer.rs`
//! reads them. Tests: `tests/table/feeds.rs`, and the consumer of the simulator.

pub mod access;
mod advance;
mod group_advance;
pub mod keys;
mod state;

pub use advance::{Advance, Advanced, Command};
pub use group_advance::{GroupAdvance, GroupAdvanced};
pub use keys::FeedName;
pub use state::{BatchId, FeedState, Progress, Tracker, TrackerOrder, decoded, encoded, states_in};
