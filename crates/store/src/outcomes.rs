//! Outcomes of transactions in memory, in the order of their ids.
//!
//! The executor decides which outcomes count. Tests: here, and `tests/flush.rs`.

use std::collections::BTreeMap;
use std::sync::Arc;

use ahash::RandomState;
use indexmap::IndexMap;

use plimsoll_core::codec::encoded_len;
use plimsoll_core::id::{NodeId, TransactionId};
use plimsoll_core::key::Value;
use plimsoll_core::time::{Hlc, Timestamp};
use plimsoll_core::transaction::{Abort, Content, Ended, Outcome};

/// The ids of so many milliseconds are one slice.
const SLICE_MS: u64 = 64;

/// Bytes of an outcome beside its encoding: those of the id, the timestamp and the content.
const FIXED_BYTES: usize = 32;

/// The ends of transactions by their ids.
///
/// The table consists of slices, by the time at which the ids were made. This is also the order of
/// ids. A clone shares the slices, and only those that one of the two changes later are copied.
#[derive(Clone, Debug, Default)]
pub struct OutcomeTable {
    slices: BTreeMap<u64, Arc<Slice>>,
    /// About how many bytes were ever inserted.
    bytes: u64,
}

/// The outcomes of one slice. Each transaction looks for its id and adds it, so ids are found by
/// their hash. They are sorted only when they are listed.
#[derive(Clone, Debug)]
struct Slice {
    ends: IndexMap<TransactionId, Packed, RandomState>,
    highest: TransactionId,
}

impl Slice {
    fn behind(&self, after: Option<TransactionId>) -> Vec<(TransactionId, &Packed)> {
        let ends = self.ends.iter().map(|(id, packed)| (*id, packed));
        let mut ends: Vec<_> = ends.filter(|(id, _)| Some(*id) > after).collect();
        ends.sort_unstable_by_key(|(id, _)| *id);
        ends
    }
}

/// An [`Ended`] in less than half of its bytes.
#[derive(Clone, Debug)]
struct Packed {
    hlc: Hlc,
    node: NodeId,
    content: Content,
    output: Result<Value, Box<Abort>>,
}

impl Packed {
    fn new(ended: Ended) -> Self {
        Self {
            hlc: ended.effective.hlc,
            node: ended.effective.node,
            content: ended.content,
            output: match ended.outcome {
                Outcome::Committed(output) => Ok(output),
                Outcome::Aborted(abort) => Err(Box::new(abort)),
            },
        }
    }

    fn ended(&self) -> Ended {
        let (hlc, node) = (self.hlc, self.node);
        Ended {
            effective: Timestamp { hlc, node },
            content: self.content,
            outcome: match &self.output {
                Ok(output) => Outcome::Committed(output.clone()),
                Err(abort) => Outcome::Aborted(Abort::clone(abort)),
            },
        }
    }
}

impl OutcomeTable {
    /// The end of `id`.
    #[inline]
    pub fn get(&self, id: TransactionId) -> Option<Ended> {
        self.slices.get(&slice_of(id))?.ends.get(&id).map(Packed::ended)
    }

    /// Keeps the end of `id`. Panics if the table has one.
    pub fn insert(&mut self, id: TransactionId, ended: Ended) {
        let at = ended.effective;
        self.bytes += (FIXED_BYTES + encoded_len(&ended.outcome)) as u64;
        let slice = Arc::make_mut(match self.slices.get_mut(&slice_of(id)) {
            Some(slice) => slice,
            None => self.begin_slice(id),
        });
        slice.highest = slice.highest.max(id);
        let before = slice.ends.insert(id, Packed::new(ended));
        assert!(before.is_none(), "I-10: {id} has had an outcome before {at}");
    }

    /// Adds an empty slice for `id`. The next slice will hold about as many as the newest one.
    fn begin_slice(&mut self, id: TransactionId) -> &mut Arc<Slice> {
        let number = slice_of(id);
        let newest = self
            .slices
            .last_key_value()
            .filter(|(newest, _)| **newest + 1 == number);
        let room = newest.map_or(0, |(_, newest)| newest.ends.len());
        let ends = IndexMap::with_capacity_and_hasher(room + room / 8, RandomState::new());
        self.slices
            .entry(number)
            .or_insert(Arc::new(Slice { ends, highest: id }))
    }

    /// The highest id.
    pub(crate) fn highest(&self) -> Option<TransactionId> {
        self.slices.values().next_back().map(|slice| slice.highest)
    }

    /// Adds the outcomes of other ids.
    pub fn absorb(&mut self, other: &Self) {
        for (id, ended) in other.behind(None) {
            self.insert(id, ended);
        }
    }

    /// About how many bytes were ever inserted.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// The number of outcomes.
    pub fn count(&self) -> usize {
        self.slices.values().map(|slice| slice.ends.len()).sum()
    }

    /// The outcomes of the ids above `after`, ascending.
    pub fn behind(&self, after: Option<TransactionId>) -> impl Iterator<Item = (TransactionId, Ended)> {
        let slices = self.slices.range(after.map_or(0, slice_of)..);
        let entries = slices.flat_map(move |(_, slice)| slice.behind(after));
        entries.map(|(id, packed)| (id, packed.ended()))
    }

    /// Drops the first slice if its last id satisfies `is_over`. Returns whether it did.
    pub fn drop_first_slice_if(&mut self, is_over: impl Fn(TransactionId) -> bool) -> bool {
        let first = self.slices.first_entry();
        let first = first.filter(|first| is_over(first.get().highest));
        first.map(|first| first.remove()).is_some()
    }
}

fn slice_of(id: TransactionId) -> u64 {
    id.unix_millis() / SLICE_MS
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn outcomes_come_back_whole_and_in_order_over_slices_and_a_clone_keeps_its_own() {
        let entry = |ms: u64| {
            let ended = Ended {
                effective: Timestamp::last_at(Hlc::from_bits(ms)),
                content: Content::from_bits(ms as u32),
                outcome: match ms % 2 {
                    0 => Outcome::Committed(Value::new(ms.to_string())),
                    _ => Outcome::Aborted(Abort::Refused(ms.to_string())),
                },
            };
            (TransactionId::from_parts(ms, [0; 10]), ended)
        };
        let mut table = OutcomeTable::default();
        for (id, ended) in [200, 63, 64, 2, 9].map(entry) {
            table.insert(id, ended);
        }
        let before = table.clone();
        assert_eq!(table.highest(), Some(entry(200).0));
        assert!(table.behind(Some(entry(2).0)).eq([9, 63, 64, 200].map(entry)));
        assert!(!table.drop_first_slice_if(|id| id.unix_millis() < 63));
        assert!(table.drop_first_slice_if(|id| id.unix_millis() < 64));
        assert_eq!((table.count(), table.get(entry(63).0)), (2, None));
        assert_eq!((before.count(), before.get(entry(63).0)), (5, Some(entry(63).1)));
    }
}
