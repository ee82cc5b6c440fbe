//! Writes that combine an operand with the stored value: numbers, bytes, sets.

use serde::{Deserialize, Serialize};

use crate::codec;
use crate::key::{Key, Value};
use crate::record::Rules;
use crate::table::is_row;
use crate::thunk::shown::shown;
use crate::thunk::{Evaluation, Operator, Thunk};
use crate::transaction::{Abort, Footprint};

/// Merges for a built-in thunk, whose callers also store numbers as text. Eight digits have the
/// size of a number, and would be taken for one above 2 * 10^18.
pub(super) fn merge(
    evaluation: &mut Evaluation<'_>,
    key: &Key,
    operator: Operator,
    operand: &Value,
) -> Result<(), Abort> {
    let is_numeric = matches!(operator, Operator::Add | Operator::Min | Operator::Max);
    if is_numeric
        && codec::follows(Rules::Level7)
        && !is_row(key)
        && evaluation.may_write(key)
        && let Some(stored) = evaluation.get(key)?
        && let Ok(bytes) = <[u8; 8]>::try_from(stored.as_bytes())
        && bytes.iter().all(|byte| matches!(byte, b' '..=b'~'))
    {
        return Err(Abort::Malformed(format!(
            "{operator} at {key}: the value {} is text, and no number of eight bytes; delete the key, and add the \
             amount to it",
            shown(Some(&stored))
        )));
    }
    evaluation.merge(key, operator, operand)
}

/// Adds to a number, see [`Operator::Add`]. An absent number counts as 0. Its output is the sum.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Increment {
    /// The key of the number.
    pub key: Key,
    /// The amount to add.
    pub amount: i64,
}

impl Thunk for Increment {
    const NAME: &'static str = "plimsoll.increment";
    const VERSION: u32 = 1;
    type Output = i64;

    fn footprint(&self) -> Footprint {
        Footprint::new().write(self.key.clone())
    }

    fn evaluate(&self, evaluation: &mut Evaluation<'_>) -> Result<i64, Abort> {
        merge(evaluation, &self.key, Operator::Add, &Operator::of_number(self.amount))?;
        let sum = evaluation.get(&self.key)?.expect("just written");
        Ok(Operator::number(&sum).expect("just written as a number"))
    }
}

/// Appends bytes to the value at a key. Its output is the new length in bytes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Append {
    /// The key.
    pub key: Key,
    /// The bytes to append.
    pub bytes: Value,
}

impl Thunk for Append {
    const NAME: &'static str = "plimsoll.append";
    const VERSION: u32 = 1;
    type Output = u64;

    fn footprint(&self) -> Footprint {
        Footprint::new().write(self.key.clone())
    }

    fn evaluate(&self, evaluation: &mut Evaluation<'_>) -> Result<u64, Abort> {
        merge(evaluation, &self.key, Operator::Append, &self.bytes)?;
        let stored = evaluation.get(&self.key)?.expect("just written");
        Ok(stored.as_bytes().len() as u64)
    }
}

/// Combines operands with the values at keys, and returns nothing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Merge {
    /// The keys, each with an operator and an operand, in order.
    pub operands: Vec<(Key, Operator, Value)>,
}

impl Thunk for Merge {
    const NAME: &'static str = "plimsoll.merge";
    const VERSION: u32 = 1;
    type Output = ();

    fn footprint(&self) -> Footprint {
        Footprint::new().write_all(self.operands.iter().map(|(key, ..)| key.clone()))
    }

    fn evaluate(&self, evaluation: &mut Evaluation<'_>) -> Result<(), Abort> {
        self.operands
            .iter()
            .try_for_each(|(key, operator, operand)| merge(evaluation, key, *operator, operand))
    }
}
