//! Merge operators: they combine an operand with the stored value, so that the client need not read
//! it.
//!
//! The stored forms are part of the format:
//!
//! - a number: an `i64` in eight bytes, little-endian, in two's complement;
//! - a set: what [`encode_value`](crate::codec::encode_value) makes of a `BTreeSet<Vec<u8>>`. These
//!   are the number of elements, then each element with its length before it, ascending, and two
//!   bytes of the shape. An operand may name its elements in any order and more than once; the
//!   stored set does not.
//! - bytes: as they are.
//!
//! If nothing is stored, the operand becomes the stored value, after a check that it is of the
//! operator's type.

use std::fmt;

use serde::{Deserialize, Serialize, Serializer};

use crate::codec::{self, DecodeError, EncodeError};
use crate::key::Value;
use crate::limits::VALUE_BYTES_MAX;

/// How an operand is combined with the stored value.
///
/// Every operator is associative: operands may be combined with each other, in their order, before
/// they are merged. All but [`Operator::Append`] are commutative as well. [`Operator::Min`],
/// [`Operator::Max`] and [`Operator::Union`] are idempotent: an operand that is merged several
/// times counts once. [`Operator::Add`] is associative and commutative only as long as no
/// intermediate sum overflows: such a sum is refused, even if the total would not overflow.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Operator {
    /// The sum of two numbers; refuses to overflow.
    Add,
    /// The smaller of two numbers.
    Min,
    /// The larger of two numbers.
    Max,
    /// The stored bytes followed by the operand.
    Append,
    /// The union of two sets.
    Union,
}

/// Why a value could not be combined.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum OperatorError {
    /// A number was expected.
    // prose: keep, because this text is part of logged outcomes.
    #[error("{bytes} bytes are no number of eight bytes")]
    NotANumber {
        /// How many bytes were found.
        bytes: usize,
    },
    /// The sum does not fit into an `i64`.
    #[error("the sum overflows 64 bits")]
    Overflow,
    /// A set was expected.
    #[error("not a set: {0}")]
    NotASet(DecodeError),
    /// The union is larger than a value may be.
    #[error("the set has {bytes} bytes, more than {VALUE_BYTES_MAX}")]
    TooLarge {
        /// Its size in bytes.
        bytes: usize,
    },
}

impl Operator {
    /// How many extra bytes count as touched for each byte of the operand and of the stored value.
    /// The bytes that are read and written count anyway.
    ///
    /// A set is split into its elements and put together again, which takes several times as long
    /// as copying it.
    pub(super) fn cost_per_byte(self) -> usize {
        match self {
            Self::Add | Self::Min | Self::Max | Self::Append => 0,
            Self::Union => 8,
        }
    }

    /// Combines `stored` with `operand`. It does not bound the result of [`Operator::Append`]: the
    /// caller checks its size.
    ///
    /// # Errors
    ///
    /// `stored` or `operand` is not of the operator's type, a sum overflows, or a union is larger
    /// than a value may be.
    pub fn apply(self, stored: Option<&Value>, operand: &Value) -> Result<Value, OperatorError> {
        let numbers = |combine: fn(i64, i64) -> Option<i64>| {
            let operand = Self::number(operand)?;
            let combined = match stored.map(Self::number).transpose()? {
                Some(stored) => combine(stored, operand).ok_or(OperatorError::Overflow)?,
                None => operand,
            };
            Ok(Self::of_number(combined))
        };
        match self {
            Self::Add => numbers(i64::checked_add),
            Self::Min => numbers(|a, b| Some(a.min(b))),
            Self::Max => numbers(|a, b| Some(a.max(b))),
            Self::Append => Ok(Value::new(
                [stored.map_or(&[][..], Value::as_bytes), operand.as_bytes()].concat(),
            )),
            Self::Union => {
                let operand = elements(operand)?;
                let stored = stored.map(elements).transpose()?.unwrap_or_default();
                codec::encode_trusted(&union(stored, operand), VALUE_BYTES_MAX).map_err(|error| match error {
                    EncodeError::Oversized { bytes, .. } => OperatorError::TooLarge { bytes },
                    other => unreachable!("a set of byte strings has an encoding: {other}"),
                })
            }
        }
    }

    /// The number in a value.
    ///
    /// # Errors
    ///
    /// The value does not have eight bytes.
    pub fn number(value: &Value) -> Result<i64, OperatorError> {
        let bytes = codec::of_first_format(value).unwrap_or(value.as_bytes());
        let number = <[u8; 8]>::try_from(bytes).map_err(|_| OperatorError::NotANumber { bytes: bytes.len() })?;
        Ok(i64::from_le_bytes(number))
    }

    /// The value that holds a number: an operand of [`Operator::Add`], [`Operator::Min`] and
    /// [`Operator::Max`].
    pub fn of_number(number: i64) -> Value {
        Value::new(number.to_le_bytes())
    }
}

/// An element of a set. It is written as a whole and not byte by byte, which gives the same bytes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
struct Element<'a>(&'a [u8]);

impl Serialize for Element<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(self.0)
    }
}

