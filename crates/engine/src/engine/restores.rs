//! What the shells need to keep the marks of a restore, and the history of rows, from those who may
//! not change them.

use crate::engine::Intent;
use plimsoll_core::codec::decode_value;
use plimsoll_core::key::{Key, KeyRange, Value, history};
use plimsoll_core::query::{Query, Scan};
use plimsoll_core::thunk::administer::Administer;
use plimsoll_core::thunk::restore::Erase;
use plimsoll_core::thunk::{DeleteRanges, Restoring, Thunk, protected};
use plimsoll_core::transaction::ThunkId;

/// The value of the marker during an import. It only pauses jobs.
pub const IMPORTING: &str = "import";

/// Whether this value of the marker says that the database is half restored.
pub fn is_of_restore(marker: &Value) -> bool {
    marker.as_bytes() != IMPORTING.as_bytes()
}

/// Whether a call is of a thunk that restores use. This decodes little.
pub fn may_restore(intent: &Intent) -> bool {
    matches!(&*intent.thunk.name, Administer::NAME | Restoring::NAME | Erase::NAME)
}

/// What a call does to the marks of a restore.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Marking {
    /// It needs an empty database or the fence, removes the marker, or sets that of an import.
    Guarded,
    /// It marks the database as being restored, whatever that holds.
    Unguarded,
}

/// `None` for a call that has nothing to do with those marks.
pub fn marking(thunk: &ThunkId, arguments: &Value) -> Option<Marking> {
    match &*thunk.name {
        Restoring::NAME => Some(Marking::Unguarded),
        Erase::NAME => Some(Marking::Guarded),
        Administer::NAME => match decode_value(arguments).ok()? {
            Administer::Fence(_) | Administer::Restore(..) | Administer::RestoreSorted(..) => Some(Marking::Guarded),
            Administer::Load(entries) => entries
                .iter()
                .filter(|(key, _)| key.as_bytes() == Restoring::UNFINISHED.as_bytes())
                .map(|(_, marker)| match marker.as_ref().is_some_and(is_of_restore) {
                    true => Marking::Unguarded,
                    false => Marking::Guarded,
                })
                .max(),
            _ => None,
        },
        _ => None,
    }
}

/// Whether a call erases the history of rows, or writes entries that no change has caused.
#[inline]
pub fn rewrites_history(thunk: &ThunkId, arguments: &Value) -> bool {
    match &*thunk.name {
        DeleteRanges::NAME => {
            decode_value(arguments).is_ok_and(|DeleteRanges { ranges }| ranges.iter().any(history::overlaps))
        }
        Administer::NAME => matches!(decode_value(arguments), Ok(Administer::LoadHistory(_))),
        _ => false,
    }
}

/// A read that finds nothing if the database is empty enough for a restore.
pub fn any_data() -> Query {
    let mut ranges = protected::unprotected(&KeyRange::from(Key::default()).of_users());
    ranges.push(history::all_entries());
    Query {
        keys: Vec::new(),
        ranges: ranges.into_iter().map(|range| Scan::forward(range, 1)).collect(),
    }
}
