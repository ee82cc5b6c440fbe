//! Writes the values of `serde_json` alike, whichever of its features a program has.
//!
//! Any crate of a program can turn these on. With `preserve_order` an object keeps the order of
//! insertion, which may be that of a hash map, and with `arbitrary_precision` a number is a struct
//! that holds its digits. From level 7 on, both get the bytes that they have without the features.

use serde::Serializer;

use super::ValueWriter;
use crate::codec::value::description::Tag;
use crate::codec::value::dialect::follows;
use crate::codec::value::fault::Fault;
use crate::codec::value::shape::Shape;
use crate::key::Value;
use crate::rules::Rules;

/// The only field of a number with `arbitrary_precision`.
pub(super) const NUMBER: &str = "$serde_json::private::Number";

pub(crate) type Write<'a> = &'a dyn Fn(&mut ValueWriter) -> Result<(), Fault>;

/// Puts entries in order. That takes a reader, because the shape of a value depends on the order of
/// its parts, so their bytes cannot just be moved.
pub(crate) trait Sorter {
    /// Encodes a key or a value by itself.
    fn apart(&self, write: Write<'_>) -> Result<Value, Fault>;

    /// Writes such entries into the present map, ascending by their keys.
    fn write_sorted(&self, entries: &[HeldEntry], writer: &mut ValueWriter) -> Result<(), Fault>;
}

/// What a writer knows of the JSON in its value.
#[derive(Default)]
pub(crate) struct Json {
    /// Whether an object was out of order. The value must then be written again, sorting.
    pub(crate) is_unsorted: bool,
    /// With this, entries are held back until their object ends.
    pub(crate) sorter: Option<&'static dyn Sorter>,
    held: Vec<HeldEntry>,
    /// The writer's state before the number that it is in.
    before_number: Option<Position>,
}

pub(crate) struct HeldEntry {
    /// That of its object.
    depth: usize,
    pub(crate) key: Value,
    pub(crate) value: Value,
}

struct Position {
    written: usize,
    description: usize,
    shape: Shape,
}

impl Json {
    #[inline]
    pub(super) fn clear(&mut self) {
        if self.is_unsorted || self.sorter.is_some() || self.is_in_number() {
            *self = Self::default();
        }
    }

    #[inline]
    pub(super) fn is_in_number(&self) -> bool {
        self.before_number.is_some()
    }
}

#[inline]
pub(super) fn is_value<T: ?Sized>() -> bool {
    std::any::type_name::<T>() == "serde_json::value::Value"
}

impl ValueWriter {
    /// Whether the present map is put in order here. JSON cannot be read without a description, and
    /// a flattened map is sorted when it ends.
    pub(super) fn orders_json(&self) -> bool {
        self.is_described && !self.description.is_in_open_map() && follows(Rules::Level7)
    }

    /// Writes an entry of an object, or holds it back.
    pub(super) fn json_entry(&mut self, key: Write<'_>, value: Write<'_>) -> Result<(), Fault> {
        if let Some(sorter) = self.json.sorter {
            self.json.held.push(HeldEntry {
                depth: self.depth,
                key: sorter.apart(key)?,
                value: sorter.apart(value)?,
            });
            return Ok(());
        }
        let start = self.written.len();
        self.mark_element();
        key(self)?;
        let written = self.written.bytes();
        let key_before = self.description.replace_last_key(start..written.len());
        self.json.is_unsorted |= written.get(key_before).map(text_in) > written.get(start..).map(text_in);
        value(self)?;
        self.end_element();
        Ok(())
    }

    /// Writes the entries that were held back for the map that ends, ascending by their keys.
    pub(super) fn write_held_entries(&mut self) -> Result<(), Fault> {
        let Some(sorter) = self.json.sorter else {
            return Ok(());
        };
        let outer = self.json.held.partition_point(|entry| entry.depth < self.depth);
        let held = self.json.held.split_off(outer);
        sorter.write_sorted(&held, self)
    }

    /// Takes the name of the field [`NUMBER`], just after its struct has begun.
    #[cold]
    pub(super) fn open_json_number(&mut self) {
        if !self.is_described || !follows(Rules::Level7) {
            return self.name(Tag::Field, NUMBER);
        }
        self.json.before_number = Some(Position {
            written: self.written.len(),
            description: self.description.bytes.len() - 1,
            shape: self.shape,
        });
    }

    /// Replaces the struct that ends by its number. Digits that no ordinary number has stay a
    /// struct, since only a program with the feature can have them.
    #[cold]
    pub(super) fn close_json_number(&mut self) -> Result<(), Fault> {
        let before = self.json.before_number.take().expect("the writer is in a number");
        let field = self.written.bytes().get(before.written..).unwrap_or_default();
        let Ok(digits) = String::from_utf8(text_in(field).to_vec()) else {
            return Err(Fault::new("a number of serde_json is no text"));
        };
        if before.written + field.len() != self.written.len() {
            // The value is oversized and has lost its last bytes, so it is refused anyway.
            return self.close_struct();
        }
        self.written.truncate(before.written);
        self.description.bytes.truncate(before.description);
        self.shape = before.shape;
        self.depth -= 1;
        if let Ok(number) = digits.parse() {
            self.serialize_u64(number)
        } else if let Ok(number @ ..0) = digits.parse() {
            self.serialize_i64(number)
        } else if let Some(number) = exact_float(&digits) {
            self.serialize_f64(number)
        } else {
            self.open_struct()?;
            self.name(Tag::Field, NUMBER);
            self.serialize_str(&digits)?;
            self.close_struct()
        }
    }
}

/// The bytes of an encoded text, without its length.
fn text_in(encoded: &[u8]) -> &[u8] {
    let length_bytes = match encoded.first() {
        Some(251) => 3,
        Some(252) => 5,
        _ => 1,
    };
    encoded.get(length_bytes..).unwrap_or_default()
}

/// The float that is printed with the same digits as `text`, if there is one.
fn exact_float(text: &str) -> Option<f64> {
    let significant = |text: &str| {
        let mantissa = text.split(['e', 'E']).next().unwrap_or_default();
        mantissa.replace(['-', '.'], "").trim_matches('0').to_owned()
    };
    let number: f64 = text.parse().ok()?;
    (significant(&format!("{number:e}")) == significant(text)).then_some(number)
}
