//! Groups that evaluate the same records compare their results (I-33).
//!
//! The digest of a group covers only its own keys. If a thunk is edited on all nodes of one group,
//! each group agrees with itself while one commits a transfer that the other aborts. So members
//! send the fronts a sum over their results for each partner and interval, and each front compares
//! the majorities. This detects the damage, and does not undo it.

use std::collections::BTreeMap;

use super::super::message::HostMessage;
use super::super::{LogEntry, Refusal};
use super::Step;
use super::tasks::Task;
use plimsoll_core::groups::{GroupBug, GroupSet, Mismatch, PairSum};
use plimsoll_core::id::{GroupId, NodeId};
use plimsoll_core::limits::DIGEST_INTERVAL;
use plimsoll_core::maps::IntoMap;
use plimsoll_core::quorum::majority;
use plimsoll_core::time::{Hlc, Monotonic};

/// For how many intervals a front waits for the sums of the slower group.
const INTERVALS_KEPT: u32 = 64;

/// The sums of one replica, for the intervals that it has not finished.
#[derive(Clone, Debug, Default)]
pub(super) struct Sums {
    /// The replica has not evaluated the records up to here in this run.
    began: Hlc,
    open: BTreeMap<(Hlc, GroupId), u64>,
}

impl Sums {
    /// The sums of a replica that goes on from a state with this bound.
    pub(super) fn above(began: Hlc) -> Self {
        Self {
            began,
            ..Self::default()
        }
    }

    pub(super) fn add(&mut self, sums: Vec<PairSum>) {
        for sum in sums
            .into_iter()
            .filter(|sum| sum.boundary.minus(DIGEST_INTERVAL) >= self.began)
        {
            let value = self.open.entry((sum.boundary, sum.partner)).or_default();
            *value = value.wrapping_add(sum.value);
        }
    }

    fn take_finished(&mut self, evaluated: Hlc) -> Vec<PairSum> {
        let finished = self.open.extract_if(.., |(boundary, _), _| *boundary <= evaluated);
        finished
            .map(|((boundary, partner), value)| PairSum {
                boundary,
                partner,
                value,
            })
            .collect()
    }
}

/// What a host knows of the results of all groups.
#[derive(Clone, Debug, Default)]
pub(super) struct Pairs {
    /// The sum of each member, by boundary, group and partner.
    reported: BTreeMap<(Hlc, GroupId, GroupId), BTreeMap<NodeId, u64>>,
    mismatches: BTreeMap<[GroupId; 2], Mismatch>,
    /// When to tell the peers of them again.
    tell_at: Monotonic,
}

impl Pairs {
    /// Goes on from what was logged, in order.
    pub(super) fn recover(logged: &[Mismatch]) -> Self {
        let mismatches = logged.iter().map(|mismatch| (mismatch.groups, *mismatch)).into_map();
        Self {
            mismatches,
            ..Self::default()
        }
    }

    pub(super) fn restate(&self) -> impl Iterator<Item = LogEntry> {
        self.mismatches.values().copied().map(LogEntry::Mismatch)
    }

    /// The pairs over which transactions are refused.
    pub(super) fn differing(&self) -> impl Iterator<Item = [GroupId; 2]> {
        self.mismatches
            .values()
            .filter(|mismatch| mismatch.is_open())
            .map(|mismatch| mismatch.groups)
    }

    /// Checks that no two of the groups that would run a thunk differ.
    pub(super) fn check(&self, evaluators: GroupSet) -> Result<(), Refusal> {
        match self
            .differing()
            .find(|pair| pair.iter().all(|group| evaluators.contains(*group)))
        {
            Some([one, other]) => Err(Refusal::GroupsDiffer(one.number(), other.number())),
            None => Ok(()),
        }
    }
}

impl Step<'_> {
    /// Sends the sums of finished intervals, and now and then the mismatches.
    pub(super) fn look_at_pairs(&mut self) {
        let (host, now) = (&mut *self.host, self.now.monotonic);
        for group in host.groups.values_mut() {
            let sums = group.sums.take_finished(group.node.evaluated());
            for front in host
                .layout
                .fronts()
                .iter()
                .filter(|_| !sums.is_empty() && group.node.is_member())
            {
                host.frames.add(
                    *front,
                    HostMessage::Sums(group.id, sums.clone()),
                    size_of_val(&sums[..]),
                );
            }
        }
        if !host.pairs.mismatches.is_empty() && host.pairs.tell_at <= now && self.root.is_member() {
            host.pairs.tell_at = now.plus(DIGEST_INTERVAL);
            let all = Vec::from_iter(host.pairs.mismatches.values().copied());
            for node in host.layout.nodes() {
                host.frames
                    .add(node, HostMessage::Mismatches(all.clone()), size_of_val(&all[..]));
            }
        }
    }

    /// Takes the sum of a member of `group`, and compares the majorities.
    pub(super) fn on_sum(&mut self, (member, group): (NodeId, GroupId), sum: PairSum) {
        let (boundary, partner, value) = (sum.boundary, sum.partner, sum.value);
        let (reported, layout) = (&mut self.host.pairs.reported, &self.host.layout);
        let oldest = boundary.minus(DIGEST_INTERVAL * INTERVALS_KEPT);
        while let Some(old) = reported.first_entry().filter(|first| first.key().0 < oldest) {
            old.remove();
        }
        reported
            .entry((boundary, group, partner))
            .or_default()
            .insert(member, value);
        let of_majority = |group, partner| {
            let sums = reported.get(&(boundary, group, partner))?;
            let is_common = |sum: &u64| {
                sums.values().filter(|other| *other == sum).count() >= majority(layout.members(group).len())
            };
            sums.values().copied().find(is_common)
        };
        if let (Some(one), Some(other)) = (of_majority(group, partner), of_majority(partner, group))
            && one != other
            && !layout.is_planted(GroupBug::NoPairDigest)
        {
            self.on_mismatch(Mismatch {
                groups: [group.min(partner), group.max(partner)],
                found: boundary,
                accepted: Hlc::ZERO,
            });
        }
    }

    /// Accepts all differences between two groups up to now.
    pub(super) fn resume(&mut self, groups: [GroupId; 2]) {
        if let Some(known) = self
            .host
            .pairs
            .mismatches
            .get(&groups)
            .copied()
            .filter(Mismatch::is_open)
        {
            let accepted = known.found.max(Hlc::from_unix_millis(self.now.wall.unix_millis()));
            self.on_mismatch(Mismatch { accepted, ..known });
        }
    }

    pub(super) fn on_mismatch(&mut self, heard: Mismatch) {
        let (pairs, node, [one, other]) = (&mut self.host.pairs, self.root.id(), heard.groups);
        let known = pairs.mismatches.get(&heard.groups).copied();
        let joined = known.map_or(heard, |known| known.join(heard));
        if pairs.mismatches.insert(heard.groups, joined) == Some(joined) {
            return;
        }
        pairs.tell_at = self.now.monotonic;
        self.root.write(LogEntry::Mismatch(joined));
        if !joined.is_open() || known.is_some_and(|known| known.found == joined.found) {
            return;
        }
        tracing::error!(%node, "{}", Refusal::GroupsDiffer(one.number(), other.number()));
        for (group, partner) in [(one, other), (other, one)] {
            if self.host.layout.members(group).contains(&node) {
                self.out.tasks.push((
                    group,
                    Task::Dump {
                        partner,
                        boundary: joined.found,
                    },
                ));
            }
        }
    }
}
