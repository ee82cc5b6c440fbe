//! The command line of the simulator.

mod command;

use std::process::ExitCode;

use clap::{Parser, Subcommand};
use command::calibrate::{CalibrateArguments, calibrate};
use command::logs::{LogsArguments, write_logs};
use command::place::{PlaceArguments, place};
use command::run::{RunArguments, run_scenario};
use command::study::{StudyArguments, run_study};
use command::sweep::{SweepArguments, run_sweep};
use command::watch::{WatchArguments, watch};
use command::{NOT_WRITTEN, PASSED, UNUSABLE, print};
use plimsoll_sim::internal::bundled;

/// Under load, the allocator of the C library takes a fifth of a run.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const EXAMPLES: &str = "\
Examples:
  plimsoll-sim list
  plimsoll-sim run three-regions
  plimsoll-sim run three-regions --seed 7 --json report.json --history history.edn
  plimsoll-sim watch five-regions
  plimsoll-sim sweep swarm --seeds 1..51
  plimsoll-sim study lan --vary workload.clients_per_region=1,16,64
  plimsoll-sim place --clients clients.toml --replicas 3
  plimsoll-sim run my/scenario.toml --set world.load_s=30 --set faults.loss=0.05

Exit status:
  0   all checks passed
  1   a check failed; the violation and a command that replays it are printed
  2   no check failed, but one could not decide
  64  invalid arguments or scenario
  74  a file or standard output could not be written";

/// Simulate whole Plimsoll clusters in virtual time, under faults, and check what their clients
/// saw.
#[derive(Parser)]
#[command(name = "plimsoll-sim", version, after_help = EXAMPLES)]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Run a scenario and print its report.
    #[command(after_help = EXAMPLES)]
    Run(RunArguments),
    /// Watch a scenario run in a browser, at any speed, and inject faults by clicking.
    Watch(WatchArguments),
    /// Run a scenario with many seeds and print a summary.
    #[command(after_help = EXAMPLES)]
    Sweep(SweepArguments),
    /// Run scenarios with every combination of some settings, and compare the results.
    #[command(after_help = EXAMPLES)]
    Study(StudyArguments),
    /// Dump every node's log during an epoch change, as a starting state for the model checker.
    Logs(LogsArguments),
    /// Find the replica regions with the lowest latency for given clients, and the cost of losing a
    /// region.
    Place(PlaceArguments),
    /// Measure what work costs on this machine, and compare predictions with real processes.
    Calibrate(CalibrateArguments),
    /// List the bundled scenarios.
    List,
}

fn main() -> ExitCode {
    let arguments = match Arguments::try_parse() {
        Ok(arguments) => arguments,
        Err(error) => {
            // Asking for help or the version is not an error. If this output cannot be printed,
            // nothing else can be done.
            match std::env::args_os().any(|word| word.to_string_lossy().contains(char::is_control)) {
                true if error.use_stderr() => command::say(error.to_string().trim_end()),
                _ => drop(error.print()),
            }
            return ExitCode::from(if error.use_stderr() { UNUSABLE } else { PASSED });
        }
    };
    ExitCode::from(match arguments.command {
        Command::List => list(),
        Command::Calibrate(arguments) => calibrate(&arguments),
        Command::Run(arguments) => run_scenario(&arguments),
        Command::Watch(arguments) => watch(&arguments),
        Command::Sweep(arguments) => run_sweep(&arguments),
        Command::Study(arguments) => run_study(&arguments),
        Command::Logs(arguments) => write_logs(&arguments),
        Command::Place(arguments) => place(&arguments),
    })
}

fn list() -> u8 {
    let scenarios = bundled::descriptions();
    let width = scenarios.iter().map(|(name, _)| name.len()).max().unwrap_or(0);
    let lines: String = scenarios
        .iter()
        .map(|(name, description)| format!("{name:width$}  {description}\n"))
        .collect();
    match print(&lines) {
        Ok(()) => PASSED,
        Err(message) => {
            eprintln!("{message}");
            NOT_WRITTEN
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_arguments_are_consistent() {
        use clap::CommandFactory;
        Arguments::command().debug_assert();
    }
}
