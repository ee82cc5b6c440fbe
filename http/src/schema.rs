//! The JSON Schema of a type that is known by its `Deserialize` alone.
//!
//! The type is read from a [`Reader`] that holds no data. The reader answers each question with a
//! value that suits it, and notes what was asked. One reading shows one variant of each enum, so
//! there are several. What a reading has shown counts even if it fails in the end, as it does for
//! types that refuse some values. Tests: here.

use std::collections::BTreeMap;

use serde::de::value::Error;
use serde::de::{
    DeserializeSeed, Deserializer, EnumAccess, Error as _, Expected, IntoDeserializer, MapAccess, SeqAccess,
    VariantAccess, Visitor,
};
use serde_json::{Value as Json, json};

/// How often a type is read at most.
const READINGS_MAX: usize = 64;

/// How deep one reading goes into a type that holds itself, and how many parts it reads.
const DEPTH_MAX: usize = 32;
const PARTS_MAX: usize = 4_096;

/// Texts for types that check what they read: one for each reading, in turn.
const TEXTS: [&str; 5] = [
    "a",
    "0",
    "0198f0c0-0000-7000-8000-000000000000",
    "2026-01-01T00:00:00Z",
    "127.0.0.1:80",
];

/// Where OpenAPI has schemas that others refer to.
const NAMED: &str = "#/components/schemas/";

/// What is known of a type, and of the types that it names.
#[derive(Debug, Default)]
pub(crate) struct Schemas {
    /// Stands before the names: two types may have the same.
    prefix: String,
    /// Structs by their name, and variants of enums by that and their own.
    known: BTreeMap<(&'static str, Option<&'static str>), Json>,
    enums: BTreeMap<&'static str, Enum>,
    readings: usize,
    /// How many parts this reading has read.
    parts: usize,
}

#[derive(Debug, Default)]
struct Enum {
    variants: &'static [&'static str],
    /// How often one was read.
    visits: usize,
}

impl Schemas {
    /// Returns the schema of a type, and by their names those that it refers to. `read` reads the
    /// type once, and says whether that succeeded.
    pub(crate) fn of(prefix: &str, mut read: impl FnMut(Reader<'_>) -> bool) -> (Json, BTreeMap<String, Json>) {
        let (prefix, mut whole) = (prefix.to_owned(), Json::Null);
        let mut schemas = Self {
            prefix,
            ..Self::default()
        };
        while schemas.readings < READINGS_MAX {
            schemas.parts = 0;
            let has_succeeded = read(Reader {
                schemas: &mut schemas,
                found: &mut whole,
                depth: 0,
            });
            schemas.readings += 1;
            if has_succeeded && schemas.are_complete() {
                break;
            }
        }
        let mut named = BTreeMap::<String, Json>::new();
        for name in schemas.enums.keys() {
            named.insert(format!("{}{name}", schemas.prefix), json!({ "oneOf": [] }));
        }
        for ((name, variant), schema) in schemas.known {
            let (name, schema) = (format!("{}{name}", schemas.prefix), any_if_unknown(schema));
            match named.get_mut(&name).and_then(|schema| schema["oneOf"].as_array_mut()) {
                Some(variants) if variant.is_some() => variants.push(schema),
                _ => drop(named.insert(name, schema)),
            }
        }
        (any_if_unknown(whole), named)
    }

    fn are_complete(&self) -> bool {
        let mut variants = self.enums.iter().flat_map(|(name, known)| {
            let variants = known.variants.iter();
            variants.map(|variant| (*name, Some(*variant)))
        });
        variants.all(|place| self.known.contains_key(&place))
    }

    /// Reads a struct or a variant, whose schema may be known in part.
    fn keep<T>(
        &mut self,
        place: (&'static str, Option<&'static str>),
        new: Json,
        read: impl FnOnce(&mut Self, &mut Json) -> T,
    ) -> T {
        let known = self.known.get_mut(&place).map(Json::take);
        let mut schema = known.filter(|known| !known.is_null()).unwrap_or(new);
        let result = read(self, &mut schema);
        self.known.insert(place, schema);
        result
    }
}

/// In a schema nothing at all means any value.
fn any_if_unknown(mut schema: Json) -> Json {
    match &mut schema {
        Json::Null => return json!({}),
        Json::Array(parts) => parts.iter_mut().for_each(|part| *part = any_if_unknown(part.take())),
        Json::Object(parts) => parts.values_mut().for_each(|part| *part = any_if_unknown(part.take())),
        _ => {}
    }
    schema
}

fn object() -> Json {
    json!({ "type": "object", "properties": {}, "required": [] })
}

fn tuple(length: usize) -> Json {
    json!({ "type": "array", "prefixItems": vec![Json::Null; length], "minItems": length, "maxItems": length })
}

/// Gives a type some value, and finds out what it reads.
pub(crate) struct Reader<'a> {
    schemas: &'a mut Schemas,
    /// What is known of the type; null while nothing is.
    found: &'a mut Json,
    depth: usize,
}

