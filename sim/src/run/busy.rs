//! Which processors, disks and links were busiest in a run.

use plimsoll_workload::trial::Thread;

use crate::report::Busy;
use crate::scenario::{Layout, MachineConfig, WorldConfig};
use crate::world::{NodeSummary, Run};

/// For each part of a machine the node where it was busiest, by the share of the load's time.
pub(crate) fn busiest(run: &Run, world: &WorldConfig) -> Vec<Busy> {
    let share = |busy_us: u64| busy_us as f64 / (world.load_s * 1e6);
    let of = |part, busy_us: fn(&NodeSummary) -> u64| most(run, part, |node| share(busy_us(&run.nodes[node])));
    let mut parts = match &world.machine {
        Some(machine) => threads(run, machine),
        None => vec![
            of("protocol", |node| node.protocol_busy_us),
            of("evaluation", |node| node.executor_busy_us),
        ],
    };
    parts.push(of("disk", |node| node.disk_busy_us));
    parts.push(most(run, "link", |node| {
        run.links_busy_us.get(node).copied().map_or(0.0, share)
    }));
    parts
}

/// The threads of calibrated machines, and their cores.
fn threads(run: &Run, machine: &MachineConfig) -> Vec<Busy> {
    let of_node = |node| run.threads.iter().filter(move |one| one.node == Some(node));
    let of = |part, thread| {
        let found = |node| of_node(node).find(|one| one.thread == thread);
        most(run, part, |node| found(node).map_or(0.0, |one| one.share))
    };
    let count = machine.core_count() as f64;
    let cores = match machine.layout {
        Layout::Apart => most(run, "cores", |node| of_node(node).map(|one| one.share / count).sum()),
        Layout::Together | Layout::Embedded => Busy {
            part: "cores",
            node: "all".to_owned(),
            share: run.threads.iter().map(|one| one.share / count).sum::<f64>().min(1.0),
        },
    };
    // The network runs on the protocol's thread, unless the calibration gives it its own.
    let has_network = run.threads.iter().any(|one| one.thread == Thread::Network);
    vec![
        cores,
        of("network", if has_network { Thread::Network } else { Thread::Protocol }),
        of("protocol", Thread::Protocol),
        of("evaluation", Thread::Executor),
    ]
}

/// The node with the greatest share.
fn most(run: &Run, part: &'static str, share: impl Fn(usize) -> f64) -> Busy {
    let node = (0..run.nodes.len()).max_by(|one, other| share(*one).total_cmp(&share(*other)));
    let node = node.expect("a world has a node");
    Busy {
        part,
        node: run.nodes[node].node.to_string(),
        share: share(node).min(1.0),
    }
}
