//! The announcement of a watch in release 0.5.0.
//!
//! That release has no message for it. Any question for changes makes a replica keep the following
//! ones, so it sends a question for no keys, and ignores the answer.

use crate::engine::context::Context;
use crate::executor::{ChangesQuery, Place};
use crate::legacy::frames::Format;
use plimsoll_core::key::{Key, KeyRange};
use plimsoll_core::time::{Hlc, Timestamp};

/// The question that stands for an announcement.
pub fn query() -> ChangesQuery {
    ChangesQuery {
        range: KeyRange::new(Key::default(), Key::default()),
        after: Place::after(Timestamp::last_at(Hlc::ZERO)),
        limit: 1,
    }
}

/// The question to put to a group instead of an announcement, while a member may run that release.
/// A member of today's release answers it like any other question, which has the same effect.
pub(crate) fn substitute(cx: &Context) -> Option<ChangesQuery> {
    match cx.frame_format() {
        Format::Current => None,
        Format::Level6 { .. } => Some(query()),
    }
}
