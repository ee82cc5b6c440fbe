//! One process of the product: started, waited for, sent signals, and its end.

use std::ffi::OsStr;
use std::fs::{File, OpenOptions};
use std::io::{Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use tokio::process::{Child, Command};
use tokio::time::{sleep, timeout};

use crate::trouble::Trouble;

/// How often the log is looked at.
const LOOK_EVERY: Duration = Duration::from_millis(20);

/// How long the system may take to end a process that was killed.
const KILL_PATIENCE: Duration = Duration::from_secs(20);

/// Lines of a log that are shown of a process that has ended.
const LINES_SHOWN: usize = 5;

/// A process. It is killed when this is dropped.
pub(crate) struct Process {
    /// For messages.
    name: String,
    child: Child,
    /// Where it writes its log, and where in the file it began.
    log: PathBuf,
    log_from: u64,
}

/// What a process is started with.
pub(crate) struct Launch<'a> {
    pub(crate) name: String,
    pub(crate) program: &'a Path,
    pub(crate) arguments: &'a [String],
    /// Variables of its environment. None of those that the product heeds is handed on from this
    /// process.
    pub(crate) variables: Vec<(&'static str, PathBuf)>,
    /// What it says on standard error is appended here.
    pub(crate) log: PathBuf,
}

/// The program without anything from the environment that it would heed.
pub(crate) fn command(program: &Path) -> Command {
    let mut command = Command::new(program);
    for (name, _) in std::env::vars_os() {
        if name.to_string_lossy().starts_with("PLIMSOLL_") {
            command.env_remove(name);
        }
    }
    command.stdin(Stdio::null()).kill_on_drop(true);
    command
}

/// Runs a program to its end.
///
/// # Errors
///
/// It cannot be run, or fails: with what it says.
pub(crate) async fn run(program: &Path, arguments: &[impl AsRef<OsStr>]) -> Result<(), Trouble> {
    let name = program.display();
    let ended = command(program).args(arguments).output().await;
    let ended = ended.map_err(|error| Trouble::harness(&name, error))?;
    match ended.status.success() {
        true => Ok(()),
        false => Err(Trouble::harness(name, String::from_utf8_lossy(&ended.stderr).trim())),
    }
}

impl Process {
    /// Starts a process.
    ///
    /// # Errors
    ///
    /// The program cannot be run, or its log not be written.
    pub(crate) fn start(launch: Launch<'_>) -> Result<Self, Trouble> {
        let Launch {
            name,
            program,
            arguments,
            variables,
            log,
        } = launch;
        let file = OpenOptions::new().create(true).append(true).open(&log);
        let file = file.map_err(Trouble::at(&log))?;
        let log_from = file.metadata().map_err(Trouble::at(&log))?.len();
        let mut command = command(program);
        command
            .args(arguments)
            .envs(variables)
            .stdout(Stdio::null())
            .stderr(file);
        let child = command.spawn().map_err(Trouble::at(program))?;
        Ok(Self {
            name,
            child,
            log,
            log_from,
        })
    }

    /// Waits until its log holds this text.
    ///
    /// # Errors
    ///
    /// It ends before, or does not say so in time.
    pub(crate) async fn says(&mut self, text: &str, patience: Duration) -> Result<(), Trouble> {
        let said = async {
            loop {
                if self.said()?.contains(text) {
                    return Ok(());
                }
                self.check()?;
                sleep(LOOK_EVERY).await;
            }
        };
        match timeout(patience, said).await {
            Ok(said) => said,
            Err(_) => Err(Trouble::Violation(format!(
                "{} has not said {text:?} within {patience:?}",
                self.name
            ))),
        }
    }

    /// # Errors
    ///
    /// It has ended, though nobody had told it to.
    pub(crate) fn check(&mut self) -> Result<(), Trouble> {
        match self
            .child
            .try_wait()
            .map_err(|error| Trouble::harness(&self.name, error))?
        {
            None => Ok(()),
            Some(status) => {
                let last = self.last_lines()?;
                Err(Trouble::Violation(format!(
                    "{} has ended by itself, with {status}:\n{last}",
                    self.name
                )))
            }
        }
    }

    /// Its number; absent once it has ended.
    pub(crate) fn number(&self) -> Option<u32> {
        self.child.id()
    }

    /// Sends it a signal, if it has not ended.
    pub(crate) fn signal(&self, signal: Signal) {
        let number = self.number().and_then(|number| Pid::from_raw(number.cast_signed()));
        if let Some(number) = number {
            // Until it is waited for its number is not given to another process. One that has ended
            // needs no signal.
            let _ = kill_process(number, signal);
        }
    }

    /// Ends it at once, as a machine that fails would.
    ///
    /// # Errors
    ///
    /// It is still there.
    pub(crate) async fn kill(&mut self) -> Result<(), Trouble> {
        self.signal(Signal::KILL);
        match self.ended(KILL_PATIENCE).await {
            Some(_) => Ok(()),
            None => Err(Trouble::Harness(format!("{} was killed and does not end", self.name))),
        }
    }

    /// Waits until it has ended. Absent: it has not in time.
    pub(crate) async fn ended(&mut self, patience: Duration) -> Option<ExitStatus> {
        timeout(patience, self.child.wait()).await.ok()?.ok()
    }

    /// What it has said until now.
    pub(crate) fn said(&self) -> Result<String, Trouble> {
        let mut bytes = Vec::new();
        let read = File::open(&self.log).and_then(|mut file| {
            file.seek(SeekFrom::Start(self.log_from))?;
            file.read_to_end(&mut bytes)
        });
        read.map_err(Trouble::at(&self.log))?;
        Ok(String::from_utf8_lossy(&bytes).into_owned())
    }

    pub(crate) fn last_lines(&self) -> Result<String, Trouble> {
        let said = self.said()?;
        let lines: Vec<&str> = said.lines().collect();
        let last = &lines[lines.len().saturating_sub(LINES_SHOWN)..];
        Ok(last
            .iter()
            .map(|line| format!("  {line}"))
            .collect::<Vec<_>>()
            .join("\n"))
    }
}
