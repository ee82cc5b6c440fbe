//! Errors of record batches.

use crate::limits::VALUE_BYTES_MAX;

/// Why a record batch cannot be stored, read or combined.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum BatchError {
    /// The bytes are no stream of Arrow's IPC format.
    #[error("not a whole stream of Arrow's IPC format, uncompressed: {0}")]
    NotAStream(String),
    /// The batch has no columns.
    #[error("a table has at least one column, and this has none")]
    NoColumns,
    /// A column's type cannot be stored.
    #[error("the column `{column}` is of type {data_type}, which cannot be stored: cast it to a plain type before")]
    Type {
        /// The column.
        column: String,
        /// The type of the column, or of something within it.
        data_type: String,
    },
    /// Two batches do not have the same columns.
    #[error("the columns differ at number {number}: stored is {stored}, given is {given}")]
    Schema {
        /// The number of the column, from 1.
        number: usize,
        /// The stored column; `none` after the last one.
        stored: String,
        /// The given column.
        given: String,
    },
    /// The batch has no such column.
    #[error("there is no column `{column}` to tell rows by: there are {columns}")]
    NoKeyColumn {
        /// The column that was asked for.
        column: String,
        /// The columns that the batch has.
        columns: String,
    },
    /// A column of this type cannot identify rows.
    #[error(
        "rows cannot be told by the column `{column}` of type {data_type}: take one of integers, Utf8, LargeUtf8, Binary or LargeBinary"
    )]
    KeyType {
        /// The column.
        column: String,
        /// Its type.
        data_type: String,
    },
    /// A row has no value in the column that identifies rows.
    #[error("row {row} has no value in the column `{column}`, by which rows are told")]
    NullKey {
        /// The column.
        column: String,
        /// The row, from 0.
        row: usize,
    },
    /// The batch is larger than a value may be.
    #[error("the table has {bytes} bytes, more than {VALUE_BYTES_MAX}: split it over several keys")]
    TooLarge {
        /// Its size in bytes.
        bytes: usize,
    },
}
