//! Thunks without declared keys that scan a little of a large table.

use std::collections::VecDeque;

use futures_util::future::join_all;
use plimsoll::prelude::*;

use crate::loopback::PATIENCE;

pub(super) const QUEUE: Table<u64, String> = Table::new("queue");

/// Each of two groups gets more of these rows than it may contribute to one transaction.
const ROWS: u64 = 500;

#[thunk]
pub(super) fn fill(tx: &mut Evaluation<'_>, from: u64) -> Result<(), Abort> {
    (from..from + 100).try_for_each(|number| QUEUE.put(tx, number, &"x".repeat(20_000)))
}

#[thunk]
pub(super) fn pop(tx: &mut Evaluation<'_>, count: usize, is_backward: bool) -> Result<Vec<u64>, Abort> {
    let direction = if is_backward {
        Direction::Backward
    } else {
        Direction::Forward
    };
    let mut popped = Vec::new();
    for _ in 0..count {
        for (number, _) in QUEUE.scan(tx, &QUEUE.all(), 1, direction)? {
            QUEUE.delete(tx, number)?;
            popped.push(number);
        }
    }
    Ok(popped)
}

pub(super) type Thunks = (Fill, Pop);

/// Pops from both ends of a large queue, first alone and then beside others.
pub(super) async fn pop_from_a_large_queue(database: &Plimsoll) {
    for from in (0..ROWS).step_by(100) {
        database.submit(&fill(from)).await.unwrap();
    }
    let mut model = VecDeque::from_iter(0..ROWS);
    for (count, is_backward) in [(1, false), (1, true), (20, false), (20, true)] {
        let expected = (0..count).flat_map(|_| {
            if is_backward {
                model.pop_back()
            } else {
                model.pop_front()
            }
        });
        assert_eq!(
            Vec::from_iter(expected),
            database.submit(&pop(count, is_backward)).await.unwrap().output
        );
    }
    let mut ends = join_all((0..3).map(async |_| database.submit(&pop(6, false)).await.unwrap())).await;
    ends.sort_by_key(|ended| ended.timestamp);
    assert_eq!(
        Vec::from_iter(ends.into_iter().flat_map(|ended| ended.output)),
        Vec::from_iter(model.drain(..18))
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_scan_with_a_limit_needs_only_the_rows_that_it_passes() {
    let database = Plimsoll::builder()
        .in_memory()
        .groups(2)
        .deadline(PATIENCE)
        .thunks::<Thunks>()
        .table(QUEUE)
        .table(super::ACCOUNTS)
        .open()
        .await
        .unwrap();
    pop_from_a_large_queue(&database).await;
    database.shutdown().await;
}
