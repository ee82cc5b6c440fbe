//! What a database holds, for commands that must not write over it or delete it by mistake.

use plimsoll::key::{Direction, Key, KeyRange};
use plimsoll::query::{ReadMode, Scan};
use plimsoll::runtime::ReadError;
use plimsoll::table::catalog::{TABLES, TableState};
use plimsoll::{Plimsoll, Refusal};
use plimsoll_core::table::range_of;
use plimsoll_core::thunk::protected::unprotected;

/// The range of all keys.
pub(crate) fn everything() -> KeyRange {
    KeyRange::from(Key::default())
}

/// The registered tables; none for a client whose scope hides the catalog.
pub(crate) async fn registered_tables(database: &Plimsoll) -> Result<Vec<(String, TableState)>, ReadError> {
    let all = Scan::forward(TABLES.all(), usize::MAX);
    match database.rows(ReadMode::Strict, TABLES, all).await {
        Err(ReadError::Refused(Refusal::OutOfScope { .. })) => Ok(Vec::new()),
        tables => tables,
    }
}

/// A registered table that has rows in `range`. A range that lies within a table spells out its
/// name and the zero byte after it, which is no accident, so that table does not count.
pub(crate) async fn table_within(database: &Plimsoll, range: &KeyRange) -> Result<Option<String>, ReadError> {
    for (table, _) in registered_tables(database).await? {
        let rows = range_of(&table);
        if !rows.covers(range) && count_keys(database, &rows.within(range), 1).await? > 0 {
            return Ok(Some(table));
        }
    }
    Ok(None)
}

/// How many keys `range` has, up to `limit`. Plimsoll's own keys do not count.
pub(crate) async fn count_keys(database: &Plimsoll, range: &KeyRange, limit: u64) -> Result<u64, ReadError> {
    let mut count = 0;
    add_count(database, range, limit, &mut count).await?;
    Ok(count)
}

/// The same for a caller that may give up, and then has the count so far. Each page is read at a
/// snapshot of its own, since one would not outlast a large range.
pub(crate) async fn add_count(
    database: &Plimsoll,
    range: &KeyRange,
    limit: u64,
    count: &mut u64,
) -> Result<(), ReadError> {
    const PAGE: u64 = 10_000;
    for mut rest in unprotected(&range.of_users()) {
        while !rest.is_empty() && *count < limit {
            let snapshot = database.snapshot(ReadMode::Strict).await?;
            let page = PAGE.min(limit - *count) as usize;
            let mut entries = snapshot.scan(Scan::forward(rest.clone(), page));
            let mut last: Option<Key> = None;
            while let Some((key, _)) = entries.next().await? {
                *count += 1;
                last = Some(key);
            }
            let Some(last) = last else { break };
            rest = rest.beyond(&last, Direction::Forward);
        }
    }
    Ok(())
}
