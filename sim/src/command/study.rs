//! `study`: scenarios with every combination of some settings.

use std::path::PathBuf;

use indicatif::ProgressBar;
use plimsoll_sim::internal::study::{Earlier, Variable, columns, study};
use plimsoll_sim::internal::{bundled, page};

use super::sweep::{seeds, style_of_runs};
use super::{ManyRuns, UNUSABLE, conclude, print, quoted, say};

#[derive(clap::Args)]
pub(crate) struct StudyArguments {
    /// Scenario files, or bare names of bundled scenarios. Several are compared with each other.
    #[arg(required = true, value_name = "SCENARIO")]
    scenarios: Vec<String>,
    /// A scenario key and the values to try; may be repeated. Every combination is run.
    #[arg(long = "vary", value_name = "KEY=VALUE,VALUE")]
    variables: Vec<Variable>,
    /// The seeds for each combination, from A up to but excluding B.
    #[arg(long, value_name = "A..B", value_parser = seeds, default_value = "1..6")]
    seeds: (u64, u64),
    /// Compare the results with this JSON of an earlier study, for example of another build.
    #[arg(long, value_name = "FILE")]
    against: Option<PathBuf>,
    #[command(flatten)]
    runs: ManyRuns,
    /// Override a key of all scenarios; may be repeated.
    #[arg(long = "set", value_name = "KEY=VALUE")]
    settings: Vec<String>,
}

/// Makes a study and prints the result. Returns the exit status.
pub(crate) fn run_study(arguments: &StudyArguments) -> u8 {
    let columns = columns(&arguments.scenarios, &arguments.variables);
    let earlier = arguments.against.as_ref().map(|path| Earlier::load(path, &columns));
    let Ok(earlier) = earlier.transpose().inspect_err(|message| say(message)) else {
        return UNUSABLE;
    };
    let (first, end) = arguments.seeds;
    let values = arguments.variables.iter().map(|variable| variable.values.len());
    let runs = (end - first) * arguments.scenarios.len() as u64 * values.product::<usize>() as u64;
    let bar =
        ProgressBar::new(runs).with_style(style_of_runs("{elapsed} [{wide_bar}] {pos} of {len} runs, {eta} to go"));
    let load = |name: &str, settings: &[String]| {
        let settings = [&arguments.settings, settings].concat();
        bundled::load(name, &settings)
    };
    let result = study(
        &arguments.scenarios,
        &arguments.variables,
        load,
        (first..end, arguments.runs.jobs()),
        &|| bar.inc(1),
    );
    bar.finish_and_clear();
    let mut study = match result {
        Ok(study) => study,
        Err(error) => {
            say(error);
            return UNUSABLE;
        }
    };
    study.changes = earlier.map_or_else(Vec::new, |earlier| earlier.changes(&study));
    let page = || page::of_study(&study, &again(arguments));
    let written = print(&study.table()).and(arguments.runs.write(&study, page));
    conclude(study.judgement(), written)
}

/// The command that makes the study again.
fn again(arguments: &StudyArguments) -> String {
    let (first, end) = arguments.seeds;
    let scenarios = arguments.scenarios.iter().map(|name| quoted(name));
    let varied = arguments.variables.iter().map(|variable| {
        let Variable { key, values } = variable;
        format!("--vary {}", quoted(&format!("{key}={}", values.join(","))))
    });
    let set = arguments
        .settings
        .iter()
        .map(|setting| format!("--set {}", quoted(setting)));
    let against = arguments.against.iter();
    let against = against.map(|path| format!("--against {}", quoted(&path.to_string_lossy())));
    let words: Vec<String> = scenarios.chain(varied).chain(set).chain(against).collect();
    format!("plimsoll-sim study {} --seeds {first}..{end}", words.join(" "))
}
