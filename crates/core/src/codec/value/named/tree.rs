//! Reads a value without any type.

use serde::Deserialize;

use super::super::description::Tag;
use super::super::fault::Fault;
use super::super::tree::Tree;
use super::{NamedReader, damaged};

impl<'de> NamedReader<'de> {
    pub(in super::super) fn tree(&mut self) -> Result<Tree<'de>, Fault> {
        let tag = self.tag()?;
        let plain = &mut self.plain;
        Ok(match tag {
            Tag::Byte => Tree::Byte(Deserialize::deserialize(plain)?),
            Tag::SignedByte => Tree::SignedByte(Deserialize::deserialize(plain)?),
            Tag::Unsigned => Tree::Unsigned(Deserialize::deserialize(plain)?),
            Tag::Signed => Tree::Signed(Deserialize::deserialize(plain)?),
            Tag::Bool => Tree::Bool(Deserialize::deserialize(plain)?),
            Tag::Char => Tree::Char(Deserialize::deserialize(plain)?),
            Tag::Float32 => Tree::Float32(f32::deserialize(plain)?.to_bits()),
            Tag::Float64 => Tree::Float64(f64::deserialize(plain)?.to_bits()),
            Tag::Text => Tree::Text(Deserialize::deserialize(plain)?),
            Tag::Bytes => Tree::Bytes(Deserialize::deserialize(plain)?),
            Tag::Unit => Tree::Unit,
            Tag::None => u8::deserialize(plain).map(|_| Tree::None)?,
            Tag::Some => {
                u8::deserialize(plain)?;
                Tree::Some(self.within(Self::tree)?.into())
            }
            Tag::Variant => {
                let (index, name) = (u32::deserialize(plain)?, self.name()?);
                // Like the writer, this counts a variant with its fields as one level.
                let content = match self.peek()? {
                    Tag::Variant => self.within(Self::tree)?,
                    _ => self.tree()?,
                };
                Tree::Variant(name, index, content.into())
            }
            Tag::List | Tag::Tuple => self.container(tag, |parts| {
                let mut elements = Vec::new();
                while parts.has_next()? {
                    elements.push(parts.reader.tree()?);
                }
                Ok(Tree::List(tag, elements))
            })?,
            Tag::Map | Tag::OpenMap | Tag::Struct => self.container(tag, |parts| {
                let mut entries = Vec::new();
                while parts.has_next()? {
                    entries.push((parts.reader.tree()?, parts.reader.tree()?));
                }
                Ok(Tree::Map(tag, entries))
            })?,
            Tag::Field => Tree::Text(self.name()?),
            Tag::Again | Tag::Like | Tag::End => return Err(damaged()),
        })
    }
}
