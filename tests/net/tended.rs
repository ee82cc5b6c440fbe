//! Certificates that are wrong, told in words; and those that change while an endpoint is open.

#![allow(clippy::unwrap_used, reason = "a helper of tests fails the test that calls it")]

use std::fs;
use std::time::{Duration, SystemTime};

use plimsoll::internal::{ClientConnection, Endpoint};
use plimsoll::net::{Authority, Caller, Credentials, CredentialsFiles, REVOKED};
use rustls_pki_types::UnixTime;

use crate::net::site::{
    CLUSTER, Site, authority, bounds, credentials_of, credentials_of_client, credentials_of_node, loopback, node,
    until, within,
};

fn writer(name: &str) -> Caller {
    Caller::Writer(name.parse().unwrap())
}

fn client(credentials: &Credentials) -> Endpoint {
    Endpoint::open(loopback(), credentials, bounds()).unwrap()
}

/// Files of credentials in a folder of their own, which goes with this.
struct Kept {
    folder: std::path::PathBuf,
}

impl Kept {
    fn new(name: &str) -> Self {
        let folder = std::env::temp_dir().join(format!("plimsoll-tended-{name}-{}", std::process::id()));
        fs::create_dir_all(&folder).unwrap();
        Self { folder }
    }

    /// Writes a certificate with its key, who is trusted, and what is revoked, and reads it again.
    fn credentials(&self, certificate: &str, key: &str, trusted: &str, revoked: &str) -> Result<Credentials, String> {
        let file = |name: &str, text: &str| {
            let path = self.folder.join(name);
            fs::write(&path, text).unwrap();
            #[cfg(unix)]
            {
                use std::os::unix::fs::PermissionsExt;
                fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).unwrap();
            }
            path
        };
        file(REVOKED, revoked);
        let files = CredentialsFiles {
            certificate: file("certificate.pem", certificate),
            key: file("key.pem", key),
            authority: file("authority.pem", trusted),
        };
        Credentials::read(&files).map_err(|error| error.to_string())
    }
}

impl Drop for Kept {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.folder);
    }
}

#[test]
fn a_certificate_that_does_not_hold_is_told_before_anything_is_opened() {
    within(async {
        let authority = authority();
        let past = SystemTime::UNIX_EPOCH + Duration::from_secs(1_000_000_000);
        let issued = authority.issue(&writer("ann"), Some(past)).unwrap();
        let expired = Credentials::from_pem(&issued.certificate, &issued.key, authority.certificate()).unwrap();
        let told = |credentials: &Credentials| {
            let opened = Endpoint::open(loopback(), credentials, bounds());
            opened.err().expect("it is refused").to_string()
        };
        let why = told(&expired);
        assert!(
            why.contains("the certificate of writer ann expired on 2001-09-09; renew it with `plimsoll certs renew`"),
            "{why}"
        );
        let other = Authority::new(CLUSTER, None).unwrap();
        let issued = authority.issue(&writer("ann"), None).unwrap();
        let mixed = Credentials::from_pem(&issued.certificate, &issued.key, other.certificate()).unwrap();
        let why = told(&mixed);
        assert!(why.contains("not signed by any authority in authority.pem"), "{why}");
    });
}

#[test]
fn what_keeps_a_client_out_is_told_at_once_with_node_and_address() {
    within(async {
        let (own, foreign) = (authority(), authority());
        let site = Site::open(&own, 1);
        let address = site.address();
        // As an endpoint for both kinds of IP sees it.
        let ours = Endpoint::open("[::]:0".parse().unwrap(), &credentials_of_client(&own), bounds()).unwrap();
        let mapped = format!("[::ffff:127.0.0.1]:{}", address.port()).parse().unwrap();
        let told = async |client: &Endpoint, number, address| {
            let began = std::time::Duration::from_secs(1);
            let opening = ClientConnection::open(client, node(number), address);
            let opened = tokio::time::timeout(began, opening).await.expect("it is told at once");
            opened.err().expect("it is refused").to_string()
        };
        let why = told(&ours, 2, mapped).await;
        let expected =
            format!("{address}: cannot connect to n2: its certificate belongs to n1, which answers at that address");
        assert!(why.starts_with(&expected), "{why}");
        let theirs = client(&credentials_of_client(&foreign));
        let why = told(&theirs, 1, address).await;
        assert!(why.contains("not signed by any authority in authority.pem"), "{why}");
        let gone = site.close().await;
        // The system takes a moment to free the port.
        until(|| std::net::UdpSocket::bind(gone).is_ok()).await;
        let why = told(&ours, 1, format!("[::ffff:127.0.0.1]:{}", gone.port()).parse().unwrap()).await;
        assert_eq!(
            why,
            format!("{gone}: nothing listens there; check that n1 is running and that this is its address")
        );
    });
}

