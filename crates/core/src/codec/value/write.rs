//! Writes a value of any type: the half of the format that is serde's `Serializer`.

pub(super) mod json;

use std::fmt::{Display, Write as _};

use serde::ser::{
    Serialize, SerializeMap, SerializeSeq, SerializeStruct, SerializeStructVariant, SerializeTuple,
    SerializeTupleStruct, SerializeTupleVariant, Serializer,
};

use self::json::Json;
use super::VALUE_ENCODING_BYTES_MAX;
use super::annex::without_annex;
use super::description::{Description, Tag};
use super::dialect::Dialect;
use super::fault::Fault;
use super::lent::{Lent, Reusable, Spares};
use super::order::Order;
use super::shape::{BARE, Kind, Shape};
use super::shortcuts::takes_shortcuts;
use crate::key::KEPT_BYTES_MAX;
use crate::limits::{EMPTY_ELEMENTS_MAX, VALUE_NESTING_MAX};

/// The one NaN that is stored. The bits of a computed one differ among builds and processors.
const NAN_32: u32 = 0x7FC0_0000;
const NAN_64: u64 = 0x7FF8_0000_0000_0000;

/// The bytes that were written, as far as they are within the bound, and their full number.
#[derive(Default)]
pub(super) struct Written {
    bytes: Vec<u8>,
    len: usize,
}

impl Written {
    /// How many bytes were written, also those beyond the bound.
    #[inline]
    pub(super) fn len(&self) -> usize {
        self.len
    }

    /// The bytes. They must be within the bound.
    #[inline]
    pub(super) fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// The same, for appending what follows the value.
    #[inline]
    pub(super) fn bytes_mut(&mut self) -> &mut Vec<u8> {
        &mut self.bytes
    }

    /// Takes back all but the first `len` bytes.
    fn truncate(&mut self, len: usize) {
        self.bytes.truncate(len);
        self.len = len;
    }

    #[inline(always)]
    pub(super) fn push(&mut self, bytes: &[u8]) {
        self.len += bytes.len();
        if self.len <= VALUE_ENCODING_BYTES_MAX {
            self.bytes.extend_from_slice(bytes);
        }
    }
}

/// Writes one value.
#[derive(Default)]
pub struct ValueWriter {
    pub(super) written: Written,
    pub(super) shape: Shape,
    /// Whether no shape stands behind the value, see [`BARE`].
    pub(super) is_bare: bool,
    /// Whether the description is written too, and not only the plain encoding.
    is_described: bool,
    /// Whether a field or a variant has come, whose name only a description would have.
    pub(super) has_names: bool,
    pub(super) description: Description,
    /// Whether the value can be read only with its description.
    pub(super) needs_description: bool,
    /// The encoded [details](super::details) of a row, once it has been read back.
    pub(super) details: Vec<u8>,
    /// The last text that was formatted.
    text: String,
    /// Whether types are told that the format is human-readable.
    pub(super) is_textual: bool,
    pub(super) json: Json,
    depth: usize,
    /// The elements of all lists and maps so far.
    elements: u64,
}

thread_local! {
    static SPARES: Spares<ValueWriter> = const { Spares::new() };
}

impl Reusable for ValueWriter {
    #[inline]
    fn with_spares<R>(work: impl FnOnce(&Spares<Self>) -> R) -> Option<R> {
        SPARES.try_with(work).ok()
    }

    #[inline]
    fn is_small(&self) -> bool {
        self.written
            .len
            .max(self.written.bytes.len())
            .max(self.description.bytes.len())
            <= KEPT_BYTES_MAX
    }

    #[inline]
    fn clear(&mut self) {
        let Self {
            written,
            shape,
            is_bare,
            is_described,
            has_names,
            description,
            needs_description,
            details,
            text,
            is_textual,
            json,
            depth,
            elements,
        } = self;
        json.clear();
        *has_names = false;
        written.bytes.clear();
        description.clear();
        details.clear();
        text.clear();
        (written.len, *shape, *depth, *elements) = Default::default();
        (*is_bare, *is_described, *needs_description, *is_textual) = Default::default();
    }
}

