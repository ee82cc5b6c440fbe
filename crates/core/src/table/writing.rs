//! Writes a row together with its index entries.
//!
//! A stored row lists the entries that it has, and each entry names its row. So entries are removed
//! whatever rule made them, and never another row's. A row need not list the entries that the
//! catalog's rules yield from its bytes (`index_rules.rs`). Rows without an annex have no list: the
//! table's rule says which entries they may have. See `docs/internals/storage.md#rows`.

use smallvec::SmallVec;

use super::catalog::{self, IndexState, Maintained};
use super::entries::{Entry, Index, IndexEntries, Kind};
use super::index_rules::{Implied, IndexRules, links_with, unlisted_shares};
use super::recent::Rule;
use super::remembered::Remembered;
use super::share::is_share;
use super::sums::{self, Changes};
use super::{references, schema};

use crate::codec::{self, Annexed, NewRow, without_annex};
use crate::key::{Key, Value};
use crate::record::Rules;
use crate::thunk::Evaluation;
use crate::time::Hlc;
use crate::transaction::Abort;

/// The key of the row to which a stored entry belongs, if it says so.
#[inline]
pub fn owner_of(entry: &Value) -> Option<Key> {
    Annexed::of(entry.as_bytes())?.links().next()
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
    let mut links = SmallVec::<Key, 4>::from_iter(annexed.links());
    let mut writes = SmallVec::<(Key, Value), 2>::new();
    let all = entries.iter().map(|(key, entry)| (Key::new(key), entry));
    for (key, entry) in all {
        if links.contains(&key) {
            // An imported row may list an entry of an index that was dropped where it came from.
            if codec::follows(Rules::Level7) && evaluation.may_write(&key) && evaluation.get(&key)?.is_none() {
                return Ok(false);
            }
            continue;
        }
        let is_free = entry.kind == Kind::Plain || entry.kind == Kind::Unique && evaluation.get(&key)?.is_none();
        let Some(value) = entry.linked(annexed.expiry, row).filter(|_| is_free) else {
            return Ok(false);
        };
        writes.push((key, value));
    }
    if !writes.is_empty() {
        links.extend(writes.iter().map(|(key, _)| key.clone()));
        links.sort_unstable();
        evaluation.put_in_table(row, annexed.with(annexed.expiry, &links))?;
    }
    writes
        .into_iter()
        .try_for_each(|(key, value)| evaluation.put_in_table(&key, value))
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

/// A stored row, whose annex is parsed once.
pub(super) struct Stored<'a> {
    pub(super) value: &'a Value,
    pub(super) annex: Option<Annexed<'a>>,
}

impl<'a> Stored<'a> {
    #[inline]
    pub(super) fn of(value: &'a Value) -> Self {
        let annex = Annexed::of(value.as_bytes());
        Self { value, annex }
    }
}

/// The row that is replaced.
#[derive(Default)]
struct Before<'a> {
    by_rule: IndexEntries,
    /// It lists the row's entries.
    annex: Option<&'a Annexed<'a>>,
    /// The entries that it has without listing them.
    implied: Implied,
    /// Whether those are all that the rule would give it. Then `by_rule` is left empty.
    is_all_implied: bool,
    /// Whether they are also exactly those of the new row, and neither row expires. Then `implied`
    /// is left empty too.
    has_new_entries: bool,
}

impl Before<'_> {
    /// Whether the rule gives the row an entry with this key, which is one of the new row.
    fn has(&self, key: &[u8]) -> bool {
        match self.is_all_implied {
            true => self.has_new_entries || self.implied.has(key),
            false => self.by_rule.has(key),
        }
    }

    /// Whether the rule gives the row this very entry.
    #[inline]
    fn has_same(&self, key: &[u8], entry: &Entry) -> bool {
        match self.is_all_implied {
            true => self.implied.has(key),
            false => self.by_rule.get(key) == Some(entry),
        }
    }
}

