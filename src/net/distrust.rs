//! Why a certificate is not believed: as a counter, as an alert to the other end, and in words for
//! the operator who must act.

use std::fmt;

use quinn::ConnectionError;
use rustls::{CertificateError, Error};

use super::refused::Cause;
use super::validity::day;

/// Why a certificate is not believed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Distrust {
    /// The certificate expired at this moment, in seconds since the Unix epoch.
    Expired(u64),
    /// The certificate becomes valid at this moment, in seconds since the Unix epoch.
    NotYet(u64),
    /// Its serial number is on the list of revoked certificates.
    Revoked,
    /// None of the trusted authorities has signed it.
    OtherAuthority,
    /// An authority has signed it, but its name is not of this cluster.
    ForeignName(String),
    /// It belongs to another caller than the node that was called.
    OtherNode(String),
    /// It is damaged, or made for another use.
    Unusable(String),
}

impl fmt::Display for Distrust {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Expired(unix_s) => write!(
                f,
                "expired on {}; renew it with `plimsoll certs renew`, or correct this machine's clock",
                day(*unix_s)
            ),
            Self::NotYet(unix_s) => write!(
                f,
                "is not valid until {}; wait, or correct this machine's clock",
                day(*unix_s)
            ),
            Self::Revoked => f.write_str("is revoked; issue a new one with the cluster's authority"),
            Self::OtherAuthority => f.write_str(
                "is not signed by any authority in authority.pem; use credentials that were issued for this cluster",
            ),
            Self::ForeignName(why) => write!(f, "does not belong to this cluster: {why}"),
            Self::OtherNode(found) => write!(
                f,
                "belongs to {found}, which answers at that address; check which address belongs to which node"
            ),
            Self::Unusable(why) => write!(f, "is unusable: {why}"),
        }
    }
}

impl From<Error> for Distrust {
    fn from(error: Error) -> Self {
        match error {
            Error::InvalidCertificate(CertificateError::ExpiredContext { not_after, .. }) => {
                Self::Expired(not_after.as_secs())
            }
            Error::InvalidCertificate(CertificateError::NotValidYetContext { not_before, .. }) => {
                Self::NotYet(not_before.as_secs())
            }
            // Two authorities of one cluster have the same name. So a foreign one may show only by
            // its signature.
            Error::InvalidCertificate(CertificateError::UnknownIssuer | CertificateError::BadSignature) => {
                Self::OtherAuthority
            }
            other => Self::Unusable(other.to_string()),
        }
    }
}

impl Distrust {
    pub(super) fn cause(&self) -> Cause {
        match self {
            Self::Expired(_) | Self::NotYet(_) | Self::OtherAuthority | Self::Unusable(_) => Cause::ForeignCertificate,
            Self::Revoked => Cause::RevokedCertificate,
            Self::ForeignName(_) => Cause::ForeignName,
            Self::OtherNode(_) => Cause::WrongNode,
        }
    }

    /// Converts it to the alert that TLS sends to the other end. That end reads it by
    /// [`refused_by_the_other_end`].
    pub(super) fn error(&self) -> Error {
        Error::InvalidCertificate(match self {
            Self::Expired(_) | Self::NotYet(_) => CertificateError::Expired,
            Self::Revoked => CertificateError::Revoked,
            Self::OtherAuthority => CertificateError::UnknownIssuer,
            Self::ForeignName(_) => CertificateError::ApplicationVerificationFailure,
            Self::OtherNode(_) => CertificateError::NotValidForName,
            Self::Unusable(_) => CertificateError::BadEncoding,
        })
    }
}

/// The TLS alerts that tell the causes apart (RFC 8446, section 6).
pub(super) mod alert {
    pub(in crate::net) const CERTIFICATE_REVOKED: u8 = 44;
    pub(in crate::net) const CERTIFICATE_EXPIRED: u8 = 45;
    pub(in crate::net) const UNKNOWN_AUTHORITY: u8 = 48;
    pub(in crate::net) const ACCESS_DENIED: u8 = 49;
    pub(in crate::net) const CERTIFICATE_REQUIRED: u8 = 116;
    pub(in crate::net) const NO_APPLICATION_PROTOCOL: u8 = 120;

    /// Alerts about certificates: from a bad certificate to an unknown authority, and refusals of a
    /// name or a signature.
    pub(in crate::net) fn is_of_certificate(code: u8) -> bool {
        matches!(code, 42..=46 | 48 | 49 | 51)
    }
}

/// Returns the alert with which TLS ended a connection, at either end.
pub(super) fn crypto_alert(error: &ConnectionError) -> Option<u8> {
    let code = match error {
        ConnectionError::TransportError(error) => error.code,
        ConnectionError::ConnectionClosed(close) => close.error_code,
        _ => return None,
    };
    /// Where QUIC puts the alerts among its own codes (RFC 9001, section 4.8).
    const CRYPTO_ERROR: u64 = 0x100;
    u64::from(code).checked_sub(CRYPTO_ERROR)?.try_into().ok()
}

/// Says in words why the other end has refused this one in the handshake; `None` if it has not.
pub(super) fn refused_by_the_other_end(error: &ConnectionError) -> Option<&'static str> {
    if !matches!(error, ConnectionError::ConnectionClosed(_)) {
        return None;
    }
    Some(match crypto_alert(error)? {
        alert::CERTIFICATE_REVOKED => {
            "it rejects our certificate as revoked; issue a new one with the cluster's authority"
        }
        alert::CERTIFICATE_EXPIRED => {
            "it rejects our certificate as expired or not yet valid; check the clocks, or renew it with `plimsoll \
             certs renew`"
        }
        alert::UNKNOWN_AUTHORITY => {
            "it does not trust the authority of our certificate; use credentials that were issued for this cluster"
        }
        alert::ACCESS_DENIED => {
            "it does not accept the name in our certificate for its cluster; issue new credentials with `plimsoll \
             certs`"
        }
        alert::NO_APPLICATION_PROTOCOL => "it uses another protocol version; run the same release at both ends",
        _ => "it rejects our certificate; issue new credentials with `plimsoll certs`",
    })
}
