//! Buffers for short byte strings, for which a call of the allocator would be most of the work.

use std::cell::RefCell;

/// A buffer that has grown beyond this is freed after its use.
pub(crate) const KEPT_BYTES_MAX: usize = 16 << 10;

/// Lends an empty buffer that is used again.
#[inline]
pub(crate) fn with_buffer<T>(work: impl FnOnce(&mut Vec<u8>) -> T) -> T {
    thread_local! {
        // A row is assembled in the second while the first holds the type of its key.
        static BUFFERS: [RefCell<Vec<u8>>; 2] = const { [RefCell::new(Vec::new()), RefCell::new(Vec::new())] };
    }
    BUFFERS.with(|[first, second]| {
        let (mut lent, mut own) = (first.try_borrow_mut().or_else(|_| second.try_borrow_mut()), None);
        let bytes = lent.as_deref_mut().unwrap_or_else(|_| own.insert(Vec::new()));
        bytes.clear();
        let result = work(bytes);
        if bytes.capacity() > KEPT_BYTES_MAX {
            *bytes = Vec::new();
        }
        result
    })
}
