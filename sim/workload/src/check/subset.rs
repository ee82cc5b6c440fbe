//! Each of some additions may have taken effect or not. This module finds which of them explain the
//! value of a counter.
//!
//! This is the subset sum problem. So it is solved where that is cheap (equal amounts, or few of
//! them). Otherwise only the bounds are checked.

use std::collections::BTreeSet;

/// How many subsets are tried for one read. That is always enough for eleven additions of different
/// amounts, and for more if earlier reads have left few possibilities.
const SUBSETS_MAX: u64 = 1 << 18;

/// Whether some subset explains a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Explanation {
    /// Some subset explains it, and includes everything that earlier values needed.
    Found,
    /// No subset explains it.
    Impossible,
    /// The value lies between the least and the greatest sum; more is not known.
    Undecided,
}

/// The unsure additions to one counter, in the order in which they can have taken effect.
#[derive(Clone, Debug)]
pub(super) struct UnsureAdditions {
    amounts: Vec<i64>,
    taken: Taken,
}

/// Which additions have taken effect, as far as earlier values show.
#[derive(Clone, Debug)]
enum Taken {
    /// All amounts are equal, and at least this many have taken effect.
    Count(u64),
    /// At least one of these sets has taken effect. Each is a number with a bit for each addition.
    OneOf(BTreeSet<u32>),
    /// Not known.
    Unknown,
}

impl UnsureAdditions {
    /// None of the amounts may be 0.
    pub(super) fn new(amounts: Vec<i64>) -> Self {
        let taken = match &amounts[..] {
            [first, rest @ ..] if rest.iter().all(|amount| amount == first) => Taken::Count(0),
            amounts if amounts.len() < u32::BITS as usize => Taken::OneOf(BTreeSet::from([0])),
            _ => Taken::Unknown,
        };
        Self { amounts, taken }
    }

    /// Whether some of the first `possible` additions add up to `extra`, including all that were
    /// needed before. If so, later calls build on that.
    pub(super) fn explain(&mut self, possible: usize, extra: i128) -> Explanation {
        let amounts = &self.amounts[..possible];
        let left_by = |set: &u32| ((1_u32 << possible) - 1) & !set;
        let sum = |set: u32| -> i128 {
            let chosen = amounts.iter().enumerate().filter(|(place, _)| set >> place & 1 == 1);
            chosen.map(|(_, amount)| i128::from(*amount)).sum()
        };
        if let Taken::OneOf(sets) = &self.taken {
            if sets.iter().all(|set| sum(*set) == extra) {
                return Explanation::Found;
            }
            let subsets: u64 = sets.iter().map(|set| 1 << left_by(set).count_ones()).sum();
            if subsets > SUBSETS_MAX {
                self.taken = Taken::Unknown;
            }
        }
        match &mut self.taken {
            Taken::Count(count) => {
                let amount = i128::from(amounts.first().copied().unwrap_or(1));
                let needed = u64::try_from(extra / amount).ok().filter(|_| extra % amount == 0);
                match needed {
                    Some(needed) if needed >= *count && needed <= amounts.len() as u64 => {
                        *count = needed;
                        Explanation::Found
                    }
                    _ => Explanation::Impossible,
                }
            }
            Taken::OneOf(sets) => {
                let mut larger = BTreeSet::new();
                for set in sets.iter() {
                    // Every subset of the remaining additions, from all of them down to none.
                    let left = left_by(set);
                    let mut more = left;
                    loop {
                        if sum(set | more) == extra {
                            larger.insert(set | more);
                        }
                        if more == 0 {
                            break;
                        }
                        more = (more - 1) & left;
                    }
                }
                if larger.is_empty() {
                    return Explanation::Impossible;
                }
                *sets = least(larger, amounts);
                Explanation::Found
            }
            Taken::Unknown => {
                let sum = |sign: i64| -> i128 {
                    let of_sign = amounts.iter().filter(|amount| amount.signum() == sign);
                    of_sign.map(|amount| i128::from(*amount)).sum()
                };
                match (sum(-1)..=sum(1)).contains(&extra) {
                    true => Explanation::Undecided,
                    false => Explanation::Impossible,
                }
            }
        }
    }
}

