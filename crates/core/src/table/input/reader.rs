//! The deserializer through which a type reads an [`Input`].
//!
//! A program compiles its generic methods for each type in a row, so they only pass on what a
//! method without type parameters has found.

use std::any::type_name;
use std::borrow::Cow;
use std::cell::Cell;
use std::fmt::Display;
use std::str::FromStr;
use std::vec;

use serde::de::{self, DeserializeSeed, Deserializer, EnumAccess, MapAccess, SeqAccess, VariantAccess, Visitor};

use super::scalars::{self, Marks, is_same_word};
use super::value::Input;
use crate::codec::notation::Notation;
use crate::codec::value::shape::BARE;
use crate::key::Value;

type Names = &'static [&'static str];

/// Why a type does not read an input.
#[derive(Debug, thiserror::Error)]
#[error("{why}")]
pub(in crate::table) struct Mismatch {
    pub(super) why: String,
    /// The position of the row's field that is to blame.
    pub(super) position: Option<usize>,
}

impl de::Error for Mismatch {
    fn custom<T: Display>(why: T) -> Self {
        Self {
            why: why.to_string(),
            position: None,
        }
    }
}

impl Mismatch {
    fn at(self, position: Option<usize>) -> Self {
        Self {
            position: position.or(self.position),
            ..self
        }
    }
}

/// One field of a row, as the present attempt reads it.
#[derive(Clone, Copy)]
pub(super) struct Entry<'a> {
    pub(super) name: &'a Input,
    /// `None` leaves the field out.
    pub(super) value: Option<&'a Input>,
    /// Whether it has the form in which its type is stored, and not the one for people.
    pub(super) is_binary: bool,
}

/// What all parts of one attempt share.
pub(super) struct Context<'a> {
    pub(super) marks: Marks,
    /// A part of the input, and what is read in its place.
    pub(super) replacement: Option<(&'a Input, &'a Input)>,
    /// The fields that the row's type has asked for.
    pub(super) fields: Cell<Option<Names>>,
    /// Whether a type has taken fields without saying which ones it has.
    pub(super) may_have_buffered: Cell<bool>,
}

#[derive(Clone, Copy)]
pub(super) enum Node<'a> {
    Input(&'a Input),
    Row(&'a [Entry<'a>]),
    /// A [`Number`](crate::table::Number), which reads itself as eight bytes.
    Number(i64),
    Byte(u8),
}

#[derive(Clone, Copy)]
pub(in crate::table) struct Reader<'a> {
    pub(super) node: Node<'a>,
    pub(super) is_binary: bool,
    /// Its position, if it is a field of the row.
    pub(super) position: Option<usize>,
    pub(super) context: &'a Context<'a>,
}

