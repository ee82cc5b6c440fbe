//! `DeleteRange`, as a transaction among others.

use plimsoll::prelude::*;
use plimsoll::role::Client;
use plimsoll::thunk::{DeleteRange, Put};

use super::{count, fill, key};
use crate::loopback::PATIENCE;

fn deleting(prefix: &str) -> DeleteRange {
    DeleteRange {
        range: KeyRange::prefix(prefix.into()),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_range_beyond_the_cost_of_a_transaction_is_deleted_at_once_and_for_good() {
    let folder = tempfile::tempdir().unwrap();
    let open = async || {
        crate::shape::builder()
            .replicas(3)
            .folder(folder.path().join("db"))
            .deadline(PATIENCE)
            .open()
            .await
            .unwrap()
    };
    let database = open().await;
    fill(&database, "old/", 2_000, 10_000).await;
    fill(&database, "other/", 10, 10).await;
    database.shutdown().await;

    let database = open().await;
    let before = database.snapshot(ReadMode::Strict).await.unwrap();
    let mut watch = database.watch(KeyRange::from(Key::default()));
    watch.begin().await.unwrap();
    let id = database.submit(&deleting("old/")).await.unwrap().id;
    let mut deleted = Vec::new();
    while deleted.len() < 2_000 {
        deleted.extend(
            watch
                .next()
                .await
                .unwrap()
                .changes
                .into_iter()
                .map(|change| (change.key, change.value)),
        );
    }
    assert!(
        deleted
            .into_iter()
            .eq((0..2_000).map(|number| (key("old/", number), None)))
    );
    assert!(before.get(key("old/", 7)).await.unwrap().is_some());
    fill(&database, "old/", 3, 10).await;
    database.submit_as(id, &deleting("old/")).await.unwrap();
    assert_eq!(
        (count(&database, "old/").await, count(&database, "other/").await),
        (3, 10)
    );
    drop((before, watch, database));

    let database = open().await;
    assert_eq!(
        (count(&database, "old/").await, count(&database, "other/").await),
        (3, 10)
    );
    database.submit(&deleting("")).await.unwrap();
    assert_eq!(count(&database, "").await, 0);
    database
        .submit(&Put {
            entries: vec![("a".into(), "1".into())],
        })
        .await
        .unwrap();
    database.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_deletes_only_within_its_scope_and_groups_refuse() {
    let database = crate::shape::builder().open().await.unwrap();
    fill(&database, "orders/", 5, 1).await;
    fill(&database, "people/", 5, 1).await;
    let mut shop: Client = "shop".parse().unwrap();
    shop.scope.keys.push("orders/".into());
    let shop = database.limited_to(shop);
    for prefix in ["", "o", "people/"] {
        assert!(shop.submit(&deleting(prefix)).await.is_err(), "{prefix}");
    }
    shop.submit(&deleting("orders/")).await.unwrap();
    assert_eq!(count(&database, "").await, 5);

    let grouped = crate::shape::builder().groups(2).open().await.unwrap();
    let keys = (0..20).flat_map(|number| [format!("orders/{number}"), format!("people/{number}")]);
    let entries = keys.map(|key| (key.as_str().into(), "x".into())).collect();
    grouped.submit(&plimsoll::thunk::Put { entries }).await.unwrap();
    grouped.submit(&deleting("orders/")).await.unwrap();
    assert_eq!([count(&grouped, "").await, count(&grouped, "people/").await], [20, 20]);
}
