//! Lets a rollback go on while the active build is stuck.
//!
//! A node of another build cannot serve then. But if it were unready, a rollback that waits for
//! readiness would never replace the stuck nodes, which is the only cure.

use std::collections::BTreeMap;
use std::time::Duration;

use super::following::Following;
use crate::engine::context::Context;
use crate::engine::evaluation::watchdog::Watchdog;
use crate::engine::messages::{Effect, Work};
use crate::engine::peer::DeployMessage;
use plimsoll_core::id::{GroupId, NodeId};
use plimsoll_core::time::{Monotonic, Now, Timestamp};
use plimsoll_protocol::node::Node;

const TELL_EVERY: Duration = Duration::from_millis(100);

/// A member that has not repeated its report for this long has gone on.
const REPORT_HOLDS: Duration = Duration::from_millis(600);

/// A sync of the journal that has failed is tried again after this long.
const SYNC_AGAIN: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(crate) struct Stuck {
    /// The record at which each member is stuck in a group, and when it has last said so.
    reports: BTreeMap<(GroupId, NodeId), (Timestamp, Monotonic)>,
    tell_at: Monotonic,
    /// The record at which the active build is stuck, once all its earlier results are here.
    record: Option<Timestamp>,
    /// The record for which the journal was synced last.
    synced: Option<Timestamp>,
    sync_at: Monotonic,
}

impl Stuck {
    pub(super) fn on_report(&mut self, from: NodeId, group: GroupId, record: Timestamp, now: Monotonic) {
        self.reports.insert((group, from), (record, now));
    }

    pub(crate) fn on_synced(&mut self, awaited: Timestamp) {
        self.synced = Some(awaited);
    }

    /// Whether this node waits for nothing but the stuck build, and has made its results durable.
    /// Until then the deploy could replace the last node with an answered result.
    pub(crate) fn lets_deploy_go_on(&self) -> bool {
        self.record.is_some() && self.record == self.synced
    }

    pub(super) fn poll<C>(
        &mut self,
        cx: &Context,
        following: &Following,
        watchdog: &Watchdog,
        now: Now,
        effects: &mut Vec<Effect<C>>,
    ) {
        if cx.active.is_some() && !cx.follows(cx.id()) && self.tell_at <= now.monotonic {
            self.tell_at = now.monotonic.plus(TELL_EVERY);
            let long = watchdog.long(now.monotonic).map(|(record, _)| record);
            for (group, node) in cx.owners() {
                if let Some(record) = stuck_at(node, long) {
                    cx.tell(
                        &cx.root.all_members(),
                        DeployMessage::Stuck(group, record),
                        now,
                        effects,
                    );
                }
            }
        }
        self.reports
            .retain(|_, (_, at)| now.monotonic.since(*at) < REPORT_HOLDS);
        self.record = self.record_of_all(cx, following, now.monotonic);
        if let Some(record) = self
            .record
            .filter(|_| self.record != self.synced && self.sync_at <= now.monotonic)
        {
            self.sync_at = now.monotonic.plus(SYNC_AGAIN);
            effects.push(Effect::Work(Work::SyncJournal(record)));
        }
    }

    /// The first record at which all live nodes of the active build in some group are stuck, if
    /// this node has copied all that their journals have.
    fn record_of_all(&self, cx: &Context, following: &Following, now: Monotonic) -> Option<Timestamp> {
        let (&(group, _), &(record, _)) = self.reports.iter().min_by_key(|(_, (record, _))| *record)?;
        let active = cx.active_build().filter(|_| cx.follows(cx.id()))?;
        let (_, node) = cx.owners().find(|(of, _)| *of == group)?;
        let is_stuck = |member| self.reports.get(&(group, member)).is_some_and(|(at, _)| *at == record);
        let are_all_stuck = cx.running(active, &node.membership().members, now).all(is_stuck);
        let awaits_it = following.wanted.get(&group).is_some_and(|wanted| wanted.at == record);
        // Helpers may have run later records, and answered them.
        let has_all_results = following.wanted.iter().all(|(group, wanted)| {
            let mut evaluators = cx.running(active, &cx.node_of(*group).membership().members, now);
            evaluators.all(|member| following.exposure_of(member, wanted.since).is_some())
        });
        (are_all_stuck && (awaits_it || !node.is_member()) && has_all_results).then_some(record)
    }
}

/// The record of a group that has crashed this node, or that it has been evaluating for long.
fn stuck_at(node: &Node, long: Option<Timestamp>) -> Option<Timestamp> {
    let stop = node
        .stands_before()
        .filter(|stop| stop.is_registered)
        .map(|stop| stop.at);
    stop.or(long.filter(|record| node.transaction_at(*record).is_some()))
}
