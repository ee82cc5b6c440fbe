//! The addresses and certificates of a cluster on loopback.

use std::io::Write;
use std::net::SocketAddr;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use plimsoll::Plimsoll;
use plimsoll::id::{ClusterId, NodeId};
use plimsoll::net::{Authority, Caller, Credentials, CredentialsFiles, Issued};
use plimsoll::runtime::{NodeBuilder, RemoteBuilder};

use crate::fallible::Fallible;
use crate::setting::setting;

/// Where a benchmark keeps its cluster.
pub(crate) struct Site {
    /// Holds the certificates, and a data directory for each node that is named by its number.
    pub(crate) directory: &'static str,
    /// The port below that of node 1, unless `PORT_BASE` is set.
    pub(crate) port_base: u64,
}

impl Site {
    pub(crate) fn address(&self, node: u32) -> SocketAddr {
        (
            [127, 0, 0, 1],
            setting("PORT_BASE", self.port_base) as u16 + node as u16,
        )
            .into()
    }

    /// Writes the certificates of so many nodes, and of a client.
    pub(crate) fn issue(&self, cluster: ClusterId, nodes: u32) -> Fallible {
        let authority = Authority::new(cluster, None)?;
        let write = |name: &str, issued: Issued| -> Fallible {
            let files = self.files(name);
            std::fs::File::options()
                .create_new(true)
                .write(true)
                .mode(0o600)
                .open(files.key)?
                .write_all(issued.key.as_ref())?;
            std::fs::write(files.certificate, &issued.certificate)?;
            Ok(std::fs::write(files.authority, authority.certificate())?)
        };
        for node in 1..=nodes {
            write(&node.to_string(), authority.node(NodeId::new(node), None)?)?;
        }
        write("client", authority.issue(&Caller::Writer("shop".parse()?), None)?)
    }

    /// One of so many nodes, which knows the others.
    pub(crate) fn node(&self, own: u32, nodes: u32) -> Fallible<NodeBuilder> {
        let name = own.to_string();
        let mut node = Plimsoll::node(Credentials::read(&self.files(&name))?)
            .folder(Path::new(self.directory).join(name))
            .listen(self.address(own));
        for peer in (1..=nodes).filter(|peer| *peer != own) {
            node = node.peer(peer, self.address(peer).into());
        }
        Ok(node)
    }

    /// A client of these nodes, which prefers them in this order.
    pub(crate) fn client(&self, nodes: impl IntoIterator<Item = u32>) -> Fallible<RemoteBuilder> {
        let mut remote = Plimsoll::remote(Credentials::read(&self.files("client"))?);
        for node in nodes {
            remote = remote.node(node, self.address(node).into());
        }
        Ok(remote)
    }

    fn files(&self, name: &str) -> CredentialsFiles {
        let file = |part| Path::new(self.directory).join(format!("{name}.{part}.pem"));
        CredentialsFiles {
            certificate: file("certificate"),
            key: file("key"),
            authority: file("authority"),
        }
    }
}
