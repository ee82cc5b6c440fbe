//! Checks whether the faults of a scenario stay within what a cluster must survive.
//!
//! A node is *impaired* in each of these cases:
//!
//! - it is down, or has started again only a short time ago;
//! - it is paused;
//! - one of its links is cut or poor;
//! - a part of it is slow;
//! - its disk fails or is full;
//! - a bit of its disk was flipped, from that moment on;
//! - its wall clock was set.
//!
//! The promise is this: at every moment, at most a minority of the members is impaired. More may be
//! impaired, but only by crashes after which all start again: then nothing is lost, and the cluster
//! goes on once they are back. All links may have random loss, repetition, reordering and lateness
//! up to stated rates. All faults end before the load ends.
//!
//! With groups, the minority is that of each group. Only wrong clocks and lasting faults count
//! then, so a group may be without its majority for a while. But all faults count if a disk is
//! copied: other nodes must be there to notice it. Where groups move, a zone counts as one member.
//!
//! This module looks only at scenarios, and not at how they were drawn.

use std::collections::BTreeSet;

use plimsoll::id::GroupId;

use crate::scenario::{CutConfig, DiskFault, LoseDiskConfig, Place, Problem, Scenario, SlowPart};
use crate::topology::Topology;

/// How long a node counts as impaired after it has started again, in seconds. In this time it
/// catches up, and an epoch begins.
pub(crate) const CATCHING_UP_S: f64 = 2.0;

/// How long a crash that waits for a sync, a frame or a resignation may take to happen, in seconds.
const TRIGGER_S: f64 = 2.0;

/// When a node is started again after its disk has stopped it, in seconds.
const RESTART_S: f64 = 1.0;

/// The highest probability of each fault of the whole network.
const CHANCE_MAX: f64 = 0.25;

/// A time in which a node is impaired.
#[derive(Clone, Copy, Debug, PartialEq)]
struct Impaired {
    node: usize,
    from_s: f64,
    until_s: f64,
    /// Whether the node crashes and starts again.
    is_restart: bool,
    /// Until when it is cut off, or runs without being able to take part. Whether it is down or
    /// paused is observed instead.
    absent_until_s: f64,
}

/// What a fault does to a node.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Harm {
    /// It crashes and starts again.
    Restart,
    /// It keeps crashing until an operator helps.
    Poison,
    /// It cannot take part, even while it runs.
    Absence,
    /// It takes part while it runs, if only slowly.
    Hindrance,
}

/// Checks that the faults of a valid scenario stay within the budget.
///
/// # Errors
///
/// The faults exceed the budget. The error has the moment and the reason.
pub fn check(scenario: &Scenario) -> Result<(), Problem> {
    let topology = scenario.check().map_err(|mut problems| problems.remove(0))?;
    Ledger {
        members: scenario.first_members().len(),
        topology,
    }
    .check(scenario)
}

/// Which nodes the faults of a scenario impair at each moment, whether or not they exceed the budget.
pub(crate) struct Health {
    ledger: Ledger,
    impaired: Vec<Impaired>,
}

impl Health {
    /// Returns `None` if the valid `scenario` is beyond the budget on purpose, or by the faults of
    /// its whole network.
    pub(crate) fn of(scenario: &Scenario) -> Option<Self> {
        let (faults, ledger) = (&scenario.faults, Ledger::new(scenario));
        let chances = [faults.loss, faults.duplicate, faults.reorder, faults.late];
        (!faults.beyond_budget && chances.iter().all(|chance| *chance <= CHANCE_MAX)).then(|| Self {
            impaired: ledger.impaired(scenario),
            ledger,
        })
    }

    pub(crate) fn impaired_at(&self, moment_s: f64) -> BTreeSet<usize> {
        let now = self
            .impaired
            .iter()
            .filter(|one| (one.from_s..one.until_s).contains(&moment_s));
        now.map(|one| one.node).collect()
    }

    /// The nodes that the plan cuts off or keeps from taking part, apart from crashes and pauses.
    pub(crate) fn absent_at(&self, moment_s: f64) -> BTreeSet<usize> {
        let is_absent = |one: &&Impaired| (one.from_s..one.absent_until_s).contains(&moment_s);
        self.impaired.iter().filter(is_absent).map(|one| one.node).collect()
    }

    /// Whether every group has a majority without these nodes.
    pub(crate) fn has_majorities(&self, impaired: &BTreeSet<usize>) -> bool {
        let mut groups = self.ledger.topology.groups();
        groups.all(|group| self.has_majority(group, impaired))
    }

    pub(crate) fn has_majority(&self, group: GroupId, impaired: &BTreeSet<usize>) -> bool {
        let seats = BTreeSet::from_iter(impaired.iter().filter_map(|node| self.ledger.seat(group, *node)));
        2 * seats.len() < self.ledger.seats(group)
    }
}

/// The data for checking many scenarios of one world.
pub(super) struct Ledger {
    topology: Topology,
    members: usize,
}

impl Ledger {
    pub(super) fn new(scenario: &Scenario) -> Self {
        let topology = scenario.check().expect("the scenario was found sound when it was read");
        Self {
            topology,
            members: scenario.first_members().len(),
        }
    }

