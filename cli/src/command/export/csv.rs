//! Rows as CSV, in the forms that PostgreSQL's `COPY` reads.

use std::collections::BTreeMap;

use plimsoll::key::{Key, Value};
use plimsoll::table::catalog::TableState;
use plimsoll_core::codec::notation::Notation;
use plimsoll_core::codec::{Datum, decode_value};
use plimsoll_core::table::input::{is_json_literal, is_same_word};
use plimsoll_core::table::is_derived_in;
use plimsoll_core::table::put_rows::forms::{CellForm, RowForms};
use plimsoll_http::typed::Typed;
use uuid::Uuid;

use crate::command::import::rows::cells::structure_of;

const WITHOUT_FORMAT: &str = "export it without --format";

/// Writes the rows of one table.
pub(super) struct Csv {
    /// Or why they are not known.
    forms: Result<RowForms, String>,
    /// The columns after `key`. `None` stands for a single one, `value`.
    fields: Option<Vec<String>>,
    /// Whether the key needs a column, because the row does not hold it.
    has_key: bool,
    is_for_spreadsheet: bool,
    header: Vec<String>,
}

impl Csv {
    /// The columns are the fields of the table's type, and those of its `first` rows. The error
    /// continues a sentence that begins with the table.
    pub(super) fn new(
        state: Option<&TableState>,
        first: &[(Key, Value)],
        forms: Result<RowForms, String>,
        is_for_spreadsheet: bool,
    ) -> Result<Self, String> {
        let declared = forms.iter().flat_map(|forms| &forms.fields);
        let declared = Vec::from_iter(declared.map(|(name, _)| name.clone()));
        let declares = |word: &str| declared.iter().any(|name| is_same_word(name, word));
        let has_key = !state.is_some_and(is_derived_in);
        let is_whole = has_key && (declared.is_empty() || declares("key"));
        if is_whole && declares("value") {
            return Err(format!(
                "has fields named like the columns `key` and `value`; {WITHOUT_FORMAT}"
            ));
        }
        let mut csv = Self {
            forms,
            fields: None,
            has_key,
            is_for_spreadsheet,
            header: Vec::new(),
        };
        if !is_whole {
            let sample = state.and_then(|state| state.samples.last());
            let mut fields = sample.map(names_in).unwrap_or_default();
            if fields.is_empty() {
                fields = declared;
            }
            for name in first.iter().flat_map(|(_, value)| names_in(value)) {
                if !fields.contains(&name) {
                    fields.push(name);
                }
            }
            csv.fields = Some(fields);
        }
        let value = ["value".to_owned()];
        let names = csv.fields.as_deref().unwrap_or(&value).iter().map(String::as_str);
        let names = has_key.then_some("key").into_iter().chain(names);
        csv.header = names.map(|name| csv.text_cell(name)).collect();
        Ok(csv)
    }

    pub(super) fn header(&self) -> String {
        // Without the mark, Excel takes the file for one in the system's code page.
        let mark = if self.is_for_spreadsheet { "\u{feff}" } else { "" };
        format!("{mark}{}\n", self.header.join(","))
    }

