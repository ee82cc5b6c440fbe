//! The groups of a seed: their nodes, their layout, and a workload over them.

use plimsoll::limits::CONTRIBUTIONS_KEPT_FOR;
use plimsoll_workload::WorkloadKind;
use plimsoll_workload::random::Stream;

use crate::scenario::{CrashConfig, GroupsConfig, NodePlace, Place, Scenario};

/// The share of the seeds in which a member is away until its contributions are deleted.
const LONG_ABSENCE: f64 = 1.0 / 32.0;

/// The share of the seeds without a layout of their own whose groups have one member each.
const SINGLE_MEMBERS: f64 = 0.4;

/// How many zones a seed has whose groups can move.
pub(super) const ZONES: u32 = 3;

/// Draws 3 to 6 groups on the nodes of the scenario, and the workload.
pub(super) fn draw(scenario: &mut Scenario, random: &mut Stream) {
    let nodes = scenario.world.node_count();
    let mut groups = GroupsConfig {
        count: 3 + random.below(4) as u32,
        rules: scenario.world.groups.take().unwrap_or_default().rules,
        ..GroupsConfig::default()
    };
    // All groups on all nodes are costly to simulate, so only the smallest worlds have them.
    if nodes > 5 || random.chance(0.5) {
        deal(&mut groups, nodes, random);
    }
    let holders = groups.members.first().cloned().unwrap_or_else(|| vec![1]);
    scenario.world.groups = Some(groups);
    let workload = &mut scenario.workload;
    if workload.kind != WorkloadKind::Cycle {
        let kinds = [
            workload.kind,
            WorkloadKind::Transfer,
            WorkloadKind::Retwis,
            WorkloadKind::CausalReverse,
        ];
        workload.kind = kinds[random.weighted(&[3, 1, 1, 1])];
    }
    if random.chance(LONG_ABSENCE) {
        let away_s = CONTRIBUTIONS_KEPT_FOR.as_secs_f64() + 6.0;
        scenario.world.load_s += away_s;
        scenario.faults.crash.push(CrashConfig {
            place: Place::Node(holders[0]),
            at_s: 1.0 + random.unit(),
            restart_after_s: Some(away_s),
            at_sync: None,
            at_send: None,
            resign: false,
        });
    }
}

/// Gives half of the seeds zones and a spare node, so that groups can move.
pub(super) fn draw_zones(scenario: &mut Scenario, random: &mut Stream) {
    let (nodes, world) = (scenario.world.node_count(), &mut scenario.world);
    let Some(groups) = world.groups.as_mut().filter(|_| random.chance(0.5)) else {
        return;
    };
    let mut member = |zone: u32| zone + ZONES * random.below(u64::from((nodes - zone) / ZONES + 1)) as u32;
    // A tick of this many fronts is costly to simulate.
    groups.count = groups.count.min(3);
    groups.members = (0..groups.count)
        .map(|_| (1..=ZONES).map(&mut member).collect())
        .collect();
    groups.fronts.clear();
    let region = world.regions[0].clone();
    world.node.push(NodePlace { region, is_spare: true });
}

/// Where every node would hold every group, gives each group a single member in some seeds. Such a
/// member has to do alone what the members of a group otherwise do for each other.
pub(super) fn draw_singles(scenario: &mut Scenario, random: &mut Stream) {
    let nodes = scenario.world.node_count();
    let groups = scenario.world.groups.as_mut();
    if let Some(groups) = groups.filter(|groups| groups.members.is_empty() && random.chance(SINGLE_MEMBERS)) {
        groups.members = (0..groups.count).map(|group| vec![group % nodes + 1]).collect();
    }
}

/// Draws the fronts and the members. In half of the layouts with room for it, fronts hold no group.
fn deal(groups: &mut GroupsConfig, nodes: u32, random: &mut Stream) {
    let fronts = [3, 3, 3, 4, 5][random.below(5) as usize];
    let first = if nodes >= fronts + 3 && random.chance(0.5) {
        fronts + 1
    } else {
        1
    };
    groups.fronts = (1..=fronts).collect();
    groups.members = vec![Vec::new(); groups.count as usize];
    for node in fronts + 1..=nodes {
        groups.members[(node % groups.count) as usize].push(node);
    }
    for members in &mut groups.members {
        let size = if random.chance(0.125) { 5 } else { 3 };
        let mut left: Vec<u32> = (first..=nodes).filter(|node| !members.contains(node)).collect();
        while members.len() < size && !left.is_empty() {
            members.push(left.swap_remove(random.below(left.len() as u64) as usize));
        }
    }
}
