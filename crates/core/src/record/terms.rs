//! The terms on which a thunk is evaluated: how it gets its keys, what earlier stages saw, and
//! which attempt this is.
//!
//! The order of fields and variants is their stored format.

use crate::encoding::{Decode, Encode};
use crate::id::{GroupId, TransactionId};
use crate::key::{Key, KeyRange, Value};
use crate::thunk::Guards;
use crate::thunk::job::Run;
use crate::time::{Hlc, Timestamp};
use crate::transaction::Footprint;

#[derive(Clone, Debug, PartialEq, Eq, Hash, Encode, Decode)]
pub struct Terms {
    pub keys: Keys,
    pub stages: Option<Stages>,
    /// The holder of the transaction's reservation, which ends when this commits.
    pub holder: Option<TransactionId>,
    /// `None` for a first attempt.
    pub retry: Option<Retry>,
}

/// What a thunk may touch.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Encode, Decode)]
pub enum Keys {
    /// Its footprint.
    Declared,
    /// Any key of users.
    Open,
    /// Any key in these ranges, which are the scope of its client.
    OpenWithin(Vec<KeyRange>),
    /// Its footprint, and what it touched in a dry run. Only logs of level 3 hold this.
    Discovered(Footprint),
    /// Any key of users, if this run of a job is due.
    Scheduled(Run),
    /// Any key of one group. Another key ends the attempt with
    /// [`KeyMissed`](crate::transaction::Abort::KeyMissed).
    InGroup {
        group: GroupId,
        /// The scope of its client, if that has one.
        scope: Option<Vec<KeyRange>>,
        /// The run of a job that must be due. Only logs of level 3 have one here.
        run: Option<Run>,
    },
    /// The same as [`Keys::Discovered`], if this run of a job is due.
    DiscoveredRun(Footprint, Run),
    /// The same as [`Keys::Scheduled`] for a built-in job, but with the arguments that the job has
    /// by then. If there is a further batch, the job keeps its id and is due at this time. So the
    /// run of that batch can be submitted before this one has ended.
    Batch(Run, Hlc),
}

impl Keys {
    pub fn in_group(group: GroupId) -> Self {
        Self::InGroup {
            group,
            scope: None,
            run: None,
        }
    }

    /// Whether the footprint does not say what the thunk may touch.
    pub(crate) fn are_open(&self) -> bool {
        !matches!(self, Self::Declared | Self::Discovered(_) | Self::DiscoveredRun(..))
    }

    /// The ranges to which the scope of its client limits an open thunk.
    pub(crate) fn scope(&self) -> Option<&[KeyRange]> {
        match self {
            Self::OpenWithin(ranges) => Some(ranges),
            Self::InGroup { scope, .. } => scope.as_deref(),
            _ => None,
        }
    }

    /// The keys that a dry run has found.
    pub(crate) fn discovered(&self) -> Option<&Footprint> {
        match self {
            Self::Discovered(found) | Self::DiscoveredRun(found, _) => Some(found),
            _ => None,
        }
    }

    /// The run of a job that must be due.
    pub fn run(&self) -> Option<Run> {
        match *self {
            Self::Scheduled(run) | Self::DiscoveredRun(_, run) | Self::Batch(run, _) => Some(run),
            Self::InGroup { run, .. } => run,
            _ => None,
        }
    }
}

/// What the stages before the thunk came to.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Encode, Decode)]
pub struct Stages {
    pub guards: Guards,
    /// The encoded reason, if the stages [declined](crate::transaction::Abort::Declined).
    pub reason: Option<Value>,
    /// The first row to expire among those that the stages saw, and when it does.
    pub expiry: Option<(Hlc, Key)>,
}

/// Links a later attempt to the first one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Encode, Decode)]
pub struct Retry {
    /// The id of the first attempt, which is the one that the caller and the thunk know.
    pub id: TransactionId,
    /// How many attempts came before this one.
    pub number: u32,
    /// The timestamp of the first attempt. An open transaction yields only to older reservations,
    /// so a stream of staged transactions cannot starve it.
    pub since: Timestamp,
}

impl Terms {
    /// The first attempt at a thunk without stages.
    pub const fn new(keys: Keys) -> Self {
        Self {
            keys,
            stages: None,
            holder: None,
            retry: None,
        }
    }

    /// The group in which the thunk is open.
    pub fn group(&self) -> Option<GroupId> {
        match self.keys {
            Keys::InGroup { group, .. } => Some(group),
            _ => None,
        }
    }

    /// `footprint` with what the stages have read.
    pub fn with_guards(&self, footprint: Footprint) -> Footprint {
        match &self.stages {
            Some(stages) => stages.guards.added_to(footprint),
            None => footprint,
        }
    }

    /// Whether stages came before the thunk.
    pub fn is_staged(&self) -> bool {
        self.stages.is_some()
    }

    /// The id that the record of a later attempt must have; `None` for a first attempt.
    pub fn attempt_id(&self) -> Option<TransactionId> {
        self.retry.map(|retry| retry.id.attempt(retry.number))
    }

    /// The id of the attempt before this one.
    pub fn previous_id(&self) -> Option<TransactionId> {
        self.retry.map(|retry| retry.id.attempt(retry.number.saturating_sub(1)))
    }

    /// Limits an open transaction to the keys with one of these prefixes. Returns `None` for any
    /// other transaction, whose footprint can be checked before it is submitted, and for the run
    /// of a job, which no client submits.
    pub fn confined(&self, prefixes: &[Key]) -> Option<Self> {
        if !self.keys.are_open() || self.keys.run().is_some() {
            return None;
        }
        let allowed = prefixes.iter().cloned().map(KeyRange::prefix);
        let ranges = match self.keys.scope() {
            Some(scope) => allowed.flat_map(|prefix| overlaps(scope, prefix)).collect(),
            None => allowed.collect(),
        };
        let keys = match self.group() {
            Some(group) => Keys::InGroup {
                group,
                scope: Some(ranges),
                run: None,
            },
            None => Keys::OpenWithin(ranges),
        };
        Some(Self { keys, ..self.clone() })
    }

    /// Whether the transaction yields to reservations.
    #[inline]
    pub fn yields(&self) -> bool {
        self.stages.is_some() || !matches!(self.keys, Keys::Declared)
    }
}

/// The parts of `scope` that lie within `prefix`. Two prefixes either share no key, or one has all
/// keys of the other.
fn overlaps(scope: &[KeyRange], prefix: KeyRange) -> impl Iterator<Item = KeyRange> {
    scope.iter().filter_map(move |range| {
        if range.covers(&prefix) {
            Some(prefix.clone())
        } else if prefix.covers(range) {
            Some(range.clone())
        } else {
            None
        }
    })
}
