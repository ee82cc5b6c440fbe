//! Commands that ask a cluster: the connection to it, the form of keys and values, and the outcome
//! of a transaction.

pub(crate) mod access;
pub(crate) mod contents;
mod fields;
pub(crate) mod input;
pub(crate) mod lease;
pub(crate) mod script;
pub(crate) mod shown;
pub(crate) mod source;
pub(crate) mod submit;

use plimsoll::Plimsoll;
use plimsoll::thunk::Registry;

use crate::command::{Answer, Failure};
use access::{Access, connect};

/// A command that asks a cluster.
pub(crate) trait Ask {
    /// How the cluster is reached.
    fn access(&self) -> &Access;

    /// Asks, and returns the answer.
    async fn ask(&self, database: &Plimsoll) -> Result<Answer, Failure>;
}

/// Connects to the cluster and runs the command.
pub(crate) fn run(command: &impl Ask, thunks: &Registry) -> Result<Answer, Failure> {
    with_database(command.access(), thunks, async |database| command.ask(database).await)
}

/// The same for a command that may write typed rows, for which this program needs no table.
pub(crate) fn run_with_rows(command: &impl Ask, mut thunks: Registry) -> Result<Answer, Failure> {
    thunks
        .add_put_rows()
        .map_err(|error| Failure::Failed(error.to_string()))?;
    run(command, &thunks)
}

/// Connects to the cluster and does this with it.
pub(crate) fn with_database<T>(
    access: &Access,
    thunks: &Registry,
    work: impl AsyncFnOnce(&Plimsoll) -> Result<T, Failure>,
) -> Result<T, Failure> {
    on_runtime(async { work(&connect(access, thunks).await?).await })
}

/// Runs a command that waits for the network or a store.
pub(crate) fn on_runtime<T>(work: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
    // One thread is enough: a command makes few calls at a time.
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|error| Failure::Failed(format!("cannot start the runtime: {error}")))?;
    runtime.block_on(work)
}
