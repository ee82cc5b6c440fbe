//! A transaction that ends the process which evaluates it, and what an operator does about it.

use plimsoll_engine::client;
use plimsoll_engine::engine::{Call, Input, Work};

use plimsoll::Change;
use plimsoll::id::TransactionId;

use plimsoll::thunk::Get;
use plimsoll::time::Timestamp;
use plimsoll::transaction::{Footprint, ThunkId};
use plimsoll_workload::ranges_of;

use super::super::caller::Caller;
use super::super::outside::Outside;
use super::Host;
use super::worker::batches_in;

/// When a supervisor starts a process again, in microseconds.
const RESTART_US: u64 = 100_000;

/// The random part of the ids of such transactions.
const MARK: [u8; 10] = *b"the poison";

/// The part of it that an id keeps unchanged: the rest says which kind of id it is.
const MARK_KEPT: &[u8] = b"poison";

impl Host {
    /// A client of this node submits such a transaction. Returns `None` if no node runs.
    pub(in crate::world) fn poison(&mut self, time_us: u64, outside: &mut Outside) -> Option<()> {
        let running = self.running.as_ref()?;
        let id = TransactionId::from_parts(self.clock.now(time_us).wall.unix_millis(), MARK);
        let arguments = client::arguments(&Get { keys: Vec::new() }).ok()?;
        let mut transaction = client::admit(running.engine.registry(), id, ThunkId::of::<Get>(), arguments).ok()?;
        if self.storage.layout().is_some() {
            // So several groups run it, and it waits for other transactions and they for it.
            let keys = ranges_of(0..1).map(|range| range.start().clone());
            transaction.footprint = keys.into_iter().fold(Footprint::new(), Footprint::write).read("poison");
        }
        let ticket = running.gate.enter().ok()?;
        let call = Call::Submit {
            transaction,
            ticket,
            partition: None,
        };
        self.step(
            time_us,
            outside.prices.call,
            Input::Call(Caller::Simulator, call),
            outside,
        );
        Some(())
    }

    /// From now on the transaction ends this node, or its thunk is repaired there. After a repair
    /// the node starts with the new code, and knows nothing of earlier ends.
    pub(in crate::world) fn set_deadly(&mut self, time_us: u64, is_deadly: bool, outside: &mut Outside) {
        self.is_deadly = is_deadly;
        if !is_deadly {
            self.end_and_restart(time_us, outside);
            self.storage.forget_notes();
        }
    }

    /// The transaction before which evaluation has stopped here.
    pub(in crate::world) fn stands_before(&self) -> Option<Timestamp> {
        let nodes = self.running.as_ref()?.engine.nodes();
        nodes.filter_map(|(_, node)| Some(node.stands_before()?.at)).min()
    }

    /// An operator lets the node skip it.
    pub(in crate::world) fn skip(&mut self, time_us: u64, outside: &mut Outside) {
        if let (Some(record), Some(running)) = (self.stands_before(), &mut self.running) {
            running.changes += 1;
            let call = Input::Call(Caller::Skip, Call::Change(Change::Skip(record)));
            self.step(time_us, outside.prices.call, call, outside);
        }
    }

    /// Makes such transactions in this work end the process that evaluates them.
    pub(super) fn doom(&self, time_us: u64, work: &Work, outside: &Outside) {
        if let Some((running, call)) = self.running.as_ref().zip(outside.poison_call.as_ref()) {
            let found = batches_in(work)
                .into_iter()
                .flat_map(|(_, batch)| call.find_in(batch, (self.id(), running.engine.registry()), time_us));
            found.for_each(|(at, is_doomed)| running.stores.worker.doom(at, is_doomed));
        }
        let Some(running) = self.running.as_ref().filter(|_| self.is_deadly) else {
            return;
        };
        for (_, batch) in batches_in(work) {
            for (at, record) in &batch.records {
                let (id, thunk) = (record.transaction.id.as_u128(), &record.transaction.call.thunk);
                if id.to_be_bytes().ends_with(MARK_KEPT) {
                    // Once it is skipped, it comes again with another thunk.
                    running.stores.worker.doom(*at, *thunk == ThunkId::of::<Get>());
                }
            }
        }
    }

    /// The process ends, and a supervisor starts it again.
    pub(in crate::world) fn end_and_restart(&mut self, time_us: u64, outside: &mut Outside) {
        if self.crash(time_us, outside) {
            outside.fallen.push((self.machine, Some(RESTART_US)));
        }
    }
}
