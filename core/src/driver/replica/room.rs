//! What a driver does when memory or disk space is short: transactions wait for a flush, and on a
//! full disk only deletions are taken.
//!
//! See `docs/internals/storage.md#memory` and `#full-disks`. Tests: `tests/recovery/`.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use super::super::budget::Budget;
use super::super::call::{Call, Caller};
use super::super::observer::Observer;
use super::super::work::{Pressure, Work};
use super::{Driver, Effect, refuse};
use crate::codec::decode_value;
use crate::groups::Route;
use crate::id::GroupId;
use crate::names::tracing;
use crate::protocol::host::Shortage;
use crate::protocol::{self, Refusal};
use crate::thunk::{Delete, DeleteRange, DeleteRanges, Operation, Operations, Resolve};
use crate::time::{Monotonic, Now};
use crate::transaction::{ThunkId, Transaction};

/// How long a transaction waits for memory before it is refused.
const PATIENCE: Duration = Duration::from_secs(2);

/// How often the worker is asked to flush while memory is short, and while the disk is full.
const URGE_EVERY: [Duration; 2] = [Duration::from_millis(100), Duration::from_secs(1)];

/// How many bytes of deletions are taken while the log has no space beyond its present segment.
const LAST_DELETIONS_BYTES: usize = 256 << 10;

/// A member that is away gets records while they are less than half of the versions, or than this.
const REPLAYED_BYTES_MIN: u64 = 8 << 20;

/// What a driver knows of its memory and disk.
#[derive(Debug)]
pub(super) struct Room<C> {
    pub(super) budget: Budget,
    /// The worker's last measurement, and the last one that it has reported.
    measured: Arc<Mutex<Pressure>>,
    told: Pressure,
    /// The transactions that wait for a flush, by the group that needs it, each since when.
    waiting: BTreeMap<GroupId, VecDeque<(C, Call, Monotonic)>>,
    /// When the worker may be asked again; never until it has answered.
    urge_at: Monotonic,
    /// Whether the log has no room, and the bytes of the deletions that were taken since then.
    pub(super) is_log_full: bool,
    deletions_bytes: usize,
}

impl<C> Room<C> {
    pub(super) fn new((budget, measured): (Budget, Arc<Mutex<Pressure>>)) -> Self {
        Self {
            budget,
            measured,
            told: Pressure::default(),
            waiting: BTreeMap::new(),
            urge_at: Monotonic(0),
            is_log_full: false,
            deletions_bytes: 0,
        }
    }

    pub(super) fn measured(&self) -> Pressure {
        *self.measured.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn is_full(&self) -> bool {
        self.is_log_full || self.told.is_disk_full()
    }

    pub(super) fn on_log_has_room(&mut self) {
        (self.is_log_full, self.deletions_bytes) = (false, 0);
    }

    /// Whether the disk has room for this transaction.
    fn takes(&mut self, transaction: &Transaction) -> bool {
        /// About what a record takes in the log beside its arguments, and the keys in them again.
        const RECORD_BYTES: usize = 128;
        if !self.is_full() || !only_deletes(transaction) {
            return !self.is_full();
        }
        if self.is_log_full {
            self.deletions_bytes += RECORD_BYTES + 2 * transaction.arguments.as_bytes().len();
        }
        self.deletions_bytes <= LAST_DELETIONS_BYTES
    }

    fn needs_flush(&self) -> bool {
        self.told.is_pressed || self.told.is_disk_full() || !self.waiting.is_empty()
    }

    pub(super) fn wake_at(&self) -> Monotonic {
        let urge_at = self.needs_flush().then_some(self.urge_at);
        let firsts = self.waiting.values().filter_map(VecDeque::front);
        let overdue_at = firsts.map(|(.., since)| since.plus(PATIENCE));
        overdue_at.chain(urge_at).min().unwrap_or(Monotonic::NEVER)
    }

    pub(super) fn hold_back(&mut self, group: GroupId, call: (C, Call, Monotonic)) {
        self.waiting.entry(group).or_default().push_back(call);
    }

    /// Refuses the transactions that have waited since `until`.
    pub(super) fn refuse_until(&mut self, until: Monotonic, refusal: &Refusal, effects: &mut Vec<Effect<C>>) {
        self.waiting.retain(|_, calls| {
            while let Some((caller, ..)) = calls.pop_front_if(|(.., since)| *since <= until) {
                effects.push(refuse(caller, refusal.clone()));
            }
            !calls.is_empty()
        });
    }

    /// Asks the worker for a flush, unless that was done a moment ago.
    fn urge(&mut self, now: Monotonic, effects: &mut Vec<Effect<C>>) {
        if now >= self.urge_at {
            self.urge_at = Monotonic::NEVER;
            effects.push(Effect::Work(Work::Relieve));
        }
    }
}

fn only_deletes(transaction: &Transaction) -> bool {
    let thunk = &transaction.thunk;
    if *thunk == ThunkId::of::<Operations>() {
        let writes = |operation: &Operation| matches!(operation, Operation::Write(_));
        return decode_value(&transaction.arguments)
            .is_ok_and(|Operations { operations }| !operations.iter().any(writes));
    }
    [
        ThunkId::of::<Delete>(),
        ThunkId::of::<DeleteRange>(),
        ThunkId::of::<DeleteRanges>(),
    ]
    .contains(thunk)
        || Resolve::is(thunk)
}

impl<C: Caller> Driver<C> {
    /// The groups whose new transactions wait for a flush. The root group stands for all.
    pub(super) fn short_of_memory(&self) -> Vec<GroupId> {
        let mut short = self.host.unflushed(&self.node, self.host.limits.unflushed_bytes);
        short.extend(self.limits.room.told.is_pressed.then_some(GroupId::ROOT));
        short.extend(self.host.short_of(Shortage::Memory).map(|(group, _)| group));
        short
    }