impl<'a> Reader<'a> {
    /// Reads a part of a type that was read at this depth.
    fn within(schemas: &'a mut Schemas, found: &'a mut Json, depth: usize) -> Result<Self, Error> {
        schemas.parts += 1;
        if depth >= DEPTH_MAX || schemas.parts > PARTS_MAX {
            return Err(Error::custom("the type is infinitely recursive"));
        }
        let depth = depth + 1;
        Ok(Self { schemas, found, depth })
    }

    fn learn(&mut self, schema: Json) {
        if self.found.is_null() {
            *self.found = schema;
        }
    }

    fn refer(&mut self, name: &str) {
        let prefix = &self.schemas.prefix;
        self.learn(json!({ "$ref": format!("{NAMED}{prefix}{name}") }));
    }

    fn parts(self, fields: &'static [&'static str], length: usize) -> Parts<'a> {
        let Self { schemas, found, depth } = self;
        Parts {
            schemas,
            found,
            depth,
            fields,
            length,
            place: 0,
        }
    }

    fn is_deep(&self) -> bool {
        self.depth >= DEPTH_MAX / 2
    }
}

macro_rules! plain {
    ($($deserialize:ident $visit:ident $value:expr, $schema:tt;)*) => {$(
        fn $deserialize<V: Visitor<'de>>(mut self, visitor: V) -> Result<V::Value, Error> {
            self.learn(json!($schema));
            visitor.$visit($value)
        }
    )*};
}

impl<'de> Deserializer<'de> for Reader<'_> {
    type Error = Error;

    plain! {
        deserialize_bool visit_bool false, { "type": "boolean" };
        deserialize_i8 visit_i8 1, { "type": "integer", "minimum": (i8::MIN), "maximum": (i8::MAX) };
        deserialize_i16 visit_i16 1, { "type": "integer", "minimum": (i16::MIN), "maximum": (i16::MAX) };
        deserialize_i32 visit_i32 1, { "type": "integer", "minimum": (i32::MIN), "maximum": (i32::MAX) };
        deserialize_i64 visit_i64 1, { "type": "integer" };
        deserialize_i128 visit_i128 1, { "type": ["integer", "string"] };
        deserialize_u8 visit_u8 1, { "type": "integer", "minimum": 0, "maximum": (u8::MAX) };
        deserialize_u16 visit_u16 1, { "type": "integer", "minimum": 0, "maximum": (u16::MAX) };
        deserialize_u32 visit_u32 1, { "type": "integer", "minimum": 0, "maximum": (u32::MAX) };
        deserialize_u64 visit_u64 1, { "type": "integer", "minimum": 0 };
        deserialize_u128 visit_u128 1, { "type": ["integer", "string"], "minimum": 0 };
        deserialize_f32 visit_f32 1.0, { "type": "number" };
        deserialize_f64 visit_f64 1.0, { "type": "number" };
        deserialize_char visit_char 'a', { "type": "string", "minLength": 1, "maxLength": 1 };
        deserialize_bytes visit_bytes b"", { "type": "array", "items": { "type": "integer" } };
        deserialize_byte_buf visit_bytes b"", { "type": "array", "items": { "type": "integer" } };
    }

    fn deserialize_str<V: Visitor<'de>>(mut self, visitor: V) -> Result<V::Value, Error> {
        self.learn(json!({ "type": "string" }));
        visitor.visit_str(TEXTS[self.schemas.readings % TEXTS.len()])
    }

    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_str(visitor)
    }

    /// A type that takes several forms says in words which.
    fn deserialize_any<V: Visitor<'de>>(mut self, visitor: V) -> Result<V::Value, Error> {
        let expected: &dyn Expected = &visitor;
        self.learn(json!({ "description": expected.to_string() }));
        visitor.visit_str(TEXTS[self.schemas.readings % TEXTS.len()])
    }

    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_unit()
    }

    fn deserialize_identifier<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_str(visitor)
    }

    fn deserialize_unit<V: Visitor<'de>>(mut self, visitor: V) -> Result<V::Value, Error> {
        self.learn(json!({ "type": "null" }));
        visitor.visit_unit()
    }

    fn deserialize_unit_struct<V: Visitor<'de>>(self, _: &'static str, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_unit(visitor)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _: &'static str, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_newtype_struct(Reader::within(self.schemas, self.found, self.depth)?)
    }

    fn deserialize_option<V: Visitor<'de>>(mut self, visitor: V) -> Result<V::Value, Error> {
        self.learn(json!({ "anyOf": [null, { "type": "null" }] }));
        if self.is_deep() {
            return visitor.visit_none();
        }
        let found = &mut self.found["anyOf"][0];
        visitor.visit_some(Reader::within(self.schemas, found, self.depth)?)
    }

    fn deserialize_seq<V: Visitor<'de>>(mut self, visitor: V) -> Result<V::Value, Error> {
        self.learn(json!({ "type": "array", "items": null }));
        let length = usize::from(!self.is_deep());
        visitor.visit_seq(self.parts(&[], length))
    }

    fn deserialize_tuple<V: Visitor<'de>>(mut self, length: usize, visitor: V) -> Result<V::Value, Error> {
        self.learn(tuple(length));
        visitor.visit_seq(self.parts(&[], length))
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        length: usize,
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.deserialize_tuple(length, visitor)
    }

    fn deserialize_map<V: Visitor<'de>>(mut self, visitor: V) -> Result<V::Value, Error> {
        self.learn(json!({ "type": "object", "additionalProperties": null }));
        let length = usize::from(!self.is_deep());
        visitor.visit_map(self.parts(&[], length))
    }

    fn deserialize_struct<V: Visitor<'de>>(
        mut self,
        name: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.refer(name);
        let depth = self.depth;
        self.schemas.keep((name, None), object(), |schemas, found| {
            let reader = Reader { schemas, found, depth };
            visitor.visit_map(reader.parts(fields, fields.len()))
        })
    }

    fn deserialize_enum<V: Visitor<'de>>(
        mut self,
        name: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.refer(name);
        let Schemas { known, enums, .. } = &mut *self.schemas;
        let Enum { visits, .. } = enums.entry(name).or_insert(Enum { variants, visits: 0 });
        *visits += 1;
        // One that is new, or else another one than last time.
        let new = variants
            .iter()
            .find(|variant| !known.contains_key(&(name, Some(**variant))));
        let next = || variants.get(*visits % variants.len().max(1));
        let variant = new.or_else(next).copied();
        let variant = variant.ok_or_else(|| Error::custom("an enum without variants"))?;
        known.entry((name, Some(variant))).or_default();
        let Self { schemas, depth, .. } = self;
        visitor.visit_enum(Variant {
            schemas,
            depth,
            name,
            variant,
        })
    }
}

