//! The check of indexes beside a change of the catalog.

use std::pin::pin;

use futures_util::FutureExt;
use plimsoll::prelude::*;
use plimsoll::table::{Definition, IndexedTable};
use plimsoll_core::table::catalog::keys_of;
use plimsoll_core::thunk::administer::Administer;
use serde::{Deserialize, Serialize};

use super::builder;

const ROWS: u64 = 40;

/// Its entries follow from a rule in the catalog.
#[derive(Serialize, Deserialize, Row)]
#[row(table = "people", key = id)]
struct Person {
    id: u64,
    #[row(index)]
    city: String,
    /// So long that a read of all rows lets other tasks run.
    notes: String,
}

const BY_CITY: Table<(String, u64), ()> = Table::new("people.by-city");
/// Its rows list their entries.
const LISTING: IndexedTable<u64, Person> = Table::new("people")
    .indexed(|id, person: &Person, entries| entries.add(BY_CITY, (&person.city, id)))
    .declaring(&[BY_CITY.index(1)]);

#[thunk]
fn fill(tx: &mut Evaluation<'_>, is_listing: bool) -> Result<(), Abort> {
    (0..ROWS).try_for_each(|id| {
        let (city, notes) = (format!("city {}", id % 3), "x".repeat(10_000));
        match is_listing {
            true => LISTING.put(tx, id, &Person { id, city, notes }),
            false => Person { id, city, notes }.save(tx),
        }
    })
}

/// The call that loads the filled table, with its entries and its rows of the catalog.
async fn loading(table: impl Into<Definition>, is_listing: bool) -> Administer {
    let database = builder().thunk::<Fill>().table(table).open().await.unwrap();
    database.submit(&fill(is_listing)).await.unwrap();
    let mut all = Vec::new();
    for range in database.table_ready("people").await.unwrap().ranges("people") {
        let found = database.scan(range, 1_000).await.unwrap();
        all.extend(found.into_iter().map(|(key, value)| (key, Some(value))));
    }
    for key in keys_of("people") {
        all.push((key.clone(), database.get(key).await.unwrap()));
    }
    database.shutdown().await;
    Administer::Load(all)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_check_finds_no_fault_in_rows_that_a_deploy_rewrites_meanwhile() {
    let (before, after) = (loading(LISTING, true).await, loading(Person::TABLE, false).await);
    let database = builder().open().await.unwrap();
    // The change comes each time a little later in the check.
    for steps in 0..6 {
        database.submit(&before).await.unwrap();
        let mut checking = pin!(database.check_indexes("people").fuse());
        let mut ended = None;
        for _ in 0..steps {
            ended = ended.or(checking.as_mut().now_or_never());
            database.get("any key").await.unwrap();
        }
        database.submit(&after).await.unwrap();
        let check = match ended {
            Some(check) => check.unwrap(),
            None => checking.await.unwrap(),
        };
        assert_eq!(
            (check.rows, check.entries, check.examples),
            (ROWS, ROWS, vec![]),
            "{steps}"
        );
    }
    database.shutdown().await;
}
