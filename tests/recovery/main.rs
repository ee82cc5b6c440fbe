//! The ways out of failures, as a program meets them.

#![allow(clippy::unwrap_used, reason = "a helper of tests fails the test that calls it")]

#[cfg(target_os = "linux")]
mod cold;
mod damage;
mod healing;
mod health;
mod log;
mod majority;
mod memory;
mod ranges;
mod slices;
mod stray;

use futures_util::future::join_all;
use plimsoll::key::{Key, KeyRange, Value};
use plimsoll::runtime::SubmitError;
use plimsoll::thunk::Put;
use plimsoll::{Plimsoll, Refusal};

use crate::deploys::ledger::soon;
use crate::loopback::{Cluster, PATIENCE};

fn key(prefix: &str, number: usize) -> Key {
    Key::new(format!("{prefix}{number:06}"))
}

/// Writes so many rows of so many bytes.
async fn fill(database: &Plimsoll, prefix: &str, count: usize, bytes: usize) {
    let rows: Vec<_> = (0..count)
        .map(|number| (key(prefix, number), Value::new(vec![7; bytes])))
        .collect();
    for entries in rows.chunks(500_000 / (bytes + 100)).map(<[_]>::to_vec) {
        let put = Put { entries };
        // On a busy machine a flush may take longer than a replica lets transactions wait.
        let attempt = async || match database.submit(&put).await {
            Err(SubmitError::Refused(Refusal::Overloaded { .. })) => None,
            submitted => Some(submitted.unwrap()),
        };
        soon(attempt).await;
    }
}

async fn count(database: &Plimsoll, prefix: &str) -> usize {
    database
        .scan(KeyRange::prefix(prefix.into()), usize::MAX)
        .await
        .unwrap()
        .len()
}

async fn node(cluster: &Cluster, number: u32) -> Plimsoll {
    let builder = cluster.node(number, cluster.credentials(Some(number)));
    builder.memory(1 << 30).deadline(PATIENCE).open().await.unwrap()
}

async fn three(cluster: &Cluster) -> Vec<Plimsoll> {
    join_all([1, 2, 3].map(|number| node(cluster, number))).await
}
