//! Which replicas a host has, as the decrees of all groups change the layout.
//!
//! The seating in the root group's decrees says which members each group should have, and a group's
//! own decrees say which it has. A node has a replica while either names it, and until a
//! replacement is complete (I-39). See `docs/internals/groups.md#moving-a-replica`.

use std::sync::Arc;

use super::super::node::{Node, Plan};
use super::super::{LogEntry, Placement, SyncMark};
use super::group::Holding;
use super::tasks::{Seen, Task};
use super::{Host, Step, first_membership, tick_of};
use plimsoll_core::groups::GroupBug;
use plimsoll_core::id::GroupId;
use plimsoll_core::time::{Hlc, Monotonic};

impl Host {
    /// Takes over what the decrees and the rows of the groups say of their members.
    pub(super) fn follow_layout(&mut self, root: &mut Node, now: Monotonic) {
        let Some(seating) = root.membership().placement.seating().cloned() else {
            return;
        };
        let mut has_changed = self.followed.replace(root.membership().epoch) != Some(root.membership().epoch);
        if seating.late().placed.len() > self.mapped.late_rules().len() {
            self.follow_rules(root, now);
        }
        for group in self.groups.values_mut() {
            has_changed |= group.follow_members(self.first.members(group.id));
        }
        if !has_changed {
            return;
        }
        let members = |id| {
            &self
                .groups
                .get(&id)
                .map_or(&*root, |group| &group.node)
                .membership()
                .members[..]
        };
        let leavers = self.groups.values().filter_map(|group| group.leaver());
        let layout = Arc::new(self.mapped.changed(&seating, members, leavers));
        let tick = tick_of(&self.profile, &layout);
        root.set_peers(layout.nodes());
        root.set_tick(tick);
        for group in self.groups.values_mut() {
            let replaced = |joins| Some((joins, layout.in_zone_of(joins, group.id)?));
            let plan = Plan {
                epoch: group.node.membership().epoch,
                fronts: Placement::Nodes(layout.fronts().to_vec()),
                replacements: layout.learners(group.id).filter_map(replaced).collect(),
                leaver: group.leaver(),
                keeps: !layout.is_planted(GroupBug::LearnerForgotten),
            };
            group.node.pursue(plan);
            group.node.set_peers(layout.nodes());
            group.node.set_tick(tick);
        }
        self.layout = layout;
    }

    /// The entries that say which replicas differ from those of the first layout.
    pub(super) fn restate_replicas(&self, root: &Node) -> impl Iterator<Item = LogEntry> {
        self.groups.values().filter_map(|group| {
            let is_first = self.first.members(group.id).contains(&root.id());
            (group.holds() != is_first).then(|| LogEntry::Of(group.id, Box::new(LogEntry::Holds(!is_first))))
        })
    }
}

impl Step<'_> {
    /// Begins the replicas that this node should have, and gives up those that no group needs.
    pub(super) fn tend_replicas(&mut self) {
        let (layout, own) = (Arc::clone(&self.host.layout), self.root.id());
        let Some(seating) = layout.seating() else { return };
        for id in layout.map().all().iter() {
            let group = &self.host.groups[&id];
            let is_named = seating.wanted(id).contains(&own) || group.node.is_member() || group.node.is_called();
            match group.holding {
                Holding::No if is_named => self.begin_anew(id, true),
                Holding::Yes if !is_named && (group.is_complete() || layout.is_planted(GroupBug::EarlyDelete)) => {
                    self.begin_anew(id, false);
                }
                _ => {}
            }
        }
    }

    fn begin_anew(&mut self, id: GroupId, stores: bool) {
        let (node, now, first) = (
            self.root.id(),
            self.now.monotonic,
            first_membership(&self.host.first, id),
        );
        let mark = self.root.write(LogEntry::Of(id, Box::new(LogEntry::Holds(stores))));
        let holding = if stores {
            tracing::info!(%node, group = id.number(), "copying a group to this node");
            // Otherwise a snapshot that a crash interrupts would pass for the front of the log.
            let whole = LogEntry::Covered { bound: Hlc::ZERO };
            self.root.write(LogEntry::Of(id, Box::new(whole)));
            self.out.tasks.push((id, Task::Create));
            Holding::Yes
        } else {
            tracing::info!(%node, group = id.number(), "deleting the replica of a group that has moved away");
            Holding::Leaving(mark)
        };
        self.host.reading.on_gone(id);
        let group = self.host.group_mut(id);
        group
            .node
            .begin_anew(first, stores, self.root.process.clock.ceiling(), now);
        group.on_begun_anew(holding);
        (self.observe)(Seen::Anew(id, &group.node));
        self.with(id, |state, process, _| state.on_time_known(process, now));
    }

    /// Has the replicas deleted whose end is in the log now. A restart would otherwise take their
    /// missing files for damage.
    pub(super) fn delete_replicas(&mut self, durable: SyncMark) {
        for group in self.host.groups.values_mut() {
            if matches!(group.holding, Holding::Leaving(mark) if mark <= durable) {
                group.holding = Holding::Deleting;
                self.out.tasks.push((group.id, Task::Delete));
            }
        }
    }
}
