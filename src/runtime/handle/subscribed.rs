//! What the live queries of a handle share with their feed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use futures_util::future::{BoxFuture, WeakShared};
use plimsoll_core::thunk::ignored::Ignored;
use plimsoll_engine::client::live::Subscriptions;
use plimsoll_engine::client::live_results::LiveResults;
use tokio::sync::Notify;
use tokio::task::AbortHandle;

use super::error::QueryError;
use super::live_turns::Turns;
use plimsoll_core::key::Value;
use plimsoll_core::role::Client;
use plimsoll_core::transaction::ThunkId;

/// Subscribers share a query if all of this is equal.
pub(super) type Topic = (ThunkId, Value, Option<Client>, Option<Arc<Ignored>>);

/// A run of a query, which goes on while any of its subscribers waits for it.
pub(super) type Run = BoxFuture<'static, Result<(), QueryError>>;

#[derive(Default)]
pub(super) struct Subscribed {
    state: Mutex<State>,
    /// Tells the feed of new keys.
    pub(super) news: Notify,
    pub(super) turns: OnceLock<Turns>,
}

#[derive(Default)]
pub(super) struct State {
    pub(super) subscriptions: Subscriptions,
    pub(super) results: LiveResults,
    pub(super) ids: BTreeMap<Topic, u64>,
    pub(super) last_id: u64,
    pub(super) queries: BTreeMap<u64, Slot>,
    /// The task of the feed, while there are queries.
    pub(super) feed: Option<AbortHandle>,
}

/// One query.
#[derive(Default)]
pub(super) struct Slot {
    pub(super) subscribers: usize,
    pub(super) run: Option<WeakShared<Run>>,
    pub(super) changed: Arc<Notify>,
}

impl Subscribed {
    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Wakes the subscribers of the queries that `event` outdates.
    pub(super) fn outdate(&self, event: impl FnOnce(&mut Subscriptions) -> BTreeSet<u64>) {
        let mut state = self.state();
        for id in event(&mut state.subscriptions) {
            state.queries[&id].changed.notify_waiters();
        }
    }
}
