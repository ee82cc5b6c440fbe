//! The faults of machines, each with its moment, and counters of those that really happened.

use std::collections::BTreeMap;

use plimsoll::Change;
use plimsoll::id::NodeId;

use crate::cost::us;
use crate::scenario::{DiskFault, Scenario, SlowPart};
use crate::topology::Topology;

/// A fault at a moment.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Fault {
    /// A node stops, and starts again after some time.
    Crash {
        node: usize,
        trigger: Trigger,
        restart_after_us: Option<u64>,
    },
    /// A node starts with what its disk holds.
    Restart { node: usize },
    /// A disk is replaced.
    LoseDisk { node: usize, by: Replacement },
    /// A copy of a disk is taken.
    KeepCopy { node: usize },
    /// A copy of a disk is made for another machine.
    CopyDisk { node: usize },
    /// The machine with the copy is started.
    Twin { node: usize },
    /// A stranger, which does not belong to the cluster, sends messages.
    Stranger { node: usize },
    /// From now on, a transaction that the world knows ends any process that evaluates it at this
    /// node, or no longer does so.
    Deadly { node: usize, is_deadly: bool },
    /// That transaction is submitted.
    Poison,
    /// An operator checks whether a node has stopped before a transaction, and lets that be
    /// skipped.
    Skip,
    /// A fault of a disk.
    Disk { node: usize, fault: DiskFault },
    /// A disk has space again.
    Room { node: usize },
    /// A process is paused.
    Pause { node: usize, for_us: u64 },
    /// From now on a disk or a processor takes this many times as long.
    Slow { node: usize, part: SlowPart, factor: f64 },
    /// A wall clock is set.
    ClockStep { node: usize, by_ns: i64 },
    /// Other code is installed on a machine: its node has the code at its next start.
    Install { node: usize, registry: usize },
    /// A node supports the level of this release from now on.
    Upgrade { node: usize },
    /// A change of the members is requested.
    Change { node: usize, change: Change },
}

/// What replaces a disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Replacement {
    /// An empty disk.
    Empty,
    /// The copy that was made of the disk.
    Copy,
    /// An empty disk, with which the node begins a cluster of its own.
    Anew,
}

impl Replacement {
    /// The name of the fault in counts.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Empty => "lose-disk",
            Self::Copy => "restore-disk",
            Self::Anew => "other-genesis",
        }
    }
}

/// The exact moment of a crash.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Trigger {
    /// At once.
    Now,
    /// When the given sync from now on would be done, counted from 1.
    AtSync(u32),
    /// Before the given frame from now on is sent, counted from 1.
    AtSend(u32),
    /// When the node has resigned.
    Resigned,
}

impl Trigger {
    /// The name of the fault in counts.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Now => "crash",
            Self::AtSync(_) => "crash-at-sync",
            Self::AtSend(_) => "crash-at-send",
            Self::Resigned => "resign",
        }
    }
}

/// How many times each kind of fault has really happened.
pub(super) type FaultCounts = BTreeMap<&'static str, u64>;

