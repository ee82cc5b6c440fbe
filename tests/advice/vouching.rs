//! Vouching for code, where the log has the transactions of several definitions of a table.

use std::fs;

use plimsoll::prelude::*;
use plimsoll::table::Definition;
use plimsoll_store::disk::FolderDisk;

use crate::deploys::ledger::{files, soon};
use crate::table::look_alikes::{Euros, WideEuros, table};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "it waits for two deadlines"]
async fn versions_that_are_vouched_for_in_the_order_of_their_deploys_rebuild_all_rows() {
    let directory = tempfile::tempdir().unwrap();
    let replica = directory.path().join("replica-1");
    let open = async |table: Definition| {
        let builder = crate::shape::builder().folder(directory.path()).table(table);
        builder.open().await.map_err(|error| error.to_string())
    };
    let (first, second) = (table::<Euros>(), table::<WideEuros>());
    let database = open(first.into()).await.unwrap();
    database
        .submit(&first.putting(1, &Euros { field: 3 }).unwrap())
        .await
        .unwrap();
    database.shutdown().await;
    let database = open(second.into()).await.unwrap();
    database.table_ready("t").await.unwrap();
    database
        .submit(&second.putting(2, &WideEuros { field: 4 }).unwrap())
        .await
        .unwrap();
    database.shutdown().await;
    for path in files(&replica).into_keys() {
        if path.extension().is_some_and(|extension| extension == "run") {
            let mut bytes = fs::read(&path).unwrap();
            *bytes.last_mut().unwrap() ^= 64;
            fs::write(path, bytes).unwrap();
        }
    }

    let vouched = async |table: Definition| {
        // After a failed open, the replica closes its files in the background.
        soon(async || FolderDisk::open(&replica).ok()).await;
        Plimsoll::repair_trusting_code(&replica).unwrap();
        open(table).await
    };
    let too_early = vouched(second.into()).await.err().unwrap();
    assert!(
        too_early.contains("blocked by a transaction of thunk plimsoll.tables.t"),
        "{too_early}"
    );
    // It stops at the second definition. With groups it may open all the same.
    if let Ok(database) = vouched(first.into()).await {
        database.shutdown().await;
    }
    let database = vouched(second.into()).await.unwrap();
    for (id, field) in [(1, 3), (2, 4)] {
        assert_eq!(
            database.row(ReadMode::Strict, second, id).await.unwrap(),
            Some(WideEuros { field })
        );
    }
    database.shutdown().await;
}
