//! A value whose type is not known yet.

use serde::{Deserialize, Serialize};

use crate::codec::Datum;

/// The name under which JSON has the digits of a byte string.
const HEX: &str = "hex";

/// A value of JSON, or a cell of CSV. It is logged, so new variants go at the end.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Input {
    /// JSON's `null`.
    Null,
    /// A truth value of JSON.
    Bool(bool),
    /// A number of JSON, with all its digits.
    Number(String),
    /// A string of JSON.
    Text(String),
    /// An array.
    List(Vec<Input>),
    /// An object.
    Map(Vec<(Input, Input)>),
    /// A cell that has nothing, not even quotes.
    Empty,
    /// A cell, which may be a text, a number or a truth value.
    Cell(String),
    /// A cell that is also valid as JSON or as an array of PostgreSQL, with what it means as that.
    Structured(String, Box<Input>),
    /// A cell such as `"12"`, whose quotes say that it is a text if the type takes anything.
    Quoted(String),
}

impl Input {
    /// The characters of a string or a cell.
    pub fn text(&self) -> Option<&str> {
        match self {
            Self::Text(text) | Self::Cell(text) | Self::Quoted(text) | Self::Structured(text, _) => Some(text),
            Self::Empty => Some(""),
            _ => None,
        }
    }

    /// What it means to a type that takes more than a text.
    pub(in crate::table) fn structure(&self) -> &Self {
        match self {
            Self::Structured(_, structure) => structure,
            other => other,
        }
    }

    /// The digits of a byte string, as in our `{"hex": "00ff"}` or PostgreSQL's `\x00ff`.
    pub(in crate::table) fn hex_digits(&self) -> Option<&str> {
        let Self::Map(entries) = self.structure() else {
            return self.text()?.strip_prefix("\\x");
        };
        match &entries[..] {
            [(name, Self::Text(digits))] if name.text() == Some(HEX) => Some(digits),
            _ => None,
        }
    }

    /// A short form for errors.
    pub(in crate::table) fn shown(&self) -> String {
        const CHARACTERS_MAX: usize = 60;
        let cut = |text: &str| match text.char_indices().nth(CHARACTERS_MAX) {
            Some((end, _)) => format!("{}...", &text[..end]),
            None => text.to_owned(),
        };
        match self {
            Self::Null => "null".to_owned(),
            Self::Bool(truth) => truth.to_string(),
            Self::Number(digits) => cut(digits),
            Self::Text(text) | Self::Cell(text) | Self::Quoted(text) | Self::Structured(text, _) => {
                format!("{:?}", cut(text))
            }
            Self::List(_) => "a list".to_owned(),
            Self::Map(_) => "an object".to_owned(),
            Self::Empty => "an empty cell".to_owned(),
        }
    }
}

impl From<Datum> for Input {
    fn from(stored: Datum) -> Self {
        match stored {
            Datum::Null => Self::Null,
            Datum::Bool(truth) => Self::Bool(truth),
            Datum::Text(text) => Self::Text(text),
            Datum::Bytes(bytes) => Self::Map(vec![(Self::Text(HEX.to_owned()), Self::Text(bytes.hex()))]),
            Datum::List(elements) => Self::List(elements.into_iter().map(Self::from).collect()),
            Datum::Map(entries) => {
                let entries = entries.into_iter().map(|(key, value)| (key.into(), value.into()));
                Self::Map(entries.collect())
            }
            number => Self::Number(number.to_string()),
        }
    }
}
