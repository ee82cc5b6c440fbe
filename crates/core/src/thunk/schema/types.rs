//! Types as JSON shows them.

use crate::codec::notation::Notation;

/// The JSON values of a Rust type.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Type {
    /// `()`.
    Null,
    /// `true` or `false`.
    Bool,
    /// An integer. Beyond 64 bits it is digits in a string.
    Integer {
        /// Its width.
        bits: u32,
        /// Whether it may be negative.
        is_signed: bool,
    },
    /// A floating-point number.
    Float,
    /// A string.
    Text,
    /// A string of one character.
    Char,
    /// A UUID as a string. Only generated clients have it, because they convert stored bytes.
    Uuid,
    /// A date, a time or a decimal as a string.
    Notated(Notation),
    /// A string, or `{"hex": ...}`.
    Bytes,
    /// An `Hlc` as an integer of 64 bits.
    Time,
    /// An `Hlc` as a string, as keys have it.
    TimeText,
    /// A key or row that does not describe itself, and so comes as its stored bytes.
    Raw,
    /// Any JSON, by intention.
    Any,
    /// A type that does not tell its form, with the reason.
    Unknown(String),
    /// This, or null.
    Nullable(Box<Type>),
    /// An array of any length.
    List(Box<Type>),
    /// An array with these elements.
    Tuple(Vec<Type>),
    /// An object with any keys, and such values.
    Map(Box<Type>),
    /// A stored map whose keys are not strings: an array of these pairs, or `{}` while it is empty.
    Pairs(Box<Type>),
    /// An object with these fields.
    Struct(Vec<Field>),
    /// One of these variants: its name, or an object with its content under its name.
    Enum(Vec<(&'static str, Option<Type>)>),
    /// The [`Definition`] with this index.
    Named(usize),
}

/// A field of a struct.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Field {
    /// Its name in JSON.
    pub name: &'static str,
    /// Its type.
    pub content: Type,
    /// Whether it may be absent.
    pub is_optional: bool,
}

/// A type with a name of its own.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Definition {
    /// A capital letter, followed by ASCII letters and digits.
    pub name: String,
    /// What the name stands for.
    pub body: Type,
    /// Whether clients only send it, and never receive it.
    pub is_only_sent: bool,
}

/// How a value becomes JSON. One Rust type may look different in each way.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Form {
    /// Read by the type's own code.
    Argument,
    /// Written by the type's own code.
    Output,
    /// Shown from its binary encoding, in which a UUID, for one, is bytes.
    Refusal,
    /// Likewise, but an earlier type may have written it, without the fields that have a default.
    Row,
}

impl Form {
    pub(super) fn is_binary(self) -> bool {
        matches!(self, Self::Refusal | Self::Row)
    }
}

impl Type {
    /// Visits this type and all its parts, without following names.
    pub(crate) fn visit(&mut self, visit: &mut dyn FnMut(&mut Self)) {
        visit(self);
        match self {
            Self::Nullable(part) | Self::List(part) | Self::Map(part) | Self::Pairs(part) => part.visit(visit),
            Self::Tuple(parts) => parts.iter_mut().for_each(|part| part.visit(visit)),
            Self::Struct(fields) => fields.iter_mut().for_each(|field| field.content.visit(visit)),
            Self::Enum(variants) => {
                let contents = variants.iter_mut().filter_map(|(_, content)| content.as_mut());
                contents.for_each(|content| content.visit(visit));
            }
            _ => {}
        }
    }

    /// Makes each name refer to the definition that `indexes` has for it.
    pub(crate) fn renumber(&mut self, indexes: &[usize]) {
        self.visit(&mut |part| {
            if let Self::Named(index) = part {
                *index = indexes[*index];
            }
        });
    }
}
