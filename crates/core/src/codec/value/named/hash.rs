//! The hash by which a call is recognised in every build of its program. It is stored.

use serde::Deserialize;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::super::description::Tag;
use super::super::fault::Fault;
use super::{NamedReader, damaged};

#[inline]
pub(super) fn bytes(bytes: &[u8]) -> u64 {
    if bytes.is_empty() {
        0
    } else {
        xxh3_64_with_seed(bytes, 0)
    }
}

#[inline]
pub(super) fn number(number: u128) -> u64 {
    if number == 0 {
        0
    } else {
        xxh3_64_with_seed(&number.to_le_bytes(), 0)
    }
}

#[inline]
pub(super) fn pair(first: u64, second: u64) -> u64 {
    xxh3_64_with_seed(&second.to_le_bytes(), first)
}

impl NamedReader<'_> {
    /// Hashes the next value. That gives 0 for zero, `false`, `None` and whatever is empty.
    pub(in super::super) fn hash(&mut self) -> Result<u64, Fault> {
        let tag = self.tag()?;
        let plain = &mut self.plain;
        Ok(match tag {
            Tag::Byte => number(u8::deserialize(plain)?.into()),
            Tag::SignedByte => number(i8::deserialize(plain)? as u128),
            Tag::Unsigned => number(u128::deserialize(plain)?),
            Tag::Signed => number(i128::deserialize(plain)? as u128),
            Tag::Bool => number(bool::deserialize(plain)?.into()),
            Tag::Char => number(char::deserialize(plain)?.into()),
            Tag::Float32 => number(f64::from(f32::deserialize(plain)?).to_bits().into()),
            Tag::Float64 => number(f64::deserialize(plain)?.to_bits().into()),
            Tag::Text | Tag::Bytes => bytes(plain.string()?),
            Tag::Unit => 0,
            Tag::None => u8::deserialize(plain).map(|_| 0)?,
            Tag::Some => {
                u8::deserialize(plain)?;
                match (self.peek()?, self.within(Self::hash)?) {
                    (Tag::Some, hash) | (_, hash @ 0) => pair(1, hash),
                    (_, hash) => hash,
                }
            }
            Tag::Variant => {
                let (_, name) = (u32::deserialize(plain)?, self.name_bytes()?);
                // Like the writer, this counts a variant with its fields as one level.
                let content = match self.peek()? {
                    Tag::Variant => self.within(Self::hash)?,
                    _ => self.hash()?,
                };
                pair(bytes(name), content)
            }
            Tag::List | Tag::Tuple => self.container(tag, |parts| {
                let mut hash = 0;
                while parts.has_next()? {
                    hash = pair(hash, parts.reader.hash()?);
                }
                Ok(hash)
            })?,
            Tag::Map | Tag::OpenMap | Tag::Struct => self.container(tag, |parts| {
                let mut sum = 0_u64;
                while parts.has_next()? {
                    let (key, value) = (parts.reader.hash()?, parts.reader.hash()?);
                    if value != 0 || tag != Tag::Struct {
                        sum = sum.wrapping_add(pair(key, value));
                    }
                }
                Ok(sum)
            })?,
            Tag::Field => bytes(self.name_bytes()?),
            Tag::Again | Tag::Like | Tag::End => return Err(damaged()),
        })
    }
}
