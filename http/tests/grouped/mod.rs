//! Runs tests again at a node of a cluster whose two groups lie on different nodes.

use std::cell::RefCell;
use std::time::Duration;

use plimsoll::Plimsoll;
use plimsoll::id::{ClusterId, NodeId};
use plimsoll::net::{Address, Authority, Caller, Credentials};
use tempfile::TempDir;

use super::Greet;

type Cluster = (Vec<Plimsoll>, TempDir);

thread_local! {
    /// The nodes of the present test with their folders, if it is to have groups.
    pub(super) static CLUSTERS: RefCell<Option<Vec<Cluster>>> = const { RefCell::new(None) };
}

/// Runs these tests of a module again with groups.
macro_rules! also_with_groups {
    ($($test:ident),* $(,)?) => {
        mod with_groups {$(
            #[test]
            fn $test() {
                crate::grouped::CLUSTERS.set(Some(Vec::new()));
                super::$test();
                crate::grouped::CLUSTERS.take();
            }
        )*}
    };
}
pub(super) use also_with_groups;

/// The first node of a new cluster, if the present test is to have groups.
pub(super) async fn open() -> Option<Plimsoll> {
    CLUSTERS.with_borrow(|clusters| clusters.as_ref().map(drop))?;
    let (folder, authority) = (
        tempfile::tempdir().unwrap(),
        Authority::new(ClusterId::new(7), None).unwrap(),
    );
    let folders = [1, 2].map(|node| (node, folder.path().join(node.to_string())));
    Plimsoll::cluster()
        .groups(2)
        .replicas(1)
        .begin(folders.clone())
        .unwrap();
    let addresses = [1, 2].map(|_| crate::shape::ports::reserve());
    let mut nodes = Vec::new();
    for (node, own) in folders {
        let issued = authority.issue(&Caller::Node(NodeId::new(node)), None).unwrap();
        let credentials = Credentials::from_pem(&issued.certificate, &issued.key, authority.certificate()).unwrap();
        let builder = Plimsoll::node(credentials)
            .folder(own)
            .listen(addresses[node as usize - 1]);
        let builder = builder.peer(3 - node, Address::Socket(addresses[2 - node as usize]));
        nodes.push(
            builder
                .deadline(Duration::from_secs(60))
                .thunk::<Greet>()
                .open()
                .await
                .unwrap(),
        );
    }
    let first = nodes[0].clone();
    first.get("").await.unwrap();
    CLUSTERS.with_borrow_mut(|clusters| clusters.as_mut().unwrap().push((nodes, folder)));
    Some(first)
}