    pub(super) fn allows(&self, scenario: &Scenario) -> bool {
        self.check(scenario).is_ok()
    }

    fn check(&self, scenario: &Scenario) -> Result<(), Problem> {
        let faults = &scenario.faults;
        let problem = |key: &str, message: String| Problem {
            line: None,
            key: key.to_owned(),
            message,
        };
        let chances = [
            ("faults.loss", faults.loss),
            ("faults.duplicate", faults.duplicate),
            ("faults.reorder", faults.reorder),
            ("faults.late", faults.late),
        ];
        let load_s = scenario.world.load_s;
        for (key, chance) in chances {
            if chance > CHANCE_MAX {
                return Err(problem(key, format!("{chance} exceeds the limit of {CHANCE_MAX}")));
            }
            if chance > 0.0 && faults.until_s.is_none_or(|until_s| until_s > load_s) {
                return Err(problem(
                    "faults.until_s",
                    format!("{key} continues after the load ends at {load_s} s"),
                ));
            }
        }
        let impaired = self.impaired(scenario);
        for group in self.topology.groups() {
            self.check_minority(scenario, group, &impaired)
                .map_err(|message| problem("faults", message))?;
        }
        if let Some(loss) = faults.lose_disk.iter().find(|loss| self.is_unheard(loss, scenario)) {
            let message = format!("{} is cut off, so no node can know what its copy lacks", loss.place);
            return Err(problem("faults.lose_disk", message));
        }
        if let Some(loss) = faults.lose_disk.iter().find(|loss| self.is_copied(loss, scenario)) {
            let message = format!("{} runs from a copy too, which would then be its disk", loss.place);
            return Err(problem("faults.lose_disk", message));
        }
        let too_long = impaired
            .iter()
            .find(|one| one.until_s.is_finite() && one.until_s > load_s + CATCHING_UP_S + 5.0);
        match too_long {
            Some(one) => Err(problem(
                "faults",
                format!(
                    "n{} is impaired until {:.3} s, long after the load",
                    one.node + 1,
                    one.until_s
                ),
            )),
            None => Ok(()),
        }
    }

    /// How many members a group has in its first epoch.
    fn seats(&self, group: GroupId) -> usize {
        self.members.min(self.topology.nodes_of(group).len())
    }

    /// The seat in a group that a node may hold: its own, or that of its zone.
    fn seat(&self, group: GroupId, node: usize) -> Option<usize> {
        match self.topology.layout().and_then(|layout| layout.seating()) {
            Some(_) if group == GroupId::ROOT => Some(node),
            Some(seating) => Some(
                seating
                    .zone_of(self.topology.id_of(node))
                    .map_or(node % self.seats(group), |zone| zone as usize - 1),
            ),
            None => self.topology.nodes_of(group).contains(&node).then_some(node),
        }
    }

    /// Checks that at most a minority of a group is impaired at a time.
    fn check_minority(&self, scenario: &Scenario, group: GroupId, impaired: &[Impaired]) -> Result<(), String> {
        let (faults, members) = (&scenario.faults, self.seats(group));
        let has_copies = !faults.copy_disk.is_empty() || faults.lose_disk.iter().any(|loss| loss.copied_s.is_some());
        let all_count = self.topology.layout().is_none() || has_copies;
        let is_clock = |one: &Impaired| faults.clock_step.iter().any(|step| step.at_s == one.from_s);
        let seat = |node| self.seat(group, node);
        let counts = |one: &&Impaired| all_count || one.until_s.is_infinite() || is_clock(one);
        for moment_s in impaired.iter().map(|one| one.from_s) {
            let now = || {
                impaired
                    .iter()
                    .filter(|one| one.from_s <= moment_s && moment_s < one.until_s)
                    .filter(|one| counts(one) && seat(one.node).is_some())
            };
            let nodes = now().map(|one| seat(one.node)).collect::<BTreeSet<_>>().len();
            if 2 * nodes >= members && !now().all(|one| one.is_restart) {
                return Err(format!("at {moment_s:.3} s {nodes} of {members} members are impaired"));
            }
        }
        Ok(())
    }

    /// Whether a node that loses its disk also runs a second time from a copy of it. Then only the
    /// copy is left, but the observer counts the original.
    fn is_copied(&self, loss: &LoseDiskConfig, scenario: &Scenario) -> bool {
        let lost = self.topology.nodes_at(&loss.place);
        let copies = scenario.faults.copy_disk.iter();
        copies
            .flat_map(|copy| self.topology.nodes_at(&copy.place))
            .any(|node| lost.contains(&node))
    }

    /// Whether a node that gets an older copy of its disk is cut off from others: in the time that
    /// the copy lacks, or when the node comes back.
    fn is_unheard(&self, loss: &LoseDiskConfig, scenario: &Scenario) -> bool {
        let Some(copied_s) = loss.copied_s else {
            return false;
        };
        let lost = self.topology.nodes_at(&loss.place);
        let is_lost = |place: &Place| self.topology.nodes_at(place).iter().any(|node| lost.contains(node));
        let is_then = |cut: &CutConfig| {
            cut.from_s < loss.at_s + CATCHING_UP_S && cut.until_s.is_none_or(|until_s| until_s > copied_s)
        };
        let cuts = &scenario.faults.cut;
        cuts.iter()
            .any(|cut| is_then(cut) && (is_lost(&cut.from) || is_lost(&cut.to)))
    }

