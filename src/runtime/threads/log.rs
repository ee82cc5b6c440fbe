//! The thread that writes a replica's log. All writes that arrive during one sync share the next
//! one.

use std::fmt::Display;
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::thread;
use std::time::Duration;

use tokio::sync::mpsc::UnboundedSender;

use super::load::Load;
use crate::runtime::mail::calls::Caller;
use crate::runtime::time::{Clocks, Threads, processor_time};
use plimsoll_core::time::Monotonic;
use plimsoll_engine::engine::{Gate, Input, LogWriter, MayBeFull, Synced, Write};
use plimsoll_protocol::LogEntry;
use plimsoll_store::Log;

/// The pause before a full disk is tried again.
const FULL_PAUSE: Duration = Duration::from_millis(100);

/// How often to look for free disk space, while the space left is enough for what must be written.
/// Each look writes as much as there is space for.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// The least time between two syncs while the processors are [the limit](Load). Each sync takes
/// processor time, and more of them would answer no client sooner.
const SYNC_EVERY: Duration = Duration::from_millis(2);

/// Writes until all senders are gone or the disk fails. After a failure it tells the engine why.
/// `gate` tells how many transactions wait at the replica.
pub(crate) fn run<L>(
    writer: LogWriter<L>,
    writes: &Receiver<Write>,
    engine: &UnboundedSender<Input<Caller>>,
    gate: &Gate,
) where
    L: Log<Entry = LogEntry>,
    L::Error: MayBeFull,
{
    let thread = LogThread {
        writer,
        writes,
        engine,
        gate,
        clocks: Clocks::start(),
        looked_at: None,
        load: Load::on(thread::available_parallelism().map_or(1, |count| count.get() as u32)),
        began: Monotonic(0),
    };
    if let Err(error) = thread.run() {
        let _ = engine.send(Input::Failed(format!("the log cannot be written: {error}")));
    }
}

struct LogThread<'a, L> {
    writer: LogWriter<L>,
    writes: &'a Receiver<Write>,
    engine: &'a UnboundedSender<Input<Caller>>,
    gate: &'a Gate,
    clocks: Clocks,
    /// When the thread last looked for free space; `None` while there is some. The engine knows the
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
            if self.engine.is_closed() {
                return Ok(());
            }
            self.look_for_room()?;
        }
    }

    /// Waits for more writes before the next sync, while the processors are the limit.
    fn gather(&mut self) {
        let now = self.clocks.now().monotonic;
        let passed = now.since(self.began);
        let waiting = self.gate.transactions().length;
        self.load.note(now, waiting, || processor_time(Threads::All));
        if self.load.is_full() && passed < SYNC_EVERY {
            pause(SYNC_EVERY - passed);
        }
        self.began = self.clocks.now().monotonic;
    }

    /// Writes `first` and all other writes that wait, with one sync.
    fn write_all(&mut self, first: Write) -> Result<(), L::Error> {
        self.writer.add(first)?;
        while self.writer.is_open()
            && let Ok(next) = self.writes.try_recv()
        {
            self.writer.add(next)?;
        }
        loop {
            let began = self.clocks.now().monotonic;
            match self.writer.sync()? {
                Synced::Nothing => break,
                Synced::Durable(mark) => {
                    let _ = self.engine.send(Input::Persisted(mark));
                    let lasted = self.clocks.now().monotonic.since(began);
                    let _ = self.engine.send(Input::SyncTook(lasted));
                    break;
                }
                Synced::Full(error) => {
                    self.tell_full(&error);
                    // The replica is ending and waits for this thread, and no caller waits for what
                    // has no space.
                    if self.engine.is_closed() {
                        return Ok(());
                    }
                    pause(FULL_PAUSE);
                }
            }
        }
        self.writer.prune()
    }

    /// Tells the engine when the log has no space left, and when there is space again.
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
            tracing::warn!(%error, "out of disk space: refusing transactions until space is freed, but still serving reads");
            let _ = self.engine.send(Input::LogFull);
        }
        self.looked_at = Some(self.clocks.now().monotonic);
    }

    fn tell_room(&mut self) {
        tracing::info!("disk space is available again: accepting transactions");
        let _ = self.engine.send(Input::LogHasRoom);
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
mod tests;
