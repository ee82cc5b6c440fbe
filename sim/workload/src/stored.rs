//! How the workloads store their data: a key has a kind and a number, and a value is one number or
//! a list of numbers.
//!
//! Nothing is compressed or typed beyond this, so that a damaged value is visible.

use plimsoll::key::{Key, KeyRange, Value};
use plimsoll::transaction::Abort;

use crate::AnswerError;

/// Bytes of one stored number.
const NUMBER_BYTES: usize = 8;

/// The kinds of data: the first byte of a key.
const REGISTER: u8 = b'r';
const LIST: u8 = b'l';
const COUNTER: u8 = b'c';
const ITEM: u8 = b'q';
const INDEX: u8 = b'x';

pub(crate) fn register_key(number: u64) -> Key {
    key(REGISTER, number)
}

pub(crate) fn list_key(number: u64) -> Key {
    key(LIST, number)
}

pub(crate) fn counter_key(number: u64) -> Key {
    key(COUNTER, number)
}

/// The key of the row with this number of a sequence.
pub(crate) fn item_key(sequence: u64, number: i64) -> Key {
    pair_key(ITEM, sequence.to_be_bytes(), number.to_be_bytes())
}

/// The range of the rows of a sequence.
pub(crate) fn items_of(sequence: u64) -> KeyRange {
    KeyRange::prefix(key(ITEM, sequence))
}

/// The key of a row's entry in the index by score.
pub(crate) fn index_key(score: i64, row: u64) -> Key {
    pair_key(INDEX, score.to_be_bytes(), row.to_be_bytes())
}

fn pair_key(kind: u8, first: [u8; NUMBER_BYTES], second: [u8; NUMBER_BYTES]) -> Key {
    let mut bytes = [kind; 1 + 2 * NUMBER_BYTES];
    bytes[1..].copy_from_slice([first, second].as_flattened());
    Key::new(bytes)
}

fn key(kind: u8, number: u64) -> Key {
    let mut bytes = [kind; 1 + NUMBER_BYTES];
    bytes[1..].copy_from_slice(&number.to_be_bytes());
    Key::new(bytes)
}

/// The ranges of the registers, the lists and the counters with these numbers.
pub fn ranges_of(numbers: std::ops::Range<u64>) -> [KeyRange; 3] {
    [REGISTER, LIST, COUNTER].map(|kind| KeyRange::new(key(kind, numbers.start), key(kind, numbers.end)))
}

/// The ranges of all keys that the workloads of the bench write, ascending. Their numbers are too
/// small to reach the highest two of their eight bytes.
pub fn written_ranges() -> [KeyRange; 5] {
    [COUNTER, LIST, ITEM, REGISTER, INDEX].map(|kind| KeyRange::prefix(Key::new(vec![kind, 0, 0])))
}

/// The range of all counters.
pub fn counter_range() -> KeyRange {
    KeyRange::prefix(Key::new(vec![COUNTER]))
}

/// Reads the number and the value of a counter from an entry of the store. Returns `None` if the
/// entry is not a counter.
///
/// # Errors
///
/// The value does not have the form of a counter.
pub fn counter_of(key: &[u8], value: &Value) -> Option<Result<(u64, i64), AnswerError>> {
    let number = u64::from_be_bytes(key.strip_prefix(&[COUNTER])?.try_into().ok()?);
    Some(decode_counter(value).map(|value| (number, value)))
}

pub(crate) fn encode_register(register: u64) -> Value {
    Value::new(register.to_le_bytes())
}

/// Repeats the number until the value has this many bytes. So damage is visible in all of them.
pub(crate) fn encode_long_register(register: u64, bytes: usize) -> Value {
    Value::new(&register.to_le_bytes().repeat(bytes.div_ceil(NUMBER_BYTES))[..bytes])
}

pub(crate) fn decode_register(value: &Value) -> Result<u64, AnswerError> {
    match value.as_bytes().split_first_chunk() {
        Some((first, rest)) if value.as_bytes().starts_with(rest) => Ok(u64::from_le_bytes(*first)),
        _ => Err(malformed("a register", value)),
    }
}

/// The form that the operator for additions to a stored number uses.
pub(crate) fn encode_counter(counter: i64) -> Value {
    Value::new(counter.to_le_bytes())
}

pub(crate) fn decode_counter(value: &Value) -> Result<i64, AnswerError> {
    number(value, "a counter").map(i64::from_le_bytes)
}

pub(crate) fn encode_list(elements: &[u64]) -> Value {
    let bytes: Vec<u8> = elements.iter().flat_map(|element| element.to_le_bytes()).collect();
    Value::new(bytes)
}

pub(crate) fn decode_list(value: &Value) -> Result<Vec<u64>, AnswerError> {
    let (elements, rest) = value.as_bytes().as_chunks::<NUMBER_BYTES>();
    if !rest.is_empty() {
        return Err(malformed("a list", value));
    }
    Ok(elements.iter().map(|bytes| u64::from_le_bytes(*bytes)).collect())
}

fn number(value: &Value, what: &str) -> Result<[u8; NUMBER_BYTES], AnswerError> {
    value.as_bytes().try_into().map_err(|_| malformed(what, value))
}

fn malformed(what: &str, value: &Value) -> AnswerError {
    AnswerError::Undecodable {
        what: format!("the stored value of {what}"),
        why: format!("it has {} bytes: {value:?}", value.as_bytes().len()),
    }
}

impl From<AnswerError> for Abort {
    /// A thunk that finds a value in another form can only abort. The clients treat that as a wrong
    /// answer.
    fn from(error: AnswerError) -> Self {
        Self::Malformed(error.to_string())
    }
}