/// One write, while its entries are checked.
struct Write<'a> {
    row: &'a Key,
    before: &'a Before<'a>,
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
    #[inline]
    pub(super) fn rule(&self) -> Option<&dyn Rule> {
        self.own
            .or(self.remembered.as_ref().map(|remembered| remembered as &dyn Rule))
    }

    /// Whether a row can be replaced like any value, because neither the table nor the catalog nor
    /// the row itself knows of entries.
    #[inline]
    pub(super) fn has_no_entries(&self, evaluation: &Evaluation<'_>, before: Option<&Stored<'_>>) -> bool {
        let has_links = |before: &Stored<'_>| before.annex.as_ref().is_some_and(Annexed::has_links);
        self.rule().is_none()
            && codec::takes_shortcuts()
            && !before.is_some_and(has_links)
            && catalog::indexes_of(evaluation, self.table).is_none()
    }

    /// Replaces the row `before` by `after`, which has these `entries`, or deletes it. After an
    /// error nothing was written.
    #[inline]
    pub(super) fn write(
        &self,
        evaluation: &mut Evaluation<'_>,
        row: &Key,
        before: Option<&Stored<'_>>,
        after: Option<NewRow<'_>>,
        entries: &mut IndexEntries,
    ) -> Result<(), Abort> {
        self.replace(evaluation, row, before, (after, entries), false)
    }

    /// Writes whatever is missing or outdated of a stored row, whose value is to be `value`, and of
    /// its entries.
    pub(super) fn repair(
        &self,
        evaluation: &mut Evaluation<'_>,
        row: &Key,
        value: Value,
        mut entries: IndexEntries,
    ) -> Result<(), Abort> {
        let before = evaluation.with_expired(|evaluation| evaluation.peek(row));
        let before = before.as_ref().map(Stored::of);
        self.replace(
            evaluation,
            row,
            before.as_ref(),
            (Some(value.into()), &mut entries),
            true,
        )
    }

    fn replace(
        &self,
        evaluation: &mut Evaluation<'_>,
        row: &Key,
        stored: Option<&Stored<'_>>,
        (value, entries): (Option<NewRow<'_>>, &mut IndexEntries),
        is_repair: bool,
    ) -> Result<(), Abort> {
        let maintained = catalog::indexes_of(evaluation, self.table);
        let with_rules = maintained.as_deref().filter(|maintained| maintained.has_rules());
        let may_keep_all = !is_repair && value.is_some() && entries.end().is_none() && codec::takes_shortcuts();
        let before = self.before(evaluation, row, stored, with_rules, may_keep_all.then_some(&*entries));
        if let Some(fault) = entries.fault.take() {
            return Err(*fault);
        }
        let are_ready = self.keep_maintained(evaluation, maintained.as_deref(), entries, &before)?;
        if (!are_ready || evaluation.shared_indexes.is_some()) && !is_repair && codec::is_revised() {
            self.await_unique(evaluation, entries, &before, are_ready)?;
        }
        // An entry that stays is not written, but the deletion of its range would take the row.
        if !evaluation.recent.get_mut().has_no_deletions {
            for (key, _) in entries.iter() {
                evaluation.await_deletion(key)?;
            }
        }
        let has_end = || entries.values().any(|entry| entry.kind == Kind::End);
        // A row without an annex cannot say when it expires, and its entries must not go without
        // it.
        let expiry = entries
            .end()
            .filter(|_| has_end() && value.as_ref().is_some_and(NewRow::has_annex));
        let write = Write {
            row,
            before: &before,
            expiry,
            is_repair,
        };
        let mut changes = Changes::new();
        let keeps_all = codec::takes_shortcuts()
            && match with_rules {
                Some(_) => before.has_new_entries || write.keeps_all_by_rules(entries),
                None => write.keeps_all(entries),
            };
        if !keeps_all {
            write.plan(evaluation, entries, self.rule(), &mut changes)?;
        }
        let value = match with_rules {
            Some(maintained) => {
                let rules = maintained.rules();
                if value.is_some() {
                    self.check_new_row(evaluation, rules, &write, entries)?;
                } else if stored.is_some() {
                    self.check_childless(evaluation, rules, row)?;
                }
                if !rules.totals.is_empty() {
                    self.plan_totals(evaluation, maintained, &write, (value.as_ref(), entries), &mut changes)?;
                    if is_repair {
                        write.leave_unlisted(rules, value.as_ref(), entries);
                    }
                }
                value.map(|value| write.linked_by(maintained, value, entries))
            }
            None => value.map(|value| value.linked(expiry, entries.iter().map(|(key, _)| key))),
        };
        match value {
            Some(value) if is_repair && stored.is_some_and(|stored| *stored.value == value) => {}
            Some(value) => evaluation.put_in_table(row, value)?,
            None => evaluation.delete_in_table(row)?,
        }
        sums::apply(evaluation, &mut changes)
    }

    /// Fails if the new row refers to a row that is missing, or would expire under its children.
    fn check_new_row(
        &self,
        evaluation: &mut Evaluation<'_>,
        rules: &IndexRules,
        write: &Write<'_>,
        entries: &IndexEntries,
    ) -> Result<(), Abort> {
        let table = self.table;
        if write.expiry.is_some()
            && let Some(referrer) = references::referrers(evaluation, rules, table).pop()
        {
            return Err(Abort::Malformed(format!(
                "a row of table {table} cannot expire, because table {} refers to it",
                referrer.child
            )));
        }
        if rules.references.is_empty() {
            return Ok(());
        }
        // A parent that the row had stays while the reference is ready, and its build checks it.
        for (key, _) in entries
            .iter()
            .filter(|(key, _)| write.is_repair || !write.before.has(key))
        {
            references::check_parent(evaluation, &rules.references, table, write.row, key)?;
        }
        Ok(())
    }

    fn check_childless(&self, evaluation: &mut Evaluation<'_>, rules: &IndexRules, row: &Key) -> Result<(), Abort> {
        match references::check_childless(evaluation, rules, self.table, row, false) {
            // A thunk may take any error of a deletion to mean that the row has children.
            Err(abort) if abort.is_void() => Err(evaluation.fail(abort)),
            checked => checked,
        }
    }

    /// Collects the writes that take the old row's shares out of the totals, and add the new one's.
    #[inline(never)]
    fn plan_totals(
        &self,
        evaluation: &mut Evaluation<'_>,
        maintained: &Maintained,
        write: &Write<'_>,
        (value, entries): (Option<&NewRow<'_>>, &IndexEntries),
        changes: &mut Changes,
    ) -> Result<(), Abort> {
        let refusal = |why: &str| Err(Abort::Malformed(format!("table {} has totals, {why}", self.table)));
        let is_misplaced = |entry: &Entry| (entry.kind == Kind::Share) != maintained.rules().is_total(entry.index);
        if write.expiry.is_some() {
            return refusal("so its rows cannot expire");
        } else if value.is_some_and(|value| !value.has_annex()) {
            return refusal("so its rows must be stored with their field names; make the row smaller");
        } else if entries.values().any(is_misplaced) {
            return refusal("which this write takes for other indexes; use the definition that is registered");
        }
        let before = write.before.annex;
        let unlisted = before.map_or_else(Vec::new, |annex| unlisted_shares(&maintained.rules().totals, annex));
        sums::plan(
            evaluation,
            &mut before.into_iter().flat_map(|annex| links_with(annex, &unlisted)),
            &mut entries.iter().map(|(link, _)| link),
            &|key| maintained.total_counting(write.row, key),
            changes,
        )
    }

    /// A row of another type has no entries by the rule. It must still be possible to replace it.
    /// `new` has the entries of the new row, unless the old ones are needed in any case.
    #[inline]
    fn before<'s>(
        &self,
        evaluation: &mut Evaluation<'_>,
        row: &Key,
        stored: Option<&'s Stored<'s>>,
        with_rules: Option<&Maintained>,
        new: Option<&IndexEntries>,
    ) -> Before<'s> {
        let mut before = Before::default();
        let Some(stored) = stored else { return before };
        before.annex = stored.annex.as_ref();
        if let Some((maintained, annex)) = with_rules.zip(before.annex) {
            before.is_all_implied = maintained.needs_no_code
                && !annex.lists_all()
                && annex.link_bytes().all(is_share)
                && Index::need_no_code(self.declared)
                && self.rule().is_some_and(|rule| !rule.converts());
            before.has_new_entries = before.is_all_implied
                && annex.expiry.is_none()
                && new.is_some_and(|new| maintained.plainly_yields(row, annex.fields(), new));
            if !before.has_new_entries {
                before.implied = maintained.rules().implied(row, annex);
            }
        }
        if let Some(rule) = self.rule().filter(|_| !before.is_all_implied) {
            before.by_rule = evaluation.recent.get_mut().entries_of(rule, row, stored.value);
        }
        before
    }

    /// Makes the call wait if it claims a new key in a unique index that is being built. The
    /// program relies on that index, and a row that the build has not reached may hold the key.
    #[inline(never)]
    fn await_unique(
        &self,
        evaluation: &mut Evaluation<'_>,
        entries: &IndexEntries,
        before: &Before<'_>,
        are_ready: bool,
    ) -> Result<(), Abort> {
        let awaited = entries.iter().find(|(key, entry)| {
            let shared = evaluation.shared_indexes.as_deref().unwrap_or_default().iter();
            let others = shared.filter(|(index, table)| *index == entry.index && *table != self.table);
            let mut tables = others
                .map(|(_, table)| *table)
                .chain((!are_ready).then_some(self.table));
            let is_online = |index: &Index| index.is_online && entry.is_in(index.name);
            let awaits_first_build = codec::follows(Rules::Level7) && !self.declared.iter().any(is_online);
            entry.kind == Kind::Unique
                && !before.has(key)
                && tables.any(|table| schema::is_being_filled(evaluation, table, entry.index, awaits_first_build))
        });
        let Some((_, entry)) = awaited else { return Ok(()) };
        // A thunk may take any error of a write to mean that the key is taken.
        Err(evaluation.fail(Abort::awaiting(entry.index)))
    }

    /// Keeps the entries of those indexes that the catalog has, and returns whether those are all
    /// ready.
    fn keep_maintained(
        &self,
        evaluation: &mut Evaluation<'_>,
        maintained: Option<&Maintained>,
        entries: &mut IndexEntries,
        before: &Before<'_>,
    ) -> Result<bool, Abort> {
        let table = self.table;
        let is_declared = |entry: &Entry| self.declared.iter().any(|declared| entry.is_in(declared.name));
        let undeclared = entries.values().find(|entry| !is_declared(entry));
        if let Some(Entry { index, .. }) = undeclared.filter(|_| !self.declared.is_empty()) {
            return Err(Abort::Malformed(format!(
                "table {table} keeps entries in {index}; add that index to `declaring`"
            )));
        }
        if entries.end().is_some() {
            entries.retain(|entry| entry.kind != Kind::Wrapped);
        }
        let has_entries = || before.annex.is_some_and(Annexed::has_links);
        let maintained: &[IndexState] = match maintained {
            Some(maintained) => maintained,
            None if self.rule().is_some() && self.declared.is_empty() || self.rule().is_none() && !has_entries() => {
                return Ok(true);
            }
            None if catalog::is_registered(evaluation, table) => &[],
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
        // All entries are in declared indexes, and as a rule all of those are maintained.
        if self.declared.is_empty() || maintained.len() < self.declared.len() {
            let is_maintained = |entry: &Entry| maintained.iter().any(|state| entry.is_in(&state.name));
            // A restore has brought an older catalog, and the nodes are about to declare the index.
            if let Some(manifest) = evaluation.manifest.filter(|_| evaluation.is_marked)
                && let Some(entry) = entries.values().find(|entry| {
                    entry.kind == Kind::Unique && !is_maintained(entry) && manifest.indexes.contains_key(entry.index)
                })
            {
                return Err(evaluation.fail(Abort::awaiting(entry.index)));
            }
            entries.retain(is_maintained);
        }
        Ok(maintained.iter().all(|state| state.is_ready))
    }
}

