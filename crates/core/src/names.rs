//! The names under which this crate's types appear in errors.
//!
//! Programs know them as `plimsoll::...`, not `plimsoll_core::...`. Stored outcomes contain type
//! names, which must be the same in every release.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

const OWN: &str = "plimsoll_core::";
const PUBLIC: &str = "plimsoll::";

/// Like [`std::any::type_name`], with the public paths of this crate's types.
pub(crate) fn type_name<T>() -> &'static str {
    public_name(std::any::type_name::<T>())
}

/// The same for what that function has returned.
pub(crate) fn public_name(name: &'static str) -> &'static str {
    // Errors hold a `&'static str`, so each name is leaked, once.
    static NAMES: Mutex<BTreeMap<&str, &str>> = Mutex::new(BTreeMap::new());
    if !name.contains(OWN) {
        return name;
    }
    let mut names = NAMES.lock().unwrap_or_else(PoisonError::into_inner);
    names.entry(name).or_insert_with(|| name.replace(OWN, PUBLIC).leak())
}

#[cfg(test)]
mod tests {
    use crate::key::Key;

    #[test]
    fn errors_name_types_by_their_public_paths() {
        let name = super::type_name::<(Key, u8, Key)>();
        assert_eq!(name, "(plimsoll::key::Key, u8, plimsoll::key::Key)");
    }
}
