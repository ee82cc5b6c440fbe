//! Lets one call of an id pass at a time.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError, Weak};

use plimsoll_core::id::TransactionId;
use tokio::sync::OwnedMutexGuard;

/// A lock for each given id whose call is under way.
#[derive(Default)]
pub(super) struct Turns(Mutex<BTreeMap<TransactionId, Weak<tokio::sync::Mutex<()>>>>);

/// Lets the next call of an id pass when it is dropped.
pub(super) struct Turn<'a> {
    ids: &'a Turns,
    id: TransactionId,
    held: Option<OwnedMutexGuard<()>>,
}

impl Turns {
    pub(super) async fn turn(&self, id: TransactionId) -> Turn<'_> {
        let mut turn = Turn {
            ids: self,
            id,
            held: None,
        };
        let lock = {
            let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
            let lock = all.get(&id).and_then(Weak::upgrade).unwrap_or_default();
            all.insert(id, Arc::downgrade(&lock));
            lock
        };
        turn.held = Some(lock.lock_owned().await);
        turn
    }
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        self.held = None;
        let mut all = self.ids.0.lock().unwrap_or_else(PoisonError::into_inner);
        if all.get(&self.id).is_some_and(|lock| lock.strong_count() == 0) {
            all.remove(&self.id);
        }
    }
}
