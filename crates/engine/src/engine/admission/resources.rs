//! What the engine does when memory or disk space is short: transactions wait for a flush, and on a
//! full disk only deletions are taken.
//!
//! See `docs/internals/storage.md#memory` and `#full-disks`. Tests: `tests/recovery/`.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use crate::engine::call::Call;
use crate::engine::context::Context;
use crate::engine::log::durability::Durability;
use crate::engine::messages::{DiskRoom, Effect, Pressure, Work};
use crate::engine::quota::budget::Budget;
use crate::engine::quota::gate::Gate;
use plimsoll_core::codec::decode_value;
use plimsoll_core::groups::Route;
use plimsoll_core::id::GroupId;
use plimsoll_core::thunk::administer::Administer;
use plimsoll_core::thunk::{Delete, DeleteRange, DeleteRanges, Operation, Operations, Resolve};
use plimsoll_core::time::Monotonic;
use plimsoll_core::transaction::{ThunkId, Transaction};
use plimsoll_protocol::Refusal;
use plimsoll_protocol::message::Shortage;

/// How long a transaction waits for memory before it is refused.
const HELD_MAX: Duration = Duration::from_secs(2);

/// How often the worker is asked to flush while memory is short.
const URGE_EVERY: Duration = Duration::from_millis(100);

/// How often it is asked while the disk is full.
const URGE_EVERY_WHEN_FULL: Duration = Duration::from_secs(1);

/// How many bytes of deletions are taken while the log has no space beyond its present segment.
const LAST_DELETIONS_BYTES: usize = 256 << 10;

/// About what a record takes in the log beside its arguments, and the keys in them again.
const RECORD_BYTES: usize = 128;

/// A member that is away gets records while they are less than half of the versions, or than this.
const REPLAYED_BYTES_MIN: u64 = 8 << 20;

/// What the engine knows of its memory and disk.
#[derive(Debug)]
pub(crate) struct Resources<C> {
    budget: Budget,
    /// The worker's last measurement, and the last one that it has reported.
    measured: Arc<Mutex<Pressure>>,
    reported: Pressure,
    /// The transactions that wait for a flush, by the group that needs it, each since when.
    held: BTreeMap<GroupId, VecDeque<(C, Call, Monotonic)>>,
    /// When the worker may be asked again; never until it has answered.
    urge_at: Monotonic,
    /// Whether the log has no space, and the bytes of the deletions that were taken since then.
    is_log_full: bool,
    deletions_bytes: usize,
}

impl<C> Resources<C> {
    pub(crate) fn new((budget, measured): (Budget, Arc<Mutex<Pressure>>)) -> Self {
        Self {
            budget,
            measured,
            reported: Pressure::default(),
            held: BTreeMap::new(),
            urge_at: Monotonic(0),
            is_log_full: false,
            deletions_bytes: 0,
        }
    }

    pub(crate) fn budget(&self) -> Budget {
        self.budget
    }

