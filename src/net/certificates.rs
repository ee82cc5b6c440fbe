//! The cluster's own certificate authority, and the certificates that it signs.
//!
//! The cluster's id is in the authority's name and in the name of each certificate. So another
//! cluster's certificate is refused by its name as well as by its signature.
//! `docs/operate/security.md` says how to renew and revoke certificates, and how to change the
//! authority.

use std::time::{SystemTime, UNIX_EPOCH};

use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, PKCS_ECDSA_P256_SHA256, PublicKeyData, SanType, SerialNumber, SignatureAlgorithm,
};
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, ServerName};

use super::credentials::tidy_pem;
use super::name::{Caller, Name, Subject, address, hosts, is_host, limits};
use super::tended::caller_of;
use plimsoll_core::id::{ClusterId, NodeId};

/// The algorithm of every key that an authority makes. A renewal must recognise it, so it does not
/// follow rcgen's default.
const KEY_ALGORITHM: &SignatureAlgorithm = &PKCS_ECDSA_P256_SHA256;

/// The certificate authority of one cluster. Anyone with its key can pose as any node: keep the key
/// off the nodes.
///
/// ```
/// use plimsoll::id::{ClusterId, NodeId};
/// use plimsoll::net::{Authority, Caller, Credentials};
///
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let authority = Authority::new(ClusterId::new(7), None)?;
/// let node = authority.node(NodeId::new(1), None)?;
/// let credentials = Credentials::from_pem(&node.certificate, &node.key, authority.certificate())?;
/// assert_eq!(credentials.caller(), Caller::Node(NodeId::new(1)));
/// # Ok(())
/// # }
/// ```
pub struct Authority {
    cluster: ClusterId,
    certificate: String,
    issuer: Issuer<'static, KeyPair>,
    /// What the certificates of nodes name beside the node.
    hosts: Vec<String>,
}

/// A certificate and its private key, both as PEM.
#[derive(Clone)]
pub struct Issued {
    /// The certificate. It is not secret.
    pub certificate: String,
    /// The private key, PKCS #8. Only the node or client that it is for may read it.
    pub key: String,
}

/// Why no certificate was made.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum IssueError {
    /// The machine has no entropy, or the time of expiry cannot be written in a certificate.
    #[error("cannot create the certificate: {0}")]
    NotMade(String),
    /// The given certificate is not that of an authority.
    #[error("the authority's certificate is unusable: {0}; use the one that was created with the cluster")]
    Certificate(String),
    /// The given key is not that of an authority.
    #[error("the authority's key is unusable: {0}; use the PKCS #8 PEM file that was created with its certificate")]
    Key(String),
    /// The text that was to be renewed is no certificate of this cluster.
    #[error("cannot renew the certificate: {0}")]
    NotRenewed(String),
    /// The text is no name or address of a host.
    #[error("{0:?} is not a valid host; give a name such as db1.example.org, or an IP address, without a port")]
    Host(String),
    /// The certificate and the key were not made together.
    #[error("the authority's certificate and key do not match; use the pair that was created with the cluster")]
    Mismatch,
}

impl From<rcgen::Error> for IssueError {
    fn from(error: rcgen::Error) -> Self {
        Self::NotMade(error.to_string())
    }
}

impl Authority {
    /// Makes a new authority for a cluster, with a new key. `expires` says when its certificate
    /// expires. With `None` it never expires, so that a cluster without maintenance still starts
    /// after years.
    ///
    /// # Errors
    ///
    /// The machine has no entropy, or the time of expiry is outside the years 1970 to 9999.
    pub fn new(cluster: ClusterId, expires: Option<SystemTime>) -> Result<Self, IssueError> {
        let key = KeyPair::generate_for(KEY_ALGORITHM)?;
        let mut parameters = Self::parameters(cluster)?;
        set_expiry(&mut parameters, expires)?;
        let certificate = parameters.self_signed(&key)?.pem();
        let issuer = Issuer::new(parameters, key);
        Ok(Self {
            cluster,
            certificate,
            issuer,
            hosts: Vec::new(),
        })
    }

