//! Sorted runs: files of ordered rows, written once and never changed.
//!
//! A row has a name, which is a key and a timestamp, and a value or a deletion. Rows lie in blocks
//! of about 4 KiB. Behind the blocks stands the part that is kept in memory while the run is open:
//! where each block begins, its checksum, and a filter of the keys. The owner of a run notes its
//! number and the checksum of that part. So the notes determine every byte of the run.
//!
//! Bytes: `docs/internals/storage.md`. Tests: in the parts, and in `tests/store/`.

mod block;
mod cache;
pub(super) mod compression;
mod cursor;
mod fetch;
mod filter;
#[cfg(feature = "fuzzing")]
#[doc(hidden)]
pub mod fuzzing;
mod keys;
mod name;
mod probe;
mod row;
mod run;
mod spares;
mod tree;
mod writer;

pub(super) use cache::BlockCache;
pub(super) use cursor::{ALL, Reading, Rows, bounds_of, has_holes};
pub(super) use fetch::fetch;
pub(super) use filter::{Filter, hash_of};
pub(super) use keys::KeyCursor;
pub(super) use name::{FRONT, RowName, compare as order_of_names, compare_keys, row_name, split_timestamp};
pub(super) use probe::{Probe, sample};
pub(super) use row::{Row, RowCopy};
pub(super) use run::{Hole, Run, RunEntry};
pub(super) use writer::RunWriter;
