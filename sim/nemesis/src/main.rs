//! The command line of the nemesis.

use std::future::pending;
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, Parser, Subcommand};
use plimsoll_nemesis::{Bounds, Class, Settings, Trouble, deploys, kills, outages, probes, run, trial};
use tempfile::TempDir;
use tokio::signal::unix::{SignalKind, signal};

const EXAMPLES: &str = "\
Examples:
  plimsoll-nemesis run --seed 7 --seconds 120
  plimsoll-nemesis run --seed 7 --only kill,cut --nodes 5
  plimsoll-nemesis run --seed 1 --seconds 600 --rounds 50
  plimsoll-nemesis run --seed 7 -- --profile wan

Exit status:
  0  no promise was broken
  1  one was: the report says which; the folders and logs of the nodes are kept, and their place is printed
  2  the arguments cannot be used, or the run could not be made";

const FAILED: u8 = 1;
const NOT_RUN: u8 = 2;

/// Runs clusters of real Plimsoll processes under faults, and judges what their clients saw.
#[derive(Parser)]
#[command(name = "plimsoll-nemesis", version, after_help = EXAMPLES)]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Start a cluster, harm it, and judge what its clients saw.
    #[command(after_help = EXAMPLES)]
    Run(RunArguments),
    /// Harm all nodes alike, lose a majority and recover, and judge what the clients saw.
    Outages {
        /// The binary of the product. Default: `plimsoll` beside this program.
        #[arg(long, value_name = "FILE", env = "PLIMSOLL_BINARY")]
        program: Option<PathBuf>,
    },
    /// Kill a node at each step of a transfer over two groups, and check that it is atomic.
    Kills {
        /// Try only one in so many steps.
        #[arg(long, value_name = "N", default_value = "1")]
        every: NonZeroUsize,
        /// The binary of the product. Default: `plimsoll` beside this program.
        #[arg(long, value_name = "FILE", env = "PLIMSOLL_BINARY")]
        program: Option<PathBuf>,
    },
    /// Deploy and roll back a program under load, and check what its clients were told.
    Deploys(DeployArguments),
    /// Measure this machine or a trial for `plimsoll-sim calibrate`, and print JSON.
    Measure(MeasureArguments),
}

#[derive(Args)]
struct DeployArguments {
    /// What the rollouts are drawn from. Default: drawn at random, and printed.
    #[arg(long, value_name = "S")]
    seed: Option<u64>,
    /// How many rollouts to make. Every four include each kind.
    #[arg(long, value_name = "R", default_value = "4", value_parser = clap::value_parser!(u16).range(1..))]
    rollouts: u16,
    /// How many nodes the cluster has, 3 or 5. With groups: 3, 6, 9 or 12.
    #[arg(long, value_name = "N", default_value = "3", value_parser = clap::value_parser!(u32).range(3..=12))]
    nodes: u32,
    /// Among how many groups the keys are divided.
    #[arg(long, value_name = "N", default_value = "1", value_parser = clap::value_parser!(u32).range(1..))]
    groups: u32,
    /// Deal the machines to three regions, with these round trips between regions 1 and 2, 1 and 3,
    /// and 2 and 3, in milliseconds.
    #[arg(long, value_name = "MS,MS,MS", value_delimiter = ',', default_value = "0,0,0")]
    rtt: Vec<u32>,
    /// The program to deploy. Default: `plimsoll-shop` beside this program.
    #[arg(long, value_name = "FILE")]
    program: Option<PathBuf>,
}

#[derive(Args)]
struct MeasureArguments {
    /// The trial, as in a file of measurements. Default: the scheduler and the disk alone.
    #[arg(value_name = "JSON")]
    trial: Option<String>,
    /// The binary of the product. Default: `plimsoll` beside this program.
    #[arg(long, value_name = "FILE", env = "PLIMSOLL_BINARY")]
    program: Option<PathBuf>,
}

