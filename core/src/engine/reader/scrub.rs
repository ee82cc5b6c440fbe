//! Reads all that a process has stored, a little at a time, so that damage is found while peers
//! still have good copies. The stores note what they find.

use std::ops::Range;
use std::sync::{Arc, Weak};

use crate::engine::state::shared::Shared;
use crate::id::GroupId;
use crate::replica::ReplicaState;
use crate::store::versions::healing::ScrubCursor;

/// How much one step reads, and a client's read waits for.
const STEP_BYTES: u64 = 256 << 10;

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
        }
        if let Some((next, bytes)) = shelf
            .filter(|_| !self.entries.is_empty())
            .and_then(|shelf| shelf.scrub(self.entries.start))
        {
            self.entries.start = next;
            return (bytes, false);
        }
        let state = self.groups.last().and_then(|group| {
            root.group(*group)
                .or((*group == GroupId::ROOT).then(|| Arc::clone(root)))
        });
        let step = state.and_then(|state| Some(state.read().on_disk()?.versions().scrub_step(self.cursor)));
        let (bytes, next) = step.map_or((0, None), |step| step.take(STEP_BYTES));
        self.groups.pop_if(|_| next.is_none());
        self.cursor = next.unwrap_or_default();
        (bytes, self.groups.is_empty())
    }
}
