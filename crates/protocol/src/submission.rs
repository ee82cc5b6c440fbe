//! This node's own transactions that wait for their evaluation.
//!
//! The coordinator answers a client once its own replica has evaluated the transaction.

use std::collections::{BTreeSet, VecDeque};
use std::ops::RangeInclusive;
use std::sync::Arc;

use super::{Refusal, Reply};
use plimsoll_core::groups::Route;
use plimsoll_core::id::{NodeId, RequestId, TransactionId};
use plimsoll_core::limits::{STREAM_BYTES_KEPT_MAX, UNSTABLE_BYTES_MAX};
use plimsoll_core::time::{Hlc, Monotonic};
use plimsoll_core::transaction::{Record, Settlement};

/// The requests that wait, by the timestamps of their transactions.
#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct Submissions {
    /// Ascending. Nearly all join at the back and leave at the front.
    waiting: VecDeque<(Hlc, Submission)>,
    /// The ids of those that span groups.
    across: BTreeSet<TransactionId>,
}

/// A caller that waits.
#[derive(Clone, Debug, Hash)]
pub(crate) struct Submission {
    pub(crate) request: RequestId,
    /// `None` if its record goes into the root group's stream, which keeps it.
    pub(crate) routed: Option<Box<Routed>>,
}

/// What it takes to issue a transaction in other groups, and to issue it again.
#[derive(Clone, Debug, Hash)]
pub(crate) struct Routed {
    pub(crate) record: Arc<Record>,
    pub(crate) route: Route,
    /// Whether an earlier record of it may have taken effect. Then it cannot be refused.
    pub(crate) is_doubtful: bool,
    /// The bytes that its thunk has touched, if they are many.
    pub(crate) price: Option<u64>,
    /// Whether the owner of one of its keys may have changed since it got its marks (L-4).
    pub(crate) is_outdated: bool,
    /// When it was last issued, or else when it arrived.
    pub(crate) since: Monotonic,
}

impl Submission {
    fn id_across_groups(&self) -> Option<TransactionId> {
        let routed = self.routed.as_ref().filter(|routed| routed.route.is_across())?;
        Some(routed.record.transaction.id)
    }
}

impl Submissions {
    /// Checks that there is room for another transaction.
    ///
    /// At most `waiting_max` may wait. `unstable_bytes` is the size of this node's own records that
    /// a majority does not hold yet. `kept_bytes` is the size of those that cannot be dropped yet.
    pub(crate) fn check_capacity(
        &self,
        waiting_max: usize,
        unstable_bytes: usize,
        kept_bytes: usize,
    ) -> Result<(), Refusal> {
        let bounds = [
            (
                "transactions wait for their evaluation",
                self.waiting.len(),
                waiting_max,
            ),
            (
                "bytes of records wait for a majority",
                unstable_bytes,
                UNSTABLE_BYTES_MAX,
            ),
            ("bytes of records wait to be flushed", kept_bytes, STREAM_BYTES_KEPT_MAX),
        ];
        match bounds.into_iter().find(|(_, used, limit)| used >= limit) {
            Some((what, _, limit)) => Err(Refusal::overloaded(what, limit)),
            None => Ok(()),
        }
    }

    /// Whether no request waits.
    pub(crate) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    /// Whether a transaction across groups waits under this id.
    pub(crate) fn has_across_groups(&self, id: TransactionId) -> bool {
        self.across.contains(&id)
    }

    /// Makes `request` wait for the transaction at `hlc`.
    pub(crate) fn wait(&mut self, hlc: Hlc, request: RequestId, routed: Option<Box<Routed>>) {
        let submission = (hlc, Submission { request, routed });
        if let Some(id) = submission.1.id_across_groups() {
            self.across.insert(id);
        }
        if self.waiting.back().is_none_or(|(last, _)| *last < hlc) {
            return self.waiting.push_back(submission);
        }
        match self.position(hlc) {
            Ok(_) => panic!("two transactions at {hlc}"),
            Err(position) => self.waiting.insert(position, submission),
        }
    }

    fn position(&self, hlc: Hlc) -> Result<usize, usize> {
        self.waiting.binary_search_by_key(&hlc, |(at, _)| *at)
    }

    /// Returns the answers to requests whose transactions were evaluated.
    pub(crate) fn on_evaluated(
        &mut self,
        own: NodeId,
        settlements: Vec<Settlement>,
    ) -> impl Iterator<Item = (RequestId, Reply)> {
        let of_own = settlements
            .into_iter()
            .filter(move |settlement| settlement.record.node == own);
        of_own.filter_map(|settlement| {
            let request = self.take(settlement.record.hlc)?.request;
            Some((request, Reply::Settled(settlement)))
        })
    }

    /// Removes and returns the requests that wait for transactions at or below `bound`. This node
    /// will not see their outcomes.
    pub(crate) fn cover(&mut self, bound: Hlc) -> impl Iterator<Item = RequestId> {
        let mut next = 0;
        std::iter::from_fn(move || {
            let mut within = self.waiting.range(next..).take_while(|(at, _)| *at <= bound);
            next += within.position(|(_, one)| one.routed.is_none())?;
            Some(self.waiting.remove(next)?.1.request)
        })
    }

    /// The transactions in other groups whose timestamps lie in `range`.
    pub(crate) fn routed(&mut self, range: RangeInclusive<Hlc>) -> impl Iterator<Item = &mut Routed> {
        let first = self.waiting.partition_point(|(at, _)| at < range.start());
        let within = self
            .waiting
            .range_mut(first..)
            .take_while(move |(at, _)| at <= range.end());
        within.filter_map(|(_, one)| one.routed.as_deref_mut())
    }

    /// Removes and returns the request that waits for the transaction at `hlc`.
    pub(crate) fn take(&mut self, hlc: Hlc) -> Option<Submission> {
        let first = self.waiting.pop_front_if(|(first, _)| *first == hlc);
        let (_, taken) = first.or_else(|| self.waiting.remove(self.position(hlc).ok()?))?;
        if let Some(id) = taken.id_across_groups() {
            self.across.remove(&id);
        }
        Some(taken)
    }

    /// Removes and returns every request that waits. This node will not see the outcomes.
    pub(crate) fn abandon(&mut self) -> impl Iterator<Item = RequestId> {
        std::mem::take(self).waiting.into_iter().map(|(_, one)| one.request)
    }
}
