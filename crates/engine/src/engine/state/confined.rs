//! A snapshot that shows a function only what its client may read.

use std::cell::OnceCell;

use plimsoll_core::id::GroupId;
use plimsoll_core::key::{Direction, Key, KeyRange, Value};
use plimsoll_core::role::{Client, Scope};
use plimsoll_core::table::catalog::INDEXES;
use plimsoll_core::table::range_of;
use plimsoll_core::thunk::{Portion, Reservations, View};
use plimsoll_core::transaction::Versioned;
use plimsoll_protocol::Refusal;

/// Ends a function at its first read outside of a scope. It has seen nothing else until then, so
/// the refusal can name the key without giving stored data away.
pub(super) struct Confined<'a> {
    whole: &'a dyn View,
    client: &'a Client,
    /// What the first such read has asked for.
    beyond: OnceCell<String>,
}

impl<'a> Confined<'a> {
    pub(super) fn new(whole: &'a dyn View, client: &'a Client) -> Self {
        let beyond = OnceCell::new();
        Self { whole, client, beyond }
    }

    /// Fails if the function has tried to leave the scope.
    pub(super) fn check(self) -> Result<(), Refusal> {
        let name = &self.client.name;
        self.beyond.into_inner().map_or(Ok(()), |what| {
            let name = name.to_string();
            Err(Refusal::OutOfScope { name, what })
        })
    }
}

impl View for Confined<'_> {
    fn announce(&self, keys: &[Key]) {
        self.whole.announce(keys);
    }

    fn get(&self, key: &Key) -> Option<Versioned> {
        if may_read(&self.client.scope, key) || Reservations::is_under(key) {
            return self.whole.get(key);
        }
        self.beyond.get_or_init(|| format!("key {key}"));
        None
    }

    fn scan(&self, range: &KeyRange, portion: Portion, direction: Direction) -> Vec<(Key, Versioned)> {
        let scope = &self.client.scope;
        if scope.has_range(range) {
            return self.whole.scan(range, portion, direction);
        }
        // A scan may name a wider range, if it reaches its limit before it leaves the scope.
        let allowed = Vec::from_iter(scope.keys.iter().cloned().map(KeyRange::prefix));
        let part = range.split_by(&allowed, direction);
        let part = part.filter(|(part, _)| scope.has_range(part));
        let found = part.map(|(part, _)| self.whole.scan(&part, portion, direction));
        found.filter(|found| portion.is_filled_by(found)).unwrap_or_else(|| {
            let what = || format!("all keys of a range that begins at {}", range.start());
            self.beyond.get_or_init(what);
            Vec::new()
        })
    }

    fn is_abandoned(&self) -> bool {
        self.beyond.get().is_some() || self.whole.is_abandoned()
    }

    fn has_groups(&self) -> bool {
        self.whole.has_groups()
    }

    fn owner(&self, key: &Key) -> Option<GroupId> {
        self.whole.owner(key)
    }

    fn scan_catalog(&self, range: &KeyRange) -> Vec<(Key, Versioned)> {
        self.whole.scan_catalog(range)
    }

    fn catalog(&self, key: &Key) -> Option<Value> {
        self.whole.catalog(key)
    }
}

/// Whether a client may read `key`. A lookup in a table needs the list of the table's indexes.
pub fn may_read(scope: &Scope, key: &Key) -> bool {
    let has_rows_of = |table: String| {
        let mut prefixes = scope.keys.iter().cloned().map(KeyRange::prefix);
        prefixes.any(|prefix| !prefix.within(&range_of(&table)).is_empty())
    };
    scope.has_key(key) || INDEXES.decode_key(key).is_ok_and(has_rows_of)
}