/// What a type gets that takes whatever comes.
enum Untyped<'a> {
    Null,
    Bool(bool),
    Unsigned(u64),
    Signed(i64),
    Float(f64),
    Text(Cow<'a, str>),
    List(Elements<'a>),
    Map(Entries<'a>),
}

/// What a visitor reads, if that is a date, a time or a decimal.
fn notation_of<'de, V: Visitor<'de>>() -> Option<Notation> {
    Notation::of_visitor(type_name::<V>(), type_name::<V::Value>())
}

impl<'a> Reader<'a> {
    fn input(self) -> &'a Input {
        match self.node {
            Node::Input(input) => input,
            Node::Row(_) | Node::Number(_) | Node::Byte(_) => &Input::Null,
        }
    }

    fn with(self, node: Node<'a>) -> Self {
        Self {
            node,
            position: None,
            ..self
        }
    }

    fn part(self, input: &'a Input) -> Self {
        match self.context.replacement {
            Some((replaced, replacement)) if std::ptr::eq(replaced, input) => self.with(Node::Input(replacement)),
            _ => self.with(Node::Input(input)),
        }
    }

    fn mismatch(self, predicate: &str) -> Mismatch {
        let subject = match self.node {
            Node::Row(_) => "an object".to_owned(),
            _ => self.input().shown(),
        };
        de::Error::custom(format_args!("{subject} {predicate}"))
    }

    fn is_null(self) -> bool {
        matches!(self.node, Node::Input(Input::Null | Input::Empty))
    }

    fn unit(self) -> Result<(), Mismatch> {
        if self.is_null() {
            return Ok(());
        }
        Err(self.mismatch("is not null"))
    }

    fn truth(self) -> Result<bool, Mismatch> {
        match self.input() {
            Input::Bool(truth) => Some(*truth),
            other => other.text().and_then(scalars::truth),
        }
        .ok_or_else(|| self.mismatch("is neither true nor false"))
    }

    fn number(self) -> Result<Cow<'a, str>, Mismatch> {
        let number = match self.input() {
            Input::Number(digits) => Ok(digits.into()),
            Input::Text(text) => scalars::number(text, Marks::Point),
            Input::Cell(text) | Input::Quoted(text) => scalars::number(text, self.context.marks),
            _ => Err("is not a number"),
        };
        number.map_err(|why| self.mismatch(why))
    }

    fn integer<N: FromStr + TryFrom<u8>>(self) -> Result<N, Mismatch> {
        let integer = match self.node {
            Node::Byte(byte) => N::try_from(byte).ok(),
            _ => scalars::whole(&self.number()?).parse().ok(),
        };
        integer.ok_or_else(|| self.mismatch(&format!("is not an integer of type {}", type_name::<N>())))
    }

    fn float<N: FromStr + Into<f64> + Copy>(self) -> Result<N, Mismatch> {
        let number = self.number()?;
        let float: N = number.parse().map_err(|_| self.mismatch("is not a number"))?;
        if float.into().is_infinite() && number.contains(|letter: char| letter.is_ascii_digit()) {
            return Err(self.mismatch(&format!("is too large for the type {}", type_name::<N>())));
        }
        Ok(float)
    }

    fn text(self, notation: Option<Notation>) -> Result<Cow<'a, str>, Mismatch> {
        let text = match notation {
            Some(Notation::Decimal) => self.number()?,
            _ => self
                .input()
                .text()
                .ok_or_else(|| self.mismatch("is not a text"))?
                .into(),
        };
        let Some(notation) = notation else { return Ok(text) };
        let canonical = scalars::canonical(notation, &text);
        canonical.map(Cow::Owned).map_err(|why| self.mismatch(&why))
    }

    fn bytes(self) -> Result<Value, Mismatch> {
        let bytes = match self.input().hex_digits() {
            Some(digits) => Value::from_hex(digits),
            None => self.input().text().map(Value::new),
        };
        bytes.ok_or_else(|| self.mismatch("is not a byte string, such as \\x00ff"))
    }

    fn newtype(self, name: &str) -> Result<Self, Mismatch> {
        if name != BARE {
            return Ok(self);
        }
        // Over HTTP, a `Number` is read as its bytes, which are a text if they are valid UTF-8.
        let number = match self.input().structure() {
            Input::List(_) | Input::Map(_) => return Ok(self),
            Input::Text(text)
                if text.contains('\0')
                    && let Ok(bytes) = text.as_bytes().try_into() =>
            {
                i64::from_le_bytes(bytes)
            }
            _ => self.integer()?,
        };
        Ok(self.with(Node::Number(number)))
    }

    /// The elements of a list, or of a tuple of this length.
    fn elements(self, length: Option<usize>) -> Result<Elements<'a>, Mismatch> {
        let of_bytes = |bytes: &[u8]| Vec::from_iter(bytes.iter().map(|byte| self.with(Node::Byte(*byte))));
        let elements = match (self.node, self.input().structure()) {
            (Node::Number(number), _) => of_bytes(&number.to_le_bytes()),
            (_, Input::List(elements)) => elements.iter().map(|element| self.part(element)).collect(),
            (_, Input::Empty) => Vec::new(),
            // This is also PostgreSQL's empty array.
            (_, Input::Map(entries)) if entries.is_empty() => Vec::new(),
            _ if self.input().hex_digits().is_some() => of_bytes(self.bytes()?.as_bytes()),
            _ => return Err(self.mismatch("is not a list, such as [1,2] or in a cell also {1,2}")),
        };
        match length {
            Some(length) if length != elements.len() => Err(self.mismatch(&format!("needs {length} elements"))),
            _ => Ok(Elements(elements.into_iter())),
        }
    }

    /// The entries of a map, or of a struct with these fields.
    fn entries(self, fields: Option<Names>) -> Result<Entries<'a>, Mismatch> {
        let not_an_object = || self.mismatch("is not a JSON object");
        let entries: Vec<(Self, Self)> = match (self.node, self.input().structure()) {
            (Node::Row(entries), _) => {
                self.context.fields.set(fields);
                let given = entries.iter().enumerate().filter_map(|(position, entry)| {
                    let value = Self {
                        is_binary: entry.is_binary,
                        position: Some(position),
                        ..self.part(entry.value?)
                    };
                    Some((self.part(entry.name), value))
                });
                given.collect()
            }
            (_, Input::Map(entries)) => {
                Vec::from_iter(entries.iter().map(|(key, value)| (self.part(key), self.part(value))))
            }
            // We export a map as its pairs unless its keys are texts.
            (_, Input::List(pairs)) if fields.is_none() => {
                let pair = |pair: &'a Input| match pair {
                    Input::List(both) if both.len() == 2 => Ok((self.part(&both[0]), self.part(&both[1]))),
                    _ => Err(not_an_object()),
                };
                pairs.iter().map(pair).collect::<Result<_, _>>()?
            }
            _ => return Err(not_an_object()),
        };
        match fields {
            None => self.context.may_have_buffered.set(true),
            Some(fields) => {
                let mut names = entries.iter().map(|(name, _)| name.input().text().unwrap_or_default());
                if let Some(unknown) = names.find(|name| !fields.contains(name)) {
                    return Err(de::Error::unknown_field(unknown, fields));
                }
            }
        }
        Ok(Entries {
            rest: entries.into_iter(),
            value: None,
        })
    }

    fn variant(self, variants: Names) -> Result<Variant<'a>, Mismatch> {
        let (name, content) = match (self.node, self.input().structure()) {
            (Node::Row(_), _) | (_, Input::Map(_)) => match self.entries(None)?.rest.as_slice() {
                [(name, content)] => (name.input(), *content),
                _ => return Err(self.mismatch("must have the name of one variant")),
            },
            _ => (self.input(), self.with(Node::Input(&Input::Null))),
        };
        let given = name
            .text()
            .ok_or_else(|| self.mismatch("is not the name of a variant"))?;
        let mut alike = variants.iter().filter(|variant| is_same_word(variant, given));
        let name = match (alike.next(), alike.next()) {
            (Some(variant), None) => variant,
            _ => given,
        };
        Ok(Variant { name, content })
    }

    /// What the type with this name gets.
    fn untyped(self, type_name: &str, notation: Option<Notation>) -> Result<Untyped<'a>, Mismatch> {
        if notation.is_some() && !self.is_null() {
            return self.text(notation).map(Untyped::Text);
        }
        let is_json = type_name.starts_with("serde_json::");
        let number = |digits: &'a str| {
            if let Ok(number) = digits.parse() {
                return Ok(Untyped::Unsigned(number));
            }
            if let Ok(number) = digits.parse() {
                return Ok(Untyped::Signed(number));
            }
            match digits.parse() {
                Ok(float) if scalars::is_exact(float, digits) => Ok(Untyped::Float(float)),
                _ if is_json => Err(self.mismatch("would be rounded in a JSON value; make it a string")),
                // Serde may be buffering this for a decimal, which takes all digits from a text.
                _ => Ok(Untyped::Text(digits.into())),
            }
        };
        Ok(match (self.node, self.input().structure()) {
            (Node::Byte(byte), _) => Untyped::Unsigned(byte.into()),
            (Node::Row(_), _) | (_, Input::Map(_)) => Untyped::Map(self.entries(None)?),
            (Node::Number(_), _) | (_, Input::List(_)) => {
                self.context.may_have_buffered.set(true);
                Untyped::List(self.elements(None)?)
            }
            (_, Input::Null | Input::Empty) => Untyped::Null,
            (_, Input::Bool(truth)) => Untyped::Bool(*truth),
            (_, Input::Number(digits)) => number(digits)?,
            (_, Input::Cell(text)) if scalars::is_json_number(text) => number(text)?,
            (_, Input::Cell(text)) if text == "true" || text == "false" => Untyped::Bool(text == "true"),
            (_, Input::Cell(text)) if text == "null" && is_json => Untyped::Null,
            (_, Input::Quoted(_)) if is_json => {
                return Err(self.mismatch("is ambiguous in quotes; remove them, or triple them for a JSON string"));
            }
            (_, Input::Text(text) | Input::Cell(text) | Input::Quoted(text) | Input::Structured(text, _)) => {
                Untyped::Text(text.into())
            }
        })
    }
}

