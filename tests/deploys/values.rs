//! Ordinary Rust values have the same bytes on every replica.

#![expect(clippy::disallowed_types, reason = "users' rows have them")]

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use plimsoll::prelude::*;
use plimsoll::{decode_value, encode_value};
use proptest::prelude::{any, prop_assert_eq, proptest};
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
struct Profile {
    scores: HashMap<String, HashSet<u32>>,
    friends: Vec<HashSet<String>>,
}

const PROFILES: Table<u64, Profile> = Table::new("profiles");

#[thunk]
fn merge(tx: &mut Evaluation<'_>, more: HashMap<String, HashSet<u32>>) -> Result<Profile, Abort> {
    let mut profile = PROFILES.get(tx, 0)?.unwrap_or_default();
    profile.friends.push(more.keys().cloned().collect());
    profile.scores.extend(more);
    PROFILES.put(tx, 0, &profile).map(|()| profile)
}

#[tokio::test(flavor = "multi_thread")]
async fn hash_maps_and_sets_are_the_same_in_rows_arguments_and_outputs() {
    let db = crate::shape::builder()
        .replicas(3)
        .thunk::<Merge>()
        .table(PROFILES)
        .evaluate_twice()
        .open()
        .await
        .unwrap();
    let more = || {
        (0..20)
            .map(|key| (key.to_string(), (0..key).collect()))
            .collect::<HashMap<_, _>>()
    };
    let first = db.submit(&merge(more())).await.unwrap();
    assert_eq!(
        db.submit_as(first.id, &merge(more())).await.unwrap(),
        first,
        "the arguments are the same"
    );
    let second = db.submit(&merge(more())).await.unwrap().output;
    assert_eq!((&second.scores, second.friends.len()), (&more(), 2));
    assert_eq!(db.row(ReadMode::Strict, PROFILES, 0).await.unwrap(), Some(second));
    db.shutdown().await;
}

proptest! {
    #[test]
    fn equal_maps_have_equal_bytes_and_ordered_ones_keep_their_order(entries in any::<Vec<(i16, BTreeSet<u16>)>>()) {
        let ordered = BTreeMap::from_iter(entries);
        let hashed = || ordered.iter().map(|(key, set)| (*key, set.iter().copied().collect())).collect::<HashMap<_, HashSet<u16>>>();
        let encoded = encode_value(&hashed()).unwrap();
        prop_assert_eq!(&encoded, &encode_value(&hashed()).unwrap());
        prop_assert_eq!(decode_value::<HashMap<i16, HashSet<u16>>>(&encoded).unwrap(), hashed());
        // The last two bytes are the shape.
        let content = |value: Value| value.as_bytes().split_last_chunk::<2>().map(|(content, _)| content.to_vec());
        prop_assert_eq!(content(encode_value(&ordered).unwrap()), content(encode_value(&Vec::from_iter(ordered.clone())).unwrap()));
    }
}

#[test]
fn there_is_one_nan_and_two_zeros() {
    let wide = [0x7ff8 << 48, 0xfff8 << 48, 0x7ff0 << 48 | 1].map(|bits| encode_value(&f64::from_bits(bits)).unwrap());
    let narrow = [0x7fc0_0000, 0xffc0_0000, 0x7f80_0001].map(|bits| encode_value(&f32::from_bits(bits)).unwrap());
    assert!(wide.iter().all(|one| *one == wide[0]) && narrow.iter().all(|one| *one == narrow[0]));
    assert_eq!(decode_value::<f64>(&wide[1]).unwrap().to_bits(), 0x7ff8 << 48);
    assert_ne!(encode_value(&0.0).unwrap(), encode_value(&-0.0).unwrap());
}

/// Logged records are evaluated again by later releases, so these results must never change.
#[test]
fn the_methods_of_the_random_generator_have_fixed_results() {
    #[thunk(reads(PROFILES.key(0)))]
    fn draw(tx: &mut Evaluation<'_>) -> Result<String, Abort> {
        let (rng, mut cards) = (tx.rng(), [1, 2, 3, 4, 5, 6, 7, 8]);
        cards.shuffle(rng);
        let (chosen, bits, unit) = (
            *cards.choose(rng).expect("there are cards"),
            rng.next_u64(),
            rng.random::<f64>(),
        );
        let ranges = (
            rng.random_range(0..6_u8),
            rng.random_range(-5..=5_000_000_000_i64),
            rng.random_range(0..9_usize),
        );
        Ok(format!(
            "{cards:?} {chosen} {bits} {unit} {ranges:?} {}",
            rng.random_bool(0.5)
        ))
    }

    let mut registry = plimsoll::thunk::Registry::with_builtins();
    registry.register::<Draw>().unwrap();
    let (id, thunk) = (
        TransactionId::from_u128(7),
        plimsoll::transaction::ThunkId::of::<Draw>(),
    );
    let transaction = plimsoll_engine::client::admit(
        &registry,
        id,
        thunk,
        plimsoll_engine::client::arguments(&draw()).unwrap(),
    )
    .unwrap();
    let executor =
        plimsoll_engine::executor::SerialExecutor::new(registry.into(), plimsoll_store::MemoryVersions::default());
    let at = Timestamp::last_at(plimsoll::time::Hlc::ZERO);
    let effects = executor
        .registry()
        .evaluate(&transaction, at, &executor.view(at))
        .unwrap();
    assert_eq!(
        plimsoll_engine::client::output::<Draw>(&effects.outcome)
            .unwrap()
            .unwrap(),
        "[4, 5, 2, 3, 7, 6, 1, 8] 4 7989823303777148251 0.23000831781653341 (5, 3466305178, 7) false"
    );
}
