//! The credentials of a node or client: its certificate, the certificate's private key, and the
//! certificates of the authorities that it trusts.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls_pki_types::pem::{self, PemObject};
use rustls_pki_types::{CertificateDer, PrivateKeyDer};

use super::name::{Caller, Name, Subject, hosts};
use super::serial::Serial;
use super::validity::Validity;
use crate::internal::text;
use plimsoll_core::id::ClusterId;

/// The parts of [`Credentials`], as errors name them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Part {
    /// The certificate of the node or client.
    Certificate,
    /// Its private key.
    Key,
    /// The certificates of the authorities that are trusted.
    Authority,
    /// The list of revoked certificates.
    Revoked,
}

impl Part {
    fn words(self) -> (&'static str, &'static str) {
        match self {
            Self::Certificate => (
                "the certificate",
                "use the PEM certificate that was issued for this node or client",
            ),
            Self::Key => (
                "the private key",
                "use the PEM key that was created with the certificate",
            ),
            Self::Authority => (
                "the authority's certificate",
                "use the PEM certificate of the cluster's authority",
            ),
            Self::Revoked => (
                "the list of revoked certificates",
                "use the file that `plimsoll certs revoke` writes",
            ),
        }
    }
}

/// Why credentials are unusable. Nothing was opened.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum CredentialsError {
    /// A file cannot be read.
    #[error("{path}: cannot be read: {source}; it should hold {}", .part.words().0)]
    File {
        /// The file.
        path: PathBuf,
        /// What it should hold.
        part: Part,
        /// The error of the system.
        source: Arc<io::Error>,
    },
    /// Other users than the file's owner can read a private key. They may have copied it: if that
    /// matters, make a new one.
    #[error("{path}: other users can read this private key; run `chmod 600 {path}`")]
    Exposed {
        /// The file.
        path: PathBuf,
    },
    /// A part does not have the right content.
    #[error("{origin}{} is unusable: {reason}; {}", .part.words().0, .part.words().1)]
    Unusable {
        /// The file, followed by a colon and a blank. Empty if the part came from memory.
        origin: String,
        /// The part.
        part: Part,
        /// What is wrong with it.
        reason: String,
    },
    /// The certificate and the authority belong to different clusters.
    #[error(
        "the certificate belongs to cluster {certificate}, but the authority to cluster {authority}; use files of \
         one cluster"
    )]
    TwoClusters {
        /// The cluster in the certificate's name.
        certificate: ClusterId,
        /// The cluster in the authority's name.
        authority: ClusterId,
    },
}

/// The content of a certificate. Without its key it proves nothing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Certificate {
    /// The cluster to which it belongs.
    pub cluster: ClusterId,
    /// The node or client that it is for; `None` for the certificate of an authority.
    pub caller: Option<Caller>,
    /// The names and addresses of hosts by which clients over HTTPS reach the node.
    pub hosts: Vec<String>,
    /// Its serial number, by which it can be revoked.
    pub serial: Serial,
    /// From when to when it is valid.
    pub validity: Validity,
}

impl Certificate {
    /// Reads a certificate in PEM.
    ///
    /// # Errors
    ///
    /// The text is no certificate of a Plimsoll cluster.
    pub fn from_pem(text: &str) -> Result<Self, CredentialsError> {
        Self::read(&certificates(text, Part::Certificate)?[0])
    }

    fn read(certificate: &CertificateDer<'_>) -> Result<Self, CredentialsError> {
        let failed = |reason| unusable(Part::Certificate, reason);
        let Name { cluster, subject } = Name::read(certificate).map_err(failed)?;
        let parsed = webpki::EndEntityCert::try_from(certificate);
        Ok(Self {
            hosts: parsed.as_ref().map_or_else(|_| Vec::new(), hosts),
            cluster,
            caller: match subject {
                Subject::Caller(caller) => Some(caller),
                Subject::Authority => None,
            },
            serial: Serial::of(certificate).map_err(failed)?,
            validity: Validity::read(certificate).map_err(failed)?,
        })
    }
}

