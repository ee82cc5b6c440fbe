//! The key types of registered tables, with which errors show keys as `table[key]`.
//!
//! An error holds no handle, so the types are kept for the whole process. They affect only what is
//! displayed, and never an outcome. Two databases in one process may give one name to tables with
//! different keys, so a key is shown in a type only if all types that can read it agree.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{PoisonError, RwLock};

use plimsoll_core::table::{Definition, KeyType, name_in};
use plimsoll_core::transaction::Abort;

static KNOWN: RwLock<BTreeMap<&'static str, BTreeSet<Vec<u8>>>> = RwLock::new(BTreeMap::new());

pub(crate) fn remember(table: &Definition) {
    let mut known = KNOWN.write().unwrap_or_else(PoisonError::into_inner);
    let key_types = known.entry(table.name()).or_default();
    key_types.insert(table.key_type().0.to_vec());
}

/// The text of an abort, with the keys of registered tables in their types.
pub(super) fn in_words(abort: &Abort) -> String {
    let keys = match abort {
        Abort::Undeclared { key, .. } | Abort::Reserved { key, .. } | Abort::KeyMissed { key } => {
            std::slice::from_ref(key)
        }
        Abort::Stale { keys, .. } => keys,
        _ => &[],
    };
    let known = KNOWN.read().unwrap_or_else(PoisonError::into_inner);
    keys.iter().fold(abort.to_string(), |text, key| {
        let key_types = name_in(key.as_bytes()).and_then(|table| known.get(table));
        let key_types = key_types.into_iter().flatten().map(|key_type| KeyType(key_type));
        let fitting = key_types.filter(|key_type| key_type.decode(key).is_some());
        let readings: BTreeSet<String> = fitting.map(|key_type| key_type.show(key)).collect();
        match readings.first() {
            Some(reading) if readings.len() == 1 => text.replace(&key.to_string(), reading),
            _ => text,
        }
    })
}
