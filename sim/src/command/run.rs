//! `run`: one scenario with one seed.

use std::path::{Path, PathBuf};

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use plimsoll_sim::internal::recording::{Around, Recording};
use plimsoll_sim::internal::report::{Judgement, Report};
use plimsoll_sim::internal::run::{Finished, run};
use plimsoll_sim::internal::swarm::draw;
use plimsoll_sim::internal::world::Progress;
use plimsoll_sim::internal::{bundled, page};
use plimsoll_sim::scenario::{Scenario, ScenarioError};

use super::{
    FAILED, INCONCLUSIVE, NOT_WRITTEN, PASSED, Settings, UNUSABLE, print, replay, say, write_file, write_json,
};

/// How many of the last events are shown for a failed run.
const EVENTS_SHOWN_MAX: usize = 20;

#[derive(clap::Args)]
pub(crate) struct RunArguments {
    /// A scenario file, or the bare name of a bundled scenario.
    scenario: String,
    /// The random seed. The same scenario and seed give the same simulation.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Write the report as JSON to this file.
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
    /// Write the report to this file as a self-contained HTML page with charts.
    #[arg(long, value_name = "FILE")]
    html: Option<PathBuf>,
    /// Where to centre the page's space-time diagram: a time (12.5s), the index of a history entry
    /// (1234), or a transaction id. Default: the first violation, or else the slowest transaction.
    #[arg(long, value_name = "WHAT", requires = "html")]
    around: Option<Around>,
    /// Write the clients' history to this file: EDN for .edn, JSON Lines for .json, .jsonl and
    /// .ndjson.
    #[arg(long, value_name = "FILE")]
    history: Option<PathBuf>,
    /// Print the nodes' logs to standard error at this level: error, warn, info, debug or trace.
    #[arg(long, value_name = "LEVEL")]
    log: Option<tracing::Level>,
    /// Run the seed twice and check that both traces are identical.
    #[arg(long)]
    twice: bool,
    #[command(flatten)]
    settings: Settings,
}

impl RunArguments {
    fn replay(&self) -> String {
        replay(&self.scenario, self.seed, &self.settings.all())
    }
}

/// Runs one scenario and prints the result. Returns the exit status.
pub(crate) fn run_scenario(arguments: &RunArguments) -> u8 {
    if let Some(message) = arguments.history.as_deref().and_then(unusable_history) {
        say(message);
        return UNUSABLE;
    }
    if let Some(level) = arguments.log {
        let lines = tracing_subscriber::fmt().without_time().with_writer(std::io::stderr);
        lines.with_max_level(level).with_ansi(false).init();
    }
    let loaded = bundled::load(&arguments.scenario, &arguments.settings.all());
    let run = loaded.and_then(|scenario| simulate(arguments, &scenario).map(|finished| (scenario, finished)));
    let (scenario, finished) = match run {
        Ok(run) => run,
        Err(error) => {
            say(error);
            return UNUSABLE;
        }
    };
    if arguments.twice
        && let Some(message) = differs(arguments, &scenario, &finished)
    {
        say(message);
        return FAILED;
    }
    let printed = print(&finished.report.table());
    let written = write_files(arguments, &scenario, &finished).and(printed);
    let judged = conclude(arguments, &finished);
    match (judged, written) {
        (PASSED, Err(message)) => {
            say(message);
            NOT_WRITTEN
        }
        (judged, written) => {
            if let Err(message) = written {
                say(message);
            }
            judged
        }
    }
}

/// Says what is wrong with the name of a history file. This is checked before the run, not after
/// it.
fn unusable_history(path: &Path) -> Option<String> {
    let ending = path.extension().and_then(|ending| ending.to_str());
    (!matches!(ending, Some("edn" | "json" | "jsonl" | "ndjson"))).then(|| {
        format!(
            "--history {}: the name must end in .edn, .json, .jsonl or .ndjson",
            path.display()
        )
    })
}

