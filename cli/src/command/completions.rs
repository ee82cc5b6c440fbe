//! `completions`: a completion script for a shell.

use std::collections::BTreeSet;

use clap::builder::PossibleValuesParser;
use clap_complete::Shell;
use plimsoll::thunk::Registry;

use super::{Failure, print};

#[derive(clap::Args)]
pub(crate) struct CompletionsArguments {
    /// The shell to generate the script for.
    shell: Shell,
}

/// How each mode of a read begins.
const MODES: [&str; 5] = ["strict", "snapshot", "bounded:", "after:", "at:"];

/// Prints the script that completes the arguments of `program`, which has these thunks.
pub(crate) fn run(arguments: &CompletionsArguments, program: clap::Command, thunks: &Registry) -> Result<(), Failure> {
    let names: BTreeSet<String> = thunks.ids().map(|thunk| thunk.name.to_string()).collect();
    // Only the script gets these lists. The program itself takes other values too.
    let with = |command: clap::Command, argument: &str, values: PossibleValuesParser| {
        command.mut_arg(argument, |argument| argument.value_parser(values))
    };
    let mut program = program.mut_subcommand("call", |call| with(call, "thunk", names.into()));
    for reads in ["get", "scan", "bench"] {
        program = program.mut_subcommand(reads, |command| with(command, "mode", MODES.into()));
    }
    let mut script = Vec::new();
    clap_complete::generate(arguments.shell, &mut program, "plimsoll", &mut script);
    print(&script)
}
