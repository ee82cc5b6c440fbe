//! No client can foresee what a thunk draws, and all replicas draw the same.

use std::collections::BTreeSet;

use plimsoll::prelude::*;
use plimsoll_core::record::Seed;

use crate::shape::builder;

#[thunk]
fn token(tx: &mut Evaluation<'_>, draws: bool) -> Result<Option<(u128, u64)>, Abort> {
    let drawn = draws.then(|| (tx.uuid().as_u128(), tx.rng().random::<u64>()));
    tx.put_as(&"token".into(), &drawn)?;
    Ok(drawn)
}

#[query]
fn lucky(db: &mut Evaluation<'_>) -> Result<u128, Abort> {
    Ok(db.uuid().as_u128())
}

async fn open() -> Plimsoll {
    let database = builder().replicas(3).thunk::<Token>().query::<Lucky>();
    database.open().await.expect("it opens")
}

#[tokio::test(flavor = "multi_thread")]
async fn one_id_draws_other_numbers_in_a_dry_run_and_in_another_database_but_not_in_a_retry() {
    let (shop, own) = (open().await, open().await);
    let id = shop.next_id();
    let tried = shop.dry_run(&token(true)).await.expect("it runs");
    let foreseen = own.submit_as(id, &token(true)).await.expect("it commits").output;
    let drawn = shop.submit_as(id, &token(true)).await.expect("it commits").output;
    let ((uuid, number), (other_uuid, other_number)) = drawn.zip(foreseen).expect("both have drawn");
    assert!(uuid != other_uuid && number != other_number);
    assert_ne!(tried.outcome, Ok(drawn));
    assert_eq!(
        shop.submit_as(id, &token(true)).await.expect("it is known").output,
        drawn
    );
    assert_ne!(shop.query(&lucky()).await, shop.query(&lucky()).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_thunk_that_draws_only_after_many_calls_gets_its_seed_then() {
    let database = open().await;
    for _ in 0..400 {
        database.submit(&token(false)).await.expect("it commits");
    }
    let mut drawn = BTreeSet::new();
    for _ in 0..10 {
        drawn.insert(database.submit(&token(true)).await.expect("it commits").output);
    }
    assert_eq!(drawn.len(), 10);
}

/// Logged records hold seeds, so this is part of the format. It is the first test vector of SipHash.
#[test]
fn a_seed_derives_what_it_always_has() {
    let seed = Seed(std::array::from_fn(|place| place as u8));
    assert_eq!(
        u128::from_be_bytes(seed.derive([])),
        0xa381_7f04_ba25_a8e6_6df6_7214_c755_0293
    );
}
