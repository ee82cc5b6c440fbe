//! The times in a row, for a reader at a terminal. A stored `Hlc` looks like any other integer, so
//! only a program that has registered the table can find them.

use std::io::{IsTerminal, stdout};

use plimsoll::thunk::Registry;
use plimsoll::time::Hlc;
use plimsoll_core::thunk::interface::Interface;
use plimsoll_core::thunk::schema::types::Type;
use serde_json::Value as Json;

use crate::ask::shown::json_line;

/// Prints the rows of one table.
pub(super) struct RowLines(Interface);

impl RowLines {
    pub(super) fn new(registry: &Registry, table: Option<&str>) -> Self {
        let table = table.filter(|_| stdout().is_terminal());
        Self(Interface::of(registry, &|_| false, &|name| Some(name) == table, &[]))
    }

    /// The row as JSON, and on a terminal its times behind it.
    pub(super) fn line(&self, row: &Json) -> String {
        let mut times = Vec::new();
        for table in &self.0.tables {
            for (name, of) in [("key", &table.key), ("value", &table.row), ("expires", &Type::TimeText)] {
                self.find(name, of, &row[name], &mut times);
            }
        }
        match times.is_empty() {
            true => json_line(row),
            false => format!("{}  # {}\n", json_line(row).trim_end(), times.join(", ")),
        }
    }

    fn find(&self, name: &str, of: &Type, json: &Json, times: &mut Vec<String>) {
        let shown = |time| format!("{name}: {}", super::backup::shown(time));
        match (of, json) {
            (Type::Time, _) => times.extend(json.as_u64().map(Hlc::from_bits).map(shown)),
            (Type::TimeText, Json::String(text)) => times.extend(text.parse().ok().map(shown)),
            (Type::Nullable(part), _) => self.find(name, part, json, times),
            (Type::Named(index), Json::Array(_) | Json::Object(_)) => {
                self.find(name, &self.0.definitions[*index].body, json, times);
            }
            (Type::List(part) | Type::Pairs(part), Json::Array(all)) => {
                all.iter().for_each(|one| self.find(name, part, one, times));
            }
            (Type::Map(part), Json::Object(all)) => all.values().for_each(|one| self.find(name, part, one, times)),
            (Type::Tuple(parts), Json::Array(all)) => {
                std::iter::zip(parts, all).for_each(|(part, one)| self.find(name, part, one, times));
            }
            (Type::Struct(fields), _) => {
                for field in fields {
                    self.find(field.name, &field.content, &json[field.name], times);
                }
            }
            (Type::Enum(variants), _) => {
                for (variant, content) in variants {
                    content
                        .iter()
                        .for_each(|part| self.find(name, part, &json[variant], times));
                }
            }
            _ => {}
        }
    }
}
