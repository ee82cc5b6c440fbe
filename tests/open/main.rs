//! Open transactions: thunks without declared keys, which are submitted once and run in their turn.

#![cfg(feature = "macros")]
#![allow(clippy::unwrap_used, reason = "a helper of tests fails the test that calls it")]

mod contention;
mod errors;
mod old_records;
mod reservations;
mod speculation;
mod support;
