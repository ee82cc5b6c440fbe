//! Typed tables through the public door: the laws and the bytes of keys, ranges, rows in thunks and
//! stages, and reads from outside.

#![allow(clippy::unwrap_used, reason = "a helper of tests fails the test that calls it")]
#![allow(clippy::disallowed_methods, reason = "these tests wait for real time")]

mod actions;
mod added_fields;
mod carrying;
mod catalog;
mod cluster;
mod conversions;
mod dates;
mod declared;
mod derived;
mod dropped_indexes;
mod evolution;
mod expiry;
mod feeds;
mod golden;
mod history;
mod index;
mod index_check;
mod internal;
mod keys;
mod laws;
mod lists;
mod live;
pub(crate) mod look_alikes;
mod model;
mod older_programs;
mod outside;
mod queries;
mod ranges;
mod raw_writes;
mod rebuilds;
mod references;
mod registered;
mod reports;
mod rows;
mod schedule;
mod scoped_jobs;
mod staged;
mod totals;
mod waiting;

use std::cell::Cell;
use std::time::{Duration, Instant};

use plimsoll::prelude::*;
use plimsoll::table::Indexing;
use serde::de::DeserializeOwned;

const STRICT: ReadMode = ReadMode::Strict;
const HOUR: Duration = Duration::from_secs(3_600);

thread_local! {
    /// How many groups the databases of the present test have.
    static GROUPS: Cell<u32> = const { Cell::new(1) };
}

/// Runs these tests of a module again with three groups.
macro_rules! also_with_groups {
    ($($test:ident),* $(,)?) => {
        mod with_groups {$(
            #[test]
            fn $test() {
                super::super::GROUPS.set(3);
                super::$test();
            }
        )*}
    };
}
use also_with_groups;

/// A builder whose calls outlast a loaded machine.
fn builder() -> plimsoll::runtime::Builder {
    crate::shape::builder()
        .groups(GROUPS.get())
        .deadline(Duration::from_secs(60))
}

/// Waits until something that the database does by itself has happened.
async fn until(what: &str, mut has_happened: impl AsyncFnMut() -> bool) {
    let began = Instant::now();
    while !has_happened().await {
        assert!(
            began.elapsed() < Duration::from_secs(120),
            "it never happens that {what}"
        );
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

async fn all<K: TableKey, V: DeserializeOwned, I: Indexing<K, V>>(
    database: &Plimsoll,
    table: Table<K, V, I>,
) -> Vec<(K, V)> {
    database
        .rows(STRICT, table, Scan::forward(table.all(), usize::MAX))
        .await
        .unwrap()
}

async fn now(database: &Plimsoll) -> plimsoll::time::Hlc {
    database.snapshot(STRICT).await.unwrap().at()
}
