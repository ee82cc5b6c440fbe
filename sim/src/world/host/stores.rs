//! A machine's stores. The log and the versions are written when its disk gets to them, and an
//! error stops the node.

use std::collections::VecDeque;

use plimsoll::id::GroupId;
use plimsoll::time::Hlc;
use plimsoll_engine::engine::{Input, Synced, Work, Write};
use plimsoll_engine::replica::ReplicaState;
use plimsoll_protocol::{LogEntry, SyncMark};
use plimsoll_store::StoreError;
use plimsoll_store::versions::Flush;
use plimsoll_store::versions::healing::BlockExtent;

use super::super::event::Event;
use super::super::faults::FaultCounts;
use super::super::outcome::{DiskSample, Rule};
use super::super::outside::Outside;
use super::super::storage::{Storage, Writing};
use super::faults::RESTART_US;
use super::log::{has_vote, records, weigh};
use super::{Host, Running};
use crate::scenario::DiskFault;

/// How long to wait before a full disk is tried again, in microseconds.
const FULL_PAUSE_US: u64 = 50_000;

impl Running {
    /// What the engine has handed to the log, but the log does not have yet.
    pub(super) fn unwritten(&self) -> impl Iterator<Item = &LogEntry> {
        self.writes.iter().flat_map(|write| match write {
            Write::Entries { entries, .. } => entries.as_slice(),
            Write::Prune { .. } => &[],
        })
    }

    /// The machine stops. `syncing` is what the running sync makes durable.
    pub(super) fn leave(mut self, syncing: Option<SyncMark>, storage: &mut Storage) {
        let upto = syncing.unwrap_or_default();
        let writes = std::iter::from_fn(|| next_write(&mut self.writes, upto)).collect();
        let mut writing = Vec::new();
        writing.extend(self.flush.map(Writing::Flush));
        writing.extend(self.desk.into_installation().map(Writing::Snapshot));
        storage.crash(self.stores, writes, writing);
    }
}

/// Returns the next thing to write with a sync up to this mark.
fn next_write(writes: &mut VecDeque<Write>, upto: SyncMark) -> Option<Write> {
    writes.pop_front_if(|write| match write {
        Write::Entries { mark, .. } => *mark <= upto,
        // A prune belongs to what was written before it.
        Write::Prune { .. } => true,
    })
}

impl Host {
    /// The engine hands something to the log.
    pub(super) fn write(&mut self, write: Write, outside: &mut Outside) {
        if let (Write::Entries { mark, entries }, Some(machines)) = (&write, &mut outside.machines) {
            self.post_write(*mark, weigh(entries), machines);
        } else if let Write::Entries { mark, entries } = &write {
            let (records, bytes) = weigh(entries);
            let at_us = self.protocol.work(records * outside.prices.record);
            let synced_us = self.disk.write(at_us, *mark, bytes);
            self.expect_sync(synced_us, outside);
        }
        if let Some(running) = &mut self.running {
            running.writes.push_back(write);
        }
    }

    /// Writes to the log what the running sync of the disk makes durable. Returns whether that
    /// succeeded: it fails without space, or if the disk fails.
    pub(super) fn write_log(&mut self, time_us: u64, outside: &mut Outside) -> bool {
        let Some(mark) = self.disk.syncing() else {
            return false;
        };
        loop {
            match self.write_group(mark, outside) {
                Ok(Synced::Durable(durable)) if durable >= mark => return true,
                Ok(Synced::Durable(_) | Synced::Nothing) => {}
                Ok(Synced::Full(_)) => {
                    self.expect_sync(Some(time_us + FULL_PAUSE_US), outside);
                    self.tell_room(time_us, false, outside);
                    return false;
                }
                Err(error) => {
                    self.fail(time_us, &error, outside);
                    return false;
                }
            }
        }
    }

    /// Tells the engine whether there is space after the content of the log.
    pub(super) fn look_for_room(&mut self, time_us: u64, outside: &mut Outside) {
        let Some(running) = &mut self.running else {
            return;
        };
        match running.stores.log.seek_room() {
            Ok(has_room) => self.tell_room(time_us, has_room, outside),
            Err(error) => self.fail(time_us, &error, outside),
        }
    }

    fn tell_room(&mut self, time_us: u64, has_room: bool, outside: &mut Outside) {
        if let Some(running) = &mut self.running
            && running.is_full == has_room
        {
            running.is_full = !has_room;
            let input = if has_room { Input::LogHasRoom } else { Input::LogFull };
            self.step(time_us, 0, input, outside);
        }
    }

    /// Writes what fits into one sync of the log, up to this mark.
    fn write_group(&mut self, upto: SyncMark, outside: &mut Outside) -> Result<Synced<StoreError>, StoreError> {
        let running = self.running.as_mut().expect("a node that syncs runs");
        let log = &mut running.stores.log;
        while log.is_open()
            && let Some(write) = next_write(&mut running.writes, upto)
        {
            self.storage.add(log, write)?;
        }
        let (synced, durable) = self.storage.sync(log)?;
        if !matches!(synced, Synced::Full(_)) {
            self.storage.prune(log)?;
            self.tell_durable(&durable, outside);
        }
        Ok(synced)
    }

