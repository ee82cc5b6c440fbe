//! The short encoding of a wrapper that is a first attempt without stages or scope, as nearly all
//! are. It is parsed without a copy.
//!
//! Three bytes give the kind, the thunk's version and the length of its name. The name and the
//! arguments follow.

use super::{Keys, Wrapped};
use crate::encoding::text_of;
use crate::key::Value;
use crate::record::rules::STAMP_BITS;
use crate::transaction::{Content, ThunkId, ThunkName};

/// The kinds. The general encoding begins with 0.
const DECLARED: u8 = 1;
const OPEN: u8 = 2;

#[derive(Clone, Copy)]
pub(in crate::record) struct Plain<'a> {
    pub(in crate::record) is_open: bool,
    version: u32,
    name: &'a [u8],
    pub(in crate::record) arguments: &'a [u8],
}

impl<'a> Plain<'a> {
    /// Returns `None` if the wrapper has more to say.
    pub(super) fn of(wrapped: &'a Wrapped) -> Option<Self> {
        let is_plain = matches!(
            wrapped,
            Wrapped {
                keys: Keys::Declared | Keys::Open,
                stages: None,
                holder: None,
                retry: None,
                ..
            }
        );
        is_plain.then(|| Self {
            is_open: wrapped.keys == Keys::Open,
            version: wrapped.thunk.version,
            name: wrapped.thunk.name.as_bytes(),
            arguments: wrapped.arguments.as_bytes(),
        })
    }

    /// Returns `None` if these bytes are not in the short encoding.
    #[inline]
    pub(in crate::record) fn parse(encoded: &'a Value) -> Option<Self> {
        let ([kind, version, length], rest) = encoded.as_bytes().split_first_chunk()?;
        let kind @ (DECLARED | OPEN) = kind & !STAMP_BITS else {
            return None;
        };
        let (name, arguments) = rest.split_at_checked(usize::from(*length))?;
        Some(Self {
            is_open: kind == OPEN,
            version: u32::from(*version),
            name,
            arguments,
        })
    }

    /// Returns `None` if the version or the length of the name does not fit into a byte.
    pub(super) fn encode(self) -> Option<Value> {
        let kind = if self.is_open { OPEN } else { DECLARED };
        let head = [kind, self.version.try_into().ok()?, self.name.len().try_into().ok()?];
        Some(Value::joined([&head, self.name, self.arguments]))
    }

    /// Returns `None` if the name is no text.
    pub(super) fn to_wrapped(self) -> Option<Wrapped> {
        let keys = if self.is_open { Keys::Open } else { Keys::Declared };
        Some(Wrapped::new(self.thunk()?, Value::new(self.arguments), keys))
    }

    /// Returns `None` if the name is no text.
    #[inline]
    pub(in crate::record) fn thunk(self) -> Option<ThunkId> {
        let (name, version) = (text_of(self.name).ok()?.into(), self.version);
        Some(ThunkId { name, version })
    }

    #[inline]
    pub(in crate::record) fn borrowed_thunk(self) -> ThunkName<'a> {
        let Self { name, version, .. } = self;
        ThunkName { name, version }
    }

    pub(in crate::record) fn content(self) -> Content {
        Content::of_bytes(self.name, self.version, self.arguments)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// These bytes are logged, so they are part of the format.
    #[test]
    fn both_encodings_keep_their_bytes_and_the_content_of_the_bare_thunk() {
        for (version, keys, bytes) in [
            (7, Keys::Declared, &b"\x01\x07\x03payxy"[..]),
            (7, Keys::Open, b"\x02\x07\x03payxy"),
            (256, Keys::Open, b"\x00\x03pay\xfb\x00\x01\x02xy\x01\x00\x00\x00"),
        ] {
            let (name, arguments) = ("pay".into(), Value::from("xy"));
            let thunk = ThunkId { name, version };
            let content = Content::of(&thunk, &arguments);
            let wrapped = Wrapped::new(thunk, arguments, keys);
            let encoded = wrapped.clone().encode();
            assert_eq!(encoded.as_bytes(), bytes);
            assert_eq!(crate::record::content_of(&Wrapped::id(), &encoded), content);
            assert_eq!(Wrapped::decode(&encoded), Ok(wrapped));
            assert!(Wrapped::decode(&Value::new(&bytes[..4])).is_err());
        }
    }
}
