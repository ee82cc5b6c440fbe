//! The key types of registered tables, with which errors show keys as `table[key]`.
//!
//! An error holds no handle, so the types are kept for the whole process. They affect only what is
//! displayed, and never an outcome.

use std::collections::BTreeMap;
use std::sync::{PoisonError, RwLock};

use plimsoll_core::table::{Definition, KeyType, name_in};
use plimsoll_core::transaction::Abort;

static KNOWN: RwLock<BTreeMap<&'static str, Vec<u8>>> = RwLock::new(BTreeMap::new());

pub(crate) fn remember(table: &Definition) {
    let mut known = KNOWN.write().unwrap_or_else(PoisonError::into_inner);
    known.insert(table.name(), table.key_type().0.to_vec());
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
        match name_in(key.as_bytes()).and_then(|table| known.get(table)) {
            Some(key_type) => text.replace(&key.to_string(), &KeyType(key_type).show(key)),
            None => text,
        }
    })
}
