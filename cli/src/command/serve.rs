//! `serve`: one node of a cluster.

use std::path::PathBuf;

use clap::Args;
use plimsoll::thunk::Registry;

use super::{Failure, print};
use crate::serve::Program;
use crate::serve::config::{Flags, Settings};

const ABOUT: &str = "\
Each setting can be given by a flag, an environment variable or the configuration file, in that
order of precedence. `plimsoll serve --print-config` prints the file's keys (TOML) with their
defaults and variables; an unknown key is an error. Relative paths in the file are relative to the
file. The node's id comes from its certificate.

The node knows the built-in transactions, those of `plimsoll txn`, and the workloads of
`plimsoll bench`.

Once it is serving, it prints one line to standard error with its id, address and data directory.
On SIGTERM or SIGINT it notifies the other nodes and shuts down.

Exit status:
  0  it was shut down by a signal
  1  it did not start, or its replica failed; see the log
  2  invalid arguments or configuration file; nothing was started";

/// Run one node of a cluster.
#[derive(Args)]
#[command(after_help = ABOUT)]
pub(crate) struct ServeArguments {
    /// The configuration file.
    #[arg(long, value_name = "FILE", env = "PLIMSOLL_CONFIG", hide_env_values = true)]
    config: Option<PathBuf>,
    /// Print the settings as a configuration file, and exit.
    #[arg(long)]
    print_config: bool,
    /// Name this build instead of hashing the executable, if nodes are compiled separately.
    #[arg(long, value_name = "NAME", env = "PLIMSOLL_BUILD_NAME", hide_env_values = true)]
    build_name: Option<String>,
    /// Count nodes as one build even if they round `powf`, `exp` or `sin` differently.
    #[arg(long, env = "PLIMSOLL_ANY_PROCESSOR", hide_env_values = true)]
    any_processor: bool,
    /// Run the transactions of this build whose results are lost. Their outcomes may change.
    #[arg(long, value_name = "BUILD", env = "PLIMSOLL_STAND_IN", hide_env_values = true)]
    stand_in: Option<String>,
    #[command(flatten)]
    flags: Flags,
}

/// Serves until it is told to stop.
pub(crate) fn run(arguments: &ServeArguments, thunks: Registry) -> Result<(), Failure> {
    let settings = Settings::new(arguments.flags.clone(), arguments.config.as_deref())?;
    match arguments.print_config {
        true => print(settings.file().as_bytes()),
        false => crate::serve::run(
            settings.complete()?,
            Program {
                thunks,
                build_name: arguments.build_name.clone(),
                any_processor: arguments.any_processor,
                stand_in: arguments.stand_in.clone(),
            },
        ),
    }
}
