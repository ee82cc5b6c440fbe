//! Where a command reads all data: at a running cluster, or in the directory of a stopped one.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use plimsoll::Plimsoll;
use plimsoll::runtime::{OpenError, Rebuilt};
use plimsoll::thunk::Registry;

use super::access::{Access, Place};
use super::{on_runtime, with_database};
use crate::command::Failure;
use crate::command::rebuild::warn_of_missing;

/// The flags of [`Access`], or a data directory in their place.
#[derive(Args, Clone, Debug)]
#[command(next_help_heading = "Cluster")]
pub(crate) struct Source {
    /// Directory with the client's credentials (certificate.pem, key.pem and authority.pem), as
    /// created by `plimsoll certs client`.
    #[arg(long, value_name = "DIR", env = "PLIMSOLL_CREDENTIALS", hide_env_values = true)]
    #[arg(required_unless_present = "stopped")]
    pub(crate) cluster: Option<PathBuf>,
    /// A node to contact, and its address. Repeat the flag, or separate nodes with commas in the
    /// environment. If one does not answer, another is tried.
    #[arg(
        long = "node",
        value_name = "N=HOST:PORT",
        env = "PLIMSOLL_NODES",
        hide_env_values = true
    )]
    #[arg(required_unless_present = "stopped", value_delimiter = ',')]
    nodes: Vec<Place>,
    /// Seconds to wait for an answer. Default: 10.
    #[arg(long, value_name = "S", value_parser = crate::command::bench::seconds)]
    deadline: Option<Duration>,
    /// Read the data directory of a stopped node or embedded database instead, with its log. It is
    /// not changed. TMPDIR needs space for two copies of the data.
    #[arg(long, value_name = "DIR", group = "stopped")]
    pub(crate) folder: Option<PathBuf>,
    /// With --folder, go on although its log cannot be replayed to the end, so that acknowledged
    /// transactions may be missing.
    #[arg(long, requires = "stopped")]
    accept_loss: bool,
}

impl Source {
    /// Opens the database and does this with it.
    pub(crate) fn with<T>(
        &self,
        thunks: &Registry,
        work: impl AsyncFnOnce(&Plimsoll) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        let Some(folder) = &self.folder else {
            let access = Access {
                cluster: self.cluster.clone().unwrap_or_default(),
                nodes: self.nodes.clone(),
                deadline: self.deadline,
            };
            return with_database(&access, thunks, work);
        };
        let failed = |error: OpenError| Failure::Failed(error.to_string());
        let copy = tempfile::tempdir()
            .map_err(|error| Failure::Failed(format!("cannot create a temporary directory: {error}")))?;
        // One directory of a cluster is never a majority, so that alone is no reason to fail.
        let rebuilt = Plimsoll::rebuild([folder])
            .registry(thunks.clone())
            .accept_loss()
            .into_embedded(copy.path(), 1);
        let rebuilt = rebuilt.map_err(failed)?;
        if !self.accept_loss {
            check_replay(&rebuilt)?;
        }
        warn_of_missing(&rebuilt);
        on_runtime(async {
            let opening = Plimsoll::builder()
                .folder(copy.path())
                .registry(thunks.clone())
                .for_reading()
                .open();
            let database = opening.await.map_err(failed)?;
            let done = work(&database).await;
            database.shutdown().await;
            done
        })
    }
}

/// Fails unless the copy has every transaction of the directory's log, whole.
fn check_replay(rebuilt: &Rebuilt) -> Result<(), Failure> {
    let loss = match (&rebuilt.cut_short, rebuilt.torn.first()) {
        (Some(why), _) => format!("{why}, so {} later transactions would be left out", rebuilt.left_out),
        (None, Some(id)) => format!("transaction {id} may be torn between groups"),
        (None, None) => return Ok(()),
    };
    Err(Failure::Failed(format!(
        "{loss}; use the executable that last ran in this directory, or the directory of another member, or pass \
         --accept-loss to read what is left"
    )))
}
