//! A table as one build of a program has it, compared with the catalog.

use std::collections::BTreeSet;

use super::entries::{IndexEntries, Kind};
use super::index_rules::{IndexRules, links_with, unlisted_shares};
use super::schema::Lineage;
use super::share::index_of;
use crate::codec::Annexed;
use crate::key::{Key, Value};
use crate::table::Definition;
use crate::table::catalog::TableState;
use crate::table::declaration::{Declare, RuleCheck};
use crate::thunk::catch;
use crate::transaction::ThunkId;

/// A table as one build of a program has it.
#[derive(Clone, Copy, Debug)]
pub struct OwnTable<'a> {
    /// The table.
    pub table: &'a Definition,
    /// Tells builds of the program apart.
    pub build: u64,
    /// The same, but alike on all nodes of a cluster that run one build.
    pub program: u64,
}

/// What a program has found out by reading all rows of a table.
#[derive(Clone, Debug, Default)]
pub struct Findings {
    /// Whether rows are to be rewritten, if it has checked their type.
    pub is_outdated: Option<bool>,
    /// The indexes whose entries its rule would not give, if it has compared those.
    pub stale: Option<BTreeSet<String>>,
}

impl OwnTable<'_> {
    /// The call that enters the table into the catalog.
    pub fn declaration(self, found: Findings) -> (ThunkId, Value) {
        let declare = Declare {
            build: self.table.build_of(self.build),
            checked: found.is_outdated,
            rule: self.table.has_handwritten_rule.then_some(RuleCheck {
                program: self.program,
                stale: found.stale,
            }),
        };
        let arguments = crate::codec::encode_value(&declare).unwrap_or_default();
        (self.table.thunk(), arguments)
    }

    /// Whether only the stored rows can show that the rule of the indexes has changed.
    pub fn has_handwritten_rule(self) -> bool {
        self.table.has_handwritten_rule
    }

    /// Whether another program's rule may have written the entries.
    pub fn needs_rule_check(self, state: &TableState) -> bool {
        let checked_by = Lineage::of(state).and_then(|lineage| lineage.rule_checked_by);
        self.has_handwritten_rule() && checked_by != Some(self.program)
    }

    /// The ready indexes in which these stored rows have other entries than the rule gives them.
    pub fn stale_indexes(self, state: &TableState, rows: &[(Key, Value)]) -> BTreeSet<String> {
        let rules = Lineage::of(state).unwrap_or_default().rules;
        let is_ready = |name: &String| state.indexes.iter().any(|index| index.is_ready && index.name == *name);
        let differing = rows.iter().flat_map(|(key, value)| self.differing(&rules, key, value));
        differing.filter(is_ready).collect()
    }

    fn differing(self, rules: &IndexRules, key: &Key, value: &Value) -> Vec<String> {
        let row = (key, value);
        let by_rule = catch(|| self.table.rows.add_entries(row, IndexEntries::default()));
        let (Ok(Some(by_rule)), Some(annex)) = (by_rule, Annexed::of(value.as_bytes())) else {
            return Vec::new();
        };
        let wanted = by_rule.iter().filter(|(_, entry)| entry.kind != Kind::Wrapped);
        let wanted = BTreeSet::from_iter(wanted.map(|(key, _)| key));
        let implied = rules.implied(key, &annex);
        let unlisted = unlisted_shares(&rules.totals, &annex);
        let mut held = BTreeSet::from_iter(links_with(&annex, &unlisted));
        held.extend(implied.iter().map(|(key, _)| key));
        let differing = wanted.symmetric_difference(&held).filter_map(|link| index_of(link));
        differing.map(str::to_owned).collect()
    }

    /// The thunk with which logs of level 3 declare the table. Nothing submits it any more.
    pub fn former_thunk(self) -> ThunkId {
        self.table.former_thunk()
    }

    /// Whether the rows cannot be read by the earlier type once this one has been declared.
    pub fn is_one_way(self, state: &TableState) -> bool {
        self.table.is_one_way(state)
    }

    /// Whether its [declaration](Self::declaration) has taken effect.
    pub fn is_adopted_in(self, state: &TableState) -> bool {
        self.table.is_adopted_in(state)
    }

    /// Whether this build may have changed the type of the rows in a way that the catalog cannot
    /// see.
    pub fn needs_check(self, state: &TableState) -> bool {
        self.table.needs_check(state, self.build)
    }

    /// Whether names in the key have changed, so that only the rows can show that they keep their
    /// keys.
    pub fn renames_key(self, state: &TableState) -> bool {
        Lineage::of(state).is_some_and(|stored| self.table.renames_key(&stored))
    }

    /// The tables and indexes for which the program's calls wait because of this table's
    /// migrations. One that the catalog has yet to learn of will change the table too.
    pub fn awaited_tables(self, state: &TableState) -> BTreeSet<String> {
        let mut awaited = Lineage::of(state).unwrap_or_default().taken;
        let is_known = |name: &&str| state.migrations.iter().any(|known| known.name == *name);
        if !self.table.awaited_migrations().iter().all(is_known) {
            awaited.insert(self.table.name.to_owned());
        }
        awaited
    }

    /// Whether the catalog has this definition, with the same earlier types.
    pub fn is_unchanged_in(self, state: &TableState) -> bool {
        self.table.is_unchanged_in(state)
    }

    /// The check of a stored row that a build under this `state` makes. It returns whether the row
    /// needs an alias or a conversion, or how the type would misread it.
    pub fn row_check(self, state: &TableState) -> impl Fn(&Key, &Value) -> Result<bool, String> {
        let evidence = Definition::evidence(state);
        move |key, value| self.table.check_row((key, value), evidence, 1)
    }

    /// The keys that a stored row claims in unique indexes.
    pub fn unique_keys(self, key: &Key, value: &Value) -> Vec<Key> {
        self.table.unique_keys((key, value))
    }

    /// The type of the keys of an index, if the table has it.
    pub fn index_key_type(&self, index: &str) -> Option<crate::table::KeyType<'_>> {
        self.table.index_key_type(index)
    }
}

/// Whether the last build of a table has ended with problems.
pub fn has_failed(state: &TableState) -> bool {
    state.building.is_none() && !state.problems.is_empty()
}
