//! What one group tells the others about a transaction, or tells a front about a read.

use std::sync::Arc;

use super::note::Note;
use crate::codec;
use crate::encoding::{Decode, Encode};
use crate::key::{Direction, Key, KeyRange, Value};
use crate::limits::{APPEND_BYTES_MAX, CONTRIBUTION_BYTES_MAX, ENTRY_BYTES};
use crate::thunk::{Portion, View};
use crate::time::Hlc;
use crate::transaction::{Ended, Footprint, Versioned};
use bincode::de::Decoder;
use bincode::enc::Encoder;
use bincode::error::{DecodeError, EncodeError};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

/// What a group that holds a record knows just below it. It depends on the group's earlier records
/// alone, so every replica of the group makes the same one (I-25).
#[derive(Clone, Debug, PartialEq, Eq, Hash, Encode, Decode)]
pub enum Contribution {
    /// The values of the group's keys in the footprint.
    Values(Values),
    /// These values are larger than a contribution may be. The transaction aborts.
    TooLarge,
    /// The home has an outcome for the id, or refuses its age. The record has no effect.
    Repeated,
    /// The transaction resolves another id, and this is the outcome that the group has for that id.
    /// Or it is open in the group, and this is its own outcome.
    Target(Option<Ended>),
}

/// A group's answer about the record at one timestamp.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Encode, Decode)]
pub enum Given {
    /// The record is final in the group.
    Present(Arc<Contribution>),
    /// The group's records up to the timestamp are final, and this one is not among them.
    Absent,
    /// The group no longer knows. A majority of each group has flushed past the record.
    Forgotten,
}

impl Contribution {
    pub fn noted(values: Values, note: Note) -> Self {
        Self::Values(Values(values.0, Some(Box::new(note))))
    }

    pub fn note(&self) -> Option<&Note> {
        match self {
            Self::Values(values) => values.1.as_deref(),
            _ => None,
        }
    }

    /// A hash of the versions that it has of the keys that `counts` picks.
    pub fn hash_where(&self, counts: impl Fn(&Key) -> bool) -> u64 {
        let Self::Values(values) = self else { return 0 };
        let picked = values.0.iter().filter(|(key, _)| counts(key));
        picked.fold(0, |hash, (_, found)| {
            xxh3_64_with_seed(found.value.as_bytes(), hash ^ found.timestamp.hlc.bits())
        })
    }

    /// About how many bytes it takes in memory and in a frame.
    pub fn weight(&self) -> usize {
        match self {
            Self::Values(values) => values.weight(),
            other => codec::encoded_len(other),
        }
    }
}

impl Given {
    pub fn contribution(&self) -> Option<&Contribution> {
        match self {
            Self::Present(contribution) => Some(contribution),
            Self::Absent | Self::Forgotten => None,
        }
    }

    pub fn note(&self) -> Option<&Note> {
        self.contribution()?.note()
    }

    /// Whether it only stands in for a contribution that is still to be made.
    pub fn is_start(&self) -> bool {
        matches!(self.note(), Some(Note::Starts(_)))
    }

    /// A hash of the versions that it has of the keys that `footprint` names.
    pub fn hash_of(&self, footprint: &Footprint) -> u64 {
        let is_named = |key: &Key| footprint.may_write(key) || footprint.reads.binary_search(key).is_ok();
        self.contribution().map_or(0, |given| given.hash_where(is_named))
    }

    /// Whether it takes the place of what the same group has given before. They may come in any
    /// order.
    pub fn replaces(&self, known: &Self) -> bool {
        match (known.note(), self.note()) {
            (Some(Note::Ran(_)), _) | (_, Some(Note::Starts(_))) => false,
            (Some(Note::Starts(_)), _) => true,
            (Some(known), Some(note)) => !known.includes(note),
            (Some(Note::Asks(_)), None) => true,
            (_, note) => {
                matches!(known.contribution(), Some(Contribution::Values(_)))
                    && (note.is_some() || *self == Self::Absent)
            }
        }
    }

