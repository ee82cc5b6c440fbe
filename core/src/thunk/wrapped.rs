//! The record in which handles submit a thunk: it says how the thunk gets its keys, what earlier
//! stages saw, and which attempt this is.
//!
//! Nodes declare the wrapper like any thunk. A cluster therefore refuses it while a member runs a
//! release without it, and handles then submit bare and [`Guarded`] records, which every release
//! evaluates to the same bytes.

mod plain;

use serde::{Deserialize, Serialize};

use self::plain::Plain;
use super::cost::{Effects, Metered};
use super::evaluation::{Access, system_key};
use super::registry::{Invocation, Rules};
use super::{Evaluation, FootprintError, Guarded, Guards, Registry, Reservations, Thunk, UnknownThunk, View};
use crate::codec::{self, DecodeError};
use crate::encoding::{Decode, Encode};
use crate::id::TransactionId;
use crate::key::{Key, KeyRange, Value};
use crate::time::Timestamp;
use crate::transaction::{Abort, Content, Footprint, Outcome, ThunkId, Transaction};

/// A thunk with its arguments, and the terms on which it is evaluated.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Wrapped {
    pub(crate) thunk: ThunkId,
    pub(crate) arguments: Value,
    pub(crate) keys: Keys,
    pub(crate) stages: Option<Stages>,
    /// The holder of the transaction's reservation, which ends when this commits.
    pub(crate) holder: Option<TransactionId>,
    pub(crate) retry: Option<Retry>,
}

/// The encoding of a wrapper that is not [plain](Plain). Its first byte is 0.
#[derive(Encode, Decode)]
enum General {
    Wrapped(Wrapped),
}

/// What a wrapped thunk may touch.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub(crate) enum Keys {
    /// Its footprint.
    Declared,
    /// Any key of users.
    Open,
    /// Any key in these ranges, which are the scope of its client.
    OpenWithin(Vec<KeyRange>),
    /// Its footprint, and what it touched in a dry run.
    Discovered(Footprint),
}

/// What the stages before the thunk came to.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub(crate) struct Stages {
    pub(crate) guards: Guards,
    /// The encoded reason, if the stages [declined](Abort::Declined).
    pub(crate) reason: Option<Value>,
}

/// Links a later attempt to the first one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub(crate) struct Retry {
    /// The id of the first attempt, which is the one that the caller and the thunk know.
    pub(crate) id: TransactionId,
    /// How many attempts came before this one.
    pub(crate) number: u32,
    /// The timestamp of the first attempt. An open transaction yields only to older reservations,
    /// so a stream of staged transactions cannot starve it.
    pub(crate) since: Timestamp,
}

impl Wrapped {
    /// The name under which nodes declare the wrapper.
    pub const NAME: &'static str = "plimsoll.wrapped";