impl ValueWriter {
    /// An empty writer.
    pub(super) fn lent(is_described: bool) -> Lent<Self> {
        let mut writer = Lent::<Self>::default();
        writer.is_described = is_described;
        if takes_shortcuts() {
            writer.description.names.use_slots();
        }
        writer
    }

    /// Checks that the lists have no more elements than a reader accepts. The caller has written
    /// the whole value before.
    #[inline]
    pub(super) fn check_elements(&self) -> Result<(), Fault> {
        match self.elements > self.written.len() as u64 + EMPTY_ELEMENTS_MAX {
            true => Err(Fault::too_long(self.elements)),
            false => Ok(()),
        }
    }

    #[inline]
    fn tag(&mut self, tag: Tag) {
        if self.is_described {
            self.description.bytes.push(tag as u8);
        }
    }

    /// Notes a plain value.
    #[inline]
    pub(super) fn kind(&mut self, kind: Kind, tag: Tag) {
        self.shape.add(kind);
        self.tag(tag);
    }

    #[inline(always)]
    pub(super) fn name(&mut self, tag: Tag, name: &str) {
        if self.is_described {
            self.description.name(tag, name);
        }
    }

    #[inline]
    pub(super) fn open_struct(&mut self) -> Result<&mut Self, Fault> {
        self.has_names = true;
        self.tag(Tag::Struct);
        self.enter()
    }

    #[inline]
    pub(super) fn close_struct(&mut self) -> Result<(), Fault> {
        if self.json.is_in_number() {
            return self.close_json_number();
        }
        self.tag(Tag::End);
        self.depth -= 1;
        Ok(())
    }

    /// Begins a list, a tuple or a map.
    #[inline]
    fn open(&mut self, tag: Tag) -> Result<&mut Self, Fault> {
        if self.is_described {
            self.description.open(tag);
        }
        self.enter()
    }

    #[inline]
    pub(super) fn close(&mut self) -> Result<(), Fault> {
        if self.is_described {
            self.description.close(&mut self.written.bytes);
        }
        self.depth -= 1;
        Ok(())
    }

    /// Writes an element, or the key of an entry.
    #[inline]
    fn begin_element<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), Fault> {
        self.mark_element();
        value.serialize(self)
    }

    /// The same in a collection of unknown type, and notes whether the keys come in order.
    fn begin_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Result<(), Fault> {
        let start = self.written.len();
        self.begin_element(key)?;
        if self.is_described {
            self.description.end_key(self.written.bytes(), start);
        }
        Ok(())
    }

    #[inline]
    pub(super) fn mark_element(&mut self) {
        if self.is_described {
            self.description.begin_element(self.written.len());
        }
    }

    #[inline]
    pub(super) fn end_element(&mut self) {
        if self.is_described {
            self.description.end_element();
        }
    }

    #[inline]
    fn unsigned(&mut self, number: u64) {
        match number {
            0..=250 => self.written.push(&[number as u8]),
            _ => self.unsigned_long(number),
        }
    }

    fn unsigned_long(&mut self, number: u64) {
        let bytes = number.to_le_bytes();
        match number {
            ..=0xFFFF => self.written.push(&[251, bytes[0], bytes[1]]),
            0x1_0000..=0xFFFF_FFFF => self.written.push(&[252, bytes[0], bytes[1], bytes[2], bytes[3]]),
            _ => {
                self.written.push(&[253]);
                self.written.push(&bytes);
            }
        }
    }

    fn unsigned_wide(&mut self, number: u128) {
        match u64::try_from(number) {
            Ok(number) => self.unsigned(number),
            Err(_) => {
                self.written.push(&[254]);
                self.written.push(&number.to_le_bytes());
            }
        }
    }

    /// Signed numbers alternate, so that those near zero are short: 0, -1, 1, -2.
    #[inline]
    fn signed(&mut self, number: i64) {
        self.kind(Kind::Signed, Tag::Signed);
        self.unsigned(((number << 1) ^ (number >> 63)) as u64);
    }

    pub(super) fn variant(&mut self, index: u32, name: &str) {
        self.has_names = true;
        self.name(Tag::Variant, name);
        self.shape.add(Kind::Variant);
        self.unsigned(index.into());
    }

    #[inline]
    fn enter(&mut self) -> Result<&mut Self, Fault> {
        if self.depth == VALUE_NESTING_MAX {
            return Err(Fault::too_deep());
        }
        self.depth += 1;
        Ok(self)
    }

    fn within<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), Fault> {
        value.serialize(&mut *self.enter()?)?;
        self.depth -= 1;
        Ok(())
    }

    pub(super) fn list(&mut self, length: Option<usize>, tag: Tag) -> Result<&mut Self, Fault> {
        if length.is_none() && self.is_described {
            self.needs_description = true;
            return self.open(if tag == Tag::Map { Tag::OpenMap } else { Tag::Tuple });
        }
        let length = length.ok_or_else(|| {
            Fault::new(
                "a list or map does not say its length before its elements, as with the attribute `flatten`: name the fields \
                 themselves, or collect the elements first",
            )
        })?;
        self.shape.add(Kind::Length);
        self.unsigned(length as u64);
        self.elements = self.elements.saturating_add(length as u64);
        self.open(tag)
    }

    /// Writes a map, or a list as a map whose values have no bytes.
    fn collection<K: Serialize, V: Serialize>(
        &mut self,
        mut entries: impl Iterator<Item = (K, V)>,
        order: Order,
        tag: Tag,
    ) -> Result<(), Fault> {
        let (least, most) = entries.size_hint();
        self.list(most.filter(|most| *most == least), tag)?;
        let write = |(key, value): (K, V)| {
            if order == Order::Unknown {
                self.begin_key(&key)?;
            } else {
                self.begin_element(&key)?;
            }
            if tag == Tag::Map {
                value.serialize(&mut *self)?;
            }
            self.end_element();
            Ok(())
        };
        match order {
            Order::Hashed => sorted(entries)?.into_iter().try_for_each(write)?,
            Order::Own | Order::Unknown => entries.try_for_each(write)?,
        }
        self.close()
    }
}