    /// Reads an authority from its certificate and key, both as PEM. Use it to add a node to an
    /// existing cluster.
    ///
    /// # Errors
    ///
    /// One of the two is not of a Plimsoll authority, or they do not belong together.
    pub fn from_pem(certificate: &str, key: &str) -> Result<Self, IssueError> {
        let unusable = |why: String| IssueError::Certificate(why);
        let der = CertificateDer::from_pem_slice(tidy_pem(certificate).as_bytes())
            .map_err(|error| unusable(format!("it is not a PEM certificate: {error}")))?;
        let name = Name::read(&der).map_err(unusable)?;
        if name.subject != Subject::Authority {
            return Err(unusable(format!("it belongs to {name}, not to an authority")));
        }
        let key = KeyPair::from_pem(&tidy_pem(key)).map_err(|error| IssueError::Key(error.to_string()))?;
        let parsed = webpki::EndEntityCert::try_from(&der).map_err(|error| unusable(error.to_string()))?;
        let spki = parsed.subject_public_key_info();
        // The bits of the key are at the end of the structure that holds it.
        if !spki.ends_with(key.public_key_raw()) {
            return Err(IssueError::Mismatch);
        }
        Ok(Self {
            cluster: name.cluster,
            certificate: certificate.to_owned(),
            issuer: Issuer::new(Self::parameters(name.cluster)?, key),
            hosts: Vec::new(),
        })
    }

    /// Names these hosts in the certificates of nodes that it makes from now on. Give the names and
    /// IP addresses by which clients over HTTPS reach the nodes. Every node may have those of all:
    /// a client that believes one node believes each.
    ///
    /// # Errors
    ///
    /// A text is neither the name of a host nor an IP address.
    pub fn with_hosts(self, hosts: &[String]) -> Result<Self, IssueError> {
        let is_usable =
            |host: &&String| ServerName::try_from(host.as_str()).is_ok() && is_host(host) && !host.ends_with('.');
        match hosts.iter().find(|host| !is_usable(host)) {
            Some(host) => Err(IssueError::Host(host.clone())),
            None => Ok(Self {
                hosts: hosts.to_vec(),
                ..self
            }),
        }
    }

    /// The cluster for which it signs.
    pub fn cluster(&self) -> ClusterId {
        self.cluster
    }

    /// Its certificate as PEM. Every node and client trusts this certificate.
    pub fn certificate(&self) -> &str {
        &self.certificate
    }

    /// Its private key as PEM, PKCS #8.
    pub fn key(&self) -> String {
        self.issuer.key().serialize_pem()
    }

    /// Makes a certificate for a node, which uses it both to accept and to make connections. `node`
    /// is an id that no other node has or had. `expires` says when the certificate expires, if
    /// ever.
    ///
    /// # Errors
    ///
    /// The machine has no entropy, or the time of expiry is outside the years 1970 to 9999.
    pub fn node(&self, node: NodeId, expires: Option<SystemTime>) -> Result<Issued, IssueError> {
        self.issue(&Caller::Node(node), expires)
    }

