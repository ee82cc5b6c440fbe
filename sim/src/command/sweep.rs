//! `sweep`: one scenario with many seeds.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use indicatif::{ProgressBar, ProgressStyle};
use plimsoll_sim::internal::shrink::{Shrunk, shrink};
use plimsoll_sim::internal::swarm::draw;
use plimsoll_sim::internal::sweep::sweep;
use plimsoll_sim::internal::{bundled, page};
use plimsoll_sim::scenario::ScenarioError;

use super::{ManyRuns, Settings, UNUSABLE, command, conclude, print, replay, say};

/// How many of the failures are made smaller.
const SHRUNK_MAX: usize = 3;

#[derive(clap::Args)]
pub(crate) struct SweepArguments {
    /// A scenario file, or the bare name of a bundled scenario.
    scenario: String,
    /// The seeds, from A up to but excluding B.
    #[arg(long, value_name = "A..B", value_parser = seeds)]
    seeds: (u64, u64),
    #[command(flatten)]
    runs: ManyRuns,
    /// Shrink the first failures, and write them to this directory as scenario files.
    #[arg(long, value_name = "DIR")]
    shrink_to: Option<PathBuf>,
    #[command(flatten)]
    settings: Settings,
}

/// Parses `A..B`.
pub(super) fn seeds(text: &str) -> Result<(u64, u64), String> {
    let (first, end) = text
        .split_once("..")
        .ok_or("seeds are given as A..B, for example 1..51")?;
    let number = |part: &str| {
        part.parse::<u64>()
            .map_err(|error| format!("`{part}` is not a valid seed: {error}"))
    };
    let (first, end) = (number(first)?, number(end)?);
    match first < end {
        true => Ok((first, end)),
        false => Err(format!("the seed range {first}..{end} is empty")),
    }
}

/// The progress line of many runs.
pub(super) fn style_of_runs(template: &str) -> ProgressStyle {
    ProgressStyle::with_template(template).expect("the template is a constant that parses")
}

/// Makes a sweep and prints the result. Returns the exit status.
pub(crate) fn run_sweep(arguments: &SweepArguments) -> u8 {
    let scenario = match bundled::load(&arguments.scenario, &arguments.settings.all()) {
        Ok(scenario) => scenario,
        Err(error) => {
            say(error);
            return UNUSABLE;
        }
    };
    let (first, end) = arguments.seeds;
    let style = style_of_runs("{elapsed} [{wide_bar}] {pos} of {len} seeds, {msg} failed, {eta} to go");
    let bar = ProgressBar::new(end - first).with_style(style);
    bar.set_message("0");
    let failed = std::sync::atomic::AtomicU64::new(0);
    let on_done = |has_failed: bool| {
        let before = failed.fetch_add(u64::from(has_failed), std::sync::atomic::Ordering::Relaxed);
        bar.set_message((before + u64::from(has_failed)).to_string());
        bar.inc(1);
    };
    let replay = |seed| replay(&arguments.scenario, seed, &arguments.settings.all());
    let result = sweep(
        &arguments.scenario,
        &scenario,
        first..end,
        arguments.runs.jobs(),
        replay,
        &on_done,
    );
    bar.finish_and_clear();
    let summary = match result {
        Ok(summary) => summary,
        Err(problems) => {
            let file = arguments.scenario.clone();
            say(ScenarioError { file, problems });
            return UNUSABLE;
        }
    };
    let mut written = print(&summary.table());
    let is_wanted = arguments.shrink_to.is_some() || arguments.runs.html.is_some();
    let first_failures = summary.failures.iter().take(if is_wanted { SHRUNK_MAX } else { 0 });
    let shrunk: BTreeMap<u64, Shrunk> = first_failures
        .filter_map(|failure| Some((failure.seed, shrink(&draw(&scenario, failure.seed), failure.seed)?)))
        .collect();
    if let Some(folder) = &arguments.shrink_to {
        for (seed, shrunk) in &shrunk {
            written = written.and(save(folder, &arguments.scenario, *seed, shrunk));
        }
    }
    let page = || {
        let seeds = format!("--seeds {first}..{end}");
        let again = command("sweep", &arguments.scenario, &seeds, &arguments.settings.all());
        page::of_sweep(&summary, &scenario, &shrunk, &again)
    };
    conclude(summary.judgement(), written.and(arguments.runs.write(&summary, page)))
}

/// Writes the small form of a failure of the scenario `name` into a folder, and says how to run it.
fn save(folder: &Path, name: &str, seed: u64, shrunk: &Shrunk) -> Result<(), String> {
    let stem = name.trim_end_matches(".toml").replace(['/', '\\'], "-");
    let path = folder.join(format!("shrunk-{stem}-{seed}.toml"));
    let text = toml::to_string(&shrunk.scenario).map_err(|error| error.to_string())?;
    let written = fs::create_dir_all(folder).and_then(|()| fs::write(&path, text));
    let (path, faults) = (path.display(), shrunk.scenario.faults.count());
    written.map_err(|error| format!("{path} cannot be written: {error}"))?;
    say(format_args!(
        "seed {seed}: {} fails with {faults} faults after {} runs; replay with\n  plimsoll-sim run {path} --seed {seed}",
        shrunk.check, shrunk.runs
    ));
    Ok(())
}
