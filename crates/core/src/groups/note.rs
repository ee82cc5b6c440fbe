//! What the runner of a record and its partners tell each other, beside values.
//!
//! Each note repeats those before it, so a receiver keeps only the last one, and so does the store.

use std::collections::BTreeMap;

use crate::encoding::{Decode, Encode};
use crate::id::GroupId;
use crate::key::{Direction, Key, KeyRange, Value};
use crate::thunk::Portion;
use crate::time::Timestamp;
use crate::transaction::Outcome;

#[derive(Clone, Debug, PartialEq, Eq, Hash, Encode, Decode)]
pub enum Note {
    /// The runner needs these rows to go on.
    Asks(Fetches),
    /// A partner's values include these rows, except that it had no room for the last if `is_full`.
    Answers {
        fetches: Vec<Fetch>,
        is_full: bool,
    },
    Ran(Ran),
    /// A part of an encoded contribution that is too large for a frame.
    Piece {
        hash: u64,
        index: usize,
        count: usize,
        bytes: Value,
    },
    /// The values are start values (H-1): records of the runner may still change these keys, from
    /// these times on.
    Starts(Vec<(Key, Timestamp)>),
}

/// The result of a thunk, for the groups that have not run it.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Encode, Decode)]
pub struct Ran {
    pub outcome: Outcome,
    pub writes: Vec<(Key, Option<Value>)>,
    pub fetches: Fetches,
    /// A hash of what each partner without fetches has given, for a rebuild that has lost records.
    pub inputs: Vec<(GroupId, u64)>,
}

/// The first rows of a range, just below a record.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Encode, Decode)]
pub struct Fetch {
    pub range: KeyRange,
    pub entries: usize,
    pub bytes: usize,
    pub direction: Direction,
}

/// What a thunk has needed of each group, in order. That follows from the state alone, so it is the
/// same at every replica.
pub type Fetches = BTreeMap<GroupId, Vec<Fetch>>;

impl Ran {
    /// Whether the thunk has run on other values than those that `partner` has given unasked.
    pub fn contradicts(&self, partner: GroupId, hash: u64) -> bool {
        self.inputs.iter().any(|input| input.0 == partner && input.1 != hash)
    }
}

impl Fetch {
    pub fn portion(&self) -> Portion {
        Portion {
            entries: self.entries,
            bytes: self.bytes,
        }
    }
}

impl Note {
    /// What the runner has asked of `group`, or what a partner has answered.
    pub fn fetches_of(&self, group: GroupId) -> &[Fetch] {
        match self {
            Self::Asks(fetches) | Self::Ran(Ran { fetches, .. }) => fetches.get(&group).map_or(&[], Vec::as_slice),
            Self::Answers { fetches, .. } => fetches,
            Self::Piece { .. } | Self::Starts(_) => &[],
        }
    }

    /// Whether it says all that `other` does.
    pub fn includes(&self, other: &Self) -> bool {
        match (self, other) {
            (_, Self::Asks(asked)) => asked
                .iter()
                .all(|(group, asked)| self.fetches_of(*group).starts_with(asked)),
            (Self::Answers { fetches, .. }, Self::Answers { fetches: others, .. }) => fetches.starts_with(others),
            _ => false,
        }
    }

    /// Tells the notes of one group on one record apart.
    pub fn number(&self) -> usize {
        match self {
            Self::Asks(fetches) => fetches.values().map(Vec::len).sum(),
            Self::Answers { fetches, .. } => fetches.len(),
            Self::Ran(_) | Self::Piece { .. } | Self::Starts(_) => usize::MAX,
        }
    }
}
