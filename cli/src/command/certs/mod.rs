//! `certs`: the cluster's own authority, and the certificates of its nodes and clients.

mod files;
mod tend;

use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use clap::{Args, Subcommand, ValueEnum};
use plimsoll::id::{ClusterId, NodeId};
use plimsoll::internal::text;
use plimsoll::net::{Authority, Caller, IssueError, Issued};
use plimsoll::role::{Client, ClientName, Scope};
use serde_json::json;

use super::{Answer, Failure};
use files::{File, Kept, Trusted, credentials, write_all};

/// The names of the files in a folder of credentials.
pub(crate) const CERTIFICATE: &str = "certificate.pem";
pub(crate) const KEY: &str = "key.pem";
pub(crate) const AUTHORITY: &str = "authority.pem";

/// After how many days the authority of a new cluster expires.
const AUTHORITY_DAYS: u32 = 3_650;

/// The folders and names of the clients of a new cluster: one that can write, and one that can
/// change the members.
const CLIENT: &str = "client";
const ADMIN: &str = "admin";

const FILES: &str = "\
A credentials directory holds:
  certificate.pem  the certificate, which identifies the node or client
  key.pem          its private key, which only its owner may read (mode 0600)
  authority.pem    the certificate of the cluster's authority, which it trusts
  revoked.txt      the serial numbers of revoked certificates, if there are any

A key is never overwritten. Anyone with the authority's key.pem can impersonate any node, so keep
the authority's directory off the nodes. A running node reloads its credentials when one of the
files changes, and on SIGHUP.

Exit status:
  0  the files were written or shown
  1  a file already exists, cannot be read or written, or does not belong to an authority
  2  invalid arguments; nothing was done";

#[derive(Args)]
#[command(after_help = FILES)]
pub(crate) struct CertsArguments {
    #[command(subcommand)]
    what: What,
}

#[derive(Subcommand)]
enum What {
    /// Create all credentials for a new cluster in one directory: authority/, node-1/ to node-N/,
    /// admin/ and client/ (a writer).
    All {
        /// Number of nodes.
        #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=31))]
        nodes: u32,
        /// Output directory, created if missing.
        #[arg(long, value_name = "DIR")]
        out: PathBuf,
        #[command(flatten)]
        hosts: Hosts,
        #[command(flatten)]
        life: Life,
    },
    /// Create a cluster's certificate authority.
    Authority {
        /// Output directory, created if missing.
        #[arg(long, value_name = "DIR")]
        out: PathBuf,
        /// Cluster id, 32 hexadecimal digits. Default: random.
        #[arg(long, value_name = "ID", value_parser = cluster, conflicts_with = "after")]
        cluster: Option<ClusterId>,
        /// Directory of the authority that this one replaces. The cluster stays the same, and both
        /// are trusted.
        #[arg(long, value_name = "DIR")]
        after: Option<PathBuf>,
        /// Days until its certificate expires.
        #[arg(long, value_name = "D", default_value = "3650", value_parser = clap::value_parser!(u32).range(1..=36_500))]
        days: u32,
    },
    /// Create the credentials of one node.
    Node {
        /// The node's id. It must never have been used in this cluster.
        #[arg(value_name = "N", value_parser = clap::value_parser!(u32).range(1..i64::from(u32::MAX)))]
        number: u32,
        /// Directory of the authority.
        #[arg(long, value_name = "DIR")]
        authority: PathBuf,
        /// Output directory, created if missing.
        #[arg(long, value_name = "DIR")]
        out: PathBuf,
        #[command(flatten)]
        hosts: Hosts,
        #[command(flatten)]
        life: Life,
    },
    /// Create the credentials of a client. Several processes may share them.
    Client {
        /// The client's name, as it appears in logs: 1 to 40 characters from a-z, 0-9 and -.
        #[arg(value_name = "NAME", default_value = CLIENT)]
        name: ClientName,
        /// What the client may do: read, also write, or also change the members.
        #[arg(long, value_enum, default_value = "writer")]
        role: ClientRole,
        /// Allow only keys with this prefix; may be repeated. Default: any key.
        #[arg(long, value_name = "PREFIX", value_parser = text::prefix)]
        keys: Vec<String>,
        /// Allow only thunks whose names have this prefix; may be repeated. Default: any thunk.
        #[arg(long, value_name = "PREFIX", value_parser = text::prefix)]
        thunks: Vec<String>,
        /// Directory of the authority.
        #[arg(long, value_name = "DIR")]
        authority: PathBuf,
        /// Output directory, created if missing.
        #[arg(long, value_name = "DIR")]
        out: PathBuf,
        #[command(flatten)]
        life: Life,
    },
    /// Show the owner, expiry date and serial number of credentials.
    Show {
        /// Credentials directories.
        #[arg(value_name = "DIR", required = true)]
        folders: Vec<PathBuf>,
    },
    /// Issue new certificates for existing keys, and update the trusted authorities.
    Renew {
        /// Credentials directories. Their key.pem is not needed.
        #[arg(value_name = "DIR", required = true)]
        folders: Vec<PathBuf>,
        /// Directory of the authority.
        #[arg(long, value_name = "DIR")]
        authority: PathBuf,
        #[command(flatten)]
        hosts: Hosts,
        #[command(flatten)]
        life: Life,
    },
    /// Add certificates to the authority's revocation list.
    Revoke {
        /// Credentials directories, or the serial numbers of lost certificates.
        #[arg(value_name = "DIR|SERIAL", required = true)]
        whose: Vec<String>,
        /// Directory of the authority.
        #[arg(long, value_name = "DIR")]
        authority: PathBuf,
    },
    /// Copy the currently trusted authorities into credentials directories, and add the revocation list
    /// to theirs.
    Trust {
        /// Credentials directories.
        #[arg(value_name = "DIR", required = true)]
        folders: Vec<PathBuf>,
        /// Directory of the authority.
        #[arg(long, value_name = "DIR")]
        authority: PathBuf,
    },
}

