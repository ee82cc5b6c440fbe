//! Arguments and outputs that pass from one build of a program to another.

use serde::Serialize;
use serde::de::value::{MapAccessDeserializer, StrDeserializer};
use serde::de::{DeserializeOwned, DeserializeSeed, MapAccess};

use super::annex::Annexed;
use super::decode_strictly;
use super::description::Tag;
use super::fault::Fault;
use super::named::Unknown;
use super::parsed::{Draft, Parsed};
use super::read::ValueReader;
use super::row::{complete, decode_row, encode_row, first_details};
use super::tree::Tree;
use crate::codec::DecodeError;
use crate::key::Value;

/// The value with the names of its fields and variants; `None` if it cannot be read by them.
pub(crate) fn by_name<T: Serialize + DeserializeOwned>(value: &T) -> Option<Value> {
    let named = encode_row(value, &[], 1).ok()?.value;
    Annexed::of(named.as_bytes()).is_some().then_some(named)
}

/// The same, but a number or a text keeps its plain bytes.
pub(crate) fn output_by_name<T: Serialize + DeserializeOwned>(value: &T) -> Option<Value> {
    let draft = Draft::write(None, &|writer| value.serialize(writer)).ok()?;
    if !draft.writer.description.has_names() {
        return None;
    }
    // The draft is what the first attempt of `by_name` would write.
    let first = complete(draft, value, &[], first_details(1))
        .ok()
        .map(|encoded| encoded.value);
    first
        .filter(|named| Annexed::of(named.as_bytes()).is_some())
        .or_else(|| by_name(value))
}

/// Decodes an output, and skips the fields that a later build has added.
pub(crate) fn decode_output<T: DeserializeOwned>(output: &Value) -> Result<T, DecodeError> {
    decode_strictly(output).or_else(|error| {
        decode_row(output, Unknown::Survey)
            .map(|(output, _)| output)
            .map_err(|_| error)
    })
}

/// The names of the fields of a struct that was encoded by name, in their order.
pub(crate) fn names_in(named: &Value) -> Option<Vec<String>> {
    let Tree::Map(Tag::Struct, fields) = Parsed::of(named)?.tree else {
        return None;
    };
    fields.iter().map(|(name, _)| name.name().map(str::to_owned)).collect()
}

/// Reads a plain struct that had these fields when it was written. The shape shows whether their
/// types are still the same.
pub(crate) fn decode_as_named<T: DeserializeOwned>(plain: &Value, names: &[String]) -> Option<T> {
    let mut reader = ValueReader::new(plain.as_bytes(), true);
    let decoded = T::deserialize(MapAccessDeserializer::new(Fields(names.iter(), &mut reader))).ok()?;
    (reader.left() == 0 && reader.is_of_shape()).then_some(decoded)
}

struct Fields<'a, 'de>(std::slice::Iter<'a, String>, &'a mut ValueReader<'de>);

impl<'de> MapAccess<'de> for Fields<'_, 'de> {
    type Error = Fault;

    fn next_key_seed<K: DeserializeSeed<'de>>(&mut self, seed: K) -> Result<Option<K::Value>, Fault> {
        self.0
            .next()
            .map(|name| seed.deserialize(StrDeserializer::new(name)))
            .transpose()
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, Fault> {
        seed.deserialize(&mut *self.1)
    }
}

/// A hash that stays when fields are moved, widened, or added with an empty default. It is stored.
pub(crate) fn hash_by_name<T: Serialize>(value: &T) -> Option<u64> {
    Draft::write(None, &|writer| value.serialize(writer))
        .ok()?
        .reader(None)
        .hash()
        .ok()
}