/// Why a node refuses a client: told when it connects, or when it asks, as it may believe itself
/// connected before it is judged.
async fn refused(client: &Endpoint, site: &Site) -> String {
    match ClientConnection::open(client, node(1), site.address()).await {
        Ok(connection) => {
            let error = connection.request(vec![1]).await.unwrap_err();
            assert!(!error.may_have_happened(), "{error:?}");
            error.to_string()
        }
        Err(error) => error.to_string(),
    }
}

#[test]
fn a_client_whom_the_node_refuses_hears_why_and_that_nothing_was_seen() {
    within(async {
        let (old, new) = (authority(), authority());
        let site = Site::open(&new, 1);
        // It trusts the new authority, and its own certificate is of the old one: it trusts both.
        let issued = old.issue(&writer("ann"), None).unwrap();
        let both = format!("{}{}", old.certificate(), new.certificate());
        let credentials = Credentials::from_pem(&issued.certificate, &issued.key, &both).unwrap();
        let endpoint = client(&credentials);
        let why = refused(&endpoint, &site).await;
        assert!(
            why.contains("it does not trust the authority of our certificate"),
            "{why}"
        );
    });
}

#[test]
fn a_revoked_client_is_thrown_out_and_another_with_the_same_name_is_not() {
    within(async {
        let authority = authority();
        let kept = Kept::new("revoked");
        let of_node = authority.node(node(1), None).unwrap();
        let site = Site::open_as(&credentials_of_node(&authority, 1), loopback(), bounds()).unwrap();
        let lost = credentials_of(&authority, &writer("ann"));
        let (lost_endpoint, fresh_endpoint) = (client(&lost), client(&credentials_of(&authority, &writer("ann"))));
        let thrown_out = ClientConnection::open(&lost_endpoint, node(1), site.address())
            .await
            .unwrap();
        let stays = ClientConnection::open(&fresh_endpoint, node(1), site.address())
            .await
            .unwrap();
        for connection in [&thrown_out, &stays] {
            assert_eq!(connection.request(vec![1]).await, Ok(vec![1]));
        }
        let list = format!("# lost laptops\n\n{} writer ann\n", lost.certificate().serial);
        let renewed = kept.credentials(&of_node.certificate, &of_node.key, authority.certificate(), &list);
        site.endpoint.renew(&renewed.unwrap()).unwrap();
        until(|| thrown_out.has_ended()).await;
        assert_eq!(stays.request(vec![2]).await, Ok(vec![2]));
        let why = refused(&lost_endpoint, &site).await;
        assert!(why.contains("rejects our certificate as revoked"), "{why}");
        let error = kept.credentials(&of_node.certificate, &of_node.key, authority.certificate(), "ann\n");
        let error = error.unwrap_err();
        assert!(
            error.contains("revoked.txt: the list of revoked certificates is unusable"),
            "{error}"
        );
    });
}

#[test]
fn an_endpoint_keeps_what_it_had_when_the_new_credentials_are_anothers() {
    within(async {
        let authority = authority();
        let site = Site::open(&authority, 1);
        let error = site.endpoint.renew(&credentials_of_node(&authority, 2)).unwrap_err();
        assert!(
            error
                .to_string()
                .contains("the old ones remain in use: the certificate belongs to n2"),
            "{error}"
        );
        let client = client(&credentials_of_client(&authority));
        let connection = ClientConnection::open(&client, node(1), site.address()).await.unwrap();
        assert_eq!(connection.request(vec![1]).await, Ok(vec![1]));
    });
}

#[test]
fn a_renewed_certificate_has_the_key_and_the_name_of_the_one_before() {
    let (old, new) = (authority(), authority());
    let issued = old.issue(&writer("ann"), None).unwrap();
    let now = Duration::from_secs(UnixTime::now().as_secs());
    let ends = SystemTime::UNIX_EPOCH + now + Duration::from_secs(90 * 86_400);
    let renewed = new.renew(&issued.certificate, Some(ends)).unwrap();
    let credentials = Credentials::from_pem(&renewed, &issued.key, new.certificate()).unwrap();
    assert_eq!(credentials.caller(), writer("ann"));
    assert_eq!(credentials.certificate().validity.days_left(), 90);
    let before = Credentials::from_pem(&issued.certificate, &issued.key, old.certificate()).unwrap();
    assert_ne!(credentials.certificate().serial, before.certificate().serial);
    within(async move { drop(client(&credentials)) });
    let error = new.renew(old.certificate(), None).unwrap_err().to_string();
    assert!(error.contains("cannot renew the certificate: authority."), "{error}");
}