macro_rules! scalars {
    ($($read:ident: $visit:ident($find:ident);)*) => {$(
        fn $read<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Mismatch> {
            visitor.$visit(self.$find()?)
        }
    )*};
}

macro_rules! texts {
    ($($read:ident)*) => {$(
        fn $read<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Mismatch> {
            visitor.visit_str(&self.text(notation_of::<V>())?)
        }
    )*};
}

impl<'de> Deserializer<'de> for Reader<'_> {
    type Error = Mismatch;

    scalars! {
        deserialize_bool: visit_bool(truth);
        deserialize_i8: visit_i8(integer);
        deserialize_i16: visit_i16(integer);
        deserialize_i32: visit_i32(integer);
        deserialize_i64: visit_i64(integer);
        deserialize_i128: visit_i128(integer);
        deserialize_u8: visit_u8(integer);
        deserialize_u16: visit_u16(integer);
        deserialize_u32: visit_u32(integer);
        deserialize_u64: visit_u64(integer);
        deserialize_u128: visit_u128(integer);
        deserialize_f32: visit_f32(float);
        deserialize_f64: visit_f64(float);
    }

    texts! { deserialize_char deserialize_str deserialize_string }

    fn deserialize_identifier<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Mismatch> {
        visitor.visit_str(&self.text(None)?)
    }

    fn is_human_readable(&self) -> bool {
        !self.is_binary && self.input().hex_digits().is_none()
    }

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Mismatch> {
        match self.untyped(type_name::<V::Value>(), notation_of::<V>())? {
            Untyped::Null => visitor.visit_unit(),
            Untyped::Bool(truth) => visitor.visit_bool(truth),
            Untyped::Unsigned(number) => visitor.visit_u64(number),
            Untyped::Signed(number) => visitor.visit_i64(number),
            Untyped::Float(number) => visitor.visit_f64(number),
            Untyped::Text(text) => visitor.visit_str(&text),
            Untyped::List(elements) => visitor.visit_seq(elements),
            Untyped::Map(entries) => visitor.visit_map(entries),
        }
    }

    fn deserialize_bytes<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Mismatch> {
        visitor.visit_bytes(self.bytes()?.as_bytes())
    }

    fn deserialize_byte_buf<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Mismatch> {
        self.deserialize_bytes(visitor)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Mismatch> {
        if self.is_null() {
            return visitor.visit_none();
        }
        visitor.visit_some(self)
    }

    fn deserialize_unit<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Mismatch> {
        self.unit()?;
        visitor.visit_unit()
    }

    fn deserialize_unit_struct<V: Visitor<'de>>(self, _: &'static str, visitor: V) -> Result<V::Value, Mismatch> {
        self.deserialize_unit(visitor)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, name: &'static str, visitor: V) -> Result<V::Value, Mismatch> {
        visitor.visit_newtype_struct(self.newtype(name)?)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Mismatch> {
        visitor.visit_seq(self.elements(None)?)
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, length: usize, visitor: V) -> Result<V::Value, Mismatch> {
        visitor.visit_seq(self.elements(Some(length))?)
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        length: usize,
        visitor: V,
    ) -> Result<V::Value, Mismatch> {
        self.deserialize_tuple(length, visitor)
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Mismatch> {
        visitor.visit_map(self.entries(None)?)
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        fields: Names,
        visitor: V,
    ) -> Result<V::Value, Mismatch> {
        visitor.visit_map(self.entries(Some(fields))?)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &'static str,
        variants: Names,
        visitor: V,
    ) -> Result<V::Value, Mismatch> {
        visitor.visit_enum(self.variant(variants)?)
    }

    fn deserialize_ignored_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Mismatch> {
        Err(self.mismatch("would be ignored by the row's type"))
    }
}

struct Elements<'a>(vec::IntoIter<Reader<'a>>);

