//! The thunk through which tools write typed rows. It has the table's type read them, and saves
//! them as a thunk of the program would, so indexes and all else that follows a row stay right.
//!
//! It runs the program's code, so only the active build evaluates it. Tests: `cli/tests/rows/`,
//! `http/tests/rows/`.

pub mod forms;

use std::fmt;

use serde::{Deserialize, Serialize};

use self::forms::RowForms;
use super::definition::Definition;
use super::input::{self, Input, ParsedRow, Source};
use super::{BrokenReference, KeyType, range_of};
use crate::codec::{self, AnyRow, Datum};
use crate::key::{Key, Value};
use crate::record::Rules;
use crate::thunk::job::PUT_ROWS;
use crate::thunk::{Evaluation, Expected, Thunk};
use crate::transaction::Abort;

/// The reason of a rejection must fit into an abort, together with its names.
const WHY_BYTES_MAX: usize = 400;

/// Writes rows of one table.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct PutRows {
    /// The table's name.
    pub table: String,
    /// What to do.
    pub request: Request,
}

/// What a tool asks. It is logged, so new variants go at the end.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Request {
    /// Asks which columns an import may have.
    Describe,
    /// Writes a whole row.
    Put(Change),
    /// Replaces some fields of a stored row.
    Update(Change),
    /// Writes the rows that are not stored yet.
    Import(Batch),
    /// Asks how the rows of a table or a total are written as CSV.
    Forms,
}

/// A write of one row.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Change {
    /// The row's key as it is stored.
    pub key: Key,
    /// The row, or its fields.
    pub input: Input,
    /// What the key must hold.
    pub expected: Vec<Expected>,
}

/// Consecutive rows of an import.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Batch {
    /// The names of the fields that [cells](Values::Cells) stand for.
    pub columns: Vec<Input>,
    /// The rows.
    pub rows: Vec<NewRow>,
    /// Whether a point in a cell may separate thousands.
    pub may_group_by_point: bool,
    /// Whether a stored row with another value is replaced, and not refused.
    pub may_replace: bool,
    /// Whether the writes are undone, and the [claims](Imported::claims) returned.
    pub is_check: bool,
}

/// One row of an import.
#[derive(Clone, Debug, Hash, Serialize, Deserialize)]
pub struct NewRow {
    /// A derived row needs none.
    pub key: Option<Input>,
    /// Its value.
    pub values: Values,
}

/// The value of an imported row.
#[derive(Clone, Debug, Hash, Serialize, Deserialize)]
pub enum Values {
    /// One for each of the batch's columns.
    Cells(Vec<Input>),
    /// The whole value.
    Whole(Input),
}

/// The answer to a [`Request`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Reply {
    /// To [`Request::Describe`].
    Described(Layout),
    /// The row is written.
    Written,
    /// To [`Request::Import`].
    Imported(Imported),
    /// To [`Request::Forms`].
    Forms(RowForms),
}

/// The names in a table's rows.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Layout {
    /// The fields with their aliases; `None` unless the rows are structs that name them.
    pub fields: Option<Vec<String>>,
    /// The names in Rust of the fields that make the key. It is empty unless the row is derived.
    pub key_fields: Vec<String>,
}

/// What a batch has done.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Imported {
    /// How many rows were new.
    pub added: u64,
    /// How many were stored with another value.
    pub replaced: u64,
    /// How many were stored already.
    pub equal: u64,
    /// After a check, the keys that no other row may have, each with the position of its row: the
    /// row's own, and those in unique indexes. The check of another batch does not see them.
    pub claims: Vec<(u32, Key)>,
    /// The rows that refer to a missing row of the same table, with the key of that. The input may
    /// have it elsewhere. A write leaves such a row out. A check counts it, and lists it once for
    /// each row that it needs.
    pub deferred: Vec<(u32, Key)>,
}

/// The typed reason for which a row is refused.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Rejected {
    /// The position of the row in its batch.
    pub row: u32,
    /// The field that is to blame.
    pub field: Option<String>,
    /// What kind of mistake it is.
    pub cause: Cause,
    /// What is wrong.
    pub why: String,
}

/// Why a row is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Cause {
    /// The input is no row of the table.
    Invalid,
    /// There is no such table, or no row to update.
    Missing,
    /// The key does not hold what was expected.
    Unexpected,
    /// An imported row is stored with another value.
    Differs,
    /// The table has refused an imported row, as for a unique index.
    Conflict,
}

