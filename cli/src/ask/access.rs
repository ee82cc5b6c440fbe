//! How a command reaches a cluster.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::time::Duration;

use clap::Args;
use plimsoll::Plimsoll;
use plimsoll::net::{Address, Credentials, CredentialsFiles};
use plimsoll::thunk::Registry;

use crate::command::Failure;
use crate::command::certs::{AUTHORITY, CERTIFICATE, KEY};

/// How to reach the cluster, and with which credentials.
#[derive(Args, Clone, Debug)]
#[command(next_help_heading = "Cluster")]
pub(crate) struct Access {
    /// Directory with the client's credentials (certificate.pem, key.pem and authority.pem), as
    /// created by `plimsoll certs client`.
    #[arg(long, value_name = "DIR", env = "PLIMSOLL_CREDENTIALS", hide_env_values = true)]
    pub(crate) cluster: PathBuf,
    /// A node to contact, and its address. Repeat the flag, or separate nodes with commas in the
    /// environment. If one does not answer, another is tried.
    #[arg(
        long = "node",
        value_name = "N=HOST:PORT",
        env = "PLIMSOLL_NODES",
        hide_env_values = true
    )]
    #[arg(required = true, value_delimiter = ',')]
    pub(crate) nodes: Vec<Place>,
    /// Seconds to wait for an answer. A submitted transaction may still commit afterwards. Default:
    /// 10, or up to a minute for membership changes.
    #[arg(long, value_name = "S", value_parser = crate::command::bench::seconds)]
    pub(crate) deadline: Option<Duration>,
}

/// How long to wait for an answer unless it is said.
pub(crate) const DEADLINE: Duration = Duration::from_secs(10);

/// A node and its address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Place {
    /// Its number.
    pub(crate) number: u32,
    /// Its address.
    pub(crate) address: Address,
}

impl FromStr for Place {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (number, address) = text
            .split_once('=')
            .ok_or("expected a node id and its address, as in 1=db1.example.org:7400")?;
        let number = node_number(number)?;
        let address = address.trim().parse().map_err(|error| format!("{error}"))?;
        Ok(Self { number, address })
    }
}

/// Parses an address to listen on.
pub(crate) fn socket(text: &str) -> Result<SocketAddr, String> {
    let parsed = text.parse();
    parsed.map_err(|_| "expected an address and a port, as in 127.0.0.1:7400 or [::1]:7400".to_owned())
}

/// Parses the number of a node.
pub(crate) fn node_number(text: &str) -> Result<u32, String> {
    match text.trim().parse() {
        Ok(number) if number > 0 && number < u32::MAX => Ok(number),
        _ => Err(format!("`{text}` is not a valid node id; nodes are numbered from 1")),
    }
}

/// Reads the credentials in a folder.
pub(crate) fn credentials(folder: &Path) -> Result<Credentials, Failure> {
    let files = CredentialsFiles {
        certificate: folder.join(CERTIFICATE),
        key: folder.join(KEY),
        authority: folder.join(AUTHORITY),
    };
    Credentials::read(&files).map_err(|error| Failure::Failed(error.to_string()))
}

/// Opens a handle on the cluster.
pub(crate) async fn connect(access: &Access, thunks: &Registry) -> Result<Plimsoll, Failure> {
    let mut cluster = Plimsoll::remote(credentials(&access.cluster)?)
        .registry(thunks.clone())
        .deadline(access.deadline.unwrap_or(DEADLINE))
        // A command makes one call, which itself reports whether the cluster answers.
        .connect_lazily();
    for place in &access.nodes {
        cluster = cluster.node(place.number, place.address.clone());
    }
    cluster
        .open()
        .await
        .map(|database| database.bypassing_migrations())
        .map_err(|error| Failure::Failed(format!("cannot connect to the cluster: {error}")))
}
