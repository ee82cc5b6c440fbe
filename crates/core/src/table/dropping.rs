//! Drops an index without a pass over the rows.
//!
//! The rows go on listing its entries until they are next written. So the catalog remembers the
//! index's name: writes and deletions ignore those links, and a later index of that name repairs
//! every row. Tests: `tests/table/dropped_indexes.rs`.

use super::catalog::TableState;
use super::definition::Definition;
use super::maintenance::rest_of;
use super::schema::{Entry, Schema};
use super::{TableKey, range_of};
use crate::codec::{self, Annexed};
use crate::key::{KeyRange, Value};
use crate::limits::EVALUATION_COST_MAX;
use crate::record::Rules;
use crate::thunk::{Evaluation, Portion};
use crate::time::Hlc;
use crate::transaction::Abort;

/// A watch gets all keys of a deleted range in one batch, so a much larger range would leave a gap
/// in a followed backup.
const RANGE_ENTRIES_MAX: usize = 50_000;
/// Long entries end a range sooner.
const RANGE_COST_MAX: u64 = EVALUATION_COST_MAX / 2;
const READ_AT_ONCE: Portion = Portion {
    entries: 1_000,
    bytes: 1 << 20,
};

const _: () = assert!(RANGE_ENTRIES_MAX.is_multiple_of(READ_AT_ONCE.entries));

impl Definition {
    /// Whether the rows need no pass, because `planned` differs from `stored` only in lacking
    /// indexes whose entries can go by themselves.
    pub(super) fn only_drops_indexes(
        &self,
        evaluation: &Evaluation<'_>,
        stored: &TableState,
        planned: &TableState,
    ) -> bool {
        let dropped = &planned.to_clean;
        let are_ready = stored
            .indexes
            .iter()
            .chain(&planned.indexes)
            .all(|index| index.is_ready);
        if !codec::follows(Rules::Level7) || dropped.is_empty() || !are_ready {
            return false;
        }
        let mut kept = stored.clone();
        kept.indexes.retain(|index| !dropped.contains(&index.name));
        let Some(before) = Schema::of(stored).filter(|_| self.only_adds_indexes(&kept, planned)) else {
            return false;
        };
        // A row that loses its index of ends must lose its stored expiry too. The catalog does not
        // know the kind of an index, but the keys of that kind begin with a time.
        let mut time = Vec::new();
        Hlc::describe(&mut time);
        let may_be_of_ends = |index: &String| {
            let keys = before.types.index_keys.get(index);
            keys.is_none_or(|(key_type, _)| key_type.starts_with(&time))
        };
        // In a shared index, an entry that outlives its row would keep another table from its key.
        let is_shared = evaluation
            .indexed_tables()
            .any(|(table, indexes)| table != self.name && indexes.iter().any(|index| dropped.contains(&index.name)));
        !is_shared && !dropped.iter().any(may_be_of_ends)
    }

    /// Deletes the next entries of a dropped index as one range, and returns whether there were
    /// any. It must be the first step of its batch.
    ///
    /// With groups a batch could not read so many entries, so the build deletes them one by one. It
    /// does the same where another table or index has taken the name meanwhile.
    pub(super) fn delete_dropped_range(
        &self,
        evaluation: &mut Evaluation<'_>,
        Entry { state, lineage, .. }: &mut Entry,
    ) -> Result<bool, Abort> {
        let (Some(passed), Some(index)) = (state.building, state.to_clean.last()) else {
            return Ok(false);
        };
        let is_dropped = lineage.dropped_indexes.contains(index)
            && state.indexes.iter().all(|added_again| added_again.name != *index);
        let may_order = codec::follows(Rules::Level7) && !evaluation.has_groups() && !evaluation.has_discovered();
        if !state.is_cleaning || !is_dropped || !may_order {
            return Ok(false);
        }
        let rows = range_of(self.name);
        let is_own = |entry: &Value| {
            let owner = Annexed::of(entry.as_bytes()).and_then(|entry| entry.link_bytes().next());
            owner.is_some_and(|owner| owner.starts_with(rows.start().as_bytes()))
        };
        let mut rest = rest_of(index, &mut state.next.clone());
        let start = rest.start().clone();
        let mut count = 0;
        while count < RANGE_ENTRIES_MAX && evaluation.cost() < RANGE_COST_MAX {
            let found = evaluation.portion(&rest, READ_AT_ONCE)?;
            let own = found.iter().take_while(|(_, entry)| is_own(&entry.value)).count();
            if let Some((last, _)) = found[..own].last() {
                rest = rest_of(index, &mut Some(last.next()));
            }
            count += own;
            if own < found.len() || !READ_AT_ONCE.is_filled_by(&found) {
                break;
            }
        }
        if count == 0 {
            return Ok(false);
        }
        evaluation.order_range_deletion(KeyRange::new(start, rest.start().clone()))?;
        state.next = Some(rest.start().clone());
        state.building = Some(passed + count as u64);
        Ok(true)
    }
}
