//! The subcommands of the program.

pub(crate) mod backup;
pub(crate) mod bench;
pub(crate) mod call;
pub(crate) mod certs;
pub(crate) mod code;
pub(crate) mod compact;
pub(crate) mod completions;
pub(crate) mod delete;
pub(crate) mod deploy;
pub(crate) mod doubt;
pub(crate) mod explain;
pub(crate) mod export;
pub(crate) mod functions;
pub(crate) mod generate;
pub(crate) mod group;
pub(crate) mod history;
pub(crate) mod import;
pub(crate) mod init;
pub(crate) mod jobs;
mod legacy;
pub(crate) mod man;
pub(crate) mod members;
pub(crate) mod query;
pub(crate) mod read;
pub(crate) mod rebalance;
pub(crate) mod rebuild;
pub(crate) mod recover;
pub(crate) mod repair;
mod rollout;
pub(crate) mod scrub;
pub(crate) mod serve;
pub(crate) mod tables;
mod times;
pub(crate) mod trace;
pub(crate) mod update;
pub(crate) mod watch;
pub(crate) mod write;

use std::fmt::Display;
use std::io::{self, Write};

use plimsoll::text::escaped;

use crate::ask::shown::json_line;
use crate::stderr;

/// Done, and everything that was checked holds.
pub(crate) const DONE: u8 = 0;
/// The operation failed, or a check does not hold.
pub(crate) const FAILED: u8 = 1;
/// The arguments cannot be used; nothing was done.
pub(crate) const USAGE: u8 = 2;
/// What the user asked for does not exist.
pub(crate) const ABSENT: u8 = 3;

/// Why a command failed, in words for the user.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Failure {
    /// The arguments cannot be used.
    #[error("error: {0}\n\nFor more information, try '--help'.")]
    Usage(String),
    /// The operation failed.
    #[error("error: {0}")]
    Failed(String),
    /// What the user asked for does not exist.
    #[error("{0}")]
    Absent(String),
    /// The command has already printed everything.
    #[error("")]
    Told,
    /// The reader of the output has closed it, as `head` does.
    #[error("")]
    Closed,
}

/// Prints why a command failed. Returns the exit status.
pub(crate) fn conclude(result: Result<(), Failure>) -> u8 {
    match result {
        Ok(()) => DONE,
        Err(Failure::Told) => FAILED,
        Err(Failure::Closed) => DONE,
        Err(failure) => {
            say(&failure);
            match failure {
                Failure::Usage(_) => USAGE,
                Failure::Absent(_) => ABSENT,
                _ => FAILED,
            }
        }
    }
}

/// Prints a message to standard error. It may quote files, keys and refusals, so it is escaped.
pub(crate) fn say(message: impl Display) {
    stderr::write(escaped(&format!("{message}\n")).as_bytes());
}

/// Writes to standard output. That may fail, for example on a full disk or a closed pipe.
pub(crate) fn print(bytes: &[u8]) -> Result<(), Failure> {
    let mut out = io::stdout().lock();
    let written = out.write_all(bytes).and_then(|()| out.flush());
    written.map_err(|error| match error.kind() {
        io::ErrorKind::BrokenPipe => Failure::Closed,
        _ => Failure::Failed(format!("cannot write to standard output: {error}")),
    })
}

/// The answer of a command, as text and as JSON.
#[derive(Debug)]
pub(crate) struct Answer {
    text: Vec<u8>,
    json: serde_json::Value,
    /// Why the command failed although there is an answer. It is printed after the answer.
    failure: Option<Failure>,
}

impl Answer {
    /// The answer of a successful command.
    pub(crate) fn new(text: impl AsRef<str>, json: serde_json::Value) -> Self {
        Self::raw(escaped(text.as_ref()).into_owned().into_bytes(), json)
    }

    /// An answer whose bytes the user wants unescaped.
    pub(crate) fn raw(text: Vec<u8>, json: serde_json::Value) -> Self {
        Self {
            text,
            json,
            failure: None,
        }
    }

    /// The answer of a command that failed for this reason.
    pub(crate) fn failed(self, why: impl Into<String>) -> Self {
        Self {
            failure: Some(Failure::Failed(why.into())),
            ..self
        }
    }

    /// The same, for one that may have failed for other reasons already.
    pub(crate) fn failed_too(mut self, why: String) -> Self {
        match self.failure.take() {
            Some(Failure::Failed(first)) => self.failed(format!("{first}; {why}")),
            _ => self.failed(why),
        }
    }

    /// The answer of a command that found nothing.
    pub(crate) fn absent(self, what: impl Into<String>) -> Self {
        Self {
            failure: Some(Failure::Absent(what.into())),
            ..self
        }
    }

    /// Prints the answer.
    pub(crate) fn tell(self, as_json: bool) -> Result<(), Failure> {
        let printed = match as_json {
            true => print(json_line(&self.json).as_bytes()),
            false => print(&self.text),
        };
        self.failure.map_or(printed, Err)
    }
}
