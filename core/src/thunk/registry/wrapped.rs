//! The footprint and the evaluation of a [`Wrapped`] record, which need the code of its thunk.

use super::{FootprintError, Registry, UnknownThunk};
use crate::key::{Key, KeyRange};
use crate::thunk::access::Access;
use crate::thunk::build::Build;
use crate::thunk::cost::{Effects, Metered};
use crate::thunk::evaluation::system_key;
use crate::thunk::invocation::Invocation;
use crate::thunk::{Keys, Reservations, View, Wrapped};
use crate::time::Timestamp;
use crate::transaction::{Abort, Footprint, Outcome, Transaction};

impl Wrapped {
    /// The footprint of the record. It fails like [`Registry::footprint`].
    pub(super) fn footprint(&self, registry: &Registry) -> Result<Footprint, FootprintError> {
        let footprint = self.with_guards(self.own_footprint(registry)?);
        Ok(match (&self.keys, self.holder) {
            // Nothing is scheduled by the footprint of an open transaction.
            (Keys::Open | Keys::OpenWithin(_) | Keys::Scheduled(_) | Keys::InGroup { .. }, _) => footprint,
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
            Keys::Open | Keys::Scheduled(_) | Keys::InGroup { .. } => none.scan(KeyRange::from(Key::default())),
            Keys::Declared | Keys::Discovered(_) | Keys::DiscoveredRun(..) => declared,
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
            Keys::OpenWithin(ranges)
            | Keys::InGroup {
                scope: Some(ranges), ..
            } => Access::Within(ranges, wrapped.group()),
            Keys::Open | Keys::Scheduled(_) | Keys::InGroup { .. } => {
                Access::Within(&[KeyRange::from(Key::default())], wrapped.group())
            }
            _ if !wrapped.yields() => Access::Declared(&transaction.footprint),
            _ => match wrapped.own_footprint(registry) {
                Ok(footprint) => {
                    own = footprint;
                    match wrapped.keys.discovered() {
                        Some(_) => Access::Discovered(&own),
                        None => Access::Declared(&own),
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
            rules: Self::rules(&transaction.arguments),
            cost: guarded.cost(),
            run: wrapped.keys.run(),
            is_marked: Build::of(transaction).is_some(),
        };
        let mut effects = registry.invoke(&invocation, &access, view)?;
        let abort = match &effects.outcome {
            Outcome::Committed(_) if !wrapped.yields() || effects.writes.is_empty() && wrapped.holder.is_none() => None,
            Outcome::Committed(_) if !view.has_groups() => {
                wrapped.meet(Reservations::key(), &mut effects, now, view).err()
            }
            Outcome::Committed(_) => {
                let Footprint { reads, writes, .. } = &transaction.footprint;
                let mut lists = reads.iter().chain(writes).filter(|key| Reservations::is_under(key));
                lists.find_map(|list| wrapped.meet(list.clone(), &mut effects, now, view).err())
            }
            Outcome::Aborted(abort) => wrapped.restated(abort),
        };
        let cost = effects.cost;
        Ok(abort.map_or(effects, |abort| Effects::aborted(abort, cost)))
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
