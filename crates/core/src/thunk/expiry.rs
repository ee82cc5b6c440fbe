//! The queue of the values that expire, from which they are collected.
//!
//! The executor derives it from the writes, so it covers rows however they came, also from a
//! backup. Its keys belong to the system, and no thunk reads them.

use std::time::Duration;

use xxhash_rust::xxh3::xxh3_128;

use crate::codec::{expiry_of, table_in};
use crate::key::{Key, KeyRange, SYSTEM_PREFIX, Value};
use crate::time::Hlc;

/// A value is collected this long after it has expired, or after it was written if that is later.
/// So no write adds to a part of the queue that is being collected.
pub(crate) const COLLECTED_AFTER: Duration = Duration::from_secs(1);

const QUEUE: &[u8] = b"expires";

/// The place in the queue of a value that was written at `at`, if it expires. `key` is stored
/// there.
#[inline]
pub fn place_of(key: &Key, value: &Value, at: Hlc) -> Option<Key> {
    let due = expiry_of(value)
        .filter(|_| table_in(key.as_bytes()).is_some())?
        .max(at)
        .plus(COLLECTED_AFTER);
    let (due, hash) = (due.bits().to_be_bytes(), xxh3_128(key.as_bytes()).to_be_bytes());
    Some(Key::joined([&SYSTEM_PREFIX, QUEUE, &due, &hash]))
}

/// When the value at a place is to be collected; `None` if the key is no place.
pub fn due_at(place: &Key) -> Option<Hlc> {
    let rest = place.as_bytes().strip_prefix(&SYSTEM_PREFIX)?.strip_prefix(QUEUE)?;
    Some(Hlc::from_bits(u64::from_be_bytes(*rest.first_chunk()?)))
}

/// All places.
pub fn queue() -> KeyRange {
    KeyRange::prefix(Key::new([&SYSTEM_PREFIX[..], QUEUE].concat()))
}