/// Client roles. Each includes the ones before it.
#[derive(Clone, Copy, Debug, ValueEnum)]
enum ClientRole {
    Reader,
    Writer,
    Admin,
}

impl ClientRole {
    /// This client with this role.
    fn of(self, client: Client) -> Caller {
        match self {
            Self::Reader => Caller::Reader(client),
            Self::Writer => Caller::Writer(client),
            Self::Admin => Caller::Admin(client),
        }
    }
}

#[derive(Args, Default)]
struct Hosts {
    /// A host name or IP address at which HTTPS clients reach the nodes; may be repeated. All nodes
    /// may share one list. Default: none, or the current ones when renewing.
    #[arg(long = "host", value_name = "HOST")]
    hosts: Vec<String>,
}

impl Hosts {
    /// The authority that names these hosts in the certificates of nodes.
    fn of(&self, authority: Authority) -> Result<Authority, Failure> {
        authority.with_hosts(&self.hosts).map_err(not_made)
    }
}

#[derive(Args)]
struct Life {
    /// Days until the certificate expires.
    #[arg(long, value_name = "D", default_value = "90", value_parser = clap::value_parser!(u32).range(1..=36_500))]
    days: u32,
}

/// The time in this many days.
#[expect(clippy::disallowed_methods, reason = "days count from today")]
fn in_days(days: u32) -> SystemTime {
    const DAY: Duration = Duration::from_secs(86_400);
    SystemTime::now() + DAY * days
}

fn cluster(text: &str) -> Result<ClusterId, String> {
    let is_id = text.len() == 32 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
    match u128::from_str_radix(text, 16) {
        Ok(number) if is_id => Ok(ClusterId::new(number)),
        _ => Err("a cluster id must have 32 hexadecimal digits".to_owned()),
    }
}

