//! Numbers as values, which merge operators can combine.

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::{Table, TableKey};
use crate::thunk::{Evaluation, Increment, Operator};
use crate::transaction::Abort;

/// A number that [`Operator::Add`], [`Operator::Min`] and [`Operator::Max`] combine. It is stored
/// in eight bytes, little-endian, in two's complement. If the row is absent, a sum starts at 0, and
/// the other operators store their operand.
///
/// An `i64` as a value is stored in another form, which the operators refuse.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Number(pub i64);

/// The bytes as the operators store them. The codec knows this name, and adds nothing to the bytes.
#[derive(Serialize, Deserialize)]
#[serde(rename = "plimsoll::bare")]
struct Bare([u8; 8]);

impl Serialize for Number {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        Bare(self.0.to_le_bytes()).serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Number {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Bare::deserialize(deserializer).map(|Bare(bytes)| Self(i64::from_le_bytes(bytes)))
    }
}

/// Tables of numbers.
impl<K: TableKey> Table<K, Number> {
    /// Adds `amount` to the number at `key`.
    ///
    /// # Errors
    ///
    /// The footprint does not declare [`key`](Table::key) as written, the sum overflows, or the
    /// stored value is no number.
    pub fn add(&self, evaluation: &mut Evaluation<'_>, key: K::Borrowed<'_>, amount: i64) -> Result<(), Abort> {
        self.merge(evaluation, key, Operator::Add, amount)
    }

    /// Adds one to the number at `key`, and returns the result: the next number of a sequence that
    /// begins with 1.
    ///
    /// # Errors
    ///
    /// The same as for [`add`](Table::add).
    pub fn next(&self, evaluation: &mut Evaluation<'_>, key: K::Borrowed<'_>) -> Result<i64, Abort> {
        self.add(evaluation, key, 1)?;
        Ok(self.get(evaluation, key)?.unwrap_or_default().0)
    }

    /// Lowers the number at `key` to `bound`, if it is above `bound` or absent.
    ///
    /// # Errors
    ///
    /// The footprint does not declare [`key`](Table::key) as written, or the stored value is no
    /// number.
    pub fn lower(&self, evaluation: &mut Evaluation<'_>, key: K::Borrowed<'_>, bound: i64) -> Result<(), Abort> {
        self.merge(evaluation, key, Operator::Min, bound)
    }

    /// Raises the number at `key` to `bound`, if it is below `bound` or absent.
    ///
    /// # Errors
    ///
    /// The same as for [`lower`](Table::lower).
    pub fn raise(&self, evaluation: &mut Evaluation<'_>, key: K::Borrowed<'_>, bound: i64) -> Result<(), Abort> {
        self.merge(evaluation, key, Operator::Max, bound)
    }

    /// A thunk that adds `amount` to the number at `key`, and returns the sum.
    pub fn adding(&self, key: K::Borrowed<'_>, amount: i64) -> Increment {
        let key = self.key(key);
        Increment { key, amount }
    }

    fn merge(
        &self,
        evaluation: &mut Evaluation<'_>,
        key: K::Borrowed<'_>,
        operator: Operator,
        operand: i64,
    ) -> Result<(), Abort> {
        evaluation.check_writable(self.name)?;
        evaluation.merge_in_table(&self.key(key), operator, &Operator::of_number(operand))
    }
}
