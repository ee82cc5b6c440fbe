//! Below level 7, a node that receives nothing must say so itself.
//!
//! A node of release 0.5.0 does not judge its peers by their echoes. It would count a deaf one as
//! able to evaluate, although no record reaches it.

use crate::engine::context::Context;
use crate::legacy::frames::Format;
use plimsoll_core::quorum::majority;
use plimsoll_core::time::Monotonic;

/// Whether this node hears no majority, and has peers that may not notice.
pub(crate) fn must_be_reported(cx: &Context, now: Monotonic) -> bool {
    cx.frame_format() != Format::Current && cx.live_members(now).len() < majority(cx.root.all_members().len())
}
