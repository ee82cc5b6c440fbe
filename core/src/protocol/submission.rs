//! This node's own transactions that wait for their evaluation.
//!
//! The coordinator answers a client once its own replica has evaluated the transaction.

use std::collections::BTreeMap;

use super::{Refusal, Reply};
use crate::id::{NodeId, RequestId};
use crate::limits::{STREAM_BYTES_KEPT_MAX, UNSTABLE_BYTES_MAX};
use crate::time::Hlc;
use crate::transaction::Settlement;

/// The requests that wait, by the timestamps of their transactions.
#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct Submissions {
    waiting: BTreeMap<Hlc, RequestId>,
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
            Some((what, _, limit)) => Err(Refusal::Overloaded {
                what: what.into(),
                limit,
            }),
            None => Ok(()),
        }
    }

    /// Whether no request waits.
    pub(crate) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    /// Makes `request` wait for the transaction at `hlc`.
    pub(crate) fn wait(&mut self, hlc: Hlc, request: RequestId) {
        let before = self.waiting.insert(hlc, request);
        assert!(before.is_none(), "two transactions at {hlc}");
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
            let request = self.waiting.remove(&settlement.record.hlc)?;
            Some((request, Reply::Settled(settlement)))
        })
    }

    /// Removes and returns the requests that wait for transactions at or below `bound`. This node
    /// will not see their outcomes.
    pub(crate) fn cover(&mut self, bound: Hlc) -> impl Iterator<Item = RequestId> {
        let above = self.waiting.split_off(&bound.next());
        std::mem::replace(&mut self.waiting, above).into_values()
    }

    /// Removes and returns the request that waits for the transaction at `hlc`. That record is
    /// void, and the transaction will get another timestamp.
    pub(crate) fn take(&mut self, hlc: Hlc) -> Option<RequestId> {
        self.waiting.remove(&hlc)
    }

    /// Removes and returns every request that waits. This node will not see the outcomes.
    pub(crate) fn abandon(&mut self) -> impl Iterator<Item = RequestId> {
        std::mem::take(&mut self.waiting).into_values()
    }
}