/// The entries, ascending by the encodings of their keys.
fn sorted<K: Serialize, V>(entries: impl Iterator<Item = (K, V)>) -> Result<Vec<(K, V)>, Fault> {
    let with_bytes = |(key, value): (K, V)| {
        let mut writer = ValueWriter::lent(false);
        key.serialize(&mut *writer)?;
        Ok((writer.written.bytes().to_vec(), (key, value)))
    };
    let mut entries = entries.map(with_bytes).collect::<Result<Vec<_>, Fault>>()?;
    entries.sort_unstable_by(|(one, _), (other, _)| one.cmp(other));
    Ok(entries.into_iter().map(|(_, entry)| entry).collect())
}

impl Serializer for &mut ValueWriter {
    type Ok = ();
    type Error = Fault;
    type SerializeSeq = Self;
    type SerializeTuple = Self;
    type SerializeTupleStruct = Self;
    type SerializeTupleVariant = Self;
    type SerializeMap = Self;
    type SerializeStruct = Self;
    type SerializeStructVariant = Self;

    #[inline]
    fn is_human_readable(&self) -> bool {
        self.is_textual
    }

    #[inline]
    fn serialize_bool(self, value: bool) -> Result<(), Fault> {
        self.kind(Kind::Bool, Tag::Bool);
        self.written.push(&[value.into()]);
        Ok(())
    }

    #[inline]
    fn serialize_i8(self, value: i8) -> Result<(), Fault> {
        self.kind(Kind::SignedByte, Tag::SignedByte);
        self.written.push(&value.to_le_bytes());
        Ok(())
    }

    #[inline]
    fn serialize_i16(self, value: i16) -> Result<(), Fault> {
        self.signed(value.into());
        Ok(())
    }

    #[inline]
    fn serialize_i32(self, value: i32) -> Result<(), Fault> {
        self.signed(value.into());
        Ok(())
    }

    #[inline]
    fn serialize_i64(self, value: i64) -> Result<(), Fault> {
        self.signed(value);
        Ok(())
    }

    fn serialize_i128(self, value: i128) -> Result<(), Fault> {
        self.kind(Kind::Signed, Tag::Signed);
        self.unsigned_wide(((value << 1) ^ (value >> 127)) as u128);
        Ok(())
    }

    #[inline]
    fn serialize_u8(self, value: u8) -> Result<(), Fault> {
        self.kind(Kind::Byte, Tag::Byte);
        self.written.push(&[value]);
        Ok(())
    }

