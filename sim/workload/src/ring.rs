//! A ring that is turned piece by piece, with three reads, each of which depends on the one before,
//! and three writes.
//!
//! This follows FoundationDB's test `cycle`. Each of n places names the next one. A transaction
//! follows the ring three times from some place. It takes one place out and puts it in again one
//! step further on. If the transaction was evaluated on what it had read, the ring stays one ring
//! through all places. A place stores the distance between the place that it names now and the one
//! that it named at first. So a place that was never written is 0.
//!
//! Such a transaction is staged. This module has its stages, and the clients run them.

use plimsoll::Stage;
use plimsoll::transaction::Abort;

use crate::history::MicroOperation;
use crate::{SetCounters, stored};

/// The result of the stages of one transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Turn {
    /// Its steps with what was read, as in the history.
    pub steps: Vec<MicroOperation>,
    /// The thunk that ends the stages.
    pub thunk: SetCounters,
}

/// The stages of one transaction: if the ring goes from `first` = a to b, c and d, it goes a, c, b,
/// d afterwards. `places` is the number of places in the ring. It must be at least 3, and `first`
/// must be below it.
///
/// # Errors
///
/// The stored value of a place is not a counter.
pub async fn turn(stage: &Stage, first: u64, places: u64) -> Result<Turn, Abort> {
    let a = first;
    let (at_a, b) = follow(stage, a, places).await?;
    let (at_b, c) = follow(stage, b, places).await?;
    let (at_c, d) = follow(stage, c, places).await?;
    let seen = [(a, at_a), (b, at_b), (c, at_c)];
    let named = [(a, c), (b, d), (c, b)];
    let read = |(key, value): (u64, i64)| MicroOperation::ReadCounter {
        key,
        value: Some(value),
    };
    let written = named.map(|(place, next)| (place, next as i64 - (place as i64 + 1) % places as i64));
    let add = |((key, value), (_, before)): ((u64, i64), (u64, i64))| MicroOperation::Add {
        key,
        amount: value - before,
    };
    let steps = seen.into_iter().map(read).chain(written.into_iter().zip(seen).map(add));
    Ok(Turn {
        steps: steps.collect(),
        thunk: SetCounters {
            counters: written.to_vec(),
        },
    })
}

/// Returns the stored value of a place, and the place that it names.
async fn follow(stage: &Stage, place: u64, places: u64) -> Result<(i64, u64), Abort> {
    let found = stage.get(stored::counter_key(place)).await;
    let stored = found.as_ref().map_or(Ok(0), stored::decode_counter)?;
    Ok((stored, next_place(place, places, stored)))
}

/// The place that `place` names with this stored value.
pub(crate) fn next_place(place: u64, places: u64, stored: i64) -> u64 {
    (place as i64 + 1 + stored).rem_euclid(places as i64) as u64
}
