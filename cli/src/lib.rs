//! The command line of Plimsoll, as part of any program. A program with its own thunks can serve,
//! call and measure them like the built-in ones.
//!
//! ```no_run
//! # use plimsoll::thunk::{Evaluation, Thunk};
//! # use plimsoll::transaction::{Abort, Footprint};
//! # #[derive(serde::Serialize, serde::Deserialize)]
//! # struct Transfer;
//! # impl Thunk for Transfer {
//! #     const NAME: &'static str = "bank.transfer";
//! #     const VERSION: u32 = 1;
//! #     type Output = ();
//! #     fn footprint(&self) -> Footprint { Footprint::new() }
//! #     fn evaluate(&self, _: &mut Evaluation<'_>) -> Result<(), Abort> { Ok(()) }
//! # }
//! fn main() -> std::process::ExitCode {
//!     let mut thunks = plimsoll_cli::registry();
//!     thunks.register::<Transfer>().expect("its name is free");
//!     plimsoll_cli::main_with(thunks)
//! }
//! ```

mod ask;
mod bench;
mod command;
mod serve;
#[cfg(all(test, target_os = "linux"))]
mod shortages;
mod signals;
mod stderr;

use std::process::ExitCode;

use clap::{CommandFactory, Parser, Subcommand};
use command::backup::{BackupArguments, RestoreArguments};
use command::bench::BenchArguments;
use command::call::CallArguments;
use command::certs::CertsArguments;
use command::compact::CompactArguments;
use command::completions::CompletionsArguments;
use command::delete::DeleteArguments;
use command::doubt::{ResolveArguments, TxnStatusArguments};
use command::export::ExportArguments;
use command::import::ImportArguments;
use command::init::InitArguments;
use command::man::ManArguments;
use command::members::{MemberArguments, SkipArguments, StatusArguments};
use command::read::{GetArguments, ScanArguments};
use command::rebuild::RebuildArguments;
use command::recover::RecoverArguments;
use command::repair::RepairArguments;
use command::serve::ServeArguments;
use command::trace::TraceArguments;
use command::watch::WatchArguments;
use command::write::{PutArguments, TxnArguments};
use command::{Answer, DONE, Failure, USAGE};
use plimsoll::thunk::Registry;

const EXIT_STATUS: &str = "\
Exit status:
  0  success, and all checks passed
  1  the operation or a check failed
  2  invalid arguments; nothing was done
  3  what was asked for does not exist";

/// Run and operate Plimsoll, a replicated, strictly serializable database.
#[derive(Parser)]
#[command(name = "plimsoll", version = command::code::version(), after_help = EXIT_STATUS)]
struct Arguments {
    /// Print the result as one JSON object instead of text. Messages still go to standard error.
    #[arg(long, global = true)]
    json: bool,
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Manage the certificates that authenticate a cluster's nodes and clients.
    Certs(CertsArguments),
    Init(InitArguments),
    Serve(Box<ServeArguments>),
    Repair(RepairArguments),
    Recover(RecoverArguments),
    Rebuild(RebuildArguments),
    Compact(CompactArguments),
    Get(GetArguments),
    Put(PutArguments),
    Update(command::update::UpdateArguments),
    Delete(DeleteArguments),
    Scan(ScanArguments),
    History(command::history::HistoryArguments),
    Tables(command::tables::TablesArguments),
    Jobs(command::jobs::JobsArguments),
    Functions(command::functions::FunctionsArguments),
    Generate(command::generate::GenerateArguments),
    Deploy(command::deploy::DeployArguments),
    Scrub(command::scrub::ScrubArguments),
    Watch(WatchArguments),
    Txn(TxnArguments),
    Call(CallArguments),
    Query(command::query::QueryArguments),
    TxnStatus(TxnStatusArguments),
    Resolve(ResolveArguments),
    Trace(TraceArguments),
    Explain(command::explain::ExplainArguments),
    Replay(command::explain::ReplayArguments),
    Status(StatusArguments),
    Member(MemberArguments),
    Group(command::group::GroupArguments),
    Rebalance(command::rebalance::RebalanceArguments),
    Skip(SkipArguments),
    Export(ExportArguments),
    Import(ImportArguments),
    Backup(BackupArguments),
    Restore(RestoreArguments),
    /// Benchmark a database under load, then check that its data is consistent.
    Bench(BenchArguments),
    /// Print a shell completion script.
    Completions(CompletionsArguments),
    /// Write the manual pages into a directory.
    Man(ManArguments),
}

/// The built-in thunks, and those of the workloads of `bench`.
pub fn registry() -> Registry {
    plimsoll_workload::registry()
}

