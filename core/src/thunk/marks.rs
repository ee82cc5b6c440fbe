//! The keys of the system that a database with groups adds to footprints, and those that each group
//! keeps for itself.
//!
//! A skipped record loses its thunk and keeps its footprint. So whatever decides which groups take
//! part in a record is written into the footprint, as reads of keys that never have a value.

use super::job::OWN_PREFIX;
use crate::id::GroupId;
use crate::key::{Key, KeyRange, SYSTEM_PREFIX};
use crate::transaction::ThunkId;

const PREFIX: [u8; 3] = [SYSTEM_PREFIX[0], SYSTEM_PREFIX[1], b'@'];
const COPY: u8 = b'c';

/// What the marks of claims begin with. The number of the group follows.
pub(crate) const CLAIM: [u8; 4] = [PREFIX[0], PREFIX[1], PREFIX[2], b'k'];

/// The key that a database has while a backup is restored into it.
pub(super) const RESTORING: &str = "plimsoll.restoring";

/// The tables of the catalog.
const COPIED_TABLES: [&[u8]; 2] = [b"~plimsoll.tables\0", b"~plimsoll.indexes\0"];

/// What such a key says.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mark {
    /// This group keeps the outcome of the id (I-34).
    Home(GroupId),
    /// The thunk runs in this group alone, and may touch any of its keys.
    Open(GroupId),
    /// This group alone runs the thunk, and the others apply its result (P-8).
    Runner(GroupId),
    /// Every group takes part, and later records wait until it is applied.
    Everywhere,
    /// The reservations of this group's keys.
    Reservations(GroupId),
    /// Among the keys that a dry run has found: they may depend on the transaction's id.
    UsesId,
}

impl Mark {
    pub(crate) fn key(self) -> Key {
        let (tag, group) = match self {
            Self::Home(group) => (b'h', group),
            Self::Open(group) => (b'o', group),
            Self::Runner(group) => (b'x', group),
            Self::Everywhere => (b'e', GroupId::FIRST),
            Self::Reservations(group) => (b'r', group),
            Self::UsesId => (b'u', GroupId::FIRST),
        };
        Key::new([&PREFIX[..], &[tag, group.number() as u8]].concat())
    }

    pub(crate) fn of(key: &Key) -> Option<Self> {
        let [tag, group] = *key.as_bytes().strip_prefix(&PREFIX)? else {
            return None;
        };
        let group = GroupId::new(group.into());
        match tag {
            b'h' => Some(Self::Home(group)),
            b'o' => Some(Self::Open(group)),
            b'x' => Some(Self::Runner(group)),
            b'e' => Some(Self::Everywhere),
            b'r' => Some(Self::Reservations(group)),
            b'u' => Some(Self::UsesId),
            _ => None,
        }
    }

    /// The marks among these ascending keys.
    pub(crate) fn among(keys: &[Key]) -> impl Iterator<Item = Self> {
        keys.iter().rev().take_while(|key| key.is_system()).filter_map(Self::of)
    }
}

/// The group that a mark or a copy names.
pub(crate) fn group_of(key: &Key) -> Option<GroupId> {
    let group = key.as_bytes().strip_prefix(&PREFIX)?.get(1)?;
    Some(GroupId::new((*group).into()))
}

/// Whether every group keeps a copy of this key, since it reads it without a declaration.
pub(crate) fn is_copied(key: &Key) -> bool {
    let key = key.as_bytes();
    COPIED_TABLES.iter().any(|table| key.starts_with(table)) || key == RESTORING.as_bytes()
}

/// Whether only Plimsoll's own thunks may write this key, which everybody may read.
#[inline]
pub fn is_protected(key: &Key) -> bool {
    key.as_bytes().starts_with(OWN_PREFIX.as_bytes()) || key.as_bytes() == RESTORING.as_bytes()
}

/// All those keys, ascending.
pub(super) fn protected() -> [KeyRange; 2] {
    [
        KeyRange::new(RESTORING.into(), Key::from(RESTORING).next()),
        KeyRange::prefix(OWN_PREFIX.into()),
    ]
}

/// Why a thunk may not write such a key.
pub(super) fn protection(thunk: &ThunkId, key: &Key) -> String {
    format!(
        "thunk {thunk} writes the key {key}, which belongs to Plimsoll's catalog, schedule or restore; use another key"
    )
}

/// The key of a group's copy of `key`.
pub(crate) fn copy_of(group: GroupId, key: &Key) -> Key {
    Key::new([&PREFIX[..], &[COPY, group.number() as u8], key.as_bytes()].concat())
}

/// All copies of a group.
pub(crate) fn copies(group: GroupId) -> KeyRange {
    KeyRange::prefix(copy_of(group, &Key::default()))
}

/// The key of which this is a copy.
pub(crate) fn original_of(copy: &Key) -> Option<Key> {
    match copy.as_bytes().strip_prefix(&PREFIX)? {
        [COPY, _, key @ ..] => Some(Key::new(key)),
        _ => None,
    }
}

pub(crate) fn unprotected(range: &KeyRange) -> Vec<KeyRange> {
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
