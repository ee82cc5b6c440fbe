//! A replica within a small budget. `benches/memory.py` measures the resident memory of real nodes.

use futures_util::future::join_all;
use plimsoll::limits::MEMORY_BYTES_MIN;
use plimsoll::prelude::*;
use plimsoll::runtime::OpenError;
use plimsoll::thunk::Put;

use super::{count, key};
use crate::loopback::PATIENCE;

#[tokio::test(flavor = "multi_thread")]
async fn writers_of_more_than_the_budget_wait_for_flushes_and_the_records_stay_within_their_share() {
    write_beyond_the_budget(1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn groups_share_one_budget_for_their_records() {
    write_beyond_the_budget(3).await;
}

async fn write_beyond_the_budget(groups: u32) {
    let folder = tempfile::tempdir().unwrap();
    let builder = crate::shape::builder()
        .folder(folder.path().join("db"))
        .deadline(PATIENCE);
    let database = builder.groups(groups).memory(MEMORY_BYTES_MIN).open().await.unwrap();
    let write = async |writer: usize| {
        for _ in 0..3 {
            let put = Put {
                entries: vec![(key("row/", writer), Value::new(vec![7; 1_000_000]))],
            };
            while let Err(error) = database.submit(&put).await {
                assert!(
                    matches!(error, SubmitError::Refused(plimsoll::Refusal::Overloaded { .. })),
                    "{error}"
                );
            }
            let kept = database.replicas().await[0].records_bytes_kept;
            assert!(kept < MEMORY_BYTES_MIN as u64 / 5, "{kept} bytes of records");
        }
    };
    join_all((0..50).map(write)).await;
    assert_eq!(count(&database, "row/").await, 50);
    database.shutdown().await;
}

#[tokio::test]
async fn a_budget_that_is_too_small_for_its_replicas_is_refused() {
    let refused = crate::shape::builder()
        .replicas(3)
        .memory(256 << 20)
        .open()
        .await
        .unwrap_err();
    assert!(
        matches!(refused, OpenError::Memory { .. }) && refused.to_string().ends_with("384 MiB"),
        "{refused}"
    );
}
