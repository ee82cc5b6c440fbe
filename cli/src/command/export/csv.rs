//! Rows as CSV, in the forms that PostgreSQL's `COPY` reads.

use plimsoll::key::{Key, Value};
use plimsoll::table::catalog::TableState;
use plimsoll_core::codec::notation::Notation;
use plimsoll_core::codec::{Datum, decode_value};
use plimsoll_core::table::is_derived_in;
use plimsoll_core::thunk::interface::Interface;
use plimsoll_core::thunk::schema::types::Type;
use plimsoll_http::typed::Typed;
use uuid::Uuid;

/// Writes the rows of one table.
pub(super) struct Csv<'a> {
    /// The types of this program. Without them, a UUID looks like other bytes, and a JSON value
    /// like a text or a list.
    interface: &'a Interface,
    row_type: &'a Type,
    /// The columns after `key`. `None` stands for a single one, `value`.
    fields: Option<Vec<String>>,
    /// Whether the key needs a column, because the row does not hold it.
    has_key: bool,
    is_for_spreadsheet: bool,
}

const UNKNOWN: &Type = &Type::Raw;
const BYTE: Type = Type::Integer {
    bits: 8,
    is_signed: false,
};

impl<'a> Csv<'a> {
    /// The columns are the fields of the table's type, and those of its `first` rows.
    pub(super) fn new(
        table: &str,
        state: Option<&TableState>,
        first: &[(Key, Value)],
        interface: &'a Interface,
        is_for_spreadsheet: bool,
    ) -> Self {
        let types = interface.tables.iter().find(|types| types.name == table);
        let mut csv = Self {
            interface,
            row_type: types.map_or(UNKNOWN, |types| &types.row),
            fields: None,
            has_key: !state.is_some_and(is_derived_in),
            is_for_spreadsheet,
        };
        let declared = match csv.resolved(csv.row_type) {
            Type::Struct(fields) => Vec::from_iter(fields.iter().map(|field| field.name.to_owned())),
            _ => Vec::new(),
        };
        let is_reserved = |name: &String| name == "key" || name == "value";
        if csv.has_key && (declared.is_empty() || declared.iter().any(is_reserved)) {
            return csv;
        }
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
        csv
    }

    pub(super) fn header(&self) -> String {
        let value = ["value".to_owned()];
        let names = self.fields.as_deref().unwrap_or(&value).iter().map(String::as_str);
        let names = self.has_key.then_some("key").into_iter().chain(names);
        let cells = Vec::from_iter(names.map(|name| self.text_cell(name)));
        // Without the mark, Excel takes the file for one in the system's code page.
        let mark = if self.is_for_spreadsheet { "\u{feff}" } else { "" };
        format!("{mark}{}\n", cells.join(","))
    }

    pub(super) fn line(&self, typed: &mut Typed, key: &Key, stored: &Value) -> Result<String, String> {
        let untyped = || format!("the row {key} does not say what its type is; export it without --format");
        let mut cells = Vec::new();
        if self.has_key {
            cells.push(match typed.typed_key(key, Some(stored)).ok_or_else(untyped)? {
                key @ (Datum::List(_) | Datum::Bytes(_)) => self.key_cell(&key),
                key => self.cell(&key, UNKNOWN),
            });
        }
        match (&self.fields, typed.typed_value(key, stored).ok_or_else(untyped)?) {
            (None, value) => cells.push(self.cell(&value, self.row_type)),
            (Some(fields), Datum::Map(entries)) => {
                let first = cells.len();
                cells.resize(first + fields.len(), String::new());
                for (name, value) in &entries {
                    let is_it = |field: &String| matches!(name, Datum::Text(name) if name == field);
                    let position = fields.iter().position(is_it).ok_or_else(|| {
                        format!(
                            "the row {key} has the field {name}, which the header lacks; export it without --format"
                        )
                    })?;
                    cells[first + position] = self.cell(value, self.type_of(&fields[position]));
                }
            }
            (Some(_), _) => return Err(untyped()),
        }
        Ok(cells.join(",") + "\n")
    }

    /// A type without its names, and without the possibility of null.
    fn resolved(&self, mut of: &'a Type) -> &'a Type {
        // A type may contain itself in an option.
        for _ in 0..16 {
            of = match of {
                Type::Named(index) => &self.interface.definitions[*index].body,
                Type::Nullable(inner) => inner,
                _ => break,
            };
        }
        of
    }

    fn type_of(&self, name: &str) -> &'a Type {
        let Type::Struct(fields) = self.resolved(self.row_type) else {
            return UNKNOWN;
        };
        let field = fields.iter().find(|field| field.name == name);
        field.map_or(UNKNOWN, |field| &field.content)
    }

    /// A key of several parts or of bytes, as JSON has it.
    fn key_cell(&self, key: &Datum) -> String {
        match serde_json::json!(key) {
            serde_json::Value::String(text) => self.text_cell(&text),
            json => self.text_cell(&json.to_string()),
        }
    }

    fn cell(&self, value: &Datum, of: &'a Type) -> String {
        let of = self.resolved(of);
        let text = match value {
            Datum::Null => return String::new(),
            // A `Vec<u8>` is PostgreSQL's `bytea`, which would take an array for a text.
            Datum::List(elements) if matches!(of, Type::List(element) if **element == BYTE) => {
                bytes_of(elements).map_or_else(|| json(value), |bytes| scalar(&bytes, of))
            }
            Datum::List(elements) if *of != Type::Any && is_array(elements) => self.array(elements, of),
            Datum::List(_) | Datum::Map(_) => json(value),
            _ if *of == Type::Any => json(value),
            _ => scalar(value, of),
        };
        match value {
            // These cannot be formulas, although they may begin with a minus.
            Datum::Negative(_) | Datum::Float(_) => text,
            _ => self.text_cell(&text),
        }
    }

    /// A list as PostgreSQL writes an array.
    fn array(&self, elements: &[Datum], of: &'a Type) -> String {
        let of = match of {
            Type::List(element) => self.resolved(element),
            _ => UNKNOWN,
        };
        let element = |element: &Datum| match element {
            Datum::Null => "NULL".to_owned(),
            Datum::List(elements) => self.array(elements, of),
            Datum::Text(_) | Datum::Bytes(_) => {
                let escaped = scalar(element, of).replace('\\', "\\\\").replace('"', "\\\"");
                format!("\"{escaped}\"")
            }
            _ => scalar(element, of),
        };
        format!("{{{}}}", Vec::from_iter(elements.iter().map(element)).join(","))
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

fn scalar(value: &Datum, of: &Type) -> String {
    match value {
        Datum::Text(text) => text.clone(),
        Datum::Bytes(bytes) => match Uuid::from_slice(bytes.as_bytes()) {
            Ok(uuid) if *of == Type::Uuid => uuid.to_string(),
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
        let interface = Interface::converted(registry.table(VISITS).unwrap(), &|_| false, &[]);
        let visit = Visit {
            by: Some(Uuid::nil()),
            json: "12".into(),
            photo: vec![0, 255],
        };
        let (key, value) = VISITS.entry(7, &visit).unwrap();
        let csv = Csv::new("visits", None, &[], &interface, false);
        assert_eq!(csv.header(), "key,by,json,photo\n");
        let line = csv.line(&mut Typed::default(), &key, &value).unwrap();
        assert_eq!(line, "7,00000000-0000-0000-0000-000000000000,\"\"\"12\"\"\",\\x00ff\n");
    }
}
