//! I-24, I-25 and I-28 to I-30: what a group gives to other groups and to reads.

use xxhash_rust::xxh3::xxh3_64;

use super::super::Invariant;
use super::Look;
use plimsoll_core::codec;
use plimsoll_core::groups::{Contribution, Forget, Given, Note, Values};
use plimsoll_core::id::GroupId;
use plimsoll_core::query::Query;
use plimsoll_core::time::{Hlc, Timestamp};

impl Look<'_> {
    /// Invariant I-24: a record is called present if it is final, and absent if it never will be.
    pub(super) fn on_given(&mut self, group: GroupId, at: Timestamp, given: &Given) {
        let watcher = self.watcher(group);
        let (is_final, bound) = (watcher.order.has(at), watcher.bound());
        match given {
            Given::Present(contribution) => {
                self.require(is_final, Invariant::Present, || {
                    format!("calls {at} present in {group}, where it is not final")
                });
                self.on_contribution(group, at, contribution);
            }
            Given::Absent => self.require(at.hlc <= bound && !is_final, Invariant::Present, || {
                format!("calls {at} absent from {group}, which has it or may yet get it: its bound is {bound}")
            }),
            Given::Forgotten => {}
        }
    }

    /// Invariant I-25: all replicas give the same, and only what lies below the record.
    fn on_contribution(&mut self, group: GroupId, at: Timestamp, contribution: &Contribution) {
        if let Contribution::Values(values) = contribution {
            self.on_values(group, at, values, Invariant::Below);
        }
        match contribution.note() {
            // They depend on how far the replica has come.
            Some(Note::Starts(_)) => return,
            Some(Note::Ran(ran)) => ran.inputs.iter().for_each(|input| self.on_input_of(at, *input)),
            None if matches!(contribution, Contribution::Values(_)) => {
                self.on_input_of(at, (group, contribution.hash_where(|_| true)))
            }
            _ => {}
        }
        let Some(seen) = self.groups.records.get_mut(&at) else {
            return;
        };
        let mut bytes = Vec::new();
        codec::encode_plain(contribution, &mut bytes);
        let print = xxh3_64(&bytes);
        let word = (group, contribution.note().map_or(0, |note| note.number()));
        match seen.given.iter().copied().find(|(known, _)| *known == word) {
            None => seen.given.push((word, print)),
            Some((_, known)) => self.require(known == print, Invariant::Below, || {
                format!("gives another contribution to {at} than another replica of {group}")
            }),
        }
    }

    /// Invariant I-25: a runner uses just what its partner gives, even if it has only start values.
    fn on_input_of(&mut self, at: Timestamp, (partner, hash): (GroupId, u64)) {
        let Some(seen) = self.groups.records.get_mut(&at) else {
            return;
        };
        match seen.inputs.iter().copied().find(|(known, _)| *known == partner) {
            None => seen.inputs.push((partner, hash)),
            Some((_, known)) => self.require(known == hash, Invariant::Below, || {
                format!("finds that {at} has run on other values than {partner} has")
            }),
        }
    }

    /// Checks that the values lie below `at`. Invariant I-28: the group owns their keys.
    fn on_values(&mut self, group: GroupId, at: Timestamp, values: &Values, below: Invariant) {
        let layout = self.layout();
        for (key, version) in values.entries() {
            self.require(version.timestamp < at, below, || {
                format!(
                    "gives the version {} of {key} in {group} as that at {}",
                    version.timestamp, at.hlc
                )
            });
            let owner = layout.at(at.hlc).map().owner(key);
            self.require(owner == group, Invariant::Owner, || {
                format!("has {key} of {owner} in {group}")
            });
        }
    }

    /// Invariant I-29: a majority of every group has flushed past what is deleted.
    pub(super) fn on_forget(&mut self, Forget(upto): Forget) {
        for group in self.groups.layout.map().all().iter() {
            let has_flushed = self.watcher(group).has_majority_flushed(0, upto);
            self.require(has_flushed, Invariant::Inputs, || {
                format!("has contributions up to {upto} deleted, and no majority of {group} has flushed so far")
            });
        }
    }

    /// Invariant I-30: a group gives a front its values at a snapshot up to which it is final.
    pub(super) fn on_found(&mut self, group: GroupId, at: Hlc, values: &Values) {
        let bound = self.watcher(group).bound();
        self.require(at <= bound, Invariant::OneSnapshot, || {
            format!("reads {group} at {at}, above its bound {bound}")
        });
        self.on_values(group, Timestamp::last_at(at), values, Invariant::OneSnapshot);
    }

    /// Invariant I-30: a front reads its own replicas at a snapshot that each has evaluated.
    pub(super) fn on_read_here(&mut self, at: Hlc, query: &Query) {
        for group in self.layout().at(at).map().read_by(query).iter() {
            let evaluated = self.watcher(group).seen(self.node).run.evaluated;
            self.require(at <= evaluated, Invariant::OneSnapshot, || {
                format!("reads {group} at {at}, and has evaluated it to {evaluated}")
            });
        }
    }
}
