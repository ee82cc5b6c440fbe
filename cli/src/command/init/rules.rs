//! The file of placement rules.

use std::path::Path;

use plimsoll::groups::Rule;
use plimsoll::key::{Key, KeyRange};
use plimsoll::table::range_of;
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

/// Reads the rules. The error says in words what is wrong with the file.
pub(super) fn read(path: &Path) -> Result<Vec<Rule>, String> {
    let shown = path.display();
    let text = plimsoll::text::read(path).map_err(|error| format!("{shown}: cannot be read: {error}"))?;
    let file: File = toml::from_str(&text).map_err(|error| format!("{shown}: {error}"))?;
    let rule = |(entry, number): (&Entry, u32)| entry.rule().map_err(|why| format!("{shown}: rule {number} {why}"));
    file.place.iter().zip(1..).map(rule).collect()
}

impl Entry {
    fn rule(&self) -> Result<Rule, &'static str> {
        let range = match (&self.table, &self.prefix) {
            (Some(table), None) if table.is_empty() || table.trim() != table => {
                return Err("has a table name that is empty, or has blanks around it");
            }
            (Some(table), None) => range_of(table),
            (None, Some(prefix)) => KeyRange::prefix(Key::new(prefix.as_bytes())),
            _ => return Err("needs either `table` or `prefix`"),
        };
        match (self.group, self.buckets, &self.hashed_by) {
            (None, None, None) if self.shared => Ok(Rule::shared(range)),
            _ if self.shared => Err("is `shared`, and so can have no `group`, `buckets` or `hashed_by`"),
            (Some(group), None, None) => Ok(Rule::in_group(range, group)),
            (None, Some(buckets), None) => Ok(Rule::hashed(range, buckets)),
            (None, None, Some(component)) => Ok(Rule::hashed_by_name(
                self.table.as_ref().ok_or("needs `table` for `hashed_by`")?,
                component,
            )),
            _ => Err("needs exactly one of `group`, `buckets`, `hashed_by` and `shared`"),
        }
    }
}