#[derive(Args)]
struct RunArguments {
    /// What the plan of faults is drawn from. Default: drawn at random, and printed.
    #[arg(long, value_name = "S")]
    seed: Option<u64>,
    /// How long faults begin.
    #[arg(long, value_name = "T", default_value = "60", value_parser = clap::value_parser!(u64).range(1..=86_400))]
    seconds: u64,
    /// How many nodes the cluster has, 3 or 5. With groups: 3, 6, 9 or 12.
    #[arg(long, value_name = "N", default_value = "3", value_parser = clap::value_parser!(u32).range(3..=12))]
    nodes: u32,
    /// Among how many groups the keys are divided. One member of each may be harmed at a time.
    #[arg(long, value_name = "N", default_value = "1")]
    groups: u32,
    /// Deal the machines to three regions, with these round trips between regions 1 and 2, 1 and 3,
    /// and 2 and 3, in milliseconds.
    #[arg(long, value_name = "MS,MS,MS", value_delimiter = ',', default_value = "0,0,0")]
    rtt: Vec<u32>,
    /// The classes of faults. Default: all, and with groups those that replace no node.
    #[arg(long, value_name = "CLASS,..", value_delimiter = ',')]
    only: Vec<Class>,
    /// How many runs to make, each with the seed after that of the one before and with a new
    /// cluster. The first one that fails is the last.
    #[arg(long, value_name = "R", default_value = "1", value_parser = clap::value_parser!(u64).range(1..))]
    rounds: u64,
    /// How many clients each of the two workloads has.
    #[arg(long, value_name = "C", default_value = "6", value_parser = clap::value_parser!(u16).range(1..=1_000))]
    clients: u16,
    /// The longest time without a commit that is allowed while a majority is sound, in seconds.
    #[arg(long, value_name = "S", default_value = "20", value_parser = clap::value_parser!(u64).range(1..))]
    pause: u64,
    /// The binary of the product. Default: `plimsoll` beside this program.
    #[arg(long, value_name = "FILE", env = "PLIMSOLL_BINARY")]
    program: Option<PathBuf>,
    /// Keep the nodes' data directories and logs even if nothing failed.
    #[arg(long)]
    keep: bool,
    /// Further arguments of `plimsoll serve`, for every node.
    #[arg(last = true, value_name = "ARGUMENTS")]
    serve: Vec<String>,
}

fn nodes(text: &str) -> Result<u32, String> {
    match text.parse() {
        Ok(nodes @ (3 | 5)) => Ok(nodes),
        _ => Err("3 or 5 nodes are a cluster of which a minority can be harmed".to_owned()),
    }
}

#[tokio::main]
async fn main() -> ExitCode {
    let made = async {
        match Arguments::parse().command {
            Command::Run(arguments) => run_all(&arguments).await,
            Command::Outages { program } => {
                let (program, tell) = (product(program.as_deref())?, |what: &str| println!("outlived: {what}"));
                run_script(async |folder| outages(&program, folder, tell).await).await
            }
            Command::Kills { every, program } => {
                let (program, tell) = (product(program.as_deref())?, |what: &str| println!("killed {what}"));
                run_script(async |folder| kills(&program, folder, every, tell).await).await
            }
            Command::Deploys(arguments) => run_deploys(&arguments).await,
            Command::Measure(arguments) => run_measure(&arguments).await,
        }
    };
    let result = tokio::select! {
        result = made => result,
        // The run is dropped, and that ends its nodes.
        why = interrupted() => Err(why),
    };
    match result {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::from(FAILED),
        Err(why) => {
            eprintln!("{why}");
            ExitCode::from(NOT_RUN)
        }
    }
}

/// Waits until this program is told to end, by a terminal or by another program.
async fn interrupted() -> String {
    let told = |kind| async move {
        match signal(kind) {
            Ok(mut told) => told.recv().await,
            // The signal then ends the program by itself.
            Err(_) => pending().await,
        }
    };
    tokio::select! {
        _ = told(SignalKind::interrupt()) => {}
        _ = told(SignalKind::terminate()) => {}
    }
    "the run was interrupted, and its nodes are ended".to_owned()
}

