//! Standard error, whose reader may hang or be gone.
//!
//! A failed write never panics. Once a process [detaches](detach), a write does not block either:
//! lines wait in a bounded backlog for a thread of their own, and are dropped while that is full.

#![allow(clippy::disallowed_methods, reason = "a command has clocks and threads")]

use std::collections::VecDeque;
use std::io::{self, ErrorKind, Write};
use std::sync::{Condvar, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::{Duration, Instant};

/// About 10,000 lines, which is small beside the least memory budget.
const BACKLOG_BYTES_MAX: usize = 2 << 20;

/// A reader that leaves a line unread for so long counts as stalled, and no thread waits for it.
const STALLED_AFTER: Duration = Duration::from_millis(100);

/// How long a process that ends waits for its last lines to be read.
const EXIT_TIMEOUT: Duration = Duration::from_secs(2);

/// The pause before another write to a full pipe that the parent process has made non-blocking.
const FULL_PAUSE: Duration = Duration::from_millis(10);

static DETACHED: OnceLock<&Backlog> = OnceLock::new();

/// Hands all further writes to a thread. The process must call [`drain`] before it ends.
pub(crate) fn detach() -> io::Result<()> {
    if !is_detached() {
        let backlog: &Backlog = Box::leak(Box::default());
        let thread = std::thread::Builder::new().name("plimsoll-stderr".to_owned());
        thread.spawn(|| backlog.write_for_ever())?;
        DETACHED.get_or_init(|| backlog);
    }
    Ok(())
}

pub(crate) fn is_detached() -> bool {
    DETACHED.get().is_some()
}

/// Writes whole lines in one piece, so that those of different threads do not mix.
pub(crate) fn write(lines: &[u8]) {
    match DETACHED.get() {
        Some(backlog) => backlog.push(lines),
        None => drop(write_now(lines)),
    }
}

/// Like [`write`], for what may be the last words before a crash. Unless the reader has stalled,
/// they are out when this returns.
pub(crate) fn write_urgently(lines: &[u8]) {
    write(lines);
    if let Some(backlog) = DETACHED.get() {
        backlog.wait(|oldest| STALLED_AFTER.saturating_sub(oldest.queued_at.elapsed()));
    }
}

/// Waits a limited time for the backlog to be written.
pub(crate) fn drain() {
    if let Some(backlog) = DETACHED.get() {
        backlog.wait(|_| EXIT_TIMEOUT);
    }
}

fn write_now(mut bytes: &[u8]) -> io::Result<()> {
    let mut stderr = io::stderr().lock();
    while !bytes.is_empty() {
        match stderr.write(bytes) {
            Ok(0) => return Err(ErrorKind::WriteZero.into()),
            Ok(count) => bytes = &bytes[count..],
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            Err(error) if error.kind() == ErrorKind::WouldBlock => std::thread::sleep(FULL_PAUSE),
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

#[derive(Default)]
struct Backlog {
    state: Mutex<State>,
    pushed: Condvar,
    emptied: Condvar,
}

#[derive(Default)]
struct State {
    /// The oldest stays here, without its bytes, while it is being written.
    lines: VecDeque<Line>,
    bytes: usize,
    /// The lines that were lost since the log last said so.
    dropped: u64,
}

struct Line {
    bytes: Vec<u8>,
    queued_at: Instant,
}

impl Backlog {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn push(&self, bytes: &[u8]) {
        let mut state = self.state();
        if state.bytes >= BACKLOG_BYTES_MAX {
            state.dropped += 1;
            return;
        }
        state.bytes += bytes.len();
        state.lines.push_back(Line {
            bytes: bytes.to_vec(),
            queued_at: Instant::now(),
        });
        if state.lines.len() == 1 {
            self.pushed.notify_one();
        }
    }

    /// Waits until the backlog is empty, with a timeout that may depend on its oldest line.
    fn wait(&self, timeout: impl FnOnce(&Line) -> Duration) {
        let state = self.state();
        if let Some(timeout) = state.lines.front().map(timeout) {
            drop(
                self.emptied
                    .wait_timeout_while(state, timeout, |state| !state.lines.is_empty()),
            );
        }
    }

    fn write_for_ever(&self) {
        loop {
            let waited = self.pushed.wait_while(self.state(), |state| state.lines.is_empty());
            let bytes = std::mem::take(&mut waited.unwrap_or_else(PoisonError::into_inner).lines[0].bytes);
            let is_written = write_now(&bytes).is_ok();

            let mut state = self.state();
            state.dropped += u64::from(!is_written);
            // Only a write that worked is followed by a report, which would otherwise fail in turn
            // and be reported without end.
            if is_written && state.dropped > 0 && state.bytes <= BACKLOG_BYTES_MAX / 2 {
                let lines = std::mem::take(&mut state.dropped);
                drop(state);
                tracing::warn!(lines, "dropped log lines that standard error did not accept in time");
                state = self.state();
            }
            state.lines.pop_front();
            state.bytes -= bytes.len();
            if state.lines.is_empty() {
                self.emptied.notify_all();
            }
        }
    }
}
