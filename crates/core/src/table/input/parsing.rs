//! Makes a value of a table's type from an [`Input`], and refuses input that the type would ignore.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::reader::{Context, Entry, Mismatch, Node, Reader};
use super::scalars::Marks;
use super::value::Input;
use crate::codec::{self, AnyRow, Datum};
use crate::key::{Key, Value};
use crate::table::{Indexing, Table, TableKey};
use crate::thunk::{Evaluation, catch};
use crate::transaction::Abort;

/// A table that makes rows. This trait and [`ParsedRow`] are all that is compiled for each table.
pub(in crate::table) trait ParsesRows {
    fn read_input(&self, reader: Reader<'_>) -> Result<Box<dyn ParsedRow + '_>, Mismatch>;
}

/// A value of a table's type.
pub(in crate::table) trait ParsedRow {
    fn value(&self) -> &dyn AnyRow;
    /// Appends the encoding of the key that the row has by its fields. Returns `false` if the row
    /// is not derived.
    fn encode_own_key(&self, bytes: &mut Vec<u8>) -> bool;
    /// Writes it as a thunk of the program would.
    fn put(&self, evaluation: &mut Evaluation<'_>, row: &Key) -> Result<(), Abort>;
}

impl<K: TableKey, V: Serialize + DeserializeOwned, I: Indexing<K, V>> ParsesRows for Table<K, V, I> {
    fn read_input(&self, reader: Reader<'_>) -> Result<Box<dyn ParsedRow + '_>, Mismatch> {
        Ok(Box::new((self, V::deserialize(reader)?)))
    }
}

impl<K: TableKey, V: Serialize + DeserializeOwned, I: Indexing<K, V>> ParsedRow for (&Table<K, V, I>, V) {
    fn value(&self) -> &dyn AnyRow {
        &self.1
    }

    fn encode_own_key(&self, bytes: &mut Vec<u8>) -> bool {
        let (table, value) = self;
        let Some(encode) = table.encode_own_key else {
            return false;
        };
        encode(value, bytes);
        true
    }

    fn put(&self, evaluation: &mut Evaluation<'_>, row: &Key) -> Result<(), Abort> {
        let (table, value) = self;
        table.put(evaluation, table.decode_key(row)?.borrowed(), value)
    }
}

/// The name and the value of a field.
pub(in crate::table) type Field<'a> = (&'a Input, &'a Input);

/// What a row is made of.
pub(in crate::table) enum Source<'a> {
    Fields(Vec<Field<'a>>),
    /// One value, which the type reads as a whole.
    Whole(&'a Input),
}

impl<'a> Source<'a> {
    pub(in crate::table) fn of(input: &'a Input) -> Self {
        match input {
            // `{"hex": ...}` may be the bytes of the whole row, as a scan shows a `Number`.
            Input::Map(entries) if input.hex_digits().is_none() => {
                Self::Fields(entries.iter().map(|(name, value)| (name, value)).collect())
            }
            whole => Self::Whole(whole),
        }
    }
}

/// Why there is no row.
pub(in crate::table) struct Unreadable {
    pub(in crate::table) field: Option<String>,
    pub(in crate::table) why: String,
}

/// The names of the fields of a table's rows, with their aliases; `None` unless those are structs
/// that say so.
pub(in crate::table) fn field_names(table: &dyn ParsesRows) -> Option<&'static [&'static str]> {
    let context = context(Marks::Point, None);
    drop(attempt(table, Node::Row(&[]), false, &context));
    context.fields.get()
}

/// Reads a row. `may_group_by_point` is about the numbers in cells.
pub(in crate::table) fn parse<'t>(
    table: &'t dyn ParsesRows,
    source: &Source<'_>,
    may_group_by_point: bool,
) -> Result<Box<dyn ParsedRow + 't>, Unreadable> {
    let marks = if may_group_by_point {
        Marks::Unknown
    } else {
        Marks::PointOrComma
    };
    let first = context(marks, None);
    let row = read(table, source, &first)?;
    if !first.may_have_buffered.get() {
        return Ok(row);
    }
    // No deserializer sees what becomes of the content that serde buffers for `flatten` and for
    // tagged enums. A field that the row does not write back may still be an alias, or be skipped.
    // So it is ignored only if the row comes out the same with nonsense in its place.
    let Some(encoded) = encoding_of(&*row) else {
        return Ok(row);
    };
    let echo = codec::decode_value(&encoded).unwrap_or(Datum::Null);
    let mut doubtful = Vec::new();
    match source {
        Source::Fields(fields) => find_unechoed_fields(fields.iter().copied(), &echo, &mut doubtful),
        Source::Whole(input) => find_unechoed(input, &echo, &mut doubtful),
    }
    let nonsense = Input::List(vec![Input::List(vec![Input::Map(vec![(Input::Empty, Input::Null)])])]);
    let mut probed = BTreeSet::new();
    for (name, value) in doubtful {
        if !probed.insert(name.text()) {
            continue;
        }
        let again = read(table, source, &context(marks, Some((value, &nonsense))));
        if again.is_ok_and(|again| encoding_of(&*again).as_ref() == Some(&encoded)) {
            let why = format!("unknown field {}", name.shown());
            return Err(Unreadable { field: None, why });
        }
    }
    Ok(row)
}

fn context<'a>(marks: Marks, replacement: Option<(&'a Input, &'a Input)>) -> Context<'a> {
    Context {
        marks,
        replacement,
        fields: Cell::new(None),
        may_have_buffered: Cell::new(false),
    }
}

fn attempt<'t>(
    table: &'t dyn ParsesRows,
    node: Node<'_>,
    is_binary: bool,
    context: &Context<'_>,
) -> Result<Box<dyn ParsedRow + 't>, Mismatch> {
    let reader = Reader {
        node,
        is_binary,
        position: None,
        context,
    };
    catch(|| table.read_input(reader)).unwrap_or_else(|panic| {
        Err(serde::de::Error::custom(format_args!(
            "the row's type panicked: {panic}"
        )))
    })
}

