//! The address of a node: an IP address, or a host name that is looked up at each attempt.

use std::fmt;
use std::io;
use std::net::{SocketAddr, SocketAddrV6};
use std::str::FromStr;

use tokio::net::UdpSocket;

/// The address at which a node can be reached.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Address {
    /// An IP address and a port.
    Socket(SocketAddr),
    /// A host and a port, as in `db1.example.org:7400`. The host is looked up at each attempt,
    /// because its address may change. While lookups fail, its last address is tried.
    Host(String),
}

/// A text that is no address.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not a valid address; give a host and a port, as in db1.example.org:7400 or [::1]:7400")]
pub struct InvalidAddress(String);

impl FromStr for Address {
    type Err = InvalidAddress;

    fn from_str(text: &str) -> Result<Self, InvalidAddress> {
        if let Ok(address) = text.parse() {
            return Ok(Self::Socket(address));
        }
        let is_host = |(host, port): &(&str, &str)| {
            let is_name = |c: char| c.is_alphanumeric() || matches!(c, '-' | '.' | '_');
            !host.is_empty() && host.chars().all(is_name) && port.parse::<u16>().is_ok_and(|port| port > 0)
        };
        match text.rsplit_once(':').filter(is_host) {
            Some(_) => Ok(Self::Host(text.to_owned())),
            None => Err(InvalidAddress(text.to_owned())),
        }
    }
}

impl From<SocketAddr> for Address {
    fn from(address: SocketAddr) -> Self {
        Self::Socket(address)
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Socket(address) => address.fmt(f),
            Self::Host(host) => f.write_str(host),
        }
    }
}

/// The address in the form that a socket at `local` can send to; `None` if it cannot.
pub(super) fn reachable(local: SocketAddr, to: SocketAddr) -> Option<SocketAddr> {
    match (local, to) {
        (SocketAddr::V4(_), SocketAddr::V6(_)) => None,
        (SocketAddr::V6(_), SocketAddr::V4(to)) => {
            let mapped = to.ip().to_ipv6_mapped();
            Some(SocketAddr::V6(SocketAddrV6::new(mapped, to.port(), 0, 0)))
        }
        _ => Some(to),
    }
}

/// The usual form of an address: an IPv4 address within an IPv6 address is taken out.
pub(super) fn plain(address: SocketAddr) -> SocketAddr {
    SocketAddr::new(address.ip().to_canonical(), address.port())
}

/// Ends when the machine at this address says that nothing listens at the port. If the machine does
/// not say so, this never ends.
///
/// QUIC shares one socket among all connections, and the system does not report such answers to a
/// shared socket. It does report them to a connected socket, so this uses one.
pub(super) async fn nothing_listens(address: SocketAddr) {
    let any: SocketAddr = match address {
        SocketAddr::V4(_) => ([0, 0, 0, 0], 0).into(),
        SocketAddr::V6(_) => ([0_u16; 8], 0).into(),
    };
    let asked = async {
        let socket = UdpSocket::bind(any).await?;
        socket.connect(address).await?;
        // This is no QUIC packet, so a node that listens drops it.
        socket.send(&[0]).await?;
        socket.recv(&mut [0]).await
    };
    match asked.await {
        Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => {}
        _ => std::future::pending().await,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_is_a_socket_address_or_a_host_with_a_port() {
        for (text, is_host) in [
            ("127.0.0.1:80", false),
            ("[::1]:80", false),
            ("localhost:80", true),
            ("a.b-c:1", true),
        ] {
            let address: Address = text.parse().expect(text);
            assert_eq!(matches!(address, Address::Host(_)), is_host, "{text}");
            assert_eq!(address.to_string(), text);
        }
        for text in [
            "",
            "localhost",
            "localhost:",
            ":80",
            "localhost:65536",
            "localhost:0",
            "a b:80",
            "a:b:80",
            "::1:x",
        ] {
            let error = text.parse::<Address>().expect_err(text);
            assert!(error.to_string().contains("give a host and a port"), "{error}");
        }
    }
}
