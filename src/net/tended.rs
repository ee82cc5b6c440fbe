//! The present credentials of an endpoint: what it shows of itself, and whom it trusts. Both may
//! change while it runs.
//!
//! After each change the tasks that use existing connections judge them again
//! ([`Tended::disbelieved`]). A connection is closed if the certificate at its other end is
//! revoked, or of an authority that is no longer trusted. That of a client is also closed when its
//! certificate expires.

use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, PoisonError, RwLock};
use std::time::Duration;

use quinn::Connection;
use rustls::RootCertStore;
use rustls::crypto::CryptoProvider;
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::ClientCertVerifier;
use rustls::sign::CertifiedKey;
use rustls_pki_types::{CertificateDer, UnixTime};
use tokio::sync::watch;
use tokio::time::timeout;

use super::credentials::Credentials;
use super::distrust::Distrust;
use super::name::{Caller, Name, Subject};
use super::refused::Refusals;
use super::serial::Serial;
use super::validity::Validity;
use plimsoll_core::id::ClusterId;

/// The credentials of an endpoint, as they are now.
#[derive(Debug)]
pub(super) struct Tended {
    pub(super) cluster: ClusterId,
    pub(super) caller: Caller,
    pub(super) provider: Arc<CryptoProvider>,
    pub(super) refusals: Arc<Refusals>,
    current: RwLock<Arc<Current>>,
    /// Tells the tasks that use connections to judge them again.
    changes: watch::Sender<()>,
    /// By how many milliseconds this machine's clock is ahead of the cluster's time, or
    /// [`UNKNOWN`].
    clock_ahead_ms: AtomicI64,
}

/// The cluster's time is not known yet.
const UNKNOWN: i64 = i64::MIN;

/// What the endpoint shows, and how it verifies others.
#[derive(Debug)]
pub(super) struct Current {
    pub(super) shown: Arc<CertifiedKey>,
    pub(super) verifier: Arc<dyn ClientCertVerifier>,
    pub(super) validity: Validity,
    credentials: Credentials,
}

impl Current {
    fn new(credentials: &Credentials, provider: &Arc<CryptoProvider>) -> Result<Self, String> {
        let mut roots = RootCertStore::empty();
        for authority in &credentials.authorities {
            roots
                .add(authority.clone())
                .map_err(|error| format!("the authority's certificate cannot be trusted: {error}"))?;
        }
        let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), Arc::clone(provider))
            .build()
            .map_err(|error| format!("cannot set up the verification of peers: {error}"))?;
        let shown = CertifiedKey::from_der(credentials.chain.clone(), credentials.key.clone_key(), provider)
            .map_err(|error| format!("the certificate and its private key cannot be used together: {error}"))?;
        Ok(Self {
            shown: Arc::new(shown),
            verifier,
            validity: credentials.certificate().validity,
            credentials: credentials.clone(),
        })
    }
}

impl Tended {
    /// Returns an error, in words, if the credentials do not fit together or are not valid now.
    pub(super) fn new(credentials: &Credentials, refusals: &Arc<Refusals>) -> Result<Arc<Self>, String> {
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let current = Current::new(credentials, &provider)?;
        let tended = Self {
            cluster: credentials.cluster(),
            caller: credentials.caller(),
            provider,
            refusals: Arc::clone(refusals),
            current: RwLock::new(Arc::new(current)),
            changes: watch::Sender::new(()),
            clock_ahead_ms: AtomicI64::new(UNKNOWN),
        };
        tended.check_own(&tended.current())?;
        Ok(Arc::new(tended))
    }

    /// Uses these credentials from now on. Returns an error, in words, if they cannot be used. Then
    /// nothing has changed.
    pub(super) fn renew(&self, credentials: &Credentials) -> Result<(), String> {
        if credentials.cluster() != self.cluster || credentials.caller() != self.caller {
            let (found, own) = (credentials.caller(), &self.caller);
            return Err(format!(
                "the certificate belongs to {found} in cluster {}, but this is {own} in cluster {}; use its own \
                 certificate",
                credentials.cluster(),
                self.cluster
            ));
        }
        let current = Current::new(credentials, &self.provider)?;
        self.check_own(&current)?;
        *self.current.write().unwrap_or_else(PoisonError::into_inner) = Arc::new(current);
        self.changes.send_replace(());
        Ok(())
    }

    pub(super) fn current(&self) -> Arc<Current> {
        Arc::clone(&self.current.read().unwrap_or_else(PoisonError::into_inner))
    }

