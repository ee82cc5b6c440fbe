//! Writes a row and its entries, and makes the checks that are the same for all of them once.

use super::Evaluation;
use crate::codec::takes_shortcuts;
use crate::key::{Key, Value};
use crate::limits::{ACCESS_COST, KEY_BYTES_MAX, VALUE_BYTES_MAX};
use crate::record::Rules;
use crate::thunk::access::Access;
use crate::thunk::job::OWN_PREFIX;
use crate::transaction::Abort;

pub(crate) struct RowWrites<'e, 'a> {
    evaluation: &'e mut Evaluation<'a>,
    /// Whether the thunk may write any table of the program, unless a migration has taken it.
    is_unrestricted: bool,
}

impl<'a> Evaluation<'a> {
    /// Each condition makes one step of `Evaluation::write` do nothing.
    #[inline]
    pub(crate) fn row_writes(&mut self) -> RowWrites<'_, 'a> {
        let is_unrestricted = takes_shortcuts()
            && matches!(self.access, Access::Within([allowed], None) if allowed.is_everything())
            && self.near.get().is_some()
            && self.inherited.is_none()
            && (self.recent.get_mut().has_no_deletions || self.rules < Rules::Level7)
            && self.manifest.is_none_or(|manifest| manifest.histories.is_empty())
            && !self.has_histories();
        RowWrites {
            evaluation: self,
            is_unrestricted,
        }
    }
}

impl RowWrites<'_, '_> {
    /// Like [`Evaluation::put_in_table`], for a key of a table. The key and the value may stay
    /// parts of a buffer, so that should hold nothing but writes of this transaction.
    #[inline(always)]
    pub(crate) fn put(&mut self, key: Key, value: Value) -> Result<(), Abort> {
        let bytes = key.as_bytes();
        // The keys of Plimsoll's own tables and of the system begin with this byte or a later one.
        let is_of_program = bytes.first().is_some_and(|first| *first < OWN_PREFIX.as_bytes()[0]);
        let is_within_limits = bytes.len() <= KEY_BYTES_MAX && value.len() <= VALUE_BYTES_MAX;
        if !(self.is_unrestricted && is_of_program && is_within_limits) {
            return self.evaluation.put_in_table(&key, value);
        }
        let evaluation = &mut *self.evaluation;
        if evaluation.locks.is_some() {
            evaluation.meet_locks(&key)?;
        }
        evaluation.charge(ACCESS_COST + bytes.len() + value.len())?;
        if evaluation.calls > 0 {
            let before = evaluation.writes.insert(key.clone(), Some(value));
            evaluation.undo.push((key, before));
        } else {
            evaluation.writes.put(key, Some(value));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;
    use crate::codec::without_shortcuts;
    use crate::id::TransactionId;
    use crate::key::{Direction, KeyRange, WriteSet};
    use crate::thunk::cost::Metered;
    use crate::thunk::invocation::Invocation;
    use crate::thunk::view::{Portion, View};
    use crate::time::at;
    use crate::transaction::{ThunkId, Versioned};

    struct Empty;

    impl View for Empty {
        fn get(&self, _: &Key) -> Option<Versioned> {
            None
        }

        fn scan(&self, _: &KeyRange, _: Portion, _: Direction) -> Vec<(Key, Versioned)> {
            Vec::new()
        }
    }

    /// A few keys are protected, belong to the system or are too long.
    fn key() -> impl Strategy<Value = Key> {
        let table = prop_oneof![
            300 => proptest::sample::select(vec![&b"a\0"[..], b"a.b\0", b"~c\0"]),
            1 => proptest::sample::select(vec![&b"~plimsoll.own\0"[..], b"\xff\xff\0"]),
        ];
        let length = prop_oneof![500 => 1..30_usize, 1 => Just(KEY_BYTES_MAX)];
        (table, any::<u8>(), length).prop_map(|(table, byte, length)| Key::joined([table, &vec![byte; length]]))
    }

    /// The writes, their cost, and the tables that were taken.
    fn evaluate(keys: &[Key], limit: u64) -> (Result<WriteSet, Abort>, u64, BTreeSet<String>) {
        let invocation = Invocation {
            id: TransactionId::from_u128(1),
            thunk: &ThunkId {
                name: "load".into(),
                version: 1,
            },
            arguments: &Value::default(),
            now: at(1),
            rules: Rules::Level7,
            cost: 0,
            run: None,
            next_batch: None,
            is_marked: false,
            is_tentative: false,
            seed: None,
            repetitions: 0,
            header: None,
        };
        let everything = [KeyRange::from(Key::default())];
        let mut evaluation = Evaluation::of(&invocation, Access::Within(&everything, None), Metered::new(&Empty, 0));
        evaluation.view.limit = limit;
        let mut taken = BTreeSet::new();
        let ended = keys.iter().enumerate().try_for_each(|(number, key)| {
            // Undoing a write forgets that no deletion is under way.
            let is_known = !number.is_multiple_of(8);
            let mut writes = evaluation.row_writes();
            assert_eq!(writes.is_unrestricted, is_known && takes_shortcuts());
            let value = Value::new(number.to_le_bytes());
            if number % 4 < 3 {
                return writes.put(key.clone(), value);
            }
            // Like a step of a migration, which is sometimes undone.
            evaluation.taking(&mut taken, |evaluation| {
                let step = |evaluation: &mut Evaluation<'_>| evaluation.row_writes().put(key.clone(), value);
                evaluation
                    .tentatively(step, |_, writes| writes == 1 && number % 8 == 3)
                    .map(drop)
            })
        });
        (ended.and_then(|()| evaluation.take_writes()), evaluation.cost(), taken)
    }

    proptest! {
        #[test]
        fn unrestricted_writes_end_and_cost_like_checked_ones(keys in vec(key(), 0..150), limit in 0..200_000_u64) {
            let quick = evaluate(&keys, limit);
            let _general = without_shortcuts();
            prop_assert!(quick == evaluate(&keys, limit));
        }
    }
}
