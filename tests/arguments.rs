//! The `Deserialize` that `#[thunk]` writes reads exactly as serde's derived one does, errors
//! included, because logs hold their texts.

#![cfg(feature = "macros")]

use std::fmt::Debug;

use plimsoll::prelude::*;
use plimsoll_core::codec::{decode_value, encode_value};
use proptest::prelude::*;
use serde::de::DeserializeOwned;
use serde::de::value::{Error, MapDeserializer};

#[thunk]
fn book(_tx: &mut Evaluation<'_>, seat: u8, r#type: &str, note: Option<&str>) -> Result<(), Abort> {
    let _ = (seat, r#type, note);
    Ok(())
}

#[thunk]
fn cancel(_tx: &mut Evaluation<'_>, seat: u8) -> Result<(), Abort> {
    let _ = seat;
    Ok(())
}

#[thunk]
fn close(_tx: &mut Evaluation<'_>) -> Result<(), Abort> {
    Ok(())
}

mod derived {
    #[derive(Debug, serde::Serialize, serde::Deserialize)]
    pub(super) struct Book {
        pub(super) seat: u8,
        pub(super) r#type: String,
        pub(super) note: Option<String>,
    }

    #[derive(Debug, serde::Serialize, serde::Deserialize)]
    pub(super) struct Cancel {
        seat: u8,
    }

    #[derive(Debug, serde::Serialize, serde::Deserialize)]
    pub(super) struct Close {}
}

/// What `T` makes of a JSON text, of stored bytes, and of maps whose keys are numbers, bytes or
/// neither.
fn readings<T: Debug + DeserializeOwned>(json: &str, stored: &Value, keys: &[u8]) -> Vec<String> {
    let numbers = keys.iter().map(|key| (u64::from(*key), 1_u8));
    let bytes = keys
        .iter()
        .map(|key| ([&b"seat"[..], b"\xff"][usize::from(key % 2)], 1_u8));
    let flags = keys.iter().map(|key| (*key == 0, 1_u8));
    vec![
        format!("{:?}", serde_json::from_str::<T>(json)),
        format!("{:?}", decode_value::<T>(stored)).replace("derived::", ""),
        format!("{:?}", T::deserialize(MapDeserializer::<_, Error>::new(numbers))),
        format!("{:?}", T::deserialize(MapDeserializer::<_, Error>::new(bytes))),
        format!("{:?}", T::deserialize(MapDeserializer::<_, Error>::new(flags))),
    ]
}

/// Objects with missing, repeated, unknown and mistyped fields, arrays of any length, and a number.
fn json() -> impl Strategy<Value = String> {
    let name = || prop::sample::select(vec!["seat", "type", "note", "other"]);
    let value = || prop::sample::select(vec!["1", "300", "\"a\"", "null"]);
    let field = (name(), value()).prop_map(|(name, value)| format!("\"{name}\":{value}"));
    prop_oneof![
        4 => prop::collection::vec(field, 0..5).prop_map(|fields| format!("{{{}}}", fields.join(","))),
        2 => prop::collection::vec(value(), 0..5).prop_map(|values| format!("[{}]", values.join(","))),
        1 => Just(r#"{"type":"a","seat":1}"#.to_owned()),
        1 => Just("7".to_owned()),
    ]
}

/// Arguments by position or by name, perhaps with one wrong byte.
fn stored() -> impl Strategy<Value = Value> {
    (any::<bool>(), any::<Option<(prop::sample::Index, u8)>>()).prop_map(|(is_named, damage)| {
        let call = book(7, "window", Some("quiet"));
        let encoded = match is_named {
            true => Table::<u8, Book>::new("calls").encode_value(&call),
            false => encode_value(&call),
        };
        let mut bytes = encoded.expect("it is short").as_bytes().to_vec();
        if let Some((position, byte)) = damage {
            *position.get_mut(&mut bytes) = byte;
        }
        Value::new(bytes)
    })
}

proptest! {
    #[test]
    fn arguments_are_read_and_refused_as_by_the_derive(
        json in json(),
        stored in stored(),
        keys in prop::collection::vec(0..5_u8, 0..4),
    ) {
        prop_assert_eq!(readings::<Book>(&json, &stored, &keys), readings::<derived::Book>(&json, &stored, &keys));
        prop_assert_eq!(readings::<Cancel>(&json, &stored, &keys), readings::<derived::Cancel>(&json, &stored, &keys));
        prop_assert_eq!(readings::<Close>(&json, &stored, &keys), readings::<derived::Close>(&json, &stored, &keys));
    }
}
