//! A capture for people. Rows describe themselves, so this needs none of the program's types.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use super::captured::Capture;
use super::changes::{FieldChange, field_changes};
use super::inputs::Inputs;
use crate::codec::{Annexed, Datum, annex_at, decode_value, is_expired_row, outline_of};
use crate::key::{Key, TABLES_PREFIX, Value};
use crate::table::catalog::TableState;
use crate::table::{KeyType, Number, name_in, outline_in};
use crate::thunk::Operator;
use crate::thunk::job::{ACTIONS, JOBS, OWN_PREFIX};
use crate::transaction::{Abort, Outcome};

/// How many rows of a list, and how many characters of a line, the text shows. JSON has all.
const ROWS_MAX: usize = 200;
const LINE_CHARS_MAX: usize = 2_000;

const NOT_REPEATED: &str = "the thunk is not deterministic: it ended differently when it was run again for this \
                            capture, whose reads and writes are those of the second run";

/// Makes any text one line that no terminal obeys, and cuts it if it is very long.
pub fn one_line(text: &str) -> String {
    let mut line = String::new();
    let mut letters = text.chars();
    for letter in letters.by_ref().take(LINE_CHARS_MAX) {
        // The second kind reorders the text around it.
        if letter.is_control() || matches!(letter, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}') {
            line.extend(letter.escape_default());
        } else {
            line.push(letter);
        }
    }
    if letters.next().is_some() {
        line.push_str("...");
    }
    line
}

/// What the catalog and the rows themselves say of their tables.
#[derive(Default)]
pub(super) struct RowTypes {
    key_types: BTreeMap<String, Vec<u8>>,
    /// The tables of [`Number`]s, whose rows do not describe themselves.
    of_numbers: BTreeSet<String>,
    indexes: BTreeSet<String>,
}

impl RowTypes {
    pub(super) fn of<'a>(inputs: &'a Inputs, writes: impl Iterator<Item = (&'a Key, &'a Option<Value>)>) -> Self {
        let mut types = Self::default();
        let present = |(key, value): (&'a Key, &'a Option<Value>)| Some((key, value.as_ref()?));
        let catalog = inputs
            .catalog
            .iter()
            .chain(inputs.catalog_values.iter().filter_map(present));
        for (key, value) in catalog {
            let name = key.as_bytes().strip_prefix(TABLES_PREFIX).and_then(name_in_catalog);
            let Some((name, state)) = name.zip(decode_value::<TableState>(value).ok()) else {
                continue;
            };
            if outline_in(&state) == Some(outline_of::<Number>()) {
                types.of_numbers.insert(name.clone());
            }
            types.indexes.extend(state.indexes.into_iter().map(|index| index.name));
            types.key_types.insert(name, state.key_description);
        }
        for (key, value) in inputs.rows.iter().chain(writes.filter_map(present)) {
            if let Some((table, annex)) = name_in(key.as_bytes()).zip(annex_at(key, value))
                && !types.key_types.contains_key(table)
            {
                types.key_types.insert(table.to_owned(), annex.key_type.to_vec());
            }
        }
        types
    }

    /// Whether a row only follows from others: an index entry, or Plimsoll's own bookkeeping.
    pub(super) fn is_derived(&self, key: &Key) -> bool {
        is_internal(key) || name_in(key.as_bytes()).is_some_and(|table| self.indexes.contains(table))
    }

    pub(super) fn typed_key<'a>(&'a self, key: &'a Key) -> Option<(&'a str, Datum)> {
        let table = name_in(key.as_bytes())?;
        let (_, typed) = KeyType(self.key_types.get(table)?).decode(key)?;
        Some((table, typed))
    }

    /// The table and the key of a row, as in `payments 4`.
    pub(super) fn name(&self, key: &Key) -> String {
        match self.typed_key(key) {
            Some((table, Datum::Null)) => table.to_owned(),
            Some((table, typed)) => format!("{table} {typed}"),
            None => key.to_string(),
        }
    }

    pub(super) fn value(&self, key: &Key, value: &Value) -> Datum {
        if name_in(key.as_bytes()).is_some_and(|table| self.of_numbers.contains(table))
            && let Ok(number) = Operator::number(value)
        {
            return Datum::from(i128::from(number));
        }
        let described = annex_at(key, value).and_then(|_| decode_value(value).ok());
        described.unwrap_or_else(|| Datum::Bytes(value.clone()))
    }

    fn row(&self, key: &Key) -> Vec<(&'static str, Datum)> {
        match self.typed_key(key) {
            Some((table, typed)) => vec![("table", text(table)), ("key", typed)],
            None => vec![("raw_key", Datum::Bytes(Value::new(key.as_bytes())))],
        }
    }
}

