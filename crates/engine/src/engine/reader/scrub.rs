//! Reads all that a process has stored, a little at a time, so that damage is found while peers
//! still have good copies. The stores note what they find.

use std::ops::Range;
use std::sync::{Arc, Weak};

use crate::engine::state::shared::Shared;
use crate::replica::ReplicaState;
use plimsoll_core::id::GroupId;
use plimsoll_store::versions::healing::ScrubCursor;

/// How much one step reads, and a client's read waits for.
const STEP_BYTES: u64 = 256 << 10;

/// About how much a scrub reads in a minute.
const BYTES_A_MINUTE: u64 = 240 << 20;

/// What is left of a scrub.
#[derive(Debug, Default)]
pub(crate) struct Scrub {
    entries: Range<u64>,
    groups: Vec<GroupId>,
    cursor: ScrubCursor,
}

impl Scrub {
    /// Returns how many bytes it has read, and whether it is complete.
    pub(crate) fn step<S: ReplicaState>(&mut self, root: &Arc<Shared<S>>, anew: bool) -> (u64, bool) {
        let shelf = root
            .pipeline()
            .damage
            .archive()
            .and_then(|archive| archive.shelf.get())
            .and_then(Weak::upgrade);
        if anew {
            let all = root.layout().into_iter().flat_map(|layout| layout.map().all().iter());
            let groups = all
                .filter(|group| root.group(*group).is_some())
                .chain([GroupId::ROOT])
                .collect();
            *self = Self {
                entries: 0..shelf.as_ref().map_or(0, |shelf| shelf.end()),
                groups,
                ..Self::default()
            };
            self.skip_by_time(root);
        }
        if let Some((next, bytes)) = shelf
            .filter(|_| !self.entries.is_empty())
            .and_then(|shelf| shelf.scrub(self.entries.start))
        {
            self.entries.start = next;
            return (bytes, false);
        }
        let state = self.groups.last().and_then(|group| state_of(root, *group));
        let step = state.and_then(|state| Some(state.read().on_disk()?.versions().scrub_step(self.cursor)));
        let (bytes, next) = step.map_or((0, None), |step| step.take(STEP_BYTES));
        self.groups.pop_if(|_| next.is_none());
        self.cursor = next.unwrap_or_default();
        (bytes, self.groups.is_empty())
    }

    /// Begins where a scrub would stand that has always been going round. A node that restarts
    /// before its scrub is complete thus goes on about where it was.
    fn skip_by_time<S: ReplicaState>(&mut self, root: &Arc<Shared<S>>) {
        let states = Vec::from_iter(self.groups.iter().rev().filter_map(|group| state_of(root, *group)));
        let bytes_of = |state: &Arc<Shared<S>>| state.read().stored_bytes().unwrap_or(0);
        let minutes = states.iter().map(bytes_of).sum::<u64>().div_ceil(BYTES_A_MINUTE);
        let now = root.published().bound().unwrap_or_default().unix_millis() / 60_000;
        let mut skipped = now.checked_rem(minutes).unwrap_or(0) * BYTES_A_MINUTE;
        for state in &states {
            if skipped <= bytes_of(state) {
                let cursor = state
                    .read()
                    .on_disk()
                    .map(|state| state.versions().scrub_after(skipped));
                self.cursor = cursor.unwrap_or_default();
                return;
            }
            skipped = skipped.saturating_sub(bytes_of(state));
            self.groups.rotate_right(1);
        }
    }
}

fn state_of<S>(root: &Arc<Shared<S>>, group: GroupId) -> Option<Arc<Shared<S>>> {
    root.group(group).or((group == GroupId::ROOT).then(|| Arc::clone(root)))
}
