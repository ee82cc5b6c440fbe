//! What two groups compare of the records that both evaluate (I-33).

use crate::encoding::{Decode, Encode};
use crate::id::GroupId;
use crate::limits::DIGEST_INTERVAL;
use crate::time::Hlc;

/// A sum over the hashes of one group's results, for records that a partner evaluates too.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Encode, Decode)]
pub struct PairSum {
    /// The end of the digest interval in which the records lie.
    pub boundary: Hlc,
    pub partner: GroupId,
    pub value: u64,
}

impl PairSum {
    /// The sum over one record.
    pub fn of(at: Hlc, partner: GroupId, value: u64) -> Self {
        let boundary = Hlc::from_bits(at.bits().next_multiple_of(Hlc::ZERO.plus(DIGEST_INTERVAL).bits()));
        Self {
            boundary,
            partner,
            value,
        }
    }
}

/// Two groups have computed different results. Both times only rise, so nodes agree on them in
/// whatever order they hear of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Encode, Decode)]
pub struct Mismatch {
    /// Ascending.
    pub groups: [GroupId; 2],
    /// The end of the last interval in which they differed.
    pub found: Hlc,
    /// An administrator has accepted the differences up to here.
    pub accepted: Hlc,
}

impl Mismatch {
    /// Whether transactions over both groups are refused.
    pub fn is_open(&self) -> bool {
        self.found > self.accepted
    }

    /// What follows from two reports about the same groups.
    pub fn join(self, other: Self) -> Self {
        Self {
            found: self.found.max(other.found),
            accepted: self.accepted.max(other.accepted),
            ..self
        }
    }
}