/// Makes the runs, one after the other. Returns whether all have passed.
///
/// # Errors
///
/// Why one could not be made.
async fn run_all(arguments: &RunArguments) -> Result<bool, String> {
    let program = product(arguments.program.as_deref())?;
    let first = arguments.seed.unwrap_or_else(any_seed);
    for seed in (first..).take(arguments.rounds as usize) {
        if !run_one(arguments, &program, seed).await? {
            return Ok(false);
        }
    }
    Ok(true)
}

/// The binary of the product: the one that was given, or the one beside this program.
fn product(given: Option<&Path>) -> Result<PathBuf, String> {
    executable(given, "plimsoll")
}

fn executable(given: Option<&Path>, name: &str) -> Result<PathBuf, String> {
    let program = match given {
        Some(program) => program.to_owned(),
        None => std::env::current_exe()
            .map_err(|error| format!("this program does not know where it is: {error}"))?
            .with_file_name(name),
    };
    program
        .canonicalize()
        .map_err(|error| format!("{}: {error}: build it, or give it by --program", program.display()))
}

fn folder() -> Result<TempDir, String> {
    let folder = tempfile::Builder::new().prefix("plimsoll-nemesis-").tempdir();
    folder.map_err(|error| format!("no temporary folder: {error}"))
}

/// Causes a fixed series of faults. Returns whether the cluster has outlived them.
///
/// # Errors
///
/// Why they could not be caused.
async fn run_script(script: impl AsyncFnOnce(&Path) -> Result<(), Trouble>) -> Result<bool, String> {
    let folder = folder()?;
    match script(folder.path()).await {
        Ok(()) => {
            println!("passed");
            Ok(true)
        }
        Err(trouble) => judged(trouble, folder),
    }
}

/// Makes the rollouts of a seed. Returns whether all checks have passed.
///
/// # Errors
///
/// Why they could not be made.
async fn run_deploys(arguments: &DeployArguments) -> Result<bool, String> {
    let (count, groups, rollouts) = (arguments.nodes, arguments.groups, arguments.rollouts);
    if groups == 1 {
        nodes(&count.to_string())?;
    } else if !count.is_multiple_of(3) {
        return Err(format!("{count} nodes do not make three equal zones"));
    }
    let program = executable(arguments.program.as_deref(), "plimsoll-shop")?;
    let seed = arguments.seed.unwrap_or_else(any_seed);
    let (trips, apart) = (round_trips(&arguments.rtt)?, rtt_flag(&arguments.rtt));
    println!("plimsoll-nemesis deploys --seed {seed} --rollouts {rollouts} --nodes {count} --groups {groups}{apart}");
    run_script(async |folder| deploys((&program, folder), seed, (count, groups), rollouts, trips).await).await
}

/// Measures, and prints the result. Returns `true`, as it judges nothing.
///
/// # Errors
///
/// Why nothing was measured.
async fn run_measure(arguments: &MeasureArguments) -> Result<bool, String> {
    let (folder, program) = (folder()?, product(arguments.program.as_deref())?);
    let measured = match &arguments.trial {
        None => probes(folder.path()).map(serde_json::to_value),
        Some(json) => {
            let asked = serde_json::from_str(json).map_err(|error| format!("this is no trial: {error}"))?;
            trial(&asked, &program, folder.path()).await.map(serde_json::to_value)
        }
    };
    let json = measured.map_err(|trouble| trouble.to_string())?;
    println!("{}", json.map_err(|error| error.to_string())?);
    Ok(true)
}

/// The flag that repeats these round trips, after a space; nothing if all are zero.
fn rtt_flag(ms: &[u32]) -> String {
    match ms.iter().all(|ms| *ms == 0) {
        true => String::new(),
        false => format!(" --rtt {}", Vec::from_iter(ms.iter().map(u32::to_string)).join(",")),
    }
}

