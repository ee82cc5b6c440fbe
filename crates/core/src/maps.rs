//! Builds small maps with little machine code.

use std::collections::BTreeMap;

/// Collects entries by inserting them one by one.
///
/// `collect` sorts them first, and the compiler makes a copy of that sort for each call site, which
/// is about 8 kB in every program. That pays only for large maps.
pub trait IntoMap<K: Ord, V>: Iterator<Item = (K, V)> + Sized {
    fn into_map(self) -> BTreeMap<K, V> {
        let mut map = BTreeMap::new();
        map.extend(self);
        map
    }
}

impl<K: Ord, V, I: Iterator<Item = (K, V)>> IntoMap<K, V> for I {}
