//! The subcommands of the program.

pub(crate) mod calibrate;
pub(crate) mod logs;
pub(crate) mod place;
pub(crate) mod run;
pub(crate) mod study;
pub(crate) mod sweep;
pub(crate) mod watch;

use std::fmt::Display;
use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use plimsoll::text::escaped;
use plimsoll_sim::internal::report::Judgement;
use serde::Serialize;

/// All checks passed.
pub(crate) const PASSED: u8 = 0;
/// A check failed.
pub(crate) const FAILED: u8 = 1;
/// No check failed, but one could not decide.
pub(crate) const INCONCLUSIVE: u8 = 2;
/// The arguments or the scenario cannot be used; nothing was run.
pub(crate) const UNUSABLE: u8 = 64;
/// The run came to its end, but a file or standard output could not be written.
pub(crate) const NOT_WRITTEN: u8 = 74;

/// What the command line changes in a scenario.
#[derive(clap::Args)]
pub(crate) struct Settings {
    /// Override a key of the scenario; may be repeated.
    #[arg(long, value_name = "KEY=VALUE")]
    set: Vec<String>,
    /// Plant this bug in every node to see a check fail (sets faults.bug).
    #[arg(long, value_name = "NAME")]
    bug: Option<String>,
    /// Fail if a healthy majority commits nothing for 10 virtual seconds, if the final reads are not
    /// answered, or if no work is done (sets checks.fail_on_stall).
    #[arg(long)]
    fail_on_stall: bool,
    /// Let the seed draw live queries, a feed, late rules, data beyond memory and a lasting fault
    /// (sets features.drawn).
    #[arg(long)]
    draw_features: bool,
}

impl Settings {
    /// All of them, as `key.path=value`.
    pub(crate) fn all(&self) -> Vec<String> {
        let mut all = self.set.clone();
        if let Some(bug) = &self.bug {
            all.push(format!("faults.bug={bug:?}"));
        }
        if self.fail_on_stall {
            all.push("checks.fail_on_stall=true".to_owned());
        }
        if self.draw_features {
            all.push("features.drawn=true".to_owned());
        }
        all
    }
}

/// Options of the commands that run many simulations.
#[derive(clap::Args)]
pub(crate) struct ManyRuns {
    /// Number of simulations to run in parallel. Default: the number of processors.
    #[arg(long)]
    jobs: Option<usize>,
    /// Write the results as JSON to this file.
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
    /// Write the results to this file as a self-contained HTML page.
    #[arg(long, value_name = "FILE")]
    html: Option<PathBuf>,
}

impl ManyRuns {
    /// How many runs are made side by side.
    pub(crate) fn jobs(&self) -> usize {
        let processors = || std::thread::available_parallelism().map_or(1, usize::from);
        self.jobs.unwrap_or_else(processors)
    }

    /// Writes the files that were asked for.
    pub(crate) fn write(&self, results: &impl Serialize, page: impl FnOnce() -> String) -> Result<(), String> {
        if let Some(path) = &self.json {
            write_json(path, results)?;
        }
        self.html.as_ref().map_or(Ok(()), |path| write_file(path, &page()))
    }
}

/// Prints a message to standard error. It may quote the user's files, so it is escaped.
pub(crate) fn say(message: impl Display) {
    eprintln!("{}", escaped(&message.to_string()));
}

/// Writes escaped text to standard output. That may fail, for example on a full disk or a closed
/// pipe.
pub(crate) fn print(text: &str) -> Result<(), String> {
    let mut out = io::stdout().lock();
    let written = out.write_all(escaped(text).as_bytes()).and_then(|()| out.flush());
    written.map_err(|error| format!("standard output cannot be written: {error}"))
}

/// The exit status after many runs, of which `written` says whether everything could be written.
pub(crate) fn conclude(judgement: Judgement, written: Result<(), String>) -> u8 {
    let judged = match judgement {
        Judgement::Fail => FAILED,
        Judgement::Pass => PASSED,
        Judgement::Unknown => INCONCLUSIVE,
    };
    match (judged, written) {
        (PASSED | INCONCLUSIVE, Err(message)) => {
            say(message);
            NOT_WRITTEN
        }
        (judged, _) => judged,
    }
}

/// Writes a file.
pub(crate) fn write_file(path: &Path, text: &str) -> Result<(), String> {
    fs::write(path, text).map_err(|error| format!("{} cannot be written: {error}", path.display()))
}

/// Writes a JSON file that people can read too.
pub(crate) fn write_json(path: &Path, value: &impl Serialize) -> Result<(), String> {
    let json = serde_json::to_string_pretty(value).map_err(|error| error.to_string())?;
    write_file(path, &(json + "\n"))
}

/// The command that makes the same run again.
pub(crate) fn replay(scenario: &str, seed: u64, settings: &[String]) -> String {
    command("run", scenario, &format!("--seed {seed}"), settings)
}

/// The command that does the same again: `run` or `sweep`, with these seeds.
pub(crate) fn command(name: &str, scenario: &str, seeds: &str, settings: &[String]) -> String {
    let mut command = format!("plimsoll-sim {name} {} {seeds}", quoted(scenario));
    for setting in settings {
        command.push_str(&format!(" --set {}", quoted(setting)));
    }
    command
}

/// Quotes a word for a shell.
fn quoted(word: &str) -> String {
    let quoted = shlex::Quoter::new().allow_nul(true).quote(word);
    quoted.expect("only a zero byte can be refused").into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_replay_command_repeats_scenario_seed_and_settings() {
        let settings = ["faults.loss=0.2".to_owned(), "world.delays=\"aws\"".to_owned()];
        assert_eq!(
            replay("a b.toml", 7, &settings),
            "plimsoll-sim run 'a b.toml' --seed 7 --set 'faults.loss=0.2' --set 'world.delays=\"aws\"'"
        );
    }
}