/// The name in a key of the catalog, where it is stored as a text without zero bytes.
fn name_in_catalog(encoded: &[u8]) -> Option<String> {
    String::from_utf8(encoded.strip_suffix(&[0, 0])?.to_vec()).ok()
}

/// Whether a key is Plimsoll's own, apart from the jobs and actions that a program has made.
fn is_internal(key: &Key) -> bool {
    let is_own = key.is_system() || key.as_bytes().starts_with(OWN_PREFIX.as_bytes());
    is_own && !matches!(name_in(key.as_bytes()), Some(JOBS | ACTIONS))
}

/// Arguments or an output, by name if they have that form.
pub(super) fn call_value(by_name: Option<&Value>, plain: &Value) -> Datum {
    let value = by_name.unwrap_or(plain);
    match Annexed::of(value.as_bytes()).and_then(|_| decode_value(value).ok()) {
        Some(described) => described,
        None if plain.as_bytes().is_empty() => Datum::Null,
        None => Datum::Bytes(plain.clone()),
    }
}

/// A field that has changed, as in `99 -> 100`.
pub(super) fn transition(change: &FieldChange<'_>) -> String {
    let shown = |value: Option<&Datum>| value.map_or("nothing".to_owned(), Datum::to_string);
    format!("{} -> {}", shown(change.before), shown(change.after))
}

fn text(text: impl ToString) -> Datum {
    Datum::Text(text.to_string())
}

fn object(fields: Vec<(&'static str, Datum)>) -> Datum {
    Datum::Map(fields.into_iter().map(|(name, value)| (text(name), value)).collect())
}

/// One run of a captured call: how it has ended, and what it has changed.
#[derive(Clone, Debug)]
pub(super) struct ShownRun {
    pub(super) result: Result<Datum, Abort>,
    changes: Vec<ShownChange>,
}

#[derive(Clone, Debug)]
struct ShownChange {
    name: String,
    row: Vec<(&'static str, Datum)>,
    /// `None` if the row before is not known, because the thunk wrote it unread in another group.
    before: Option<Option<Datum>>,
    after: Option<Datum>,
}

impl ShownRun {
    pub(super) fn of(
        capture: &Capture,
        types: &RowTypes,
        outcome: &Outcome,
        output_by_name: Option<&Value>,
        writes: &BTreeMap<Key, Option<Value>>,
    ) -> Self {
        let change = |(key, after): (&Key, &Option<Value>)| ShownChange {
            name: types.name(key),
            row: types.row(key),
            before: live_value(capture, key).map(|before| before.map(|value| types.value(key, value))),
            after: after.as_ref().map(|value| types.value(key, value)),
        };
        Self {
            result: match outcome {
                Outcome::Committed(output) => Ok(call_value(output_by_name, output)),
                Outcome::Aborted(abort) => Err(abort.clone()),
            },
            changes: Vec::from_iter(writes.iter().filter(|(key, _)| !types.is_derived(key)).map(change)),
        }
    }

    /// How it has ended, in words.
    pub(super) fn ending(&self) -> String {
        match &self.result {
            Ok(Datum::Null) => "committed".to_owned(),
            Ok(output) => format!("committed with {output}"),
            Err(Abort::Panicked { message, .. }) => format!("panicked: {message}"),
            Err(abort) => format!("aborted: {abort}"),
        }
    }

    pub(super) fn write_changes(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write_lines(f, self.changes.iter().map(ShownChange::line))
    }

    pub(super) fn fields(&self) -> Vec<(&'static str, Datum)> {
        let mut fields = match &self.result {
            Ok(output) => vec![("outcome", text("committed")), ("output", output.clone())],
            Err(abort) => vec![("outcome", text("aborted")), ("reason", text(abort))],
        };
        let changes = self.changes.iter().map(|change| {
            let mut row = change.row.clone();
            row.extend(
                change
                    .before
                    .clone()
                    .map(|before| ("before", before.unwrap_or(Datum::Null))),
            );
            row.push(("after", change.after.clone().unwrap_or(Datum::Null)));
            object(row)
        });
        fields.push(("changes", Datum::List(changes.collect())));
        fields
    }
}

impl ShownChange {
    fn line(&self) -> (&'static str, String) {
        let name = &self.name;
        match (&self.before, &self.after) {
            (_, None) => ("deleted", name.clone()),
            (None, Some(after)) => ("wrote", format!("{name}  {after}")),
            (Some(None), Some(after)) => ("inserted", format!("{name}  {after}")),
            (Some(Some(before)), Some(after)) => {
                let field = |change: &FieldChange<'_>| match change.path.strip_prefix('.') {
                    Some(path) => format!("{path}: {}", transition(change)),
                    None => transition(change),
                };
                let fields = Vec::from_iter(field_changes(before, after).iter().map(field));
                match fields.is_empty() {
                    true => ("wrote", format!("{name}  the same value")),
                    false => ("changed", format!("{name}  {}", fields.join(", "))),
                }
            }
        }
    }
}

/// A row as the thunk saw it; `None` if it is not known.
fn live_value<'a>(capture: &'a Capture, key: &Key) -> Option<Option<&'a Value>> {
    let now = capture.timestamp.hlc;
    let stored = capture.inputs.rows.get(key)?.map(|found| &found.value);
    Some(stored.filter(|value| !is_expired_row(key, value, now)))
}

