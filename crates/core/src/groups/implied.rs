//! The rules that follow from a program's tables, when a database is created or a deploy adds to
//! them (P-10).

use super::map::GroupMap;
use super::rule::{Leading, Rule, Target};
use crate::table::{Definition, KeyType, range_of};
use crate::thunk::Registry;

/// The rules for partitioned tables, and for the indexes that can lie with their rows. They go
/// before the `given` ones, which thus win.
pub fn implied_rules(registry: &Registry, given: &[Rule]) -> Vec<Rule> {
    let mut implied = Vec::new();
    for table in registry.tables() {
        implied.extend(rule_of_rows(table));
        let rows = range_of(table.name());
        let rule = implied.iter().chain(given).rfind(|rule| rule.range.covers(&rows));
        if let Some(Target::Leading(by)) = rule.map(|rule| rule.target.clone()) {
            implied.extend(rules_of_indexes(table, &by));
        }
    }
    implied
}

/// Those of these rules that `map` lacks, where no other rule has placed the keys. The rules of one
/// set are only of use together.
pub fn lacking_rules(registry: &Registry, map: &GroupMap) -> Vec<Vec<Rule>> {
    // An index may have been dropped, and made anew with another key.
    let is_lacking = |rule: &Rule| match map.implied_target(&rule.range) {
        Some(Target::Buckets(_)) => true,
        Some(local @ Target::Local(..)) => local != rule.target,
        _ => false,
    };
    let mut sets = Vec::new();
    for table in registry.tables() {
        if let Some(Target::Leading(by)) = map.implied_target(&range_of(table.name())) {
            sets.extend(rules_of_indexes(table, &by).filter(is_lacking).map(|rule| vec![rule]));
        } else if let Some(rows) = rule_of_rows(table).filter(is_lacking)
            && let Target::Leading(by) = &rows.target
        {
            let indexes = rules_of_indexes(table, by).filter(is_lacking);
            sets.push([rows.clone()].into_iter().chain(indexes).collect());
        }
    }
    sets
}

/// The `given` rules, behind those for the indexes of the tables that they partition.
pub fn with_local_indexes(registry: &Registry, map: &GroupMap, given: Vec<Rule>) -> Vec<Rule> {
    let mut rules = Vec::new();
    for table in registry.tables() {
        let rows = range_of(table.name());
        let rule = given.iter().rfind(|rule| rule.range.covers(&rows));
        if let Some(Target::Leading(by)) = rule.map(|rule| &rule.target)
            && map.implied_target(&rows) != Some(Target::Leading(by.clone()))
        {
            rules.extend(rules_of_indexes(table, by));
        }
    }
    rules.extend(given);
    rules
}

fn rule_of_rows(table: &Definition) -> Option<Rule> {
    let (described, name) = table.partition.as_ref()?;
    Some(Rule::leading(range_of(table.name()), described, name))
}

/// The rules that keep index entries and totals with their rows, which are hashed by these
/// components.
fn rules_of_indexes(table: &Definition, by: &Leading) -> impl Iterator<Item = Rule> {
    let totals = table
        .totals_by_partition()
        .map(|(total, before)| (total, KeyType(before.0)));
    table
        .indexes_with_row_keys()
        .chain(totals)
        .filter_map(|(index, before)| {
            let range = range_of(index);
            if before.0.is_empty() {
                let target = Target::Leading(by.within(&range));
                return Some(Rule { range, target });
            }
            Some(Rule {
                target: Target::Local(by.within(&range), before.widths()?),
                range,
            })
        })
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
