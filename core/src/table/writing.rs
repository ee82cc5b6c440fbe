//! Writes a row together with its index entries.
//!
//! A stored row lists the entries that it has, and each entry names its row. So entries are removed
//! whatever rule made them, and never another row's. Rows of the release before have no such list:
//! the rule says which entries they may have. See `docs/internals/storage.md#rows`.

use super::catalog::{self, IndexState};
use super::entries::{Entry, Index, IndexEntries, Kind};
use super::recent::Rule;
use super::remembered::Remembered;
use super::schema;

use crate::codec::{self, Annexed, without_annex};
use crate::key::{Key, Value};
use crate::thunk::Evaluation;
use crate::time::Hlc;
use crate::transaction::Abort;

/// Whether a row is written as the release before did. No record of that release has met a row with
/// an annex, so such a row is always written in the present way.
pub(super) fn is_legacy(evaluation: &Evaluation<'_>, stored: Option<&Value>) -> bool {
    evaluation.is_bare() && stored.is_none_or(|stored| Annexed::of(stored.as_bytes()).is_none())
}

/// The key of the row to which a stored entry belongs, if it says so.
pub(crate) fn owner_of(entry: &Value) -> Option<Key> {
    Annexed::of(entry.as_bytes())?.links().next()
}

fn has_links(row: &Annexed<'_>) -> bool {
    row.link_bytes().next().is_some()
}

/// Adds entries to a stored row and leaves its others alone. Returns `false`, without a write, if
/// the row needs a [repair](Writer::repair) instead.
pub(super) fn link(
    evaluation: &mut Evaluation<'_>,
    (row, stored): (&Key, &Value),
    entries: IndexEntries,
) -> Result<bool, Abort> {
    let Some(annexed) =
        Annexed::of(stored.as_bytes()).filter(|annexed| annexed.expiry == entries.end() && entries.fault.is_none())
    else {
        return Ok(false);
    };
    let (mut links, mut writes) = (Vec::from_iter(annexed.links()), Vec::new());
    for (key, entry) in entries.all.into_iter().filter(|(key, _)| !links.contains(key)) {
        let is_free = entry.kind == Kind::Plain || entry.kind == Kind::Unique && evaluation.get(&key)?.is_none();
        let Some(value) = Annexed::of(entry.value.as_bytes()).filter(|_| is_free) else {
            return Ok(false);
        };
        writes.push((key, value.with(annexed.expiry, [row])));
    }
    if !writes.is_empty() {
        links.extend(writes.iter().map(|(key, _)| key.clone()));
        links.sort_unstable();
        evaluation.put(row, annexed.with(annexed.expiry, &links))?;
    }
    writes
        .into_iter()
        .try_for_each(|(key, value)| evaluation.put(&key, value))
        .map(|()| true)
}

/// What a write needs to know of a table.
pub(super) struct Writer<'a> {
    pub(super) table: &'static str,
    pub(super) declared: &'static [Index],
    /// The table's own rule, or else the one that the transaction remembers for it.
    pub(super) own: Option<&'a dyn Rule>,
    pub(super) remembered: Option<Remembered>,
}

/// The row that is replaced.
#[derive(Default)]
struct Before<'a> {
    by_rule: IndexEntries,
    /// It lists the row's entries.
    annex: Option<Annexed<'a>>,
}

/// One write, while its entries are checked.
struct Write<'a> {
    row: &'a Key,
    before: Before<'a>,
    expiry: Option<Hlc>,
    /// Whether every entry is looked at, and a duplicate that the row already was is an error.
    is_repair: bool,
}

/// What to do about one entry of the new row.
enum Step {
    Put(Value),
    /// It is stored as it should be.
    Keep,
    /// The row goes on without it.
    Lack,
}

