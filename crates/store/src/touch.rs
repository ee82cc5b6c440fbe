//! Loads memory into the processor's caches before it is needed.
//!
//! A look-up in a large structure is a chain of loads, and each waits for the one before it. Loads
//! that do not depend on each other wait at the same time, and then cost a tenth. So the store
//! takes each step of a look-up for many keys, before it takes the next step for any of them.

/// Bytes of a line of the processor's caches.
const LINE_BYTES: usize = 64;

/// Loads these bytes. The iterator must do little else, or the processor cannot look far ahead.
pub(super) fn touch(bytes: impl Iterator<Item = u8>) {
    std::hint::black_box(bytes.fold(0, |sum, byte| sum ^ byte));
}

/// Loads the first three lines of `bytes`, which hold a row of the usual size. The result is for
/// [`touch`].
#[inline]
pub(super) fn front_of(bytes: &[u8]) -> u8 {
    let line = |number: usize| bytes.get(number * LINE_BYTES).copied().unwrap_or_default();
    line(0) ^ line(1) ^ line(2)
}