    #[inline]
    fn serialize_u16(self, value: u16) -> Result<(), Fault> {
        self.serialize_u64(value.into())
    }

    #[inline]
    fn serialize_u32(self, value: u32) -> Result<(), Fault> {
        self.serialize_u64(value.into())
    }

    #[inline]
    fn serialize_u64(self, value: u64) -> Result<(), Fault> {
        self.kind(Kind::Unsigned, Tag::Unsigned);
        self.unsigned(value);
        Ok(())
    }

    fn serialize_u128(self, value: u128) -> Result<(), Fault> {
        self.kind(Kind::Unsigned, Tag::Unsigned);
        self.unsigned_wide(value);
        Ok(())
    }

    fn serialize_f32(self, value: f32) -> Result<(), Fault> {
        let is_replaced = value.is_nan() && Dialect::spoken() == Dialect::Current;
        let value = if is_replaced { f32::from_bits(NAN_32) } else { value };
        self.kind(Kind::Float32, Tag::Float32);
        self.written.push(&value.to_le_bytes());
        Ok(())
    }

    fn serialize_f64(self, value: f64) -> Result<(), Fault> {
        let is_replaced = value.is_nan() && Dialect::spoken() == Dialect::Current;
        let value = if is_replaced { f64::from_bits(NAN_64) } else { value };
        self.kind(Kind::Float64, Tag::Float64);
        self.written.push(&value.to_le_bytes());
        Ok(())
    }

    fn serialize_char(self, value: char) -> Result<(), Fault> {
        self.kind(Kind::Char, Tag::Char);
        self.written.push(value.encode_utf8(&mut [0; 4]).as_bytes());
        Ok(())
    }

    #[inline]
    fn serialize_str(self, value: &str) -> Result<(), Fault> {
        self.kind(Kind::Text, Tag::Text);
        self.unsigned(value.len() as u64);
        self.written.push(value.as_bytes());
        Ok(())
    }

    fn collect_str<T: Display + ?Sized>(self, value: &T) -> Result<(), Fault> {
        let mut text = std::mem::take(&mut self.text);
        text.clear();
        if !takes_shortcuts() || write!(text, "{value}").is_err() {
            text = value.to_string();
        }
        let written = self.serialize_str(&text);
        self.text = text;
        written
    }

    fn serialize_bytes(self, value: &[u8]) -> Result<(), Fault> {
        // The release before cannot read a row with an annex, so its records and clients get none.
        let value = if Dialect::spoken() == Dialect::Current {
            value
        } else {
            without_annex(value)
        };
        self.tag(Tag::Bytes);
        self.shape.add_bytes(value.len());
        self.unsigned(value.len() as u64);
        self.written.push(value);
        Ok(())
    }

