//! Rows that know their table and their key.

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{Table, TableKey};
use crate::thunk::Evaluation;
use crate::transaction::Abort;

/// A type whose values are the rows of one table and hold their own keys. `#[derive(Row)]`
/// implements it:
///
/// ```
/// use plimsoll::prelude::*;
/// use serde::{Deserialize, Serialize};
///
/// #[derive(Debug, PartialEq, Serialize, Deserialize, Row)]
/// #[row(table = "orders", key = (customer, number))]
/// struct Order {
///     customer: String,
///     number: u64,
///     cents: i64,
/// }
///
/// /// Lowers what an order costs.
/// #[thunk(writes(Order::TABLE.key((customer, number))))]
/// fn discount(tx: &mut Evaluation<'_>, customer: &str, number: u64, cents: i64) -> Result<i64, Abort> {
///     let mut order = Order::load(tx, (customer, number))?.ok_or_else(|| Abort::Refused("no such order".into()))?;
///     order.cents -= cents;
///     order.save(tx)?;
///     Ok(order.cents)
/// }
///
/// assert_eq!(Order::TABLE.key(("ann", 7)).as_bytes(), b"orders\0ann\0\0\0\0\0\0\0\0\0\x07");
/// ```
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
