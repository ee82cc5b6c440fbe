//! Which part of a row each column of the input is.

use std::str::FromStr;

use plimsoll_core::table::input::is_same_word;
use plimsoll_core::table::put_rows::Layout;

/// The value of `--rename`.
#[derive(Clone)]
pub(super) struct Rename {
    column: String,
    field: String,
}

impl FromStr for Rename {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let names = text.rsplit_once('=').filter(|(_, field)| !field.is_empty());
        let (column, field) = names.ok_or("expected a column and a field, as in amount=cents")?;
        Ok(Self {
            column: column.to_owned(),
            field: field.to_owned(),
        })
    }
}

/// What a column is for.
#[derive(Clone, PartialEq, Eq)]
pub(super) enum Role {
    Ignored,
    /// The key of a row that is not derived.
    Key,
    /// The whole value of such a row.
    Value,
    Field(String),
}

impl Role {
    /// Whether two columns say the same thing, so that one of them would be lost.
    pub(super) fn overlaps(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Ignored, _) => false,
            (Self::Value, Self::Field(_)) | (Self::Field(_), Self::Value) => true,
            _ => self == other,
        }
    }
}

/// The names that a table has, and those that the user has added.
#[derive(Clone)]
pub(super) struct Columns {
    pub(super) table: String,
    pub(super) layout: Layout,
    pub(super) renamed: Vec<Rename>,
    pub(super) ignored: Vec<String>,
}

/// `name` among `names`, or else the only one that differs in letter case and spaces.
fn find<'a>(names: &'a [String], name: &str) -> Option<&'a String> {
    let mut alike = names.iter().filter(|known| is_same_word(known, name));
    let only = alike.next().filter(|_| alike.next().is_none());
    names.iter().find(|known| *known == name).or(only)
}

impl Columns {
    pub(super) fn role_of(&self, column: &str) -> Result<Role, String> {
        if self.ignored.iter().any(|ignored| is_same_word(ignored, column)) {
            return Ok(Role::Ignored);
        }
        let rename = self.renamed.iter().find(|rename| is_same_word(&rename.column, column));
        let name = rename.map_or(column.trim(), |rename| &rename.field);
        let Layout { fields, key_fields } = &self.layout;
        let field = find(fields.as_ref().unwrap_or(key_fields), name);
        if key_fields.is_empty() && is_same_word(name, "key") {
            return Ok(Role::Key);
        }
        if key_fields.is_empty() && is_same_word(name, "value") && field.is_none() {
            return Ok(Role::Value);
        }
        match (field, fields) {
            (Some(field), _) => Ok(Role::Field(field.clone())),
            // The type does not list its fields, and will refuse an unknown one itself.
            (None, None) => Ok(Role::Field(name.to_owned())),
            (None, Some(fields)) => Err(format!(
                "table {} has no field {name:?}, only {}; pass --rename {:?} or --ignore {column:?}",
                self.table,
                fields.join(", "),
                format!("{column}=FIELD"),
            )),
        }
    }

    /// What a header must have. A field of the key that serde knows under another name is left out.
    pub(super) fn roles_of_key(&self) -> Vec<Role> {
        let Layout { fields, key_fields } = &self.layout;
        if key_fields.is_empty() {
            return vec![Role::Key];
        }
        let fields = fields.as_ref().unwrap_or(key_fields);
        let found = key_fields.iter().filter_map(|name| find(fields, name));
        found.cloned().map(Role::Field).collect()
    }

    /// The names of the key's columns, for errors.
    pub(super) fn names_of_key(&self) -> String {
        match &self.layout.key_fields[..] {
            [] => "key".to_owned(),
            names => names.join(", "),
        }
    }

    /// Whether a row could have all these fields itself.
    pub(super) fn has_fields(&self, names: &[&str]) -> bool {
        let fields = self.layout.fields.as_deref().unwrap_or_default();
        names.iter().all(|name| fields.iter().any(|field| field == name))
    }

    /// What the input calls a field.
    pub(super) fn column_of<'a>(&'a self, field: &'a str) -> &'a str {
        let rename = self.renamed.iter().find(|rename| is_same_word(&rename.field, field));
        rename.map_or(field, |rename| &rename.column)
    }
}