/// Runs the command in the arguments of this process, with these thunks. Returns the exit status.
///
/// Each executable is a build of its own, and a cluster runs the thunks of one build at a time.
/// A panic whose message has control characters is printed with these escaped, and does not reach
/// an earlier panic hook.
pub fn main_with(registry: Registry) -> ExitCode {
    serve::log::report_panics();
    let arguments = match Arguments::try_parse() {
        Ok(arguments) => arguments,
        Err(error) => {
            // Asking for help or the version is not an error. If this output cannot be printed,
            // nothing else can be done.
            match std::env::args_os().any(|word| word.to_string_lossy().contains(char::is_control)) {
                true if error.use_stderr() => command::say(error.to_string().trim_end()),
                _ => drop(error.print()),
            }
            return ExitCode::from(if error.use_stderr() { USAGE } else { DONE });
        }
    };
    let tell = |answer: Result<Answer, Failure>| answer?.tell(arguments.json);
    let result = match &arguments.command {
        Command::Certs(certs) => tell(command::certs::run(certs)),
        Command::Init(init) => tell(command::init::run(init, &registry)),
        Command::Serve(serve) => command::serve::run(serve, registry),
        Command::Repair(repair) => tell(command::repair::run(repair)),
        Command::Rebuild(rebuild) => tell(command::rebuild::run(rebuild, registry)),
        Command::Recover(recover) => tell(command::recover::run(recover, registry)),
        Command::Compact(compact) => tell(command::compact::run(compact)),
        Command::Get(get) => tell(get.run(&registry)),
        Command::Put(put) => tell(ask::run_with_rows(put, registry)),
        Command::Update(update) => tell(ask::run_with_rows(update, registry)),
        Command::Delete(delete) => tell(ask::run(delete, &registry)),
        Command::Scan(scan) => tell(scan.run(&registry)),
        Command::History(history) => tell(history.run(&registry)),
        Command::Tables(tables) => tell(tables.run(&registry)),
        Command::Functions(functions) => tell(ask::run(functions, &registry)),
        Command::Generate(generate) => tell(command::generate::run(generate, &registry)),
        Command::Scrub(scrub) => tell(ask::run(scrub, &registry)),
        Command::Deploy(deploy) => tell(ask::run(deploy, &registry)),
        Command::Jobs(jobs) => tell(jobs.check().and_then(|()| ask::run(jobs, &registry))),
        Command::Watch(watch) => command::watch::run(watch, &registry, arguments.json),
        Command::Txn(txn) => tell(ask::run(txn, &registry)),
        Command::Call(call) => tell(ask::run(call, &registry)),
        Command::Query(query) => tell(ask::run(query, &registry)),
        Command::TxnStatus(status) => tell(ask::run(status, &registry)),
        Command::Resolve(resolve) => tell(ask::run(resolve, &registry)),
        Command::Trace(trace) => tell(ask::run(trace, &registry)),
        Command::Explain(explain) => tell(ask::run(explain, &registry)),
        Command::Replay(replay) => tell(replay.run(&registry)),
        Command::Status(status) => tell(ask::run(status, &registry)),
        Command::Member(member) => tell(ask::run(member, &registry)),
        Command::Rebalance(rebalance) => tell(ask::run(rebalance, &registry)),
        Command::Group(group) => tell(group.run(&registry)),
        Command::Skip(skip) => tell(ask::run(skip, &registry)),
        Command::Export(export) => command::export::run(export, &registry),
        Command::Import(import) => tell(ask::run_with_rows(import, registry)),
        Command::Backup(backup) => tell(backup.run(&registry)),
        Command::Restore(restore) => tell(ask::run(restore, &registry)),
        Command::Bench(bench) => command::bench::run(bench, arguments.json),
        Command::Completions(completions) => command::completions::run(completions, Arguments::command(), &registry),
        Command::Man(man) => tell(command::man::run(man, Arguments::command())),
    };
    let status = command::conclude(result);
    stderr::drain();
    ExitCode::from(status)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_arguments_are_consistent() {
        Arguments::command().debug_assert();
    }
    /// Every command and every flag must be on the page about the command line.
    #[test]
    fn the_page_about_the_command_line_leaves_nothing_out() {
        fn missing(command: &clap::Command, page: &str, found: &mut Vec<String>) {
            let flags = command.get_arguments().filter_map(|argument| argument.get_long());
            let flags = flags.map(|flag| format!("--{flag}"));
            let names = command.get_subcommands().map(|other| other.get_name().to_owned());
            found.extend(flags.chain(names).filter(|word| !page.contains(word)));
            for other in command.get_subcommands() {
                missing(other, page, found);
            }
        }
        let page = include_str!("../../docs/reference/command-line.md");
        let mut found = Vec::new();
        missing(&Arguments::command(), page, &mut found);
        assert!(found.is_empty(), "the command-line reference omits {found:?}");
    }
}
