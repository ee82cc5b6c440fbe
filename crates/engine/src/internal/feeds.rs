//! What the shells need to serve and consume feeds.

use serde::de::DeserializeOwned;

pub use crate::client::consumer::lag::{FeedLag, lags};
pub use crate::client::consumer::{Consumer, RawBatch, Step};
use plimsoll_core::feed::keys;
pub use plimsoll_core::feed::keys::table_of_key;
pub use plimsoll_core::feed::{Advance, Advanced, FeedName, GroupAdvance, GroupAdvanced};
use plimsoll_core::key::{Key, KeyRange, Value};
use plimsoll_core::role::Scope;
use plimsoll_core::table::{Feed, RowError, Table, range_of};
use plimsoll_core::thunk::Registry;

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

/// Whether the value of its [`FeedName::states_key`] has this feed.
pub fn is_among(name: &FeedName, states: &Value) -> bool {
    plimsoll_core::feed::states_in(Some(states)).contains_key(&name.feed)
}

/// A table that decodes the rows of a feed.
pub fn table_of<K, V>(feed: Feed<K, V>) -> Table<K, V> {
    feed.table
}

/// What tells the type of a consumer's rows from others.
pub fn outline_of<V: DeserializeOwned>() -> u64 {
    plimsoll_core::codec::outline_of::<V>()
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
