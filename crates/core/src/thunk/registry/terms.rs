//! The footprint and the evaluation of a call with [`Terms`], which need the code of its thunk.

use super::{FootprintError, Registry, UnknownThunk};
use crate::key::{Key, KeyRange, Value};
use crate::record::{Stages, Submitted, Terms};
use crate::thunk::access::Access;
use crate::thunk::cost::{Effects, Metered};
use crate::thunk::evaluation::system_key;
use crate::thunk::invocation::Invocation;
use crate::thunk::{Reservations, View};
use crate::time::Timestamp;
use crate::transaction::{Abort, Footprint, Outcome, ThunkId};

impl Stages {
    /// Checks that the state just below `now` is as the stages saw it.
    fn check(&self, view: &mut Metered<'_>, now: Timestamp) -> Result<(), Abort> {
        self.guards.check(view, now)?;
        match &self.expiry {
            Some((end, key)) if *end <= now.hlc => Err(Abort::Stale {
                at: self.guards.at(),
                keys: vec![key.clone()],
            }),
            _ => Ok(()),
        }
    }
}

impl Terms {
    /// The footprint of a record of `call`, which has these terms.
    #[inline]
    pub(super) fn footprint(&self, registry: &Registry, call: &Submitted) -> Result<Footprint, FootprintError> {
        let footprint = self.with_guards(self.own_footprint(registry, &call.thunk, &call.arguments)?);
        // An open transaction waits for all earlier records anyway, so it need not name the
        // reservations.
        if self.keys.are_open() || !self.yields() {
            return Ok(footprint);
        }
        Ok(match self.holder {
            Some(_) => footprint.write(Reservations::key()),
            None => footprint.read(Reservations::key()),
        })
    }

    /// What the thunk itself may touch.
    #[inline]
    fn own_footprint(
        &self,
        registry: &Registry,
        thunk: &ThunkId,
        arguments: &Value,
    ) -> Result<Footprint, FootprintError> {
        // An open thunk declares nothing that counts, but this also checks its arguments.
        let declared = registry.footprint_on_terms(thunk, arguments, self.keys.discovered())?;
        if !self.keys.are_open() {
            return Ok(declared);
        }
        Ok(match self.keys.scope() {
            Some(ranges) => Footprint::new().scan_all(ranges.iter().cloned()),
            None => Footprint::of_all_keys(),
        })
    }

    /// Evaluates a record with these terms and this footprint. It fails like
    /// [`Registry::evaluate`].
    pub(super) fn evaluate(
        &self,
        registry: &Registry,
        footprint: &Footprint,
        invocation: &Invocation<'_>,
        view: &dyn View,
    ) -> Result<Effects, UnknownThunk> {
        assert!(self.yields(), "any other thunk just touches the record's footprint");
        let now = invocation.now;
        let all_keys = [KeyRange::from(Key::default())];
        let own_footprint;
        let access = if self.keys.are_open() {
            Access::Within(self.keys.scope().unwrap_or(&all_keys), self.group())
        } else {
            // The record's footprint also has the guards and the reservations, which the thunk
            // has not declared.
            own_footprint = match self.own_footprint(registry, invocation.thunk, invocation.arguments) {
                Ok(footprint) => footprint,
                Err(FootprintError::UnknownThunk(unknown)) => return Err(unknown),
                Err(error) => return Ok(Effects::aborted(Abort::Malformed(error.to_string()), 0)),
            };
            match self.keys.discovered() {
                Some(_) => Access::Discovered(&own_footprint),
                None => Access::Declared(&own_footprint),
            }
        };

        let mut effects = match &self.stages {
            Some(stages) => {
                let mut metered = Metered::new(view, 0);
                if let Err(abort) = stages.check(&mut metered, now) {
                    return Ok(Effects::aborted(abort, metered.cost()));
                }
                let cost = metered.cost();
                registry.invoke(&Invocation { cost, ..*invocation }, &access, view)?
            }
            None => registry.invoke(invocation, &access, view)?,
        };

        let abort = match &effects.outcome {
            Outcome::Committed(_) => self.meet_reservations(footprint, &mut effects, now, view).err(),
            Outcome::Aborted(abort) => self.restated(abort),
        };
        Ok(match abort {
            Some(abort) => Effects::aborted(abort, effects.cost),
            None => effects,
        })
    }

    /// Checks the writes of a thunk that has committed against each list of reservations that
    /// concerns its record.
    #[inline]
    fn meet_reservations(
        &self,
        footprint: &Footprint,
        effects: &mut Effects,
        now: Timestamp,
        view: &dyn View,
    ) -> Result<(), Abort> {
        if effects.writes.is_empty() && self.holder.is_none() {
            return Ok(());
        }
        if !view.has_groups() {
            return self.meet(Reservations::key(), effects, now, view);
        }
        let keys = footprint.reads.iter().chain(&footprint.writes);
        for list in keys.filter(|key| Reservations::is_under(key)) {
            self.meet(list.clone(), effects, now, view)?;
        }
        Ok(())
    }

    /// Fails if a senior reservation under `list` covers one of the writes, and ends the own one
    /// otherwise. The look at the reservations is free, so that a dry run tells the true cost.
    fn meet(&self, list: Key, effects: &mut Effects, now: Timestamp, view: &dyn View) -> Result<(), Abort> {
        let Some(stored) = view.get(&list) else {
            return Ok(());
        };
        let mut reservations = Reservations::decode(Some(&stored.value), now.hlc)?;
        let written: Vec<Key> = effects.writes.keys().cloned().collect();
        let in_the_way = reservations.in_the_way(self.holder, &written);
        // Stages and key discovery get their turn by reserving, and an open transaction by its age.
        let is_open = self.stages.is_none() && self.keys.discovered().is_none();
        let since = self.retry.filter(|_| is_open).map_or(now, |retry| retry.since);
        let since = self.keys.run().map_or(since, |run| Timestamp::last_at(run.due));
        if let Some((reservation, key)) = in_the_way.filter(|(reservation, _)| reservation.since < since) {
            return Err(reservation.refusal(key));
        }
        if self.holder.is_some_and(|holder| reservations.release(holder)) {
            effects.writes.insert(list, reservations.encode());
        }
        Ok(())
    }

    /// The abort of the whole transaction, if it is not that of the thunk.
    fn restated(&self, abort: &Abort) -> Option<Abort> {
        match (abort, self.keys.discovered()) {
            (Abort::Undeclared { thunk, key, .. }, Some(_)) => Some(match key.is_system() {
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
