//! What a tool must know of a table's type to write its rows as CSV. A stored row does not tell a
//! text from a JSON string, or a `Vec<u8>` from other lists, but their cells must differ.

use serde::{Deserialize, Serialize};

use crate::table::definition::Definition;
use crate::thunk::schema::explorer::Explorer;
use crate::thunk::schema::merge::merge;
use crate::thunk::schema::types::{self, Form, Type};

/// Ends the descent into a type that contains itself.
const DEPTH_MAX: usize = 8;

/// How a value is written in a cell.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CellForm {
    /// The type asks for what it wants, so the stored value says enough.
    Plain,
    /// The type may go by what a cell looks like, as with serde's `untagged` and `flatten`.
    Untyped,
    /// Any value of JSON.
    Json,
    /// A UUID, which is stored as bytes.
    Uuid,
    /// A `Vec<u8>`, which is stored as a list.
    Bytes,
    /// A list of such elements.
    Array(Box<CellForm>),
}

/// The forms of a table's rows.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct RowForms {
    /// That of a whole row.
    pub whole: CellForm,
    /// Those of its fields, by name. It is empty unless the rows are structs that name them.
    pub fields: Vec<(String, CellForm)>,
}

impl RowForms {
    /// Returns `None` unless `name` is that of `table`, or of one of its totals.
    pub fn of(table: &Definition, name: &str) -> Option<Self> {
        let mut row_types = table.total_types().chain([(table.name, table.row_type)]);
        let (_, row_type) = row_types.find(|(known, _)| *known == name)?;
        let mut explorer = Explorer::telling_uuids();
        let mut row = explorer.explore(row_type, Form::Row, name);
        let merged = merge(explorer, &[]);
        row.renumber(&merged.indexes);
        let definitions = &merged.definitions;

        let mut fields = Vec::new();
        if let Type::Named(index) = row
            && let Type::Struct(declared) = &definitions[index].body
        {
            for field in declared {
                fields.push((field.name.to_owned(), form_of(&field.content, definitions, 0)));
            }
        }
        let whole = form_of(&row, definitions, 0);
        Some(Self { whole, fields })
    }
}

fn form_of(content: &Type, definitions: &[types::Definition], depth: usize) -> CellForm {
    const BYTE: Type = Type::Integer {
        bits: 8,
        is_signed: false,
    };
    if depth > DEPTH_MAX {
        return CellForm::Untyped;
    }
    let of_part = |part: &Type| form_of(part, definitions, depth + 1);
    match content {
        Type::Named(index) => of_part(&definitions[*index].body),
        Type::Nullable(inner) => of_part(inner),
        Type::Any => CellForm::Json,
        Type::Unknown(_) => CellForm::Untyped,
        Type::Uuid => CellForm::Uuid,
        Type::List(element) if **element == BYTE => CellForm::Bytes,
        Type::List(element) => match of_part(element) {
            CellForm::Json | CellForm::Untyped => CellForm::Untyped,
            element => CellForm::Array(Box::new(element)),
        },
        Type::Tuple(parts) if parts.iter().any(|part| of_part(part) != CellForm::Plain) => CellForm::Untyped,
        _ => CellForm::Plain,
    }
}
