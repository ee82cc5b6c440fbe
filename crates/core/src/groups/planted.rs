//! Deliberate bugs in the rules between groups, with which checkers show that they find bugs.

/// A rule between groups that is left out. Never plant one in production.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, strum::Display, strum::EnumString, strum::VariantArray)]
#[strum(serialize_all = "kebab-case")]
pub enum GroupBug {
    /// Groups evaluate without regard to the root group.
    NoRootWatermark,
    /// A record counts although it lies above the root group's cut of its coordinator.
    RootCutIgnored,
    /// A member of the root group acknowledges promises that are not durable.
    RootForgets,
    /// A timestamp lies above the promises in its own groups only.
    ClockPerGroup,
    /// A group does not wait for participants that the transaction only reads.
    NoVerdict,
    /// A replica that is asked for a record above its bound says that the record is absent.
    TimeoutAbsent,
    /// A record counts as present in a group that has cut it off.
    HeldIsPresent,
    /// A void record leaves an outcome for its id.
    VoidLedger,
    /// A group evaluates a transaction although its home knows the id.
    HomeIgnored,
    /// A record reads the newest value, and not the one below its timestamp.
    ReadLatest,
    /// A record does not wait for earlier ones that wait for another group.
    IgnorePending,
    /// A read sees each group at that group's own bound.
    OwnBounds,
    /// Contributions are deleted before their receivers have flushed.
    ForgottenEarly,
    /// A member of two groups also sends its contributions to another replica.
    CrossZone,
    /// Groups do not compare their results for the records that they share.
    NoPairDigest,
    /// Nothing is kept for a node that is taking a snapshot of a group.
    LearnerForgotten,
    /// A node deletes its replica as soon as it is no member of the group.
    EarlyDelete,
    /// The home of a transaction without declared keys follows from the keys that it has found.
    HomeByKey,

    // The rules of start values.
    /// A partner gives start values although a record of another runner may change them.
    OtherRunner,
    /// A runner also uses its writes from before the start value.
    SinceIgnored,
    /// A runner does not wait for its earlier records that may write the key.
    RunnerHasty,
    /// A runner remembers nothing, and takes that to mean that it has not written.
    WritesForgotten,
    /// A runner also uses the writes of later records.
    LaterWrite,

    // The late rules, L-1 to L-5.
    /// Records write a closed range.
    WritesWhileClosed,
    /// They do so if their front has not heard that it is closed.
    FrontsTrusted,
    /// The check from before a range was closed counts.
    ChecksEarly,
    /// A record counts with the route that an earlier map has given it.
    RouteKept,
    /// Records and snapshots get the latest map, whatever their time.
    LatestMap,
    /// A home by key follows the latest map.
    HomeMoves,
}

impl GroupBug {
    /// All of them.
    pub const ALL: &[Self] = <Self as strum::VariantArray>::VARIANTS;

    /// Those in the rules of start values.
    pub const OF_CHAINS: &[Self] = &[
        Self::OtherRunner,
        Self::SinceIgnored,
        Self::RunnerHasty,
        Self::WritesForgotten,
        Self::LaterWrite,
    ];

    /// Those in the late rules.
    pub const OF_LATE_RULES: &[Self] = &[
        Self::WritesWhileClosed,
        Self::FrontsTrusted,
        Self::ChecksEarly,
        Self::RouteKept,
        Self::LatestMap,
        Self::HomeMoves,
    ];
}
