//! Chooses the panics that are captured and logged, so that a thunk which panics at every call
//! fills no disk and no log.

use std::collections::BTreeMap;
use std::time::Duration;

use plimsoll_core::time::Hlc;
use plimsoll_core::transaction::ThunkId;

/// So many panics of each thunk are chosen in a period.
const CHOSEN_MAX: u32 = 3;

/// It is timestamp time, so the replicas of a group choose the same panics.
const PERIOD: Duration = Duration::from_secs(60);

/// For each thunk, when its present period began and how many panics were chosen in it.
#[derive(Debug, Default)]
pub(super) struct PanicQuota(BTreeMap<ThunkId, (Hlc, u32)>);

impl PanicQuota {
    pub(super) fn has_room(&self, thunk: &ThunkId, at: Hlc) -> bool {
        let period = self.0.get(thunk);
        period.is_none_or(|(began, chosen)| *chosen < CHOSEN_MAX || at >= began.plus(PERIOD))
    }

    pub(super) fn take(&mut self, thunk: &ThunkId, at: Hlc) {
        let (began, chosen) = self.0.entry(thunk.clone()).or_insert((at, 0));
        if at >= began.plus(PERIOD) {
            *began = at;
            *chosen = 0;
        }
        *chosen += 1;
    }
}
