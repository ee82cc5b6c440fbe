//! Keeps the entries of totals equal to the shares of the rows. None of this needs a table's code.
//! Tests: `tests/table/totals.rs`.

use std::sync::LazyLock;

use serde::{Deserialize, Serialize};
use smallvec::SmallVec;

use super::index_rules::{TotalRule, amount_of, without_name};
use super::share::{Amount, Share};
use super::{KeyType, TableKey, begin};
use crate::codec::{self, Annexed, Scalar};
use crate::key::{Key, Value, with_buffer};
use crate::record::Rules;
use crate::thunk::Evaluation;
use crate::transaction::Abort;

/// How many rows have one key in a [total](super::Totals), and what they add up to. Both are 0
/// without rows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Total<S = i128> {
    /// The number of rows.
    pub count: u64,
    /// Their exact sum. In a total that only counts, each row adds 1.
    pub sum: S,
}

/// Writes of entries; `None` deletes one.
pub(super) type Changes = SmallVec<(Key, Option<Value>), 4>;

#[inline]
pub(super) fn apply(evaluation: &mut Evaluation<'_>, changes: &mut Changes) -> Result<(), Abort> {
    changes.iter_mut().try_for_each(|(key, value)| match value.take() {
        Some(value) => evaluation.put_in_table(key, value),
        None => evaluation.delete_in_table(key),
    })
}

/// What one row has added to one key of a total, and what it is to add.
struct Move<'a> {
    key: &'a [u8],
    before: Option<Amount>,
    after: Option<Amount>,
}

/// Collects the writes of totals for a row whose links change from `before` to `after`. `total_of`
/// finds the total with a key, if that has the row's share or is to get it.
pub(super) fn plan<'a, 'r>(
    evaluation: &mut Evaluation<'_>,
    before: &mut dyn Iterator<Item = &'a [u8]>,
    after: &mut dyn Iterator<Item = &'a [u8]>,
    total_of: &dyn Fn(&[u8]) -> Option<&'r TotalRule>,
    changes: &mut Changes,
) -> Result<(), Abort> {
    let mut moves = SmallVec::<Move<'a>, 4>::from_iter(before.filter_map(Share::of).map(|share| Move {
        key: share.key,
        before: Some(share.amount),
        after: None,
    }));
    for Share { key, amount } in after.filter_map(Share::of) {
        match moves.iter_mut().find(|known| known.key == key) {
            Some(known) => known.after = Some(amount),
            None => moves.push(Move {
                key,
                before: None,
                after: Some(amount),
            }),
        }
    }
    for moved in moves.iter().filter(|moved| moved.before != moved.after) {
        if let Some(total) = total_of(moved.key) {
            total.plan(evaluation, moved, changes)?;
        }
    }
    Ok(())
}

impl TotalRule {
    fn plan(&self, evaluation: &mut Evaluation<'_>, moved: &Move<'_>, changes: &mut Changes) -> Result<(), Abort> {
        let key = Key::new(moved.key);
        let refusal = |why: &str| Abort::Malformed(format!("the total {} {why}", KeyType(&self.key_type).show(&key)));
        let damage = || refusal("disagrees with its rows; raise its version to build it again");
        let before = match evaluation.get(&key)? {
            Some(stored) => self.decode(&stored).ok_or_else(damage)?,
            None => Total::default(),
        };
        let others = before.count.checked_sub(moved.before.is_some().into());
        let count = others.ok_or_else(damage)? + u64::from(moved.after.is_some());
        let mut after = None;
        if count > 0 {
            let sum = self.moved_sum(before.sum, moved);
            let sum = sum.ok_or_else(|| refusal("would overflow or be rounded"))?;
            after = Some(Total { count, sum });
        }
        let old_rank = self.rank_of(&key, before.sum).filter(|_| before.count > 0);
        let new_rank = after.and_then(|after| self.rank_of(&key, after.sum));
        if old_rank != new_rank {
            changes.extend(old_rank.map(|rank| (rank, None)));
        }
        if let Some((rank, after)) = new_rank.zip(after) {
            let key_type = [self.rank_type(), &self.key_type].concat();
            changes.push((rank, Some(self.encode(after, &key_type))));
        }
        changes.push((key, after.map(|after| self.encode(after, &self.key_type))));
        Ok(())
    }