/// Runs the subcommand.
pub(crate) fn run(arguments: &CertsArguments) -> Result<Answer, Failure> {
    match &arguments.what {
        What::All {
            nodes,
            out,
            hosts,
            life,
        } => {
            let authority = Authority::new(new_cluster(), Some(in_days(AUTHORITY_DAYS))).map_err(not_made)?;
            let authority = hosts.of(authority)?;
            made(authority.cluster(), &all(&authority, *nodes, out, in_days(life.days))?)
        }
        What::Authority {
            out,
            cluster,
            after,
            days,
        } => new_authority(out, *cluster, after.as_deref(), in_days(*days)),
        What::Node {
            number,
            authority,
            out,
            hosts,
            life,
        } => one(&Caller::Node(NodeId::new(*number)), authority, out, hosts, life),
        What::Client {
            name,
            role,
            keys,
            thunks,
            authority,
            out,
            life,
        } => {
            let scope = Scope {
                keys: keys.iter().map(|prefix| prefix.as_str().into()).collect(),
                thunks: thunks.clone(),
            };
            let name = name.clone();
            one(
                &role.of(Client { name, scope }),
                authority,
                out,
                &Hosts::default(),
                life,
            )
        }
        What::Show { folders } => tend::show(folders),
        What::Renew {
            folders,
            authority,
            hosts,
            life,
        } => tend::renew(folders, authority, hosts, in_days(life.days)),
        What::Revoke { whose, authority } => tend::revoke(whose, authority),
        What::Trust { folders, authority } => tend::trust(folders, authority),
    }
}

/// Makes the files of everything that a new cluster needs.
fn all(authority: &Authority, nodes: u32, out: &Path, ends: SystemTime) -> Result<Vec<File>, Failure> {
    let trusted = Trusted {
        authorities: authority.certificate().to_owned(),
        revoked: String::new(),
    };
    let mut files = credentials(&out.join("authority"), own(authority), &trusted);
    let nodes = (1..=nodes).map(|number| (format!("node-{number}"), Caller::Node(NodeId::new(number))));
    let clients = [(ADMIN, ClientRole::Admin), (CLIENT, ClientRole::Writer)];
    let clients = clients.map(|(name, role)| (name.to_owned(), role.of(name.parse().expect("a name of letters"))));
    for (folder, caller) in nodes.chain(clients) {
        let issued = authority.issue(&caller, Some(ends)).map_err(not_made)?;
        files.extend(credentials(&out.join(folder), issued, &trusted));
    }
    Ok(files)
}

/// Makes the credentials of one node or client.
fn one(caller: &Caller, authority: &Path, out: &Path, hosts: &Hosts, life: &Life) -> Result<Answer, Failure> {
    let Kept { authority, trusted } = Kept::read(authority)?;
    let authority = hosts.of(authority)?;
    let issued = authority.issue(caller, Some(in_days(life.days))).map_err(not_made)?;
    made(authority.cluster(), &credentials(out, issued, &trusted))
}

/// Makes an authority for a new cluster, or one that replaces another.
fn new_authority(
    out: &Path,
    cluster: Option<ClusterId>,
    after: Option<&Path>,
    ends: SystemTime,
) -> Result<Answer, Failure> {
    let before = after.map(Kept::read).transpose()?;
    let of_before = before.as_ref().map(|before| before.authority.cluster());
    let cluster = of_before.or(cluster).unwrap_or_else(new_cluster);
    let authority = Authority::new(cluster, Some(ends)).map_err(not_made)?;
    let (authorities, revoked) = before.map_or_else(Default::default, |before| {
        (before.trusted.authorities, before.trusted.revoked)
    });
    let trusted = Trusted {
        authorities: format!("{}{authorities}", authority.certificate()),
        revoked,
    };
    made(cluster, &credentials(out, own(&authority), &trusted))
}

/// The certificate and key of the authority itself.
fn own(authority: &Authority) -> Issued {
    Issued {
        certificate: authority.certificate().to_owned(),
        key: authority.key(),
    }
}

/// Writes the files, and reports which ones.
fn made(cluster: ClusterId, files: &[File]) -> Result<Answer, Failure> {
    write_all(files)?;
    let paths: Vec<String> = files.iter().map(|file| file.path.display().to_string()).collect();
    let mut text = format!("cluster {cluster}\n");
    text.extend(paths.iter().map(|path| format!("{path}\n")));
    Ok(Answer::new(
        text,
        json!({ "cluster": cluster.to_string(), "files": paths }),
    ))
}

fn new_cluster() -> ClusterId {
    ClusterId::new(uuid::Uuid::new_v4().as_u128())
}

fn not_made(error: IssueError) -> Failure {
    match error {
        IssueError::Host(_) => Failure::Usage(error.to_string()),
        error => Failure::Failed(error.to_string()),
    }
}
