//! What one group tells the others about a transaction, or tells a front about a read.

use std::sync::Arc;

use crate::codec;
use crate::encoding::{Decode, Encode};
use crate::key::{Direction, Key, KeyRange};
use crate::limits::ENTRY_BYTES;
use crate::thunk::{Portion, View};
use crate::time::Hlc;
use crate::transaction::{Ended, Versioned};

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
    /// About how many bytes it takes in memory and in a frame.
    pub(crate) fn weight(&self) -> usize {
        match self {
            Self::Values(values) => values.weight(),
            other => codec::encoded_len(other),
        }
    }
}

impl Given {
    /// About how many bytes it takes in memory and in a frame.
    pub(crate) fn weight(&self) -> usize {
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
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Encode, Decode)]
pub struct Values(Vec<(Key, Versioned)>);

impl Values {
    /// These entries, which may come in any order and more than once.
    pub fn new(mut entries: Vec<(Key, Versioned)>) -> Self {
        entries.sort_by(|(one, _), (other, _)| one.cmp(other));
        entries.dedup_by(|(one, _), (other, _)| one == other);
        Self(entries)
    }

    /// The entries.
    pub(crate) fn entries(&self) -> &[(Key, Versioned)] {
        &self.0
    }

    /// The entries in a range.
    pub(crate) fn within(&self, range: &KeyRange) -> &[(Key, Versioned)] {
        let from = &self.0[self.0.partition_point(|(key, _)| key < range.start())..];
        &from[..from.partition_point(|(key, _)| range.contains(key))]
    }

    /// The entries of both.
    pub(crate) fn and(mut self, other: Self) -> Self {
        self.0.extend(other.0);
        Self::new(self.0)
    }

    /// About how many bytes the entries take in memory and in a frame.
    pub(crate) fn weight(&self) -> usize {
        self.0.iter().map(Self::weight_of).sum()
    }

    /// The same for one entry.
    pub(crate) fn weight_of(entry: &(Key, Versioned)) -> usize {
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
