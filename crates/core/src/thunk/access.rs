//! What a thunk may touch, and its single accesses.

use super::view::View;
use crate::id::GroupId;
use crate::key::{Key, KeyRange, history};
use crate::transaction::Footprint;

/// What a thunk may touch.
#[derive(Clone)]
pub(super) enum Access<'a> {
    /// What this footprint declares.
    Declared(&'a Footprint),
    /// The same, but a scan that reaches its limit needs only the part of its range that it passes.
    Discovered(&'a Footprint),
    /// Any key of users in these ranges, and in this group if there is one.
    Within(&'a [KeyRange], Option<GroupId>),
    /// Any key of users. What is touched is added to this footprint.
    Noted(Footprint),
    /// Any key of users, but only to read it.
    Reading,
}

/// One access of a thunk.
#[derive(Clone, Copy)]
pub(super) enum Touch<'a> {
    Reads(&'a Key),
    Scans(&'a KeyRange),
    Writes(&'a Key),
}

impl<'a> Touch<'a> {
    /// The key, or the first key of the range.
    #[inline(always)]
    pub(super) fn key(self) -> &'a Key {
        match self {
            Self::Reads(key) | Self::Writes(key) => key,
            Self::Scans(range) => range.start(),
        }
    }

    pub(super) fn verb(self) -> &'static str {
        match self {
            Self::Reads(_) => "reads",
            Self::Scans(_) => "scans",
            Self::Writes(_) => "writes",
        }
    }

    #[inline(always)]
    pub(super) fn is_declared_by(self, footprint: &Footprint) -> bool {
        match self {
            Self::Reads(key) => footprint.may_read(key),
            Self::Scans(range) => footprint.may_scan(range),
            Self::Writes(key) => footprint.may_write(key),
        }
    }

    pub(super) fn is_within(self, ranges: &[KeyRange]) -> bool {
        match self {
            Self::Scans(range) => range.is_empty() || ranges.iter().any(|allowed| allowed.covers(range)),
            Self::Reads(key) | Self::Writes(key) => ranges.iter().any(|allowed| allowed.contains(key)),
        }
    }

    /// Whether it may meet the history of rows.
    pub(super) fn is_of_history(self) -> bool {
        match self {
            Self::Reads(key) | Self::Writes(key) => history::contains(key),
            Self::Scans(range) => history::overlaps(range),
        }
    }

    pub(super) fn is_in(self, group: GroupId, view: &dyn View) -> bool {
        match self {
            Self::Reads(key) | Self::Writes(key) => view.is_in(group, key),
            Self::Scans(range) => view.is_all_in(group, range),
        }
    }

    pub(super) fn added_to(self, footprint: Footprint) -> Footprint {
        match self {
            Self::Reads(key) => footprint.read(key.clone()),
            Self::Scans(range) => footprint.scan(range.clone()),
            Self::Writes(key) => footprint.write(key.clone()),
        }
    }
}
