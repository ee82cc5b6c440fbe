//! How a transaction with stages keeps to as few groups as it can.

use super::{Course, Last};
use plimsoll_core::groups::{GroupSet, Layout};
use plimsoll_core::thunk::Guards;
use plimsoll_core::transaction::Footprint;

impl Course {
    /// The groups that own these keys; none without a layout.
    pub(super) fn groups_of(&self, footprint: &Footprint) -> GroupSet {
        Layout::of(&self.registry)
            .map(|layout| layout.map().touched_by(footprint))
            .unwrap_or_default()
    }

    /// Replaces an id that the caller does not know yet by one whose home takes part anyway (I-34).
    pub(super) fn choose_id(&mut self, last: &Last, guards: &Guards) {
        let Some(layout) = Layout::of(&self.registry).filter(|_| self.mailbox.has_free_id()) else {
            return;
        };
        let owner_of_first_key = || {
            let declared = self.registry.footprint(&last.thunk, &last.arguments);
            let Footprint { reads, writes, .. } = declared.unwrap_or_default();
            let key = writes.first().or(guards.keys().next()).or(reads.first())?;
            Some(layout.map().owner(key))
        };
        let destination = layout.destination(&self.registry, self.id, (&last.thunk, &last.arguments));
        if let Some(home) = destination.map(|(group, _)| group).or_else(owner_of_first_key) {
            self.id = layout.id_at_home(self.id, home);
        }
        self.mailbox.set_id(self.id);
    }
}
