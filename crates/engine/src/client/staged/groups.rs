//! How a transaction without declared keys, or with stages, keeps to as few groups as it can.

use super::{Course, Last};
use plimsoll_core::groups::{GroupSet, Layout};
use plimsoll_core::id::GroupId;
use plimsoll_core::thunk::protected::is_copied;
use plimsoll_core::thunk::{Guards, job};
use plimsoll_core::transaction::Footprint;

impl Course {
    /// The layout, unless there are no groups or ends are submitted without the wrapper.
    pub(super) fn layout(&self) -> Option<&Layout> {
        Layout::of(&self.registry).filter(|_| self.wraps)
    }

    /// The groups that own these keys; none without a layout.
    pub(super) fn groups_of(&self, footprint: &Footprint) -> GroupSet {
        self.layout()
            .map(|layout| layout.map().touched_by(footprint))
            .unwrap_or_default()
    }

    /// The group in which the thunk can be open, since its last dry run has touched no other.
    pub(super) fn group_of_keys(&self, last: &Last) -> Option<GroupId> {
        let layout = self
            .layout()
            .filter(|_| self.registry.finds_keys(&last.thunk) && !self.opens)?;
        let mut found = self.found[1].clone();
        if !self.has_missed {
            // New jobs are placed in the group in which the transaction is open.
            found.reads.retain(|key| job::placed_by(key).is_none());
            found.writes.retain(|key| job::placed_by(key).is_none());
        }
        let groups = layout.map().touched_by(&found);
        let is_local = groups.len() <= 1 && !found.reads.iter().chain(&found.writes).any(is_copied);
        is_local.then(|| groups.iter().next().unwrap_or(layout.home_of(self.id)))
    }

    /// Replaces an id that the caller does not know yet by one whose home takes part anyway (I-34).
    /// Returns whether the id has changed.
    pub(super) fn choose_id(&mut self, last: &Last, guards: &Guards) -> bool {
        let Some(layout) = self.layout().filter(|_| self.mailbox.has_free_id()) else {
            return false;
        };
        let declared = || {
            self.registry
                .footprint(&last.thunk, &last.arguments)
                .unwrap_or_default()
        };
        let home = self
            .group
            .or_else(|| {
                layout
                    .destination(&self.registry, self.id, (&last.thunk, &last.arguments))
                    .map(|(group, _)| group)
            })
            .or_else(|| {
                let Footprint { reads, writes, .. } = declared().and(&self.found[1]);
                Some(
                    layout
                        .map()
                        .owner(writes.first().or(guards.keys().next()).or(reads.first())?),
                )
            });
        let id = home.map_or(self.id, |home| layout.id_at_home(self.id, home));
        self.mailbox.set_id(id);
        std::mem::replace(&mut self.id, id) != id
    }
}
