//! The backoff of a member that was removed from the coordinators.

use std::fmt;
use std::time::Duration;

use plimsoll_core::encoding::{Decode, Encode};

/// Why a member was removed from the coordinators, and when it can be one again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Rest {
    /// How often it was removed within ten minutes.
    pub outings: u32,
    /// Whether the last time was because the other nodes had to wait for it. If not, it was silent.
    pub was_limping: bool,
    /// For how many milliseconds it must still be reachable without a pause.
    pub left_ms: u64,
}

impl fmt::Display for Rest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let why = if self.was_limping {
            "it kept the other nodes waiting"
        } else {
            "it stopped responding"
        };
        write!(f, "suspended as a coordinator because {why}")?;
        if self.outings > 1 {
            write!(f, ", {} times in ten minutes", self.outings)?;
        }
        match self.left_ms {
            0 => Ok(()),
            left_ms => write!(f, "; eligible again after {left_ms} ms without a stall"),
        }
    }
}

/// For how long the removal of a coordinator is remembered.
pub(super) const OUTINGS_KEPT_FOR: Duration = Duration::from_secs(600);

/// How long a removed coordinator must be heard, at least, before it coordinates again.
pub(super) const REST_MIN: Duration = Duration::from_secs(1);

/// The same if the others had to wait for it. Nothing but this time could show that it works better
/// than before.
pub(super) const REST_OF_LIMPING_MIN: Duration = Duration::from_secs(8);

/// The rest is not doubled beyond this.
pub(super) const REST_MAX: Duration = Duration::from_secs(128);
