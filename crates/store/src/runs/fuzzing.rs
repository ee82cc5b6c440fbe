//! The parsers of runs, for the fuzzer: `docs/internals/verification.md#fuzzing`.
//!
//! This module exists only with the feature `fuzzing`, and is no part of the interface.

use super::block::{Block, BlockBuilder};
use super::directory::Directory;
use super::filter::{Filter, hash_of};
use super::name::{compare, cut, row_name};
use super::section::Index;
use plimsoll_core::codec;
use plimsoll_core::time::{Hlc, Timestamp};

/// Takes any bytes as a block, and as the index behind the blocks of a run. If they are accepted,
/// it reads and searches them.
pub fn run(bytes: &[u8]) {
    if let Some(block) = Block::new(bytes.to_vec().into()) {
        for place in 0..block.count_while(|_| true) {
            let row = block.row(place);
            std::hint::black_box((row.key(), row.at(), row.value()));
        }
    }
    if let Some(directory) = codec::decode_plain::<Directory>(bytes)
        .ok()
        .filter(|one| one.is_whole(u64::MAX))
    {
        std::hint::black_box(directory.separator(directory.section_for(bytes)));
    }
    let Ok(index) = codec::decode_plain::<Index>(bytes) else {
        return;
    };
    let Some(filter) = Filter::of_bytes(index.filter.clone()) else {
        return;
    };
    if index.is_whole(index.lengths.iter().map(|length| u64::from(*length)).sum()) {
        for block in 0..index.lengths.len() {
            let name = index.name(block);
            let begun = index.count_while(|first| compare(first, name).is_le());
            assert_eq!(begun, block + 1, "a name is not where it was put");
            std::hint::black_box(filter.may_have(hash_of(cut(name).0)));
        }
    }
}

/// A block and an index with which the fuzzer begins.
pub fn example() -> [Vec<u8>; 2] {
    let names = ["a", "ab", "b"].map(|key| row_name(key.as_bytes(), Timestamp::last_at(Hlc::ZERO)));
    let (mut builder, mut block, mut index) = (BlockBuilder::default(), Vec::new(), Vec::new());
    for name in &names {
        builder.add(cut(name).0, Timestamp::last_at(Hlc::ZERO), Some(b"value"));
    }
    builder.finish(&mut block);
    let whole = Index {
        names: names[..2].concat(),
        name_ends: vec![names[0].len() as u64, (names[0].len() + names[1].len()) as u64],
        lengths: vec![block.len() as u32; 2],
        sums: vec![1, 2],
        last: names[2].clone(),
        filter: Filter::for_keys(3).bytes().to_vec(),
        newest: vec![Hlc::ZERO; 2],
    };
    codec::encode_plain(&whole, &mut index);
    [block, index]
}
