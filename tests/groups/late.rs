//! Rules that a cluster gets after its creation, over QUIC. `sim/tests/late_rules.rs` has them under
//! faults.

use futures_util::future::join_all;
use plimsoll::prelude::*;
use plimsoll::runtime::NodeBuilder;
use plimsoll::thunk::Registry;
use plimsoll_core::groups::{GroupSet, Rule};
use plimsoll_core::table::range_of;
use serde::{Deserialize, Serialize};

use super::cluster::{client, close, node, open};
use super::{ACCOUNTS, by_tens, pay};
use crate::loopback::Cluster;

const STRICT: ReadMode = ReadMode::Strict;
const SHOPS: u32 = 8;

#[derive(Debug, PartialEq, Serialize, Deserialize, Row)]
#[row(table = "reviews", key = (shop, number), partition = shop)]
struct Review {
    shop: u32,
    number: u32,
    #[row(index)]
    stars: u32,
}

#[thunk]
fn rate(tx: &mut Evaluation<'_>, shop: u32, number: u32) -> Result<(), Abort> {
    let stars = number % 5;
    Review { shop, number, stars }.save(tx)
}

fn with_reviews(builder: NodeBuilder) -> NodeBuilder {
    builder.table(Review::TABLE).thunk::<Rate>()
}

fn begun(name: &str) -> Cluster {
    Cluster::begun(name, 2, 2, Plimsoll::cluster().groups(2).replicas(1).place(by_tens(2)))
}

/// The groups that own the reviews of a shop, by the map that a new client is told.
async fn owners(cluster: &Cluster, shop: u32) -> GroupSet {
    let client = client(cluster, 2).await;
    client.row(STRICT, ACCOUNTS, 10).await.unwrap();
    let map = client.layout().unwrap().map();
    GroupSet::from_iter((0..20).map(|number| map.owner(&Review::TABLE.key((shop, number)))))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deploy_places_its_new_table_for_good() {
    let mut cluster = begun("groups-late-deploy");
    let nodes = open(&cluster, [1, 2]).await;
    nodes[0].submit(&pay(10, 20, 5)).await.unwrap();
    assert_eq!(owners(&cluster, 0).await.len(), 2, "a table without a rule is hashed");
    close(nodes).await;

    for life in 0..3 {
        let nodes =
            join_all([1, 2].map(async |number| with_reviews(node(&cluster, number)).open().await.unwrap())).await;
        nodes[0].table_ready("reviews").await.unwrap();
        for shop in 0..SHOPS {
            nodes[shop as usize % 2].submit(&rate(shop, life)).await.unwrap();
        }
        for shop in 0..SHOPS {
            assert_eq!(owners(&cluster, shop).await.len(), 1, "life {life}");
        }
        let by_stars = Scan::forward(Review::BY_STARS.all(), usize::MAX);
        let found = nodes[1].rows_by(STRICT, Review::TABLE, by_stars).await.unwrap();
        assert_eq!(found.len() as u32, SHOPS * (life + 1));
        close(nodes).await;

        // The last life is that of a rebuilt cluster.
        if life == 1 {
            let mut registry = Registry::with_builtins();
            registry.register::<super::Pay>().unwrap();
            registry.register::<Rate>().unwrap();
            registry.table(Review::TABLE).unwrap().table(super::ACCOUNTS).unwrap();
            let data = |cluster: &Cluster| [1, 2].map(|node| (node, cluster.folder.join(format!("node-{node}"))));
            let next = begun("groups-late-rebuilt");
            std::fs::remove_dir_all(&next.folder).unwrap();
            let rebuild = Plimsoll::rebuild(data(&cluster).map(|(_, folder)| folder)).registry(registry);
            rebuild.into_nodes(data(&next)).unwrap();
            cluster = next;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_operator_places_only_keys_without_rows() {
    let cluster = begun("groups-late-place");
    let nodes = open(&cluster, [1, 2]).await;
    let client = client(&cluster, 1).await;
    client.submit(&pay(10, 20, 5)).await.unwrap();
    let refusal = async |rules| client.place(rules).await.unwrap_err().to_string();
    let empty = Rule::in_group(ACCOUNTS.range(30..40), 1);
    let used = Rule::in_group(range_of("accounts"), 1);
    assert!(refusal(vec![empty.clone(), used]).await.contains("`accounts`"));
    let nowhere = refusal(vec![Rule::in_group(ACCOUNTS.range(30..40), 3)]).await;
    assert!(nowhere.contains('3'), "{nowhere}");

    // The second time the keys have a row, but nothing is left to change.
    for held in [1, 2] {
        client.place(vec![empty.clone()]).await.unwrap();
        assert_eq!(client.submit(&pay(20, 30, 1)).await.unwrap().output, held);
    }
    close(nodes).await;

    let nodes = open(&cluster, [1, 2]).await;
    let client = super::cluster::client(&cluster, 2).await;
    assert_eq!(client.row(STRICT, ACCOUNTS, 30).await.unwrap(), Some(2));
    let map = client.layout().unwrap().map();
    assert_eq!(
        [30, 40].map(|account| map.owner(&ACCOUNTS.key(account)).number()),
        [1, 2]
    );
    close(nodes).await;
}