impl Write<'_> {
    /// Whether the row had exactly these entries by the rule, lists exactly these, and keeps its
    /// expiry. Then [`plan`](Self::plan) would read nothing and change nothing.
    #[inline]
    fn keeps_all(&self, entries: &IndexEntries) -> bool {
        let Before { by_rule, annex, .. } = self.before;
        let Some(annex) = annex.filter(|annex| annex.expiry == self.expiry && !self.is_repair) else {
            return false;
        };
        let (mut links, mut old) = (annex.link_bytes(), by_rule.iter());
        let is_kept = |entry @ (key, _)| links.next() == Some(key) && old.next() == Some(entry);
        entries.iter().all(is_kept) && links.next().is_none()
    }

    /// The same in a table with rules, whose rows have implied entries too. Shares do not matter.
    fn keeps_all_by_rules(&self, entries: &IndexEntries) -> bool {
        let Before { annex, implied, .. } = self.before;
        let Some(annex) = annex.filter(|annex| annex.expiry == self.expiry && !self.is_repair) else {
            return false;
        };
        let mut links = annex.link_bytes().filter(|link| !is_share(link));
        let mut implied_left = implied.iter().len();
        for (key, entry) in entries.iter().filter(|(_, entry)| entry.kind != Kind::Share) {
            if !self.before.has_same(key, entry) {
                return false;
            } else if self.before.is_all_implied || implied.has(key) {
                implied_left -= 1;
            } else if links.next() != Some(key) {
                return false;
            }
        }
        implied_left == 0 && links.next().is_none()
    }

    /// Takes the shares out of `entries` that follow from the row's fields and that it has not
    /// listed so far, so that a build need not write the row for them.
    #[inline(never)]
    fn leave_unlisted(&self, rules: &IndexRules, value: Option<&NewRow<'_>>, entries: &mut IndexEntries) {
        let Some(fields) = value.and_then(NewRow::fields) else {
            return;
        };
        for share in rules.totals.iter().filter_map(|total| total.share_in(fields)) {
            let mut listed = self.before.annex.into_iter().flat_map(Annexed::link_bytes);
            if !listed.any(|link| *link == share[..]) {
                entries.remove(&share);
            }
        }
    }

    /// The stored form of a new row, which lists only the entries that the rules do not yield. If
    /// they yield one that the row is not to have, it lists all, and says so.
    #[inline]
    fn linked_by(&self, maintained: &Maintained, value: NewRow<'_>, entries: &IndexEntries) -> Value {
        if codec::takes_shortcuts()
            && let Some(fields) = value.drafted_fields()
            && maintained.plainly_yields(self.row, fields, entries)
        {
            let shares = entries.iter().filter(|(_, entry)| entry.kind == Kind::Share);
            return value.linked(self.expiry, shares.map(|(link, _)| link));
        }
        self.linked_with_rest(maintained.rules(), value, entries)
    }

    /// The same where the rules may yield other entries than the code.
    #[inline(never)]
    fn linked_with_rest(&self, rules: &IndexRules, value: NewRow<'_>, entries: &IndexEntries) -> Value {
        let implied = (value.fields()).map_or_else(Implied::default, |fields| rules.yielded(self.row, fields));
        let links = entries.iter().map(|(key, _)| key).filter(|key| !implied.has(key));
        let mut links = SmallVec::<&[u8], 4>::from_iter(links);
        let lists_all = links.len() + implied.iter().len() != entries.iter().len();
        if lists_all {
            links = entries.iter().map(|(key, _)| key).collect();
        }
        let linked = value.linked(self.expiry, links.iter().copied());
        match Annexed::of(linked.as_bytes()).filter(|annex| annex.lists_all() != lists_all) {
            Some(annex) => annex.listing_all(lists_all),
            None => linked,
        }
    }

    /// Collects the writes of entries, and leaves only those `entries` that the row is to list.
    #[inline(never)]
    fn plan(
        &self,
        evaluation: &mut Evaluation<'_>,
        entries: &mut IndexEntries,
        rule: Option<&dyn Rule>,
        changes: &mut Changes,
    ) -> Result<(), Abort> {
        let is_new = self.before.annex.is_none() && self.before.by_rule.iter().len() == 0;
        if !is_new {
            self.plan_removals(evaluation, entries, changes)?;
        }
        let mut lacking = Vec::new();
        for (key, entry) in entries.iter().filter(|(_, entry)| entry.kind != Kind::Share) {
            let key = Key::new(key);
            let step = match is_new && entry.kind != Kind::Unique && !self.is_repair {
                true => Step::Put(self.stored_form(entry)),
                false => self.step(evaluation, &key, entry, rule)?,
            };
            match step {
                Step::Put(value) => changes.push((key, Some(value))),
                Step::Keep => {}
                Step::Lack => lacking.push(key),
            }
        }
        lacking.iter().for_each(|key| entries.remove(key.as_bytes()));
        Ok(())
    }

    /// Collects the deletions of the entries that the row had and is not to have.
    fn plan_removals(
        &self,
        evaluation: &mut Evaluation<'_>,
        entries: &IndexEntries,
        changes: &mut Changes,
    ) -> Result<(), Abort> {
        let Before {
            by_rule,
            annex,
            implied,
            ..
        } = self.before;
        for (key, is_unique) in implied.iter().filter(|(key, _)| !entries.has(key)) {
            let key = Key::new(key);
            // The row may be a duplicate that an unfinished build has not given its entry.
            let is_own = |found: Value| owner_of(&found).is_none_or(|owner| owner == *self.row);
            if !is_unique || evaluation.get(&key)?.is_none_or(is_own) {
                changes.push((key, None));
            }
        }
        let is_gone = |key: &&[u8]| !entries.has(key) && !is_share(key) && !implied.has(key);
        let gone: Vec<_> = match annex {
            Some(annex) => annex.link_bytes().filter(is_gone).collect(),
            None => by_rule.iter().map(|(key, _)| key).filter(is_gone).collect(),
        };
        for key in gone {
            let (old, key) = (by_rule.get(key), Key::new(key));
            if old.is_none() && schema::is_dead_link(evaluation, self.row, &key) {
                continue;
            }
            let is_own = |found: Value| match owner_of(&found) {
                Some(owner) => owner == *self.row,
                None => old.is_none_or(|old| old.has_value_of(&found)),
            };
            if old.is_some_and(|old| old.kind != Kind::Unique) || evaluation.get(&key)?.is_none_or(is_own) {
                changes.push((key, None));
            }
        }
        Ok(())
    }

    #[inline]
    fn stored_form(&self, entry: &Entry) -> Value {
        entry.linked(self.expiry, self.row).unwrap_or_else(|| entry.value())
    }

    fn step(
        &self,
        evaluation: &mut Evaluation<'_>,
        key: &Key,
        entry: &Entry,
        rule: Option<&dyn Rule>,
    ) -> Result<Step, Abort> {
        let Before {
            by_rule,
            annex,
            implied,
            ..
        } = self.before;
        let old = by_rule.get(key.as_bytes());
        let is_implied = implied.has(key.as_bytes());
        let is_listed = annex.map(|annex| is_implied || annex.link_bytes().any(|link| link == key.as_bytes()));
        let is_unchanged = old == Some(entry) || is_implied && self.before.is_all_implied;
        if is_unchanged && !self.is_repair {
            match is_listed {
                Some(true) if annex.and_then(|annex| annex.expiry) == self.expiry => return Ok(Step::Keep),
                // A thunk need not declare the entries that it leaves as they are.
                None if !evaluation.may_write(key) => return Ok(Step::Keep),
                Some(false) if !evaluation.may_write(key) => return Ok(Step::Lack),
                _ => {}
            }
        }
        let value = self.stored_form(entry);
        let is_unique = entry.kind == Kind::Unique;
        let found = if is_unique || self.is_repair {
            evaluation.get_before_write(key)?
        } else {
            None
        };
        let is_free = match &found {
            Some(found) if *found == value => return Ok(Step::Keep),
            Some(found) if is_unique => match owner_of(found) {
                Some(owner) => owner == *self.row || !still_has(evaluation, &owner, key, rule)?,
                // An empty value does not say whose the entry is.
                None if without_annex(found.as_bytes()).is_empty() => self.before.has(key.as_bytes()),
                None => entry.has_value_of(found) || old.is_some_and(|old| old.has_value_of(found)),
            },
            _ => true,
        };
        match is_free {
            true => Ok(Step::Put(value)),
            // The row was a duplicate before the index existed, and gets no worse.
            false if self.before.has(key.as_bytes()) && !self.is_repair => Ok(Step::Lack),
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
    let has = |row: Value| {
        rule.entries_of(owner, &row)
            .map_or(true, |entries| entries.has(entry.as_bytes()))
    };
    Ok(evaluation.get(owner)?.is_some_and(has))
}
