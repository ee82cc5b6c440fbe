//! Strict reads that begin together ask for one snapshot.
//!
//! A strict read sees what was answered before it began. So a snapshot that is asked for after
//! several reads have begun is right for each of them. The first of them asks the replica when
//! other tasks have had their turn, and those that begin until then join it.

use std::sync::{Arc, Mutex, PoisonError};

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Shared};

use crate::driver::Answer;
use crate::protocol::{Query, ReadMode};
use crate::runtime::mail::calls::Calls;
use crate::time::Hlc;
use plimsoll_core::internal::engine::Call;

/// The snapshot for strict reads; `None` if the replica has not named one.
pub(super) type Awaited = Shared<BoxFuture<'static, Option<Hlc>>>;

/// The strict reads that have begun, and for which no replica has been asked yet.
#[derive(Default)]
pub(super) struct StrictReads(Arc<Mutex<Option<Awaited>>>);

impl StrictReads {
    /// Joins the reads that are about to ask. If there are none, the replica that `next` returns is
    /// asked once the result is polled.
    pub(super) fn join(&self, next: impl FnOnce() -> Calls) -> Awaited {
        let mut begun = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let ask = || {
            let (replica, place) = (next(), Arc::downgrade(&self.0));
            let asked = async move {
                if let Some(place) = place.upgrade() {
                    // Later reads may have to see more.
                    place.lock().unwrap_or_else(PoisonError::into_inner).take();
                }
                let (mode, query) = (ReadMode::Strict, Query::default());
                match replica.send(Call::Read { mode, query }).ok()?.await {
                    Ok(Answer::Rows(Ok(page), _)) => Some(page.at),
                    _ => None,
                }
            };
            asked.boxed().shared()
        };
        begun.get_or_insert_with(ask).clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::driver::{Gate, HeldBytes, Page};
    use crate::executor;
    use crate::id::NodeId;

    #[tokio::test]
    async fn reads_that_begin_before_the_replica_is_asked_share_its_answer_and_later_ones_ask_again() {
        let (replica, mut calls) = Calls::new(NodeId::new(1), Gate::new(1));
        let reads = StrictReads::default();
        let answer = |at: u64| {
            let (at, found, end) = (Hlc::from_bits(at), executor::Answer::default(), None);
            Answer::Rows(Ok(Page { at, found, end }), HeldBytes::default())
        };
        let [mut first, second] = [(); 2].map(|()| reads.join(|| replica.clone()));
        assert!(
            calls.try_recv().is_err(),
            "nothing is asked before other tasks had their turn"
        );
        assert!((&mut first).now_or_never().is_none());
        let third = reads.join(|| replica.clone());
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
