//! Names in certificates. Only these names say who is at the other end of a connection.
//!
//! A certificate of the cluster has exactly one such name. For a node it is
//! `node-<number>.<cluster>.plimsoll`. For a client it has the client's role and name, as in
//! `reader-ann.<cluster>.plimsoll`. For the authority itself it is `authority.<cluster>.plimsoll`.
//! The cluster's id is written in 32 digits of lower-case hex.
//!
//! The certificate of a node may also name hosts. They are for clients over HTTPS, and say nothing
//! to other nodes.

use std::fmt;
use std::net::IpAddr;

use rustls_pki_types::CertificateDer;

use plimsoll_core::id::{ClusterId, NodeId};
use plimsoll_core::key::Key;
use plimsoll_core::role::{Client, Role, Scope};

/// The last label of every name.
const SUFFIX: &str = "plimsoll";

/// The node or client at the other end of a connection, as its certificate says: its [role](Role)
/// and its name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Caller {
    /// A node of the cluster.
    Node(NodeId),
    /// A client that may change the cluster itself.
    Admin(Client),
    /// A client that may write.
    Writer(Client),
    /// A client that may read.
    Reader(Client),
}

impl Caller {
    /// Returns this client with this role; `None` for the role of nodes, which have numbers.
    pub fn of_client(role: Role, client: Client) -> Option<Self> {
        match role {
            Role::Admin => Some(Self::Admin(client)),
            Role::Writer => Some(Self::Writer(client)),
            Role::Reader => Some(Self::Reader(client)),
            Role::Node => None,
        }
    }

    /// The client; `None` for a node.
    pub fn client(&self) -> Option<&Client> {
        match self {
            Self::Node(_) => None,
            Self::Admin(client) | Self::Writer(client) | Self::Reader(client) => Some(client),
        }
    }

    /// The role, which says what the caller may do.
    pub fn role(&self) -> Role {
        match self {
            Self::Node(_) => Role::Node,
            Self::Admin(_) => Role::Admin,
            Self::Writer(_) => Role::Writer,
            Self::Reader(_) => Role::Reader,
        }
    }

    /// Its name. For a node this is its id.
    pub fn name(&self) -> String {
        match self {
            Self::Node(node) => node.to_string(),
            Self::Admin(client) | Self::Writer(client) | Self::Reader(client) => client.name.to_string(),
        }
    }

    /// Whether it is a node.
    pub(super) fn is_node(&self) -> bool {
        matches!(self, Self::Node(_))
    }
}

/// Writes `n1`, or `reader ann`.
impl fmt::Display for Caller {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Node(node) => node.fmt(f),
            client => write!(f, "{} {}", client.role(), client.name()),
        }
    }
}

/// What a certificate is for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Subject {
    Caller(Caller),
    Authority,
}

/// A subject, and the cluster to which it belongs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Name {
    pub(super) cluster: ClusterId,
    pub(super) subject: Subject,
}

impl Name {
    pub(super) fn of_node(cluster: ClusterId, node: NodeId) -> Self {
        let subject = Subject::Caller(Caller::Node(node));
        Self { cluster, subject }
    }

    /// Whether a certificate has a name in any cluster, valid or not.
    pub(super) fn is_in(certificate: &CertificateDer<'_>) -> bool {
        let parsed = webpki::EndEntityCert::try_from(certificate);
        parsed.is_ok_and(|parsed| !parsed.valid_dns_names().all(is_host))
    }

    /// Reads the name in a certificate. The error says in words what is wrong with the certificate.
    pub(super) fn read(certificate: &CertificateDer<'_>) -> Result<Self, String> {
        let parsed =
            webpki::EndEntityCert::try_from(certificate).map_err(|error| format!("it cannot be read: {error}"))?;
        let names: Vec<&str> = parsed.valid_dns_names().filter(|name| !is_host(name)).collect();
        let name = match names.as_slice() {
            [name] => Self::parse(name).ok_or_else(|| format!("its name, {name:?}, is not a Plimsoll name")),
            _ => Err(format!(
                "it has {} names that end in .{SUFFIX}, but must have exactly one, such as node-1.CLUSTER.{SUFFIX}",
                names.len()
            )),
        }?;
        // A limit of a client that cannot be read is an error, and is never ignored.
        let mut limits = parsed.valid_uri_names().filter(|uri| !uri.starts_with(ADDRESS));
        let scope = limits.try_fold(Scope::default(), read_limit)?;
        name.within(scope)
    }

    /// Returns the same name, for a client that may touch only this scope.
    fn within(mut self, scope: Scope) -> Result<Self, String> {
        match &mut self.subject {
            Subject::Caller(Caller::Admin(client) | Caller::Writer(client) | Caller::Reader(client)) => {
                client.scope = scope;
            }
            _ if scope == Scope::default() => {}
            _ => return Err("it has a scope, which only a client's certificate may have".to_owned()),
        }
        Ok(self)
    }

