//! I-20 to I-22: what a front may issue, and what the root group makes of it.

use std::sync::Arc;

use super::super::Invariant;
use super::{Look, RecordSeen};
use plimsoll_core::groups::{Forget, Layout, Route};
use plimsoll_core::id::{Epoch, GroupId, NodeId};
use plimsoll_core::time::{Hlc, Timestamp};
use plimsoll_core::transaction::Record;
use plimsoll_protocol::node::Node;
use plimsoll_protocol::{Batch, Effect, LogEntry};

impl Look<'_> {
    /// Invariant I-20: a new record lies above the promises of its host in all groups.
    pub(super) fn on_issued(&mut self, group: GroupId, effects: &[Effect]) {
        let entries = effects.iter().flat_map(|effect| match effect {
            Effect::Persist { entries, .. } => &entries[..],
            _ => &[],
        });
        for entry in entries {
            let LogEntry::Records {
                epoch,
                coordinator,
                records,
            } = entry
            else {
                continue;
            };
            // After a restart a node fetches its old records like those of others.
            let watcher = self.watcher(group);
            let is_resumed = |at: usize| watcher.seen(self.node).parts[at].is_resumed;
            if *coordinator != self.node || watcher.epoch_place(*epoch).is_none_or(is_resumed) {
                continue;
            }
            let promised = self.host().promised;
            for record in records {
                self.require(record.hlc > promised, Invariant::OneClock, || {
                    format!("issues {} in {group}, and had promised {promised}", record.hlc)
                });
                if let Some(forget) = Forget::of(&record.transaction) {
                    self.on_forget(forget);
                }
            }
        }
    }

    /// Notes promises that are durable at this member of the root group.
    pub(super) fn on_logged(&mut self, epoch: Epoch, positions: &[(NodeId, Hlc)]) {
        for (front, position) in positions {
            let logged = self.host().logged.entry((epoch, *front)).or_default();
            *logged = (*position).max(*logged);
        }
    }

    /// Invariant I-21: a member acknowledges only durable promises, and no cut lies below a
    /// watermark of its epoch.
    pub(super) fn on_root_step(&mut self, node: &Node) {
        let epoch = node.membership().epoch;
        for (front, position) in node.row_of(self.node).iter().flat_map(|row| &row.positions) {
            let logged = self
                .host()
                .logged
                .get(&(epoch, *front))
                .copied()
                .unwrap_or(node.epoch_start());
            self.require(*position <= logged, Invariant::RootCut, || {
                format!("acknowledges the promise {position} of {front} in {epoch}, and its disk holds {logged}")
            });
        }
        let recent = self.root.seen(self.node).run.epoch.saturating_sub(1);
        for seen in &self.root.epochs[recent..] {
            let mut cuts = seen.decided.iter().flat_map(|decree| &decree.cut);
            if let Some((front, cut)) = cuts.find(|(_, cut)| seen.start.max(*cut) < seen.watermark) {
                self.root.found.add(Invariant::RootCut, self.node, || {
                    format!(
                        "the cut {cut} of {front} lies below the root watermark {}",
                        seen.watermark
                    )
                });
            }
        }
    }

    /// Whether the front of `at` had the right to issue it, by the decrees so far.
    pub(super) fn is_in_tenure(&self, at: Timestamp) -> bool {
        let epoch = self.root.epochs.iter().rfind(|epoch| epoch.start < at.hlc);
        epoch.is_some_and(|epoch| {
            epoch.membership.is_coordinator(at.node)
                && epoch
                    .decided
                    .as_ref()
                    .is_none_or(|decree| at.hlc <= decree.cut_of(at.node))
        })
    }

    fn breaks_late_rules(&self, layout: &Arc<Layout>, time: Hlc, record: &Record) -> bool {
        let epoch = self.root.epochs.iter().rfind(|epoch| epoch.start < time);
        let seating = epoch.and_then(|epoch| epoch.membership.placement.seating());
        layout.voids(time, seating.map(|seating| &**seating), &record.transaction)
    }

    /// Invariant I-22: a batch ends at or below the root watermark, and names exactly the records
    /// outside their tenures, or against late rules, as void. Invariant I-28: its records belong to
    /// the group.
    pub(super) fn on_handed(&mut self, group: GroupId, batch: &Batch, void: &[Timestamp]) {
        let limit = self.root.bound();
        self.require(batch.upto <= limit, Invariant::Tenure, || {
            format!(
                "evaluates {group} up to {}, above the root watermark {limit}",
                batch.upto
            )
        });
        if batch.records.is_empty() {
            return;
        }
        let layout = self.layout();
        let changed = layout.next_change_above(Hlc::ZERO);
        for (at, record) in &batch.records {
            let is_void = void.contains(at);
            let breaks_late_rules = self.breaks_late_rules(&layout, at.hlc, record);
            let counts = self.is_in_tenure(*at) && !breaks_late_rules;
            self.require(is_void != counts, Invariant::Tenure, || {
                let taken = if is_void { "void" } else { "valid" };
                format!("takes {at} in {group} to be {taken}, against the decrees of the root group")
            });
            if Forget::of(&record.transaction).is_none() {
                let route = Route::of(&record.transaction, layout.at(at.hlc).map());
                let new = || RecordSeen {
                    route,
                    breaks_late_rules,
                    verdict: None,
                    given: Vec::new(),
                    inputs: Vec::new(),
                };
                self.groups.records.entry(*at).or_insert_with(new);
                // A front that has lost its tenure may have missed a change of the map.
                let is_of_old_map = breaks_late_rules || is_void && changed.is_some_and(|changed| changed < at.hlc);
                self.require(
                    is_of_old_map || route.participants.contains(group),
                    Invariant::Owner,
                    || format!("evaluates {at} in {group}, which has no part in {route:?}"),
                );
            }
        }
    }
}
