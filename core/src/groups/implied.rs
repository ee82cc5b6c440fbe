//! The rules that follow from a program's tables when a database is created (P-10).

use super::rule::{Rule, Target};
use crate::table::range_of;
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