/// The round trips between three nodes, from milliseconds.
fn round_trips(ms: &[u32]) -> Result<[Duration; 3], String> {
    let round_trips: Vec<_> = ms.iter().map(|ms| Duration::from_millis(u64::from(*ms))).collect();
    let round_trips = round_trips.try_into();
    round_trips.map_err(|_| "three nodes have three links: give three round trips".to_owned())
}

/// Keeps the folder of a run that has failed or ended early. Returns `false` for one that has
/// failed.
///
/// # Errors
///
/// Why it ended early.
fn judged(trouble: Trouble, folder: TempDir) -> Result<bool, String> {
    keep(folder);
    match trouble {
        Trouble::Violation(what) => {
            println!("VIOLATION {what}");
            Ok(false)
        }
        Trouble::Harness(what) => Err(format!("the run was not made to its end: {what}")),
    }
}

/// A seed that nobody has chosen.
fn any_seed() -> u64 {
    // Small enough to be typed again.
    plimsoll::Plimsoll::new_id().uuid().as_u64_pair().1 % 1_000_000
}

async fn run_one(arguments: &RunArguments, program: &Path, seed: u64) -> Result<bool, String> {
    let groups = arguments.groups;
    if groups == 1 {
        nodes(&arguments.nodes.to_string())?;
    }
    let is_possible =
        |class: &Class| groups == 1 || !matches!(class, Class::Replace | Class::Wipe | Class::Restore | Class::Copy);
    let classes = match arguments.only.iter().find(|class| !is_possible(class)) {
        Some(class) => return Err(format!("`{}` replaces a node, which groups cannot do", class.name())),
        None if arguments.only.is_empty() => Class::all().into_iter().filter(is_possible).collect(),
        None => arguments.only.clone(),
    };
    let divided = if groups > 1 {
        format!(" --groups {groups}")
    } else {
        String::new()
    };
    let names: Vec<String> = classes.iter().map(|class| class.name()).collect();
    let (nodes, seconds, names) = (arguments.nodes, arguments.seconds, names.join(","));
    let apart = rtt_flag(&arguments.rtt);
    println!("plimsoll-nemesis run --seed {seed} --seconds {seconds} --nodes {nodes}{divided}{apart} --only {names}");
    let folder = folder()?;
    let settings = Settings {
        program: program.to_owned(),
        folder: folder.path().to_owned(),
        seed,
        nodes,
        lasts: Duration::from_secs(seconds),
        classes,
        clients: usize::from(arguments.clients),
        serve: arguments.serve.clone(),
        bounds: Bounds {
            pause: Duration::from_secs(arguments.pause),
            ..Bounds::default()
        },
    };
    match run(&settings, groups, round_trips(&arguments.rtt)?).await {
        Ok(report) => {
            print!("{report}");
            if arguments.keep || !report.is_passed() {
                keep(folder);
            }
            Ok(report.is_passed())
        }
        Err(trouble) => judged(trouble, folder),
    }
}

/// Leaves the folder where it is, and says where.
fn keep(folder: TempDir) {
    println!("kept      {}", folder.keep().display());
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_arguments_are_consistent() {
        use clap::CommandFactory;
        Arguments::command().debug_assert();
    }

    #[test]
    fn round_trips_are_given_in_one_word() {
        let given = |command| {
            let arguments = Arguments::try_parse_from(["plimsoll-nemesis", command, "--rtt", "1,2,3"]);
            match arguments.expect("the help says so").command {
                Command::Run(RunArguments { rtt, .. }) | Command::Deploys(DeployArguments { rtt, .. }) => rtt,
                _ => unreachable!("no other command has them"),
            }
        };
        assert_eq!((given("run"), given("deploys")), (vec![1, 2, 3], vec![1, 2, 3]));
        assert!(round_trips(&[1, 2]).is_err());
    }
}
