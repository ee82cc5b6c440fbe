//! The [rules](super::index_rules) that a definition declares, and what their changes need.

use std::collections::BTreeSet;

use super::catalog::TableState;
use super::definition::{Definition, collected};
use super::entries::{Derived, Index, IndexEntries};
use super::index_rules::{Field, FieldRule, IndexRules, Reference, ShareRule, TotalRule, within};
use super::{begin, range_of};
use crate::codec::{self, Annexed};
use crate::key::{Key, Value};
use crate::record::Rules;
use crate::thunk::catch;

impl Definition {
    pub(super) fn own_rules(&self) -> IndexRules {
        let all = || self.declared.iter();
        let mut fields = Vec::from_iter(all().filter_map(field_rule));
        if self.has_checked_rules() {
            fields.retain(|rule| self.samples.iter().all(|sample| self.agrees_on(rule, sample)));
        }
        IndexRules {
            fields,
            totals: all().filter_map(total_rule).collect(),
            references: all().filter_map(reference).collect(),
            ..IndexRules::default()
        }
    }

    /// Whether the rules of fields have been compared with the code on the samples, so that a build
    /// can do without the code. A conversion or a handwritten rule need not expect a sample.
    pub(super) fn has_checked_rules(&self) -> bool {
        !self.has_handwritten_rule && self.earlier_outlines.is_empty()
    }

    fn agrees_on(&self, rule: &FieldRule, sample: &Value) -> bool {
        let compare = || {
            let mut row = Vec::new();
            begin(self.name, &mut row);
            if !self.rows.encode_own_key(range_of(self.name).start(), sample, &mut row) {
                return None;
            }
            let row = Key::new(row);
            let by_code = self.rows.add_entries((&row, sample), IndexEntries::default())?;
            let by_code = by_code.iter().map(|(key, _)| key);
            let mut key = Vec::new();
            let has_entry = rule.append_key(&row, Annexed::of(sample.as_bytes())?.fields(), &mut key)?;
            let by_rule = has_entry.then_some(&key[..]);
            Some(by_code.filter(|key| within(&rule.index, key).is_some()).eq(by_rule))
        };
        catch(compare) == Ok(Some(true))
    }

    /// Adds the totals and references that must be built, although an index of their name may be
    /// ready. `converts` says that rows may get other values.
    pub(super) fn add_changed_rules(
        &self,
        stored: &IndexRules,
        converts: bool,
        stale: &mut BTreeSet<String>,
    ) -> Result<(), String> {
        let own = &self.rules;
        let new_totals = own.totals.iter().filter(|total| !stored.totals.contains(total));
        let new_references = own.references.iter().filter(|one| !stored.references.contains(one));
        let mut new = (new_totals.map(|total| &total.name))
            .chain(new_references.map(|one| &one.index))
            .peekable();
        if let Some(index) = new.peek().filter(|_| !codec::follows(Rules::Level7)) {
            return Err(format!(
                "{index} is a total or a reference, which needs level 7; finish the upgrade of all members first"
            ));
        }
        stale.extend(new.cloned());
        let former = stored.totals.iter().filter(|total| !own.totals.contains(total));
        stale.extend(former.flat_map(TotalRule::names).cloned());
        for total in &own.totals {
            // A sum of converted and unconverted rows would mean nothing.
            if converts || total.names().any(|name| stale.contains(name)) {
                stale.extend(total.names().cloned());
            }
        }
        Ok(())
    }

    /// The rules for the indexes of `state`. `goes_on` says that its build does not begin again.
    pub(super) fn plan_rules(&self, state: &mut TableState, stored: &IndexRules, goes_on: bool) -> IndexRules {
        let mut fields = Vec::new();
        for index in &state.indexes {
            // Rows have entries by the stored rule, which only a build can replace.
            let kept = stored.field_rule(&index.name).filter(|_| index.is_ready || goes_on);
            let own = self.rules.field_rule(&index.name);
            fields.extend(kept.or(own.filter(|_| codec::follows(Rules::Level7))).cloned());
        }
        let rules = IndexRules {
            fields,
            summed_before: stored.summed_before.clone().filter(|_| goes_on),
            ..self.rules.clone()
        };
        if rules.summed_before.is_some() {
            // They were emptied before the first row was added.
            state.to_clean.retain(|index| !rules.is_total(index));
        }
        rules
    }
}

#[doc(hidden)]
impl Definition {
    /// Whether it declares a total or a reference.
    pub fn has_totals_or_references(&self) -> bool {
        !self.rules.totals.is_empty() || self.has_references()
    }

    /// Whether it declares a reference.
    pub fn has_references(&self) -> bool {
        !self.rules.references.is_empty()
    }

    /// Whether it has rules that only a record of level 7 enters into the catalog.
    pub fn has_index_rules(&self) -> bool {
        !self.rules.is_empty()
    }

    /// The other rows to which a stored row refers; none if it cannot be read.
    pub fn parents_of(&self, row @ (key, _): (&Key, &Value)) -> Vec<Key> {
        if !self.has_references() {
            return Vec::new();
        }
        let entries = catch(|| self.rows.add_entries(row, IndexEntries::default()));
        let mut parents = Vec::new();
        for (entry, _) in entries.iter().flatten().flat_map(IndexEntries::iter) {
            parents.extend(self.rules.references.iter().filter_map(|one| one.parent_of(key, entry)));
        }
        parents.retain(|parent| parent != key);
        parents
    }

    /// The totals that cannot lie in the groups of their rows.
    pub fn hashed_totals(&self) -> impl Iterator<Item = &'static str> {
        let is_local = |index: &Index| self.partition.is_some() && index.begins_with_partition();
        let totals = self.declared.iter().filter(|index| total_rule(index).is_some());
        totals.filter(move |index| !is_local(index)).map(|index| index.name)
    }
}

fn field_rule(index: &Index) -> Option<FieldRule> {
    let derived = index.derived.filter(|derived| !derived.fields.is_empty());
    key_rule(index, derived.filter(|_| index.summed.is_none())?)
}

fn key_rule(index: &Index, derived: Derived) -> Option<FieldRule> {
    let described = collected(index.key_type);
    let mut rest = &described[..];
    let fields = derived.fields.iter().map(|name| Field::take(name, &mut rest));
    Some(FieldRule {
        index: index.name.to_owned(),
        fields: fields.collect::<Option<_>>()?,
        is_unique: derived.is_unique,
        is_sparse: derived.is_sparse,
    })
}

fn total_rule(index: &Index) -> Option<TotalRule> {
    let summed = index.summed.filter(|summed| !summed.is_ranks)?;
    Some(TotalRule {
        name: index.name.to_owned(),
        key_type: collected(index.key_type),
        is_decimal: summed.is_decimal,
        ranks: summed.ranks.map(str::to_owned),
        share: share_rule(index),
    })
}

fn share_rule(index: &Index) -> Option<ShareRule> {
    let derived = index.derived?;
    Some(ShareRule {
        key: FieldRule {
            is_unique: true,
            ..key_rule(index, derived)?
        },
        summed: derived.summed.map(str::to_owned),
    })
}

fn reference(index: &Index) -> Option<Reference> {
    let derived = index.derived?;
    Some(Reference {
        index: index.name.to_owned(),
        parent: derived.parent?().to_owned(),
        is_unique: derived.is_unique,
        is_optional: derived.is_optional,
    })
}
