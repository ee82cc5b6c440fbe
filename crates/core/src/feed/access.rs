//! Finds the feeds of a program, decodes their rows, and decides which scopes may read them.

use crate::feed::keys::table_of_key;
use crate::feed::{FeedName, keys};
use crate::key::{Key, KeyRange, Value};
use crate::role::Scope;
use crate::table::{Feed, RowError, Table, range_of};
use crate::thunk::Registry;
use serde::de::DeserializeOwned;

/// The names of the registered feeds, ascending, each with that of its table.
pub fn feeds(registry: &Registry) -> impl Iterator<Item = (&'static str, &'static str)> {
    registry.feeds.iter().map(|(feed, (table, _))| (*feed, *table))
}

/// The description of the keys of a feed's table, if either is registered.
pub fn key_type_of(registry: &Registry, name: &FeedName) -> Vec<u8> {
    let of_feed = registry.feeds.get(name.feed.as_str()).map(|(_, keys)| &keys[..]);
    let of_table = || Some(registry.tables().find(|table| table.name() == name.table)?.key_type().0);
    of_feed.or_else(of_table).unwrap_or_default().to_vec()
}

/// A table that decodes the rows of a feed.
pub fn table_of<K, V>(feed: Feed<K, V>) -> Table<K, V> {
    feed.table
}

/// Decodes a row of a feed. Returns also whether its type has dropped a stored field.
///
/// # Errors
///
/// The row is not of the table's type.
pub fn read_row<K, V: DeserializeOwned>(table: &Table<K, V>, key: &Key, row: &Value) -> Result<(V, bool), RowError> {
    let (value, chosen) = table.reading(key, row)?;
    Ok((value, chosen.is_partial))
}

/// Whether a key belongs to a feed whose whole table lies in a scope.
pub fn is_key_in(scope: &Scope, key: &Key) -> bool {
    table_of_key(key).is_some_and(|table| scope.has_range(&range_of(table)))
}

/// The same for a range of markers.
pub fn is_range_in(scope: &Scope, range: &KeyRange) -> bool {
    keys::is_of_markers(range) && is_key_in(scope, range.start())
}

impl FeedName {
    /// Whether the value of its [`FeedName::states_key`] has this feed.
    pub fn is_among(&self, states: &Value) -> bool {
        crate::feed::states_in(Some(states)).contains_key(&self.feed)
    }
}
