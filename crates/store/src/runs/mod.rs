//! Sorted runs: ordered rows, in files that are written once and never changed.
//!
//! A row has a name, which is a key and a timestamp, and a value or a deletion. Rows lie in blocks
//! of about 4 KiB, blocks in sections, and sections in files. The index of a section says where
//! each block begins, and has its checksum and a filter of the keys. Checksums lead from what the
//! owner of a run notes down to each block, so the notes determine every byte of the run.
//!
//! Bytes: `docs/internals/storage.md`. Tests: in the parts, and in `tests/store/`.

mod block;
mod cache;
mod compression;
mod cursor;
mod directory;
mod erased;
mod fetch;
mod file;
mod filter;
mod finger;
#[cfg(feature = "fuzzing")]
pub mod fuzzing;
mod keys;
mod name;
mod probe;
mod row;
mod run;
mod section;
mod spares;
mod tree;
mod writer;

pub(super) use cache::{BlockCache, IndexBytes};
pub(super) use cursor::{Reading, Rows, bounds_of, has_holes};
pub(super) use erased::Erased;
pub(super) use fetch::fetch;
pub(super) use file::{FileEntry, Hole, RunFile};
pub(super) use filter::{Filter, hash_of};
pub(super) use keys::KeyCursor;
pub(super) use name::{
    FRONT, compare as order_of_names, compare_keys, count_while, precedes, row_name, split_timestamp,
};
pub(super) use probe::{Probe, sample};
pub(super) use row::{Row, RowCopy};
pub(super) use run::{Part, Run, RunEntry, Totals};
pub(super) use writer::FileWriter;
