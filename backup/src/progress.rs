//! How far the backups through one archive have come, for those who watch them.

use plimsoll::time::Hlc;
use tokio::sync::watch;

/// What the backups through an [`Archive`](crate::Archive) and its clones have achieved.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Progress {
    /// The last moment that can be restored; `None` until there is one.
    pub upto: Option<Hlc>,
    /// How often changes were missed, so that some moments cannot be restored.
    pub gaps: u64,
    /// When the last of those gaps was noticed.
    pub last_gap: Option<Hlc>,
    /// How many requests to the store have failed and were repeated.
    pub store_errors: u64,
}

#[derive(Debug, Default)]
pub(crate) struct Tracker(watch::Sender<State>);

#[derive(Debug, Default)]
struct State {
    shown: Progress,
    /// The first moment of the present base once it is whole, and how far its changes are written.
    from: Option<Hlc>,
    written: Hlc,
}

impl Tracker {
    pub(crate) fn progress(&self) -> Progress {
        self.0.borrow().shown
    }

    /// Waits until a later moment than `known` can be restored, and returns it.
    pub(crate) async fn beyond(&self, known: Option<Hlc>) -> Option<Hlc> {
        let mut states = self.0.subscribe();
        states.wait_for(|state| state.shown.upto > known).await.ok()?.shown.upto
    }

    pub(crate) fn on_base(&self, from: Option<Hlc>) {
        self.change(|state| state.from = from);
    }

    pub(crate) fn on_written(&self, upto: Hlc) {
        self.change(|state| state.written = upto);
    }

    pub(crate) fn on_gap(&self) {
        let now = Hlc::from_unix_millis(plimsoll::Plimsoll::new_id().unix_millis());
        self.change(|state| {
            state.shown.gaps += 1;
            state.shown.last_gap = Some(now);
        });
    }

    pub(crate) fn on_store_error(&self) {
        self.change(|state| state.shown.store_errors += 1);
    }

    fn change(&self, change: impl FnOnce(&mut State)) {
        self.0.send_modify(|state| {
            change(state);
            if state.from.is_some_and(|from| from <= state.written) {
                state.shown.upto = Some(state.written);
            }
        });
    }
}
