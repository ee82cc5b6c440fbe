//! Where a generated client converts what a node sends, so that each value has the form of its type.
//!
//! A node shows a stored UUID as bytes, and a float that is not finite as text in stored data and as
//! `null` in an output. Those formats are released, so the generated client converts them by a table
//! of *forms*, which is a literal of both languages. Dates and decimals arrive as text, of which
//! Python makes its own types. A form is one of these:
//!
//! ```text
//! "uuid", "float"     such a value, and likewise "date", "time", "datetime" and "decimal"
//! "float?"            a float or null
//! "Post"              the form of that definition
//! [form]              each element of a list, or each value of a map
//! {"name": form}      these fields, variants or positions of a tuple
//! ```

use super::names::{self, quoted};
use plimsoll_core::codec::notation::Notation;
use plimsoll_core::thunk::interface::Interface;
use plimsoll_core::thunk::schema::types::Type;

/// The table of forms, by kind and name.
pub(super) struct Conversions(String);

impl Conversions {
    /// `None` if no value needs a conversion.
    pub(super) fn of(interface: &Interface) -> Option<Self> {
        let forms = Forms::of(interface);
        let thunks = names::thunks(&interface.thunks);
        let queries = names::queries(&interface.queries);
        let outputs = |all: &[names::Callable<'_>]| {
            entries(all.iter().map(|(name, one)| (name.clone(), forms.form(&one.output))))
        };
        let refusals = thunks.iter().chain(&queries).map(|(name, one)| {
            // The first is the function's own type. Other errors have no detail, which is no NaN.
            let detail = one.refusals.first().map(|own| Type::Nullable(Box::new(own.clone())));
            (name.clone(), detail.and_then(|detail| forms.form(&detail)))
        });
        let mut refusals = entries(refusals);
        refusals.sort();
        refusals.dedup_by(|one, other| one.0 == other.0);
        let entry =
            |name, key: &Type, row: &Type| (quoted(name), forms.form(&Type::Tuple(vec![key.clone(), row.clone()])));
        let tables = interface.tables.iter().map(|one| entry(one.name, &one.key, &one.row));
        let feeds = interface.feeds.iter().map(|one| entry(one.name, &one.key, &one.row));
        let received = interface.definitions.iter().filter(|one| !one.is_only_sent);
        let kinds = [
            (
                "types",
                entries(received.map(|one| (quoted(&one.name), forms.form(&one.body)))),
            ),
            ("thunks", outputs(&thunks)),
            ("queries", outputs(&queries)),
            ("refusals", refusals),
            ("tables", entries(tables)),
            ("feeds", entries(feeds)),
        ];
        if kinds.iter().all(|(_, all)| all.is_empty()) {
            return None;
        }
        let lines = kinds.iter().map(|(kind, all)| {
            let all = String::from_iter(all.iter().map(|(name, form)| format!("    {name}: {form},\n")));
            format!("  \"{kind}\": {{\n{all}  }},\n")
        });
        Some(Self(format!("{{\n{}}}", String::from_iter(lines))))
    }

    pub(super) fn literal(&self) -> &str {
        &self.0
    }
}

/// The quoted names that have a form, each with it.
fn entries(all: impl Iterator<Item = (String, Option<String>)>) -> Vec<(String, String)> {
    all.filter_map(|(name, form)| Some((name, form?))).collect()
}

struct Forms<'a> {
    interface: &'a Interface,
    /// For each definition, whether it holds a value that is converted.
    is_converted: Vec<bool>,
}

impl<'a> Forms<'a> {
    /// Definitions may contain each other, so this looks at all of them until nothing changes.
    fn of(interface: &'a Interface) -> Self {
        let is_converted = vec![false; interface.definitions.len()];
        let mut forms = Self {
            interface,
            is_converted,
        };
        loop {
            let next = Vec::from_iter(interface.definitions.iter().map(|one| forms.form(&one.body).is_some()));
            if next == forms.is_converted {
                return forms;
            }
            forms.is_converted = next;
        }
    }

    /// `None` if values of this type stay as they arrive.
    fn form(&self, of: &Type) -> Option<String> {
        match of {
            Type::Uuid => Some(quoted("uuid")),
            Type::Notated(Notation::Date) => Some(quoted("date")),
            Type::Notated(Notation::Time) => Some(quoted("time")),
            Type::Notated(Notation::DateTime | Notation::OffsetDateTime) => Some(quoted("datetime")),
            Type::Notated(Notation::Decimal) => Some(quoted("decimal")),
            Type::Float => Some(quoted("float")),
            Type::Nullable(part) if **part == Type::Float => Some(quoted("float?")),
            Type::Nullable(part) => self.form(part),
            Type::List(part) | Type::Map(part) | Type::Pairs(part) => Some(format!("[{}]", self.form(part)?)),
            Type::Tuple(parts) => self.parts(parts.iter().enumerate().map(|(at, part)| (at.to_string(), part))),
            Type::Struct(fields) => self.parts(fields.iter().map(|field| (field.name.to_owned(), &field.content))),
            Type::Enum(variants) => {
                let contents = variants
                    .iter()
                    .filter_map(|(name, content)| Some(((*name).to_owned(), content.as_ref()?)));
                self.parts(contents)
            }
            Type::Named(index) => self.is_converted[*index].then(|| quoted(&self.interface.definitions[*index].name)),
            _ => None,
        }
    }

    fn parts<'t>(&self, parts: impl Iterator<Item = (String, &'t Type)>) -> Option<String> {
        let all = entries(parts.map(|(name, part)| (quoted(&name), self.form(part))));
        let all = Vec::from_iter(all.iter().map(|(name, form)| format!("{name}: {form}")));
        (!all.is_empty()).then(|| format!("{{{}}}", all.join(", ")))
    }
}
