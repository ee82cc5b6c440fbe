//! Clicks, written as faults of a scenario. Nodes are named by their places.

use serde::Deserialize;

use super::live::Live;
use crate::cost::us;
use crate::scenario::{
    ClockStepConfig, CrashConfig, CutConfig, FaultsConfig, PauseConfig, Place, Scenario, SlowConfig, SlowPart,
};

/// How long a pause or a slow part lasts. The buttons of `watch.html` name these figures.
const LASTS_US: u64 = 1_000_000;
const SLOW_DISK_FACTOR: f64 = 500.0;
const SLOW_LINKS_FACTOR: f64 = 3.0;
const CLOCK_STEP_MS: f64 = 200.0;

/// What a person does to the world.
#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Click {
    Node(usize, Deed),
    /// Cuts the links between two nodes, or heals the cuts that hold one of these links.
    Link(usize, usize),
    /// Heals all cuts.
    Heal,
}

/// What a person does to a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Deed {
    Crash,
    Restart,
    Isolate,
    Pause,
    SlowDisk,
    SlowLinks,
    ClockAhead,
}

impl Click {
    /// Changes `faults` from `at_us` on, or says why the click is not possible.
    pub(super) fn write(self, faults: &mut FaultsConfig, live: &Live, at_us: u64) -> Result<(), String> {
        let count = live.topology.node_count();
        match self {
            Self::Node(node, _) | Self::Link(node, _) | Self::Link(_, node) if node >= count => {
                return Err(format!("there are only {count} nodes"));
            }
            Self::Node(node, deed) => deed.write(node, faults, live, at_us)?,
            Self::Link(one, other) => {
                let is_it = |link: &(usize, usize)| [(one, other), (other, one)].contains(link);
                if !heal(faults, live, at_us, is_it) {
                    faults.cut.push(cut(one, other, at_us));
                }
            }
            Self::Heal => heal(faults, live, at_us, |_| true)
                .then_some(())
                .ok_or("no link is cut")?,
        }
        Ok(())
    }
}

impl Deed {
    fn write(self, node: usize, faults: &mut FaultsConfig, live: &Live, at_us: u64) -> Result<(), String> {
        let (place, at_s) = (place_of(node), seconds(at_us));
        let slow = |part, factor| SlowConfig {
            place: place_of(node),
            part,
            factor,
            from_s: at_s,
            until_s: seconds(at_us + LASTS_US),
        };
        let is_running = live.world.glances()[node].is_some();
        match self {
            Self::Restart if is_running => return Err(format!("{place} is running")),
            Self::Restart => restart(faults, live, node, at_us)
                .ok_or_else(|| format!("{place} is not down by a crash: it has not joined, or has stopped itself"))?,
            _ if !is_running => return Err(format!("{place} is down")),
            Self::Crash => faults.crash.push(CrashConfig {
                place,
                at_s,
                restart_after_s: None,
                at_sync: None,
                at_send: None,
                resign: false,
            }),
            Self::Isolate => {
                let others = (0..live.topology.node_count()).filter(|other| *other != node);
                faults.cut.extend(others.map(|other| cut(node, other, at_us)));
            }
            Self::Pause => faults.pause.push(PauseConfig {
                place,
                at_s,
                for_s: seconds(LASTS_US),
            }),
            Self::SlowDisk => faults.slow.push(slow(SlowPart::Disk, SLOW_DISK_FACTOR)),
            Self::SlowLinks => faults.slow.push(slow(SlowPart::Link, SLOW_LINKS_FACTOR)),
            Self::ClockAhead => faults.clock_step.push(ClockStepConfig {
                place,
                at_s,
                by_ms: CLOCK_STEP_MS,
            }),
        }
        Ok(())
    }
}

/// The links that are cut now, each from a node to a node.
pub(super) fn cut_links(scenario: &Scenario, live: &Live) -> Vec<(usize, usize)> {
    scenario.faults.cut.iter().flat_map(|cut| links(cut, live)).collect()
}

/// The links that a cut holds now; none before and after its time.
fn links(cut: &CutConfig, live: &Live) -> Vec<(usize, usize)> {
    let now_s = seconds(live.world.now_us());
    if now_s < cut.from_s || cut.until_s.is_some_and(|until_s| until_s <= now_s) {
        return Vec::new();
    }
    let (from, to) = (live.topology.nodes_at(&cut.from), live.topology.nodes_at(&cut.to));
    from.iter().flat_map(|from| to.iter().map(|to| (*from, *to))).collect()
}

/// Ends the cuts that hold such a link. Returns whether there was one.
fn heal(faults: &mut FaultsConfig, live: &Live, at_us: u64, is_it: impl Fn(&(usize, usize)) -> bool) -> bool {
    let mut is_healed = false;
    for cut in faults.cut.iter_mut().filter(|cut| links(cut, live).iter().any(&is_it)) {
        cut.until_s = Some(seconds(at_us));
        is_healed = true;
    }
    is_healed
}

/// Gives the crash that keeps a node down an end. Other nodes of the same crash stay down.
fn restart(faults: &mut FaultsConfig, live: &Live, node: usize, at_us: u64) -> Option<()> {
    let id = live.topology.id_of(node);
    let fell_us = live.world.crashes().iter().rfind(|crash| crash.node == id)?.time_us;
    let is_cause = |crash: &CrashConfig| {
        let planned_us = us(crash.at_s * 1e3);
        let may_wait = crash.resign || crash.at_sync.is_some() || crash.at_send.is_some();
        live.topology.nodes_at(&crash.place).contains(&node)
            && (planned_us == fell_us || may_wait && planned_us < fell_us)
    };
    let causes = faults
        .crash
        .iter()
        .cloned()
        .enumerate()
        .filter(|(_, crash)| is_cause(crash));
    let (number, crash) = causes.max_by(|(_, one), (_, other)| one.at_s.total_cmp(&other.at_s))?;
    let after_s = seconds(at_us.checked_sub(fell_us)?);
    let each = live
        .topology
        .nodes_at(&crash.place)
        .into_iter()
        .map(|fallen| CrashConfig {
            place: place_of(fallen),
            restart_after_s: if fallen == node {
                Some(after_s)
            } else {
                crash.restart_after_s
            },
            ..crash.clone()
        });
    faults.crash.splice(number..=number, each);
    Some(())
}

fn cut(one: usize, other: usize, at_us: u64) -> CutConfig {
    CutConfig {
        from: place_of(one),
        to: place_of(other),
        both: true,
        from_s: seconds(at_us),
        until_s: None,
    }
}

fn place_of(node: usize) -> Place {
    Place::Node(node as u32 + 1)
}

fn seconds(micros: u64) -> f64 {
    micros as f64 / 1e6
}
