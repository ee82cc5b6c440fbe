//! Compares indexes, totals and references with the rows, by the catalog alone. The reader does the
//! I/O.

use std::collections::{BTreeMap, BTreeSet};

use super::catalog::{TABLES, TableState};
use super::definition::Definition;
use super::index_rules::{IndexRules, Reference, TotalRule, links_with, unlisted_shares};
use super::own::OwnTable;
use super::schema::{Lineage, dropped_indexes_in};
use super::share::{Amount, Share, is_share};
use super::sums::Total;
use super::writing::owner_of;
use super::{KeyType, name_in, range_of};
use crate::codec::Annexed;
use crate::key::{Key, KeyRange, Value};

/// What the catalog says that the rows of a table have.
#[derive(Debug)]
pub struct Expected {
    rules: IndexRules,
    ready: BTreeSet<String>,
}

/// A reference from another table.
#[derive(Debug)]
pub struct ReferenceTo(Reference);

impl ReferenceTo {
    /// The entries that refer to any row.
    pub fn entries(&self) -> KeyRange {
        self.0.children_of(range_of(&self.0.parent).start())
    }

    /// The row to which one of them refers.
    pub fn parent_of(&self, entry: &Key, value: &Value) -> Option<Key> {
        self.0.parent_of(&owner_of(value)?, entry.as_bytes())
    }
}

/// The ready totals of a table, as they follow from the rows of one snapshot.
#[derive(Debug)]
pub struct Sums {
    rules: Vec<TotalRule>,
    /// The sum is `None` once it has overflowed.
    totals: BTreeMap<Key, Total<Option<Amount>>>,
}

impl Expected {
    /// For the table that has this state.
    pub fn of(state: &TableState) -> Self {
        let ready = state.indexes.iter().filter(|index| index.is_ready);
        Self {
            rules: Lineage::of(state).unwrap_or_default().rules,
            ready: ready.map(|index| index.name.clone()).collect(),
        }
    }

    /// Whether this is the name of a total or of its ranks.
    pub fn is_total(&self, index: &str) -> bool {
        self.rules.is_total(index)
    }

    /// The name of each total and of its ranks, with the description of their keys.
    pub fn totals(&self) -> Vec<(String, Vec<u8>)> {
        let mut all = Vec::new();
        for total in &self.rules.totals {
            all.push((total.name.clone(), total.key_type.clone()));
            let of_ranks = [total.rank_type(), &total.key_type].concat();
            all.extend(total.ranks.clone().map(|ranks| (ranks, of_ranks)));
        }
        all
    }

    /// The tables to which the table refers.
    pub fn parents(&self) -> impl Iterator<Item = &str> {
        self.rules.references.iter().map(|reference| &*reference.parent)
    }

    /// Its references to one of them.
    pub fn references_to(&self, parent: &str) -> Vec<ReferenceTo> {
        let references = self.rules.references.iter().filter(|one| one.parent == parent);
        references.cloned().map(ReferenceTo).collect()
    }

    /// Whether an entry may be one of an earlier rule. No row leads to those once the catalog has
    /// another rule for their index, and its build removes them.
    pub fn may_be_outdated(&self, entry: &Key) -> bool {
        let index = name_in(entry.as_bytes()).unwrap_or_default();
        !self.ready.contains(index) && self.rules.field_rule(index).is_some()
    }

    /// The entries that may belong to a stored row.
    pub fn entries_of(&self, row: &Key, value: &Value) -> Vec<Key> {
        Annexed::of(value.as_bytes()).map_or(Vec::new(), |annex| self.rules.entries_of(row, &annex))
    }

    /// Those of them that must exist: the listed ones, and all in ready indexes.
    pub fn needed_entries(&self, row: &Key, value: &Value) -> Vec<Key> {
        let Some(annex) = Annexed::of(value.as_bytes()) else {
            return Vec::new();
        };
        let listed = annex.link_bytes().filter(|link| !is_share(link)).count();
        let mut entries = self.rules.entries_of(row, &annex);
        let implied = entries.split_off(listed);
        entries.extend(implied.into_iter().filter(|entry| self.is_in_ready_index(entry)));
        entries
    }

    /// The rows that must exist because a stored row refers to them.
    pub fn parents_of(&self, row: &Key, value: &Value) -> Vec<Key> {
        let mut parents = Vec::new();
        for reference in self
            .rules
            .references
            .iter()
            .filter(|one| self.ready.contains(&one.index))
        {
            let entries = self.entries_of(row, value).into_iter();
            parents.extend(entries.filter_map(|entry| reference.parent_of(row, entry.as_bytes())));
        }
        parents
    }

    /// Sums without any row yet.
    pub fn sums(&self) -> Sums {
        let ready = self.rules.totals.iter().filter(|one| self.ready.contains(&one.name));
        Sums {
            rules: ready.cloned().collect(),
            totals: BTreeMap::new(),
        }
    }

    fn is_in_ready_index(&self, entry: &Key) -> bool {
        name_in(entry.as_bytes()).is_some_and(|index| self.ready.contains(index))
    }
}

impl Sums {
    /// The ranges that hold the stored totals and their ranks.
    pub fn ranges(&self) -> Vec<KeyRange> {
        let names = self.rules.iter().flat_map(TotalRule::names);
        names.map(|name| range_of(name)).collect()
    }

    /// Adds the shares of a stored row.
    pub fn add(&mut self, row: &Value) {
        let Some(annex) = Annexed::of(row.as_bytes()) else {
            return;
        };
        let unlisted = unlisted_shares(&self.rules, &annex);
        for Share { key, amount } in links_with(&annex, &unlisted).filter_map(Share::of) {
            if self.rules.iter().any(|rule| rule.has_key(key)) {
                let sum = Some(Amount::default());
                let total = self.totals.entry(Key::new(key)).or_insert(Total { count: 0, sum });
                total.count += 1;
                total.sum = total.sum.and_then(|sum| sum.plus(amount));
            }
        }
    }