    pub(super) fn line(&self, typed: &mut Typed, key: &Key, stored: &Value) -> Result<String, String> {
        let untyped = || format!("the row {key} does not say what its type is; {WITHOUT_FORMAT}");
        let mut cells = Vec::new();
        if self.has_key {
            cells.push(match typed.typed_key(key, Some(stored)).ok_or_else(untyped)? {
                parts @ Datum::List(_) => self.text_cell(&json(&parts)),
                one => self.cell(&one, &CellForm::Plain)?,
            });
        }
        let in_row = |why| format!("the row {key} {why}");
        match (&self.fields, typed.typed_value(key, stored).ok_or_else(untyped)?) {
            (None, value) => {
                let form = self.forms.as_ref().map_or(&CellForm::Untyped, |forms| &forms.whole);
                cells.push(self.cell(&value, form).map_err(in_row)?);
            }
            (Some(fields), Datum::Map(entries)) => {
                let first = cells.len();
                cells.resize(first + fields.len(), String::new());
                for (name, value) in &entries {
                    let is_it = |field: &String| matches!(name, Datum::Text(name) if name == field);
                    let position = fields.iter().position(is_it).ok_or_else(|| {
                        format!("the row {key} has the field {name}, which the header lacks; {WITHOUT_FORMAT}")
                    })?;
                    let field = &fields[position];
                    cells[first + position] = match (value, self.form_of(field)) {
                        (Datum::Null, CellForm::Json) if !is_none(stored, field) => "null".to_owned(),
                        (_, form) => self.cell(value, form).map_err(in_row)?,
                    };
                }
            }
            (Some(_), _) => return Err(untyped()),
        }
        // An import skips a repetition of the header, unless its quotes differ.
        if cells == self.header {
            for cell in cells.iter_mut().filter(|cell| !cell.starts_with('"')) {
                *cell = format!("\"{cell}\"");
            }
        }
        Ok(cells.join(",") + "\n")
    }

    fn form_of(&self, field: &str) -> &CellForm {
        let mut declared = self.forms.iter().flat_map(|forms| &forms.fields);
        let found = declared.find(|(name, _)| name == field);
        found.map_or(&CellForm::Untyped, |(_, form)| form)
    }

    /// The error continues a sentence that begins with the row.
    fn cell(&self, value: &Datum, form: &CellForm) -> Result<String, String> {
        let text = match (value, form) {
            (Datum::Null, _) => return Ok(String::new()),
            (Datum::Text(text), CellForm::Untyped) => return self.untyped_text_cell(text),
            // A `Vec<u8>` is PostgreSQL's `bytea`, which would take an array for a text.
            (Datum::List(elements), CellForm::Bytes) => {
                bytes_of(elements).map_or_else(|| json(value), |bytes| scalar(&bytes, form))
            }
            (Datum::List(elements), CellForm::Plain | CellForm::Array(_)) if is_array(elements) => {
                array(elements, form)
            }
            (Datum::List(_) | Datum::Map(_), _) | (_, CellForm::Json) => json(value),
            _ => scalar(value, form),
        };
        Ok(match value {
            // These cannot be formulas, although they may begin with a minus.
            Datum::Negative(_) | Datum::Float(_) => text,
            _ => self.text_cell(&text),
        })
    }

    /// A text for a type that may go by what its cell looks like.
    fn untyped_text_cell(&self, text: &str) -> Result<String, String> {
        if structure_of(text).is_some() {
            let remedy = match &self.forms {
                Ok(_) => WITHOUT_FORMAT.to_owned(),
                Err(why) => format!("use the program's own executable, since the types are not known ({why})"),
            };
            return Err(format!(
                "has the text {text:?}, which would be read back as JSON; {remedy}"
            ));
        }
        let cell = self.text_cell(text);
        if is_json_literal(&cell) {
            return Ok(format!("\"{cell}\""));
        }
        Ok(cell)
    }

    fn text_cell(&self, text: &str) -> String {
        let is_formula = self.is_for_spreadsheet
            && (text
                .trim_start()
                .starts_with(['=', '+', '-', '@', '＝', '＋', '－', '＠'])
                || text.starts_with(['\t', '\r']))
            && Notation::Decimal.canonical(text).ok().as_deref() != Some(text);
        // An empty cell without quotes is NULL, and `\.` ends the data of PostgreSQL's `COPY`.
        let needs_quotes = matches!(text, "" | "\\.")
            || text.contains([',', ';', '\t', '"', '\r', '\n'])
            || text.trim().len() != text.len();
        let guard = if is_formula { "'" } else { "" };
        match needs_quotes {
            true => format!("\"{guard}{}\"", text.replace('"', "\"\"")),
            false => format!("{guard}{text}"),
        }
    }
}

/// The names of the fields of a stored row.
fn names_in(row: &Value) -> Vec<String> {
    let Ok(Datum::Map(entries)) = decode_value(row) else {
        return Vec::new();
    };
    let name = |(name, _)| if let Datum::Text(name) = name { Some(name) } else { None };
    entries.into_iter().filter_map(name).collect()
}