/// The elements of a set, in the order in which they are stored.
fn elements(value: &Value) -> Result<Vec<Element<'_>>, OperatorError> {
    codec::decode_value(value).map_err(OperatorError::NotASet)
}

/// The elements of both sets, ascending, each once.
///
/// *Cost*: a set that a merge has stored is already in order, and is only copied.
fn union<'a>(mut stored: Vec<Element<'a>>, mut operand: Vec<Element<'a>>) -> Vec<Element<'a>> {
    for elements in [&mut stored, &mut operand] {
        // A client may have stored a set itself, with its elements in any order.
        if !elements.is_sorted_by(|one, next| one < next) {
            elements.sort_unstable();
            elements.dedup();
        }
    }
    let (mut union, mut rest) = (Vec::with_capacity(stored.len() + operand.len()), &stored[..]);
    for element in operand {
        let (before, from) = rest.split_at(rest.partition_point(|stored| *stored < element));
        union.extend_from_slice(before);
        union.push(element);
        rest = from.strip_prefix(&[element]).unwrap_or(from);
    }
    union.extend_from_slice(rest);
    union
}

impl fmt::Display for Operator {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Add => "add",
            Self::Min => "min",
            Self::Max => "max",
            Self::Append => "append",
            Self::Union => "union",
        })
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn number(number: i64) -> Value {
        Operator::of_number(number)
    }

    #[test]
    fn numbers_are_added_and_compared() {
        for (operator, expected) in [(Operator::Add, 2), (Operator::Min, -3), (Operator::Max, 5)] {
            assert_eq!(
                operator.apply(Some(&number(5)), &number(-3)),
                Ok(number(expected)),
                "{operator}"
            );
            assert_eq!(
                operator.apply(None, &number(-3)),
                Ok(number(-3)),
                "{operator} of nothing"
            );
        }
        assert_eq!(
            Operator::Add.apply(Some(&number(i64::MAX)), &number(1)),
            Err(OperatorError::Overflow)
        );
        let not_a_number = Err(OperatorError::NotANumber { bytes: 4 });
        assert_eq!(Operator::Max.apply(Some(&"text".into()), &number(1)), not_a_number);
        assert_eq!(Operator::Max.apply(None, &"text".into()), not_a_number);
    }

    #[test]
    fn bytes_are_appended_and_sets_united() {
        assert_eq!(
            Operator::Append.apply(Some(&"ab".into()), &"c".into()),
            Ok("abc".into())
        );
        let set = |items: &[&str]| {
            codec::encode_value(
                &items
                    .iter()
                    .map(|item| item.as_bytes().to_vec())
                    .collect::<BTreeSet<_>>(),
            )
        };
        let union = Operator::Union.apply(Some(&set(&["a", "c"]).unwrap()), &set(&["b", "c"]).unwrap());
        assert_eq!(union, Ok(set(&["a", "b", "c"]).unwrap()));
        let not_a_set = Operator::Union.apply(None, &Value::new(vec![200])).unwrap_err();
        assert!(matches!(not_a_set, OperatorError::NotASet(_)), "{not_a_set}");
    }

    #[test]
    fn a_union_has_each_element_once_whatever_the_order_of_either_side() {
        let set = |elements: &[u8]| {
            let elements: Vec<_> = elements.iter().map(|byte| vec![*byte; usize::from(*byte)]).collect();
            codec::encode_value(&elements).unwrap()
        };
        for stored in [&[][..], &[1, 3, 70], &[3, 3, 1], &[70, 2, 1]] {
            for operand in [&[][..], &[0], &[2, 3], &[70, 3, 3, 0], &[71]] {
                let both: BTreeSet<u8> = stored.iter().chain(operand).copied().collect();
                let united = Operator::Union.apply(Some(&set(stored)), &set(operand));
                let expected = set(&both.into_iter().collect::<Vec<_>>());
                assert_eq!(united, Ok(expected), "{stored:?} and {operand:?}");
            }
        }
    }

    #[test]
    fn the_stored_forms_are_these_bytes() {
        let stored = |operator: Operator, operand: Value| operator.apply(None, &operand).unwrap();
        assert_eq!(
            stored(Operator::Add, number(-2)).as_bytes(),
            [254, 255, 255, 255, 255, 255, 255, 255]
        );
        let unsorted = codec::encode_value(&vec![vec![7_u8, 8], vec![5], vec![7, 8]]).unwrap();
        assert_eq!(
            stored(Operator::Union, unsorted).as_bytes(),
            [2, 1, 5, 2, 7, 8, 48, 112]
        );
    }

    #[test]
    fn a_union_beyond_the_bound_is_refused_with_its_size() {
        let set = |byte: u8| codec::encode_value(&BTreeSet::from([vec![byte; VALUE_BYTES_MAX - 9]])).unwrap();
        let result = Operator::Union.apply(Some(&set(1)), &set(2));
        let Err(OperatorError::TooLarge { bytes }) = result else {
            panic!("two such sets do not fit into one value")
        };
        assert!(bytes > 2 * (VALUE_BYTES_MAX - 9));
    }
}
