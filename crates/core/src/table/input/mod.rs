//! Rows as tools get them from JSON and CSV, and how a table's type reads them.
//!
//! A tool need not have the type, so it cannot tell whether the cell `007` is a number or a text.
//! It sends an [`Input`], and the type's own `Deserialize` says what it wants of each part.

mod parsing;
mod reader;
mod scalars;
mod value;

pub(super) use parsing::{ParsedRow, ParsesRows, Source, field_names, parse};
pub use scalars::{is_json_literal, is_same_word};
pub use value::Input;
