//! The executor, the replicas and the clients of Plimsoll, and the [`engine`] that connects them
//! with the protocol and the stores. All are state machines without threads, clocks or network.
//!
//! This crate is private to Plimsoll and may change in any release. Programs depend on `plimsoll`.

#![allow(missing_docs, reason = "`tests/compat/surface.py` requires them of what users see")]

pub mod client;
pub mod engine;
pub mod executor;
mod legacy;
pub mod replica;
#[cfg(test)]
mod testing;