/// The name of the file that lists revoked certificates, beside the authority's certificate. Each
/// line has a serial number and, after a blank, any remark. Empty lines and lines that begin with
/// `#` are ignored.
pub const REVOKED: &str = "revoked.txt";

fn revoked_beside(authority: &Path) -> Result<BTreeSet<Serial>, CredentialsError> {
    let path = authority.with_file_name(REVOKED);
    let part = Part::Revoked;
    match text::read(&path) {
        Ok(text) => Serial::list(&text).map_err(|reason| {
            let origin = format!("{}: ", path.display());
            CredentialsError::Unusable { origin, part, reason }
        }),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(BTreeSet::new()),
        Err(error) => {
            let source = Arc::new(error);
            Err(CredentialsError::File { path, part, source })
        }
    }
}

/// The files that hold [`Credentials`], each as PEM.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CredentialsFiles {
    /// The certificate of the node or client.
    pub certificate: PathBuf,
    /// Its private key.
    pub key: PathBuf,
    /// The certificate of the trusted authority.
    pub authority: PathBuf,
}

/// The certificate and key of a node or client, and the authorities that it trusts.
///
/// The certificate says for which node or client they are: [`Credentials::caller`]. Opening an
/// [`Endpoint`](super::Endpoint) with them checks that the key belongs to the certificate, and that
/// the authority has signed it.
#[derive(Debug)]
pub struct Credentials {
    pub(super) chain: Vec<CertificateDer<'static>>,
    pub(super) key: PrivateKeyDer<'static>,
    /// At least one. There are several while a cluster changes from one authority to the next.
    pub(super) authorities: Vec<CertificateDer<'static>>,
    pub(super) revoked: BTreeSet<Serial>,
    own: Certificate,
    caller: Caller,
}

impl Clone for Credentials {
    fn clone(&self) -> Self {
        Self {
            chain: self.chain.clone(),
            key: self.key.clone_key(),
            authorities: self.authorities.clone(),
            revoked: self.revoked.clone(),
            own: self.own.clone(),
            caller: self.caller.clone(),
        }
    }
}

impl Credentials {
    /// Reads the credentials from three files. Also reads the list of revoked certificates,
    /// [`REVOKED`], beside the authority's certificate, if there is one.
    ///
    /// # Errors
    ///
    /// A file cannot be read, has the wrong content, or is a private key that others can read. The
    /// error names the file and says what to do.
    pub fn read(files: &CredentialsFiles) -> Result<Self, CredentialsError> {
        let certificate = read(&files.certificate, Part::Certificate)?;
        let key = read(&files.key, Part::Key)?;
        check_private(&files.key)?;
        let authority = read(&files.authority, Part::Authority)?;
        let revoked = revoked_beside(&files.authority)?;
        let credentials = Self::from_pem(&certificate, &key, &authority).map_err(|error| match error {
            CredentialsError::Unusable { part, reason, .. } => {
                let path = match part {
                    Part::Certificate => &files.certificate,
                    Part::Key => &files.key,
                    Part::Authority | Part::Revoked => &files.authority,
                };
                let origin = format!("{}: ", path.display());
                CredentialsError::Unusable { origin, part, reason }
            }
            other => other,
        })?;
        Ok(Self { revoked, ..credentials })
    }

