//! Looks at single rows for the upkeep of runs. It adds nothing to the cache, which is for the
//! reads of users.

use std::sync::Arc;

use super::block::Block;
use super::file::RunFile;
use super::filter::hash_of;
use super::name::is_upto;
use super::row::Row;
use super::run::Run;
use super::section::Section;
use crate::StoreError;
use plimsoll_core::time::Timestamp;

/// The section and the block that were read last, each with the number of its file and its own.
#[derive(Debug, Default)]
struct Last {
    section: Option<((u64, usize), Arc<Section>)>,
    block: Option<((u64, usize), Block)>,
}

impl Last {
    fn section(&mut self, file: &RunFile, number: usize) -> Result<Arc<Section>, StoreError> {
        let wanted = (file.entry().number, number);
        let last = match self.section.take().filter(|(last, _)| *last == wanted) {
            Some(last) => last,
            None => (wanted, file.section_once(number)?),
        };
        Ok(Arc::clone(&self.section.insert(last).1))
    }

    fn block(&mut self, file: &RunFile, section: &Arc<Section>, number: usize) -> Result<&Block, StoreError> {
        let wanted = (file.entry().number, section.first_block + number);
        let last = match self.block.take().filter(|(last, _)| *last == wanted) {
            Some(last) => last,
            None => match file.cache.peek(wanted) {
                Some(block) => (wanted, block),
                None => (wanted, file.read(section, number..number + 1)?.swap_remove(0)),
            },
        };
        Ok(&self.block.insert(last).1)
    }
}

/// Looks keys up in some runs. Keys that ascend read each block once.
#[derive(Debug, Default)]
pub(crate) struct Probe(Vec<(Arc<Run>, Last)>);

impl Probe {
    /// A probe of these runs, the newest first.
    pub(crate) fn new<'a>(runs: impl IntoIterator<Item = &'a Arc<Run>>) -> Self {
        Self(runs.into_iter().map(|run| (Arc::clone(run), Last::default())).collect())
    }

    /// The timestamp of the newest row of `key` at or below `at`, and the number of its file.
    pub(crate) fn find(&mut self, key: &[u8], at: Timestamp) -> Result<Option<(Timestamp, u64)>, StoreError> {
        let hash = hash_of(key);
        for (run, last) in &mut self.0 {
            let part = run.part_for(key);
            let number = part.file.section_for(key);
            if !part.spans(key) || part.file.is_known_to_lack(number, hash) {
                continue;
            }
            let section = last.section(&part.file, number)?;
            if !section.may_have(key, hash) {
                continue;
            }
            let is_upto = |name: &[u8]| is_upto(name, key, at);
            let block = last.block(
                &part.file,
                &section,
                section.index.count_while(is_upto).saturating_sub(1),
            )?;
            let row = block.count_while(is_upto).checked_sub(1).map(|place| block.row(place));
            if let Some(row) = row.filter(|row| row.key() == key) {
                return Ok(Some((row.at(), part.number())));
            }
        }
        Ok(None)
    }
}

/// What `read` makes of `count` rows at even distances in the bytes of a run. So each stands for as
/// many bytes, and a large row may come several times. Rows in damaged blocks are left out.
pub(crate) fn sample<T>(run: &Run, count: u64, read: impl Fn(Row<'_>) -> T) -> Result<Vec<T>, StoreError> {
    let (mut last, mut parts, mut passed) = (Last::default(), run.parts(), 0);
    let mut one = |place: u64| {
        let wanted = (2 * place + 1) * run.totals.data_bytes / (2 * count);
        while passed + parts[0].bytes() <= wanted {
            (passed, parts) = (passed + parts[0].bytes(), &parts[1..]);
        }
        let (file, offset) = (&parts[0].file, parts[0].trimmed_bytes() + wanted - passed);
        let section = last.section(file, file.section_at(offset))?;
        let (number, mut left) = section.block_at(offset);
        let block = last.block(file, &section, number)?;
        // From the stored bytes of the block to those of its rows.
        left = left * (0..block.rows()).map(|row| block.row(row).bytes()).sum::<u64>()
            / u64::from(section.index.lengths[number]);
        let is_passed = |row: &usize| {
            left.checked_sub(block.row(*row).bytes())
                .map(|rest| left = rest)
                .is_some()
        };
        Ok(read(block.row((0..block.rows() - 1).take_while(is_passed).count())))
    };
    let cache = &run.parts()[0].file.cache;
    (0..count)
        .filter_map(|place| cache.unless_damaged(one(place)).transpose())
        .collect()
}
