//! The core of Plimsoll: its protocol, executor and storage, as state machines without threads,
//! clocks or network.
//!
//! Programs depend on the crate `plimsoll`, which runs these machines and re-exports the
//! documented modules of this crate under the same names. Depend on this crate alone to drive the
//! protocol yourself, as a model checker does.

// -- floor 0: words
#[doc(hidden)]
pub mod encoding;
pub mod id;
pub mod key;
pub mod limits;
mod maps;
mod names;
pub mod query;
pub mod role;
pub mod time;
// -- floor 1: arithmetic
pub mod codec;
pub mod lattice;
pub mod quorum;
// -- floor 2: transactions
pub mod action;
mod feed;
pub mod groups;
pub mod handoff;
mod record;
pub mod schedule;
pub mod table;
pub mod thunk;
pub mod transaction;
// -- floor 3: memory
pub mod store;
// -- floor 4: protocol and evaluation
pub mod executor;
pub mod protocol;
// -- floor 5: clients, and drivers without threads
pub mod client;
pub mod replica;
// -- floor 6: one engine for every process
mod engine;
// -- floor 7: its released interface
mod compat;
pub mod driver;
#[doc(hidden)]
pub mod internal;
