//! The signals that end a program that runs for long.

use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::command::Failure;

/// SIGINT and SIGTERM. From its creation on they do not end the process by themselves.
pub(crate) struct End {
    interrupt: Signal,
    terminate: Signal,
}

impl End {
    pub(crate) fn new() -> Result<Self, Failure> {
        Ok(Self {
            interrupt: awaited(SignalKind::interrupt())?,
            terminate: awaited(SignalKind::terminate())?,
        })
    }

    /// Waits for one of them.
    pub(crate) async fn next(&mut self) {
        tokio::select! {
            _ = self.interrupt.recv() => {}
            _ = self.terminate.recv() => {}
        }
    }
}

/// Begins to wait for a signal.
pub(crate) fn awaited(kind: SignalKind) -> Result<Signal, Failure> {
    signal(kind).map_err(|error| Failure::Failed(format!("cannot install the signal handlers: {error}")))
}