impl<'de> SeqAccess<'de> for Elements<'_> {
    type Error = Mismatch;

    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, Mismatch> {
        match self.0.next() {
            Some(element) => Ok(Some(seed.deserialize(element)?)),
            None => Ok(None),
        }
    }
}

struct Entries<'a> {
    rest: vec::IntoIter<(Reader<'a>, Reader<'a>)>,
    /// That of the last key.
    value: Option<Reader<'a>>,
}

impl<'a> Entries<'a> {
    fn take_key(&mut self) -> Option<Reader<'a>> {
        let (key, value) = self.rest.next()?;
        self.value = Some(value);
        Some(key)
    }

    fn take_value(&mut self) -> Reader<'a> {
        self.value.take().expect("serde asks for a value after its key")
    }
}

impl<'de> MapAccess<'de> for Entries<'_> {
    type Error = Mismatch;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, Mismatch> {
        match self.take_key() {
            Some(key) => Ok(Some(seed.deserialize(key)?)),
            None => Ok(None),
        }
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, Mismatch> {
        let value = self.take_value();
        match seed.deserialize(value) {
            Ok(read) => Ok(read),
            Err(mismatch) => Err(mismatch.at(value.position)),
        }
    }
}

struct Variant<'a> {
    name: &'a str,
    content: Reader<'a>,
}

impl<'a, 'de> EnumAccess<'de> for Variant<'a> {
    type Error = Mismatch;
    type Variant = Reader<'a>;

    fn variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<(S::Value, Reader<'a>), Mismatch> {
        let name = de::value::StrDeserializer::<Mismatch>::new(self.name);
        Ok((seed.deserialize(name)?, self.content))
    }
}

impl<'de> VariantAccess<'de> for Reader<'_> {
    type Error = Mismatch;

    fn unit_variant(self) -> Result<(), Mismatch> {
        self.unit()
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value, Mismatch> {
        seed.deserialize(self)
    }

    fn tuple_variant<V: Visitor<'de>>(self, length: usize, visitor: V) -> Result<V::Value, Mismatch> {
        self.deserialize_tuple(length, visitor)
    }

    fn struct_variant<V: Visitor<'de>>(self, fields: Names, visitor: V) -> Result<V::Value, Mismatch> {
        visitor.visit_map(self.entries(Some(fields))?)
    }
}
