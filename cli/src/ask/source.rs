//! Where a command reads all data: at a running cluster, or in the directory of a stopped one.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use plimsoll::Plimsoll;
use plimsoll::runtime::OpenError;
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
        let rebuilt = Plimsoll::rebuild([folder])
            .registry(thunks.clone())
            .accept_loss()
            .into_embedded(copy.path(), 1);
        warn_of_missing(&rebuilt.map_err(failed)?);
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