/// The faults of machines in a checked scenario, each with its moment in microseconds.
pub(super) fn plan(scenario: &Scenario, topology: &Topology) -> Vec<(u64, Fault)> {
    let faults = &scenario.faults;
    let at = |seconds: f64| us(seconds * 1e3);
    let mut plan = Vec::new();
    for crash in &faults.crash {
        let trigger = match (crash.at_sync, crash.at_send) {
            (Some(syncs), _) => Trigger::AtSync(syncs),
            (_, Some(sends)) => Trigger::AtSend(sends),
            _ if crash.resign => Trigger::Resigned,
            _ => Trigger::Now,
        };
        let restart_after_us = crash.restart_after_s.map(at);
        plan.extend(topology.nodes_at(&crash.place).into_iter().map(|node| {
            let crash_of = Fault::Crash {
                node,
                trigger,
                restart_after_us,
            };
            (at(crash.at_s), crash_of)
        }));
    }
    for loss in &faults.lose_disk {
        let by = match loss.copied_s {
            Some(_) => Replacement::Copy,
            None if loss.begins_anew => Replacement::Anew,
            None => Replacement::Empty,
        };
        for node in topology.nodes_at(&loss.place) {
            plan.extend(loss.copied_s.map(|copied_s| (at(copied_s), Fault::KeepCopy { node })));
            plan.push((at(loss.at_s), Fault::LoseDisk { node, by }));
        }
    }
    for copy in &faults.copy_disk {
        for node in topology.nodes_at(&copy.place) {
            plan.push((at(copy.copied_s), Fault::CopyDisk { node }));
            plan.push((at(copy.at_s), Fault::Twin { node }));
        }
    }
    for stranger in &faults.stranger {
        // Messages that come first may have no effect: a node must be met before it is heard.
        for after_s in [0.0, 0.2, 0.5] {
            let nodes = topology.nodes_at(&stranger.place).into_iter();
            plan.extend(nodes.map(|node| (at(stranger.at_s + after_s), Fault::Stranger { node })));
        }
    }
    for poison in &faults.poison {
        const LOOKS_EVERY_S: f64 = 0.4;
        for (moment_s, is_deadly) in [(poison.at_s, true), (poison.mended_s, false)] {
            let nodes = poison.nodes.iter().map(|number| *number as usize - 1);
            plan.extend(nodes.map(|node| (at(moment_s), Fault::Deadly { node, is_deadly })));
        }
        plan.push((at(poison.at_s), Fault::Poison));
        let looks = ((poison.mended_s - poison.at_s) / LOOKS_EVERY_S) as u32;
        plan.extend((1..looks).map(|look| (at(poison.at_s + f64::from(look) * LOOKS_EVERY_S), Fault::Skip)));
    }
    for disk in &faults.disk {
        let fault = disk.fault;
        for node in topology.nodes_at(&disk.place) {
            plan.push((at(disk.at_s), Fault::Disk { node, fault }));
            plan.extend(disk.for_s.map(|for_s| (at(disk.at_s + for_s), Fault::Room { node })));
        }
    }
    for pause in &faults.pause {
        let for_us = at(pause.for_s);
        let nodes = topology.nodes_at(&pause.place);
        plan.extend(
            nodes
                .into_iter()
                .map(|node| (at(pause.at_s), Fault::Pause { node, for_us })),
        );
    }
    for slow in faults.slow.iter().filter(|slow| slow.part != SlowPart::Link) {
        let part = slow.part;
        for node in topology.nodes_at(&slow.place) {
            for (moment_s, factor) in [(slow.from_s, slow.factor), (slow.until_s, 1.0)] {
                plan.push((at(moment_s), Fault::Slow { node, part, factor }));
            }
        }
    }
    for step in &faults.clock_step {
        let by_ns = (step.by_ms * 1e6).round() as i64;
        let nodes = topology.nodes_at(&step.place);
        plan.extend(
            nodes
                .into_iter()
                .map(|node| (at(step.at_s), Fault::ClockStep { node, by_ns })),
        );
    }
    for change in &faults.change {
        let node = |number: u32| NodeId::new(number);
        let of = match (change.joins.map(node), change.leaves.map(node)) {
            (Some(joins), Some(leaves)) => Change::Replace { leaves, joins },
            (Some(joins), None) => Change::Join(joins),
            (None, Some(leaves)) => Change::Leave(leaves),
            (None, None) => match change.coordinators.as_ref().map(|wish| wish.parse()) {
                Some(Ok(placement)) => Change::Place(placement),
                _ => continue,
            },
        };
        if let Some(joins) = change
            .joins
            .filter(|joins| topology.layout().is_none() || scenario.spares().contains(joins))
        {
            // The node learns from that moment on.
            let node = joins as usize - 1;
            plan.push((at(change.at_s), Fault::Restart { node }));
        }
        let node = change.node as usize - 1;
        plan.push((at(change.at_s), Fault::Change { node, change: of }));
    }
    plan.sort_by_key(|(at_us, _)| *at_us);
    plan
}