    /// Itself, or pieces that each fit into a frame. A thunk may write more than it may fetch.
    pub fn in_pieces(self) -> Vec<Self> {
        if self.note().is_none() || self.weight() <= CONTRIBUTION_BYTES_MAX {
            return vec![self];
        }
        let mut whole = Vec::new();
        codec::encode_plain(&self, &mut whole);
        let (hash, count) = (xxh3_64(&whole), whole.len().div_ceil(APPEND_BYTES_MAX));
        let pieces = whole
            .chunks(APPEND_BYTES_MAX)
            .map(Value::new)
            .enumerate()
            .map(|(index, bytes)| Note::Piece {
                hash,
                index,
                count,
                bytes,
            });
        pieces
            .map(|piece| Self::Present(Arc::new(Contribution::noted(Values::default(), piece))))
            .collect()
    }

    /// About how many bytes it takes in memory and in a frame.
    pub fn weight(&self) -> usize {
        match self {
            Self::Present(contribution) => ENTRY_BYTES + contribution.weight(),
            Self::Absent | Self::Forgotten => ENTRY_BYTES,
        }
    }
}

/// Why a group has no values for a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Encode, Decode)]
pub enum Unread {
    /// The snapshot is older than this one, which is the oldest that is kept.
    Collected(Hlc),
    /// The values are larger than a contribution may be. Nodes send a page in place of this.
    TooLarge,
}

/// Some entries of one snapshot, ascending by key.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Values(Vec<(Key, Versioned)>, Option<Box<Note>>);

/// Stands in place of the number of entries if a note comes first, which 0.2.0 has none of.
const NOTED: usize = u32::MAX as usize;

impl Encode for Values {
    fn encode<E: Encoder>(&self, encoder: &mut E) -> Result<(), EncodeError> {
        self.1.iter().try_for_each(|note| (NOTED, note).encode(encoder))?;
        self.0.encode(encoder)
    }
}

impl<Context> Decode<Context> for Values {
    fn decode<D: Decoder<Context = Context>>(decoder: &mut D) -> Result<Self, DecodeError> {
        let (note, count) = match usize::decode(decoder)? {
            NOTED => (Some(Box::decode(decoder)?), usize::decode(decoder)?),
            count => (None, count),
        };
        decoder.claim_container_read::<(Key, Versioned)>(count)?;
        let entry = |_| {
            decoder.unclaim_bytes_read(size_of::<(Key, Versioned)>());
            Decode::decode(decoder)
        };
        Ok(Self((0..count).map(entry).collect::<Result<_, _>>()?, note))
    }
}

bincode::impl_borrow_decode!(Values);

impl Values {
    /// These entries, which may come in any order and more than once.
    pub fn new(mut entries: Vec<(Key, Versioned)>) -> Self {
        entries.sort_by(|(one, _), (other, _)| one.cmp(other));
        entries.dedup_by(|(one, _), (other, _)| one == other);
        Self(entries, None)
    }

    /// The entries.
    pub fn entries(&self) -> &[(Key, Versioned)] {
        &self.0
    }

    /// The entries in a range.
    pub fn within(&self, range: &KeyRange) -> &[(Key, Versioned)] {
        let from = &self.0[self.0.partition_point(|(key, _)| key < range.start())..];
        &from[..from.partition_point(|(key, _)| range.contains(key))]
    }

    /// The entries of both.
    pub fn and(mut self, other: Self) -> Self {
        self.0.extend(other.0);
        Self::new(self.0)
    }

    /// About how many bytes the entries take in memory and in a frame.
    pub fn weight(&self) -> usize {
        self.0.iter().map(Self::weight_of).sum::<usize>() + self.1.as_ref().map_or(0, codec::encoded_len)
    }

    /// The same for one entry.
    pub fn weight_of(entry: &(Key, Versioned)) -> usize {
        ENTRY_BYTES + Portion::bytes_of(entry)
    }
}

impl View for Values {
    fn get(&self, key: &Key) -> Option<Versioned> {
        let place = self.0.binary_search_by(|(found, _)| found.cmp(key)).ok()?;
        Some(self.0[place].1.clone())
    }

    fn scan(&self, range: &KeyRange, portion: Portion, direction: Direction) -> Vec<(Key, Versioned)> {
        let within = self.within(range).iter().cloned();
        match direction {
            Direction::Forward => portion.of(within),
            Direction::Backward => portion.of(within.rev()),
        }
    }
}
