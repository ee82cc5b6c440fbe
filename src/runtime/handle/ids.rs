//! Ids whose home is the group of their call, so that the call involves no other one (I-34).

use std::time::Duration;

use plimsoll_core::groups::steering::{destination, steers_ids};
use tokio::sync::Semaphore;
use tokio::time::timeout;

use super::database::Plimsoll;
use crate::blocking;
use crate::runtime::threads::stack::try_on_evaluation_stack;
use plimsoll_core::id::TransactionId;
use plimsoll_core::key::Value;
use plimsoll_core::thunk::Thunk;
use plimsoll_core::transaction::{ThunkId, Transaction};
use plimsoll_engine::client;

/// Bounds the threads that run clients' thunks up to their first key.
static PROBES: Semaphore = Semaphore::const_new(4);
/// After this long a call goes on under any id, which only costs more.
const PROBE_TIMEOUT: Duration = Duration::from_millis(250);

impl Plimsoll {
    /// Returns a new id for this call, to be stored and then given to
    /// [`submit_as`](Self::submit_as).
    ///
    /// In a cluster with groups, the id decides which group keeps the outcome. This one names the
    /// group of the call's first key, so a call within one group involves no other. To find that
    /// key, the thunk may run here, where its first read or write fails. Without groups this is
    /// the same as [`next_id`](Self::next_id).
    pub fn id_for<T: Thunk>(&self, thunk: &T) -> TransactionId {
        let (registry, id) = (self.registry(), self.next_id());
        let arguments = steers_ids(&registry).then(|| client::arguments(thunk).ok()).flatten();
        let found = arguments.and_then(|arguments| destination(&registry, id, (&ThunkId::of::<T>(), &arguments)));
        found.map_or(id, |found| self.shared.steered.keep(found))
    }

    /// The same for a client's call, whose thunk may be slow, deep or forbidden to it.
    #[doc(hidden)]
    pub async fn id_for_encoded(&self, thunk: &ThunkId, arguments: &Value) -> TransactionId {
        let (registry, id) = (self.registry(), self.next_id());
        let is_allowed =
            |mut call: Transaction| self.confine(&mut call).is_ok() && self.check_transaction(&call).is_ok();
        let admit = || client::admit_call(&registry, id, thunk, arguments).ok();
        if !steers_ids(&registry) || self.client.is_some() && !admit().is_some_and(is_allowed) {
            return id;
        }
        let (thunk, arguments) = (thunk.clone(), arguments.clone());
        let probe = async move {
            let permit = PROBES.acquire().await.ok()?;
            let run = move || {
                let (_permit, mut found) = (permit, None);
                try_on_evaluation_stack(&mut || found = destination(&registry, id, (&thunk, &arguments)));
                found
            };
            blocking::try_run(run).await?
        };
        timeout(PROBE_TIMEOUT, probe)
            .await
            .ok()
            .flatten()
            .map_or(id, |found| self.shared.steered.keep(found))
    }
}
