//! The keys that all may read and only Plimsoll writes: its catalog, schedule and restore marker.

use super::job::OWN_PREFIX;
use crate::key::history::HISTORIES;
use crate::key::{DELETIONS, INDEXES_PREFIX, Key, KeyRange, TABLES_PREFIX};
use crate::transaction::ThunkId;

/// The key that a database has while a backup is restored into it.
pub(super) const RESTORING: &str = "plimsoll.restoring";

/// The tables of the catalog.
const COPIED_TABLES: [&[u8]; 5] = [
    TABLES_PREFIX,
    INDEXES_PREFIX,
    DELETIONS,
    HISTORIES,
    b"~plimsoll.registered\0",
];

/// Whether every group keeps a copy of this key, since it reads it without a declaration.
pub fn is_copied(key: &Key) -> bool {
    let key = key.as_bytes();
    let is_of_catalog = || COPIED_TABLES.iter().any(|table| key.starts_with(table));
    key.starts_with(OWN_PREFIX.as_bytes()) && is_of_catalog() || key == RESTORING.as_bytes()
}

/// The keys of each table of the catalog.
pub(crate) fn copied_tables() -> impl Iterator<Item = KeyRange> {
    COPIED_TABLES.iter().map(|table| KeyRange::prefix(Key::new(table)))
}

/// Whether only Plimsoll's own thunks may write this key, which everybody may read.
#[inline]
pub fn is_protected(key: &Key) -> bool {
    are_protected(key.as_bytes())
}

/// The same for the bytes of a key.
#[inline(always)]
pub(super) fn are_protected(key: &[u8]) -> bool {
    key.starts_with(OWN_PREFIX.as_bytes()) || key == RESTORING.as_bytes()
}

/// All those keys, ascending.
pub(super) fn protected() -> [KeyRange; 2] {
    [
        KeyRange::new(RESTORING.into(), Key::from(RESTORING).next()),
        KeyRange::prefix(OWN_PREFIX.into()),
    ]
}

/// Why a thunk may not write such a key.
pub(crate) fn protection(thunk: &ThunkId, key: &Key) -> String {
    format!(
        "thunk {thunk} writes the key {key}, which belongs to Plimsoll's catalog, schedule or restore; use another key"
    )
}

pub fn unprotected(range: &KeyRange) -> Vec<KeyRange> {
    let end = range.end().expect("the keys of users end");
    let (mut start, mut parts) = (range.start().clone(), Vec::new());
    for protected in protected() {
        parts.push(KeyRange::new(start.clone(), protected.start().min(end).clone()));
        start = start.max(protected.end().expect("a text has a successor").clone());
    }
    parts.push(KeyRange::new(start, end.clone()));
    parts.retain(|part| !part.is_empty());
    parts
}
