//! Rows are read by name: which changes of a type need nothing, and which are errors.

#![allow(clippy::disallowed_types, reason = "rows of users have hash maps")]

use std::collections::{BTreeMap, HashMap};
use std::fmt::Debug;

use plimsoll::prelude::*;
use plimsoll_core::codec::{Datum, decode_value, encode_value, without_annex};
use plimsoll_core::table::{KeyType, Number, RowError};
use proptest::prelude::*;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::{STRICT, builder};

fn stored<T: Serialize + DeserializeOwned>(value: &T) -> Value {
    Table::<u64, T>::new("t").encode_value(value).unwrap()
}

fn read<T: DeserializeOwned>(stored: &Value) -> Result<T, String> {
    let table = Table::<u64, T>::new("t");
    table
        .decode_value(&table.key(7), stored)
        .map_err(|error| error.to_string())
}

fn refused<T: DeserializeOwned + Debug>(stored: &Value, told: &str) {
    let error = read::<T>(stored).unwrap_err();
    assert!(
        error.starts_with("t[7] cannot be read") && error.contains(told),
        "{error}"
    );
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
enum Role {
    Guest,
    Banned(String),
    Staff { level: u8 },
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct First {
    cents: u8,
    fee: u32,
    roles: Vec<Role>,
}

fn first() -> Value {
    let roles = vec![
        Role::Guest,
        Role::Guest,
        Role::Banned("x".into()),
        Role::Staff { level: 2 },
    ];
    stored(&First {
        cents: 7,
        fee: 70_000,
        roles,
    })
}

#[test]
fn fields_and_variants_may_be_added_reordered_renamed_and_widened() {
    #[derive(Debug, PartialEq, Deserialize)]
    enum Later {
        Admin,
        Staff {
            level: i64,
        },
        #[serde(alias = "Banned")]
        Blocked(String),
        Guest,
    }
    #[derive(Debug, PartialEq, Deserialize)]
    struct Second {
        roles: Vec<Later>,
        #[serde(default)]
        tax: u32,
        #[serde(rename = "fee")]
        charge: Option<u128>,
        cents: u16,
    }
    let roles = vec![
        Later::Guest,
        Later::Guest,
        Later::Blocked("x".into()),
        Later::Staff { level: 2 },
    ];
    assert_eq!(
        read(&first()),
        Ok(Second {
            roles,
            tax: 0,
            charge: Some(70_000),
            cents: 7
        })
    );
}

#[test]
#[allow(dead_code, reason = "the types are never read")]
fn any_other_change_is_an_error_that_names_the_field() {
    #[derive(Debug, Deserialize)]
    struct Renamed {
        cents: u8,
        tax: Option<u32>,
        roles: Vec<Role>,
    }
    #[derive(Debug, Deserialize)]
    struct Narrow {
        cents: u8,
        fee: u16,
        roles: Vec<Role>,
    }
    #[derive(Debug, Deserialize)]
    struct More {
        cents: u8,
        fee: u32,
        roles: Vec<Role>,
        city: String,
    }
    #[derive(Debug, Deserialize)]
    enum Fewer {
        Guest,
    }
    refused::<Renamed>(&first(), "field `fee`: the type has no such field");
    refused::<Narrow>(&first(), "field `fee`: invalid value");
    refused::<More>(&first(), "missing field `city`");
    refused::<Fewer>(&stored(&Role::Banned(String::new())), "unknown variant `Banned`");
    refused::<(u8, u32, Vec<Role>)>(&first(), "invalid type");
    refused::<First>(&stored(&(7_u8, 1_u32, Vec::<Role>::new())), "no named fields");
    refused::<(u8,)>(&stored(&(1_u8, 1_u8)), "more than the 1 parts");
    refused::<f32>(&stored(&0.1_f64), "lose digits");
    refused::<Number>(&stored(&"12345".to_owned()), "invalid type");
}

#[test]
fn every_earlier_type_is_converted_and_a_default_does_not_hide_a_conversion() {
    #[derive(Serialize, Deserialize)]
    struct One(String);
    #[derive(Serialize, Deserialize)]
    struct Two {
        name: String,
    }
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Three {
        name: String,
        from: Option<u8>,
    }
    impl From<One> for Three {
        fn from(One(name): One) -> Self {
            Self { name, from: Some(1) }
        }
    }
    impl From<Two> for Three {
        fn from(Two { name }: Two) -> Self {
            Self { name, from: Some(2) }
        }
    }
    const TABLE: Table<u64, Three> = Table::new("t").evolved_from::<One>().evolved_from::<Two>();
    let from = |stored: Value| TABLE.decode_value(&TABLE.key(1), &stored).unwrap().from;
    assert_eq!(from(stored(&One("a".into()))), Some(1));
    assert_eq!(from(stored(&Two { name: "a".into() })), Some(2));
    assert_eq!(
        from(stored(&Three {
            name: "a".into(),
            from: None
        })),
        None
    );
    assert_eq!(
        from(encode_value(&Two { name: "a".into() }).unwrap()),
        Some(2),
        "a row without an annex"
    );
}

#[test]
fn types_that_ask_what_comes_next_are_stored_in_one_order() {
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    #[serde(tag = "kind")]
    enum Tagged {
        Paid { cents: u64, by: Role },
    }
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    #[serde(untagged)]
    enum Either {
        Number(i64),
        Text(String),
    }
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Event {
        #[serde(skip_serializing_if = "Option::is_none")]
        note: Option<String>,
        what: Tagged,
        any: serde_json::Value,
        #[serde(flatten)]
        rest: HashMap<String, Either>,
    }
    let either = |number: i64| {
        if number % 2 == 0 {
            Either::Number(-number)
        } else {
            Either::Text("x".repeat(40))
        }
    };
    let event = || Event {
        note: None,
        what: Tagged::Paid {
            cents: 5,
            by: Role::Staff { level: 1 },
        },
        any: json!({ "a": [1, -2, 0.5, null, { "b": true }] }),
        rest: (0..20).map(|number| (format!("k{number}"), either(number))).collect(),
    };
    assert_eq!(read(&stored(&event())), Ok(event()));
    assert_eq!(stored(&event()), stored(&event()));
}

/// These bytes are stored, so they are part of the format.
#[test]
fn a_row_is_its_plain_encoding_and_an_annex() {
    let plain = encode_value(&read::<First>(&first()).unwrap()).unwrap();
    assert_eq!(without_annex(first().as_bytes()), plain.as_bytes());
    let annex =
        b"\x02\x01Q\x03\x09\x04\x06\x13\x14\x0acents\x01\x14\x06fee\x03\x14\x0aroles\x0f\x0e\x0aGuest\x0d\x0e\x31\x0d\
        \x0e\x0cBanned\x09\x0e\x0aStaff\x13\x14\x0alevel\x01\x16\x16\x16\x45\xffrow:v1\xff";
    let run = b"\x02\x01Q\x03\x09\x04\x03\x0f\x01\x15\x02\0\0\0\x16\x0f\xffrow:v1\xff";
    assert!(stored(&vec![7_u8; 3]).as_bytes().ends_with(run));
    assert_eq!(
        Value::new(&first().as_bytes()[plain.as_bytes().len()..]),
        Value::new(annex)
    );
    let shown = json!(decode_value::<Datum>(&first()).unwrap());
    let roles = json!(["Guest", "Guest", { "Banned": "x" }, { "Staff": { "level": 2 } }]);
    assert_eq!(shown, json!({ "cents": 7, "fee": 70_000, "roles": roles }));
    assert!(
        stored(&vec![7_u8; 100_000]).as_bytes().len() < 100_040,
        "a long list adds next to nothing"
    );
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
enum Tree {
    Leaf(Option<Option<()>>, i128, char),
    List(Vec<Tree>),
    Map { entries: BTreeMap<u8, Tree> },
}

fn tree() -> impl Strategy<Value = Tree> {
    let leaf = (any::<Option<Option<()>>>(), any::<i128>(), any::<char>()).prop_map(|(a, b, c)| Tree::Leaf(a, b, c));
    leaf.prop_recursive(4, 60, 6, |inner| {
        prop_oneof![
            proptest::collection::vec(inner.clone(), 0..6).prop_map(Tree::List),
            (inner.clone(), 0..4_usize).prop_map(|(one, count)| Tree::List(vec![one; count])),
            proptest::collection::btree_map(any::<u8>(), inner, 0..4).prop_map(|entries| Tree::Map { entries }),
        ]
    })
}

type Wide = (i16, Option<(u128, String)>, [u8; 2], bool, Vec<u8>, i128);

proptest! {
    #[test]
    fn any_value_comes_back_and_damage_never_panics(value in tree(), place: prop::sample::Index, byte: u8) {
        let (row, plain) = (stored(&value), encode_value(&value).unwrap());
        prop_assert_eq!(without_annex(row.as_bytes()), plain.as_bytes());
        prop_assert!(row.as_bytes().len() > plain.as_bytes().len());
        prop_assert_eq!(read(&row), Ok(value));
        let mut damaged = row.as_bytes().to_vec();
        *place.get_mut(&mut damaged) = byte;
        let damaged = Value::new(damaged);
        let _ = (read::<Tree>(&damaged), decode_value::<Datum>(&damaged));
    }

    #[test]
    fn a_key_goes_through_json_without_its_type(key: Wide) {
        let (mut described, stored) = (Vec::new(), Table::<Wide, ()>::new("t").key(key.borrowed()));
        Wide::describe(&mut described);
        let (_, shown) = KeyType(&described).decode(&stored).unwrap();
        let mut again = b"t\0".to_vec();
        KeyType(&described).encode(&serde_json::from_value(json!(shown)).unwrap(), &mut again).unwrap();
        prop_assert_eq!(Key::new(again), stored);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn another_key_type_is_noticed_also_where_it_finds_no_row() {
    let database = builder().open().await.unwrap();
    database
        .submit(&Table::<u64, bool>::new("t").putting(7, &true).unwrap())
        .await
        .unwrap();
    let (signed, narrow) = (Table::<i64, bool>::new("t"), Table::<u32, bool>::new("t"));
    let scanned = database
        .rows(STRICT, signed, Scan::forward(signed.all(), 9))
        .await
        .unwrap_err();
    assert!(matches!(
        scanned,
        plimsoll::runtime::ReadError::Row(RowError::KeyType { .. })
    ));
    let missed = database.row(STRICT, narrow, 7).await.unwrap_err().to_string();
    assert!(missed.contains("has keys of type u64, not u32"), "{missed}");
    database.shutdown().await;
}

#[test]
fn a_derived_row_names_its_earlier_types() {
    #[derive(Serialize, Deserialize)]
    struct InEuros {
        id: u64,
        euros: u32,
    }
    #[derive(Debug, PartialEq, Serialize, Deserialize, Row)]
    #[row(table = "t", key = id, evolved_from = InEuros)]
    struct Price {
        id: u64,
        #[row(index)]
        cents: u32,
    }
    impl From<InEuros> for Price {
        fn from(InEuros { id, euros }: InEuros) -> Self {
            Self { id, cents: 100 * euros }
        }
    }
    let read = Price::TABLE.decode_value(&Price::TABLE.key(1), &stored(&InEuros { id: 1, euros: 3 }));
    assert_eq!(read, Ok(Price { id: 1, cents: 300 }));
}
