//! `calibrate`: measures this machine, writes its calibration, and compares predictions with it.

use std::path::{Path, PathBuf};
use std::process::Command;

use plimsoll_sim::internal::calibrate::{Measurements, fit, for_fitting, for_validating, name_of, table, validate};
use plimsoll_sim::internal::calibration::Calibration;
use plimsoll_workload::trial::Trial;
use serde::de::DeserializeOwned;

use super::{NOT_WRITTEN, PASSED, UNUSABLE, print, say, write_file};

const HELP: &str = "\
Measuring needs Linux, an otherwise idle machine, and the programs plimsoll-nemesis and plimsoll. In Plimsoll's repository:
  cargo build --release -p plimsoll-sim -p plimsoll-cli -p plimsoll-nemesis
The measured disk is the one that holds the temporary directory (TMPDIR).

Examples:
  plimsoll-sim calibrate --out mine.toml
  plimsoll-sim run lan --set 'world.machine.calibration=\"mine.toml\"'
  plimsoll-sim calibrate --validate --measurements mine.json";

#[derive(clap::Args)]
#[command(after_help = HELP)]
pub(crate) struct CalibrateArguments {
    /// Write the calibration to this file.
    #[arg(long, value_name = "FILE", default_value = "calibration.toml")]
    out: PathBuf,
    /// Also measure other trials on three and five nodes, and compare them with their predictions.
    #[arg(long)]
    validate: bool,
    /// Validate this calibration instead of making one: a file, or `two-cores`.
    #[arg(long, value_name = "NAME", requires = "validate", conflicts_with = "out")]
    calibration: Option<String>,
    /// Validate only the trials whose names contain this text.
    #[arg(long, value_name = "TEXT", requires = "validate")]
    only: Option<String>,
    /// Cache measurements in this file. Trials that it already has are not measured again.
    #[arg(long, value_name = "FILE")]
    measurements: Option<PathBuf>,
    /// Number of times to measure each trial.
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u8).range(1..))]
    rounds: u8,
    /// Number of seeds with which to predict each trial.
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..))]
    runs: u8,
    /// The measuring program. Default: `plimsoll-nemesis` in this program's directory.
    #[arg(long, value_name = "FILE")]
    nemesis: Option<PathBuf>,
}

/// An exit status with its reason.
type Failure = (u8, String);

fn unusable(why: String) -> Failure {
    (UNUSABLE, why)
}

fn not_written(why: String) -> Failure {
    (NOT_WRITTEN, why)
}

/// Measures, fits and validates. Returns the exit status, which a missed prediction does not change.
pub(crate) fn calibrate(arguments: &CalibrateArguments) -> u8 {
    match run(arguments) {
        Ok(()) => PASSED,
        Err((status, why)) => {
            say(why.trim_end());
            status
        }
    }
}

fn run(arguments: &CalibrateArguments) -> Result<(), Failure> {
    let jobs = std::thread::available_parallelism().map_or(1, usize::from);
    let given = arguments.calibration.as_deref().map(Calibration::load);
    let given = given.transpose().map_err(unusable)?;
    let predicted = chosen(arguments).map_err(unusable)?;
    let mut trials = if given.is_none() { for_fitting() } else { Vec::new() };
    trials.extend_from_slice(&predicted);
    let measurements = measure(arguments, &trials)?;
    let calibration = match given {
        Some(given) => given,
        None => {
            eprintln!("fitting the cost model");
            let text = fit(&measurements, jobs).map_err(unusable)?.to_toml();
            write_file(&arguments.out, &text).map_err(not_written)?;
            say(format_args!("wrote {}", arguments.out.display()));
            // The file is rounded, and it is what scenarios will use.
            toml::from_str(&text).expect("it was just written")
        }
    };
    let row = |trial| {
        say(format_args!("predicting {}", name_of(trial)));
        validate(trial, &measurements, &calibration, arguments.runs.into(), jobs).map_err(unusable)
    };
    match predicted.iter().map(row).collect::<Result<Vec<_>, _>>()?.as_slice() {
        [] => Ok(()),
        rows => print(&table(rows)).map_err(not_written),
    }
}

/// The trials that are to be predicted.
fn chosen(arguments: &CalibrateArguments) -> Result<Vec<Trial>, String> {
    let (mut trials, only) = (for_validating(), arguments.only.as_deref().unwrap_or(""));
    let names: Vec<String> = trials.iter().map(name_of).collect();
    trials.retain(|trial| arguments.validate && name_of(trial).contains(only));
    match trials.is_empty() && arguments.validate {
        true => Err(format!(
            "--only {only}: no trial name contains this text:\n{}",
            names.join("\n")
        )),
        false => Ok(trials),
    }
}

/// Measures what the file of measurements lacks. The file is written after each trial.
fn measure(arguments: &CalibrateArguments, trials: &[Trial]) -> Result<Measurements, Failure> {
    let beside = || {
        std::env::current_exe()
            .unwrap_or_default()
            .with_file_name("plimsoll-nemesis")
    };
    let nemesis = arguments.nemesis.clone().unwrap_or_else(beside);
    let mut measurements = match arguments.measurements.as_deref().filter(|path| path.exists()) {
        Some(path) => read(path).map_err(|why| unusable(format!("{}: {why}", path.display())))?,
        None => Measurements {
            probes: ask(&nemesis, None).map_err(unusable)?,
            trials: Vec::new(),
        },
    };
    for (round, trial) in (0..arguments.rounds).flat_map(|round| trials.iter().map(move |trial| (round, trial))) {
        if measurements.of(trial).len() > usize::from(round) {
            continue;
        }
        let measured = ask(&nemesis, Some(trial)).map_err(unusable)?;
        measurements.trials.push((trial.clone(), measured));
        if let Some(path) = &arguments.measurements {
            write_file(path, &(json(&measurements) + "\n")).map_err(not_written)?;
        }
    }
    Ok(measurements)
}

fn json(value: &impl serde::Serialize) -> String {
    serde_json::to_string(value).expect("names and numbers have a form in JSON")
}

fn read(path: &Path) -> Result<Measurements, String> {
    let text = plimsoll::internal::text::read(path).map_err(|error| format!("cannot be read: {error}"))?;
    serde_json::from_str(&text).map_err(|error| format!("is not a measurements file: {error}; choose a new file"))
}

/// Lets the nemesis measure a trial, or the machine itself.
fn ask<T: DeserializeOwned>(nemesis: &Path, trial: Option<&Trial>) -> Result<T, String> {
    let (name, what) = (
        nemesis.display(),
        trial.map_or("the scheduler and the disk".to_owned(), name_of),
    );
    say(format_args!("measuring {what}"));
    let ended = Command::new(nemesis).arg("measure").args(trial.map(json)).output();
    let ended =
        ended.map_err(|error| format!("{name} cannot be run: {error}: build it as --help says, or give --nemesis"))?;
    if !ended.status.success() {
        return Err(format!("{name} has failed: {}", String::from_utf8_lossy(&ended.stderr)));
    }
    serde_json::from_slice(&ended.stdout).map_err(|error| format!("{name} is from another version: {error}"))
}
