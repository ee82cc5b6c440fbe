//! The thread that writes a replica's log. All writes that arrive during one sync share the next
//! one.

use std::fmt::Display;
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::thread;
use std::time::Duration;

use tokio::sync::mpsc::UnboundedSender;

use crate::driver::{Input, LogWriter, MayBeFull, Synced, Write};
use crate::protocol::LogEntry;
use crate::runtime::mail::calls::Caller;
use crate::runtime::time::Clocks;
use crate::store::Log;
use crate::time::Monotonic;

/// The pause before a full disk is tried again.
const FULL_PAUSE: Duration = Duration::from_millis(100);

/// How often to look for free disk space, while the space left is enough for what must be written.
/// Each look writes as much as there is space for.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// The least time between two syncs while records keep all processors busy. Each sync takes
/// processor time, and more of them would answer no client sooner.
const SYNC_EVERY: Duration = Duration::from_millis(2);

/// The least processor time that a record costs a machine, from its client to the last replica.
const RECORD_COSTS: Duration = Duration::from_micros(45);

/// How long records are counted before the thread judges whether they keep the processors busy.
/// Records come in bursts, because clients send the next ones when they get answers.
const JUDGED_EVERY: Duration = Duration::from_millis(20);

/// Writes until all senders are gone or the disk fails. After a failure it tells the driver why.
pub(crate) fn run<L>(writer: LogWriter<L>, writes: &Receiver<Write>, driver: &UnboundedSender<Input<Caller>>)
where
    L: Log<Entry = LogEntry>,
    L::Error: MayBeFull,
{
    let thread = LogThread {
        writer,
        writes,
        driver,
        clocks: Clocks::start(),
        looked_at: None,
        load: Load::on(thread::available_parallelism().map_or(1, |count| count.get() as u32)),
        began: Monotonic(0),
    };
    if let Err(error) = thread.run() {
        let _ = driver.send(Input::Failed(format!("the log cannot be written: {error}")));
    }
}

/// Measures whether the written records keep all processors busy.
struct Load {
    processors: u32,
    records: u32,
    /// When the present count began.
    since: Monotonic,
    is_full: bool,
}

impl Load {
    fn on(processors: u32) -> Self {
        Self {
            processors,
            records: 0,
            since: Monotonic(0),
            is_full: false,
        }
    }

    fn note(&mut self, write: &Write) {
        let Write::Entries { entries, .. } = write else { return };
        let records = entries.iter().map(|entry| entry.records().len() as u32);
        self.records += records.sum::<u32>();
    }

    fn is_full(&mut self, now: Monotonic) -> bool {
        let passed = now.since(self.since);
        if passed >= JUDGED_EVERY {
            self.is_full = RECORD_COSTS * self.records > passed * self.processors;
            (self.records, self.since) = (0, now);
        }
        self.is_full
    }
}

struct LogThread<'a, L> {
    writer: LogWriter<L>,
    writes: &'a Receiver<Write>,
    driver: &'a UnboundedSender<Input<Caller>>,
    clocks: Clocks,
    /// When the thread last looked for free space; `None` while there is some. The driver knows the
    /// same.
    looked_at: Option<Monotonic>,
    load: Load,
    /// When the last group of writes began.
    began: Monotonic,
}

