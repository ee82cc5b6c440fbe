//! Where a node answers HTTP and HTTPS.

use std::fmt;
use std::io;
use std::net::SocketAddr;

use futures_util::future::{pending, select_all};
use plimsoll::Plimsoll;
use plimsoll::net::{Certificate, Credentials};
use plimsoll_http::{Access, Api, Origin, serve, serve_tls, while_opening};
use tokio::net::{TcpListener, TcpSocket};
use tokio::task::JoinSet;

use super::config::{Config, HttpEnd};
use crate::command::Failure;

/// Connections that may wait to be accepted. The kernel drops further ones, and a client tries again
/// only after a second, so the queue must hold a burst.
const BACKLOG: u32 = 4_096;

/// An open address. It is displayed as clients name it.
pub(super) struct Open {
    listener: TcpListener,
    address: SocketAddr,
    is_tls: bool,
    access: Access,
}

impl fmt::Display for Open {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scheme = if self.is_tls { "https" } else { "http" };
        write!(f, "{scheme}://{}", self.address)
    }
}

fn bind(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = match address {
        SocketAddr::V4(_) => TcpSocket::new_v4()?,
        SocketAddr::V6(_) => TcpSocket::new_v6()?,
    };
    // On Windows this option would let a node take an address that another process listens on.
    #[cfg(unix)]
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    socket.listen(BACKLOG)
}

fn duplicate(listener: &TcpListener) -> io::Result<TcpListener> {
    #[cfg(unix)]
    let socket = std::os::fd::AsFd::as_fd(listener);
    #[cfg(windows)]
    let socket = std::os::windows::io::AsSocket::as_socket(listener);
    let listener = std::net::TcpListener::from(socket.try_clone_to_owned()?);
    listener.set_nonblocking(true)?;
    TcpListener::from_std(listener)
}

/// Opens the addresses of the settings. Returns an error if one is in use, or if no client could
/// verify the node's certificate.
pub(super) fn listen(config: &Config, certificate: &Certificate) -> Result<Vec<Open>, Failure> {
    if certificate.hosts.is_empty() && config.http.iter().any(|end| end.is_tls) {
        let folder = config.credentials.display();
        return Err(Failure::Failed(format!(
            "HTTPS needs a certificate that names the host, but the one in {folder} names none; run `plimsoll certs \
             renew {folder} --authority DIR --host NAME`, with each name or IP address by which clients reach this \
             node"
        )));
    }
    let mut open = Vec::new();
    for HttpEnd {
        address,
        is_tls,
        access,
    } in config.http.clone()
    {
        let listener = bind(address).and_then(|listener| Ok((listener.local_addr()?, listener)));
        let failed = |error| Failure::Failed(format!("cannot serve HTTP at {address}: {error}"));
        let (address, listener) = listener.map_err(failed)?;
        open.push(Open {
            listener,
            address,
            is_tls,
            access,
        });
    }
    Ok(open)
}

/// The servers that say that the node is alive while its data directory is opened.
pub(super) struct Interim(JoinSet<io::Result<()>>);

impl Interim {
    pub(super) async fn end(mut self) {
        self.0.shutdown().await;
    }
}

pub(super) fn answer_while_opening(ends: &[Open], credentials: &Credentials) -> Result<Interim, Failure> {
    let mut servers = JoinSet::new();
    for end in ends {
        let listener = duplicate(&end.listener)
            .map_err(|error| Failure::Failed(format!("cannot serve HTTP at {}: {error}", end.address)))?;
        match end.is_tls.then(|| credentials.tls()) {
            None => drop(servers.spawn(serve(listener, while_opening()))),
            Some(Some(tls)) => drop(servers.spawn(serve_tls(listener, tls, while_opening()))),
            // Opening the node says what is wrong with the credentials.
            Some(None) => {}
        }
    }
    Ok(Interim(servers))
}

/// Answers requests for ever. Ends if that fails at one of the addresses.
pub(super) async fn answer(ends: Vec<Open>, origins: &[Origin], database: &Plimsoll) -> io::Result<()> {
    let api = Api::new(database.clone()).allow_origins(origins.iter().cloned());
    let answering = ends.into_iter().map(|end| {
        let tls = end.is_tls.then(|| database.tls().expect("a node has a certificate"));
        Box::pin(api.serve(end.listener, tls, api.router(end.access)))
    });
    let answering: Vec<_> = answering.collect();
    match answering.is_empty() {
        true => pending().await,
        false => select_all(answering).await.0,
    }
}
