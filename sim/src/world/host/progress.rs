//! What the checks of progress and the operator want to know of a machine.

use plimsoll::id::GroupId;
use plimsoll::key::Key;
use plimsoll::time::Timestamp;
use plimsoll_core::groups::Route;
use plimsoll_core::thunk::build::Build;
use plimsoll_engine::engine::Engine;
use plimsoll_protocol::node::Standing;

use super::Host;
use crate::port::RequestBody;

/// Whether a deploy may go on.
pub(in crate::world) fn is_ready(standing: &Standing) -> bool {
    matches!(standing, Standing::Serving | Standing::Learning)
}

impl Host {
    pub(in crate::world) fn is_ready(&self, time_us: u64) -> bool {
        self.inspect(time_us).is_some_and(|(standing, _)| is_ready(&standing))
    }

    /// Whether its node is up, and takes its own build for the active one.
    pub(in crate::world) fn has_active_build(&self, time_us: u64) -> bool {
        let rollout = self.inspect(time_us).map(|(_, rollout)| rollout);
        rollout.is_some_and(|rollout| rollout.active.is_some_and(|active| Some(active.build) == rollout.own))
    }

    /// The build with which its node starts next.
    pub(in crate::world) fn installed_build(&self) -> Option<Build> {
        self.storage.registry().build()
    }

    pub(in crate::world) fn lead_us(&self) -> u64 {
        let lead = self.engine().next().map(|engine| engine.node().standing_lead());
        lead.unwrap_or_default().as_micros() as u64
    }

    pub(in crate::world) fn has_ended_itself(&self) -> bool {
        self.has_ended_itself
    }

    /// Whether its node may have run a record of which its journal has no result.
    pub(in crate::world) fn is_in_doubt(&self, record: Timestamp) -> bool {
        let running = self.running.as_ref();
        running.is_some_and(|running| running.stores.worker.is_in_doubt(record))
    }

    /// The groups that a submission involves. There are none if this node does not know its thunk.
    pub(in crate::world) fn groups_of(&self, body: &RequestBody) -> Vec<GroupId> {
        match self.storage.layout() {
            Some(_) => Vec::from_iter(self.route_of(body).iter().flat_map(|route| route.participants.iter())),
            None => vec![GroupId::ROOT],
        }
    }

    /// The keys of users that may be written by the records which its worker has yet to apply.
    pub(in crate::world) fn keys_being_written(&self) -> Vec<Key> {
        let nodes = self.engine().flat_map(Engine::nodes);
        let records = nodes.flat_map(|(_, node)| node.handed_out());
        let keys = records.flat_map(|(_, record)| &record.footprint.writes);
        keys.filter(|key| !key.is_system()).cloned().collect()
    }

    /// The groups of the transactions that its replicas of these groups have begun and not applied.
    pub(in crate::world) fn partners_of(&self, groups: &[GroupId]) -> impl Iterator<Item = GroupId> {
        let nodes = self.engine().flat_map(Engine::nodes);
        let nodes = nodes.filter(|(group, _)| *group != GroupId::ROOT && groups.contains(group));
        let records = nodes.flat_map(|(_, node)| node.handed_out());
        let routes = records.filter_map(|(at, record)| {
            Some(Route::of(
                record,
                self.engine().next()?.host()?.layout().at(at.hlc).map(),
            ))
        });
        routes.flat_map(|route| route.participants.iter())
    }
}
