//! The rules of evaluation that a record names, and how it names them.

/// The bits of a wrapper's first byte that hold its stamp. The lowest two bits hold its kind, and
/// the highest three are zero, for later levels.
pub(super) const STAMP_BITS: u8 = STAMP_OF_6;

const STAMP_OF_4: u8 = 0b100;
const STAMP_OF_5: u8 = 0b1100;
const STAMP_OF_6: u8 = 0b1_1100;

/// The version of the thunk by which a switch names the latest rules. A switch has no wrapper.
pub(super) const SWITCH_VERSION: u32 = 3;

/// The rules by which a record is evaluated. A logged record has the same outcome in every release,
/// so a rule changes only for records that say so, and never by the level of the replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Rules {
    /// A scan pays for all own writes in its range, a reason does not name its type, and a NaN is
    /// stored with the bits that it has.
    Bare,
    /// Those of a [wrapped](super::Wrapped) thunk: a scan pays for what it reads, and a reason
    /// names its type.
    Wrapped,
    /// Those of a wrapper that its coordinator has stamped: rows are exact, and the keys of the
    /// catalog and the schedule are protected.
    Stamped,
    /// Those of a wrapper with the stamp of level 5: besides, a thunk may delete the failure of a
    /// job, and decode its arguments by position.
    Level5,
    /// Those of a wrapper with the stamp of level 6: besides, an output that cannot be read by
    /// position is encoded like a row.
    Level6,
}

impl Rules {
    /// Those of new records, and of evaluations that are never logged, such as queries.
    pub(crate) const LATEST: Self = Self::Level6;

    /// The [bits](STAMP_BITS) by which a wrapper names these rules.
    #[inline]
    pub(super) fn stamp(self) -> u8 {
        match self {
            Self::Bare | Self::Wrapped => 0,
            Self::Stamped => STAMP_OF_4,
            Self::Level5 => STAMP_OF_5,
            Self::Level6 => STAMP_OF_6,
        }
    }

    /// The rules of a wrapper with this first byte.
    #[inline]
    pub(super) fn of_wrapper(first: u8) -> Self {
        match first {
            _ if first & STAMP_OF_6 == STAMP_OF_6 => Self::Level6,
            _ if first & STAMP_OF_5 == STAMP_OF_5 => Self::Level5,
            _ if first & STAMP_OF_4 != 0 => Self::Stamped,
            _ => Self::Wrapped,
        }
    }

    /// The rules of a switch of this version.
    pub(super) fn of_switch(version: u32) -> Self {
        match version {
            0 | 1 => Self::Stamped,
            2 => Self::Level5,
            3.. => Self::Level6,
        }
    }
}
