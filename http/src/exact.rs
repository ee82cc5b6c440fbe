//! JSON without rounded integers. Parsers keep 64 bits at best, so wider ones are digits in a string.

use std::any::type_name;
use std::fmt::Display;
use std::io::{Result, Write};
use std::str::FromStr;

use plimsoll_core::codec::Datum;
use serde::de::{Deserialize, Deserializer, Error};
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
