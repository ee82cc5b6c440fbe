//! Looks at single rows for the upkeep of runs, past the cache, which is for the reads of users.

use std::sync::Arc;

use super::block::Block;
use super::filter::hash_of;
use super::name::is_upto;
use super::row::Row;
use super::run::Run;
use crate::store::StoreError;
use crate::time::Timestamp;

/// The block of a run that was read last, by its number.
#[derive(Debug, Default)]
struct Last(Option<(usize, Block)>);

impl Last {
    fn block(&mut self, run: &Run, number: usize) -> Result<&Block, StoreError> {
        let last = match self.0.take().filter(|(last, _)| *last == number) {
            Some(last) => last,
            None => (number, run.read(number..number + 1)?.swap_remove(0)),
        };
        Ok(&self.0.insert(last).1)
    }
}

/// Looks keys up in some runs. Keys that ascend read each block once.
#[derive(Debug, Default)]
pub(in crate::store) struct Probe(Vec<(Arc<Run>, Last)>);

impl Probe {
    /// A probe of these runs, the newest first.
    pub(in crate::store) fn new<'a>(runs: impl IntoIterator<Item = &'a Arc<Run>>) -> Self {
        Self(runs.into_iter().map(|run| (Arc::clone(run), Last::default())).collect())
    }

    /// The timestamp of the newest row of `key` at or below `at`, and the number of its run.
    pub(in crate::store) fn find(&mut self, key: &[u8], at: Timestamp) -> Result<Option<(Timestamp, u64)>, StoreError> {
        let hash = hash_of(key);
        for (run, last) in self.0.iter_mut().filter(|(run, _)| run.may_have(key, hash)) {
            let is_upto = |name: &[u8]| is_upto(name, key, at);
            let block = last.block(run, run.index().count_while(is_upto).saturating_sub(1))?;
            let row = block.count_while(is_upto).checked_sub(1).map(|place| block.row(place));
            if let Some(row) = row.filter(|row| row.key() == key) {
                return Ok(Some((row.at(), run.entry().number)));
            }
        }
        Ok(None)
    }
}

/// What `read` makes of `count` rows at even distances in the bytes of a run. So each stands for as
/// many bytes, and a large row may come several times.
pub(in crate::store) fn sample<T>(run: &Run, count: u64, read: impl Fn(Row<'_>) -> T) -> Result<Vec<T>, StoreError> {
    let mut last = Last::default();
    let one = |place: u64| {
        let (number, mut left) = run.block_at((2 * place + 1) * run.entry().data_bytes / (2 * count));
        let block = last.block(run, number)?;
        // From the stored bytes of the block to those of its rows.
        left = left * (0..block.rows()).map(|row| block.row(row).bytes()).sum::<u64>()
            / u64::from(run.index().lengths[number]);
        let is_passed = |row: &usize| {
            left.checked_sub(block.row(*row).bytes())
                .map(|rest| left = rest)
                .is_some()
        };
        Ok(read(block.row((0..block.rows() - 1).take_while(is_passed).count())))
    };
    (0..count).map(one).collect()
}
