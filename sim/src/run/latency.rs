//! The check `latency`: a sick minority must not slow the calls of the other regions.
//!
//! A closed load would hide that, because its clients make fewer calls while they wait. So only an
//! open one is judged.

use std::collections::BTreeMap;

use plimsoll_core::quorum::majority;
use plimsoll_workload::Arrivals;
use plimsoll_workload::check::Verdict;
use plimsoll_workload::history::{History, Phase};

use super::judge::fail_if_any;
use crate::bound::seen_ms;
use crate::cost::us;
use crate::scenario::Scenario;
use crate::topology::Topology;

/// The cluster has this long to get over a lasting fault.
const GRACE_US: u64 = 5_000_000;

/// A call is slow if it takes longer than both of these: a time, and a number of round trips to the
/// nearest healthy majority.
const SLOW_FROM_MS: f64 = 1_000.0;
const SLOW_FROM_ROUND_TRIPS: f64 = 5.0;

/// The share of the calls that may be slow, or fail.
const SLOW_SHARE_MAX: f64 = 0.05;

/// Judges the calls of the regions that have a front and no sick node. Returns `None` if the run
/// does not ask for progress under an open load with lasting faults.
pub(super) fn judge(
    scenario: &Scenario,
    topology: &Topology,
    lasting_faults: &BTreeMap<usize, (u64, String)>,
    history: &History,
) -> Option<Verdict> {
    if !scenario.checks.fail_on_stall || !matches!(scenario.workload.arrivals, Arrivals::Open { .. }) {
        return None;
    }
    let (last_began_us, _) = lasting_faults.values().max()?;
    let judged_us = last_began_us + GRACE_US..us(scenario.world.load_s * 1e3);
    let is_healthy = |node: &usize| !lasting_faults.contains_key(node);
    let limits_us = Vec::from_iter((0..topology.regions().len()).map(|region| {
        let front = topology.fronts_in(region).next()?;
        if !topology.nodes_in(region).all(|node| is_healthy(&node)) {
            return None;
        }
        let round_trip_ms = round_trip_ms(scenario, topology, front, is_healthy);
        Some(us(SLOW_FROM_MS.max(SLOW_FROM_ROUND_TRIPS * round_trip_ms)))
    }));

    let mut invoked_us = BTreeMap::new();
    let (mut calls, mut slow) = (0, 0);
    for entry in &history.entries {
        if entry.phase == Phase::Invoke {
            invoked_us.insert(entry.process, entry.time_us);
            continue;
        }
        let began_us = invoked_us
            .remove(&entry.process)
            .filter(|at_us| judged_us.contains(at_us));
        if let Some((began_us, limit_us)) = began_us.zip(limits_us[entry.region]) {
            // An abort has a timestamp, and a refusal none.
            let has_outcome = entry.phase == Phase::Ok || entry.timestamp.is_some();
            calls += 1;
            slow += u32::from(!has_outcome || entry.time_us - began_us > limit_us);
        }
    }
    let mut violations = Vec::new();
    if f64::from(slow) > SLOW_SHARE_MAX * f64::from(calls) {
        violations.push(format!(
            "{slow} of {calls} calls in healthy regions were slow or failed from {:.1} s on, although only a \
             minority was sick",
            judged_us.start as f64 / 1e6
        ));
    }
    Some(fail_if_any("slow-majority", violations, 0))
}

/// The longest round trip from a front to the nearest healthy majority of a group.
fn round_trip_ms(scenario: &Scenario, topology: &Topology, front: usize, is_healthy: impl Fn(&usize) -> bool) -> f64 {
    let first_members = scenario.first_members();
    let of_group = |group| {
        let mut members = topology.nodes_of(group);
        members.retain(|node| first_members.contains(&topology.id_of(*node).number()));
        let quorum = majority(members.len());
        members.retain(&is_healthy);
        seen_ms(topology, (&members, quorum), front, front)
    };
    topology.groups().map(of_group).fold(0.0, f64::max)
}