    /// Sets by how many milliseconds this machine's clock is ahead of the cluster's time; `None`
    /// while that is not known.
    pub(super) fn set_clock_ahead(&self, ahead_ms: Option<i64>) {
        self.clock_ahead_ms
            .store(ahead_ms.unwrap_or(UNKNOWN), Ordering::Relaxed);
    }

    /// Checks this end's own certificate. If others would not believe it, the error comes before
    /// anything is opened.
    fn check_own(&self, current: &Current) -> Result<(), String> {
        let chain = &current.credentials.chain;
        let judged = self.judge_by(current, &chain[0], &chain[1..], UnixTime::now());
        judged
            .map(|_| ())
            .map_err(|distrust| format!("the certificate of {} {distrust}", self.caller))
    }

    /// Returns the caller that a certificate is for, if the certificate is believed now.
    pub(super) fn judge(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<Caller, Distrust> {
        self.judge_by(&self.current(), certificate, intermediates, now)
    }

    fn judge_by(
        &self,
        current: &Current,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<Caller, Distrust> {
        let ahead_ms = self.clock_ahead_ms.load(Ordering::Relaxed);
        let verify = |unix_s: u64| {
            let time = UnixTime::since_unix_epoch(Duration::from_secs(unix_s));
            let verified = current.verifier.verify_client_cert(certificate, intermediates, time);
            verified.map_err(Distrust::from)
        };
        let caller = caller_of(self.cluster, certificate);
        match verify(self.cluster_time_s(now)) {
            // A node whose clock may be wrong learns the time from other nodes, so it must accept
            // them first. They judge it by their own clocks.
            Err(Distrust::Expired(moment) | Distrust::NotYet(moment))
                if ahead_ms == UNKNOWN && self.caller.is_node() && caller.as_ref().is_ok_and(Caller::is_node) =>
            {
                verify(moment)?;
            }
            verified => {
                verified?;
            }
        }
        let serial = Serial::of(certificate).map_err(Distrust::Unusable)?;
        if current.credentials.revoked.contains(&serial) {
            return Err(Distrust::Revoked);
        }
        caller.map_err(Distrust::ForeignName)
    }

    /// Ends when the certificate at the other end of a connection is no longer believed, and
    /// returns why. The credentials may have changed since the handshake, so the first check comes
    /// at once.
    pub(super) async fn disbelieved(&self, connection: &Connection) -> Distrust {
        let mut changes = self.changes.subscribe();
        let identity = connection.peer_identity();
        let chain = identity.and_then(|identity| identity.downcast::<Vec<CertificateDer<'static>>>().ok());
        let chain = chain.unwrap_or_default();
        let Some((certificate, intermediates)) = chain.split_first() else {
            return Distrust::Unusable("no certificate was presented".to_owned());
        };
        loop {
            let caller = match self.judge(certificate, intermediates, UnixTime::now()) {
                Ok(caller) => caller,
                Err(distrust) => return distrust,
            };
            // Links between nodes outlast their certificates, or all would break at the same
            // moment.
            let changed = match caller.is_node() {
                true => Ok(changes.changed().await),
                false => timeout(self.until_next_check(certificate), changes.changed()).await,
            };
            if let Ok(Err(_)) = changed {
                // The endpoint is gone, and its connections with it.
                std::future::pending::<()>().await;
            }
        }
    }

    /// How long until a certificate has expired, but a minute at most, since clocks may be set.
    fn until_next_check(&self, certificate: &CertificateDer<'_>) -> Duration {
        let ends_s = Validity::read(certificate).map_or(0, |validity| validity.ends_unix_s);
        Duration::from_secs(ends_s.saturating_sub(self.cluster_time_s(UnixTime::now())).min(59) + 1)
    }

    fn cluster_time_s(&self, now: UnixTime) -> u64 {
        match self.clock_ahead_ms.load(Ordering::Relaxed) {
            UNKNOWN => now.as_secs(),
            ahead_ms => now.as_secs().saturating_add_signed(-ahead_ms / 1_000),
        }
    }
}

/// Returns the caller that a certificate is for, if that is a caller of this cluster.
pub(super) fn caller_of(cluster: ClusterId, certificate: &CertificateDer<'_>) -> Result<Caller, String> {
    let name = Name::read(certificate)?;
    match name.subject {
        Subject::Caller(caller) if name.cluster == cluster => Ok(caller),
        _ => Err(format!("{name} is not a client of cluster {cluster}")),
    }
}
