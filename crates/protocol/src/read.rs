//! Reads that wait for their snapshot.
//!
//! A strict read takes a new promise from this node's clock. It then waits until the watermark and
//! the evaluated bound have passed the promise. The majority that acknowledged the promise did so
//! after the read began, and everything that was answered before lies below it. The other modes
//! wait for a bound that is already known, or do not wait. See I-11 in
//! `docs/internals/protocol.md#invariants`.
//!
//! A strict read belongs to the epoch of its promise, because a watermark of a later epoch proves
//! nothing about that promise.

use std::collections::{BTreeMap, BTreeSet};

use super::{Effect, Query, Refusal};
use plimsoll_core::id::RequestId;
use plimsoll_core::limits::READS_WAITING_MAX;
use plimsoll_core::time::Hlc;

/// The reads that wait, by the bound that must be evaluated.
#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct Reads {
    waiting: BTreeMap<(Hlc, RequestId), Waiting>,
}

#[derive(Clone, Debug, Hash)]
struct Waiting {
    query: Query,
    snapshot: Snapshot,
}

/// Which snapshot a read gets once its bound is evaluated.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Snapshot {
    /// The one at its bound.
    AtBound,
    /// The one at its bound, which is a promise of this epoch and proves nothing in another.
    AtPromise,
    /// The latest: the one at the evaluated bound.
    Latest,
}

impl Reads {
    /// Checks that there is room for another read.
    pub(crate) fn check_capacity(&self) -> Result<(), Refusal> {
        if self.waiting.len() >= READS_WAITING_MAX {
            return Err(Refusal::overloaded("reads wait for their snapshot", READS_WAITING_MAX));
        }
        Ok(())
    }

    /// The number of reads that wait.
    pub(crate) fn count(&self) -> usize {
        self.waiting.len()
    }

    /// Makes `request` wait until everything up to `bound` is evaluated.
    pub(crate) fn wait(&mut self, bound: Hlc, request: RequestId, query: Query, snapshot: Snapshot) {
        self.waiting.insert((bound, request), Waiting { query, snapshot });
    }

    /// Moves the reads whose bound is at or below `evaluated` to `effects`.
    pub(crate) fn take_ready(&mut self, evaluated: Hlc, effects: &mut Vec<Effect>) {
        while let Some(first) = self.waiting.first_entry().filter(|first| first.key().0 <= evaluated) {
            let ((bound, request), Waiting { query, snapshot }) = first.remove_entry();
            let at = match snapshot {
                Snapshot::AtBound | Snapshot::AtPromise => bound,
                Snapshot::Latest => evaluated,
            };
            effects.push(Effect::Read { request, at, query });
        }
    }

    /// The reads whose bound is at or below this one.
    pub(crate) fn waiting_upto(&self, bound: Hlc) -> impl Iterator<Item = (RequestId, Hlc, &Query)> {
        let waiting = self.waiting.range(..(bound.next(), RequestId(0)));
        waiting.map(|((bound, request), waiting)| (*request, *bound, &waiting.query))
    }

    /// Moves these reads to `effects`, each with its bound as the snapshot.
    pub(crate) fn take(&mut self, requests: &[RequestId], effects: &mut Vec<Effect>) {
        if requests.is_empty() {
            return;
        }
        let requests: BTreeSet<RequestId> = requests.iter().copied().collect();
        let is_taken = |(_, request): &(Hlc, RequestId), _: &mut Waiting| requests.contains(request);
        let taken = self.waiting.extract_if(.., is_taken);
        effects.extend(taken.map(|((at, request), Waiting { query, .. })| Effect::Read { request, at, query }));
    }

    /// Removes and returns the reads that wait for a promise of the epoch that has ended. They must
    /// start over.
    pub(crate) fn take_strict(&mut self) -> Vec<(RequestId, Query)> {
        let is_strict = |_: &(Hlc, RequestId), waiting: &mut Waiting| waiting.snapshot == Snapshot::AtPromise;
        self.waiting
            .extract_if(.., is_strict)
            .map(|((_, request), waiting)| (request, waiting.query))
            .collect()
    }

    /// Removes and returns every request that waits. This node will not read for them any more.
    pub(crate) fn abandon(&mut self) -> impl Iterator<Item = RequestId> {
        std::mem::take(&mut self.waiting)
            .into_keys()
            .map(|(_, request)| request)
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::hlc;
    use super::*;

    #[test]
    fn each_read_gets_its_snapshot_once_its_bound_is_evaluated() {
        let mut reads = Reads::default();
        reads.wait(hlc(5), RequestId(1), Query::default(), Snapshot::AtBound);
        reads.wait(hlc(5), RequestId(2), Query::default(), Snapshot::Latest);
        reads.wait(hlc(8), RequestId(3), Query::default(), Snapshot::Latest);
        let mut effects = Vec::new();
        reads.take_ready(hlc(4), &mut effects);
        assert_eq!(effects, []);
        reads.take_ready(hlc(6), &mut effects);
        let read = |request, at| Effect::Read {
            request: RequestId(request),
            at: hlc(at),
            query: Query::default(),
        };
        assert_eq!(effects, [read(1, 5), read(2, 6)]);
        assert_eq!(reads.abandon().collect::<Vec<_>>(), [RequestId(3)]);
    }
}
