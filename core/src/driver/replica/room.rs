//! What a driver does when memory or disk space is short: transactions wait for a flush, and on a
//! full disk only deletions are taken.
//!
//! See `docs/internals/storage.md#memory` and `#full-disks`. Tests: `tests/recovery/`.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use super::super::budget::Budget;
use super::super::call::{Answer, Call, Caller};
use super::super::observer::Observer;
use super::super::work::{Pressure, Work};
use super::{Driver, Effect};
use crate::codec::decode_value;
use crate::names::tracing;
use crate::protocol::{self, Refusal, Reply};
use crate::thunk::{Delete, DeleteRange, DeleteRanges, Operation, Operations, Resolve};
use crate::time::{Monotonic, Now};
use crate::transaction::{ThunkId, Transaction};

/// How long a transaction waits for memory before it is refused.
const PATIENCE: Duration = Duration::from_secs(2);

/// How often the worker is asked to flush while memory is short, and while the disk is full.
const URGE_EVERY: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(1));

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
    /// The transactions that wait for a flush, each since when.
    pub(super) waiting: VecDeque<(C, Call, Monotonic)>,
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
            waiting: VecDeque::new(),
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
    pub(super) fn takes(&mut self, transaction: &Transaction) -> bool {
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
        let urge_at = if self.needs_flush() {
            self.urge_at
        } else {
            Monotonic::NEVER
        };
        let first = self.waiting.front();
        first.map_or(urge_at, |(.., since)| since.plus(PATIENCE).min(urge_at))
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
    /// Whether a new transaction has to wait for a flush.
    pub(super) fn is_short_of_memory(&self) -> bool {
        self.room.told.is_pressed || self.node.has_unflushed(self.room.budget.unflushed_records_bytes())
    }

    /// Bounds the records of the node, by the budget and by the size of a snapshot.
    pub(super) fn bound_records(&mut self) {
        let replayed = |stored: u64| (stored / 2).max(REPLAYED_BYTES_MIN) as usize;
        let (stored, allowance) = (self.room.measured().stored_bytes, self.node.allowance());
        allowance.out_bytes = self.room.budget.out_bytes();
        allowance.records_bytes = self.room.budget.records_bytes();
        allowance.replayed_bytes = stored.map_or(usize::MAX, replayed);
    }

    pub(super) fn on_pressure(&mut self, pressure: Pressure, now: Now) -> Option<protocol::Input> {
        let (node, before) = (self.node.id(), std::mem::replace(&mut self.room.told, pressure));
        if pressure.wants_credit {
            self.backpressure.on_asked(now.monotonic);
        }
        let free_mib = pressure.space.map_or(0, |space| space.free() >> 20);
        if pressure.is_disk_full() && !before.is_disk_full() {
            tracing::warn!(%node, free_mib, "the disk is full except for its reserve; only deletions are accepted");
        } else if pressure.is_disk_low() && !before.is_disk_low() {
            tracing::warn!(%node, free_mib, "the disk is nearly full; enlarge it, or delete rows");
        }
        if self.room.urge_at == Monotonic::NEVER {
            let every = if pressure.is_disk_full() {
                URGE_EVERY.1
            } else {
                URGE_EVERY.0
            };
            self.room.urge_at = now.monotonic.plus(every);
        }
        if pressure.is_disk_low() && pressure.flushed > before.flushed {
            self.unpruned_bytes = self.policy.prune_bytes;
        }
        // Only the worker's credit pauses groups, since one may need another before it can be
        // flushed.
        if self.groups.is_some() {
            return None;
        }

        self.node.allowance().is_paused = pressure.is_pressed;
        Some(protocol::Input::Flushed(pressure.flushed))
    }

    /// Asks the worker for a flush, unless that was done a moment ago.
    pub(super) fn urge(&mut self, now: Now, effects: &mut Vec<Effect<C>>) {
        if now.monotonic >= self.room.urge_at {
            self.room.urge_at = Monotonic::NEVER;
            effects.push(Effect::Work(Work::Relieve));
        }
    }

    /// Submits the waiting transactions for which there is memory, and refuses those that have
    /// waited too long.
    pub(super) fn tend_room(&mut self, observer: &mut impl Observer, now: Now, effects: &mut Vec<Effect<C>>) {
        while !self.room.waiting.is_empty() && !self.is_short_of_memory() {
            let next = self.room.waiting.pop_front();
            if let Some(input) = next.and_then(|(caller, call, _)| self.take_call(now, caller, call, effects)) {
                self.step_node(observer, now, input, effects);
            }
        }
        let is_overdue = |(.., since): &mut (C, Call, Monotonic)| now.monotonic.since(*since) >= PATIENCE;
        while let Some((caller, call, _)) = self.room.waiting.pop_front_if(is_overdue) {
            drop(call);
            let refusal = Refusal::Overloaded {
                what: "bytes of transactions wait for a flush at this replica".into(),
                limit: self.room.budget.unflushed_records_bytes(),
            };
            effects.push(Effect::Answer(caller, Answer::Reply(Reply::Refused(refusal))));
        }
        if self.room.needs_flush() {
            self.urge(now, effects);
        }
    }
}
