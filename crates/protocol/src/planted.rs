//! Deliberate bugs, with which the model check and the sweep show that they find bugs.
//!
//! Each one replaces a single decision of the core by a wrong one. The checks for them answer no
//! until [`Node::plant`] is called. They are behind no feature, because a program with the test kit
//! would then compile the core twice.
//!
//! [`Node::plant`]: super::node::Node

use std::fmt;

/// A bug of the core that can be planted. Never use it in production.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Bug {
    /// The answer to a prepare does not wait for syncs that are under way. These then raise the
    /// row, although the epoch is fenced.
    LateSyncRaisesFencedRow,
    /// The cut is the lowest position among the answers instead of the highest.
    LowestCut,
    /// The next epoch starts above the lowest cut, and not above every cut and clock.
    StartBelowPromise,
    /// A strict read keeps its promise after the epoch of that promise has ended.
    StrictReadCarriedOver,
    /// A node that has restarted continues its own stream.
    StreamContinued,
    /// A member votes for a decree without the records up to its cut.
    VoteWithoutRecords,
    /// A node accepts a peer that comes with another disk.
    StorageUnchecked,
    /// A node accepts an older run of a peer like the latest one.
    RunUnchecked,
    /// A node accepts a peer whose folder lacks writes that the peer had told of.
    CeilingUnremembered,
    /// A node uses the fastest clock that it hears as the time.
    StartFromFastest,
    /// Two epochs count as the same if they have the same number.
    EpochByNumber,
    /// Any node with a certificate of the cluster may send messages in the name of its
    /// coordinators.
    AppendFromStranger,
    /// A record is skipped although some replicas may have evaluated it.
    SkipAboveEvaluatedIgnored,
    /// A transaction gets another id when it is passed on to another coordinator.
    ForwardedUnderNewId,
    /// A coordinator without clients promises ahead, and does not say so. All clocks follow it.
    PromiseAheadUndeclared,
    /// The writes of refused starts lengthen the log of an older copy, which forgets the refusals.
    RefusalWornDown,
}

impl Bug {
    /// All of them.
    pub const ALL: [Self; 16] = [
        Self::LateSyncRaisesFencedRow,
        Self::LowestCut,
        Self::StartBelowPromise,
        Self::StrictReadCarriedOver,
        Self::StreamContinued,
        Self::VoteWithoutRecords,
        Self::StorageUnchecked,
        Self::RunUnchecked,
        Self::CeilingUnremembered,
        Self::StartFromFastest,
        Self::EpochByNumber,
        Self::AppendFromStranger,
        Self::SkipAboveEvaluatedIgnored,
        Self::ForwardedUnderNewId,
        Self::PromiseAheadUndeclared,
        Self::RefusalWornDown,
    ];

    /// The name, as the command line of a checker takes it.
    pub const fn name(self) -> &'static str {
        match self {
            Self::LateSyncRaisesFencedRow => "late-sync",
            Self::LowestCut => "lowest-cut",
            Self::StartBelowPromise => "low-start",
            Self::StrictReadCarriedOver => "carried-read",
            Self::StreamContinued => "continued-stream",
            Self::VoteWithoutRecords => "empty-vote",
            Self::StorageUnchecked => "storage-unchecked",
            Self::RunUnchecked => "run-unchecked",
            Self::CeilingUnremembered => "ceiling-unremembered",
            Self::StartFromFastest => "start-from-fastest",
            Self::EpochByNumber => "epoch-by-number",
            Self::AppendFromStranger => "append-from-stranger",
            Self::SkipAboveEvaluatedIgnored => "skip-above-evaluated-ignored",
            Self::ForwardedUnderNewId => "forward-twice",
            Self::PromiseAheadUndeclared => "promise-ahead-undeclared",
            Self::RefusalWornDown => "refusal-worn-down",
        }
    }
}

impl fmt::Display for Bug {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// Which bug is planted, if any.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Planted {
    bug: Option<Bug>,
}

impl Planted {
    /// This bug, and no other.
    pub(crate) const fn only(bug: Bug) -> Self {
        Self { bug: Some(bug) }
    }

    /// Whether `bug` is planted.
    pub(crate) fn is(self, bug: Bug) -> bool {
        self.bug == Some(bug)
    }
}
