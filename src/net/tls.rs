//! TLS 1.3 in both directions: what this end shows, what it believes, and counters of what it
//! refuses.
//!
//! The provider of cryptography is aws-lc-rs. It is named explicitly, so that another crate's
//! default cannot change it. There are no tickets, no resumption and no early data: every
//! connection shows its certificates anew.

use std::sync::{Arc, Mutex, PoisonError};

use quinn::crypto::rustls::{QuicClientConfig, QuicServerConfig};
use rustls::client::ResolvesClientCert;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{ClientHello, NoServerSessionStorage, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls::{DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};
use rustls_pki_types::{CertificateDer, ServerName, UnixTime};

use super::credentials::Credentials;
use super::distrust::Distrust;
use super::legacy::{EARLIER_PROTOCOL, EarlierNodes};
use super::name::Caller;
use super::refused::Cause;
use super::tended::Tended;
use plimsoll_core::id::NodeId;

/// The protocol version, which both ends must have in common. It changes when one release cannot
/// talk to the next.
const PROTOCOL: &[u8] = b"plimsoll/4";

/// The configuration with which a node accepts connections. It never changes, because each
/// connection looks up the present credentials. Returns an error, in words, if the provider lacks
/// what QUIC needs.
pub(super) fn accepting(tended: &Arc<Tended>) -> Result<QuicServerConfig, String> {
    let mut config = rustls::ServerConfig::builder_with_provider(Arc::clone(&tended.provider))
        .with_protocol_versions(&[&rustls::version::TLS13])
        .map_err(|error| error.to_string())?
        .with_client_cert_verifier(Arc::new(CallerVerifier(Arc::clone(tended))))
        .with_cert_resolver(Arc::new(Shown(Arc::clone(tended))));
    // The version is agreed before the certificate shows whether the caller is a client or a node.
    config.alpn_protocols = vec![PROTOCOL.to_vec(), EARLIER_PROTOCOL.to_vec()];
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    QuicServerConfig::try_from(config).map_err(|error| error.to_string())
}

/// The configuration with which a node answers clients over TCP. They show no certificate. The node
/// always shows its present one.
pub(super) fn answering(tended: &Arc<Tended>) -> rustls::ServerConfig {
    let mut config = rustls::ServerConfig::builder_with_provider(Arc::clone(&tended.provider))
        .with_protocol_versions(&[&rustls::version::TLS13])
        .expect("aws-lc-rs has what TLS 1.3 needs")
        .with_no_client_auth()
        .with_cert_resolver(Arc::new(Shown(Arc::clone(tended))));
    // A session that goes on would not see a renewed certificate.
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    config
}

impl Credentials {
    /// The configuration of [`Plimsoll::tls`](crate::Plimsoll::tls), for a node that is not open
    /// yet. `None` if the credentials are unusable.
    #[doc(hidden)]
    pub fn tls(&self) -> Option<rustls::ServerConfig> {
        Tended::new(self, &Arc::default()).ok().as_ref().map(answering)
    }
}

/// Why the certificate of a node that was called is not believed, once that is known.
#[derive(Debug, Default)]
pub(super) struct Verdict(Mutex<Option<Distrust>>);

impl Verdict {
    pub(super) fn take(&self) -> Option<Distrust> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).take()
    }
}

/// The configuration of one connection to a node. Returns an error, in words, if the provider lacks
/// what QUIC needs.
pub(super) fn calling(
    tended: &Arc<Tended>,
    earlier: &EarlierNodes,
    node: NodeId,
    verdict: &Arc<Verdict>,
) -> Result<QuicClientConfig, String> {
    let verifier = NodeVerifier {
        tended: Arc::clone(tended),
        node,
        verdict: Arc::clone(verdict),
    };
    let mut config = rustls::ClientConfig::builder_with_provider(Arc::clone(&tended.provider))
        .with_protocol_versions(&[&rustls::version::TLS13])
        .map_err(|error| error.to_string())?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier))
        .with_client_cert_resolver(Arc::new(Shown(Arc::clone(tended))));
    config.alpn_protocols = vec![PROTOCOL.to_vec()];
    if earlier.are_admitted() {
        config.alpn_protocols.push(EARLIER_PROTOCOL.to_vec());
    }
    config.resumption = rustls::client::Resumption::disabled();
    QuicClientConfig::try_from(config).map_err(|error| error.to_string())
}

/// The certificate that this end shows, in both directions.
#[derive(Debug)]
struct Shown(Arc<Tended>);

impl ResolvesServerCert for Shown {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(Arc::clone(&self.0.current().shown))
    }
}

impl ResolvesClientCert for Shown {
    fn resolve(&self, _: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        Some(Arc::clone(&self.0.current().shown))
    }

    fn has_certs(&self) -> bool {
        true
    }
}

/// Counts a refused certificate. Returns what TLS tells the other end.
fn refuse(tended: &Tended, distrust: &Distrust) -> Error {
    let cause = distrust.cause();
    tracing::debug!(?cause, %distrust, "rejected a certificate");
    tended.refusals.count(cause);
    distrust.error()
}

/// Checks that the end that shows a certificate also has its key.
fn verify_signature(
    tended: &Tended,
    message: &[u8],
    certificate: &CertificateDer<'_>,
    signed: &DigitallySignedStruct,
) -> Result<HandshakeSignatureValid, Error> {
    let verified = tended
        .current()
        .verifier
        .verify_tls13_signature(message, certificate, signed);
    verified.inspect_err(|_| tended.refusals.count(Cause::ForeignCertificate))
}

/// Only TLS 1.3 is used here.
fn no_tls12() -> Result<HandshakeSignatureValid, Error> {
    Err(Error::General("TLS 1.2 is not supported".to_owned()))
}

/// Verifies the certificates of callers.
#[derive(Debug)]
struct CallerVerifier(Arc<Tended>);

impl ClientCertVerifier for CallerVerifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        match self.0.judge(end_entity, intermediates, now) {
            Ok(_) => Ok(ClientCertVerified::assertion()),
            Err(distrust) => Err(refuse(&self.0, &distrust)),
        }
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        no_tls12()
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_signature(&self.0, message, cert, dss)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.current().verifier.supported_verify_schemes()
    }
}

/// Verifies that the answer comes from the node that was called.
#[derive(Debug)]
struct NodeVerifier {
    tended: Arc<Tended>,
    node: NodeId,
    verdict: Arc<Verdict>,
}

impl ServerCertVerifier for NodeVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let distrust = match self.tended.judge(end_entity, intermediates, now) {
            Ok(found) if found == Caller::Node(self.node) => return Ok(ServerCertVerified::assertion()),
            Ok(found) => Distrust::OtherNode(found.to_string()),
            Err(distrust) => distrust,
        };
        let error = refuse(&self.tended, &distrust);
        *self.verdict.0.lock().unwrap_or_else(PoisonError::into_inner) = Some(distrust);
        Err(error)
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        no_tls12()
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_signature(&self.tended, message, cert, dss)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.tended.current().verifier.supported_verify_schemes()
    }
}
