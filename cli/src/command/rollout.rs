//! The order in which a deploy restarts the nodes, and the states in which it must not go on.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use plimsoll::Plimsoll;
use plimsoll::id::NodeId;
use plimsoll::internal::BuildStatus;
use plimsoll::query::{Query, ReadMode};
use plimsoll::runtime::ReplicaStatus;
use plimsoll_core::thunk::build::Active;

type Builds = BTreeMap<NodeId, BuildStatus>;

/// The nodes that run another build than the active one. One that has just started may not know
/// which that is, so most nodes decide.
fn followers(builds: &Builds) -> BTreeSet<NodeId> {
    let named = || builds.values().filter_map(|build| build.active.as_ref());
    let active = named().max_by_key(|one| named().filter(|other| other == one).count());
    let follows = |node: &NodeId| active.is_some_and(|active| builds[node].own != *active);
    builds.keys().copied().filter(follows).collect()
}

/// The zones with their members, in the order of their restarts; none without groups. A zone in
/// which a deploy has begun comes first.
pub(super) async fn order(database: &Plimsoll, cluster: &ReplicaStatus) -> Vec<(u32, Vec<NodeId>)> {
    let Some(seating) = cluster.placement.seating() else {
        return Vec::new();
    };
    let followers = followers(&database.builds_of(cluster.members.iter().copied()).await);
    let members = |zone| {
        cluster
            .members
            .iter()
            .copied()
            .filter(move |node| seating.zone_of(*node) == Some(zone))
    };
    let mut zones = Vec::from_iter((1..=seating.zone_count()).map(|zone| (zone, Vec::from_iter(members(zone)))));
    zones.sort_by_key(|(_, nodes)| !nodes.iter().any(|node| followers.contains(node)));
    zones
}

/// What is wrong with the builds of the members, each with its remedy.
pub(super) async fn faults(database: &Plimsoll, cluster: &ReplicaStatus, builds: &Builds) -> Vec<String> {
    // A member that is cut off hears no evaluator, so this goes by the one that hears the most.
    let members = cluster.members.iter().filter_map(|member| builds.get(member));
    let best = members
        .filter(|build| build.active.is_some())
        .max_by_key(|build| build.evaluators);
    let no_evaluator = best
        .filter(|build| build.evaluators == 0)
        .and_then(|build| build.warning.clone());
    no_evaluator
        .into_iter()
        .chain(out_of_order(database, cluster, builds).await)
        .collect()
}

/// A build serves only with a member in every group. So if one group gets ahead of another, it may
/// lose its last member of the active build before the next build can take over.
async fn out_of_order(database: &Plimsoll, cluster: &ReplicaStatus, builds: &Builds) -> Option<String> {
    let (seating, followers) = (cluster.placement.seating()?, followers(builds));
    let groups = || {
        cluster
            .groups
            .iter()
            .filter(|group| !seating.wanted(group.group).is_empty())
    };
    let is_unchanged = |node: &NodeId| builds.contains_key(node) && !followers.contains(node);
    let behind = groups().find(|group| group.members.iter().all(is_unchanged))?;
    let ahead_by = |changed: &BTreeSet<NodeId>| {
        groups().find_map(|group| {
            let mut changed = group.members.iter().filter(|node| changed.contains(node));
            Some((group.group.number(), *changed.next()?, *changed.next()?))
        })
    };
    ahead_by(&followers)?;
    let (ahead, first, second) = ahead_by(&restarted_since_switch(database, followers).await)?;
    let next = behind
        .members
        .iter()
        .min_by_key(|node| seating.zone_of(**node) != seating.zone_of(first))?;
    Some(format!(
        "the deploy is out of order: {first} and {second} of group {ahead} have left the active build before any \
         member of group {}, so further restarts there can stop all calls; give {next} the new build next, and go on zone \
         by zone",
        behind.group.number()
    ))
}

/// Leaves out the followers that the last switch has left behind: a deploy may end in any order.
async fn restarted_since_switch(database: &Plimsoll, followers: BTreeSet<NodeId>) -> BTreeSet<NodeId> {
    let uptimes = database.uptimes_of(followers.into_iter().collect()).await;
    let read = database.read(ReadMode::Strict, Query::keys([Active::key()])).await;
    let age = read.ok().and_then(|rows| {
        let switched = rows.answer.keys.first()?.as_ref()?.timestamp.hlc;
        Some(Duration::from_millis(
            database.next_id().unix_millis().saturating_sub(switched.unix_millis()),
        ))
    });
    let restarted = uptimes
        .into_iter()
        .filter(|(_, uptime)| age.is_none_or(|age| *uptime < age));
    restarted.map(|(node, _)| node).collect()
}
