//! What a handle has found out when it made an id for a call.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

use plimsoll_core::groups::steering::Steering;
use plimsoll_core::id::TransactionId;

/// Most ids are used at once, and an older one only costs a dry run.
const STEERED_MAX: usize = 4_096;

/// Where the calls belong whose ids were made last, until they are submitted.
#[derive(Default)]
pub(super) struct Steered(Mutex<BTreeMap<TransactionId, Steering>>);

impl Steered {
    pub(super) fn keep(&self, steering: Steering) -> TransactionId {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if all.len() == STEERED_MAX {
            all.pop_first();
        }
        all.insert(steering.id, steering);
        steering.id
    }

    pub(super) fn take(&self, id: TransactionId) -> Option<Steering> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).remove(&id)
    }
}
