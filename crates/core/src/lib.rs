//! What all parts of Plimsoll share: ids, keys, time, the codec, thunks, tables, records and the
//! placement of keys in groups.
//!
//! This crate is private to Plimsoll and may change in any release. Programs depend on `plimsoll`,
//! which exports the names that they need.

#![allow(missing_docs, reason = "`tests/compat/surface.py` requires them of what users see")]

// Basic types.
pub mod encoding;
pub mod id;
pub mod key;
pub mod limits;
pub mod maps;
mod names;
pub mod query;
pub mod role;
mod rules;
pub mod time;
// Encodings and arithmetic.
pub mod codec;
pub mod lattice;
pub mod quorum;
// Transactions.
pub mod action;
pub mod capture;
pub mod feed;
pub mod groups;
pub mod handoff;
pub mod record;
pub mod schedule;
pub mod table;
pub mod thunk;
pub mod transaction;