/// Whether a field of a stored row is `None`. A [`Datum`] does not tell that from JSON's `null`.
fn is_none(row: &Value, field: &str) -> bool {
    let fields = decode_value::<BTreeMap<String, Option<Datum>>>(row).unwrap_or_default();
    fields.get(field).is_none_or(Option::is_none)
}

/// A list as PostgreSQL writes an array.
fn array(elements: &[Datum], form: &CellForm) -> String {
    let form = match form {
        CellForm::Array(element) => element,
        _ => &CellForm::Plain,
    };
    let element = |element: &Datum| match element {
        Datum::Null => "NULL".to_owned(),
        Datum::List(elements) => array(elements, form),
        Datum::Text(_) | Datum::Bytes(_) => {
            let escaped = scalar(element, form).replace('\\', "\\\\").replace('"', "\\\"");
            format!("\"{escaped}\"")
        }
        _ => scalar(element, form),
    };
    format!("{{{}}}", Vec::from_iter(elements.iter().map(element)).join(","))
}

/// Whether a list has no struct or map, for which an array has no form.
fn is_array(elements: &[Datum]) -> bool {
    elements.iter().all(|element| match element {
        Datum::Map(_) => false,
        Datum::List(elements) => is_array(elements),
        _ => true,
    })
}

fn bytes_of(elements: &[Datum]) -> Option<Datum> {
    let byte = |element: &Datum| match element {
        Datum::Unsigned(number) => u8::try_from(*number).ok(),
        _ => None,
    };
    let bytes: Vec<u8> = elements.iter().map(byte).collect::<Option<_>>()?;
    Some(Datum::Bytes(Value::new(bytes)))
}

fn json(value: &Datum) -> String {
    serde_json::to_string(value).expect("a datum has a form in JSON")
}

fn scalar(value: &Datum, form: &CellForm) -> String {
    match value {
        Datum::Text(text) => text.clone(),
        Datum::Bytes(bytes) => match Uuid::from_slice(bytes.as_bytes()) {
            Ok(uuid) if *form == CellForm::Uuid => uuid.to_string(),
            _ => format!("\\x{}", bytes.hex()),
        },
        other => other.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use plimsoll::table::Table;
    use plimsoll::thunk::Registry;
    use serde::{Deserialize, Serialize};

    use super::*;

    #[derive(Serialize, Deserialize)]
    struct Visit {
        by: Option<Uuid>,
        json: serde_json::Value,
        photo: Vec<u8>,
    }

    #[test]
    fn a_program_writes_its_uuids_and_json_as_postgresql_does() {
        const VISITS: Table<u8, Visit> = Table::new("visits");
        let mut registry = Registry::new();
        let table = registry.table(VISITS).unwrap().tables().next().unwrap();
        let forms = RowForms::of(table, "visits").unwrap();
        let visit = Visit {
            by: Some(Uuid::nil()),
            json: "12".into(),
            photo: vec![0, 255],
        };
        let (key, value) = VISITS.entry(7, &visit).unwrap();
        let csv = Csv::new(None, &[], Ok(forms), false).unwrap();
        assert_eq!(csv.header(), "key,by,json,photo\n");
        let line = csv.line(&mut Typed::default(), &key, &value).unwrap();
        assert_eq!(line, "7,00000000-0000-0000-0000-000000000000,\"\"\"12\"\"\",\\x00ff\n");
    }

    #[test]
    fn without_the_types_no_text_passes_for_something_else() {
        let csv = Csv::new(None, &[], Err("no answer".to_owned()), false).unwrap();
        let line = |text: &str| {
            let (key, value) = Table::<u8, String>::new("notes").entry(7, &text.to_owned()).unwrap();
            csv.line(&mut Typed::default(), &key, &value)
        };
        assert_eq!(line("a").unwrap(), "7,a\n");
        assert_eq!(line("12").unwrap(), "7,\"12\"\n");
        assert!(line("[12]").unwrap_err().contains("not known (no answer)"));
    }
}
