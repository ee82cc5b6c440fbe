//! Which thunks lose by running in a chain, because their keys depend on a hot value.
//!
//! The runner has to fetch such a key, and a fetch waits for all earlier writers (P-7). So each
//! link would take an exchange between groups, and hold up the calls of all other hot keys. Every
//! member of a participant sees these fetches, so fronts notice them together. This is only advice.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::engine::context::Context;
use plimsoll_core::groups::{Given, Note};
use plimsoll_core::time::{Monotonic, Timestamp};
use plimsoll_core::transaction::ThunkId;

/// A chain still pays if no more than one in so many contributions belongs to a fetch.
const CONTRIBUTIONS_PER_FETCH: u64 = 16;

/// So many fetches beyond that share are no accident.
const EXCESS_MAX: u64 = 4;

/// For so long the thunk then keeps its usual runner.
const AVOIDED_FOR: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
pub(crate) struct Fetching {
    /// How many contributions the replicas of this process have got.
    contributions: u64,
    thunks: BTreeMap<ThunkId, Fetches>,
}

#[derive(Debug, Default)]
struct Fetches {
    /// The number of contributions of which the fetches so far would be a fair share.
    fair_from: u64,
    avoided_until: Monotonic,
}

impl Fetching {
    /// Looks at the contributions that a replica here is about to get.
    pub(crate) fn on_received(&mut self, cx: &Context, given: &[(Timestamp, Given)], now: Monotonic) {
        self.contributions += given.len() as u64;
        let fetches = given
            .iter()
            .filter(|(_, given)| matches!(given.note(), Some(Note::Asks(_) | Note::Answers { .. })));
        for transaction in fetches.filter_map(|(at, _)| cx.transaction_at(*at)) {
            if transaction.is_link() {
                self.on_fetch(transaction.call.thunk.clone(), now);
            }
        }
    }

    fn on_fetch(&mut self, thunk: ThunkId, now: Monotonic) {
        let fetches = self.thunks.entry(thunk).or_default();
        fetches.fair_from = fetches.fair_from.max(self.contributions) + CONTRIBUTIONS_PER_FETCH;
        if fetches.fair_from > self.contributions + EXCESS_MAX * CONTRIBUTIONS_PER_FETCH {
            fetches.fair_from = self.contributions;
            fetches.avoided_until = now.plus(AVOIDED_FOR);
        }
    }

    /// Whether the calls of this thunk should join chains.
    pub(super) fn may_chain(&self, thunk: &ThunkId, now: Monotonic) -> bool {
        self.thunks
            .get(thunk)
            .is_none_or(|fetches| fetches.avoided_until <= now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use plimsoll_core::thunk::{Get, Put};

    #[test]
    fn only_a_thunk_that_often_fetches_leaves_the_chains_and_only_for_a_while() {
        let (mut fetching, now) = (Fetching::default(), Monotonic(1));
        let (often, seldom) = (ThunkId::of::<Get>(), ThunkId::of::<Put>());
        for number in 0..1_000 {
            fetching.contributions += 4;
            fetching.on_fetch(often.clone(), now);
            if number % 5 == 0 {
                fetching.on_fetch(seldom.clone(), now);
            }
        }
        assert!(!fetching.may_chain(&often, now) && fetching.may_chain(&seldom, now));
        assert!(fetching.may_chain(&often, now.plus(AVOIDED_FOR)));
    }
}
