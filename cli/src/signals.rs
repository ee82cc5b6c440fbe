//! The signals of Unix that a long command waits for, and the console events of Windows in their
//! place. Once one is awaited, it no longer ends the process by itself.

use std::io;

#[cfg(unix)]
pub(crate) use tokio::signal::unix::{Signal as Hangup, Signal as Interrupt};
#[cfg(unix)]
use tokio::signal::unix::{Signal, SignalKind, signal};
#[cfg(windows)]
use tokio::signal::windows;
#[cfg(windows)]
pub(crate) use tokio::signal::windows::{CtrlBreak as Hangup, CtrlC as Interrupt};

use crate::command::Failure;

/// An interrupt or SIGTERM. On Windows, a closed console or a shutdown stands for the second.
pub(crate) struct End {
    interrupt: Interrupt,
    #[cfg(unix)]
    terminate: Signal,
    #[cfg(windows)]
    terminate: (windows::CtrlClose, windows::CtrlShutdown),
}

impl End {
    pub(crate) fn new() -> Result<Self, Failure> {
        Ok(Self {
            interrupt: interrupt()?,
            #[cfg(unix)]
            terminate: installed(signal(SignalKind::terminate()))?,
            #[cfg(windows)]
            terminate: (installed(windows::ctrl_close())?, installed(windows::ctrl_shutdown())?),
        })
    }

    /// Waits for one of them.
    pub(crate) async fn next(&mut self) {
        let Self { interrupt, terminate } = self;
        #[cfg(unix)]
        let terminated = terminate.recv();
        #[cfg(windows)]
        let terminated = futures_util::future::select(Box::pin(terminate.0.recv()), Box::pin(terminate.1.recv()));
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminated => {}
        }
    }
}

/// SIGINT, or Ctrl+C.
pub(crate) fn interrupt() -> Result<Interrupt, Failure> {
    #[cfg(unix)]
    let handler = signal(SignalKind::interrupt());
    #[cfg(windows)]
    let handler = windows::ctrl_c();
    installed(handler)
}

/// SIGHUP, or Ctrl+Break.
pub(crate) fn hangup() -> Result<Hangup, Failure> {
    #[cfg(unix)]
    let handler = signal(SignalKind::hangup());
    #[cfg(windows)]
    let handler = windows::ctrl_break();
    installed(handler)
}

fn installed<T>(handler: io::Result<T>) -> Result<T, Failure> {
    handler.map_err(|error| Failure::Failed(format!("cannot install the signal handlers: {error}")))
}