    fn impaired(&self, scenario: &Scenario) -> Vec<Impaired> {
        let faults = &scenario.faults;
        let mut impaired = Vec::new();
        let mut add = |place: &Place, from_s: f64, until_s: f64, harm: Harm| {
            let nodes = self.topology.nodes_at(place).into_iter();
            impaired.extend(nodes.map(|node| Impaired {
                node,
                from_s,
                until_s,
                is_restart: matches!(harm, Harm::Restart | Harm::Poison),
                absent_until_s: match harm {
                    Harm::Poison | Harm::Absence => until_s - CATCHING_UP_S,
                    Harm::Restart | Harm::Hindrance => from_s,
                },
            }));
        };
        for crash in &faults.crash {
            let is_triggered = crash.at_sync.is_some() || crash.at_send.is_some() || crash.resign;
            let latest_s = crash.at_s + if is_triggered { TRIGGER_S } else { 0.0 };
            let until_s = crash
                .restart_after_s
                .map_or(f64::INFINITY, |after_s| latest_s + after_s + CATCHING_UP_S);
            let harm = if until_s.is_finite() {
                Harm::Restart
            } else {
                Harm::Hindrance
            };
            add(&crash.place, crash.at_s, until_s, harm);
        }
        for loss in &faults.lose_disk {
            add(&loss.place, loss.at_s, f64::INFINITY, Harm::Absence);
        }
        for copy in &faults.copy_disk {
            add(&copy.place, copy.copied_s, f64::INFINITY, Harm::Absence);
        }
        for poison in &faults.poison {
            for node in &poison.nodes {
                add(
                    &Place::Node(*node),
                    poison.at_s,
                    poison.mended_s + CATCHING_UP_S,
                    Harm::Poison,
                );
            }
        }
        for disk in &faults.disk {
            let until_s = match disk.fault {
                // The node stops at the next write or sync, or cannot write for a while. It is
                // started again a second later.
                DiskFault::WriteError | DiskFault::SyncError => disk.at_s + TRIGGER_S + RESTART_S + CATCHING_UP_S,
                DiskFault::Full => disk.at_s + disk.for_s.unwrap_or_default() + RESTART_S + CATCHING_UP_S,
                // The damage may be found at any time, and may be in the log.
                DiskFault::Rot | DiskFault::RotLast => f64::INFINITY,
            };
            let harm = if disk.fault == DiskFault::Full {
                Harm::Absence
            } else {
                Harm::Hindrance
            };
            add(&disk.place, disk.at_s, until_s, harm);
        }
        for pause in &faults.pause {
            add(
                &pause.place,
                pause.at_s,
                pause.at_s + pause.for_s + CATCHING_UP_S,
                Harm::Hindrance,
            );
        }
        // A transaction that takes long delays its own replica, and no other.
        for slow in faults.slow.iter().filter(|slow| slow.part != SlowPart::Thunk) {
            add(&slow.place, slow.from_s, slow.until_s + CATCHING_UP_S, Harm::Hindrance);
        }
        for cut in &faults.cut {
            // It is enough to count one end: without it all others reach each other.
            let until_s = cut.until_s.map_or(f64::INFINITY, |until_s| until_s + CATCHING_UP_S);
            add(&cut.from, cut.from_s, until_s, Harm::Absence);
        }
        for link in &faults.link {
            let until_s = link.until_s.map_or(f64::INFINITY, |until_s| until_s + CATCHING_UP_S);
            let harm = if link.loss > CHANCE_MAX {
                Harm::Absence
            } else {
                Harm::Hindrance
            };
            add(&link.from, link.from_s, until_s, harm);
        }
        for (number, step) in faults.clock_step.iter().enumerate() {
            let back = faults.clock_step[number + 1..]
                .iter()
                .find(|back| back.place == step.place && back.by_ms == -step.by_ms);
            let is_back = faults.clock_step[..number]
                .iter()
                .any(|forth| forth.place == step.place && forth.by_ms == -step.by_ms);
            if !is_back {
                // A clock that stays wrong counts against the minority for ever: the clocks of the
                // others give the time.
                let until_s = back.map_or(f64::INFINITY, |back| back.at_s + CATCHING_UP_S);
                add(&step.place, step.at_s, until_s, Harm::Hindrance);
            }
        }
        for change in &faults.change {
            // A node that leaves or is replaced may be switched off. Until the change is done both
            // count.
            let is_move =
                self.topology.layout().is_some() && change.joins.is_some_and(|joins| joins as usize <= self.members);
            if let Some(leaves) = change.leaves.filter(|_| !is_move) {
                add(&Place::Node(leaves), change.at_s, f64::INFINITY, Harm::Absence);
            }
        }
        impaired
    }
}
