//! The rules of evaluation that a record names.

/// The rules by which a record is evaluated. A logged record has the same outcome in every release,
/// so a rule changes only for records that say so.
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
}
