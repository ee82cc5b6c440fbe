//! How often a replica refuses calls, by cause.

use std::sync::atomic::{AtomicU64, Ordering};

use strum::VariantNames;

use plimsoll_core::encoding::{Decode, Encode};
use plimsoll_protocol::Refusal;

/// The causes are the variants of [`Refusal`]. Their number is part of the format of a status, so
/// the last five are not among them. [`RefusalCounter::count`] adds three of those to other causes,
/// and a replica raises neither `Diverged` nor `OtherSignature`.
const CAUSES: usize = Refusal::VARIANTS.len() - 5;

/// How often a replica has refused a call since it started, by cause.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct Refusals([u64; CAUSES]);

impl Refusals {
    /// Each cause, with the number of refusals. A cause is a variant of [`Refusal`], as in
    /// `storage_full`.
    pub fn by_cause(&self) -> impl Iterator<Item = (&'static str, u64)> {
        Refusal::VARIANTS.iter().copied().zip(self.0)
    }
}

/// Counts refusals. The threads of callers and of the replica add to it.
#[derive(Debug, Default)]
pub(crate) struct RefusalCounter([AtomicU64; CAUSES]);

impl RefusalCounter {
    pub(crate) fn count(&self, refusal: &Refusal) {
        let cause = match refusal {
            Refusal::Behind { .. } | Refusal::IndexBuilding { .. } => "overloaded",
            Refusal::GroupsDiffer(..) => "disputed",
            _ => <&str>::from(refusal),
        };
        if let Some(place) = Refusal::VARIANTS[..CAUSES].iter().position(|name| *name == cause) {
            self.0[place].fetch_add(1, Ordering::Relaxed);
        }
    }

    pub(crate) fn counted(&self) -> Refusals {
        Refusals(self.0.each_ref().map(|count| count.load(Ordering::Relaxed)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_refusal_counts_for_its_own_cause() {
        let counter = RefusalCounter::default();
        for refusal in [Refusal::ShareSpent, Refusal::ClockExhausted, Refusal::ShareSpent] {
            counter.count(&refusal);
        }
        let counted = counter.counted();
        let found: Vec<_> = counted.by_cause().filter(|(_, count)| *count > 0).collect();
        assert_eq!(found, [("clock_exhausted", 1), ("share_spent", 2)]);
    }
}