impl Rejected {
    fn new(cause: Cause, why: impl fmt::Display) -> Self {
        let mut why = why.to_string();
        why.truncate(why.floor_char_boundary(WHY_BYTES_MAX));
        Self {
            row: 0,
            field: None,
            cause,
            why,
        }
    }
}

impl fmt::Display for Rejected {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(field) = &self.field {
            write!(f, "field {field}: ")?;
        }
        f.write_str(&self.why)
    }
}

impl From<Rejected> for Abort {
    fn from(rejected: Rejected) -> Self {
        Self::because(&rejected)
    }
}

impl Thunk for PutRows {
    const NAME: &'static str = PUT_ROWS;
    const VERSION: u32 = 1;
    const FINDS_KEYS: bool = true;
    type Output = Reply;

    fn evaluate(&self, evaluation: &mut Evaluation<'_>) -> Result<Reply, Abort> {
        if !codec::follows(Rules::Level7) {
            // prose: keep, because this text is part of logged outcomes.
            let why = "typed rows can be written once the cluster is at level 7; finish its upgrade first";
            return Err(Abort::Refused(why.to_owned()));
        }
        let mut tables = evaluation.manifest.iter().flat_map(|manifest| &manifest.definitions);
        let missing = || {
            let why = format!("the program has no table {:?}; see `plimsoll tables`", self.table);
            Abort::from(Rejected::new(Cause::Missing, why))
        };
        let named = tables.clone().find(|table| table.name == self.table);
        let table = || named.ok_or_else(missing);
        match &self.request {
            Request::Describe => Ok(Reply::Described(layout_of(table()?))),
            Request::Put(change) => put(table()?, evaluation, change).map(|()| Reply::Written),
            Request::Update(change) => update(table()?, evaluation, change).map(|()| Reply::Written),
            Request::Import(batch) => import(table()?, evaluation, batch).map(Reply::Imported),
            Request::Forms => {
                let forms = tables.find_map(|table| RowForms::of(table, &self.table));
                forms.map(Reply::Forms).ok_or_else(missing)
            }
        }
    }
}

fn layout_of(table: &Definition) -> Layout {
    let fields = input::field_names(&*table.rows);
    Layout {
        fields: fields.map(|fields| fields.iter().map(ToString::to_string).collect()),
        key_fields: table.row_key.iter().flat_map(|key| key.fields.clone()).collect(),
    }
}

fn put(table: &Definition, evaluation: &mut Evaluation<'_>, change: &Change) -> Result<(), Abort> {
    let row = parse(table, &Source::of(&change.input), false)?;
    let key = key_of(table, &*row, Some(change.key.clone()))?;
    check_expected(evaluation, change)?;
    row.put(evaluation, &key)
}

fn update(table: &Definition, evaluation: &mut Evaluation<'_>, change: &Change) -> Result<(), Abort> {
    let Input::Map(given) = &change.input else {
        let why = "an update needs a JSON object with the fields to change";
        return Err(Rejected::new(Cause::Invalid, why).into());
    };
    check_expected(evaluation, change)?;
    let shown = || table.key_type().show(&change.key);
    let Some(stored) = evaluation.get(&change.key)? else {
        return Err(Rejected::new(Cause::Missing, format_args!("there is no row {}", shown())).into());
    };
    let Some(Input::Map(kept)) = fields_of(table, &stored) else {
        let why = format!("the row {} cannot be changed by fields; put a whole row", shown());
        return Err(Rejected::new(Cause::Invalid, why).into());
    };
    let kept = kept.iter().map(|(name, value)| (name, value));
    let mut fields = Vec::from_iter(kept.filter(|(name, _)| given.iter().all(|(other, _)| other != *name)));
    fields.extend(given.iter().map(|(name, value)| (name, value)));
    let row = parse(table, &Source::Fields(fields), false)?;
    let key = key_of(table, &*row, Some(change.key.clone()))?;
    row.put(evaluation, &key)
}

fn check_expected(evaluation: &mut Evaluation<'_>, change: &Change) -> Result<(), Rejected> {
    let mut conditions = change.expected.iter();
    conditions
        .try_for_each(|expected| expected.require(evaluation, &change.key))
        .map_err(|abort| Rejected::new(Cause::Unexpected, abort))
}

/// A stored row as input; `None` unless the type makes the very same row of that. So an update
/// changes no other field, although an input cannot say everything, such as `Some(None)`.
fn fields_of(table: &Definition, stored: &Value) -> Option<Input> {
    let present = in_present_type(table, stored)?;
    let fields = Input::from(codec::decode_value::<Datum>(&present).ok()?);
    let again = parse(table, &Source::of(&fields), false).ok()?;
    (encoded(table, again.value())? == present).then_some(fields)
}