    /// Tells the checks what is on the disk, unless the disk no longer belongs to the cluster. For
    /// a copy it tells only the transactions.
    pub(super) fn tell_durable(&self, entries: &[LogEntry], outside: &mut Outside) {
        if !self.has_lost_disk || self.has_copy {
            outside.durability.on_decrees(entries);
            for (part, _, record) in records(entries) {
                outside.durability.on_record(self.place, part, record);
            }
        }
        if !self.has_lost_disk {
            outside.watcher.on_durable(self.id, entries);
            outside.syncs_of_votes += u32::from(has_vote(entries));
        }
    }

    /// Starts to write versions, beside everything else.
    pub(super) fn flush(&mut self, flush: Flush, outside: &mut Outside) {
        let Some(running) = &mut self.running else {
            return;
        };
        let bytes = flush.bytes() as usize;
        let done_us = self.protocol.work(0) + self.disk.time_us(bytes);
        let before = running.flush.replace(flush);
        assert!(before.is_none(), "one flush is written at a time");
        if let Some(machines) = &mut outside.machines {
            return self.post_flush(bytes, machines);
        }
        let (node, incarnation) = (self.machine as u16, self.incarnation);
        outside.queue.push(done_us, Event::Flushed { node, incarnation });
    }

    /// The versions are on the disk.
    pub(in crate::world) fn on_flushed(&mut self, time_us: u64, outside: &mut Outside) {
        let Some(running) = &mut self.running else {
            return;
        };
        let flush = running.flush.take().expect("the event was put in with it");
        let flushing = running.stores.flushing(&flush);
        let ended = Work::EndFlush(flush.write());
        match running.stores.worker.run(ended, &mut running.desk.done) {
            Ok(()) => {
                self.storage.on_flushed(&running.stores);
                // The next flush may be due, or the engine may wait for this one.
                self.executor.begin(time_us);
                self.follow_up(outside);
            }
            Err(error) => self.fail_at(time_us, &error, Some(flushing), outside),
        }
    }

    /// The stores have failed: the node stops, and is started again later.
    pub(super) fn fail(&mut self, time_us: u64, error: &StoreError, outside: &mut Outside) {
        self.fail_at(time_us, error, None, outside);
    }

    fn fail_at(&mut self, time_us: u64, error: &StoreError, flushing: Option<(GroupId, Hlc)>, outside: &mut Outside) {
        let Some(running) = self.stop(time_us, outside) else {
            return;
        };
        let installing = running.desk.installing;
        match self.storage.fail(running.stores, error, flushing, installing) {
            Ok(()) => {
                *outside.faults.entry("disk-stopped-node").or_default() += 1;
                outside.fallen.push((self.machine, Some(RESTART_US)));
            }
            Err(what) => self.breach(Rule::Storage, what),
        }
    }

    /// Causes a fault of the disk.
    pub(in crate::world) fn befall(&mut self, fault: DiskFault) {
        self.storage.befall(fault);
    }

    pub(in crate::world) fn storage(&mut self) -> &mut Storage {
        &mut self.storage
    }

    /// The blocks of each replica that runs here.
    pub(in crate::world) fn blocks(&self) -> Vec<(GroupId, Vec<BlockExtent>)> {
        let states = self.running.iter().flat_map(|running| running.stores.worker.states());
        states
            .map(|(group, state)| (group, state.versions().extents()))
            .collect()
    }

    /// Whether the node runs with sound files. If it does not know of their damage, it scrubs them.
    pub(in crate::world) fn scrub_unless_sound(&self) -> bool {
        let Some(gate) = self.running.as_ref().map(|running| &running.gate) else {
            return false;
        };
        let status = gate.healing_status();
        if status.is_scrubbing || status.damaged > 0 {
            return false;
        }
        let is_sound = self.storage.is_sound();
        if !is_sound {
            gate.request_scrub();
        }
        is_sound
    }

    /// The disk has space again.
    pub(in crate::world) fn make_room(&mut self) {
        self.storage.make_room();
    }

    pub(in crate::world) fn sample_disk(&self, time_us: u64) -> Option<DiskSample> {
        self.running.as_ref().map(|running| DiskSample {
            time_us,
            node: self.id,
            disk: self.storage.used(),
            log: running.stores.log.log().log().bytes(),
            unflushed: running
                .stores
                .worker
                .states()
                .map(|(_, state)| state.executor().versions().unflushed_bytes())
                .sum(),
        })
    }

    /// The entries that the log has reported durable.
    pub(in crate::world) fn durable_log(&self) -> Vec<LogEntry> {
        self.storage.logged().cloned().collect()
    }

    /// How many times each fault has happened to the disk.
    pub(in crate::world) fn disk_faults(&self) -> FaultCounts {
        self.storage.faults()
    }
}