    pub(crate) fn measured(&self) -> Pressure {
        *self.measured.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn is_log_full(&self) -> bool {
        self.is_log_full
    }

    /// Whether the log or the versions have no disk space.
    pub(crate) fn is_full(&self) -> bool {
        self.is_log_full || self.reported.is_disk_full()
    }

    pub(crate) fn disk_room(&self) -> DiskRoom {
        if self.is_full() {
            DiskRoom::Full
        } else if self.reported.is_disk_recovering() {
            DiskRoom::Recovering
        } else {
            DiskRoom::Enough
        }
    }

    pub(crate) fn on_log_full(&mut self) {
        self.is_log_full = true;
    }

    pub(crate) fn on_log_has_room(&mut self) {
        (self.is_log_full, self.deletions_bytes) = (false, 0);
    }

    /// The groups whose new transactions wait for a flush. The root group stands for all.
    pub(crate) fn short_of_memory(&self, cx: &Context) -> Vec<GroupId> {
        let mut short = cx.host.unflushed(&cx.root, cx.host.limits.unflushed_bytes);
        short.extend(self.reported.is_pressed.then_some(GroupId::ROOT));
        short.extend(cx.host.short_of(Shortage::Memory).map(|(group, _)| group));
        short
    }

    /// The group for whose flush a call has to wait. On a full disk, deletions wait for none.
    pub(crate) fn awaited_flush(&self, cx: &Context, call: &Call) -> Option<GroupId> {
        let Call::Submit { transaction, .. } = call else {
            return None;
        };
        if !self.reported.is_pressed && cx.host.lacks_nothing(&cx.root) {
            return None;
        }
        let mut short = self.short_of_memory(cx).into_iter();
        short.find(|group| !self.is_full() && touches(cx, transaction, *group))
    }

    pub(crate) fn hold_back(&mut self, group: GroupId, call: (C, Call, Monotonic)) {
        self.held.entry(group).or_default().push_back(call);
    }

    /// Checks that this node has disk space for a transaction, as has a majority in each of its
    /// groups.
    pub(crate) fn check_disks(&mut self, cx: &Context, transaction: &Transaction) -> Result<(), Refusal> {
        let own = (!self.has_space_for(transaction)).then(|| cx.id());
        let is_needed = |(group, _): &(GroupId, _)| touches(cx, transaction, *group) && !only_deletes(transaction);
        let other = cx.host.short_of(Shortage::Disk).find(is_needed);
        own.or(other.map(|(_, node)| node))
            .map_or(Ok(()), |node| Err(Refusal::StorageFull { node }))
    }

    fn has_space_for(&mut self, transaction: &Transaction) -> bool {
        if !self.is_full() || !only_deletes(transaction) {
            return !self.is_full();
        }
        if self.is_log_full {
            self.deletions_bytes += RECORD_BYTES + 2 * transaction.call.arguments.as_bytes().len();
        }
        self.deletions_bytes <= LAST_DELETIONS_BYTES
    }

    /// Follows the progress of evaluation with the gate and the bounds.
    pub(crate) fn on_evaluated(&mut self, cx: &mut Context, gate: &Gate, now: Monotonic, effects: &mut Vec<Effect<C>>) {
        let coordinators = &cx.root.membership().coordinators;
        let rank = coordinators.iter().position(|coordinator| *coordinator == cx.id());
        gate.set_behind(cx.nodes().any(|(_, node)| node.is_member() && node.is_behind()));
        gate.set_place(rank.unwrap_or_default(), coordinators.len());
        self.bound_records(cx);
        let half = cx.host.limits.unflushed_bytes / 2;
        if !cx.host.unflushed(&cx.root, half).is_empty() {
            self.urge(now, effects);
        }
    }

    /// Bounds the records that the host keeps, by the budget and by the size of a snapshot.
    pub(crate) fn bound_records(&self, cx: &mut Context) {
        let replayed = |stored: u64| (stored / 2).max(REPLAYED_BYTES_MIN) as usize;
        let replayed = self.measured().stored_bytes.map_or(usize::MAX, replayed);
        let records = self.budget.for_records(cx.host.is_divided);
        cx.host.limits.unflushed_bytes = records.unflushed_records_bytes();
        cx.host.limits.gathered_bytes = self.budget.answers_bytes();
        let fetched = self.budget.in_flight_bytes() / 2;
        cx.host
            .bound_records(&mut cx.root, records.records_bytes(), replayed, fetched);
    }

    pub(crate) fn on_pressure(&mut self, cx: &Context, log: &mut Durability, pressure: Pressure, now: Monotonic) {
        let (node, before) = (cx.id(), std::mem::replace(&mut self.reported, pressure));
        let free_mib = pressure.space.map_or(0, |space| space.free() >> 20);
        if pressure.is_disk_full() && !before.is_disk_full() {
            tracing::warn!(%node, free_mib, "the disk is full except for its reserve; only deletions are accepted");
        } else if pressure.is_disk_low() && !before.is_disk_low() {
            tracing::warn!(%node, free_mib, "the disk is nearly full; enlarge it, or delete rows");
        }
        if self.urge_at == Monotonic::NEVER {
            self.urge_at = now.plus(match pressure.is_disk_full() {
                true => URGE_EVERY_WHEN_FULL,
                false => URGE_EVERY,
            });
        }
        if pressure.is_disk_low() && pressure.flushed > before.flushed {
            log.prune_soon();
        }
    }

    /// Lets the host tell other fronts what this process lacks.
    pub(crate) fn declare_shortage(&self, cx: &mut Context) {
        let disk = self.is_full().then_some(Shortage::Disk);
        cx.host.limits.own = disk.or(self.reported.is_pressed.then_some(Shortage::Memory));
    }

    pub(crate) fn needs_flush(&self) -> bool {
        self.reported.is_pressed || self.reported.is_disk_full() || !self.held.is_empty()
    }

    /// The next held call for which there is memory now.
    pub(crate) fn release(&mut self, cx: &Context) -> Option<(C, Call)> {
        let short = (!self.held.is_empty()).then(|| self.short_of_memory(cx))?;
        loop {
            let mut free = self.held.iter_mut().filter(|(group, _)| !short.contains(group));
            let (caller, call, since) = free.find_map(|(_, calls)| calls.pop_front())?;
            match self.awaited_flush(cx, &call) {
                Some(other) => self.hold_back(other, (caller, call, since)),
                None => return Some((caller, call)),
            }
        }
    }

    /// Refuses the calls that were held too long, and asks for the flush that the others need.
    pub(crate) fn expire(&mut self, cx: &Context, now: Monotonic, effects: &mut Vec<Effect<C>>) {
        let refusal = Refusal::overloaded(
            "bytes of transactions wait for a flush at this replica",
            cx.host.limits.unflushed_bytes,
        );
        let overdue = Monotonic(now.0.saturating_sub(HELD_MAX.as_micros() as u64));
        self.refuse_until(overdue, &refusal, effects);
        if self.needs_flush() {
            self.urge(now, effects);
        }
    }

    /// Refuses the calls that have been held since `until` or earlier.
    pub(crate) fn refuse_until(&mut self, until: Monotonic, refusal: &Refusal, effects: &mut Vec<Effect<C>>) {
        self.held.retain(|_, calls| {
            while let Some((caller, ..)) = calls.pop_front_if(|(.., since)| *since <= until) {
                effects.push(Effect::refuse(caller, refusal.clone()));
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

    pub(crate) fn wake_at(&self) -> Monotonic {
        let urge_at = self.needs_flush().then_some(self.urge_at);
        let firsts = self.held.values().filter_map(VecDeque::front);
        let overdue_at = firsts.map(|(.., since)| since.plus(HELD_MAX));
        overdue_at.chain(urge_at).min().unwrap_or(Monotonic::NEVER)
    }
}

fn touches(cx: &Context, transaction: &Transaction, group: GroupId) -> bool {
    group == GroupId::ROOT || {
        let (layout, mut marked) = (cx.host.layout(), transaction.clone());
        layout.mark(&mut marked);
        Route::of(&marked, layout.map()).participants.contains(group)
    }
}

fn only_deletes(transaction: &Transaction) -> bool {
    let call = &transaction.call;
    let thunk = &call.thunk;
    if *thunk == ThunkId::of::<Administer>() {
        return matches!(decode_value(&call.arguments), Ok(Administer::DeleteRows(_)));
    }
    if *thunk == ThunkId::of::<Operations>() {
        let writes = |operation: &Operation| matches!(operation, Operation::Write(_));
        return decode_value(&call.arguments).is_ok_and(|Operations { operations }| !operations.iter().any(writes));
    }
    [
        ThunkId::of::<Delete>(),
        ThunkId::of::<DeleteRange>(),
        ThunkId::of::<DeleteRanges>(),
    ]
    .contains(thunk)
        || Resolve::is(thunk)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::arguments;
    use plimsoll_core::id::TransactionId;
    use plimsoll_core::thunk::{Keys, Put, Submitted, Thunk};
    use plimsoll_core::transaction::Footprint;

    /// Whether a full disk admits this thunk, bare and as an open transaction.
    fn is_admitted<T: Thunk>(thunk: &T) -> [bool; 2] {
        let (thunk, arguments) = (ThunkId::of::<T>(), arguments(thunk).unwrap());
        let bare = Submitted::bare(thunk.clone(), arguments.clone());
        let open = Submitted::new(thunk, arguments, Keys::Open);
        [bare, open].map(|call| only_deletes(&Transaction::new(TransactionId::from_u128(1), call, Footprint::new())))
    }

    #[test]
    fn a_full_disk_admits_the_deletion_of_rows_but_no_other_administration() {
        assert_eq!(is_admitted(&Administer::DeleteRows(vec!["row".into()])), [true; 2]);
        assert_eq!(is_admitted(&Delete { keys: Vec::new() }), [true; 2]);
        assert_eq!(is_admitted(&Administer::Load(Vec::new())), [false; 2]);
        assert_eq!(is_admitted(&Put { entries: Vec::new() }), [false; 2]);
    }
}
