//! `logs`: the logs of all nodes while an epoch ends.

use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;

use plimsoll_core::codec::encode_plain;
use plimsoll_protocol::LogEntry;
use plimsoll_sim::internal::bundled;
use plimsoll_sim::internal::run::logs_at_epoch_end;
use plimsoll_sim::scenario::ScenarioError;

use super::{NOT_WRITTEN, PASSED, UNUSABLE, print, say};

#[derive(clap::Args)]
pub(crate) struct LogsArguments {
    /// A scenario file, or the bare name of a bundled scenario.
    scenario: String,
    /// Output file: the log entries of each node, by node id.
    file: PathBuf,
    /// The random seed.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// When to capture: the Nth time that a vote on an epoch change, or a decree, becomes durable
    /// on any node.
    #[arg(long, value_name = "COUNT", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..))]
    step: u32,
    /// Override a key of the scenario; may be repeated.
    #[arg(long = "set", value_name = "KEY=VALUE")]
    settings: Vec<String>,
}

/// Runs a scenario, writes the logs, and prints what is in them. Returns the exit status.
pub(crate) fn write_logs(arguments: &LogsArguments) -> u8 {
    let logs = match simulate(arguments) {
        Ok(logs) => logs,
        Err(message) => {
            say(message);
            return UNUSABLE;
        }
    };
    let mut bytes = Vec::new();
    encode_plain(&logs, &mut bytes);
    let path = &arguments.file;
    let written = fs::write(path, bytes).map_err(|error| format!("{} cannot be written: {error}", path.display()));
    let lines = logs
        .iter()
        .zip(1..)
        .map(|(log, node)| format!("n{node}: {}\n", in_words(log)));
    match written.and_then(|()| print(&lines.collect::<String>())) {
        Ok(()) => PASSED,
        Err(message) => {
            say(message);
            NOT_WRITTEN
        }
    }
}

fn simulate(arguments: &LogsArguments) -> Result<Vec<Vec<LogEntry>>, String> {
    let scenario = bundled::load(&arguments.scenario, &arguments.settings).map_err(|error| error.to_string())?;
    let (seed, step) = (arguments.seed, arguments.step);
    let logs = logs_at_epoch_end(&scenario, seed, step).map_err(|problems| {
        let file = arguments.scenario.clone();
        ScenarioError { file, problems }.to_string()
    })?;
    logs.ok_or_else(|| {
        format!("with seed {seed}, the epoch changes never reach step {step}, or a disk is lost before it")
    })
}

/// Describes the content of a log in one line.
fn in_words(log: &[LogEntry]) -> String {
    let (mut records, mut decrees, mut vote) = (0, BTreeSet::new(), None);
    for entry in log {
        match entry {
            LogEntry::Records { records: more, .. } => records += more.len(),
            LogEntry::Decree(decree) => {
                decrees.insert(decree.epoch);
            }
            LogEntry::Vote { epoch, acceptor } => vote = Some((epoch, acceptor)),
            _ => {}
        }
    }
    let vote = vote.map_or_else(String::new, |(epoch, acceptor)| {
        let accepted = acceptor.accepted.as_ref();
        let accepted = accepted.map_or_else(|| "nothing".to_owned(), |(ballot, _)| ballot.to_string());
        let promised = acceptor.promised;
        format!("; in the change that closes {epoch} it has promised {promised} and accepted {accepted}")
    });
    let entries = log.len();
    let decrees = decrees.len();
    format!("{records} records in {entries} entries, {decrees} decrees{vote}")
}
