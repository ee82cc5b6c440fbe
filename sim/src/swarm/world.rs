//! The world of a seed: how many nodes there are, where they are, and the behaviour of their
//! clients.

use plimsoll_workload::random::Stream;
use plimsoll_workload::{FurtherWorkload, WorkloadKind};

use crate::delays::Delays;
use crate::scenario::{DelayTable, NodePlace, PlacedKeys, ProfileBase, Scenario};

/// Nodes that may join.
const SPARES: usize = 2;

/// Draws the nodes, the delays between them, the profile and the behaviour of the clients.
pub(super) fn draw(scenario: &mut Scenario, random: &mut Stream) {
    let has_groups = scenario.world.groups.is_some();
    let (sizes, spares) = match has_groups {
        true => ([5, 5, 5, 6, 6, 7, 8, 9], 0),
        false => ([3, 3, 3, 4, 5, 5, 5, 7], SPARES),
    };
    let nodes = sizes[random.below(8) as usize];
    let is_lan = random.chance(0.25);
    let table = if random.chance(0.5) {
        DelayTable::Aws
    } else {
        DelayTable::Gcp
    };
    let regions = draw_regions(table, if is_lan { 1 } else { nodes }, random);
    let place = |number: usize, is_spare| NodePlace {
        region: regions[number % regions.len()].clone(),
        is_spare,
    };
    let world = &mut scenario.world;
    world.nodes_per_region = None;
    world.node = (0..nodes).map(|number| place(number, false)).collect();
    world.node.extend((0..spares).map(|number| place(nodes + number, true)));
    world.delays = Some(table);
    world.rtt_ms.clear();
    // The ticks of a swarm with groups are too long for the time-outs of a LAN.
    world.profile.base = if is_lan && !has_groups {
        ProfileBase::Lan
    } else {
        ProfileBase::Wan
    };
    let workload = &mut scenario.workload;
    // Three times as many clients as nodes.
    workload.clients_per_region = 3 * nodes / regions.len();
    world.regions = regions;
    workload.roaming_clients = random.below(3) as usize;
    if random.chance(0.3) {
        workload.id_age_ms_max = 700_000.0;
    }
    if random.chance(0.25) && !workload.kind.is_open() {
        workload.kind = WorkloadKind::Cycle;
        workload.reserve_after = random.below(3) as u32;
    }
}

/// Gives some seeds open, declared and staged transactions on a few queues, beside those on lists.
pub(super) fn draw_open(scenario: &mut Scenario, random: &mut Stream) {
    let workload = &mut scenario.workload;
    if workload.kind == WorkloadKind::ListAppend && random.chance(0.4) {
        workload.kind = WorkloadKind::Mixed;
        if let Some(groups) = &mut scenario.world.groups {
            // Transactions are open in the group of each of these queues. The others are hashed.
            let place = |from| PlacedKeys {
                from,
                until: from + 1,
                group: from as u32 % groups.count + 1,
            };
            groups.place.extend([0, 1, 3, 4].map(place));
        }
    }
    if workload.kind == WorkloadKind::Mixed {
        workload.also = vec![FurtherWorkload {
            kind: WorkloadKind::ListAppend,
            share: 0.3,
            keys: Some(workload.keys),
            distribution: None,
        }];
        workload.keys = 1 + random.below(6);
        // Without reservations, open transactions would starve the staged ones.
        workload.reserve_after = 1 + random.below(3) as u32;
    }
}

/// Draws `count` different regions of a table.
fn draw_regions(table: DelayTable, count: usize, random: &mut Stream) -> Vec<String> {
    let mut left = Delays::of(table).regions().to_vec();
    let mut one = || left.swap_remove(random.below(left.len() as u64) as usize).to_owned();
    (0..count).map(|_| one()).collect()
}
