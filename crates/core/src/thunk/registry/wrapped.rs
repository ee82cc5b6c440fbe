//! The footprint and the evaluation of a [`Wrapped`] record, which need the code of its thunk.

use super::{FootprintError, Registry, UnknownThunk};
use crate::key::{Key, KeyRange};
use crate::record::Header;
use crate::thunk::access::Access;
use crate::thunk::cost::{Effects, Metered};
use crate::thunk::evaluation::system_key;
use crate::thunk::invocation::Invocation;
use crate::thunk::{Keys, Reservations, Stages, View, Wrapped};
use crate::time::Timestamp;
use crate::transaction::{Abort, Footprint, Outcome, Transaction};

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

impl Wrapped {
    /// The footprint of the record. It fails like [`Registry::footprint`].
    pub fn footprint(&self, registry: &Registry) -> Result<Footprint, FootprintError> {
        let footprint = self.with_guards(self.own_footprint(registry)?);
        Ok(match (&self.keys, self.holder) {
            // Nothing is scheduled by the footprint of an open transaction.
            (Keys::Open | Keys::OpenWithin(_) | Keys::Scheduled(_) | Keys::Batch(..) | Keys::InGroup { .. }, _) => {
                footprint
            }
            _ if !self.yields() => footprint,
            (_, Some(_)) => footprint.write(Reservations::key()),
            (_, None) => footprint.read(Reservations::key()),
        })
    }

    /// What the thunk itself may touch.
    fn own_footprint(&self, registry: &Registry) -> Result<Footprint, FootprintError> {
        let none = Footprint::new();
        let discovered = self.keys.discovered().unwrap_or(&none);
        let declared = registry.footprint_within_wrapper(&self.thunk, &self.arguments, discovered)?;
        Ok(match &self.keys {
            Keys::OpenWithin(ranges)
            | Keys::InGroup {
                scope: Some(ranges), ..
            } => none.scan_all(ranges.iter().cloned()),
            Keys::Open | Keys::Scheduled(_) | Keys::Batch(..) | Keys::InGroup { .. } => Footprint::of_all_keys(),
            Keys::Declared | Keys::Discovered(_) | Keys::DiscoveredRun(..) => declared,
        })
    }

    /// Evaluates the record that holds this wrapper. It fails like [`Registry::evaluate`].
    pub(super) fn evaluate_in(
        &self,
        registry: &Registry,
        header: &Header<'_>,
        now: Timestamp,
        view: &dyn View,
    ) -> Result<Effects, UnknownThunk> {
        let transaction = header.transaction;
        let own;
        let access = match &self.keys {
            Keys::OpenWithin(ranges)
            | Keys::InGroup {
                scope: Some(ranges), ..
            } => Access::Within(ranges, self.group()),
            Keys::Open | Keys::Scheduled(_) | Keys::Batch(..) | Keys::InGroup { .. } => {
                Access::Within(&[KeyRange::from(Key::default())], self.group())
            }
            _ if !self.yields() => Access::Declared(&transaction.footprint),
            _ => match self.own_footprint(registry) {
                Ok(footprint) => {
                    own = footprint;
                    match self.keys.discovered() {
                        Some(_) => Access::Discovered(&own),
                        None => Access::Declared(&own),
                    }
                }
                Err(FootprintError::UnknownThunk(unknown)) => return Err(unknown),
                Err(error) => return Ok(Effects::aborted(Abort::Malformed(error.to_string()), 0)),
            },
        };
        let mut guarded = Metered::new(view, 0);
        if let Some(Err(abort)) = self.stages.as_ref().map(|stages| stages.check(&mut guarded, now)) {
            return Ok(Effects::aborted(abort, guarded.cost()));
        }
        let invocation = Invocation {
            cost: guarded.cost(),
            next_batch: match self.keys {
                Keys::Batch(_, due) => Some(due),
                _ => None,
            },
            ..Invocation::of(header, &self.arguments, now)
        };
        let effects = registry.invoke(&invocation, &access, view)?;
        Ok(self.concluded(effects, transaction, now, view))
    }

    /// Does the same for a short wrapper, which is put together only if reservations may matter.
    #[inline]
    pub(super) fn evaluate_short(
        registry: &Registry,
        header: &Header<'_>,
        now: Timestamp,
        view: &dyn View,
    ) -> Result<Effects, UnknownThunk> {
        let Header { transaction, call, .. } = header;
        let access = match call.is_open() {
            true => Access::Within(&[KeyRange::from(Key::default())], None),
            false => Access::Declared(&transaction.footprint),
        };
        let effects = registry.invoke(&Invocation::of(header, &call.arguments(), now), &access, view)?;
        let may_meet = call.is_open()
            && !effects.writes.is_empty()
            && (view.has_groups() || view.get(&Reservations::key()).is_some());
        if may_meet && let Some(wrapped) = call.wrapped() {
            return Ok(wrapped.concluded(effects, transaction, now, view));
        }
        Ok(effects)
    }

    /// The effects of the record, given those of its thunk.
    fn concluded(&self, mut effects: Effects, transaction: &Transaction, now: Timestamp, view: &dyn View) -> Effects {
        let abort = match &effects.outcome {
            Outcome::Committed(_) if !self.yields() || effects.writes.is_empty() && self.holder.is_none() => None,
            Outcome::Committed(_) if !view.has_groups() => {
                self.meet(Reservations::key(), &mut effects, now, view).err()
            }
            Outcome::Committed(_) => {
                let Footprint { reads, writes, .. } = &transaction.footprint;
                let mut lists = reads.iter().chain(writes).filter(|key| Reservations::is_under(key));
                lists.find_map(|list| self.meet(list.clone(), &mut effects, now, view).err())
            }
            Outcome::Aborted(abort) => self.restated(abort),
        };
        let cost = effects.cost;
        abort.map_or(effects, |abort| Effects::aborted(abort, cost))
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
