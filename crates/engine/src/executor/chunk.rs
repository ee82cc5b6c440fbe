//! A piece of a checkpoint, as it is sent.
//!
//! A piece says to which checkpoint it belongs and which entries it holds. So a replica can ask for
//! it again, also at another replica. See `docs/internals/protocol.md#catching-up`. Tests:
//! `tests/checkpoint.rs`.

use std::ops::ControlFlow;

use plimsoll_core::encoding::{Decode, Encode};

use super::checkpoint::{Checkpoint, Entry, Heading, Place};
use plimsoll_core::codec::{self, DecodeError, HEADER_BYTES, Kind};
use plimsoll_core::limits::{
    ABORT_TEXT_BYTES_MAX, KEY_BYTES_MAX, OUTPUT_BYTES_MAX, SNAPSHOT_CHUNK_BYTES_MAX, VALUE_BYTES_MAX,
};
use plimsoll_store::History;

/// Bytes of an encoded chunk in addition to its entries: the envelope's header, twelve numbers of
/// at most nine bytes, and some spare room.
const BESIDE_ENTRIES_BYTES: usize = HEADER_BYTES + 12 * 9 + 6;

/// At least twice the bytes that the numbers and tags of one entry take.
const ENTRY_FIXED_BYTES: usize = 128;

const _: () = {
    let version = KEY_BYTES_MAX + VALUE_BYTES_MAX;
    let aborted = 3 * ABORT_TEXT_BYTES_MAX;
    let largest = if version > OUTPUT_BYTES_MAX {
        version
    } else {
        OUTPUT_BYTES_MAX
    };
    assert!(
        aborted < largest && largest + ENTRY_FIXED_BYTES + BESIDE_ENTRIES_BYTES <= SNAPSHOT_CHUNK_BYTES_MAX,
        "every entry fits into a chunk"
    );
};

/// A piece of a checkpoint: some of its entries, in order.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Chunk {
    pub(super) heading: Heading,
    /// The number of the first entry here, counted from 0.
    pub(super) first: u64,
    pub(super) entries: Vec<Entry>,
}

/// Where a piece of a checkpoint begins. The default is the beginning of the checkpoint. The next
/// place comes from [`Chunk::next`] for the sender, and from [`Progress`](super::Progress) for the
/// receiver.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct ChunkCursor {
    pub(super) first: u64,
    pub(super) after: Place,
}

impl ChunkCursor {
    /// Its bytes, as a request has them.
    pub fn to_bytes(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        codec::encode_plain(self, &mut bytes);
        bytes
    }

    /// The cursor with these bytes; none if they are no cursor.
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        codec::decode_plain(bytes).ok()
    }
}

impl<V: History> Checkpoint<V> {
    /// Returns the piece that begins at `cursor`, as large as `bytes_max` allows when encoded.
    ///
    /// The cursor must be of this checkpoint, or of one with an equal
    /// [heading](Checkpoint::heading). The receiver refuses a piece that was made with another
    /// cursor. Every piece has at least one entry, however large that is. No piece is larger than
    /// [`SNAPSHOT_CHUNK_BYTES_MAX`].
    ///
    /// *Cost*: that of the piece. For the first piece see also [`Checkpoint::heading`].
    pub fn chunk(&self, cursor: &ChunkCursor, bytes_max: usize) -> V::Checked<Chunk> {
        self.versions.checked(self.chunk_found(cursor, bytes_max))
    }

    /// Returns the piece, which the caller has to [check](History::checked).
    pub(super) fn chunk_found(&self, cursor: &ChunkCursor, bytes_max: usize) -> Chunk {
        let room = bytes_max
            .min(SNAPSHOT_CHUNK_BYTES_MAX)
            .saturating_sub(BESIDE_ENTRIES_BYTES);
        let mut entries = Vec::new();
        let mut bytes = 0;
        self.entries(&cursor.after, &mut |entry| {
            bytes += codec::encoded_len(&entry);
            if bytes > room && !entries.is_empty() {
                return ControlFlow::Break(());
            }
            entries.push(entry);
            ControlFlow::Continue(())
        });
        Chunk {
            heading: self.heading_found(),
            first: cursor.first,
            entries,
        }
    }
}

impl Chunk {
    /// What the piece says of the checkpoint to which it belongs.
    pub fn heading(&self) -> &Heading {
        &self.heading
    }

    /// Which entries it holds: the number of the first one, counted from 0, and how many.
    pub fn extent(&self) -> (u64, usize) {
        (self.first, self.entries.len())
    }

    /// Whether no other piece follows.
    pub fn is_last(&self) -> bool {
        self.end() >= self.heading.entries
    }

    /// Where the next piece begins; absent if this is the last one.
    pub fn next(&self) -> Option<ChunkCursor> {
        let after = self.entries.last().filter(|_| !self.is_last())?.place();
        let first = self.end();
        Some(ChunkCursor { first, after })
    }

    /// The number of the entry behind the last one.
    pub(super) fn end(&self) -> u64 {
        self.first.saturating_add(self.entries.len() as u64)
    }

    /// Its bytes, in the envelope of a [`Kind::SnapshotChunk`].
    ///
    /// # Panics
    ///
    /// Panics if an entry is larger than any that evaluation allows.
    pub fn to_bytes(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        codec::encode(Kind::SnapshotChunk, self, &mut bytes)
            .expect("entries are bounded, and a chunk is filled up to its bound");
        bytes
    }

    /// Decodes a piece from these bytes.
    ///
    /// # Errors
    ///
    /// The bytes are no sound piece. The content of the entries is checked when they are
    /// [added](super::Assembly::add).
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, DecodeError> {
        codec::decode(Kind::SnapshotChunk, bytes)
    }
}