/// A stored row without its links, after any conversion.
fn in_present_type(table: &Definition, stored: &Value) -> Option<Value> {
    let (value, _) = table.rows.erased().read(stored).ok()?;
    encoded(table, &*value)
}

fn encoded(table: &Definition, value: &dyn AnyRow) -> Option<Value> {
    table.rows.erased().encode_unchecked(value).ok()
}

fn import(table: &Definition, evaluation: &mut Evaluation<'_>, batch: &Batch) -> Result<Imported, Abort> {
    let mut imported = Imported::default();
    let mut first_rejected = None;
    let mut import_all = |evaluation: &mut Evaluation<'_>| {
        for (position, row) in (0..).zip(&batch.rows) {
            let Err(rejected) = import_row(table, evaluation, (batch, position, row), &mut imported) else {
                continue;
            };
            first_rejected.get_or_insert(Rejected {
                row: position,
                ..rejected
            });
            // With groups, a dry run takes a row that it has not fetched yet for missing, and runs
            // again. If it ended here, it would need a run for each row of the batch.
            if !evaluation.has_groups() {
                break;
            }
        }
        Ok(())
    };
    if batch.is_check {
        // The answer to a dry run would carry all its writes.
        evaluation.tentatively(import_all, |_, _| false)?;
    } else {
        import_all(evaluation)?;
    }
    first_rejected.map_or(Ok(imported), |rejected| Err(rejected.into()))
}

/// A fault of the evaluation, such as a wait for an index, ends the transaction whatever this makes
/// of the error.
fn import_row(
    table: &Definition,
    evaluation: &mut Evaluation<'_>,
    (batch, position, new): (&Batch, u32, &NewRow),
    imported: &mut Imported,
) -> Result<(), Rejected> {
    let source = match &new.values {
        Values::Cells(cells) => Source::Fields(batch.columns.iter().zip(cells).collect()),
        Values::Whole(input) => Source::of(input),
    };
    let row = parse(table, &source, batch.may_group_by_point)?;
    let given = new.key.as_ref().map(|key| encode_key(table, key)).transpose()?;
    let key = key_of(table, &*row, given)?;
    let conflict = |abort| Rejected::new(Cause::Conflict, abort);

    let stored = evaluation.get(&key).map_err(conflict)?;
    let is_equal = |stored: &Value| {
        in_present_type(table, stored).is_some_and(|stored| Some(stored) == encoded(table, row.value()))
    };
    if batch.is_check {
        imported.claims.push((position, key.clone()));
    }
    match &stored {
        Some(stored) if is_equal(stored) => {
            imported.equal += 1;
            return Ok(());
        }
        // The claims show that an earlier row of the input has this key, and which one.
        Some(_) if batch.is_check && evaluation.own_write(&key).is_some() => return Ok(()),
        Some(_) if !batch.may_replace => {
            let why = format!("the row {} exists with another value", table.key_type().show(&key));
            return Err(Rejected::new(Cause::Differs, why));
        }
        _ => {}
    }
    if batch.is_check {
        check_put(table, evaluation, (position, &key, &*row), imported).map_err(conflict)?;
    } else if let Err(abort) = row.put(evaluation, &key) {
        let parent = missing_parent(table, abort).map_err(conflict)?;
        imported.deferred.push((position, parent));
        return Ok(());
    }
    match stored {
        Some(_) => imported.replaced += 1,
        None => imported.added += 1,
    }
    Ok(())
}

/// The row of `table` itself for whose lack a write has aborted, or else the abort.
fn missing_parent(table: &Definition, abort: Abort) -> Result<Key, Abort> {
    match abort.reason::<BrokenReference>() {
        Some(broken) if broken.parent == table.name => Ok(broken.key),
        _ => Err(abort),
    }
}

/// Tries the write of a row, and notes the keys that it claims and the rows that it needs.
///
/// A missing parent in the same table must not hide the row's other faults, which would then show
/// only after other rows were written. So the write is tried again with a placeholder for that
/// parent. All of this is undone, because a later row that found this one would not report its need
/// of it, and a circle would go unnoticed.
fn check_put(
    table: &Definition,
    evaluation: &mut Evaluation<'_>,
    (position, key, row): (u32, &Key, &dyn ParsedRow),
    imported: &mut Imported,
) -> Result<(), Abort> {
    let mut parents: Vec<Key> = Vec::new();
    let mut claims = Vec::new();
    loop {
        let mut outcome = Ok(());
        let attempt = |evaluation: &mut Evaluation<'_>| {
            outcome = parents
                .iter()
                .try_for_each(|parent| evaluation.put_in_table(parent, Value::default()))
                .and_then(|()| row.put(evaluation, key));
            if let Some(written) = evaluation.own_write(key).filter(|_| !table.declared.is_empty()) {
                claims = table.unique_keys((key, written));
            }
            outcome.clone()
        };
        evaluation.tentatively(attempt, |_, _| parents.is_empty())?;
        let Err(abort) = outcome else { break };
        let parent = missing_parent(table, abort.clone())?;
        if parents.contains(&parent) {
            return Err(abort);
        }
        parents.push(parent);
    }
    imported
        .claims
        .extend(claims.into_iter().map(|claim| (position, claim)));
    imported
        .deferred
        .extend(parents.into_iter().map(|parent| (position, parent)));
    Ok(())
}

