//! An object with some entries of a base, which lends them from its bytes.

use bytes::Bytes;
use plimsoll_core::codec::{DecodeError, Kind, Located, locate_entries};

/// The encoding of [`Entries`](crate::coverage::Entries), after it was verified.
#[derive(Default)]
pub(crate) struct Part {
    bytes: Bytes,
    entries: Vec<Located>,
}

impl Part {
    pub(crate) fn decode(bytes: Bytes) -> Result<Self, DecodeError> {
        let entries = locate_entries(Kind::Backup, &bytes)?;
        Ok(Self { bytes, entries })
    }

    pub(crate) fn count(&self) -> usize {
        self.entries.len()
    }

    /// A key, and its value unless that is in an earlier base.
    #[inline]
    pub(crate) fn entry(&self, index: usize) -> (&[u8], Option<&[u8]>) {
        let Located { key, value } = self.entries[index].clone();
        (&self.bytes[key], value.map(|value| &self.bytes[value]))
    }
}
