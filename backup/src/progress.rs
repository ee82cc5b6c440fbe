//! How far the backups through one archive have come, for those who watch them.

use std::sync::{Mutex, MutexGuard, PoisonError};

use plimsoll::time::Hlc;

/// What the backups through an [`Archive`](crate::Archive) and its clones have achieved.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Progress {
    /// The last moment that can be restored; `None` until there is one.
    pub upto: Option<Hlc>,
    /// How often changes were missed, so that some moments cannot be restored.
    pub gaps: u64,
    /// How many requests to the store have failed and were repeated.
    pub store_errors: u64,
}

#[derive(Debug, Default)]
pub(crate) struct Tracker(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    shown: Progress,
    /// The first moment of the present base once it is whole, and how far its changes are written.
    from: Option<Hlc>,
    written: Hlc,
}

impl Tracker {
    pub(crate) fn progress(&self) -> Progress {
        self.state().shown
    }

    pub(crate) fn on_base(&self, from: Option<Hlc>) {
        self.change(|state| state.from = from);
    }

    pub(crate) fn on_written(&self, upto: Hlc) {
        self.change(|state| state.written = upto);
    }

    pub(crate) fn on_gap(&self) {
        self.change(|state| state.shown.gaps += 1);
    }

    pub(crate) fn on_store_error(&self) {
        self.change(|state| state.shown.store_errors += 1);
    }

    fn change(&self, change: impl FnOnce(&mut State)) {
        let mut state = self.state();
        change(&mut state);
        if state.from.is_some_and(|from| from <= state.written) {
            state.shown.upto = Some(state.written);
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        // Each change is one step, so the state is whole even if a thread has panicked.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
