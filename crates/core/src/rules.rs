//! The rules of evaluation that a record names.

use crate::encoding::{Decode, Encode};

/// The rules by which a record is evaluated. A logged record has the same outcome in every release,
/// so a rule changes only for records that say so, and never by the level of the replica.
///
/// The order of the variants is their stored format, so add new ones at the end.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
pub enum Rules {
    /// A scan pays for all own writes in its range, a reason does not name its type, and a NaN is
    /// stored with the bits that it has. Up to level 6, bare calls have these.
    #[default]
    Bare,
    /// A scan pays for what it reads, and a reason names its type.
    Level3,
    /// Besides, rows are exact, and the keys of the catalog and the schedule are protected.
    Level4,
    /// Besides, a thunk may delete the failure of a job, and decode its arguments by position.
    Level5,
    /// Besides, an output that cannot be read by position is encoded like a row.
    Level6,
    /// Besides, equal values have equal bytes, raw values and reasons carry their names, only a
    /// table writes its indexed rows, and calls wait for the first build of a unique index. Bare
    /// calls have these rules too.
    Level7,
}

impl Rules {
    /// Those of evaluations that are never logged, such as queries.
    pub const LATEST: Self = Self::Level7;
}
