//! Raw values and typed errors are read by their names, whatever a later build has moved.

use plimsoll::transaction::Abort;
use plimsoll::{decode_value, encode_value};
use serde::{Deserialize, Serialize};
use serde_json::json;

mod before {
    use super::*;

    #[derive(Serialize, Deserialize)]
    pub(super) struct Limits {
        pub(super) daily: u64,
        pub(super) monthly: u64,
    }

    #[derive(Debug, PartialEq, Serialize, Deserialize, thiserror::Error)]
    #[error("no payment")]
    pub(super) enum PayError {
        Closed,
        Short { held: u64, needed: u64 },
        Other(serde_json::Value),
    }
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Limits {
    monthly: u64,
    daily: u64,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
enum PayError {
    Short { needed: u64, held: u64 },
    Frozen,
    Closed,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
enum Unrelated {
    Closed,
}

#[test]
fn a_raw_value_keeps_its_meaning_when_fields_and_variants_move() {
    let (daily, monthly) = (100, 3_000);
    let stored = encode_value(&vec![Some(before::Limits { daily, monthly })]).unwrap();
    assert_eq!(decode_value(&stored), Ok(vec![Some(Limits { monthly, daily })]));
    let stored = encode_value(&before::Limits { daily, monthly }).unwrap();
    assert_eq!(decode_value(&stored), Ok((daily, monthly)));
    let stored = encode_value(&before::PayError::Closed).unwrap();
    assert_eq!(decode_value(&stored), Ok(PayError::Closed));
    let document = json!({ "price": 2.5 });
    assert_eq!(decode_value(&encode_value(&document).unwrap()), Ok(document));
}

#[test]
fn a_value_without_names_has_the_bytes_of_earlier_releases() {
    let (daily, monthly) = (100, 3_000);
    let earlier = plimsoll_core::codec::encode_value(&before::Limits { daily, monthly });
    assert_eq!(encode_value(&(daily, monthly)), earlier);
}

#[test]
fn a_reason_keeps_its_meaning_when_fields_and_variants_move() {
    let (held, needed) = (1, 5);
    let short = Abort::because(&before::PayError::Short { held, needed });
    assert_eq!(short.reason(), Some(PayError::Short { needed, held }));
    let closed = Abort::because(&before::PayError::Closed);
    assert_eq!(closed.reason(), Some(PayError::Closed));
    assert_eq!(closed.reason::<Unrelated>(), None);
}

#[test]
fn a_reason_holds_what_a_row_can_and_says_so_if_it_is_lost() {
    let reason = before::PayError::Other(json!({ "amount": "12.50" }));
    assert_eq!(Abort::because(&reason).reason(), Some(reason));
    let lost = Abort::because(&before::PayError::Other(json!("x".repeat(9_000))));
    assert!(lost.to_string().contains("PayError cannot be returned"), "{lost}");
}