/// Those of `sets` that later values may need. A set explains nothing that one within it does not,
/// or one that has an earlier addition in place of a later one of the same amount.
fn least(sets: BTreeSet<u32>, amounts: &[i64]) -> BTreeSet<u32> {
    let mut kept = BTreeSet::new();
    // In ascending order, each set follows those within it.
    for set in sets {
        let has = |place: usize| set >> place & 1 == 1;
        let passes_over = |later| has(later) && (0..later).any(|place| !has(place) && amounts[place] == amounts[later]);
        if !(0..amounts.len()).any(passes_over) && kept.iter().all(|within| within & set != *within) {
            kept.insert(set);
        }
    }
    kept
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equal_amounts_are_counted_and_never_taken_back() {
        let mut additions = UnsureAdditions::new(vec![3, 3, 3]);
        assert_eq!(
            additions.explain(0, 3),
            Explanation::Impossible,
            "none can have happened yet"
        );
        assert_eq!(additions.explain(2, 3), Explanation::Found);
        assert_eq!(additions.explain(3, 4), Explanation::Impossible);
        assert_eq!(additions.explain(3, 9), Explanation::Found);
        assert_eq!(
            additions.explain(3, 6),
            Explanation::Impossible,
            "three were seen before"
        );
        assert_eq!(UnsureAdditions::new(vec![-2, -2]).explain(2, -4), Explanation::Found);
        assert_eq!(
            UnsureAdditions::new(vec![-2, -2]).explain(2, 2),
            Explanation::Impossible
        );
    }

    #[test]
    fn few_amounts_are_decided_exactly() {
        let mut additions = UnsureAdditions::new(vec![1, -1, 5]);
        assert_eq!(additions.explain(2, 5), Explanation::Impossible);
        assert_eq!(additions.explain(3, 4), Explanation::Found, "5 and -1");
        assert_eq!(additions.explain(3, 6), Explanation::Impossible, "the -1 has been seen");
        assert_eq!(additions.explain(3, 5), Explanation::Found, "all three");
        assert_eq!(UnsureAdditions::new(Vec::new()).explain(0, 0), Explanation::Found);
        assert_eq!(UnsureAdditions::new(Vec::new()).explain(0, 1), Explanation::Impossible);
    }

    #[test]
    fn more_amounts_are_decided_while_few_subsets_fit() {
        let mut additions = UnsureAdditions::new((0..25).map(|place| 1 << place).collect());
        assert_eq!(additions.explain(12, 0xfff), Explanation::Found);
        assert_eq!(
            additions.explain(25, 0x1ffe),
            Explanation::Impossible,
            "the 1 has been seen"
        );
        assert_eq!(additions.explain(25, 0x1fff), Explanation::Found);
    }

    #[test]
    fn additions_that_cancel_each_other_leave_few_possibilities() {
        let mut additions = UnsureAdditions::new([2, -2, 4, -4].repeat(4));
        for extra in [0, 2, 2, -2, 0] {
            assert_eq!(additions.explain(16, extra), Explanation::Found, "{extra}");
        }
        assert_eq!(additions.explain(16, 1), Explanation::Impossible);
    }

    #[test]
    fn three_values_are_explained_exactly_if_some_order_of_events_gives_them() {
        let (amounts, possible) = ([1, -1, 2, 1, -3, 2], [3, 5, 6]);
        // Two bits for each addition say before which read it took effect.
        let value = |order: usize, read: usize| -> i64 {
            let taken = (0..possible[read]).filter(|place| order >> (2 * place) & 3 <= read);
            taken.map(|place| amounts[place]).sum()
        };
        let given = BTreeSet::from_iter((0..1 << 12).map(|order| [0, 1, 2].map(|read| value(order, read))));
        for values in (0..12 * 12 * 12).map(|number| [1, 12, 144].map(|unit| number / unit % 12 - 5)) {
            let mut additions = UnsureAdditions::new(amounts.to_vec());
            let is_found = |read: usize| additions.explain(possible[read], values[read].into()) == Explanation::Found;
            assert_eq!((0..3).all(is_found), given.contains(&values), "{values:?}");
        }
    }

    #[test]
    fn many_amounts_are_bounded() {
        let mut additions = UnsureAdditions::new((1..=20).collect());
        assert_eq!(additions.explain(20, 210), Explanation::Undecided);
        assert_eq!(additions.explain(20, 211), Explanation::Impossible);
        assert_eq!(additions.explain(20, -1), Explanation::Impossible);
    }
}