pub(super) fn write_line(f: &mut fmt::Formatter<'_>, label: &str, text: &str) -> fmt::Result {
    writeln!(f, "{label:9}  {}", one_line(text))
}

pub(super) fn write_lines(
    f: &mut fmt::Formatter<'_>,
    mut lines: impl ExactSizeIterator<Item = (&'static str, String)>,
) -> fmt::Result {
    for (label, text) in lines.by_ref().take(ROWS_MAX) {
        write_line(f, label, &text)?;
    }
    match lines.len() {
        0 => Ok(()),
        more => write_line(f, "", &format!("and {more} more")),
    }
}

impl Capture {
    pub(super) fn first_run(&self, types: &RowTypes) -> ShownRun {
        let output_by_name = self.program.output_by_name.as_ref();
        ShownRun::of(self, types, &self.outcome, output_by_name, &self.writes)
    }

    fn arguments(&self) -> Datum {
        call_value(
            self.program.arguments_by_name.as_ref(),
            &self.transaction.call.arguments,
        )
    }

    /// The keys that the thunk has asked for, and those that its scans have found.
    fn keys_read(&self) -> Vec<Key> {
        let scanned = self.read.ranges.iter().flat_map(|range| self.inputs.rows.within(range));
        let scanned = scanned.filter(|(key, found)| !is_expired_row(key, &found.value, self.timestamp.hlc));
        let keys = BTreeSet::from_iter(self.read.reads.iter().cloned().chain(scanned.map(|(key, _)| key)));
        keys.into_iter().filter(|key| !is_internal(key)).collect()
    }

    /// What `Display` shows, for JSON.
    #[doc(hidden)]
    pub fn shown(&self) -> Datum {
        let types = RowTypes::of(&self.inputs, self.writes.iter());
        let read = |key: &Key| {
            let mut row = types.row(key);
            let value = live_value(self, key).flatten();
            row.push(("value", value.map_or(Datum::Null, |value| types.value(key, value))));
            object(row)
        };
        let mut fields = vec![
            ("id", text(self.id())),
            ("thunk", text(self.thunk())),
            ("timestamp", text(self.timestamp)),
            (
                "caller",
                self.transaction.header.caller.as_ref().map_or(Datum::Null, text),
            ),
            ("build", self.transaction.header.build.map_or(Datum::Null, text)),
            ("arguments", self.arguments()),
            ("reads", Datum::List(self.keys_read().iter().map(read).collect())),
            ("deterministic", Datum::Bool(self.is_repeated)),
        ];
        fields.extend(self.first_run(&types).fields());
        object(fields)
    }
}

/// The call, its outcome, the rows that it read and what it changed, one on each line. Control
/// characters are escaped.
impl fmt::Display for Capture {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let types = RowTypes::of(&self.inputs, self.writes.iter());
        let run = self.first_run(&types);
        write_line(f, "call", &format!("{} {}", self.thunk(), self.arguments()))?;
        write_line(f, "id", &self.id().to_string())?;
        write_line(f, "timestamp", &self.timestamp.to_string())?;
        if let Some(caller) = &self.transaction.header.caller {
            write_line(f, "caller", &caller.to_string())?;
        }
        if let Some(build) = self.transaction.header.build {
            write_line(f, "build", &build.to_string())?;
        }
        write_line(f, "outcome", &run.ending())?;
        if !self.is_repeated {
            write_line(f, "warning", NOT_REPEATED)?;
        }
        let scanned = self
            .read
            .ranges
            .iter()
            .map(|range| range.start())
            .filter(|key| !is_internal(key));
        let tables = BTreeSet::from_iter(scanned.map(|key| name_in(key.as_bytes()).unwrap_or("raw keys")));
        for table in tables {
            write_line(f, "scanned", table)?;
        }
        let read = |key: &Key| match live_value(self, key).flatten() {
            Some(value) => ("read", format!("{}  {}", types.name(key), types.value(key, value))),
            None => ("absent", types.name(key)),
        };
        write_lines(f, self.keys_read().iter().map(read))?;
        run.write_changes(f)
    }
}

/// The fields of a replay and its differences as one object, for JSON.
pub(super) fn with_differences(mut fields: Vec<(&'static str, Datum)>, differences: &[String]) -> Datum {
    fields.push(("differences", Datum::List(differences.iter().map(text).collect())));
    object(fields)
}
