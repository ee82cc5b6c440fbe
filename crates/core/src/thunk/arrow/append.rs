//! Appends rows to tables.

use arrow_array::RecordBatch;
use arrow_select::concat::concat_batches;
use serde::{Deserialize, Serialize};

use super::stored::{check_same_columns, not_a_stream};
use super::{BatchError, decode, encode, get, malformed, put};
use crate::key::{Key, Value};
use crate::thunk::{Evaluation, Thunk};
use crate::transaction::{Abort, Footprint};

/// Appends the rows of batches to the tables at their keys. Its output is the number of rows that
/// each table then has, in order.
///
/// If a key has no value, the batch becomes the table. The transaction aborts if a table has other
/// columns than its batch, or if it grows beyond the size of a value.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Append {
    /// The key of each table, and the batch as [`encode`] makes it.
    pub batches: Vec<(Key, Value)>,
}

impl Append {
    /// A transaction that appends nothing yet.
    pub const fn new() -> Self {
        Self { batches: Vec::new() }
    }

    /// Adds rows for the table at `key`.
    ///
    /// # Errors
    ///
    /// The same as for [`encode`].
    pub fn batch(mut self, key: impl Into<Key>, batch: &RecordBatch) -> Result<Self, BatchError> {
        self.batches.push((key.into(), encode(batch)?));
        Ok(self)
    }
}

impl Thunk for Append {
    const NAME: &'static str = "plimsoll.arrow-append";
    const VERSION: u32 = 1;
    type Output = Vec<u64>;

    fn footprint(&self) -> Footprint {
        Footprint::new().write_all(self.batches.iter().map(|(key, _)| key.clone()))
    }

    fn evaluate(&self, evaluation: &mut Evaluation<'_>) -> Result<Vec<u64>, Abort> {
        let mut rows = Vec::new();
        for (key, value) in &self.batches {
            let given = decode(value).map_err(|error| malformed("the batch for the table", key, &error))?;
            let table = match get(evaluation, key)? {
                None => given,
                Some(stored) => appended(&stored, &given).map_err(|error| malformed("the table", key, &error))?,
            };
            put(evaluation, key, &table)?;
            rows.push(table.num_rows() as u64);
        }
        Ok(rows)
    }
}

fn appended(stored: &RecordBatch, given: &RecordBatch) -> Result<RecordBatch, BatchError> {
    check_same_columns(&stored.schema(), &given.schema())?;
    concat_batches(&stored.schema(), [stored, given]).map_err(not_a_stream)
}
