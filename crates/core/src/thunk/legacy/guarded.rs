//! The last stage of a staged transaction at level 2: a thunk, with guards over what the earlier
//! stages saw.
//!
//! The guards are checked at the transaction's timestamp. If anything has changed of what the
//! stages saw, the transaction is [stale](Abort::Stale) on every replica. Later levels keep the
//! guards in the wrapper. Tests: `tests/staged/model.rs`, `tests/open/old_records.rs`.

use serde::{Deserialize, Serialize};

use crate::id::TransactionId;
use crate::key::Value;
use crate::thunk::access::Access;
use crate::thunk::cost::{Effects, Metered};
use crate::thunk::invocation::Invocation;
use crate::thunk::{Evaluation, FootprintError, Guards, Registry, Reservations, Thunk, UnknownThunk, View};
use crate::time::Timestamp;
use crate::transaction::{Abort, Footprint, Outcome, ThunkId};

/// A thunk with guards. Its output is that of the thunk. Logs of level 2 hold it, and no
/// handle submits it any more.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Guarded {
    name: String,
    version: u32,
    arguments: Value,
    guards: Guards,
    /// The holder of the transaction's reservation, if it has one. The reservation ends when this
    /// commits. With a reservation, the transaction yields only to senior ones.
    holder: Option<TransactionId>,
    /// What the thunk was found to touch, in addition to what it declares.
    found: Footprint,
}

impl Guarded {
    /// `thunk` with these encoded arguments, on condition that `guards` hold. `holder` is the
    /// holder of the transaction's reservation, if it has one.
    pub fn new(thunk: &ThunkId, arguments: Value, guards: Guards, holder: Option<TransactionId>) -> Self {
        Self {
            name: (*thunk.name).to_owned(),
            version: thunk.version,
            arguments,
            guards,
            holder,
            found: Footprint::new(),
        }
    }

    /// Adds what the thunk was [found](Thunk::FINDS_KEYS) to touch.
    #[must_use]
    pub fn touching(mut self, found: Footprint) -> Self {
        self.found = found;
        self
    }

    /// Whether `thunk` is this thunk.
    pub fn is(thunk: &ThunkId) -> bool {
        &*thunk.name == Self::NAME && thunk.version == Self::VERSION
    }

    /// The guarded thunk.
    pub fn guarded(&self) -> ThunkId {
        ThunkId {
            name: self.name.as_str().into(),
            version: self.version,
        }
    }

    /// The holder of the reservation that ends with this transaction, if there is one.
    pub fn holder(&self) -> Option<TransactionId> {
        self.holder
    }

    /// The encoded arguments of the guarded thunk.
    pub fn arguments(&self) -> &Value {
        &self.arguments
    }

    /// The footprint of the whole transaction: what the thunk may touch, what is guarded, and the
    /// reservations. It fails like [`Registry::footprint`].
    pub(in crate::thunk) fn whole_footprint(&self, registry: &Registry) -> Result<Footprint, FootprintError> {
        let footprint = self.guards.added_to(self.inner_footprint(registry)?);
        Ok(match self.holder {
            Some(_) => footprint.write(Reservations::key()),
            None => footprint.read(Reservations::key()),
        })
    }

    fn inner_footprint(&self, registry: &Registry) -> Result<Footprint, FootprintError> {
        registry.footprint_on_terms(&self.guarded(), &self.arguments, Some(&self.found))
    }

    /// Evaluates the record that holds this over `view`. If the guarded thunk is not
    /// registered, it returns an error, and nothing is known of the outcome.
    pub(in crate::thunk) fn evaluate_in(
        &self,
        registry: &Registry,
        invocation: &Invocation<'_>,
        view: &dyn View,
    ) -> Result<Effects, UnknownThunk> {
        let mut metered = Metered::new(view, 0);
        let aborted = |abort| Ok(Effects::aborted(abort, 0));
        let footprint = match self.inner_footprint(registry) {
            Ok(footprint) => footprint,
            Err(FootprintError::UnknownThunk(unknown)) => return Err(unknown),
            Err(error) => return aborted(Abort::Malformed(error.to_string())),
        };
        let reservations = match self.admit(&footprint, &mut metered, invocation.now) {
            Ok(reservations) => reservations,
            Err(abort) => return Ok(Effects::aborted(abort, metered.cost())),
        };
        let invocation = Invocation {
            cost: metered.cost(),
            ..*invocation
        };
        let mut effects = registry.invoke(&invocation, &Access::Declared(&footprint), view)?;
        if let Outcome::Aborted(Abort::Undeclared { key, .. }) = &effects.outcome
            && registry.finds_keys(invocation.thunk)
        {
            effects.outcome = Outcome::Aborted(Abort::KeyMissed { key: key.clone() });
        }
        if let (Outcome::Committed(_), Some(holder)) = (&effects.outcome, self.holder) {
            let mut reservations = reservations;
            if reservations.release(holder) {
                effects.writes.insert(Reservations::key(), reservations.encode());
            }
        }
        Ok(effects)
    }

    /// Checks whether the thunk may be evaluated at `now`. Returns the reservations that hold then.
    fn admit(&self, footprint: &Footprint, view: &mut Metered<'_>, now: Timestamp) -> Result<Reservations, Abort> {
        self.guards.check(view, now)?;
        let reservations = Reservations::read(view, now.hlc)?;
        match reservations.in_the_way(self.holder, &footprint.writes) {
            None => Ok(reservations),
            Some((reservation, key)) => Err(reservation.refusal(key)),
        }
    }
}

impl Thunk for Guarded {
    const NAME: &'static str = "plimsoll.guarded";
    const VERSION: u32 = 2;
    type Output = ();

    /// Only what is guarded. The registry knows the guarded thunk, and computes the footprint
    /// itself.
    fn footprint(&self) -> Footprint {
        self.guards.added_to(Footprint::new())
    }

    /// Always refuses. The registry evaluates this thunk itself, so this code runs only if another
    /// thunk calls it.
    fn evaluate(&self, _: &mut Evaluation<'_>) -> Result<(), Abort> {
        Err(Abort::Refused(format!(
            "{} is a transaction by itself: submit it, other thunks cannot call it",
            Self::NAME
        )))
    }
}
