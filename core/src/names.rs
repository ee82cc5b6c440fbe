//! The names under which this crate's modules and types appear in logs and errors.
//!
//! Programs know them as `plimsoll::...`, not `plimsoll_core::...`. Log filters name modules that
//! way, and stored outcomes contain type names, which must be the same in every release.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

const OWN: &str = "plimsoll_core::";
const PUBLIC: &str = "plimsoll::";

/// How much shorter a public path is than the one in this crate.
pub(crate) const SHORTER: usize = OWN.len() - PUBLIC.len();

/// The public path of a module of this crate. `N` is its length.
pub(crate) const fn public_path<const N: usize>(path: &str) -> [u8; N] {
    let mut bytes = [0; N];
    let (head, tail) = bytes.split_at_mut(PUBLIC.len());
    head.copy_from_slice(PUBLIC.as_bytes());
    tail.copy_from_slice(path.as_bytes().split_at(OWN.len()).1);
    // The engine is private, and log filters know it by the name of its released interface.
    if let [b'e', b'n', b'g', b'i', b'n', b'e', ..] = tail {
        tail.split_at_mut(6).0.copy_from_slice(b"driver");
    }
    bytes
}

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

/// The macros of `tracing`, with the public path of the calling module as the default target.
pub(crate) mod tracing {
    macro_rules! event {
        ($level:ident, target: $($rest:tt)+) => {
            ::tracing::$level!(target: $($rest)+)
        };
        ($level:ident, $($rest:tt)+) => {
            ::tracing::$level!(target: $crate::names::tracing::target!(), $($rest)+)
        };
    }

    macro_rules! target {
        () => {{
            const PATH: [u8; module_path!().len() - $crate::names::SHORTER] =
                $crate::names::public_path(module_path!());
            const TARGET: &str = match str::from_utf8(&PATH) {
                Ok(path) => path,
                Err(_) => panic!("a module's path is UTF-8"),
            };
            TARGET
        }};
    }

    macro_rules! at_error {
        ($($event:tt)+) => { $crate::names::tracing::event!(error, $($event)+) };
    }
    macro_rules! at_warn {
        ($($event:tt)+) => { $crate::names::tracing::event!(warn, $($event)+) };
    }
    macro_rules! at_info {
        ($($event:tt)+) => { $crate::names::tracing::event!(info, $($event)+) };
    }
    macro_rules! at_debug {
        ($($event:tt)+) => { $crate::names::tracing::event!(debug, $($event)+) };
    }
    macro_rules! at_trace {
        ($($event:tt)+) => { $crate::names::tracing::event!(trace, $($event)+) };
    }

    pub(crate) use {
        at_debug as debug, at_error as error, at_info as info, at_trace as trace, at_warn as warn, event, target,
    };
}

#[cfg(test)]
mod tests {
    use crate::key::Key;

    #[test]
    fn logs_and_errors_name_modules_and_types_by_their_public_paths() {
        assert_eq!(super::tracing::target!(), "plimsoll::names::tests");
        let of_engine: [u8; 22] = super::public_path("plimsoll_core::engine::jobs");
        assert_eq!(&of_engine, b"plimsoll::driver::jobs");
        let name = super::type_name::<(Key, u8, Key)>();
        assert_eq!(name, "(plimsoll::key::Key, u8, plimsoll::key::Key)");
    }
}