    fn touches(&self, transaction: &Transaction, group: GroupId) -> bool {
        group == GroupId::ROOT || {
            let (layout, mut marked) = (self.host.layout(), transaction.clone());
            layout.mark(&mut marked);
            Route::of(&marked, layout.map()).participants.contains(group)
        }
    }

    /// The group for whose flush a call has to wait. On a full disk deletions wait for none.
    pub(super) fn awaited_flush(&self, call: &Call) -> Option<GroupId> {
        let Call::Submit { transaction, .. } = call else {
            return None;
        };
        let mut short = self.short_of_memory().into_iter();
        short.find(|group| !self.limits.room.is_full() && self.touches(transaction, *group))
    }

    /// Checks that this node has disk space for a transaction, and a majority in each of its
    /// groups.
    pub(super) fn check_disks(&mut self, transaction: &Transaction) -> Result<(), Refusal> {
        let own = (!self.limits.room.takes(transaction)).then(|| self.node.id());
        let is_needed = |(group, _): &(GroupId, _)| self.touches(transaction, *group) && !only_deletes(transaction);
        let other = self.host.short_of(Shortage::Disk).find(is_needed);
        own.or(other.map(|(_, node)| node))
            .map_or(Ok(()), |node| Err(Refusal::StorageFull { node }))
    }

    /// Follows the progress of evaluation with the gate and the bounds.
    pub(super) fn on_evaluated(&mut self, now: Now, effects: &mut Vec<Effect<C>>) {
        let is_behind = self.nodes().any(|(_, node)| node.is_member() && node.is_behind());
        let (own, coordinators) = (self.node.id(), &self.node.membership().coordinators);
        let place = coordinators.iter().position(|coordinator| *coordinator == own);
        self.callers.gate.set_behind(is_behind);
        let gate = &self.callers.gate;
        gate.set_place(place.unwrap_or_default(), coordinators.len());
        self.bound_records();
        let half = self.host.limits.unflushed_bytes / 2;
        if !self.host.unflushed(&self.node, half).is_empty() {
            self.limits.room.urge(now.monotonic, effects);
        }
    }

    /// Bounds the records of the node, by the budget and by the size of a snapshot.
    pub(super) fn bound_records(&mut self) {
        let replayed = |stored: u64| (stored / 2).max(REPLAYED_BYTES_MIN) as usize;
        let (stored, budget) = (self.limits.room.measured().stored_bytes, self.limits.room.budget);
        self.host.limits.unflushed_bytes = budget.unflushed_records_bytes();
        self.host.limits.gathered_bytes = budget.answers_bytes();
        self.host.bound_records(
            &mut self.node,
            budget.records_bytes(),
            stored.map_or(usize::MAX, replayed),
        );
    }

    pub(super) fn on_pressure(&mut self, pressure: Pressure, now: Now) -> protocol::Input {
        let (node, before) = (self.node.id(), std::mem::replace(&mut self.limits.room.told, pressure));
        if pressure.wants_credit {
            self.limits.backpressure.on_asked(now.monotonic);
        }
        let free_mib = pressure.space.map_or(0, |space| space.free() >> 20);
        if pressure.is_disk_full() && !before.is_disk_full() {
            tracing::warn!(%node, free_mib, "the disk is full except for its reserve; only deletions are accepted");
        } else if pressure.is_disk_low() && !before.is_disk_low() {
            tracing::warn!(%node, free_mib, "the disk is nearly full; enlarge it, or delete rows");
        }
        if self.limits.room.urge_at == Monotonic::NEVER {
            let every = URGE_EVERY[usize::from(pressure.is_disk_full())];
            self.limits.room.urge_at = now.monotonic.plus(every);
        }
        if pressure.is_disk_low() && pressure.flushed > before.flushed {
            self.durability.unpruned_bytes = self.policy.prune_bytes;
        }
        protocol::Input::Flushed(pressure.flushed)
    }

    /// Submits the waiting transactions for which there is memory, and refuses those that have
    /// waited too long.
    pub(super) fn tend_room(&mut self, observer: &mut impl Observer, now: Now, effects: &mut Vec<Effect<C>>) {
        let (disk, memory) = (self.limits.room.is_full(), self.limits.room.told.is_pressed);
        self.host.limits.own = disk.then_some(Shortage::Disk).or(memory.then_some(Shortage::Memory));
        if !self.limits.room.needs_flush() {
            return;
        }
        for group in Vec::from_iter(self.limits.room.waiting.keys().copied()) {
            while !self.short_of_memory().contains(&group)
                && let Some((caller, call, since)) =
                    self.limits.room.waiting.get_mut(&group).and_then(VecDeque::pop_front)
            {
                if let Some(other) = self.awaited_flush(&call) {
                    self.limits.room.hold_back(other, (caller, call, since));
                } else if let Some(input) = self.on_call(now, caller, call, effects) {
                    self.step_host(observer, now, input, effects);
                }
            }
        }
        let refusal = Refusal::overloaded(
            "bytes of transactions wait for a flush at this replica",
            self.host.limits.unflushed_bytes,
        );
        let overdue = Monotonic(now.monotonic.0.saturating_sub(PATIENCE.as_micros() as u64));
        self.limits.room.refuse_until(overdue, &refusal, effects);
        if self.limits.room.needs_flush() {
            self.limits.room.urge(now.monotonic, effects);
        }
    }
}