    #[inline]
    fn serialize_none(self) -> Result<(), Fault> {
        self.kind(Kind::Option, Tag::None);
        self.written.push(&[0]);
        Ok(())
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<(), Fault> {
        self.kind(Kind::Option, Tag::Some);
        self.written.push(&[1]);
        self.within(value)
    }

    #[inline]
    fn serialize_unit(self) -> Result<(), Fault> {
        self.tag(Tag::Unit);
        Ok(())
    }

    fn serialize_unit_struct(self, _: &'static str) -> Result<(), Fault> {
        self.serialize_unit()
    }

    #[inline]
    fn serialize_unit_variant(self, _: &'static str, index: u32, name: &'static str) -> Result<(), Fault> {
        self.variant(index, name);
        self.serialize_unit()
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(self, name: &'static str, value: &T) -> Result<(), Fault> {
        self.is_bare |= self.depth == 0 && name == BARE;
        self.within(value)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _: &'static str,
        index: u32,
        name: &'static str,
        value: &T,
    ) -> Result<(), Fault> {
        self.variant(index, name);
        self.within(value)
    }

    #[inline]
    fn serialize_seq(self, length: Option<usize>) -> Result<Self, Fault> {
        self.list(length, Tag::List)
    }

    #[inline]
    fn serialize_tuple(self, _: usize) -> Result<Self, Fault> {
        self.open(Tag::Tuple)
    }

    fn serialize_tuple_struct(self, _: &'static str, _: usize) -> Result<Self, Fault> {
        self.open(Tag::Tuple)
    }

    fn serialize_tuple_variant(self, _: &'static str, index: u32, name: &'static str, _: usize) -> Result<Self, Fault> {
        self.variant(index, name);
        self.open(Tag::Tuple)
    }

    fn serialize_map(self, length: Option<usize>) -> Result<Self, Fault> {
        self.list(length, Tag::Map)
    }

    fn collect_seq<I: IntoIterator<Item: Serialize>>(self, elements: I) -> Result<(), Fault> {
        let entries = elements.into_iter().map(|element| (element, ()));
        self.collection(entries, Order::of::<I>(), Tag::List)
    }

    fn collect_map<K: Serialize, V: Serialize, I: IntoIterator<Item = (K, V)>>(self, entries: I) -> Result<(), Fault> {
        self.collection(entries.into_iter(), Order::of::<I>(), Tag::Map)
    }

    #[inline]
    fn serialize_struct(self, _: &'static str, _: usize) -> Result<Self, Fault> {
        self.open_struct()
    }

    fn serialize_struct_variant(
        self,
        _: &'static str,
        index: u32,
        name: &'static str,
        _: usize,
    ) -> Result<Self, Fault> {
        self.variant(index, name);
        self.open_struct()
    }
}

/// The reason why the writer refuses a struct that leaves a field out.
#[cold]
fn left_out(field: &'static str) -> Fault {
    Fault::new(format!(
        "the field `{field}` is left out, as its attribute `skip_serializing_if` says, and a reader would take the next field for \
         it: remove the attribute"
    ))
}

/// A value of several parts is written as its parts, one after the other, with nothing between.
macro_rules! parts {
    ($($part:ident :: $write:ident),*) => {$(
        impl $part for &mut ValueWriter {
            type Ok = ();
            type Error = Fault;

            fn $write<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), Fault> {
                self.begin_element(value)?;
                self.end_element();
                Ok(())
            }

            #[inline]
            fn end(self) -> Result<(), Fault> {
                self.close()
            }
        }
    )*};
}

parts!(
    SerializeSeq::serialize_element,
    SerializeTuple::serialize_element,
    SerializeTupleStruct::serialize_field,
    SerializeTupleVariant::serialize_field
);

/// The same for values that name their parts. Only a description has the names.
macro_rules! named_parts {
    ($($part:ident),*) => {$(
        impl $part for &mut ValueWriter {
            type Ok = ();
            type Error = Fault;

            // In place, the name is a constant. Without optimisation that only costs stack.
            #[cfg_attr(not(debug_assertions), inline(always))]
            fn serialize_field<T: Serialize + ?Sized>(&mut self, name: &'static str, value: &T) -> Result<(), Fault> {
                if name == json::NUMBER {
                    self.open_json_number();
                } else {
                    self.name(Tag::Field, name);
                }
                value.serialize(&mut **self)
            }

            fn skip_field(&mut self, field: &'static str) -> Result<(), Fault> {
                if !self.is_described {
                    return Err(left_out(field));
                }
                self.needs_description = true;
                let skipped = &mut self.description.skipped;
                skipped.extend((!skipped.contains(&field)).then_some(field));
                Ok(())
            }

            #[inline]
            fn end(self) -> Result<(), Fault> {
                self.close_struct()
            }
        }
    )*};
}

named_parts!(SerializeStruct, SerializeStructVariant);

impl SerializeMap for &mut ValueWriter {
    type Ok = ();
    type Error = Fault;

    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Result<(), Fault> {
        self.begin_key(key)
    }

    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), Fault> {
        value.serialize(&mut **self)?;
        self.end_element();
        Ok(())
    }

    fn serialize_entry<K: Serialize + ?Sized, V: Serialize + ?Sized>(
        &mut self,
        key: &K,
        value: &V,
    ) -> Result<(), Fault> {
        if json::is_value::<V>() && self.orders_json() {
            return self.json_entry(&|writer| key.serialize(writer), &|writer| value.serialize(writer));
        }
        self.serialize_key(key)?;
        self.serialize_value(value)
    }

    fn end(self) -> Result<(), Fault> {
        self.write_held_entries()?;
        self.close()
    }
}