    /// The content of the authority's certificate, beside its key. Certificates name their
    /// authority by this content alone, so nothing needs to be read back.
    fn parameters(cluster: ClusterId) -> Result<CertificateParams, IssueError> {
        let subject = Subject::Authority;
        let mut parameters = CertificateParams::new([Name { cluster, subject }.to_string()])?;
        parameters.distinguished_name = DistinguishedName::new();
        let name = format!("Plimsoll cluster {cluster}");
        parameters.distinguished_name.push(DnType::CommonName, name);
        parameters.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        parameters.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::DigitalSignature];
        Ok(parameters)
    }

    /// Makes a certificate for a node, or for a client. A client can make connections with it, and
    /// cannot accept any. Several processes may share one certificate.
    ///
    /// # Errors
    ///
    /// Like those of [`Authority::node`].
    pub fn issue(&self, caller: &Caller, expires: Option<SystemTime>) -> Result<Issued, IssueError> {
        let key = KeyPair::generate_for(KEY_ALGORITHM)?;
        let parameters = self.parameters_of(caller, &self.hosts, expires)?;
        Ok(Issued {
            certificate: parameters.signed_by(&key, &self.issuer)?.pem(),
            key: key.serialize_pem(),
        })
    }

    /// The content of a caller's certificate, beside its key.
    fn parameters_of(
        &self,
        caller: &Caller,
        hosts: &[String],
        expires: Option<SystemTime>,
    ) -> Result<CertificateParams, IssueError> {
        let (uses, hosts) = match caller {
            Caller::Node(_) => (
                vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth],
                hosts,
            ),
            _ => (vec![ExtendedKeyUsagePurpose::ClientAuth], &[][..]),
        };
        let name = Name {
            cluster: self.cluster,
            subject: Subject::Caller(caller.clone()),
        };
        let names = [name.to_string()].into_iter().chain(hosts.iter().cloned());
        let mut parameters = CertificateParams::new(names.collect::<Vec<_>>())?;
        parameters.distinguished_name = DistinguishedName::new();
        parameters
            .distinguished_name
            .push(DnType::CommonName, caller.to_string());
        parameters.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        parameters.extended_key_usages = uses;
        parameters.use_authority_key_identifier_extension = true;
        parameters.serial_number = Some(new_serial());
        let limits = caller.client().map_or_else(Vec::new, |client| limits(&client.scope));
        let addresses = hosts.iter().filter_map(|host| host.parse().ok()).map(address);
        for uri in limits.into_iter().chain(addresses) {
            parameters.subject_alt_names.push(SanType::URI(uri.try_into()?));
        }
        set_expiry(&mut parameters, expires)?;
        Ok(parameters)
    }

    /// Makes a new certificate from an old one, for the same node or client and the same key. So
    /// the key can stay where it is. Another authority of the same cluster may have signed the old
    /// one. The hosts of the old one stay too, unless [`Authority::with_hosts`] names others.
    ///
    /// # Errors
    ///
    /// The text is no certificate of a node or client of this cluster; or as for
    /// [`Authority::node`].
    pub fn renew(&self, certificate: &str, expires: Option<SystemTime>) -> Result<String, IssueError> {
        let unusable = |why: String| IssueError::NotRenewed(why);
        let der = CertificateDer::from_pem_slice(tidy_pem(certificate).as_bytes())
            .map_err(|error| unusable(format!("it is not a PEM certificate: {error}")))?;
        let caller = caller_of(self.cluster, &der).map_err(unusable)?;
        let parsed = webpki::EndEntityCert::try_from(&der).map_err(|error| unusable(error.to_string()))?;
        let key = KeptKey::of(&parsed.subject_public_key_info())
            .ok_or_else(|| unusable("its key type is not supported".to_owned()))?;
        let kept = hosts(&parsed);
        let hosts = if self.hosts.is_empty() { &kept } else { &self.hosts };
        let parameters = self.parameters_of(&caller, hosts, expires)?;
        Ok(parameters.signed_by(&key, &self.issuer)?.pem())
    }
}

/// Makes a serial number that no other certificate has. A renewed certificate keeps its key, so
/// only the serial number tells it from the old one.
fn new_serial() -> SerialNumber {
    let mut bytes = uuid::Uuid::new_v4().into_bytes();
    // A positive number of full length has only one encoding.
    bytes[0] = bytes[0] & 0x7f | 0x40;
    SerialNumber::from_slice(&bytes)
}

/// The public key of a certificate that is renewed.
struct KeptKey(Vec<u8>);

impl KeptKey {
    /// Returns `None` for a key that is not for [`KEY_ALGORITHM`].
    fn of(public_key_info: &[u8]) -> Option<Self> {
        /// The bytes of an uncompressed point, which is at the end of the structure.
        const POINT_BYTES: usize = 65;
        let start = public_key_info.len().checked_sub(POINT_BYTES)?;
        let key = Self(public_key_info[start..].to_vec());
        (key.subject_public_key_info() == public_key_info).then_some(key)
    }
}

impl PublicKeyData for KeptKey {
    fn der_bytes(&self) -> &[u8] {
        &self.0
    }

    fn algorithm(&self) -> &'static SignatureAlgorithm {
        KEY_ALGORITHM
    }
}

/// Sets when a certificate expires. With `None` it practically never expires.
fn set_expiry(parameters: &mut CertificateParams, expires: Option<SystemTime>) -> Result<(), IssueError> {
    let Some(expires) = expires else { return Ok(()) };
    /// The seconds from 1970 to the year 10,000, which certificates cannot express.
    const SECONDS_MAX: u64 = 253_402_300_800;
    let since = expires.duration_since(UNIX_EPOCH).ok();
    let since = since
        .filter(|since| since.as_secs() < SECONDS_MAX)
        .ok_or_else(|| IssueError::NotMade("it would expire outside the years 1970 to 9999".to_owned()))?;
    parameters.not_after = rcgen::date_time_ymd(1970, 1, 1) + since;
    Ok(())
}