fn parse<'t>(
    table: &'t Definition,
    source: &Source<'_>,
    may_group_by_point: bool,
) -> Result<Box<dyn ParsedRow + 't>, Rejected> {
    input::parse(&*table.rows, source, may_group_by_point).map_err(|unreadable| Rejected {
        field: unreadable.field,
        ..Rejected::new(Cause::Invalid, unreadable.why)
    })
}

/// The key of a row. That of a derived row follows from its fields, and must be the `given` one.
fn key_of(table: &Definition, row: &dyn ParsedRow, given: Option<Key>) -> Result<Key, Rejected> {
    let mut bytes = range_of(table.name).start().as_bytes().to_vec();
    let own = row.encode_own_key(&mut bytes).then(|| Key::new(bytes));
    match (own, given) {
        (Some(own), Some(given)) if own != given => {
            let [own, given] = [own, given].map(|key| table.key_type().show(&key));
            let why =
                format!("by its fields the row is {own}, not {given}; to move a row, put it and delete the other");
            Err(Rejected::new(Cause::Invalid, why))
        }
        (Some(key), _) | (None, Some(key)) => Ok(key),
        (None, None) => Err(Rejected::new(Cause::Invalid, "the row has no `key`")),
    }
}

/// The stored key for one in the form of an export.
fn encode_key(table: &Definition, key: &Input) -> Result<Key, Rejected> {
    let key_type = table.key_type();
    let mut bytes = range_of(table.name).start().as_bytes().to_vec();
    let given = key_datum(key_type, key);
    let encoded = key_type.encode(&given, &mut bytes).map(|()| Key::new(bytes));
    let is_meant = |encoded: &Key| {
        key_type
            .decode(encoded)
            .is_some_and(|(_, read)| has_same_form(&given, &read))
    };
    let Some(encoded) = encoded.filter(is_meant) else {
        let why = format!(
            "{} is not a key of type {key_type}; write several parts as a JSON list",
            key.shown()
        );
        return Err(Rejected {
            field: Some("key".to_owned()),
            ..Rejected::new(Cause::Invalid, why)
        });
    };
    Ok(encoded)
}

/// A string in a key takes anything as it is shown, so that `null` would become a text.
fn has_same_form(given: &Datum, read: &Datum) -> bool {
    match (given, read) {
        (Datum::List(given), Datum::List(read)) => {
            given.iter().zip(read).all(|(given, read)| has_same_form(given, read))
        }
        (Datum::Null, Datum::Null) | (Datum::Map(_), Datum::Bytes(_)) => true,
        (Datum::Null | Datum::List(_) | Datum::Map(_), _) => false,
        _ => true,
    }
}

fn key_datum(key_type: KeyType<'_>, key: &Input) -> Datum {
    let part = |part| key_datum(key_type, part);
    // A string may look like anything, so only a key without one has the digits of bytes.
    if let Some(digits) = key.hex_digits().filter(|_| !key_type.0.contains(&b's')) {
        return Datum::Map(vec![(Datum::Text("hex".to_owned()), Datum::Text(digits.to_owned()))]);
    }
    match key {
        Input::Null => Datum::Null,
        Input::Empty if key_type.0.starts_with(b"[") => Datum::Null,
        Input::Empty => Datum::Text(String::new()),
        Input::Bool(truth) => Datum::Bool(*truth),
        Input::List(parts) => Datum::List(parts.iter().map(part).collect()),
        Input::Map(entries) => Datum::Map(entries.iter().map(|(name, value)| (part(name), part(value))).collect()),
        Input::Structured(_, structure) if key_type.components() > 1 => part(structure),
        Input::Number(text)
        | Input::Text(text)
        | Input::Cell(text)
        | Input::Quoted(text)
        | Input::Structured(text, _) => Datum::Text(text.clone()),
    }
}
