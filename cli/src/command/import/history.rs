//! Tells apart the keys of an export that are written without an entry in a history.
//!
//! An export has the history of its rows, so importing them is no change of theirs.

use plimsoll::Plimsoll;
use plimsoll::key::{Key, KeyRange};
use plimsoll::query::{Query, ReadMode};
use plimsoll::runtime::ReadError;
use plimsoll_core::key::history;
use plimsoll_core::table::range_of;
use plimsoll_core::thunk::administer::Administer;

use super::batches::Batch;
use crate::ask::contents::registered_tables;

/// The rows of those tables of the database that have a history. Other lines than those of an
/// export are ordinary writes, so for them it is empty.
#[derive(Clone, Default)]
pub(super) struct Histories(Vec<KeyRange>);

impl Histories {
    pub(super) async fn read(database: &Plimsoll, is_export: bool) -> Result<Self, ReadError> {
        if !is_export {
            return Ok(Self::default());
        }
        let tables = registered_tables(database).await?;
        let states = Query::keys(tables.iter().map(|(table, _)| history::state_key(table)));
        let states = database.read(ReadMode::Strict, states).await?.answer.keys;
        let with_history = tables.iter().zip(states).filter(|(_, state)| state.is_some());
        Ok(Self(Vec::from_iter(
            with_history.map(|((table, _), _)| range_of(table)),
        )))
    }

    /// Writes those keys of a batch that belong to a history or to a table with one, and returns the
    /// others.
    pub(super) async fn load(&self, database: &Plimsoll, batch: Batch) -> Result<Batch, String> {
        let is_own = |key: &Key| history::contains(key) || self.0.iter().any(|rows| rows.contains(key));
        let (own, others): (Batch, Batch) = batch.into_iter().partition(|(key, _)| is_own(key));
        if !own.is_empty() {
            let loaded = database.submit(&Administer::LoadHistory(own)).await;
            loaded.map_err(|error| format!("cannot write a table with history: {error}"))?;
        }
        Ok(others)
    }
}