impl Writer<'_> {
    /// `None` for a table without entries.
    pub(super) fn rule(&self) -> Option<&dyn Rule> {
        self.own
            .or(self.remembered.as_ref().map(|remembered| remembered as &dyn Rule))
    }

    /// Replaces the row `before` by `after`, or deletes it. After an error nothing was written.
    pub(super) fn write(
        &self,
        evaluation: &mut Evaluation<'_>,
        row: &Key,
        before: Option<&Value>,
        after: Option<(Value, IndexEntries)>,
    ) -> Result<(), Abort> {
        self.replace(evaluation, row, before, after, false)
    }

    /// Writes whatever is missing or outdated of a stored row, whose value is to be `value`, and of
    /// its entries.
    pub(super) fn repair(
        &self,
        evaluation: &mut Evaluation<'_>,
        row: &Key,
        value: Value,
        entries: IndexEntries,
    ) -> Result<(), Abort> {
        let before = evaluation.with_expired(|evaluation| evaluation.peek(row));
        self.replace(evaluation, row, before.as_ref(), Some((value, entries)), true)
    }

    fn replace(
        &self,
        evaluation: &mut Evaluation<'_>,
        row: &Key,
        stored: Option<&Value>,
        after: Option<(Value, IndexEntries)>,
        is_repair: bool,
    ) -> Result<(), Abort> {
        let (value, entries) = after.unzip();
        let (mut entries, before) = (entries.unwrap_or_default(), self.before(evaluation, row, stored));
        if let Some(fault) = entries.fault.take() {
            return Err(fault);
        }
        let are_ready = self.keep_maintained(evaluation, &mut entries, &before)?;
        if (!are_ready || evaluation.shared_indexes.is_some()) && !is_repair && codec::is_revised() {
            self.await_unique(evaluation, &entries, &before, are_ready)?;
        }
        let has_end = entries.all.iter().any(|(_, entry)| entry.kind == Kind::End);
        let annexed = value.as_ref().and_then(|value| Annexed::of(value.as_bytes()));
        // A row without an annex cannot say when it expires, and its entries must not go without
        // it.
        let expiry = entries.end().filter(|_| has_end && annexed.is_some());
        let write = Write {
            row,
            before,
            expiry,
            is_repair,
        };
        let mut changes = write.removals(evaluation, &entries)?;
        let mut lacking = Vec::new();
        for (key, entry) in &entries.all {
            match write.step(evaluation, key, entry, self.rule())? {
                Step::Put(value) => changes.push((key.clone(), Some(value))),
                Step::Keep => {}
                Step::Lack => lacking.push(key),
            }
        }
        let listed = entries
            .all
            .iter()
            .map(|(key, _)| key)
            .filter(|key| !lacking.contains(key));
        let is_linked =
            |annexed: &Annexed<'_>| entries.all.len() > lacking.len() || has_links(annexed) || annexed.expiry != expiry;
        match annexed
            .filter(is_linked)
            .map(|annexed| annexed.with(expiry, listed))
            .or(value)
        {
            Some(value) if is_repair && stored == Some(&value) => {}
            Some(value) => evaluation.put(row, value)?,
            None => evaluation.delete(row)?,
        }
        changes.into_iter().try_for_each(|(key, value)| match value {
            Some(value) => evaluation.put(&key, value),
            None => evaluation.delete(&key),
        })
    }

    /// A row of another type has no entries by the rule. It must still be possible to replace it.
    fn before<'s>(&self, evaluation: &mut Evaluation<'_>, row: &Key, stored: Option<&'s Value>) -> Before<'s> {
        let Some(stored) = stored else { return Before::default() };
        Before {
            by_rule: self
                .rule()
                .map(|rule| evaluation.recent.get_mut().entries_of(rule, row, stored))
                .unwrap_or_default(),
            annex: Annexed::of(stored.as_bytes()),
        }
    }

    /// Makes the call wait if it claims a new key in a unique index that is built again. The
    /// program relies on that index, and a row that the build has not reached may hold the key.
    fn await_unique(
        &self,
        evaluation: &mut Evaluation<'_>,
        entries: &IndexEntries,
        before: &Before<'_>,
        are_ready: bool,
    ) -> Result<(), Abort> {
        let awaited = entries.all.iter().find(|(key, entry)| {
            let shared = evaluation.shared_indexes.as_deref().unwrap_or_default().iter();
            let others = shared.filter(|(index, table)| *index == entry.index && *table != self.table);
            let mut tables = others
                .map(|(_, table)| *table)
                .chain((!are_ready).then_some(self.table));
            entry.kind == Kind::Unique
                && !before.by_rule.has(key)
                && tables.any(|table| schema::is_being_refilled(evaluation, table, entry.index))
        });
        let Some((_, entry)) = awaited else { return Ok(()) };
        // A thunk may take any error of a write to mean that the key is taken.
        Err(evaluation.fail(Abort::Void {
            index: Some(entry.index.to_owned()),
            unclaimed: None,
        }))
    }

    /// Keeps the entries of those indexes that the catalog has. So a node whose program adds an
    /// index writes the same as the others, until all have that program. Returns whether those
    /// indexes are all ready.
    fn keep_maintained(
        &self,
        evaluation: &Evaluation<'_>,
        entries: &mut IndexEntries,
        before: &Before<'_>,
    ) -> Result<bool, Abort> {
        let table = self.table;
        let is_declared = |index| self.declared.iter().any(|declared| declared.name == index);
        let undeclared = entries.all.iter().find(|(_, entry)| !is_declared(entry.index));
        if let Some((_, Entry { index, .. })) = undeclared.filter(|_| !self.declared.is_empty()) {
            return Err(Abort::Malformed(format!(
                "table {table} keeps entries in {index}; add that index to `declaring`"
            )));
        }
        entries.all.retain(|(_, entry)| entry.kind != Kind::Wrapped);
        let has_entries = before.annex.as_ref().is_some_and(has_links);
        let maintained = match catalog::indexes_of(evaluation, table) {
            Some(maintained) => maintained,
            None if self.rule().is_some() && self.declared.is_empty() || self.rule().is_none() && !has_entries => {
                return Ok(true);
            }
            None if catalog::is_registered(evaluation, table) => [].into(),
            None if self.rule().is_some() => return Ok(true),
            None => {
                return Err(Abort::Malformed(format!(
                    "a row of table {table} has index entries, which this write would bypass; write through the \
                     indexed table, or register the table without indexes to drop them"
                )));
            }
        };
        let is_known = |state: &&IndexState| self.declared.iter().any(|index| state.is(index));
        if let Some(IndexState { name, version, .. }) = maintained.iter().find(|state| !is_known(state)) {
            return Err(Abort::Malformed(format!(
                "table {table} has version {version} of the index {name}, which this write would bypass; use the \
                 definition of the table that is registered"
            )));
        }
        entries
            .all
            .retain(|(_, entry)| maintained.iter().any(|state| state.name == entry.index));
        Ok(maintained.iter().all(|state| state.is_ready))
    }
}

