//! Which nodes a handle asks for their testimony, and when that is not worth trying.

use std::sync::{Mutex, MutexGuard, PoisonError};

use crate::id::NodeId;

/// Many reads at once share a promise at less cost than each pays for its testimonies.
const ATTEMPTS_MAX: usize = 4;

/// Under constant writes nearly every attempt fails, so at most one read in so many makes one.
const BACKOFF_MAX: u32 = 256;

#[derive(Default)]
pub(super) struct Witnesses(Mutex<State>);

#[derive(Default)]
struct State {
    /// The nodes to ask. They are chosen again after every failure.
    chosen: Option<Vec<NodeId>>,
    /// Those that have not testified, the latest last.
    mute: Vec<NodeId>,
    quorum: Option<usize>,
    attempts: usize,
    /// How many reads go without an attempt now, and after the next failure.
    skips: u32,
    backoff: u32,
}

/// One attempt at a quorum read. It has failed unless it says otherwise before it is dropped.
pub(super) struct Attempt<'a> {
    witnesses: &'a Witnesses,
    pub(super) asked: Vec<NodeId>,
    pub(super) has_succeeded: bool,
}

impl Witnesses {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Begins an attempt, unless it is unlikely to pay. `here` testimonies are at hand, and
    /// `others` lists the nodes elsewhere, the nearest first.
    pub(super) fn attempt(&self, here: usize, others: impl FnOnce() -> Vec<NodeId>) -> Option<Attempt<'_>> {
        let State {
            chosen,
            mute,
            quorum,
            attempts,
            skips,
            ..
        } = &mut *self.state();
        if *skips > 0 || *attempts == ATTEMPTS_MAX {
            *skips = skips.saturating_sub(1);
            return None;
        }
        *attempts += 1;
        let asked = chosen.get_or_insert_with(|| {
            let mut nodes = others();
            nodes.sort_by_key(|node| mute.iter().position(|other| other == node));
            nodes.truncate(quorum.unwrap_or(2).saturating_sub(here));
            nodes
        });
        Some(Attempt {
            witnesses: self,
            asked: asked.clone(),
            has_succeeded: false,
        })
    }

    /// Notes how many members make a majority by a node's testimony, or that it has given none.
    pub(super) fn on_heard(&self, node: NodeId, quorum: Option<usize>) {
        let mut state = self.state();
        state.quorum = quorum.or(state.quorum);
        state.mute.retain(|other| *other != node);
        state.mute.extend(quorum.is_none().then_some(node));
    }
}

impl Drop for Attempt<'_> {
    fn drop(&mut self) {
        let mut state = self.witnesses.state();
        state.attempts -= 1;
        if self.has_succeeded {
            state.backoff /= 2;
        } else {
            (state.chosen, state.skips, state.backoff) = (None, state.backoff, BACKOFF_MAX.min(2 * state.backoff + 1));
        }
    }
}
