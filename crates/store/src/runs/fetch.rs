//! Fetches the newest rows of many keys side by side, before transactions read them one by one.
//!
//! Rows of cached blocks are [touched](crate::touch). Other blocks are announced to the
//! medium, which can read all of them at once. Nothing but time depends on either.

use std::borrow::Cow;
use std::hint::select_unpredictable;
use std::sync::Arc;

use super::block::Block;
use super::file::{FileIndex, RunFile};
use super::filter::hash_of;
use super::name::compare_keys;
use super::run::Run;
use super::section::Section;
use super::tree::Descent;
use crate::StoreError;
use crate::touch::touch;

/// The search for the block of a key.
struct InRun<'a> {
    key: &'a [u8],
    file: &'a RunFile,
    section: Cow<'a, Arc<Section>>,
    descent: Descent,
}

/// The search for the row of a key: it is one of `rows` rows from `first` on.
struct InBlock<'a> {
    key: &'a [u8],
    block: Block,
    first: usize,
    rows: usize,
}

/// Fetches the newest rows of `keys` in `runs`, which are ordered with the newest first.
pub(crate) fn fetch<'a>(runs: &'a [Arc<Run>], keys: impl Iterator<Item = &'a [u8]>) {
    // The read of the row reports what is wrong.
    if let Ok(searches) = find_runs(runs, keys) {
        find_rows(find_blocks(searches));
    }
}

/// This waits for the sections that are not in memory, but for all of a run at once.
fn find_runs<'a>(runs: &'a [Arc<Run>], keys: impl Iterator<Item = &'a [u8]>) -> Result<Vec<InRun<'a>>, StoreError> {
    let mut keys: Vec<_> = keys.map(|key| (key, hash_of(key))).collect();
    let mut searches = Vec::with_capacity(keys.len());
    for run in runs {
        if let [part] = run.parts()
            && let FileIndex::Plain(section) = &part.file.index
        {
            touch(keys.iter().map(|(_, hash)| section.filter.touch(*hash)));
        } else {
            for (key, hash) in &keys {
                let part = run.part_for(key);
                if part.spans(key) {
                    part.file.announce_section(key, *hash);
                }
            }
        }
        for index in (0..keys.len()).rev() {
            let ((key, hash), part) = (keys[index], run.part_for(keys[index].0));
            if let Some(section) = part.section_with(key, hash)? {
                let (file, descent) = (&*part.file, section.tree.root());
                searches.push(InRun {
                    key,
                    file,
                    section,
                    descent,
                });
                keys.swap_remove(index);
            }
        }
    }
    Ok(searches)
}

fn find_blocks(mut searches: Vec<InRun<'_>>) -> Vec<InBlock<'_>> {
    let mut has_moved = true;
    while std::mem::take(&mut has_moved) {
        touch(searches.iter().map(|search| search.section.tree.touch(search.descent)));
        for InRun {
            key, section, descent, ..
        } in &mut searches
        {
            let is_begun = |block| compare_keys(section.index.key(block), key).is_le();
            has_moved |= section.tree.descend(descent, key, is_begun);
        }
    }
    let mut cached = Vec::with_capacity(searches.len());
    for InRun {
        key,
        file,
        section,
        descent,
    } in searches
    {
        if let Some(block) = file.cached_or_announced(&section, descent.place) {
            let (first, rows) = (0, block.rows());
            cached.push(InBlock {
                key,
                block,
                first,
                rows,
            });
        }
    }
    cached
}

fn find_rows(mut searches: Vec<InBlock<'_>>) {
    while searches.iter().any(|search| search.rows > 1) {
        touch(
            searches
                .iter()
                .map(|search| search.block.touch_name(search.first + search.rows / 2)),
        );
        for InBlock {
            key,
            block,
            first,
            rows,
        } in &mut searches
        {
            let middle = *first + *rows / 2;
            *first = select_unpredictable(compare_keys(block.key(middle), key).is_le(), middle, *first);
            *rows -= *rows / 2;
        }
    }
    touch(searches.iter().map(|search| search.block.touch_row(search.first)));
}
