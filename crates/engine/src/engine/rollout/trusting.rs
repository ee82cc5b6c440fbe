//! Whom the calls of this node trust.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::engine::context::Context;
use crate::engine::messages::Effect;
use crate::engine::peer::DeployMessage;
use plimsoll_core::id::{GroupId, NodeId};
use plimsoll_core::quorum::majority;
use plimsoll_core::record::Trusted;
use plimsoll_core::thunk::build::Build;
use plimsoll_core::time::{Hlc, Monotonic, Now};

/// A member that has said that it stops is gone by then, or has started again.
const LEAVING_FOR: Duration = Duration::from_secs(2);

#[derive(Debug, Default)]
pub(crate) struct Trusting {
    /// The groups of which no majority is heard, each with this node's last promise before that.
    silent: BTreeMap<GroupId, Hlc>,
    /// When each member has last said that it stops.
    leaving: BTreeMap<NodeId, Monotonic>,
}

impl Trusting {
    /// Trusts the live members, if those with this node's build are a majority. After any failure
    /// that leaves a majority, one of these can then run the call.
    pub(super) fn review(&mut self, cx: &mut Context, now: Monotonic) {
        let Some(own) = cx.registry.build() else {
            return;
        };
        self.leaving.retain(|_, said_at| now.since(*said_at) < LEAVING_FOR);
        let is_absent = |member: &NodeId| self.leaving.contains_key(member) || !cx.health(*member, now).is_healthy();
        let absent = cx.root.all_members().into_iter().filter(is_absent);
        let trusted = Trusted {
            absent: Vec::from_iter(absent).into(),
            without_majority: self.groups_without_majority(cx, own, now),
            awaited: self.awaited_groups(cx, now),
        };
        let holds = |active| match active == own {
            true => !trusted.without_majority.is_empty(),
            false => !self.groups_without_majority(cx, active, now).is_empty(),
        };
        cx.root.note_holding(cx.active_build().is_some_and(holds));
        cx.host.trusted = trusted;
    }

    /// The groups in which no majority is live with any build. If the watermark goes on all the
    /// same, this node is only heard by a detour.
    fn awaited_groups(&mut self, cx: &Context, now: Monotonic) -> BTreeSet<GroupId> {
        let before = std::mem::take(&mut self.silent);
        let mut awaited = BTreeSet::new();
        // Only a host with groups lets calls wait for one.
        for (group, node) in cx.host.nodes() {
            let members = &node.membership().members;
            let is_known =
                |member: &&NodeId| cx.health(**member, now).is_heard() && cx.root.build_of(**member).is_some();
            if members.iter().filter(is_known).count() >= majority(members.len()) {
                continue;
            }
            let since = before.get(&group).copied();
            let since = since.unwrap_or_else(|| node.promised().max(node.watermark()));
            self.silent.insert(group, since);
            if node.watermark() <= since {
                awaited.insert(group);
            }
        }
        awaited
    }

    fn groups_without_majority(&self, cx: &Context, build: Build, now: Monotonic) -> BTreeSet<GroupId> {
        let lacking = cx.owners().filter(|(_, node)| {
            let members = &node.membership().members;
            let is_majority = |counts: &dyn Fn(NodeId) -> bool| {
                members.iter().filter(|member| counts(**member)).count() >= majority(members.len())
            };
            let stays = |node| cx.root.build_of(node) == Some(build) && !self.leaving.contains_key(&node);
            // A quarantined member stores records but keeps no results. If it is needed for the
            // majority, a held result would never be released.
            match is_majority(&|node| cx.health(node, now).is_healthy()) {
                true => !is_majority(&|node| stays(node) && cx.health(node, now).is_healthy()),
                false => !is_majority(&|node| stays(node) && cx.health(node, now).is_heard()),
            }
        });
        lacking.map(|(group, _)| group).collect()
    }

    /// Stops trusting a member, and tells it the last record that may still do so.
    pub(super) fn on_leaving<C>(&mut self, cx: &mut Context, from: NodeId, now: Now, effects: &mut Vec<Effect<C>>) {
        self.leaving.insert(from, now.monotonic);
        self.review(cx, now.monotonic);
        let last = cx
            .owners()
            .map(|(_, node)| node.last_record())
            .fold(Hlc::ZERO, Hlc::max);
        cx.send(from, DeployMessage::TrustEnded(last), now, effects);
    }
}
