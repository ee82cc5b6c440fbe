//! The file of placement rules.

use std::path::Path;

use plimsoll::groups::Rule;
use plimsoll::key::{Key, KeyRange};
use plimsoll::thunk::Registry;
use plimsoll_core::groups::implied::rule_mistake;
use plimsoll_core::table::range_of;
use serde::Deserialize;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct File {
    place: Vec<Entry>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Entry {
    table: Option<String>,
    prefix: Option<String>,
    group: Option<u32>,
    buckets: Option<u16>,
    hashed_by: Option<String>,
    #[serde(default)]
    shared: bool,
}

/// Reads the rules, and lists those that look mistaken. That is no error, because a table need not
/// be registered. The error says in words what is wrong with the file.
pub(crate) fn read(path: &Path, registry: &Registry) -> Result<(Vec<Rule>, Vec<String>), String> {
    let shown = path.display();
    let text = plimsoll::internal::text::read(path).map_err(|error| format!("{shown}: cannot be read: {error}"))?;
    let file: File = toml::from_str(&text).map_err(|error| format!("{shown}: {error}"))?;
    let rule = |(entry, number): (&Entry, u32)| entry.rule().map_err(|why| format!("{shown}: rule {number} {why}"));
    let mistake = |(entry, number): (&Entry, u32)| {
        let why = rule_mistake(registry, entry.table.as_ref()?, entry.hashed_by.as_deref())?;
        Some(format!("{shown}: rule {number} {why}"))
    };
    let entries = || file.place.iter().zip(1..);
    Ok((
        entries().map(rule).collect::<Result<_, _>>()?,
        entries().filter_map(mistake).collect(),
    ))
}

impl Entry {
    fn rule(&self) -> Result<Rule, String> {
        let range = match (&self.table, &self.prefix) {
            (Some(table), None) if table.is_empty() || table.trim() != table => {
                return Err(format!(
                    "has a table name that is empty, or has blanks around it: `{table}`"
                ));
            }
            (Some(table), None) => range_of(table),
            (None, Some(prefix)) => KeyRange::prefix(Key::new(prefix.as_bytes())),
            _ => return Err("needs either `table` or `prefix`".into()),
        };
        match (self.group, self.buckets, &self.hashed_by) {
            (None, None, None) if self.shared => Ok(Rule::shared(range)),
            _ if self.shared => Err("is `shared`, and so can have no `group`, `buckets` or `hashed_by`".into()),
            (Some(group), None, None) => Ok(Rule::in_group(range, group)),
            (None, Some(buckets), None) => Ok(Rule::hashed(range, buckets)),
            (None, None, Some(component)) => Ok(Rule::hashed_by_name(
                self.table.as_ref().ok_or("needs `table` for `hashed_by`")?,
                component,
            )),
            _ => Err("needs exactly one of `group`, `buckets`, `hashed_by` and `shared`".into()),
        }
    }
}

#[cfg(test)]
mod tests {
    use plimsoll::table::Table;

    use super::*;

    #[test]
    fn a_rule_that_fits_no_table_of_the_program_is_named() {
        let (mut registry, file) = (Registry::with_builtins(), tempfile::NamedTempFile::new().unwrap());
        registry.table(Table::<(String, u64), u8>::new("posts")).unwrap();
        let said = |rule: &str| {
            std::fs::write(&file, format!("place = [{{ {rule} }}]")).unwrap();
            read(file.path(), &registry).map_or_else(|error| error, |(_, mistakes)| mistakes.concat())
        };
        for rule in [
            "table = 'posts', hashed_by = 'String'",
            "table = 'posts', group = 1",
            "prefix = 'p', group = 1",
        ] {
            assert_eq!(said(rule), "");
        }
        for (rule, named) in [
            (
                "table = 'Posts', group = 1",
                "`Posts`, but this program registers only `posts`",
            ),
            ("table = 'posts ', shared = true", "`posts `"),
            ("table = 'posts', hashed_by = 'u64'", "by `u64`"),
        ] {
            assert!(said(rule).contains(named), "{}", said(rule));
        }
    }
}