    fn parse(name: &str) -> Option<Self> {
        let mut labels = name.split('.');
        let (subject, cluster, suffix) = (labels.next()?, labels.next()?, labels.next()?);
        if labels.next().is_some() || suffix != SUFFIX {
            return None;
        }
        let subject = match subject.split_once('-') {
            None if subject == "authority" => Subject::Authority,
            None => return None,
            Some(("node", number)) => Subject::Caller(Caller::Node(NodeId::new(number.parse().ok()?))),
            Some((role, name)) => {
                let role = Role::OF_CLIENTS.into_iter().find(|known| known.word() == role)?;
                Subject::Caller(Caller::of_client(role, name.parse().ok()?)?)
            }
        };
        let cluster = ClusterId::new(u128::from_str_radix(cluster, 16).ok()?);
        let parsed = Self { cluster, subject };
        // Each name has one spelling: no sign, no leading zero, no capital letter.
        (parsed.to_string() == name).then_some(parsed)
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let cluster = self.cluster;
        match &self.subject {
            Subject::Authority => write!(f, "authority.{cluster}.{SUFFIX}"),
            Subject::Caller(Caller::Node(node)) => write!(f, "node-{}.{cluster}.{SUFFIX}", node.number()),
            Subject::Caller(client) => write!(f, "{}-{}.{cluster}.{SUFFIX}", client.role(), client.name()),
        }
    }
}

/// Whether a name in a certificate is that of a host, and none of a cluster.
pub(super) fn is_host(name: &str) -> bool {
    name.rsplit('.').next() != Some(SUFFIX)
}

/// An address of a node in its certificate: a URI that begins like this. The address is there in
/// the standard form too, which clients check. That form cannot be read back by `webpki`.
const ADDRESS: &str = "plimsoll:address:";

/// Returns the URI that names an address in a certificate.
pub(super) fn address(address: IpAddr) -> String {
    format!("{ADDRESS}{address}")
}

/// Returns the hosts that a certificate names: first names, then addresses.
pub(super) fn hosts(certificate: &webpki::EndEntityCert<'_>) -> Vec<String> {
    let names = certificate.valid_dns_names().filter(|name| is_host(name));
    let addresses = certificate
        .valid_uri_names()
        .filter_map(|uri| uri.strip_prefix(ADDRESS));
    names.chain(addresses).map(str::to_owned).collect()
}

/// The limits of a client in its certificate: URIs that begin like this, with the rest in
/// hexadecimal digits.
const KEYS: &str = "plimsoll:keys:";
const THUNKS: &str = "plimsoll:thunks:";

/// Returns the URIs that name a scope in a certificate.
pub(super) fn limits(scope: &Scope) -> Vec<String> {
    let keys = scope
        .keys
        .iter()
        .map(|key| format!("{KEYS}{}", hex::encode(key.as_bytes())));
    let thunks = scope.thunks.iter().map(|name| format!("{THUNKS}{}", hex::encode(name)));
    keys.chain(thunks).collect()
}

/// Adds the limit that a URI names to a scope.
fn read_limit(mut scope: Scope, uri: &str) -> Result<Scope, String> {
    let unknown = || format!("it has the scope {uri:?}, which this version does not support");
    if let Some(digits) = uri.strip_prefix(KEYS) {
        scope.keys.push(Key::new(hex::decode(digits).map_err(|_| unknown())?));
    } else {
        let digits = uri.strip_prefix(THUNKS).ok_or_else(unknown)?;
        let name = hex::decode(digits).ok().and_then(|bytes| String::from_utf8(bytes).ok());
        scope.thunks.push(name.ok_or_else(unknown)?);
    }
    Ok(scope)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_scope_is_read_as_it_was_named_and_what_is_unknown_is_refused() {
        let scope = Scope {
            keys: vec!["orders/".into(), Key::new([0xff, 0])],
            thunks: vec!["bank.".to_owned()],
        };
        let read = limits(&scope)
            .iter()
            .try_fold(Scope::default(), |scope, uri| read_limit(scope, uri));
        assert_eq!(read, Ok(scope));
        for uri in [
            "plimsoll:rows:00",
            "plimsoll:keys:0",
            "plimsoll:keys:+1",
            "plimsoll:thunks:ff",
            "https://a",
        ] {
            assert!(read_limit(Scope::default(), uri).is_err(), "{uri}");
        }
    }

    #[test]
    fn a_name_has_one_spelling() {
        let cluster = ClusterId::new(0xabc);
        let subjects = [
            Subject::Authority,
            Subject::Caller(Caller::Reader("ann".parse().unwrap())),
            Subject::Caller(Caller::Writer("billing-2".parse().unwrap())),
            Subject::Caller(Caller::Admin("node-1".parse().unwrap())),
            Subject::Caller(Caller::Node(NodeId::new(0))),
            Subject::Caller(Caller::Node(NodeId::MAX)),
        ];
        for subject in subjects {
            let name = Name { cluster, subject };
            assert_eq!(Name::parse(&name.to_string()), Some(name));
        }
        let cluster = "00000000000000000000000000000abc";
        for other in [
            format!("node-01.{cluster}.plimsoll"),
            format!("node-+1.{cluster}.plimsoll"),
            format!("node-4294967296.{cluster}.plimsoll"),
            format!("node-.{cluster}.plimsoll"),
            format!("node-1.{cluster}.plimsoll.org"),
            format!("node-1.{cluster}"),
            format!("x.node-1.{cluster}.plimsoll"),
            format!("Reader-ann.{cluster}.plimsoll"),
            format!("reader-Ann.{cluster}.plimsoll"),
            format!("reader-.{cluster}.plimsoll"),
            format!("owner-ann.{cluster}.plimsoll"),
            format!("client.{cluster}.plimsoll"),
            "reader-ann.abc.plimsoll".to_owned(),
            "reader-ann.00000000000000000000000000000ABC.plimsoll".to_owned(),
            String::new(),
        ] {
            assert_eq!(Name::parse(&other), None, "{other}");
        }
    }
}
