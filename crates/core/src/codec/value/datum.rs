//! Stored values and keys without their Rust types, for programs that only show them.

use std::fmt;

use serde::de::{Deserialize, Deserializer, Error, MapAccess, SeqAccess, Visitor};
use serde::{Serialize, Serializer};

use crate::key::Value;

/// Any value that describes itself. It serializes to what JSON can hold.
#[derive(Clone, Debug, PartialEq)]
pub enum Datum {
    /// `None` or `()`.
    Null,
    /// A truth value.
    Bool(bool),
    /// An integer that is not negative.
    Unsigned(u128),
    /// A negative integer.
    Negative(i128),
    /// A floating-point number.
    Float(f64),
    /// A text, or a variant without content.
    Text(String),
    /// A byte string.
    Bytes(Value),
    /// A list or a tuple.
    List(Vec<Datum>),
    /// A struct, a map, or a variant with its content.
    Map(Vec<(Datum, Datum)>),
}

impl From<i128> for Datum {
    fn from(number: i128) -> Self {
        u128::try_from(number).map_or(Self::Negative(number), Self::Unsigned)
    }
}

/// Numbers that JSON lacks become texts, and a map whose keys are not texts a list of pairs.
impl Serialize for Datum {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Self::Null => serializer.serialize_unit(),
            Self::Bool(truth) => serializer.serialize_bool(*truth),
            Self::Unsigned(number) => match u64::try_from(*number) {
                Ok(number) => serializer.serialize_u64(number),
                Err(_) => serializer.collect_str(self),
            },
            Self::Negative(number) => match i64::try_from(*number) {
                Ok(number) => serializer.serialize_i64(number),
                Err(_) => serializer.collect_str(self),
            },
            Self::Float(number) if number.is_finite() => serializer.serialize_f64(*number),
            Self::Float(_) => serializer.collect_str(self),
            Self::Text(text) => serializer.serialize_str(text),
            // As a text, an import would take these for PostgreSQL's digits of other bytes.
            Self::Bytes(bytes) if bytes.as_bytes().starts_with(b"\\x") && serializer.is_human_readable() => {
                serializer.collect_map([("hex", bytes.hex())])
            }
            Self::Bytes(bytes) => bytes.serialize(serializer),
            Self::List(elements) => serializer.collect_seq(elements),
            Self::Map(entries) if entries.iter().all(|(key, _)| matches!(key, Self::Text(_))) => {
                serializer.collect_map(entries.iter().map(|(key, value)| (key, value)))
            }
            Self::Map(entries) => serializer.collect_seq(entries),
        }
    }
}

/// Shows it on one line, with control characters escaped.
impl fmt::Display for Datum {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let joined = |parts: Vec<String>| parts.join(", ");
        match self {
            Self::Null => f.write_str("null"),
            Self::Bool(truth) => truth.fmt(f),
            Self::Unsigned(number) => number.fmt(f),
            Self::Negative(number) => number.fmt(f),
            Self::Float(number) => write!(f, "{number:?}"),
            Self::Text(text) => write!(f, "{text:?}"),
            Self::Bytes(bytes) => write!(f, "{bytes:?}"),
            Self::List(elements) => write!(f, "({})", joined(elements.iter().map(Self::to_string).collect())),
            Self::Map(entries) => {
                let entries = entries.iter().map(|(key, value)| format!("{key}: {value}"));
                write!(f, "{{{}}}", joined(entries.collect()))
            }
        }
    }
}

impl<'de> Deserialize<'de> for Datum {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(Anything)
    }
}

struct Anything;

macro_rules! plain_values {
    ($($visit:ident($plain:ty) => $datum:expr;)*) => {$(
        fn $visit<E: Error>(self, value: $plain) -> Result<Datum, E> {
            Ok($datum(value))
        }
    )*};
}

impl<'de> Visitor<'de> for Anything {
    type Value = Datum;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("any value")
    }

    plain_values! {
        visit_bool(bool) => Datum::Bool;
        visit_u64(u64) => |number: u64| Datum::Unsigned(number.into());
        visit_u128(u128) => Datum::Unsigned;
        visit_i64(i64) => |number| Datum::from(i128::from(number));
        visit_i128(i128) => Datum::from;
        visit_f64(f64) => Datum::Float;
        visit_str(&str) => |text: &str| Datum::Text(text.to_owned());
        visit_bytes(&[u8]) => |bytes| Datum::Bytes(Value::new(bytes));
    }

    fn visit_unit<E: Error>(self) -> Result<Datum, E> {
        Ok(Datum::Null)
    }

    fn visit_none<E: Error>(self) -> Result<Datum, E> {
        Ok(Datum::Null)
    }

    fn visit_some<D: Deserializer<'de>>(self, content: D) -> Result<Datum, D::Error> {
        Datum::deserialize(content)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut elements: A) -> Result<Datum, A::Error> {
        let elements = std::iter::from_fn(|| elements.next_element().transpose());
        elements.collect::<Result<_, _>>().map(Datum::List)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<Datum, A::Error> {
        let entries = std::iter::from_fn(|| entries.next_entry().transpose());
        entries.collect::<Result<_, _>>().map(Datum::Map)
    }
}