    /// Reads the credentials from three PEM texts. `authority` may hold several certificates: each
    /// of them is trusted. One that has no name in any cluster, such as a company's root, is
    /// trusted for the certificates that it issues with names in this cluster.
    ///
    /// # Errors
    ///
    /// A text has the wrong content, or the certificates are not of one cluster.
    pub fn from_pem(certificate: &str, key: &str, authority: &str) -> Result<Self, CredentialsError> {
        let chain = certificates(certificate, Part::Certificate)?;
        let own = Certificate::read(&chain[0])?;
        let Some(caller) = own.caller.clone() else {
            let reason = "it is an authority's, not a node's or a client's";
            return Err(unusable(Part::Certificate, reason.to_owned()));
        };
        let key = PrivateKeyDer::from_pem_slice(tidy_pem(key).as_bytes()).map_err(|error| {
            let reason = match error {
                _ if key.contains("ENCRYPTED") => "it is encrypted; decrypt it with `openssl pkey`".to_owned(),
                pem::Error::NoItemsFound => "it contains no private key".to_owned(),
                other => format!("it is not valid PEM: {other}"),
            };
            unusable(Part::Key, reason)
        })?;
        let authorities = certificates(authority, Part::Authority)?;
        for authority in &authorities {
            if !Name::is_in(authority) {
                let anchor = webpki::anchor_from_trusted_cert(authority);
                anchor.map_err(|error| unusable(Part::Authority, format!("it cannot be read: {error}")))?;
                continue;
            }
            let trusted = Name::read(authority).map_err(|reason| unusable(Part::Authority, reason))?;
            if trusted.subject != Subject::Authority {
                return Err(unusable(
                    Part::Authority,
                    format!("it belongs to {trusted}, not to an authority"),
                ));
            }
            if trusted.cluster != own.cluster {
                return Err(CredentialsError::TwoClusters {
                    certificate: own.cluster,
                    authority: trusted.cluster,
                });
            }
        }
        Ok(Self {
            chain,
            key,
            authorities,
            revoked: BTreeSet::new(),
            own,
            caller,
        })
    }

    /// The cluster to which they belong.
    pub fn cluster(&self) -> ClusterId {
        self.own.cluster
    }

    /// The content of the certificate.
    pub fn certificate(&self) -> &Certificate {
        &self.own
    }

    /// The node or client that they are for.
    pub fn caller(&self) -> Caller {
        self.caller.clone()
    }
}

fn unusable(part: Part, reason: String) -> CredentialsError {
    let origin = String::new();
    CredentialsError::Unusable { origin, part, reason }
}

/// Returns an error if the system lets others than the owner read or write the file.
#[cfg(unix)]
fn check_private(path: &Path) -> Result<(), CredentialsError> {
    use std::os::unix::fs::PermissionsExt;
    /// The permissions of the group and of all others.
    const OF_OTHERS: u32 = 0o077;
    let metadata = std::fs::metadata(path).map_err(|error| CredentialsError::File {
        path: path.to_owned(),
        part: Part::Key,
        source: Arc::new(error),
    })?;
    match metadata.permissions().mode() & OF_OTHERS {
        0 => Ok(()),
        _ => Err(CredentialsError::Exposed { path: path.to_owned() }),
    }
}

/// There are no such permissions on this system.
#[cfg(not(unix))]
fn check_private(_: &Path) -> Result<(), CredentialsError> {
    Ok(())
}

fn read(path: &Path, part: Part) -> Result<String, CredentialsError> {
    text::read(path).map_err(|error| CredentialsError::File {
        path: path.to_owned(),
        part,
        source: Arc::new(error),
    })
}

/// Removes the byte order marks, spacing and blank lines that PEM parsers reject.
pub(super) fn tidy_pem(pem: &str) -> String {
    text::entries(pem).flat_map(|(_, line)| [line, "\n"]).collect()
}

/// Reads the certificates in a PEM text; there must be at least one.
fn certificates(text: &str, part: Part) -> Result<Vec<CertificateDer<'static>>, CredentialsError> {
    let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(tidy_pem(text).as_bytes()).collect();
    let found = found.map_err(|error| unusable(part, format!("it is not valid PEM: {error}")))?;
    if found.is_empty() {
        return Err(unusable(part, "it contains no certificate".to_owned()));
    }
    Ok(found)
}
