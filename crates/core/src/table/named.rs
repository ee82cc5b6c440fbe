//! Rows that know their table and their key.

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{Table, TableKey};
use crate::thunk::Evaluation;
use crate::transaction::Abort;

/// A type whose values are the rows of one table and hold their own keys. `#[derive(Row)]`
/// implements it:
///
#[cfg_attr(not(doctest), doc = include_str!("examples/row.md"))]
pub trait Row: Serialize + DeserializeOwned {
    /// The type of the keys.
    type Key: TableKey;

    /// The table that holds the rows.
    const TABLE: Table<Self::Key, Self>;

    /// The key of this row.
    fn key(&self) -> <Self::Key as TableKey>::Borrowed<'_>;

    /// Reads the row with this key. Returns `None` if there is none.
    ///
    /// # Errors
    ///
    /// The same as for [`Table::get`].
    fn load(
        evaluation: &mut Evaluation<'_>,
        key: <Self::Key as TableKey>::Borrowed<'_>,
    ) -> Result<Option<Self>, Abort> {
        Self::TABLE.get(evaluation, key)
    }

    /// Writes this row, and replaces a row with the same key.
    ///
    /// # Errors
    ///
    /// The same as for [`Table::put`].
    fn save(&self, evaluation: &mut Evaluation<'_>) -> Result<(), Abort> {
        Self::TABLE.put(evaluation, self.key(), self)
    }

    /// Removes the row with the key of this one.
    ///
    /// # Errors
    ///
    /// The same as for [`Table::delete`].
    fn remove(&self, evaluation: &mut Evaluation<'_>) -> Result<(), Abort> {
        Self::TABLE.delete(evaluation, self.key())
    }
}