impl<L> LogThread<'_, L>
where
    L: Log<Entry = LogEntry>,
    L::Error: MayBeFull,
{
    fn run(mut self) -> Result<(), L::Error> {
        loop {
            let next = match self.looked_at {
                None => self.writes.recv().map_err(RecvTimeoutError::from),
                Some(_) => self.writes.recv_timeout(LOOK_EVERY),
            };
            match next {
                Ok(first) => {
                    self.gather();
                    self.write_all(first)?;
                }
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return Ok(()),
            }
            if self.driver.is_closed() {
                return Ok(());
            }
            self.look_for_room()?;
        }
    }

    /// Waits for more writes before the next sync, while records keep the processors busy.
    fn gather(&mut self) {
        let now = self.clocks.now().monotonic;
        let passed = now.since(self.began);
        if self.load.is_full(now) && passed < SYNC_EVERY {
            pause(SYNC_EVERY - passed);
        }
        self.began = self.clocks.now().monotonic;
    }

    /// Writes `first` and all other writes that wait, with one sync.
    fn write_all(&mut self, first: Write) -> Result<(), L::Error> {
        self.add(first)?;
        while self.writer.is_open()
            && let Ok(next) = self.writes.try_recv()
        {
            self.add(next)?;
        }
        loop {
            let began = self.clocks.now().monotonic;
            match self.writer.sync()? {
                Synced::Nothing => break,
                Synced::Durable(mark) => {
                    let _ = self.driver.send(Input::Persisted(mark));
                    let lasted = self.clocks.now().monotonic.since(began);
                    let _ = self.driver.send(Input::SyncTook(lasted));
                    break;
                }
                Synced::Full(error) => {
                    self.tell_full(&error);
                    // The replica is ending and waits for this thread, and no caller waits for what
                    // has no space.
                    if self.driver.is_closed() {
                        return Ok(());
                    }
                    pause(FULL_PAUSE);
                }
            }
        }
        self.writer.prune()
    }

    fn add(&mut self, write: Write) -> Result<(), L::Error> {
        self.load.note(&write);
        self.writer.add(write)
    }

    /// Tells the driver when the log has no space left, and when there is space again.
    fn look_for_room(&mut self) -> Result<(), L::Error> {
        let now = self.clocks.now().monotonic;
        match (self.looked_at, self.writer.shortage()) {
            (None, None) => {}
            (None, Some(error)) => {
                let error = error.to_string();
                self.tell_full(&error);
            }
            (Some(_), None) => self.tell_room(),
            (Some(looked_at), Some(_)) if now.since(looked_at) >= LOOK_EVERY => {
                self.looked_at = Some(now);
                if self.writer.seek_room()? {
                    self.tell_room();
                }
            }
            (Some(_), Some(_)) => {}
        }
        Ok(())
    }

    fn tell_full(&mut self, error: &dyn Display) {
        if self.looked_at.is_none() {
            tracing::warn!(%error, "takes no transactions until there is room, and goes on answering reads");
            let _ = self.driver.send(Input::LogFull);
        }
        self.looked_at = Some(self.clocks.now().monotonic);
    }

    fn tell_room(&mut self) {
        tracing::info!("there is room again: takes transactions");
        let _ = self.driver.send(Input::LogHasRoom);
        self.looked_at = None;
    }
}

#[allow(
    clippy::disallowed_methods,
    reason = "this thread has nothing else to do than to wait for room, or for more to write"
)]
fn pause(lasts: Duration) {
    thread::sleep(lasts);
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, mpsc};

    use tokio::sync::mpsc::unbounded_channel;

    use super::*;
    use crate::client::resolve;
    use crate::driver::log_writer;
    use crate::id::{Epoch, NodeId, TransactionId};
    use crate::protocol::SyncMark;
    use crate::store::disk::SimulatedDisk;
    use crate::time::Hlc;
    use crate::transaction::Record;

    #[test]
    fn processors_are_busy_with_many_records_and_not_with_a_burst_of_them() {
        let record = |id: u64| {
            let of = TransactionId::from_u128(id.into());
            let (hlc, transaction) = (Hlc::from_bits(id), resolve(of, of));
            Arc::new(Record { hlc, transaction })
        };
        let write = |count| Write::Entries {
            mark: SyncMark(1),
            entries: vec![LogEntry::Records {
                epoch: Epoch::FIRST,
                coordinator: NodeId::new(1),
                records: (0..count).map(record).collect(),
            }],
        };
        let mut load = Load::on(2);
        let mut is_full = |records, ms: u64| {
            load.note(&write(records));
            load.is_full(Monotonic(ms * 1_000))
        };
        assert!(!is_full(200, 5), "40 a millisecond, for a moment");
        assert!(!is_full(600, 20), "40 a millisecond");
        assert!(is_full(1_000, 40), "50 a millisecond");
        assert!(is_full(0, 50) && !is_full(0, 60), "for as long as it is judged anew");
    }

    #[test]
    fn the_thread_of_a_log_without_room_ends_with_its_replica() {
        let disk = SimulatedDisk::new(1);
        let writer = log_writer(&disk);
        disk.set_capacity(Some(disk.used()));
        let (writes, to_write) = mpsc::channel();
        let (driver, inputs) = unbounded_channel();
        let entries = (0..2_000).map(|at| LogEntry::Ceiling(Hlc::from_bits(at))).collect();
        let mark = SyncMark(1);
        writes.send(Write::Entries { mark, entries }).expect("it is there");
        drop(inputs);
        // If `run` did not end, this call would never return.
        run(writer, &to_write, &driver);
    }
}
