//! Warns of jobs whose thunk is not registered, which would otherwise show only when they are due.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::engine::context::Context;
use plimsoll_core::thunk::RESERVED_PREFIX;
use plimsoll_core::time::Monotonic;
use plimsoll_core::transaction::ThunkId;

const CHECK_EVERY: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(super) struct Unregistered {
    check_at: Monotonic,
    logged: BTreeSet<ThunkId>,
}

impl Unregistered {
    pub(super) fn tend(&mut self, cx: &Context, now: Monotonic) {
        if now < self.check_at {
            return;
        }
        self.check_at = now.plus(CHECK_EVERY);
        // A follower need not have the thunks of the active build.
        if cx.follows(cx.id()) {
            return;
        }
        let mut missing = cx.findings.needed();
        missing.retain(|thunk| !cx.registry.contains(thunk) && !thunk.name.starts_with(RESERVED_PREFIX));
        for thunk in missing.difference(&self.logged) {
            tracing::warn!(node = %cx.id(), %thunk, "a thunk is scheduled but not registered; its jobs cannot run until it is");
        }
        self.logged = missing;
    }
}