    fn moved_sum(&self, sum: Amount, moved: &Move<'_>) -> Option<Amount> {
        let taken = moved.before.unwrap_or_default();
        let added = moved.after.unwrap_or_default();
        // The sum of the other rows need not fit, as long as the result does.
        let moved = sum.minus(taken).and_then(|others| others.plus(added));
        self.storable(moved.or_else(|| sum.plus(added.minus(taken)?))?)
    }

    /// Returns `None` unless the type of this total holds the sum exactly.
    pub(super) fn storable(&self, sum: Amount) -> Option<Amount> {
        match self.is_decimal {
            true => sum.as_decimal(),
            false => Some(sum).filter(|sum| sum.scale == 0),
        }
    }

    /// The key under which the ranks have an entry with this sum, which must be storable.
    pub(super) fn rank_of(&self, entry: &Key, sum: Amount) -> Option<Key> {
        let ranks = self.ranks.as_ref()?;
        Some(with_buffer(|bytes| {
            begin(ranks, bytes);
            match self.is_decimal {
                true => <(i128, u128)>::encode(sum.floor_and_fraction(), bytes),
                false => i128::encode(sum.units, bytes),
            }
            bytes.extend_from_slice(without_name(entry));
            Key::new(bytes)
        }))
    }

    pub(super) fn decode(&self, stored: &Value) -> Option<Total<Amount>> {
        let fields = Annexed::of(stored.as_bytes())?.fields();
        let Scalar::Unsigned(count) = fields.get(b"count")? else {
            return None;
        };
        Some(Total {
            count: count.try_into().ok()?,
            sum: self.storable(amount_of(fields.get(b"sum")?)?)?,
        })
    }

    /// A decimal is stored as its text, which every configuration of `rust_decimal` reads.
    fn encode(&self, Total { count, sum }: Total<Amount>, key_type: &[u8]) -> Value {
        let encoded = if self.is_decimal {
            let sum = sum.to_string();
            codec::encode_row(&Total { count, sum }, key_type, 1)
        } else if codec::takes_shortcuts() && codec::follows(Rules::Level7) {
            return encode_integers(count, sum.units, key_type);
        } else {
            codec::encode_row(&Total { count, sum: sum.units }, key_type, 1)
        };
        encoded.expect("a total is short")
    }
}

/// All totals of integers have one description, so they need neither serde nor a read-back. The
/// first call keeps its annex for all others, so each must follow the rules of level 7.
fn encode_integers(count: u64, sum: i128, key_type: &[u8]) -> Value {
    static ZERO: LazyLock<Value> =
        LazyLock::new(|| codec::encode_row(&Total::<i128>::default(), &[], 1).expect("a total is short"));
    with_buffer(|plain| {
        let mut row = Annexed::of(ZERO.as_bytes()).expect("a short row has an annex");
        let shape = row.plain.strip_prefix(&[0, 0]).expect("each zero takes one byte");
        codec::encode_plain(&(count, sum), plain);
        plain.extend_from_slice(shape);
        row.plain = &plain[..];
        row.key_type = key_type;
        row.with(None, [])
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_shortcut_for_integers_has_the_bytes_of_a_row() {
        for count in [1, 250, 251, 1 << 16, u64::MAX] {
            for sum in [0, -1, 125, 126, 1 << 40, i64::MIN.into(), 1 << 63, i128::MIN, i128::MAX] {
                let row = codec::encode_row(&Total { count, sum }, b"sQ", 1).unwrap();
                assert_eq!(encode_integers(count, sum, b"sQ"), row, "{count} {sum}");
            }
        }
    }
}
