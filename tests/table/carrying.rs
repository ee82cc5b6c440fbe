//! What a write keeps of a row that a later program has written, and what is never taken for a row.

use std::collections::{BTreeMap, BTreeSet};

use plimsoll::limits::VALUE_BYTES_MAX;
use plimsoll::prelude::*;
use plimsoll::time::{Hlc, Timestamp};
use plimsoll::transaction::{Outcome, ThunkId, Versioned};
use plimsoll_core::codec::encode_value;
use plimsoll_core::thunk::{Direction, Get, Keys, Portion, Put, Registry, Submitted, View};
use plimsoll_engine::client::admit_submitted;
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};

use super::{STRICT, builder};
use crate::stepped::{Stepped, stamp_as_of};

const LIKE_EXPIRED: &[u8] = b"a file\x01\0\x01\0\0\0\0\0\0\0\x0a\xffrow:v1\xff";

macro_rules! release {
    ($name:ident { $($field:tt)* } { $($variant:tt)* }) => {
        mod $name {
            use super::*;

            pub(super) const ORDERS: Table<(), Order> = Table::new("orders");

            #[derive(Serialize, Deserialize)]
            pub(super) struct Order {
                lines: Vec<Line>,
                gifts: BTreeMap<String, Line>,
                pay: Pay,
                flags: BTreeSet<Flag>,
            }

            #[derive(Serialize, Deserialize)]
            struct Line { #[serde(alias = "amount")] count: u8, $($field)* }

            #[derive(Serialize, Deserialize)]
            #[serde(tag = "by")]
            enum Pay { Card { count: u8, $($field)* }, Cash { count: u8, $($field)* } }

            #[derive(PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
            enum Flag { Old, $($variant)* #[serde(other)] Unknown }
        }
    };
}

release!(earlier {} {});
release!(later { note: Option<u8> } { One, Two, });

fn edited(mut row: Json, pointer: &str, part: Json) -> Json {
    *row.pointer_mut(pointer).unwrap() = part;
    row
}

#[thunk]
fn edit(tx: &mut Evaluation<'_>, pointer: &str, part: &str) -> Result<(), Abort> {
    let row = edited(json!(earlier::ORDERS.get(tx, ())?), pointer, part.parse().unwrap());
    earlier::ORDERS.put(tx, (), &serde_json::from_value(row).unwrap())
}

#[tokio::test(flavor = "multi_thread")]
async fn unknown_parts_stay_where_they_have_a_place_and_refuse_the_write_otherwise() {
    let database = builder().thunk::<Edit>().table(earlier::ORDERS).open().await.unwrap();
    let (line, pay) = (
        json!({ "count": 1, "note": 7 }),
        json!({ "by": "Card", "count": 1, "note": 7 }),
    );
    let first = json!({ "lines": [line], "gifts": { "a": line }, "pay": pay, "flags": ["One", "Two"] });
    let (new, cash) = (
        json!({ "count": 2, "note": null }),
        json!({ "by": "Cash", "count": 1, "note": null }),
    );
    for (pointer, part, is_written) in [
        ("/gifts/a/count", json!(2), true),
        ("/gifts", json!({ "b": new }), true),
        ("/pay/count", json!(2), true),
        ("/pay", cash, true),
        ("/lines", json!([line, new]), true),
        ("/lines", json!([new, line]), false),
        ("/flags", json!(["Old", "Unknown"]), false),
    ] {
        database
            .submit(
                &later::ORDERS
                    .putting((), &serde_json::from_value(first.clone()).unwrap())
                    .unwrap(),
            )
            .await
            .unwrap();
        let written = database.submit(&edit(pointer, part.to_string())).await;
        assert_eq!(written.is_ok(), is_written, "{pointer}: {written:?}");
        let wanted = if is_written {
            edited(first.clone(), pointer, part)
        } else {
            first.clone()
        };
        assert_eq!(json!(database.row(STRICT, later::ORDERS, ()).await.unwrap()), wanted);
    }
    let blind = database.staged(async |stage| {
        let row = stage.row(earlier::ORDERS, ()).await?.unwrap();
        Ok(earlier::ORDERS.putting((), &row).unwrap())
    });
    assert!(
        blind
            .await
            .unwrap_err()
            .to_string()
            .contains("fields that its type lacks")
    );
    database.shutdown().await;
}

#[test]
fn a_skipped_field_is_not_taken_for_a_missing_one() {
    #[derive(Serialize, Deserialize)]
    struct Old {}
    #[derive(Serialize, Deserialize)]
    struct New {
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        roles: Vec<String>,
    }
    impl From<Old> for New {
        fn from(_: Old) -> Self {
            Self {
                roles: vec!["admin".into()],
            }
        }
    }
    const TABLE: Table<(), New> = Table::new("t").evolved_from::<Old>();
    let roles = |row| TABLE.decode_value(&TABLE.key(()), &row).unwrap().roles.len();
    assert_eq!(roles(TABLE.encode_value(&New { roles: Vec::new() }).unwrap()), 0);
    assert_eq!(roles(Table::<(), Old>::new("t").encode_value(&Old {}).unwrap()), 1);

    // At level 4 a row cannot say that it needs no conversion, so only the skipped name shows it.
    #[thunk]
    fn save_without_roles(tx: &mut Evaluation<'_>) -> Result<(), Abort> {
        TABLE.put(tx, (), &New { roles: Vec::new() })?;
        assert_eq!(TABLE.get(tx, ())?.map(|row| row.roles), Some(Vec::new()));
        Ok(())
    }
    Stepped::at(4).call(&save_without_roles()).unwrap();
}

#[test]
fn neither_a_row_without_room_for_names_nor_a_large_number_is_misread() {
    #[derive(Serialize, Deserialize)]
    struct Old {
        low: u8,
        high: u8,
        rest: Value,
    }
    #[derive(Serialize, Deserialize)]
    struct New {
        high: u8,
        low: u8,
        rest: Value,
    }
    let (old, rest) = (Table::<(), Old>::new("t"), Value::new(vec![0; VALUE_BYTES_MAX - 24]));
    let (key, row) = old.entry((), &Old { low: 1, high: 2, rest }).unwrap();
    assert_eq!(old.decode_value(&key, &row).unwrap().low, 1);
    assert!(Table::<(), New>::new("t").decode_value(&key, &row).is_err());
    let as_float = |number: u64| {
        Table::<(), f64>::new("t").decode_value(&key, &Table::<(), u64>::new("t").encode_value(&number).unwrap())
    };
    assert!(as_float(1 << 53).is_ok() && as_float((1 << 53) + 1).is_err());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_raw_value_that_ends_like_an_expired_row_stays() {
    let database = builder().open().await.unwrap();
    let entries = vec![("files/1".into(), Value::new(LIKE_EXPIRED))];
    database
        .submit(&Put {
            entries: entries.clone(),
        })
        .await
        .unwrap();
    assert_eq!(
        database.scan(KeyRange::prefix("files".into()), 9).await.unwrap(),
        entries
    );
    database.shutdown().await;
}

#[test]
fn a_record_of_level_3_still_takes_such_a_value_for_expired() {
    struct File;
    impl View for File {
        fn get(&self, _: &Key) -> Option<Versioned> {
            Some(Versioned {
                timestamp: Timestamp::last_at(Hlc::ZERO),
                value: Value::new(LIKE_EXPIRED),
            })
        }
        fn scan(&self, _: &KeyRange, _: Portion, _: Direction) -> Vec<(Key, Versioned)> {
            Vec::new()
        }
    }
    let registry = Registry::with_builtins();
    let get = encode_value(&Get {
        keys: vec!["files/1".into()],
    })
    .unwrap();
    let call = Submitted::new(ThunkId::of::<Get>(), get, Keys::Declared);
    let mut record = admit_submitted(&registry, Plimsoll::new_id(), call).unwrap();
    for (number, seen) in [(3, None), (4, Some(Value::new(LIKE_EXPIRED)))] {
        stamp_as_of(number, &mut record);
        let effects = registry
            .evaluate(&record, Timestamp::last_at(Hlc::from_bits(9)), &File)
            .unwrap();
        assert_eq!(effects.outcome, Outcome::Committed(encode_value(&vec![seen]).unwrap()));
    }
}
