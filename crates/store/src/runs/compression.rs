//! Compressed blocks: an LZ4 block, and the length of its content in four bytes with the highest
//! bit set. A plain block ends with its number of rows, which never has that bit.

use std::sync::Arc;

use plimsoll_core::limits::VALUE_BYTES_MAX;

const IS_COMPRESSED: u32 = 1 << 31;
/// No length makes a reader allocate more. Larger blocks stay plain.
const CONTENT_BYTES_MAX: usize = 2 * VALUE_BYTES_MAX;

/// Compresses the block that is the end of `buffer` from `start` on, if that saves a quarter.
/// `scratch` may have any content.
pub(super) fn compress(buffer: &mut Vec<u8>, start: usize, scratch: &mut Vec<u8>) {
    let length = buffer.len() - start;
    if length > CONTENT_BYTES_MAX {
        return;
    }
    scratch.resize(scratch.len().max(lz4_flex::block::get_maximum_output_size(length)), 0);
    let compressed = lz4_flex::block::compress_into(&buffer[start..], scratch).expect("it has room for any block");
    if compressed < length / 4 * 3 {
        buffer.truncate(start);
        buffer.extend_from_slice(&scratch[..compressed]);
        buffer.extend((length as u32 | IS_COMPRESSED).to_le_bytes());
    }
}

/// The content of a stored block; `None` if it is malformed. `buffer` gives room of a length.
pub(super) fn content_of(stored: Arc<[u8]>, buffer: impl FnOnce(usize) -> Arc<[u8]>) -> Option<Arc<[u8]>> {
    let (compressed, end) = stored.split_last_chunk()?;
    let Some(length) = u32::from_le_bytes(*end).checked_sub(IS_COMPRESSED) else {
        return Some(stored);
    };
    let mut content = buffer(Some(length as usize).filter(|length| *length <= CONTENT_BYTES_MAX)?);
    let written = lz4_flex::block::decompress_into(compressed, Arc::make_mut(&mut content)).ok()?;
    (written == content.len()).then_some(content)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn read(stored: &[u8]) -> Option<Vec<u8>> {
        content_of(stored.into(), |length| vec![0; length].into()).map(|content| content.to_vec())
    }

    proptest! {
        #[test]
        fn a_block_comes_back_and_damage_never_panics(row: Vec<u8>, rows in 1..50_u32, at: prop::sample::Index, byte: u8) {
            let block = [row.repeat(rows as usize), rows.to_le_bytes().into()].concat();
            let mut buffer = [&[7], &block[..]].concat();
            compress(&mut buffer, 1, &mut row.clone());
            prop_assert!(block.len() < 1_000 || buffer.len() < block.len() / 2);
            prop_assert_eq!(read(&buffer[1..]), Some(block));
            *at.get_mut(&mut buffer) = byte;
            read(&buffer[1..]);
        }
    }
}