    /// Ends the rows. From now on it expects the ranks too.
    pub fn end_rows(&mut self) {
        let mut ranks = Vec::new();
        for (key, total) in &self.totals {
            let rule = self.rule_of(key);
            let rank = total.sum.and_then(|sum| rule.rank_of(key, rule.storable(sum)?));
            ranks.extend(rank.map(|rank| (rank, *total)));
        }
        self.totals.extend(ranks);
    }

    /// Takes an entry of one of the [ranges](Self::ranges), and says what is wrong with it.
    pub fn compare(&mut self, key: &Key, stored: &Value) -> Option<String> {
        let wanted = self.totals.remove(key).map(in_words);
        let found = self.rule_of(key).decode(stored).map(|Total { count, sum }| {
            let sum = Some(sum);
            in_words(Total { count, sum })
        });
        if found.is_some() && found == wanted {
            return None;
        }
        Some(format!(
            "{} has {}, but its rows have {}",
            self.show(key),
            found.as_deref().unwrap_or("no total"),
            wanted.as_deref().unwrap_or("none")
        ))
    }

    /// The totals that were not compared, in words.
    pub fn missing(&self) -> Vec<String> {
        let line = |key| format!("{} is missing", self.show(key));
        self.totals.keys().map(line).collect()
    }

    fn rule_of(&self, key: &Key) -> &TotalRule {
        let name = name_in(key.as_bytes());
        let has_name = |rule: &&TotalRule| rule.names().any(|own| Some(&**own) == name);
        self.rules.iter().find(has_name).expect("the key is one of a total")
    }

    fn show(&self, key: &Key) -> String {
        let rule = self.rule_of(key);
        match rule.has_key(key.as_bytes()) {
            true => KeyType(&rule.key_type).show(key),
            false => KeyType(&[rule.rank_type(), &rule.key_type].concat()).show(key),
        }
    }
}

fn in_words(Total { count, sum }: Total<Option<Amount>>) -> String {
    match sum {
        Some(sum) => format!("the count {count} and the sum {}", sum.normalized()),
        None => format!("the count {count} and a sum that overflows"),
    }
}

/// The live entries of a range.
pub type Scanned<'a> = &'a dyn Fn(&KeyRange) -> BTreeMap<Key, Value>;

/// Checks the ready indexes, totals and references of a table in a database that is in memory.
///
/// # Errors
///
/// The first fault, in words.
pub fn check_table(table: &str, scan: Scanned<'_>) -> Result<(), String> {
    let get = |key: &Key| scan(&KeyRange::new(key.clone(), key.next())).remove(key);
    let Some(state) = state_in(table, scan) else {
        return Ok(());
    };
    let expected = Expected::of(&state);
    let show = |row| KeyType(&state.key_description).show(row);
    let dropped = dropped_indexes_in(&state);
    let is_checked = |index: &&String| !expected.is_total(index) && !dropped.contains(*index);
    let mut entries = BTreeMap::new();
    for index in expected.ready.iter().filter(is_checked) {
        entries.append(&mut scan(&range_of(index)));
    }
    let rows = scan(&range_of(table));
    let mut sums = expected.sums();
    for (row, value) in &rows {
        for entry in expected.entries_of(row, value) {
            let is_own = entries.get(&entry).and_then(owner_of).as_ref() == Some(row);
            if is_own {
                entries.remove(&entry);
            } else if expected.is_in_ready_index(&entry) {
                return Err(format!("{} lacks its entry {entry}", show(row)));
            }
        }
        if let Some(parent) = expected.parents_of(row, value).iter().find(|key| get(key).is_none()) {
            return Err(format!("{} refers to {parent}, which does not exist", show(row)));
        }
        sums.add(value);
    }
    // Another table may share an index, and a row without an annex says nothing of its entries.
    let is_stray = |owner: Key| {
        name_in(owner.as_bytes()) == Some(table)
            && rows.get(&owner).is_none_or(|row| Annexed::of(row.as_bytes()).is_some())
    };
    if let Some((entry, _)) = entries.iter().find(|(_, value)| owner_of(value).is_some_and(is_stray)) {
        return Err(format!("the entry {entry} belongs to no row"));
    }
    sums.end_rows();
    for (key, stored) in sums.ranges().iter().flat_map(scan) {
        sums.compare(&key, &stored).map_or(Ok(()), Err)?;
    }
    sums.missing().pop().map_or(Ok(()), Err)
}

/// Checks that the rows have the shares that the table's code gives them. [`check_table`] has no
/// code, so it would accept a total that lacks a row together with that row's share.
///
/// # Errors
///
/// The first total that differs, in words.
pub fn check_shares(table: &Definition, scan: Scanned<'_>) -> Result<(), String> {
    let is_built = |state: &TableState| table.is_adopted_in(state) && state.building.is_none();
    let Some(state) = state_in(table.name, scan).filter(|state| is_built(state) && state.problems.is_empty()) else {
        return Ok(());
    };
    let own = OwnTable {
        table,
        build: 0,
        program: 0,
    };
    let stale = own.stale_indexes(&state, &Vec::from_iter(scan(&range_of(table.name))));
    match stale.iter().find(|index| table.rules.is_total(index)) {
        Some(total) => Err(format!("a row has added to {total} what its rule does not give")),
        None => Ok(()),
    }
}

fn state_in(table: &str, scan: Scanned<'_>) -> Option<TableState> {
    let key = TABLES.key(table);
    let stored = scan(&KeyRange::new(key.clone(), key.next())).remove(&key)?;
    TABLES.decode_value(&key, &stored).ok()
}
