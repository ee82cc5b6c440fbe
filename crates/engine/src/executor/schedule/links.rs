//! The records of a chain in a schedule: when a partner may give start values (H-1).
//!
//! A link is *blocked* by whatever it waits for, except by unblocked links with the same runner. So
//! once it is unblocked, only that runner can still change its keys.

use super::{Schedule, Stage};
use plimsoll_core::id::GroupId;
use plimsoll_core::key::Key;
use plimsoll_core::time::Timestamp;
use plimsoll_core::transaction::Footprint;

/// What a record of a chain is to one replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Link {
    /// The replica runs it, so it also waits for the writers of its keys in other groups (H-2).
    Run,
    /// This group runs it.
    RunBy(GroupId),
}

/// A link that another group runs.
#[derive(Debug)]
pub(super) struct Early {
    pub(super) runner: GroupId,
    blockers: usize,
    /// The keys that had a writer without a result when the link was added.
    unsettled: Vec<Key>,
    /// Whether it has stopped waiting while its start values were being read.
    pub(super) is_due: bool,
}

impl Early {
    pub(super) fn is_blocked(&self) -> bool {
        self.blockers > 0
    }
}

impl Schedule {
    /// The keys of a footprint that may still change. Call it before the record is added.
    pub(super) fn unsettled(&self, footprint: &Footprint) -> Vec<Key> {
        let is_unsettled = |key: &&Key| self.writers.owns(key) && self.writers.of_key(key).next().is_some();
        footprint.named().filter(is_unsettled).cloned().collect()
    }

    /// A new link that waits for the results of `writers`, and for so many others to be applied.
    pub(super) fn early<'a>(
        &self,
        (runner, unsettled): (GroupId, Vec<Key>),
        writers: impl Iterator<Item = &'a Timestamp>,
        others: usize,
    ) -> Box<Early> {
        let blocks = |writer: &&Timestamp| self.link(**writer, runner).is_none_or(Early::is_blocked);
        Box::new(Early {
            runner,
            blockers: writers.filter(blocks).count() + others,
            unsettled,
            is_due: false,
        })
    }

    fn link(&self, at: Timestamp, runner: GroupId) -> Option<&Early> {
        let early = self.slots[self.place(at)?].early.as_deref();
        early.filter(|early| early.runner == runner)
    }

    /// The link at `at` has one blocker less.
    pub(super) fn unblock(&mut self, at: Timestamp) {
        let mut freed = vec![at];
        while let Some(at) = freed.pop() {
            let place = self.place(at).expect("a record that waits is not taken in");
            let early = self.slots[place].early.as_mut().expect("it is a link");
            early.blockers -= 1;
            if !early.is_blocked() {
                let (runner, slot) = (early.runner, &self.slots[place]);
                assert!(
                    matches!(slot.stage, Stage::Planned),
                    "H-1: {at} was taken while blocked"
                );
                freed.extend(
                    slot.readers
                        .iter()
                        .filter(|reader| self.link(**reader, runner).is_some()),
                );
                self.ready.insert(at);
            }
        }
    }

    /// If the record at `at` was taken only for its start values: the keys that its runner may
    /// still change, each with a time from which on nobody else does.
    pub(crate) fn starts(&self, at: Timestamp) -> Option<Vec<(Key, Timestamp)>> {
        let slot = Some(&self.slots[self.place(at)?]).filter(|slot| slot.waits_for > 0)?;
        let since = |key: &Key| self.written(key, at).map_or(self.slots[0].at, |(writer, _)| writer);
        let keys = slot.early.as_ref()?.unsettled.iter();
        Some(keys.map(|key| (key.clone(), since(key))).collect())
    }
}