    /// The first attempt at a thunk without stages.
    pub(crate) fn new(thunk: ThunkId, arguments: Value, keys: Keys) -> Self {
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
            None => codec::decode_plain(arguments.as_bytes()).map(|General::Wrapped(wrapped)| wrapped),
        }
    }

    /// The arguments of its record.
    pub fn encode(self) -> Value {
        Plain::of(&self).and_then(Plain::encode).unwrap_or_else(|| {
            let mut bytes = Vec::new();
            codec::encode_plain(&General::Wrapped(self), &mut bytes);
            Value::new(bytes)
        })
    }

    /// Whether this is an open transaction, whose footprint does not say what it may write.
    pub fn is_open(transaction: &Transaction) -> bool {
        let Transaction { thunk, arguments, .. } = transaction;
        let is_open = |wrapped: Self| matches!(wrapped.keys, Keys::Open | Keys::OpenWithin(_));
        Self::is(thunk)
            && Plain::parse(arguments).map_or_else(|| Self::decode(arguments).is_ok_and(is_open), |plain| plain.is_open)
    }

    /// The wrapper of a transaction that is a later attempt; `None` for all others.
    pub(crate) fn of_retry(Transaction { thunk, arguments, .. }: &Transaction) -> Option<Self> {
        let may_be = Self::is(thunk) && Plain::parse(arguments).is_none();
        may_be
            .then(|| Self::decode(arguments).ok())?
            .filter(|wrapped| wrapped.retry.is_some())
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
    pub(crate) fn previous_id(&self) -> Option<TransactionId> {
        self.retry.map(|retry| retry.id.attempt(retry.number.saturating_sub(1)))
    }

    /// Limits an open transaction to the keys with one of these prefixes. Returns `None` for any
    /// other transaction, whose footprint can be checked before it is submitted.
    #[must_use]
    pub fn confined(self, prefixes: &[Key]) -> Option<Self> {
        let scope = prefixes.iter().cloned().map(KeyRange::prefix);
        let ranges = match &self.keys {
            Keys::Open => scope.collect(),
            Keys::OpenWithin(before) => {
                // Two prefixes either share no key, or one has all keys of the other.
                let narrower = |one: &KeyRange, other: &KeyRange| match one.covers(other) {
                    true => Some(other.clone()),
                    false => other.covers(one).then(|| one.clone()),
                };
                let shared = |prefix| before.iter().filter_map(move |range| narrower(range, &prefix));
                scope.flat_map(shared).collect()
            }
            Keys::Declared | Keys::Discovered(_) => return None,
        };
        let keys = Keys::OpenWithin(ranges);
        Some(Self { keys, ..self })
    }

    /// What identifies a wrapped transaction under its id; `None` for any other. Runs of stages may
    /// end in different thunks, so all staged transactions have one content.
    pub(crate) fn content_of(thunk: &ThunkId, arguments: &Value) -> Option<Content> {
        if let Some(plain) = Self::is(thunk).then(|| Plain::parse(arguments))? {
            return Some(plain.content());
        }
        let wrapped = Self::decode(arguments).ok()?;
        Some(match wrapped.stages {
            Some(_) => Content::of(thunk, &Value::default()),
            None => Content::of(&wrapped.thunk, &wrapped.arguments),
        })
    }

    /// Whether it yields to reservations. Without the wrapper, such a transaction is [`Guarded`].
    pub(crate) fn yields(&self) -> bool {
        self.stages.is_some() || self.keys != Keys::Declared
    }

    /// The footprint of the record. It fails like [`Registry::footprint`].
    pub(super) fn footprint(&self, registry: &Registry) -> Result<Footprint, FootprintError> {
        let mut footprint = self.own_footprint(registry)?;
        if let Some(stages) = &self.stages {
            footprint = stages.guards.added_to(footprint);
        }
        Ok(match (&self.keys, self.holder) {
            // Nothing is scheduled by the footprint of an open transaction.
            (Keys::Open | Keys::OpenWithin(_), _) => footprint,
            _ if !self.yields() => footprint,
            (_, Some(_)) => footprint.write(Reservations::key()),
            (_, None) => footprint.read(Reservations::key()),
        })
    }

    /// What the thunk itself may touch.
    fn own_footprint(&self, registry: &Registry) -> Result<Footprint, FootprintError> {
        let none = Footprint::new();
        let discovered = match &self.keys {
            Keys::Discovered(found) => found,
            _ => &none,
        };
        let declared = registry.footprint_within_wrapper(&self.thunk, &self.arguments, discovered)?;
        Ok(match &self.keys {
            Keys::Open => none.scan(KeyRange::from(Key::default())),
            Keys::OpenWithin(ranges) => none.scan_all(ranges.iter().cloned()),
            Keys::Declared | Keys::Discovered(_) => declared,
        })
    }

    /// Evaluates `transaction`, whose thunk is the wrapper. It fails like [`Registry::evaluate`].
    pub(super) fn evaluate_in(
        registry: &Registry,
        transaction: &Transaction,
        now: Timestamp,
        view: &dyn View,
    ) -> Result<Effects, UnknownThunk> {
        let malformed = |text| Ok(Effects::aborted(Abort::Malformed(text), 0));
        let wrapped = match Self::decode(&transaction.arguments) {
            Ok(wrapped) => wrapped,
            Err(error) => return malformed(format!("arguments: {error}")),
        };
        let own;
        let access = match &wrapped.keys {
            Keys::Open => Access::Within(&[KeyRange::from(Key::default())]),
            Keys::OpenWithin(ranges) => Access::Within(ranges),
            _ if !wrapped.yields() => Access::Declared(&transaction.footprint),
            _ => match wrapped.own_footprint(registry) {
                Ok(footprint) => {
                    own = footprint;
                    Access::Declared(&own)
                }
                Err(FootprintError::UnknownThunk(unknown)) => return Err(unknown),
                Err(error) => return malformed(error.to_string()),
            },
        };
        let mut guarded = Metered::new(view, 0);
        if let Some(Err(abort)) = wrapped
            .stages
            .as_ref()
            .map(|stages| stages.guards.check(&mut guarded, now))
        {
            return Ok(Effects::aborted(abort, guarded.cost()));
        }
        let invocation = Invocation {
            id: wrapped.retry.map_or(transaction.id, |retry| retry.id),
            thunk: &wrapped.thunk,
            arguments: &wrapped.arguments,
            now,
            rules: Rules::Wrapped,
            cost: guarded.cost(),
        };
        let mut effects = registry.invoke(&invocation, &access, view)?;
        let abort = match &effects.outcome {
            Outcome::Committed(_) => wrapped.meet_reservations(&mut effects, now, view).err(),
            Outcome::Aborted(abort) => wrapped.restated(abort),
        };
        let cost = effects.cost;
        Ok(abort.map_or(effects, |abort| Effects::aborted(abort, cost)))
    }

    /// Fails if a senior reservation covers one of the writes, and ends the own reservation
    /// otherwise. The look at the reservations is free, so that a dry run tells the true cost.
    fn meet_reservations(&self, effects: &mut Effects, now: Timestamp, view: &dyn View) -> Result<(), Abort> {
        if !self.yields() || effects.writes.is_empty() && self.holder.is_none() {
            return Ok(());
        }
        let Some(stored) = view.get(&Reservations::key()) else {
            return Ok(());
        };
        let mut reservations = Reservations::decode(Some(&stored.value), now.hlc)?;
        let written: Vec<Key> = effects.writes.keys().cloned().collect();
        let in_the_way = reservations.in_the_way(self.holder, &written);
        // Stages and key discovery get their turn by reserving, and an open transaction by its age.
        let is_open = self.stages.is_none() && !matches!(self.keys, Keys::Discovered(_));
        let since = self.retry.filter(|_| is_open).map_or(now, |retry| retry.since);
        if let Some((reservation, key)) = in_the_way.filter(|(reservation, _)| reservation.since < since) {
            return Err(reservation.refusal(key));
        }
        if self.holder.is_some_and(|holder| reservations.release(holder)) {
            effects.writes.insert(Reservations::key(), reservations.encode());
        }
        Ok(())
    }

    /// The abort of the whole transaction, if it is not that of the thunk.
    fn restated(&self, abort: &Abort) -> Option<Abort> {
        match (abort, &self.keys) {
            (Abort::Undeclared { thunk, key, .. }, Keys::Discovered(_)) => Some(match key.is_system() {
                true => system_key(thunk, key),
                false => Abort::KeyMissed { key: key.clone() },
            }),
            (Abort::Refused(text), _) => Some(Abort::Declined {
                reason: self.stages.as_ref()?.reason.clone()?,
                text: text.clone(),
            }),
            _ => None,
        }
    }
}

