//! A row without its type, which can be edited and written again to the very same bytes.

use std::collections::BTreeMap;

use serde::Serializer;

use super::description::{Tag, key_order};
use super::dialect::follows;
use super::fault::Fault;
use super::shape::Kind;
use super::write::ValueWriter;
use crate::rules::Rules;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Tree<'a> {
    Byte(u8),
    SignedByte(i8),
    Unsigned(u128),
    Signed(i128),
    Bool(bool),
    Char(char),
    Float32(u32),
    Float64(u64),
    Text(&'a str),
    Bytes(&'a [u8]),
    Unit,
    None,
    Some(Box<Self>),
    /// Its name, its position in the enum, and its content.
    Variant(&'a str, u32, Box<Self>),
    /// A list or a tuple.
    List(Tag, Vec<Self>),
    /// A map, or a struct with the names of its fields as texts.
    Map(Tag, Vec<(Self, Self)>),
}

/// A part of a tree, which is recognised by its address, and what is written in its place.
pub(super) type Edit<'e> = Option<(&'e Tree<'e>, &'e Tree<'e>)>;

impl<'a> Tree<'a> {
    pub(super) fn write(&self, writer: &mut ValueWriter, edit: Edit<'_>) -> Result<(), Fault> {
        match edit
            .filter(|(part, _)| std::ptr::eq(*part, self))
            .map_or(self, |(_, other)| other)
        {
            Tree::Byte(number) => writer.serialize_u8(*number),
            Tree::SignedByte(number) => writer.serialize_i8(*number),
            Tree::Unsigned(number) => writer.serialize_u128(*number),
            Tree::Signed(number) => writer.serialize_i128(*number),
            Tree::Bool(truth) => writer.serialize_bool(*truth),
            Tree::Char(character) => writer.serialize_char(*character),
            Tree::Float32(bits) => writer.serialize_f32(f32::from_bits(*bits)),
            Tree::Float64(bits) => writer.serialize_f64(f64::from_bits(*bits)),
            Tree::Text(text) => writer.serialize_str(text),
            Tree::Bytes(bytes) => writer.serialize_bytes(bytes),
            Tree::Unit => writer.serialize_unit(),
            Tree::None => writer.serialize_none(),
            Tree::Some(content) => {
                writer.kind(Kind::Option, Tag::Some);
                writer.written.push(&[1]);
                content.write(writer, edit)
            }
            Tree::Variant(name, index, content) => {
                writer.variant(*index, name);
                content.write(writer, edit)
            }
            Tree::List(tag, elements) => {
                writer.list((*tag == Tag::List).then_some(elements.len()), Tag::List)?;
                for element in elements {
                    writer.mark_element();
                    element.write(writer, edit)?;
                    writer.end_element();
                }
                writer.close()
            }
            Tree::Map(Tag::Struct, fields) => {
                writer.open_struct()?;
                for (name, value) in fields {
                    writer.name(Tag::Field, name.name().unwrap_or_default());
                    value.write(writer, edit)?;
                }
                writer.close_struct()
            }
            Tree::Map(tag, entries) => {
                writer.list((*tag == Tag::Map).then_some(entries.len()), Tag::Map)?;
                for (key, value) in entries {
                    writer.mark_element();
                    key.write(writer, edit)?;
                    value.write(writer, edit)?;
                    writer.end_element();
                }
                writer.close()
            }
        }
    }

    /// The name of a variant, or a text.
    pub(super) fn name(&self) -> Option<&'a str> {
        match self {
            Self::Text(name) | Self::Variant(name, ..) => Some(name),
            _ => None,
        }
    }

    /// Calls `visit` with each field of each struct: the names that lead to it, its value, and the
    /// struct.
    pub(super) fn each_field<'t>(
        &'t self,
        path: &mut Vec<&'a str>,
        visit: &mut impl FnMut(&[&'a str], &'t Self, &'t Self),
    ) {
        match self {
            Self::Some(content) | Self::Variant(_, _, content) => content.each_field(path, visit),
            Self::List(_, elements) => elements.iter().for_each(|element| element.each_field(path, visit)),
            Self::Map(Tag::Map, entries) => entries.iter().for_each(|(_, value)| value.each_field(path, visit)),
            Self::Map(_, fields) => {
                for (name, value) in fields {
                    path.push(name.name().unwrap_or_default());
                    visit(path, value, self);
                    value.each_field(path, visit);
                    path.pop();
                }
            }
            _ => {}
        }
    }

    /// Collects one of each variant without content, by the field that holds it and its name.
    pub(super) fn unit_variants<'t>(&'t self, field: &'a str, found: &mut BTreeMap<[&'a str; 2], &'t Self>) {
        match self {
            Self::Variant(name, _, content) if **content == Self::Unit => found.extend([([field, *name], self)]),
            Self::Some(content) | Self::Variant(_, _, content) => content.unit_variants(field, found),
            Self::List(_, elements) => elements.iter().for_each(|element| element.unit_variants(field, found)),
            Self::Map(tag, entries) => entries.iter().for_each(|(key, value)| {
                key.unit_variants(field, found);
                value.unit_variants(key.name().filter(|_| *tag != Tag::Map).unwrap_or(field), found);
            }),
            _ => {}
        }
    }

    /// Sorts each map and set that has another order in `other`, which is otherwise equal.
    pub(super) fn sort_maps_unlike(&mut self, other: &Tree<'_>) {
        match (self, other) {
            (Self::Some(own), Tree::Some(other)) | (Self::Variant(_, _, own), Tree::Variant(_, _, other)) => {
                own.sort_maps_unlike(other)
            }
            (Self::List(_, own), Tree::List(_, other)) if follows(Rules::Level7) => sort_list_unlike(own, other),
            (Self::List(_, own), Tree::List(_, other)) => own
                .iter_mut()
                .zip(other)
                .for_each(|(own, other)| own.sort_maps_unlike(other)),
            (Self::Map(tag, own), Tree::Map(_, other)) => {
                let values: BTreeMap<_, _> = other.iter().map(|(key, value)| (key.plain(), value)).collect();
                for (key, value) in own.iter_mut() {
                    values.get(&key.plain()).inspect(|other| value.sort_maps_unlike(other));
                }
                if *tag == Tag::Map && own.iter().zip(other).any(|(own, other)| own.0 != other.0) {
                    own.sort_by(|(one, _), (other, _)| key_order(&one.plain()).cmp(&key_order(&other.plain())));
                }
            }
            _ => {}
        }
    }

    /// The same tree with all its lists and maps sorted, for comparisons that ignore their order.
    fn unordered(&self) -> Self {
        match self {
            Self::Some(content) => Self::Some(Box::new(content.unordered())),
            Self::Variant(name, index, content) => Self::Variant(name, *index, Box::new(content.unordered())),
            Self::List(tag, elements) => Self::List(*tag, ascending(elements.iter().map(Self::unordered))),
            Self::Map(tag, entries) => {
                let entries = entries.iter().map(|(key, value)| (key.clone(), value.unordered()));
                Self::Map(*tag, ascending(entries))
            }
            plain => plain.clone(),
        }
    }

    fn plain(&self) -> Vec<u8> {
        let mut writer = ValueWriter::lent(true);
        self.write(&mut writer, None)
            .map_or(Vec::new(), |()| writer.written.bytes().to_vec())
    }
}

/// Sorts a list if it is a hash set, and otherwise the collections within its elements.
///
/// A set shows itself by the same elements in another order. But so does a list of equal sets whose
/// orders happen to have changed places, and sorting that list, or the lists in a set, would change
/// the value. Such a comparison therefore decides nothing.
fn sort_list_unlike(own: &mut [Tree<'_>], other: &[Tree<'_>]) {
    if &*own == other {
        return;
    }
    let is_permuted = ascending(own.iter()) == ascending(other.iter());
    let has_same_positions = own.iter().map(Tree::unordered).eq(other.iter().map(Tree::unordered));
    if is_permuted && !has_same_positions {
        own.sort_by(|one, other| key_order(&one.plain()).cmp(&key_order(&other.plain())));
    } else if has_same_positions && !is_permuted {
        for (own, other) in own.iter_mut().zip(other) {
            own.sort_maps_unlike(other);
        }
    }
}

fn ascending<T: Ord>(elements: impl Iterator<Item = T>) -> Vec<T> {
    let mut elements = Vec::from_iter(elements);
    elements.sort_unstable();
    elements
}
