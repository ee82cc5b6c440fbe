//! The record in which handles submit a thunk: it says how the thunk gets its keys, what earlier
//! stages saw, and which attempt this is.
//!
//! Every registry has the wrapper, and nodes declare it like any thunk. Bare and
//! [guarded](crate::thunk::Guarded) records are evaluated by the rules of level 2.

pub(super) mod plain;

use serde::{Deserialize, Serialize};

use self::plain::Plain;
use super::rules::{Rules, STAMP_BITS};
use crate::codec::{self, DecodeError};
use crate::encoding::{Decode, Encode};
use crate::id::{GroupId, TransactionId};
use crate::key::{Key, KeyRange, Value};
use crate::thunk::job::Run;
use crate::thunk::{Evaluation, Guards, Thunk};
use crate::time::{Hlc, Timestamp};
use crate::transaction::{Abort, Footprint, ThunkId, Transaction, WRAPPER_NAME};

/// A thunk with its arguments, and the terms on which it is evaluated.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Wrapped {
    pub thunk: ThunkId,
    pub arguments: Value,
    pub keys: Keys,
    pub stages: Option<Stages>,
    /// The holder of the transaction's reservation, which ends when this commits.
    pub holder: Option<TransactionId>,
    pub retry: Option<Retry>,
}

/// The encoding of a wrapper that is not [plain](Plain). Its first byte holds only its stamp.
#[derive(Decode)]
struct General(u8, Wrapped);

/// What a wrapped thunk may touch.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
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
    /// Any key of one group. Another key ends the attempt with [`Abort::KeyMissed`].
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
    pub(super) fn are_open(&self) -> bool {
        *self != Self::Declared && self.discovered().is_none()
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
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Stages {
    pub guards: Guards,
    /// The encoded reason, if the stages [declined](Abort::Declined).
    pub reason: Option<Value>,
    /// The first row to expire among those that the stages saw, and when it does.
    pub expiry: Option<(Hlc, Key)>,
}

/// Links a later attempt to the first one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Retry {
    /// The id of the first attempt, which is the one that the caller and the thunk know.
    pub id: TransactionId,
    /// How many attempts came before this one.
    pub number: u32,
    /// The timestamp of the first attempt. An open transaction yields only to older reservations,
    /// so a stream of staged transactions cannot starve it.
    pub since: Timestamp,
}

impl Wrapped {
    /// The name under which nodes declare the wrapper.
    pub const NAME: &'static str = WRAPPER_NAME;

    /// The first attempt at a thunk without stages.
    pub fn new(thunk: ThunkId, arguments: Value, keys: Keys) -> Self {
        Self {
            thunk,
            arguments,
            keys,
            stages: None,
            holder: None,
            retry: None,
        }
    }

    /// The name and version of the wrapper.
    pub fn id() -> ThunkId {
        ThunkId::of::<Declaration>()
    }

    /// Whether `thunk` is the wrapper.
    #[inline]
    pub fn is(thunk: &ThunkId) -> bool {
        &*thunk.name == Self::NAME && thunk.version == Declaration::VERSION
    }

    /// The wrapper in these arguments; `None` for another thunk, and for malformed arguments.
    pub fn of(thunk: &ThunkId, arguments: &Value) -> Option<Self> {
        Self::is(thunk).then(|| Self::decode(arguments).ok())?
    }

    pub(super) fn decode(arguments: &Value) -> Result<Self, DecodeError> {
        match Plain::parse(arguments).and_then(Plain::to_wrapped) {
            Some(wrapped) => Ok(wrapped),
            None => match codec::decode_plain(arguments.as_bytes())? {
                General(first, wrapped) if first == Rules::of_wrapper(first).stamp() => Ok(wrapped),
                General(kind, _) => Err(DecodeError::Malformed {
                    expected: "wrapper",
                    reason: format!("unknown kind {kind}"),
                }),
            },
        }
    }

    /// The rules of a record with these arguments.
    pub(super) fn rules(arguments: &Value) -> Rules {
        Rules::of_wrapper(arguments.as_bytes().first().copied().unwrap_or(0))
    }

    /// Replaces the stamp by that of the latest rules, whatever the client has sent.
    pub(super) fn stamp(arguments: &mut Value) {
        let stamp = Rules::LATEST.stamp();
        if let [first, rest @ ..] = arguments.as_bytes()
            && first & STAMP_BITS != stamp
        {
            *arguments = Value::joined([&[(first & !STAMP_BITS) | stamp], rest]);
        }
    }

    /// The arguments of its record.
    pub fn encode(self) -> Value {
        self.to_value()
    }

    pub fn to_value(&self) -> Value {
        Plain::of(self)
            .and_then(Plain::encode)
            .unwrap_or_else(|| codec::plain_value(&(0_u8, self)))
    }

    /// Whether this is an open transaction, whose footprint does not say what it may write.
    pub fn is_open(transaction: &Transaction) -> bool {
        let Transaction { thunk, arguments, .. } = transaction;
        let is_open = |wrapped: Self| wrapped.keys.are_open();
        Self::is(thunk)
            && Plain::parse(arguments).map_or_else(|| Self::decode(arguments).is_ok_and(is_open), |plain| plain.is_open)
    }

    /// The group in which it is open.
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
    /// other transaction, whose footprint can be checked before it is submitted.
    #[must_use]
    pub fn confined(self, prefixes: &[Key]) -> Option<Self> {
        let scope = prefixes.iter().cloned().map(KeyRange::prefix);
        let ranges = match &self.keys {
            Keys::Open
            | Keys::InGroup {
                scope: None, run: None, ..
            } => scope.collect(),
            Keys::OpenWithin(before)
            | Keys::InGroup {
                scope: Some(before),
                run: None,
                ..
            } => {
                // Two prefixes either share no key, or one has all keys of the other.
                let narrower = |one: &KeyRange, other: &KeyRange| match one.covers(other) {
                    true => Some(other.clone()),
                    false => other.covers(one).then(|| one.clone()),
                };
                let shared = |prefix| before.iter().filter_map(move |range| narrower(range, &prefix));
                scope.flat_map(shared).collect()
            }
            _ => return None,
        };
        let keys = match self.group() {
            Some(group) => Keys::InGroup {
                group,
                scope: Some(ranges),
                run: None,
            },
            None => Keys::OpenWithin(ranges),
        };
        Some(Self { keys, ..self })
    }

    /// Whether it yields to reservations.
    #[inline]
    pub(crate) fn yields(&self) -> bool {
        self.stages.is_some() || self.keys != Keys::Declared
    }
}

/// Stands for the wrapper in a registry, which evaluates it without this code.
#[derive(Serialize, Deserialize)]
pub(crate) struct Declaration;

impl Thunk for Declaration {
    const NAME: &'static str = Wrapped::NAME;
    const VERSION: u32 = 1;
    type Output = ();

    fn evaluate(&self, _: &mut Evaluation<'_>) -> Result<(), Abort> {
        Err(Abort::Refused(format!("{} cannot be nested", Self::NAME)))
    }
}
