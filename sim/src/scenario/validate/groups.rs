//! Checks a scenario with groups, and makes its layout. Its tests are in `tests/groups.rs`.

use plimsoll::id::NodeId;
use plimsoll_core::groups::{GroupMap, GroupsError, Layout, Rule};
use plimsoll_workload::open::ranges_of_queue;
use plimsoll_workload::{WorkloadKind, ranges_of};

use super::{Places, Problems};
use crate::scenario::{GroupsConfig, Place, Planted, Scenario};
use crate::topology::Topology;

/// The layout of a scenario. Returns `None` without groups, or after it has added a problem.
pub(super) fn lay_out(scenario: &Scenario, topology: &Topology, problems: &mut Problems) -> Option<Layout> {
    let count = scenario.world.groups.as_ref().map_or(0, |groups| groups.count);
    let left_out = scenario
        .expect
        .throughput
        .iter()
        .flat_map(|expected| &expected.without_groups);
    for group in left_out.filter(|group| !(1..=count).contains(*group)) {
        problems.add("expect.throughput.without_groups", format!("there is no group {group}"));
    }
    let Some(groups) = &scenario.world.groups else {
        if scenario.faults.group_bug().is_some() {
            problems.add(
                "faults.bug",
                "this bug is in the rules between groups: set world.groups.count",
            );
        }
        return None;
    };
    let before = problems.0.len();
    check_supported(scenario, problems);
    check_spans(scenario, groups, problems);
    check_members(scenario, groups, problems);
    if problems.0.len() > before {
        return None;
    }
    let mut layout = layout_of(scenario, groups, topology)
        .map_err(|error| problems.add("world.groups", error.to_string()))
        .ok()?;
    if !scenario.spares().is_empty() || !scenario.faults.change.is_empty() {
        match layout.in_zones() {
            Some(zoned) => layout = zoned,
            None => problems.add(
                "world.groups",
                "members can change only with zones: make all nodes fronts, and give each the same position in the \
                 lists of all its groups",
            ),
        }
    }
    let nodes = scenario.first_members().into_iter().map(NodeId::new);
    for idle in nodes.filter(|node| layout.held_by(*node).is_empty() && !layout.fronts().contains(node)) {
        problems.add(
            "world.groups",
            format!("{idle} is not a front and holds no group: give it one, or leave it out"),
        );
    }
    if let Some(bug) = scenario.faults.group_bug() {
        layout.plant(bug);
    }
    Some(layout)
}

/// How many queues one entry of `place` covers. Each needs rules of its own.
const QUEUES_PLACED: usize = 1_000;

fn layout_of(scenario: &Scenario, groups: &GroupsConfig, topology: &Topology) -> Result<Layout, GroupsError> {
    let has_queues = matches!(scenario.workload.kind, WorkloadKind::Queue | WorkloadKind::Mixed);
    let placed = groups.place.iter().flat_map(|keys| {
        let queues = (keys.from..keys.until).take(QUEUES_PLACED).flat_map(ranges_of_queue);
        let ranges = ranges_of(keys.from..keys.until)
            .into_iter()
            .chain(queues.filter(|_| has_queues));
        ranges.map(|range| Rule::in_group(range, keys.group))
    });
    let map = GroupMap::new(groups.count, placed.chain(groups.rules.iter().cloned()))?;
    let all = scenario.first_members();
    let fronts = if groups.fronts.is_empty() { &all } else { &groups.fronts };
    let is_dealt = |number: &u32| all.contains(number) && (fronts.len() == all.len() || !fronts.contains(number));
    let of_region = |region| {
        topology
            .nodes_in(region)
            .map(|node| node as u32 + 1)
            .filter(is_dealt)
            .collect::<Vec<_>>()
    };
    let regions = (0..topology.regions().len())
        .map(of_region)
        .filter(|nodes| !nodes.is_empty());
    let mut decks: Vec<_> = regions.map(|nodes| nodes.into_iter().cycle()).collect();
    let mut turns = (0..decks.len()).cycle();
    Layout::new(map, |group| {
        let numbers = match ((group.number() as usize).checked_sub(1), groups.replicas) {
            (None, _) => fronts.clone(),
            (Some(_), Some(replicas)) => turns
                .by_ref()
                .take(replicas)
                .filter_map(|deck| decks[deck].next())
                .collect(),
            (Some(place), None) => groups.members.get(place).unwrap_or(&all).clone(),
        };
        numbers.into_iter().map(NodeId::new).collect()
    })
}

fn check_members(scenario: &Scenario, groups: &GroupsConfig, problems: &mut Problems) {
    let places = Places::new(&scenario.world);
    for (key, nodes) in [("fronts", &groups.fronts), ("members", &groups.members.concat())] {
        for node in nodes {
            places.check(format!("world.groups.{key}"), &Place::Node(*node), problems);
        }
    }
    let (lists, count) = (groups.members.len(), groups.count as usize);
    if lists > 0 && lists != count {
        problems.add(
            "world.groups.members",
            format!("{lists} lists for {count} groups: give one for each"),
        );
    }
    if let Some(replicas) = groups.replicas {
        problems.number("world.groups.replicas", replicas as f64, 1.0, places.nodes as f64);
        if lists > 0 {
            problems.add(
                "world.groups.replicas",
                "the members are listed as well: keep one of the two",
            );
        }
    }
}

fn check_spans(scenario: &Scenario, groups: &GroupsConfig, problems: &mut Problems) {
    const KEY: &str = "world.groups.spans";
    let (spans, workload) = (&groups.spans, &scenario.workload);
    if spans.is_empty() {
        return;
    }
    spans.iter().for_each(|share| problems.share(KEY, *share));
    if (spans.iter().sum::<f64>() - 1.0).abs() > 1e-9 || spans.len() > groups.count as usize {
        problems.add(KEY, "give at most as many shares as there are groups, with a sum of 1");
    }
    if workload.kind == WorkloadKind::Cycle || !workload.also.is_empty() {
        problems.add(
            KEY,
            "it needs a single workload with random keys: no cycle, and no workload.also",
        );
    }
}

fn check_supported(scenario: &Scenario, problems: &mut Problems) {
    let faults = &scenario.faults;
    for (key, is_used, why) in [
        (
            "faults.change",
            faults.change.iter().any(|change| change.coordinators.is_some()),
            "every front coordinates",
        ),
        (
            "faults.lose_disk",
            faults.lose_disk.iter().any(|loss| loss.begins_anew),
            "no node can begin a cluster alone",
        ),
        (
            "faults.planted",
            matches!(faults.planted, Some(Planted::EarlyReply | Planted::OtherOrder)),
            "this bug cannot be planted",
        ),
    ] {
        if is_used {
            problems.add(
                key,
                format!("with groups, {why}: leave it out, or leave out world.groups"),
            );
        }
    }
}
