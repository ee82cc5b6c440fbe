//! Strict reads that begin together ask one question: for a snapshot, or for a node's testimony.
//!
//! A strict read sees what was answered before it began. So a question that is asked after several
//! reads have begun is right for each of them. The first of them asks when other tasks have had
//! their turn, and those that begin until then join it.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Shared};

use crate::runtime::mail::calls::Calls;
use plimsoll_core::time::Hlc;
use plimsoll_engine::engine::{Answer, Call};
use plimsoll_protocol::{Query, ReadMode};

type Awaited<T> = Shared<BoxFuture<'static, T>>;

/// The questions that reads have joined, and that have not been asked yet, by whom they are for.
pub(super) struct Together<K, T>(Arc<Mutex<BTreeMap<K, Awaited<T>>>>);

impl<K, T> Default for Together<K, T> {
    fn default() -> Self {
        Self(Arc::default())
    }
}

impl<K: Copy + Ord + Send + 'static, T: Clone + Send + Sync + 'static> Together<K, T> {
    /// Joins the reads that are about to ask. If there are none, `ask` gives the question, which
    /// must do nothing until it is polled.
    pub(super) fn join<F: Future<Output = T> + Send + 'static>(&self, whom: K, ask: impl FnOnce() -> F) -> Awaited<T> {
        let mut unasked = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let first = || {
            let (question, unasked) = (ask(), Arc::downgrade(&self.0));
            let asked = async move {
                if let Some(unasked) = unasked.upgrade() {
                    // Later reads may have to see more.
                    unasked.lock().unwrap_or_else(PoisonError::into_inner).remove(&whom);
                }
                question.await
            };
            asked.boxed().shared()
        };
        unasked.entry(whom).or_insert_with(first).clone()
    }
}

/// The snapshot for strict reads; `None` if the replica does not name one.
pub(super) async fn strict_snapshot(replica: Calls) -> Option<Hlc> {
    let (mode, query) = (ReadMode::Strict, Query::default());
    match replica.send(Call::Read { mode, query }).ok()?.await {
        Ok(Answer::Rows(Ok(page), _)) => Some(page.at),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use plimsoll_core::id::NodeId;
    use plimsoll_engine::engine::{Gate, HeldBytes, Page};
    use plimsoll_engine::executor;

    #[tokio::test]
    async fn reads_that_begin_before_the_replica_is_asked_share_its_answer_and_later_ones_ask_again() {
        let (replica, mut calls) = Calls::new(NodeId::new(1), Gate::new(1));
        let reads = Together::default();
        let answer = |at: u64| {
            let (at, found, end) = (Hlc::from_bits(at), executor::Answer::default(), None);
            Answer::Rows(Ok(Page { at, found, end }), HeldBytes::default())
        };
        let [mut first, second] = [(); 2].map(|()| reads.join((), || strict_snapshot(replica.clone())));
        assert!(
            calls.try_recv().is_err(),
            "nothing is asked before other tasks had their turn"
        );
        assert!((&mut first).now_or_never().is_none());
        let third = reads.join((), || strict_snapshot(replica.clone()));
        assert!(third.clone().now_or_never().is_none());
        for at in 1..3 {
            let (caller, _) = calls.try_recv().expect("it was asked");
            caller.send(answer(at));
        }
        assert!(calls.try_recv().is_err());
        let found = [first.await, second.await, third.await];
        assert_eq!(found, [1, 1, 2].map(|at| Some(Hlc::from_bits(at))));
    }
}