fn simulate(arguments: &RunArguments, scenario: &Scenario) -> Result<Finished, ScenarioError> {
    let bar = ProgressBar::with_draw_target(None, ProgressDrawTarget::stderr());
    let style =
        ProgressStyle::with_template("{spinner} {elapsed} {msg}").expect("the template is a constant that parses");
    bar.set_style(style);
    let finished = run(
        &arguments.scenario,
        scenario,
        arguments.seed,
        &mut |progress: Progress| {
            bar.set_message(format!(
                "{:.1} of {:.1} virtual seconds of load, {} events, {} answers",
                progress.time_us as f64 / 1e6,
                progress.load_us as f64 / 1e6,
                progress.events,
                progress.answers
            ));
            bar.tick();
        },
    );
    bar.finish_and_clear();
    finished.map_err(|problems| ScenarioError {
        file: arguments.scenario.clone(),
        problems,
    })
}

fn write_files(arguments: &RunArguments, scenario: &Scenario, finished: &Finished) -> Result<(), String> {
    if let Some(path) = &arguments.json {
        write_json(path, &finished.report)?;
    }
    if let Some(path) = &arguments.html {
        let drawn = draw(scenario, arguments.seed);
        let recording = Recording::of(finished, &drawn, arguments.around.as_ref())
            .map_err(|why| format!("{} is not written: --around: {why}", path.display()))?;
        write_file(path, &page::of_run(finished, &drawn, &recording, &arguments.replay()))?;
    }
    if let Some(path) = &arguments.history {
        let written = finished.history.write_to_file(path);
        written.map_err(|error| format!("{} cannot be written: {error}", path.display()))?;
    }
    Ok(())
}

/// Prints the result of the checks. Returns the exit status.
fn conclude(arguments: &RunArguments, finished: &Finished) -> u8 {
    let report = &finished.report;
    if report.faults.contains_key("stall") && !report.checks.contains_key("progress") {
        say(
            "\nthe cluster stalled although a majority was healthy; --fail-on-stall makes that a failure, and says when",
        );
    }
    match report.judgement() {
        Judgement::Pass => PASSED,
        Judgement::Unknown => {
            print_undecided(report);
            INCONCLUSIVE
        }
        Judgement::Fail => {
            for violation in &report.violations {
                say(format_args!("\n{} failed: {}", violation.check, violation.violation));
            }
            print_undecided(report);
            eprintln!("\nthe last events (virtual microseconds, kind, node or client):");
            let events = &finished.last_events;
            for event in &events[events.len().saturating_sub(EVENTS_SHOWN_MAX)..] {
                say(format_args!(
                    "  {:>12}  {:?}  {}",
                    event.time_us, event.kind, event.place
                ));
            }
            say(format_args!(
                "\nseed {}; replay with:\n  {}",
                arguments.seed,
                arguments.replay()
            ));
            FAILED
        }
    }
}

fn print_undecided(report: &Report) {
    for (check, why) in &report.undecided {
        say(format_args!("\n{check} could not decide: {why}"));
    }
}

/// Makes the run a second time. Returns how the two runs differ, if they do.
fn differs(arguments: &RunArguments, scenario: &Scenario, first: &Finished) -> Option<String> {
    let second = match simulate(arguments, scenario) {
        Ok(second) => second,
        Err(error) => return Some(error.to_string()),
    };
    let told = |finished: &Finished| (finished.report.trace_hash.clone(), finished.report.events);
    if told(first) == told(&second) {
        return None;
    }
    let parting = first
        .last_events
        .iter()
        .zip(&second.last_events)
        .find(|(one, other)| one != other);
    let parting = parting.map_or_else(String::new, |(one, other)| {
        format!("; of the last events the first that differ are {one:?} and {other:?}")
    });
    Some(format!(
        "two runs of seed {} differ: trace {} after {} events, and trace {} after {} events{parting}",
        arguments.seed, first.report.trace_hash, first.report.events, second.report.trace_hash, second.report.events
    ))
}
