//! The rules that follow from a program's tables when a database is created (P-10).

use super::rule::{Rule, Target};
use crate::table::{KeyType, range_of};
use crate::thunk::Registry;

/// The rules for partitioned tables, and for the indexes that can lie with their rows. They go
/// before the `given` ones, which thus win.
pub fn implied_rules(registry: &Registry, given: &[Rule]) -> Vec<Rule> {
    let mut implied = Vec::new();
    for table in registry.tables() {
        let rows = range_of(table.name());
        implied.extend(
            table
                .partition
                .as_ref()
                .map(|(described, name)| Rule::leading(rows.clone(), described, name)),
        );
        let rule = implied.iter().chain(given).rfind(|rule| rule.range.covers(&rows));
        let Some(Target::Leading(by)) = rule.map(|rule| rule.target.clone()) else {
            continue;
        };
        implied.extend(table.indexes_with_row_keys().filter_map(|(index, before)| {
            let range = range_of(index);
            Some(Rule {
                target: Target::Local(by.within(&range), before.widths()?),
                range,
            })
        }));
    }
    implied
}

/// Why a rule for the table or index of this name looks mistaken to a program, if it does.
pub fn rule_mistake(registry: &Registry, name: &str, hashed_by: Option<&str>) -> Option<String> {
    if let Some(table) = registry.tables().find(|table| table.name() == name) {
        let (by, first) = (hashed_by?, KeyType(table.key_type().0.get(..1)?));
        return (!first.may_be(KeyType(&[KeyType::letter_of(by)?])))
            .then(|| format!("hashes the table `{name}` by `{by}`, but its keys begin with another type"));
    }
    if registry
        .tables()
        .flat_map(|table| table.declared)
        .any(|index| index.name == name)
    {
        return None;
    }
    let tables = Vec::from_iter(registry.tables().map(|table| format!("`{}`", table.name())));
    let tables = if tables.is_empty() {
        "no table".to_owned()
    } else {
        format!("only {}", tables.join(", "))
    };
    Some(format!("names the table `{name}`, but this program registers {tables}"))
}