/// The parts of a list, tuple, map or struct.
struct Parts<'a> {
    schemas: &'a mut Schemas,
    found: &'a mut Json,
    depth: usize,
    /// Their names, in a struct.
    fields: &'static [&'static str],
    length: usize,
    place: usize,
}

impl<'de> SeqAccess<'de> for Parts<'_> {
    type Error = Error;

    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, Error> {
        let place = self.place;
        if place == self.length {
            return Ok(None);
        }
        self.place += 1;
        let found = match self.found.get("prefixItems") {
            Some(_) => &mut self.found["prefixItems"][place],
            None => &mut self.found["items"],
        };
        seed.deserialize(Reader::within(self.schemas, found, self.depth)?)
            .map(Some)
    }
}

impl<'de> MapAccess<'de> for Parts<'_> {
    type Error = Error;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, Error> {
        if self.place == self.length {
            return Ok(None);
        }
        match self.fields.get(self.place) {
            Some(name) => seed.deserialize((*name).into_deserializer()).map(Some),
            // In JSON the key of a map is a text, whatever its type.
            None => {
                let mut text = Json::Null;
                seed.deserialize(Reader::within(self.schemas, &mut text, self.depth)?)
                    .map(Some)
            }
        }
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, Error> {
        let name = self.fields.get(self.place).copied();
        self.place += 1;
        let found = match name {
            Some(name) => &mut self.found["properties"][name],
            None => &mut self.found["additionalProperties"],
        };
        let value = seed.deserialize(Reader::within(self.schemas, found, self.depth)?);
        let is_optional = found.get("anyOf").is_some();
        if let (Some(name), Json::Array(required)) = (name, &mut self.found["required"])
            && !is_optional
            && !required.iter().any(|other| other == name)
        {
            required.push(name.into());
        }
        value
    }
}

/// One variant of an enum.
struct Variant<'a> {
    schemas: &'a mut Schemas,
    depth: usize,
    name: &'static str,
    variant: &'static str,
}

