//! A cluster of nodes over QUIC on loopback, each with its folder and certificate, and clients
//! elsewhere.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use plimsoll::Plimsoll;
use plimsoll::id::{ClusterId, NodeId};
use plimsoll::net::{Address, Authority, Caller, Credentials};

/// Longer than anything here takes, on a machine that has other things to do.
#[allow(dead_code, reason = "each test binary uses a part of it")]
pub(crate) const PATIENCE: Duration = Duration::from_secs(60);

/// A cluster that is to be: its authority, a folder, and an address for each node.
pub(crate) struct Cluster {
    authority: Authority,
    members: u32,
    pub(crate) folder: PathBuf,
    pub(crate) addresses: Vec<SocketAddr>,
}

impl Drop for Cluster {
    fn drop(&mut self) {
        // What cannot be removed stays in the folder for temporary files.
        let _ = std::fs::remove_dir_all(&self.folder);
    }
}

impl Cluster {
    /// Of a test with this name, so many nodes.
    pub(crate) fn new(name: &str, nodes: usize) -> Self {
        Self::begun(name, nodes, 3, crate::shape::cluster(3))
    }

    /// The same with so many first members, and with these groups.
    pub(crate) fn begun(name: &str, nodes: usize, members: u32, groups: plimsoll::runtime::ClusterBuilder) -> Self {
        let folder = std::env::temp_dir().join(format!("plimsoll-nodes-{name}-{}", std::process::id()));
        let _ = std::fs::remove_dir_all(&folder);

        // Further ones join.
        let first = (1..=members).map(|node| (node, folder.join(format!("node-{node}"))));
        groups.begin(first).expect("the folders are new");
        Self {
            authority: Authority::new(ClusterId::new(7), None).expect("certificates are made and read"),
            folder,
            members,
            addresses: (0..nodes).map(|_| crate::shape::ports::reserve()).collect(),
        }
    }

    pub(crate) fn address(&self, node: u32) -> Address {
        Address::Socket(self.addresses[node as usize - 1])
    }

    /// The id that its certificates bear.
    #[allow(dead_code, reason = "each test binary uses a part of it")]
    pub(crate) fn id(&self) -> ClusterId {
        self.authority.cluster()
    }

    #[allow(dead_code, reason = "each test binary uses a part of it")]
    pub(crate) fn authority(&self) -> &Authority {
        &self.authority
    }

    /// Of a node, or of a client, which may do everything: these tests change the members, too.
    pub(crate) fn credentials(&self, node: Option<u32>) -> Credentials {
        self.credentials_of(&match node {
            Some(node) => Caller::Node(NodeId::new(node)),
            None => Caller::Admin("ann".parse().expect("a name")),
        })
    }

    pub(crate) fn credentials_of(&self, caller: &Caller) -> Credentials {
        self.credentials_by(&self.authority, caller)
    }

    /// What an authority makes for a caller, which trusts it alone.
    pub(crate) fn credentials_by(&self, authority: &Authority, caller: &Caller) -> Credentials {
        let issued = authority.issue(caller, None).expect("certificates are made and read");
        Credentials::from_pem(&issued.certificate, &issued.key, authority.certificate())
            .expect("certificates are made and read")
    }

    /// Opens a node, which is told where the first members are.
    pub(crate) async fn open(&self, node: u32) -> Plimsoll {
        self.open_as(node, self.credentials(Some(node))).await
    }

    pub(crate) async fn open_as(&self, node: u32, credentials: Credentials) -> Plimsoll {
        self.node(node, credentials).open().await.expect("it opens")
    }

    /// The builder of such a node.
    pub(crate) fn node(&self, node: u32, credentials: Credentials) -> plimsoll::runtime::NodeBuilder {
        let builder = Plimsoll::node(credentials)
            .folder(self.folder.join(format!("node-{node}")))
            .listen(self.addresses[node as usize - 1]);
        let peers = (1..=self.members).filter(|peer| *peer != node);
        peers.fold(builder, |builder, peer| builder.peer(peer, self.address(peer)))
    }

    #[allow(dead_code, reason = "each test binary uses a part of it")]
    pub(crate) async fn client(&self, nodes: &[u32]) -> Plimsoll {
        let mut builder = Plimsoll::remote(self.credentials(None)).deadline(PATIENCE);
        for node in nodes {
            builder = builder.node(*node, self.address(*node));
        }
        builder.open().await.expect("it opens")
    }
}
