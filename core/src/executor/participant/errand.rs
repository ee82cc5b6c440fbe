//! Thunks of a group that other threads run. Each takes along everything that it may read, so it
//! needs no lock, and its effects are those that it would have in its turn.

use std::sync::Arc;

use super::super::serial::SerialExecutor;
use super::views::Own;
use super::{Kind, Participant, Slot};
use crate::groups::{Contribution, Given, Route, Values};
use crate::id::GroupId;
use crate::key::{Direction, Key, KeyRange, Value};
use crate::store::{Portion, Versions};
use crate::thunk::marks::copy_of;
use crate::thunk::{Effects, Registry, Resolve, View};
use crate::time::Timestamp;
use crate::transaction::{Record, Versioned};

/// How many records are looked at for one round of errands.
const AT_ONCE: usize = 64;

/// A record with the values of its keys.
#[derive(Debug)]
pub(crate) struct Errand {
    pub(crate) at: Timestamp,
    record: Arc<Record>,
    registry: Arc<Registry>,
    values: Values,
    group: GroupId,
    copies: Arc<Values>,
}

impl Errand {
    /// Runs the thunk. Returns `None` if it is not registered.
    pub(crate) fn run(&self) -> Option<Effects> {
        self.registry.evaluate(&self.record.transaction, self.at, self).ok()
    }
}

impl View for Errand {
    fn get(&self, key: &Key) -> Option<Versioned> {
        self.values.get(key)
    }

    fn scan(&self, range: &KeyRange, portion: Portion, direction: Direction) -> Vec<(Key, Versioned)> {
        self.values.scan(&range.of_users(), portion, direction)
    }

    fn has_groups(&self) -> bool {
        true
    }

    fn catalog(&self, key: &Key) -> Option<Value> {
        self.copies.get(&copy_of(self.group, key)).map(|found| found.value)
    }
}

impl Participant {
    /// The records whose thunks can run now beside each other. There are none while the first
    /// record has its effects, or if there would be only one.
    pub(crate) fn errands<V: Versions>(&mut self, executor: &SerialExecutor<V>) -> Vec<Errand> {
        if self.slots.len() < 2 || self.has_next() {
            return Vec::new();
        }
        self.go_ahead();
        let ready = self.woken.iter().copied().chain(self.schedule.ready()).take(AT_ONCE);
        let slots = ready.filter_map(|at| Some(&self.slots[self.place(at)?]));
        let mut slots: Vec<&Slot> = slots.collect();
        let costs = slots
            .iter()
            .filter_map(|slot| Some(slot.effects.as_ref()?.cost as usize));
        let mut bytes = self.schedule.bytes() + costs.sum::<usize>();
        slots.retain(|slot| self.is_errand(slot, executor));
        let [first, _, ..] = slots[..] else { return Vec::new() };
        let own = |at| Own {
            group: self.group,
            map: self.layout.map(),
            versions: executor.versions(),
            schedule: &self.schedule,
            at,
        };
        let copies = Arc::new(Values::new(own(first.at).copies()));
        let errand = |slot: &&Slot| {
            let footprint = &slot.record.transaction.footprint;
            let keys = footprint.reads.iter().chain(&footprint.writes);
            let mut values = own(slot.at).values(keys, std::iter::empty())?;
            for (_, given) in self.received.get(&slot.at).into_iter().flatten() {
                let Given::Present(given) = given else { return None };
                let Contribution::Values(given) = &**given else {
                    return None;
                };
                values = values.and(given.clone());
            }
            Some(Errand {
                at: slot.at,
                record: Arc::clone(&slot.record),
                registry: executor.shared_registry(),
                values,
                group: self.group,
                copies: Arc::clone(&copies),
            })
        };
        let has_room = |errand: &Errand| {
            bytes += errand.values.weight();
            bytes < self.ahead_bytes_max
        };
        slots.iter().filter_map(errand).take_while(has_room).collect()
    }

    /// Whether the thunk of the first record has run.
    pub(crate) fn has_next(&self) -> bool {
        self.slots
            .front()
            .is_some_and(|first| first.effects.is_some() || first.has_result)
    }

    /// Whether the group will run the thunk, over single keys that are all at hand.
    fn is_errand<V: Versions>(&self, slot: &Slot, executor: &SerialExecutor<V>) -> bool {
        let transaction = &slot.record.transaction;
        matches!(slot.kind, Kind::Routed(route) if route.evaluators.contains(self.group))
            && slot.effects.is_none()
            && transaction.footprint.ranges.is_empty()
            && Route::open_in(transaction).is_none()
            && !Resolve::is(&transaction.thunk)
            && self.awaited_by(slot).is_empty()
            && !self.journal.has(slot.at)
            && executor.compute_repeated(slot.at, transaction).is_none()
    }

    /// Takes the effects of an errand.
    pub(crate) fn on_errand(&mut self, at: Timestamp, effects: Effects) {
        if let Some(place) = self.place(at) {
            self.slots[place].effects = Some(Box::new(effects));
        }
    }
}
