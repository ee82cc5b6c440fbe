//! Commit latencies by the number of groups that a transaction touches, beside their limits.

use std::collections::BTreeMap;

use plimsoll::id::GroupId;
use plimsoll_workload::groups_of;
use plimsoll_workload::history::{History, Phase};

use crate::bound::{group_limit_ms, group_ms};
use crate::cost::us;
use crate::report::Span;
use crate::scenario::WorldConfig;
use crate::topology::Topology;

/// A value for each commit of one span, in milliseconds.
#[derive(Default)]
struct Commits {
    latencies: Vec<f64>,
    limits: Vec<f64>,
    bounds: Vec<f64>,
}

/// The measured commits of each region, by their number of groups; empty without groups.
pub(super) fn spans(world: &WorldConfig, topology: &Topology, history: &History) -> Vec<Span> {
    let Some(layout) = topology.layout() else {
        return Vec::new();
    };
    let measured_us = us(world.warm_up_s * 1e3)..us(world.load_s * 1e3);
    let (mut invoked_us, mut bounds_ms) = (BTreeMap::new(), BTreeMap::new());
    let mut limits_ms = BTreeMap::new();
    let mut commits = BTreeMap::<_, Commits>::new();
    for entry in &history.entries {
        if entry.phase == Phase::Invoke {
            invoked_us.insert(entry.process, entry.time_us);
        } else if let Some(front) = entry.timestamp.and_then(|at| topology.node_of(at.node))
            && let Some(since_us) = invoked_us.remove(&entry.process).filter(|us| measured_us.contains(us))
        {
            let groups = groups_of(&entry.value, layout.map());
            let bound_ms = |group| {
                *bounds_ms
                    .entry((front, group))
                    .or_insert_with(|| group_ms(topology, group, front))
            };
            let limit_ms = |group| {
                *limits_ms
                    .entry((front, group))
                    .or_insert_with(|| group_limit_ms(topology, group, front))
            };
            let Commits {
                latencies,
                limits,
                bounds,
            } = commits.entry((entry.region, groups.len())).or_default();
            limits.push(groups.iter().map(limit_ms).fold(0.0, f64::max));
            latencies.push((entry.time_us - since_us) as f64 / 1e3);
            bounds.push(groups.iter().chain([GroupId::ROOT]).map(bound_ms).fold(0.0, f64::max));
        }
    }
    let spans = commits.into_iter().map(|((region, groups), mut span)| Span {
        region: topology.regions()[region].clone(),
        groups,
        committed: span.latencies.len(),
        p50_ms: percentile(&mut span.latencies, 50),
        p99_ms: percentile(&mut span.latencies, 99),
        limit_ms: percentile(&mut span.limits, 50),
        bound_ms: percentile(&mut span.bounds, 50),
    });
    spans.collect()
}

fn percentile(values: &mut [f64], percent: usize) -> f64 {
    *values
        .select_nth_unstable_by(values.len() * percent / 100, f64::total_cmp)
        .1
}
