//! The signs of life that one group has seen of a node, and the backoff that follows from them.

use std::time::Duration;

use super::lag::Lag;
use super::rest::{OUTINGS_KEPT_FOR, REST_MAX, REST_MIN, REST_OF_LIMPING_MIN};
use crate::config::Profile;
use plimsoll_core::time::{Hlc, Monotonic};

/// What one group knows of a node.
#[derive(Clone, Debug, Hash)]
pub(super) struct Signs {
    /// When the node last gave a sign in this group, directly or over a third node. The second kind
    /// counts here only: the members of another group may have no way to the node.
    pub(super) seen_at: Monotonic,
    pub(super) moved_at: Monotonic,
    /// How far its stream is known to reach.
    pub(super) position: Hlc,
    /// The same when the last pause of this node began.
    pub(super) slept_from: Hlc,
    /// Whether its stream has grown in this epoch.
    pub(super) has_moved: bool,
    /// Whether it has resigned. Then its stream will not grow again, and it holds back no other
    /// node.
    pub(super) has_resigned: bool,
    /// Whether it has given no sign in this group since it was removed or, in the root group, since
    /// this process began without it as a coordinator. It may be dead, or be heard in other groups
    /// and not know this one's epoch. It would then stall every epoch in which it coordinates.
    pub(super) is_unheard: bool,
    /// No earlier time counts as its rest.
    pub(super) rests_from: Monotonic,
    /// When it was removed from the coordinators, within the last ten minutes.
    pub(super) outings: Vec<Monotonic>,
    /// Whether its process had ended when it was last removed.
    pub(super) was_gone: bool,
    /// Whether it was last removed because it delayed the others, and not because it was gone.
    pub(super) was_limping: bool,
    pub(super) lag: Lag,
}

impl Signs {
    pub(super) fn new(now: Monotonic) -> Self {
        Self {
            seen_at: now,
            moved_at: now,
            position: Hlc::ZERO,
            slept_from: Hlc::ZERO,
            has_moved: false,
            has_resigned: false,
            is_unheard: false,
            rests_from: now,
            outings: Vec::new(),
            was_gone: false,
            was_limping: false,
            lag: Lag::default(),
        }
    }

    /// How often it was removed within the last ten minutes.
    pub(super) fn outings(&self, now: Monotonic) -> usize {
        let is_recent = |outing: &&Monotonic| now.since(**outing) < OUTINGS_KEPT_FOR;
        self.outings.iter().filter(is_recent).count()
    }

    /// How long it must be heard without a pause before it coordinates again. Each further removal
    /// doubles this time.
    pub(super) fn rest(&self, now: Monotonic, profile: &Profile) -> Duration {
        let first = match self.was_limping {
            true => REST_OF_LIMPING_MIN,
            false => REST_MIN,
        };
        match self.outings(now) {
            0 => Duration::ZERO,
            count => {
                let times = 2_u32.saturating_pow(count as u32 - 1);
                first.max(profile.suspect_after).saturating_mul(times).min(REST_MAX)
            }
        }
    }
}
