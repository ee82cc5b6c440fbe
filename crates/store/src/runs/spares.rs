//! The memory of blocks that have left the cache, for the next ones that enter it.
//!
//! Allocators keep a heap for each thread, and blocks are made by all threads that read or flush.
//! If their memory were freed, each of these heaps would in time grow to the size of the cache.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;

/// Buffers without another owner, by their length. Blocks of similar rows have few lengths.
#[derive(Debug, Default)]
pub(super) struct Spares(BTreeMap<usize, Vec<Arc<[u8]>>>);

impl Spares {
    /// Keeps a buffer, unless a reader still has it.
    pub(super) fn put(&mut self, mut buffer: Arc<[u8]>) {
        if Arc::get_mut(&mut buffer).is_some() {
            self.0.entry(buffer.len()).or_default().push(buffer);
        }
    }

    /// A buffer of this length, with any content. If there is none, as many bytes of others are
    /// freed. So the blocks and the spares together take no more than the blocks once did.
    pub(super) fn take(&mut self, length: usize) -> Option<Arc<[u8]>> {
        self.pop(length).or_else(|| {
            let mut freed = 0;
            while freed < length {
                let longest = *self.0.last_key_value()?.0;
                freed += self.pop(longest)?.len();
            }
            None
        })
    }

    fn pop(&mut self, length: usize) -> Option<Arc<[u8]>> {
        let Entry::Occupied(mut of_length) = self.0.entry(length) else {
            return None;
        };
        match of_length.get().len() {
            1 => of_length.remove().pop(),
            _ => of_length.get_mut().pop(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_buffer_is_used_again_or_else_makes_room_for_one_of_another_length() {
        let (mut spares, read) = (Spares::default(), Arc::<[u8]>::from([7; 9]));
        spares.put(Arc::clone(&read));
        assert_eq!(spares.take(9), None, "a reader has it");
        (0..4).for_each(|_| spares.put(Arc::from([7; 4])));
        assert_eq!(spares.take(4), Some(Arc::from([7; 4])));
        assert_eq!(spares.take(5), None);
        assert_eq!([4, 4].map(|length| spares.take(length).is_some()), [true, false]);
    }
}
