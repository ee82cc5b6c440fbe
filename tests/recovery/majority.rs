//! A new cluster from the one node that is left.

use std::fs;
use std::time::Duration;

use plimsoll::id::NodeId;
use plimsoll::prelude::*;
use plimsoll::runtime::OpenError;
use plimsoll::thunk::Registry;
use tokio::time::{sleep, timeout};

use super::{count, fill, node, three};
use crate::loopback::{Cluster, PATIENCE};

#[tokio::test(flavor = "multi_thread")]
async fn the_survivor_keeps_what_only_its_log_holds_and_the_old_members_stay_out() {
    let cluster = Cluster::new("lost-majority", 3);
    let (nodes, folder) = (three(&cluster).await, cluster.folder.join("node-1"));
    fill(&nodes[0], "row/", 1_000, 100).await;
    let recover = |is_confirmed| Plimsoll::recover(&folder, Registry::with_builtins(), |_| is_confirmed);
    assert!(matches!(recover(true), Err(OpenError::Store(_))), "it is running");
    drop(nodes);

    let genesis = fs::read(folder.join("genesis")).unwrap();
    assert_eq!(recover(false).unwrap(), None);
    assert_eq!(fs::read(folder.join("genesis")).unwrap(), genesis);
    assert_eq!(recover(true).unwrap().unwrap().missing, [2, 3].map(NodeId::new));
    assert_eq!(fs::read(folder.join("before-recovery/genesis")).unwrap(), genesis);

    // As if it had been interrupted after the confirmation, with the old files set aside.
    let (new, names) = (folder.join("recovered.new"), fs::read_dir(&folder).unwrap());
    let names: Vec<_> = names.map(|entry| entry.unwrap().file_name()).collect();
    fs::create_dir(&new).unwrap();
    for name in names.iter().filter(|name| *name != "before-recovery") {
        fs::rename(folder.join(name), new.join(name)).unwrap();
    }

    let nodes = three(&cluster).await;
    fill(&nodes[0], "new/", 1, 1).await;
    assert_eq!(count(&nodes[0], "").await, 1_001);
    let is_refused = async {
        while nodes[0].replicas().await[0].refused.is_empty() {
            sleep(Duration::from_millis(20)).await;
        }
    };
    timeout(PATIENCE, is_refused)
        .await
        .expect("the old members call, and are refused");
    assert_eq!(nodes[0].members().await.unwrap().members, [NodeId::new(1)]);
    drop(nodes);
    assert_eq!(count(&node(&cluster, 1).await, "").await, 1_001);
}
