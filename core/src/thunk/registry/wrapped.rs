//! The footprint and the evaluation of a [`Wrapped`] record, which need the code of its thunk.

use super::{FootprintError, Registry, UnknownThunk};
use crate::key::{Key, KeyRange};
use crate::thunk::cost::{Effects, Metered};
use crate::thunk::evaluation::{Access, system_key};
use crate::thunk::invocation::{Invocation, Rules};
use crate::thunk::job::Run;
use crate::thunk::{Keys, Reservations, View, Wrapped};
use crate::time::Timestamp;
use crate::transaction::{Abort, Footprint, Outcome, Transaction};

impl Wrapped {
    /// The footprint of the record. It fails like [`Registry::footprint`].
    pub(super) fn footprint(&self, registry: &Registry) -> Result<Footprint, FootprintError> {
        let mut footprint = self.own_footprint(registry)?;
        if let Some(stages) = &self.stages {
            footprint = stages.guards.added_to(footprint);
        }
        Ok(match (&self.keys, self.holder) {
            // Nothing is scheduled by the footprint of an open transaction.
            (Keys::Open | Keys::OpenWithin(_) | Keys::Scheduled(_), _) => footprint,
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
            Keys::Open | Keys::Scheduled(_) => none.scan(KeyRange::from(Key::default())),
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
            Keys::Open | Keys::Scheduled(_) => Access::Within(&[KeyRange::from(Key::default())]),
            Keys::OpenWithin(ranges) => Access::Within(ranges),
            _ if !wrapped.yields() => Access::Declared(&transaction.footprint),
            _ => match wrapped.own_footprint(registry) {
                Ok(footprint) => {
                    own = footprint;
                    match wrapped.keys {
                        Keys::Discovered(_) => Access::Discovered(&own),
                        _ => Access::Declared(&own),
                    }
                }
                Err(FootprintError::UnknownThunk(unknown)) => return Err(unknown),
                Err(error) => return malformed(error.to_string()),
            },
        };
        let mut guarded = Metered::new(view, 0);
        if let Some(Err(abort)) = wrapped.stages.as_ref().map(|stages| stages.check(&mut guarded, now)) {
            return Ok(Effects::aborted(abort, guarded.cost()));
        }
        let invocation = Invocation {
            id: wrapped.retry.map_or(transaction.id, |retry| retry.id),
            thunk: &wrapped.thunk,
            arguments: &wrapped.arguments,
            now,
            rules: Rules::Wrapped,
            cost: guarded.cost(),
            run: wrapped.run(),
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
        let since = self.run().map_or(since, |run| Timestamp::last_at(run.due));
        if let Some((reservation, key)) = in_the_way.filter(|(reservation, _)| reservation.since < since) {
            return Err(reservation.refusal(key));
        }
        if self.holder.is_some_and(|holder| reservations.release(holder)) {
            effects.writes.insert(Reservations::key(), reservations.encode());
        }
        Ok(())
    }

    fn run(&self) -> Option<Run> {
        match self.keys {
            Keys::Scheduled(run) => Some(run),
            _ => None,
        }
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