/// Reads a row, and tries the other meanings of a field that fails. The error is the first one of
/// the field that has none left.
fn read<'t>(
    table: &'t dyn ParsesRows,
    source: &Source<'_>,
    context: &Context<'_>,
) -> Result<Box<dyn ParsedRow + 't>, Unreadable> {
    let fields = match source {
        Source::Fields(fields) => fields,
        Source::Whole(input) => {
            let first = attempt(table, Node::Input(input), false, context);
            let either = first.or_else(|error| attempt(table, Node::Input(input), true, context).map_err(|_| error));
            return either.map_err(|Mismatch { why, .. }| Unreadable { field: None, why });
        }
    };
    let mut entries = Vec::from_iter(fields.iter().map(|(name, value)| Entry {
        name,
        value: Some(value),
        is_binary: false,
    }));
    let mut first_errors: Vec<(usize, String)> = Vec::new();
    loop {
        let Mismatch { why, position } = match attempt(table, Node::Row(&entries), false, context) {
            Ok(row) => return Ok(row),
            Err(mismatch) => mismatch,
        };
        if let Some(position) = position {
            first_errors.push((position, why.clone()));
            if let Some(other) = other_meaning(entries[position]) {
                entries[position] = other;
                continue;
            }
        }
        // An empty cell was left out, and its field turns out to have no default.
        let is_missed = |entry: &Entry<'_>| {
            entry.value.is_none() && entry.name.text().is_some_and(|name| why.contains(&format!("`{name}`")))
        };
        let position = position.or_else(|| entries.iter().position(is_missed));
        let first = first_errors.into_iter().find(|(failed, _)| Some(*failed) == position);
        return Err(Unreadable {
            field: position.and_then(|position| entries[position].name.text().map(str::to_owned)),
            why: first.map_or(why, |(_, why)| why),
        });
    }
}

/// What to try next for a field that its type has refused.
fn other_meaning(entry: Entry<'_>) -> Option<Entry<'_>> {
    match entry.value? {
        // The field may have a default.
        Input::Empty => Some(Entry { value: None, ..entry }),
        // Some programs put quotes around every cell, also for a number that is missing.
        Input::Cell(text) if text.trim().is_empty() => Some(Entry {
            value: Some(&Input::Empty),
            ..entry
        }),
        // An export has a type such as `IpAddr` in the form in which it is stored.
        _ if !entry.is_binary => Some(Entry {
            is_binary: true,
            ..entry
        }),
        _ => None,
    }
}

fn encoding_of(row: &dyn ParsedRow) -> Option<Value> {
    codec::encode_row(row.value(), &[], 1).ok()
}

/// Collects the fields within `input` that `echo` lacks.
fn find_unechoed<'a>(input: &'a Input, echo: &Datum, found: &mut Vec<Field<'a>>) {
    match (input.structure(), echo) {
        (Input::Map(entries), _) => {
            find_unechoed_fields(entries.iter().map(|(name, value)| (name, value)), echo, found)
        }
        (Input::List(elements), Datum::List(echoes)) => {
            for (element, echo) in elements.iter().zip(echoes) {
                find_unechoed(element, echo, found);
            }
        }
        _ => {}
    }
}

fn find_unechoed_fields<'a>(fields: impl Iterator<Item = Field<'a>>, echo: &Datum, found: &mut Vec<Field<'a>>) {
    let Datum::Map(echoes) = echo else { return };
    let mut by_name = BTreeMap::new();
    for (name, echo) in echoes {
        // A map with other keys than texts has no fields.
        let Datum::Text(name) = name else { return };
        by_name.insert(name.as_str(), echo);
    }
    for (name, value) in fields {
        match name.text().and_then(|name| by_name.get(name)) {
            Some(echo) => find_unechoed(value, echo, found),
            None => found.push((name, value)),
        }
    }
}