/// The thunk that a record is about, with its arguments: the one inside a wrapper, or else the
/// record's own. Errors, traces and accounts name this one.
pub fn unwrapped(thunk: &ThunkId, arguments: &Value) -> (ThunkId, Value) {
    if let Some(wrapped) = Wrapped::of(thunk, arguments) {
        (wrapped.thunk, wrapped.arguments)
    } else if let Some(guarded) = Guarded::of(thunk, arguments) {
        (guarded.guarded(), guarded.arguments().clone())
    } else {
        (thunk.clone(), arguments.clone())
    }
}

impl Transaction {
    /// The thunk that the caller submitted, without any wrapper of Plimsoll's.
    pub fn submitted_thunk(&self) -> ThunkId {
        unwrapped(&self.thunk, &self.arguments).0
    }
}

/// Stands for the wrapper in a registry, which evaluates it by [`Wrapped::evaluate_in`].
#[derive(Serialize, Deserialize)]
pub(super) struct Declaration;

impl Thunk for Declaration {
    const NAME: &'static str = Wrapped::NAME;
    const VERSION: u32 = 1;
    type Output = ();

    fn evaluate(&self, _: &mut Evaluation<'_>) -> Result<(), Abort> {
        Err(Abort::Refused(format!("{} cannot be nested", Self::NAME)))
    }
}
