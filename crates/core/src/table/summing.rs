//! The pass that builds totals.
//!
//! Writing an entry twice does no harm, but adding a share twice does. So a total is emptied first,
//! like any index that is not ready, and then gets a pass of its own. The catalog has the position
//! of that pass, and a write changes the total only for a row before it. The pass trusts no share
//! that a row lists, since that may be one of a dropped total or of another database. It
//! writes a row only if neither the row's links nor its bytes say the share that the code gives.

use std::sync::Arc;

use super::definition::Definition;
use super::entries::IndexEntries;
use super::index_rules::TotalRule;
use super::maintenance::{next_of, note};
use super::schema::Entry;
use super::share::{Share, is_share};
use super::sums;
use crate::codec::Annexed;
use crate::key::{Key, Value};
use crate::limits::VALUE_BYTES_MAX;
use crate::thunk::Evaluation;
use crate::transaction::Abort;

impl Entry {
    /// The totals that are not ready.
    pub(super) fn new_totals(&self) -> Vec<TotalRule> {
        let is_new = |total: &&TotalRule| {
            let mut indexes = self.state.indexes.iter();
            indexes.any(|index| index.name == total.name && !index.is_ready)
        };
        self.lineage.rules.totals.iter().filter(is_new).cloned().collect()
    }
}

impl Definition {
    /// Adds a few more rows to the totals that are not ready, and returns whether the pass has
    /// ended.
    pub(super) fn add_up(&self, evaluation: &mut Evaluation<'_>, entry: &mut Entry) -> Result<bool, Abort> {
        let totals = entry.new_totals();
        let Entry { state, lineage, .. } = entry;
        // After a problem the totals have not been emptied, and will not get ready.
        if totals.is_empty() || lineage.rules.summed_before.is_none() && !state.problems.is_empty() {
            return Ok(true);
        }
        let names = self.declared.iter().map(|index| index.name);
        let names: Arc<[_]> = names
            .filter(|name| totals.iter().any(|total| total.name == *name))
            .collect();
        let found = next_of(evaluation, self.name, &mut lineage.rules.summed_before)?;
        for (row, value) in &found {
            match self.add_row(evaluation, &totals, &names, row, value) {
                Err(Abort::Malformed(why)) => note(state, format!("{} {why}", self.key_type().show(row))),
                added => added?,
            }
            if self.has_handwritten_rule {
                self.rehearse_rule(evaluation, (row, value), &mut lineage.rehearsed)?;
            }
        }
        state.building = state.building.map(|passed| passed + found.len() as u64);
        Ok(lineage.rules.summed_before.is_none())
    }

    /// If the row has a problem, this fails with [`Abort::Malformed`] and writes nothing.
    fn add_row(
        &self,
        evaluation: &mut Evaluation<'_>,
        totals: &[TotalRule],
        names: &Arc<[&'static str]>,
        row: &Key,
        value: &Value,
    ) -> Result<(), Abort> {
        let problem = |why: &str| Abort::Malformed(why.to_owned());
        let too_large = || problem("has no room to list its part of a total");
        let annex = Annexed::of(value.as_bytes()).ok_or_else(too_large)?;
        if annex.expiry.is_some() {
            return Err(problem("expires, which no row of a table with totals may"));
        }
        let entries = self.rows.add_entries((row, value), IndexEntries::only_in(names));
        let entries = entries.filter(|entries| entries.fault.is_none());
        let entries = entries.ok_or_else(|| problem("is not of the table's types"))?;
        let shares = || entries.iter().map(|(link, _)| link).filter(|link| is_share(link));
        let total_of = |key: &[u8]| totals.iter().find(|total| total.has_key(key));
        let is_kept = |link: &&[u8]| Share::of(link).is_none_or(|share| total_of(share.key).is_none());
        let by_fields = Vec::from_iter(totals.iter().filter_map(|total| total.share_in(annex.fields())));
        let is_listed = |share: &&[u8]| {
            annex.link_bytes().any(|link| link == *share) || by_fields.iter().all(|implied| implied[..] != **share)
        };
        let mut links = Vec::from_iter(annex.link_bytes().filter(is_kept).chain(shares().filter(is_listed)));
        links.sort_unstable();
        let listed = annex.linked(None, links);
        if listed.len() > VALUE_BYTES_MAX {
            return Err(too_large());
        }
        let mut changes = sums::Changes::new();
        let planned = sums::plan(
            evaluation,
            &mut std::iter::empty(),
            &mut shares(),
            &total_of,
            &mut changes,
        );
        planned.map_err(|abort| match abort {
            Abort::Malformed(why) => problem(&format!("cannot be added: {why}")),
            other => other,
        })?;
        if listed != *value {
            evaluation.put_in_table(row, listed)?;
        }
        sums::apply(evaluation, &mut changes)
    }
}
