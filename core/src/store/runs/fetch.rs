//! Fetches the newest rows of many keys side by side, before transactions read them one by one.
//!
//! Rows of cached blocks are [touched](crate::store::touch). Other blocks are announced to the
//! medium, which can read all of them at once. Nothing but time depends on either.

use std::hint::select_unpredictable;
use std::sync::Arc;

use super::block::Block;
use super::filter::hash_of;
use super::name::compare_keys;
use super::run::Run;
use super::tree::Descent;
use crate::store::touch::touch;

/// The search for the block of a key.
struct InRun<'a> {
    key: &'a [u8],
    run: &'a Run,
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
pub(in crate::store) fn fetch<'a>(runs: &'a [Arc<Run>], keys: impl Iterator<Item = &'a [u8]>) {
    find_rows(find_blocks(find_runs(runs, keys)));
}

fn find_runs<'a>(runs: &'a [Arc<Run>], keys: impl Iterator<Item = &'a [u8]>) -> Vec<InRun<'a>> {
    let mut keys: Vec<_> = keys.map(|key| (key, hash_of(key))).collect();
    let mut searches = Vec::with_capacity(keys.len());
    for run in runs {
        touch(keys.iter().map(|(_, hash)| run.filter().touch(*hash)));
        let descent = run.tree().root();
        let here = keys.extract_if(.., |(key, hash)| run.may_have(key, *hash));
        searches.extend(here.map(|(key, _)| InRun { key, run, descent }));
    }
    searches
}

fn find_blocks(mut searches: Vec<InRun<'_>>) -> Vec<InBlock<'_>> {
    let mut has_moved = true;
    while std::mem::take(&mut has_moved) {
        touch(searches.iter().map(|search| search.run.tree().touch(search.descent)));
        for InRun { key, run, descent } in &mut searches {
            let is_begun = |block| compare_keys(run.index().key(block), key).is_le();
            has_moved |= run.tree().descend(descent, key, is_begun);
        }
    }
    let mut cached = Vec::with_capacity(searches.len());
    for InRun { key, run, descent } in searches {
        if let Some(block) = run.cached_or_announced(descent.place) {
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
