//! JSON without rounded numbers. Parsers keep 64 bits at best, so wider integers and decimals are
//! digits in a string.

use std::any::type_name;
use std::fmt::{self, Display};
use std::io::{Result, Write};
use std::str::FromStr;

use plimsoll_core::codec::Datum;
use plimsoll_core::codec::notation::{Notation, NotationError};
use serde::de::{Deserialize, Deserializer, Error, Visitor};
use serde_json::Value as Json;
use serde_json::ser::Formatter;
use serde_json::value::RawValue;

/// Writes them so.
#[derive(Default)]
pub(crate) struct Exact {
    /// The key of a map has its quotes already.
    is_in_string: bool,
}

impl Exact {
    fn write<W: Write + ?Sized>(&self, out: &mut W, number: impl Display, fits: bool) -> Result<()> {
        if fits || self.is_in_string {
            write!(out, "{number}")
        } else {
            write!(out, "\"{number}\"")
        }
    }
}

impl Formatter for Exact {
    fn write_i128<W: Write + ?Sized>(&mut self, out: &mut W, number: i128) -> Result<()> {
        self.write(out, number, (i64::MIN.into()..=u64::MAX.into()).contains(&number))
    }

    fn write_u128<W: Write + ?Sized>(&mut self, out: &mut W, number: u128) -> Result<()> {
        self.write(out, number, number <= u64::MAX.into())
    }

    fn begin_string<W: Write + ?Sized>(&mut self, out: &mut W) -> Result<()> {
        self.is_in_string = true;
        out.write_all(b"\"")
    }

    fn end_string<W: Write + ?Sized>(&mut self, out: &mut W) -> Result<()> {
        self.is_in_string = false;
        out.write_all(b"\"")
    }
}

/// Parses JSON, and takes every key of an object as text.
pub(crate) fn parse(text: &str) -> serde_json::Result<Json> {
    // `Value` takes an object whose first key begins like this for a message from its own parser.
    if !text.contains("$serde_json::private::") {
        return serde_json::from_str(text);
    }
    serde_json::to_value(serde_json::from_str::<Datum>(text)?)
}

/// Reads an integer of 128 bits, with or without quotes.
pub(crate) fn wide<'de, N: FromStr, D: Deserializer<'de>>(from: D) -> std::result::Result<N, D::Error> {
    let text = <&RawValue>::deserialize(from)?.get();
    text.trim_matches('"').parse().map_err(|_| {
        let expected = type_name::<N>();
        Error::custom(format!(
            "invalid value {text:.48}, expected {expected} as a number or as digits in a string"
        ))
    })
}

/// Gives a decimal all the digits of a number, which the parser would round to a float first.
pub(crate) fn decimal<'de, V: Visitor<'de>, D: Deserializer<'de>>(
    from: D,
    visitor: V,
) -> std::result::Result<V::Value, D::Error> {
    let text = <&RawValue>::deserialize(from)?.get();
    match Notation::Decimal.canonical(text.trim_matches('"')) {
        Ok(digits) => visitor.visit_str(&digits),
        Err(error @ NotationError::Inexact) => Err(Error::custom(format!("invalid value {text:.48}: {error}"))),
        // The decimal may know further forms, and otherwise says what is wrong.
        Err(NotationError::Malformed(_)) => {
            let other: Json = serde_json::from_str(text).map_err(Error::custom)?;
            other.deserialize_any(visitor).map_err(Error::custom)
        }
    }
}

/// The visitor of a text, which gets a time in the form that its type reads.
pub(crate) struct Text<V>(pub(crate) V);

impl<'de, V: Visitor<'de>> Visitor<'de> for Text<V> {
    type Value = V::Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.expecting(f)
    }

    fn visit_str<E: Error>(self, text: &str) -> std::result::Result<V::Value, E> {
        let canonical = Notation::for_chrono(text, &self.0);
        self.0.visit_str(canonical.as_deref().unwrap_or(text))
    }

    fn visit_borrowed_str<E: Error>(self, text: &'de str) -> std::result::Result<V::Value, E> {
        match Notation::for_chrono(text, &self.0) {
            Some(canonical) => self.0.visit_str(&canonical),
            None => self.0.visit_borrowed_str(text),
        }
    }
}

/// Reads a key or a list of its parts, whose integers may have any width.
pub(crate) fn key(text: &str) -> Option<Datum> {
    let part = |text: &str| match serde_json::from_str(text).ok()? {
        Datum::Float(_) => Some(Datum::Text(text.trim().to_owned())),
        other => Some(other),
    };
    match serde_json::from_str::<Vec<&RawValue>>(text) {
        Ok(parts) => parts
            .iter()
            .map(|one| part(one.get()))
            .collect::<Option<_>>()
            .map(Datum::List),
        Err(_) => part(text),
    }
}