impl Variant<'_> {
    /// Reads what the variant holds, which JSON has in an object under its name.
    fn read<T>(self, content: Json, read: impl FnOnce(Reader<'_>) -> T) -> T {
        let Self {
            schemas,
            depth,
            name,
            variant,
        } = self;
        let schema = json!({ "type": "object", "properties": { variant: content }, "required": [variant] });
        schemas.keep((name, Some(variant)), schema, |schemas, found| {
            let found = &mut found["properties"][variant];
            read(Reader {
                schemas,
                found,
                depth: depth + 1,
            })
        })
    }
}

impl<'de> EnumAccess<'de> for Variant<'_> {
    type Error = Error;
    type Variant = Self;

    fn variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<(S::Value, Self), Error> {
        Ok((seed.deserialize(self.variant.into_deserializer())?, self))
    }
}

impl<'de> VariantAccess<'de> for Variant<'_> {
    type Error = Error;

    fn unit_variant(self) -> Result<(), Error> {
        let schema = json!({ "const": self.variant });
        self.schemas.known.insert((self.name, Some(self.variant)), schema);
        Ok(())
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value, Error> {
        self.read(Json::Null, |reader| {
            seed.deserialize(Reader::within(reader.schemas, reader.found, reader.depth)?)
        })
    }

    fn tuple_variant<V: Visitor<'de>>(self, length: usize, visitor: V) -> Result<V::Value, Error> {
        self.read(tuple(length), |reader| visitor.visit_seq(reader.parts(&[], length)))
    }

    fn struct_variant<V: Visitor<'de>>(self, fields: &'static [&'static str], visitor: V) -> Result<V::Value, Error> {
        self.read(object(), |reader| visitor.visit_map(reader.parts(fields, fields.len())))
    }
}

#[cfg(test)]
mod tests {
    use std::num::NonZeroU8;

    use plimsoll::id::TransactionId;
    use plimsoll::key::Key;
    use serde::Deserialize;

    use super::*;

    fn schemas<T: for<'de> Deserialize<'de>>() -> (Json, BTreeMap<String, Json>) {
        Schemas::of("shop.", |reader| T::deserialize(reader).is_ok())
    }

    #[derive(Deserialize)]
    #[allow(dead_code, reason = "only its shape is read")]
    struct Order {
        id: TransactionId,
        side: Side,
        note: Option<String>,
        after: Vec<Condition>,
        counts: BTreeMap<String, (NonZeroU8, f64)>,
        key: Key,
    }

    #[derive(Deserialize)]
    #[allow(dead_code, reason = "only its shape is read")]
    enum Side {
        Buy,
        Sell { most: u8 },
    }

    /// Holds itself.
    #[derive(Deserialize)]
    #[allow(dead_code, reason = "only its shape is read")]
    enum Condition {
        Both(Box<Condition>, Box<Condition>),
        Either(Vec<Condition>),
        At(i64),
    }

    #[test]
    fn every_field_and_every_variant_is_there() {
        let (order, named) = schemas::<Order>();
        assert_eq!(order, json!({ "$ref": "#/components/schemas/shop.Order" }));
        let properties = &named["shop.Order"]["properties"];
        assert_eq!(
            properties["note"],
            json!({ "anyOf": [{ "type": "string" }, { "type": "null" }] })
        );
        assert_eq!(properties["side"], json!({ "$ref": "#/components/schemas/shop.Side" }));
        let pair = &properties["counts"]["additionalProperties"]["prefixItems"];
        assert_eq!(
            (&pair[0]["maximum"], &pair[1]),
            (&json!(255), &json!({ "type": "number" }))
        );
        let hint = properties["key"]["description"].as_str().unwrap();
        assert!(hint.contains("a text"), "{hint}");
        let required = named["shop.Order"]["required"].as_array().unwrap();
        assert_eq!(required.len(), 5, "all but the note: {required:?}");
        assert_eq!(
            named["shop.Side"]["oneOf"][1]["properties"]["Sell"]["properties"]["most"]["type"],
            "integer"
        );
        let conditions = named["shop.Condition"]["oneOf"].as_array().unwrap();
        assert_eq!(conditions.len(), 3, "{conditions:?}");
        assert_eq!(
            conditions[1]["properties"]["Both"]["prefixItems"][1]["$ref"],
            "#/components/schemas/shop.Condition"
        );
    }

    #[test]
    fn what_cannot_be_read_may_be_anything() {
        #[derive(Deserialize)]
        #[allow(dead_code, reason = "it is never read")]
        struct Endless(Box<Endless>);

        #[derive(Deserialize)]
        enum Never {}

        assert_eq!(schemas::<Json>().0["type"], Json::Null);
        assert_eq!(schemas::<Never>().1["shop.Never"], json!({ "oneOf": [] }));
        assert_eq!(schemas::<Endless>().0, json!({}));
    }
}