impl Write<'_> {
    /// Deletions of the entries that the row had and is not to have.
    fn removals(
        &self,
        evaluation: &mut Evaluation<'_>,
        entries: &IndexEntries,
    ) -> Result<Vec<(Key, Option<Value>)>, Abort> {
        let Before { by_rule, annex } = &self.before;
        let is_gone = |key: &&[u8]| entries.get(key).is_none();
        let gone: Vec<_> = match annex {
            Some(annex) => annex.link_bytes().filter(is_gone).collect(),
            None => by_rule
                .all
                .iter()
                .map(|(key, _)| key.as_bytes())
                .filter(is_gone)
                .collect(),
        };
        let mut removals = Vec::new();
        for key in gone {
            let (old, key) = (by_rule.get(key), Key::new(key));
            let is_own = |found: Value| match owner_of(&found) {
                Some(owner) => owner == *self.row,
                None => old.is_none_or(|old| old.has_value_of(&found)),
            };
            if old.is_some_and(|old| old.kind != Kind::Unique) || evaluation.get(&key)?.is_none_or(is_own) {
                removals.push((key, None));
            }
        }
        Ok(removals)
    }

    fn step(
        &self,
        evaluation: &mut Evaluation<'_>,
        key: &Key,
        entry: &Entry,
        rule: Option<&dyn Rule>,
    ) -> Result<Step, Abort> {
        let Before { by_rule, annex } = &self.before;
        let old = by_rule.get(key.as_bytes());
        let is_listed = annex.map(|annex| annex.link_bytes().any(|link| link == key.as_bytes()));
        if old == Some(entry) && !self.is_repair {
            match is_listed {
                Some(true) if annex.and_then(|annex| annex.expiry) == self.expiry => return Ok(Step::Keep),
                // A thunk need not declare the entries that it leaves as they are.
                None if !evaluation.may_write(key) => return Ok(Step::Keep),
                Some(false) if !evaluation.may_write(key) => return Ok(Step::Lack),
                _ => {}
            }
        }
        let annexed = Annexed::of(entry.value.as_bytes());
        let value = annexed.map_or_else(|| entry.value.clone(), |annexed| annexed.with(self.expiry, [self.row]));
        let is_unique = entry.kind == Kind::Unique;
        let found = if is_unique || self.is_repair {
            evaluation.get(key)?
        } else {
            None
        };
        let is_free = match &found {
            Some(found) if *found == value => return Ok(Step::Keep),
            Some(found) if is_unique => match owner_of(found) {
                Some(owner) => owner == *self.row || !still_has(evaluation, &owner, key, rule)?,
                // An empty value does not say whose the entry is.
                None if without_annex(found.as_bytes()).is_empty() => old.is_some(),
                None => entry.has_value_of(found) || old.is_some_and(|old| old.has_value_of(found)),
            },
            _ => true,
        };
        match is_free {
            true => Ok(Step::Put(value)),
            // The row was a duplicate before the index existed, and gets no worse.
            false if old.is_some() && !self.is_repair => Ok(Step::Lack),
            false => Err(entry.taken_in_words(key)),
        }
    }
}

/// Whether the present rule gives the row `owner` this entry, as far as the thunk may look. An
/// entry of an earlier rule, or of a row that a raw write has removed, is in nobody's way.
fn still_has(
    evaluation: &mut Evaluation<'_>,
    owner: &Key,
    entry: &Key,
    rule: Option<&dyn Rule>,
) -> Result<bool, Abort> {
    let Some(rule) = rule.filter(|_| evaluation.may_write(owner) || evaluation.has_discovered()) else {
        return Ok(true);
    };
    let has = |row: Value| rule.entries_of(owner, &row).map_or(true, |entries| entries.has(entry));
    Ok(evaluation.get(owner)?.is_some_and(has))
}
